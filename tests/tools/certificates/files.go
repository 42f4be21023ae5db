package main

// PEM files as people and programs save them, and revocation lists.

import (
	"encoding/base64"
	"encoding/pem"
	"regexp"
	"slices"
	"strings"
)

type form struct {
	name  string
	apply func(text string) string
}

func replacing(name, pattern, replacement string) form {
	expression := regexp.MustCompile(pattern)
	return form{name, func(text string) string { return expression.ReplaceAllString(text, replacement) }}
}

const base64Line = `(?m)^([A-Za-z0-9+/]{64})\n`

var forms = []form{
	replacing("CRLF", `\n`, "\r\n"),
	replacing("CR", `\n`, "\r"),
	replacing("CR CR LF", `\n`, "\r\r\n"),
	replacing("CR at the end", `\n\z`, "\r"),
	replacing("byte order mark", `\A`, "\ufeff"),
	replacing("byte order mark before a comment", `\A`, "\ufeff# comment\n"),
	replacing("byte order mark before the second block", `\n-----BEGIN`, "\n\ufeff-----BEGIN"),
	replacing("UTF-16", `(?s)(.)`, "${1}\x00"),
	replacing("text between blocks", `(?m)^-----BEGIN`, "Bag Attributes\n    friendlyName: \xe4\n-----BEGIN"),
	replacing("no last line break", `\n\z`, ""),
	replacing("no line break between blocks", `-----\n-----BEGIN`, "----------BEGIN"),
	replacing("end of file character", `\z`, "\x1a"),
	replacing("zeros at the end", `\z`, "\x00\x00"),
	replacing("spaces at the ends of lines", `\n`, " \t\n"),
	replacing("no-break spaces at the ends of lines", `\n`, "\u00a0\n"),
	replacing("empty lines", `\n`, "\n\n"),
	replacing("indented", `(?m)^`, "  "),
	replacing("first line indented", `\A`, " "),
	replacing("END indented", `-----END`, " -----END"),
	replacing("base64 indented", base64Line, "\t $1\n"),
	replacing("base64 in one line", base64Line, "$1"),
	replacing("base64 with a form feed", base64Line, "$1\f\n"),
	replacing("base64 without padding", `=`, ""),
	replacing("base64 for URLs", `/`, "_"),
	replacing("spaces for line breaks", `\n`, " "),
	replacing("escaped line breaks", `\n`, `\n`),
	replacing("quoted", `(?s)\A(.*)\n\z`, `"$1"`),
	replacing("headers", `(BEGIN .*\n)`, "${1}Comment: a\n\n"),
	replacing("headers of encryption", `(BEGIN .*\n)`, "${1}Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n"),
	replacing("four dashes", `-----\n`, "----\n"),
	replacing("six dashes", `(END .*)\n`, "$1-\n"),
	replacing("another label at the end", `END `, "END X"),
	replacing("label X509 CERTIFICATE", `CERTIFICATE`, "X509 CERTIFICATE"),
	replacing("label TRUSTED CERTIFICATE", `CERTIFICATE`, "TRUSTED CERTIFICATE"),
	replacing("label in lower case", `CERTIFICATE`, "certificate"),
	replacing("last END is missing", `-----END .*\n\z`, ""),
	replacing("after a block without END", `\A`, "-----BEGIN CERTIFICATE-----\nAAAA\n"),
	replacing("after a block that is not base64", `\A`, "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n"),
	replacing("after an END", `\A`, "-----END CERTIFICATE-----\n"),
	replacing("after an empty block", `\A`, block("CERTIFICATE", nil)),
	replacing("after EC PARAMETERS", `\A`, block("EC PARAMETERS", oid("1.2.840.10045.3.1.7"))),
	replacing("before a damaged certificate", `\z`, block("CERTIFICATE", null)),
	replacing("before a revocation list", `\z`, block("X509 CRL", revocationList(integer(1), nil))),
	replacing("empty", `(?s).*`, ""),
	{"twice", func(text string) string { return text + text }},
	{"after another key", func(text string) string { return string(own.keyFile) + text }},
	{"before another key", func(text string) string { return text + string(own.keyFile) }},
	{"after other certificates", func(text string) string { return string(own.certFile) + text }},
	{"before other certificates", func(text string) string { return text + string(own.certFile) }},
	{"base64 once more", func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }},
	{"DER", func(text string) string { first, _ := pem.Decode([]byte(text)); return string(first.Bytes) }},
	{"blocks in reverse order", func(text string) string {
		blocks := strings.SplitAfter(text, "END CERTIFICATE-----\n")
		slices.Reverse(blocks)
		return strings.Join(blocks, "")
	}},
}

// revocationList has a wrong issuer, signature and date, which etcd does not check.
func revocationList(version, extensions []byte, serials ...[]byte) []byte {
	algorithm, date := sequence(oid("1.2.840.10045.4.3.2")), str(23, "200101000000Z")
	var entries []byte
	for _, serial := range serials {
		reason := sequence(oid("2.5.29.21"), octets(implicit(10, integer(1))))
		entries = append(entries, sequence(serial, date, sequence(reason))...)
	}
	if entries != nil {
		entries = sequence(entries)
	}
	signed := sequence(version, algorithm, named(str(12, "somebody")), date, date, entries, extensions)
	return sequence(signed, algorithm, bits(null))
}

func (c *testCase) revoke() {
	serials := [][]byte{integer(0), integer(128), integer(-128), integer(-256), integer(256), element(2, slices.Repeat([]byte{7}, 33))}
	s := pick(c, c.path...)
	if s.serial = pick(c, serials...); s.serial[2] >= 0x80 {
		s.serial = integer(1)
	}
	number := element(0xa0, sequence(sequence(oid("2.5.29.20"), octets(pick(c, integer(1), integer(2), null)))))
	c.crl = revocationList(pick(c, nil, integer(1), integer(1), integer(1)), pick(c, nil, number), some(c, 4, serials...)...)
	switch c.IntN(8) {
	case 0:
		c.crl = []byte(block("X509 CRL", c.crl))
	case 1:
		c.crl = append(c.crl, '\n')
	case 2, 3:
		c.crl[c.IntN(len(c.crl))] ^= 1 << c.IntN(8)
	}
	c.note("serial %x, revocation list %x", s.serial, c.crl)
}

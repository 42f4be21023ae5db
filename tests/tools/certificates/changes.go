package main

// Changes of one certificate. Each is tried on a leaf, an intermediate authority and a root.

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

type change struct {
	name  string
	apply func(c *testCase, s *certificate)
}

func email(text string) []byte   { return str(0x81, text) }
func dns(text string) []byte     { return str(0x82, text) }
func uri(text string) []byte     { return str(0x86, text) }
func address(text string) []byte { return element(0x87, netip.MustParseAddr(text).AsSlice()) }

var (
	directoryName = element(0xa4, named(str(12, "somebody")))
	otherName     = element(0xa0, oid("1.3.6.1.4.1.311.20.2.3"), element(0xa0, str(12, "a@b")))
	policyA       = sequence(sequence(oid("1.2.3.1")))
)

var ofExtensions = extensionChanges()

var changes = slices.Concat(ofExtensions, fieldChanges(), keyChanges())

func extensionChanges() (all []change) {
	server, client, mail := oid("1.3.6.1.5.5.7.3.1"), oid("1.3.6.1.5.5.7.3.2"), oid("1.3.6.1.5.5.7.3.4")
	usage := func(content ...byte) []byte { return element(3, content) }
	local := address(loopback)
	// The first value of each extension is also tried as critical.
	for _, row := range []struct {
		id     string
		values [][]byte
	}{
		{basicConstraints, [][]byte{
			sequence(), nil, sequence(no), sequence(yes), sequence(yes, integer(0)), sequence(yes, integer(1)),
			sequence(yes, integer(-1)), sequence(yes, integer(1<<40)), sequence(integer(0)),
			sequence([]byte{1, 1, 1}), sequence(yes, null), null,
		}},
		{keyUsage, [][]byte{
			usage(7, 0x80), usage(2, 0x04), usage(1, 0x86), usage(5, 0x20), usage(1, 0x02), usage(0), usage(0, 0),
			usage(7, 0, 0x80), usage(6, 0, 0x40), usage(7, 0x84), usage(0, 0x84, 0), usage(8, 0), null,
		}},
		{extendedKeyUsage, [][]byte{
			sequence(oid("2.5.29.37.0")), sequence(server), sequence(client), sequence(client, server), sequence(mail),
			sequence(mail, oid("2.5.29.37.0")), sequence(oid("1.2.3")), sequence(oid("2.16.840.1.113730.4.1")),
			sequence(), sequence(null),
		}},
		{alternativeNames, [][]byte{
			sequence(otherName), nil, sequence(), sequence(address("10.0.0.1")), sequence(address("::ffff:127.0.0.1")),
			sequence(dns(loopback)), sequence(local, otherName, directoryName), sequence(local, dns("")),
			sequence(local, dns("a b..")), sequence(local, dns("ä.test")), sequence(local, element(0x87, []byte{1, 2, 3})),
			sequence(local, email("no address")), sequence(local, email("ä@test")), sequence(uri("spiffe://a.test/b")),
			sequence(local, uri("spiffe://a..test")), sequence(local, uri("a b:c")), sequence(local, str(0xa2, "ä")),
		}},
		{nameConstraints, [][]byte{
			constraints([][]byte{directoryName}, nil), constraints(nil, [][]byte{otherName}), sequence(),
			constraints([][]byte{dns("test")}, nil), constraints([][]byte{network("127.0.0.0/8")}, nil),
			constraints([][]byte{network("10.0.0.0/8")}, nil), constraints(nil, [][]byte{network("0.0.0.0/0")}),
			constraints([][]byte{element(0x87, []byte{127, 0, 0, 1, 255, 0, 255, 0})}, nil),
			constraints([][]byte{local}, nil), constraints([][]byte{dns("a..test")}, nil),
			constraints([][]byte{dns(".")}, nil), constraints([][]byte{uri("10.0.0.1")}, nil),
			constraints([][]byte{email("@test")}, nil), sequence(element(0xa0)),
		}},
		{policies, [][]byte{
			policyA, sequence(), sequence(sequence(oid("1.2.3")), sequence(oid("1.2.3"))), sequence(oid("1.2.3")),
			sequence(sequence(element(6, []byte{0x69}, bytes.Repeat([]byte{0x83}, 17), []byte{1}))),
		}},
		{policyMappings, [][]byte{sequence(sequence(oid("1.2.3.1"), oid("1.2.3.2"))), policyA}},
		{policyConstraints, [][]byte{
			sequence(implicit(0x81, integer(0))), sequence(implicit(0x80, integer(0))), sequence(implicit(0x80, integer(1))),
			sequence(implicit(0x80, integer(2))), sequence(implicit(0x80, integer(-1))), sequence(element(0x80)),
		}},
		{inhibitAnyPolicy, [][]byte{integer(0), null}},
		{subjectKeyID, [][]byte{octets([]byte{1}), null}},
		{authorityKeyID, [][]byte{sequence(element(0x80, []byte{2})), sequence(element(0xa1, directoryName)), null}},
		{"2.5.29.31", [][]byte{
			sequence(sequence(element(0xa0, element(0xa0, uri("http://a.test"))))), sequence(sequence()),
			sequence(sequence(element(0xa0, element(0xa1)))),
		}},
		{"1.3.6.1.5.5.7.1.1", [][]byte{sequence(sequence(oid("1.3.6.1.5.5.7.48.1"), uri("http://a.test"))), sequence(null)}},
		{"2.5.29.18", [][]byte{sequence(dns("issuer.test"))}},
		{"2.16.840.1.113730.1.1", [][]byte{usage(6, 0x40)}},
		{"2.25.2147483648", [][]byte{null}},
	} {
		add := func(critical, value []byte) {
			name := fmt.Sprintf("extension %s %x = %x", row.id, critical, value)
			all = append(all, change{name, func(_ *testCase, s *certificate) { s.set(row.id, critical, value) }})
		}
		add(yes, row.values[0])
		for _, value := range row.values {
			add(nil, value)
		}
	}
	return append(all,
		change{"critical is written as false", func(_ *testCase, s *certificate) { s.set("1.2.3", no, null) }},
		change{"an extension twice", func(_ *testCase, s *certificate) {
			s.extensions = append(s.extensions, extension{"1.2.4", nil, null}, extension{"1.2.4", nil, null})
		}},
	)
}

func fieldChanges() (all []change) {
	add := func(name string, field func(s *certificate) *[]byte, values ...[]byte) {
		for _, value := range values {
			all = append(all, change{fmt.Sprintf("%s %q", name, value), func(_ *testCase, s *certificate) { *field(s) = value }})
		}
	}
	version := func(number int) []byte { return element(0xa0, integer(number)) }
	add("version", func(s *certificate) *[]byte { return &s.version }, nil, version(0), version(1), version(3))
	add("serial", func(s *certificate) *[]byte { return &s.serial },
		integer(0), integer(-5), element(2, bytes.Repeat([]byte{7}, 33)), element(2, []byte{0, 1}), element(2))
	in := func(offset time.Duration, zoneHours int) []byte {
		return str(23, time.Now().Add(offset).In(time.FixedZone("", zoneHours*3600)).Format("060102150405Z0700"))
	}
	times := [][]byte{
		in(-2*time.Hour, 0), in(2*time.Hour, 0), in(-2*time.Hour, 5), in(2*time.Hour, -5), str(23, "491231235959Z"),
		str(23, "500101000000Z"), str(23, "2101010000Z"), str(23, "210101000000+0000"), str(23, "210229000000Z"),
		str(23, "210101000060Z"), str(23, "210101000000"), str(24, "00010101000000Z"), str(24, "99991231235959Z"),
		str(24, "20210101000000.5Z"), str(24, "202101010000Z"),
	}
	add("not before", func(s *certificate) *[]byte { return &s.notBefore }, times...)
	add("not after", func(s *certificate) *[]byte { return &s.notAfter }, times[:6]...)
	add("not after", func(s *certificate) *[]byte { return &s.notAfter }, times[12])
	attribute := func(id, text string) []byte { return sequence(oid(id), str(12, text)) }
	cn := func(text string) []byte { return attribute("2.5.4.3", text) }
	add("subject", func(s *certificate) *[]byte { return &s.subject },
		sequence(), named(str(12, "")), named(str(12, "jürgen")), named(str(12, "\xff")), named(str(12, "root\x00x")),
		named(str(19, "*.a & b")), named(str(19, "a_b")), named(str(20, "j\xfcrgen")), named(str(22, "a@b")),
		named(str(22, "\xfc")), named(str(18, "1 2")), named(str(30, "\x00r\x00\xfc\x00\x00")), named(str(30, "\xd8\x3d\xde\x00")),
		named(str(28, "\x00\x00\x00r")), named(str(26, "root")), sequence(element(0x31)),
		sequence(element(0x31, cn("root")), element(0x31, cn("last"))), sequence(element(0x31, cn("root")), element(0x31, cn(""))),
		sequence(element(0x31, cn("zzzz"), attribute("2.5.4.10", "o"), cn("a"))),
		sequence(element(0x31, sequence(oid("2.5.4.45"), bits([]byte{1})))))
	add("issuer", func(s *certificate) *[]byte { return &s.issuerName },
		named(str(19, "root authority")), named(str(12, "Intermediate 0")), named(integer(1)))
	add("unique identifiers", func(s *certificate) *[]byte { return &s.uniqueIDs },
		slices.Concat(implicit(0x81, bits(yes)), implicit(0x82, bits(yes))), element(0xa1))
	add("after the extensions", func(s *certificate) *[]byte { return &s.trailing }, null)
	after := func(name string, apply func(der []byte) []byte) {
		all = append(all, change{name, func(_ *testCase, s *certificate) { s.afterSigning = apply }})
	}
	after("wrong signature", func(der []byte) []byte { der[len(der)-1] ^= 1; return der })
	after("trailing data", func(der []byte) []byte { return append(der, null...) })
	after("long length", func(der []byte) []byte { return slices.Concat([]byte{0x30, der[1] + 1, 0}, der[2:]) })
	after("two algorithms", func(der []byte) []byte {
		return bytes.Replace(der, oid("1.2.840.10045.4.3.2"), oid("1.2.840.10045.4.3.3"), 1)
	})
	return append(all, change{"version 1", func(_ *testCase, s *certificate) {
		s.version, s.extensions, s.hasKeyIDs = nil, nil, false
	}})
}

func keyChanges() (all []change) {
	for _, kind := range keyKinds {
		all = append(all, change{"key " + kind, func(c *testCase, s *certificate) { s.key = c.newKey(kind) }})
	}
	for _, kind := range []string{"P-256", "P-384", "P-521", "RSA 2048", "Ed25519"} {
		schemes := []scheme{{hash: crypto.SHA256, togglesNil: true}}
		if kind != "Ed25519" {
			schemes = append(schemes, scheme{hash: crypto.SHA1}, scheme{hash: crypto.SHA224}, scheme{hash: crypto.SHA384}, scheme{hash: crypto.SHA512})
		}
		if kind == "RSA 2048" {
			schemes = append(schemes, scheme{crypto.SHA256, 32, false}, scheme{crypto.SHA384, 48, true},
				scheme{crypto.SHA512, 64, false}, scheme{crypto.SHA256, 222, false})
		}
		for _, chosen := range schemes {
			all = append(all, change{fmt.Sprint("signed with ", kind, chosen.hash, chosen), func(c *testCase, s *certificate) {
				if s.scheme = chosen; s.issuer != nil {
					s = s.issuer
				}
				s.key = c.newKey(kind)
			}})
		}
	}
	p256 := oid("1.2.840.10045.3.1.7")
	ec := func(name string, parameters []byte, point func([]byte) []byte) {
		all = append(all, change{name, func(c *testCase, s *certificate) {
			s.key = c.newKey("P-256")
			own := must(s.key.(*ecdsa.PrivateKey).PublicKey.Bytes())
			s.keyInfo = sequence(sequence(oid("1.2.840.10045.2.1"), parameters), bits(point(own)))
		}})
	}
	ec("compressed point", p256, compressed)
	ec("point outside of the curve", p256, func(point []byte) []byte { point[9] ^= 1; return point })
	ec("curve secp256k1", oid("1.3.132.0.10"), slices.Clone)
	ec("explicit curve", sequence(integer(1)), slices.Clone)
	rsaKey := func(bytes int) []byte {
		return bits(sequence(element(2, slices.Repeat([]byte{0x55}, bytes)), integer(65537)))
	}
	for _, other := range []struct {
		name    string
		keyInfo []byte
	}{
		{"RSA without NULL", sequence(sequence(oid("1.2.840.113549.1.1.1")), rsaKey(256))},
		{"RSA above 8192 bits", sequence(sequence(oid("1.2.840.113549.1.1.1"), null), rsaKey(1025))},
		{"RSA-PSS", sequence(sequence(oid("1.2.840.113549.1.1.10")), rsaKey(256))},
		{"Ed448", sequence(sequence(oid("1.3.101.113")), bits(make([]byte, 57)))},
		{"short Ed25519", sequence(sequence(oid("1.3.101.112")), bits(make([]byte, 31)))},
		{"X25519", sequence(sequence(oid("1.3.101.110")), bits(make([]byte, 32)))},
		{"short X25519", sequence(sequence(oid("1.3.101.110")), bits(make([]byte, 31)))},
		{"DSA", sequence(sequence(oid("1.2.840.10040.4.1"), sequence(integer(7), integer(3), integer(2))), bits(integer(4)))},
		{"DSA without parameters", sequence(sequence(oid("1.2.840.10040.4.1")), bits(integer(4)))},
	} {
		all = append(all, change{"key " + other.name, func(_ *testCase, s *certificate) { s.keyInfo = other.keyInfo }})
	}
	return all
}

func network(text string) []byte {
	prefix := netip.MustParsePrefix(text)
	mask := make([]byte, prefix.Addr().BitLen()/8)
	for bit := range prefix.Bits() {
		mask[bit/8] |= 0x80 >> (bit % 8)
	}
	return element(0x87, prefix.Addr().AsSlice(), mask)
}

func constraints(permitted, excluded [][]byte) []byte {
	var lists [][]byte
	for i, names := range [][][]byte{permitted, excluded} {
		var subtrees []byte
		for _, name := range names {
			subtrees = append(subtrees, sequence(name)...)
		}
		if subtrees != nil {
			lists = append(lists, element(0xa0+byte(i), subtrees))
		}
	}
	return sequence(lists...)
}

package main

// A writer of DER. crypto/x509 refuses to create many of the certificates that it must judge.

import (
	"encoding/asn1"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

var null, yes, no = []byte{5, 0}, []byte{1, 1, 0xff}, []byte{1, 1, 0}

func element(tag byte, parts ...[]byte) []byte {
	content := slices.Concat(parts...)
	length := []byte{byte(len(content))}
	if len(content) >= 0x80 {
		digits := big.NewInt(int64(len(content))).Bytes()
		length = append([]byte{0x80 | byte(len(digits))}, digits...)
	}
	return slices.Concat([]byte{tag}, length, content)
}

func sequence(parts ...[]byte) []byte    { return element(0x30, parts...) }
func octets(parts ...[]byte) []byte      { return element(4, parts...) }
func bits(content []byte) []byte         { return element(3, []byte{0}, content) }
func str(tag byte, text string) []byte   { return element(tag, []byte(text)) }
func integer(number int) []byte          { return must(asn1.Marshal(number)) }
func bigInteger(number *big.Int) []byte  { return must(asn1.Marshal(number)) }
func implicit(tag byte, e []byte) []byte { return slices.Concat([]byte{tag}, e[1:]) }

func oid(dotted string) []byte {
	var id asn1.ObjectIdentifier
	for number := range strings.SplitSeq(dotted, ".") {
		id = append(id, must(strconv.Atoi(number)))
	}
	return must(asn1.Marshal(id))
}

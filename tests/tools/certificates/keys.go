package main

// Keys, their encodings, and signatures.

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	_ "embed"
	"encoding/pem"
	"math/big"
	"slices"
	"strings"
)

// Generating RSA keys would take seconds.
//
//go:embed rsa.pem
var rsaFile []byte

var rsaKeys = func() (keys []crypto.Signer) {
	for block, rest := pem.Decode(rsaFile); block != nil; block, rest = pem.Decode(rest) {
		keys = append(keys, must(x509.ParsePKCS1PrivateKey(block.Bytes)))
	}
	return keys
}()

var rsaKinds = []string{
	"RSA 1024", "RSA 2048", "RSA 2048 exponent 3", "RSA 2048 three primes", "RSA 2056", "RSA 2560",
	"RSA 3072", "RSA 3584", "RSA 4096", "RSA 4608",
}

var curves = map[string]elliptic.Curve{
	"P-224": elliptic.P224(), "P-256": elliptic.P256(), "P-384": elliptic.P384(), "P-521": elliptic.P521(),
}

var keyKinds = append([]string{"P-224", "P-256", "P-384", "P-521", "Ed25519"}, rsaKinds...)

func (c *testCase) newKey(kind string) crypto.Signer {
	switch kind {
	case "RSA 1024", "P-224":
		c.stricter = append(c.stricter, kind)
	}
	if strings.HasPrefix(kind, "RSA") {
		return rsaKeys[slices.Index(rsaKinds, kind)]
	}
	if kind == "Ed25519" {
		return ed25519.NewKeyFromSeed(c.bytes(ed25519.SeedSize))
	}
	// The first byte is zero, so that the number is in range and can be written without it.
	scalar := c.bytes((curves[kind].Params().BitSize + 7) / 8)
	scalar[0] = 0
	return must(ecdsa.ParseRawPrivateKey(curves[kind], scalar))
}

// scheme is how an issuer signs; pssSalt is 0 for PKCS #1 v1.5.
type scheme struct {
	hash       crypto.Hash
	pssSalt    int
	togglesNil bool
}

func (s scheme) identifier(key crypto.Signer) []byte {
	var id string
	var parameters []byte
	numbers := map[crypto.Hash][3]string{
		crypto.SHA1: {"1", "5", "0"}, crypto.SHA224: {"3.1", "14", "4"}, crypto.SHA256: {"3.2", "11", "1"},
		crypto.SHA384: {"3.3", "12", "2"}, crypto.SHA512: {"3.4", "13", "3"},
	}[s.hash]
	switch key.(type) {
	case ed25519.PrivateKey:
		id = "1.3.101.112"
	case *ecdsa.PrivateKey:
		id = "1.2.840.10045.4." + numbers[0]
	default:
		id, parameters = "1.2.840.113549.1.1."+numbers[1], null
	}
	if s.togglesNil {
		parameters = null[len(parameters):]
	}
	if _, isRSA := key.(*rsa.PrivateKey); isRSA && s.pssSalt > 0 {
		hash := sequence(oid("2.16.840.1.101.3.4.2."+numbers[2]), parameters)
		mask := sequence(oid("1.2.840.113549.1.1.8"), hash)
		id = "1.2.840.113549.1.1.10"
		parameters = sequence(element(0xa0, hash), element(0xa1, mask), element(0xa2, integer(s.pssSalt)))
	}
	return sequence(oid(id), parameters)
}

func (s scheme) sign(key crypto.Signer, message []byte) []byte {
	var options crypto.SignerOpts = s.hash
	switch key.(type) {
	case ed25519.PrivateKey:
		options = crypto.Hash(0)
	case *rsa.PrivateKey:
		if s.pssSalt > 0 {
			// A key of 1024 bits is too short for SHA-512 with its salt.
			salt := min(s.pssSalt, key.(*rsa.PrivateKey).Size()-s.hash.Size()-2)
			options = &rsa.PSSOptions{Hash: s.hash, SaltLength: salt}
		}
	}
	return must(crypto.SignMessage(key, rand.Reader, message, options))
}

func pkcs8(key crypto.Signer) []byte { return must(x509.MarshalPKCS8PrivateKey(key)) }

type keyForm struct {
	name, kind, label string
	encode            func(c *testCase, key crypto.Signer) []byte
}

// ecForm writes SEC 1, inside of PKCS #8 if outer names a curve.
func ecForm(outer []byte, fields func(scalar, point []byte) [][]byte) func(*testCase, crypto.Signer) []byte {
	return func(_ *testCase, signer crypto.Signer) []byte {
		key := signer.(*ecdsa.PrivateKey)
		inner := sequence(fields(must(key.Bytes()), must(key.PublicKey.Bytes()))...)
		if outer == nil {
			return inner
		}
		return sequence(integer(0), sequence(oid("1.2.840.10045.2.1"), outer), octets(inner))
	}
}

// rsaForm writes PKCS #1 with changed numbers: n, e, d, p, q, dp, dq, and the coefficient.
func rsaForm(change func(numbers []*big.Int) []*big.Int) func(*testCase, crypto.Signer) []byte {
	return func(_ *testCase, signer crypto.Signer) []byte {
		key := signer.(*rsa.PrivateKey)
		fields := [][]byte{integer(0)}
		for _, number := range change([]*big.Int{
			key.N, big.NewInt(int64(key.E)), key.D, key.Primes[0], key.Primes[1],
			key.Precomputed.Dp, key.Precomputed.Dq, key.Precomputed.Qinv,
		}) {
			fields = append(fields, bigInteger(number))
		}
		return sequence(fields...)
	}
}

func keyForms() []keyForm {
	type fields = [][]byte
	p256, p384, one := oid("1.2.840.10045.3.1.7"), oid("1.3.132.0.34"), integer(1)
	named := element(0xa0, p256)
	bare := func(s, _ []byte) fields { return fields{one, octets(s)} }
	plain := func(_ *testCase, key crypto.Signer) []byte { return pkcs8(key) }
	traditional := func(_ *testCase, key crypto.Signer) []byte {
		if key, isRSA := key.(*rsa.PrivateKey); isRSA {
			return x509.MarshalPKCS1PrivateKey(key)
		}
		return must(x509.MarshalECPrivateKey(key.(*ecdsa.PrivateKey)))
	}
	ed := func(version int, parameters []byte, more func(public []byte) []byte) func(*testCase, crypto.Signer) []byte {
		return func(_ *testCase, signer crypto.Signer) []byte {
			key := signer.(ed25519.PrivateKey)
			algorithm := sequence(oid("1.3.101.112"), parameters)
			return sequence(integer(version), algorithm, octets(octets(key.Seed())), more(key[32:]))
		}
	}
	forms := []keyForm{
		{"without point, as keytool writes", "P-256", "", ecForm(p256, bare)},
		{"without point", "P-384", "", ecForm(p384, bare)},
		{"without point", "P-521", "", ecForm(oid("1.3.132.0.35"), bare)},
		{"without curve", "P-256", "EC ", ecForm(nil, bare)},
		{"with another curve", "P-256", "", ecForm(p384, bare)},
		{"with explicit parameters", "P-256", "", ecForm(sequence(one), bare)},
		{"with the curve twice", "P-256", "", ecForm(p256, func(s, _ []byte) fields { return fields{one, octets(s), named} })},
		{"with two curves", "P-256", "", ecForm(p256, func(s, _ []byte) fields { return fields{one, octets(s), element(0xa0, p384)} })},
		{"with only the inner curve", "P-256", "", ecForm(null, func(s, _ []byte) fields { return fields{one, octets(s), named} })},
		{"short", "P-256", "EC ", ecForm(nil, func(s, _ []byte) fields { return fields{one, octets(s[1:]), named} })},
		{"padded", "P-256", "EC ", ecForm(nil, func(s, _ []byte) fields { return fields{one, octets([]byte{0}, s), named} })},
		{"zero", "P-256", "EC ", ecForm(nil, func(_, _ []byte) fields { return fields{one, octets(make([]byte, 32)), named} })},
		{"of version 0", "P-256", "EC ", ecForm(nil, func(s, _ []byte) fields { return fields{integer(0), octets(s), named} })},
		{"with a compressed point", "P-256", "EC ", ecForm(nil, func(s, p []byte) fields {
			return fields{one, octets(s), named, element(0xa1, bits(compressed(p)))}
		})},
		{"with a wrong point", "P-256", "EC ", ecForm(nil, func(s, _ []byte) fields {
			return fields{one, octets(s), named, element(0xa1, bits(bytes.Repeat([]byte{4}, 65)))}
		})},
		{"with the public key", "Ed25519", "", ed(1, nil, func(public []byte) []byte { return implicit(0x81, bits(public)) })},
		{"with attributes", "Ed25519", "", ed(0, nil, func([]byte) []byte { return element(0xa0) })},
		{"with parameters", "Ed25519", "", ed(0, null, func([]byte) []byte { return nil })},
		{"without CRT values", "RSA 2048", "RSA ", func(c *testCase, key crypto.Signer) []byte {
			c.stricter = append(c.stricter, "RSA key that is not two primes with CRT values")
			return rsaForm(func(n []*big.Int) []*big.Int { return n[:5] })(c, key)
		}},
	}
	for _, kind := range []string{"RSA 2048", "RSA 2560"} {
		forms = append(forms, keyForm{"with swapped primes", kind, "RSA ", rsaForm(func(n []*big.Int) []*big.Int {
			return []*big.Int{n[0], n[1], n[2], n[4], n[3], n[6], n[5], new(big.Int).ModInverse(n[3], n[4])}
		})})
		for i, name := range []string{"n", "e", "d", "p", "q", "dp", "dq", "coefficient"} {
			forms = append(forms, keyForm{"with a wrong " + name, kind, "RSA ", rsaForm(func(n []*big.Int) []*big.Int {
				n[i] = new(big.Int).Add(n[i], big.NewInt(int64(1+i%2)))
				return n
			})})
		}
	}
	for _, kind := range []string{"P-256", "RSA 2048", "Ed25519"} {
		for _, label := range []string{"EC ", "RSA ", "ED25519 ", "ECDSA ", "ENCRYPTED ", "EC"} {
			forms = append(forms, keyForm{"in PKCS #8", kind, label, plain})
			if kind != "Ed25519" {
				forms = append(forms, keyForm{"in its traditional form", kind, label, traditional})
			}
		}
		forms = append(forms,
			keyForm{"with trailing data", kind, "", func(_ *testCase, key crypto.Signer) []byte { return append(pkcs8(key), 0) }},
			keyForm{"cut off", kind, "", func(_ *testCase, key crypto.Signer) []byte { return pkcs8(key)[:40] }},
			keyForm{"of another certificate", kind, "", func(c *testCase, _ crypto.Signer) []byte { return pkcs8(c.newKey("P-256")) }},
		)
	}
	return append(forms, keyForm{"in its traditional form with trailing data", "RSA 2048", "RSA ",
		func(c *testCase, key crypto.Signer) []byte { return append(traditional(c, key), 0) }})
}

func compressed(point []byte) []byte {
	return append([]byte{2 + point[len(point)-1]&1}, point[1:len(point)/2+1]...)
}

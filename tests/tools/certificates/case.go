package main

// A case, and how it becomes certificates and files.

import (
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"slices"
)

const (
	loopback = "127.0.0.1"

	subjectKeyID, keyUsage, alternativeNames, basicConstraints = "2.5.29.14", "2.5.29.15", "2.5.29.17", "2.5.29.19"
	nameConstraints, policies, policyMappings, authorityKeyID  = "2.5.29.30", "2.5.29.32", "2.5.29.33", "2.5.29.35"
	policyConstraints, extendedKeyUsage, inhibitAnyPolicy      = "2.5.29.36", "2.5.29.37", "2.5.29.54"
)

type testCase struct {
	*rand.Rand
	name string
	// Documented reasons for which Quorate may refuse what Go accepts.
	stricter []string

	// From the leaf to the root.
	path          []*certificate
	sent, trusted []*certificate
	// Presents the chain without having its key.
	impostor crypto.Signer
	// The certificate and the key are also loaded as those of a member.
	checksIdentity bool
	keyLabel       string
	keyDER         func() []byte
	// Changes of the files "cert", "key" and "trusted".
	forms map[string]func(string) string

	version                      uint16
	host                         string
	isPeer                       bool
	allowedCNs, allowedHostnames []string
	crl                          []byte
}

type certificate struct {
	// nil: self-signed.
	issuer *certificate
	key    crypto.Signer
	scheme scheme
	// Encoded fields; the issuer's name and the key are computed if they are nil.
	version, serial, issuerName, notBefore, notAfter, subject, keyInfo, uniqueIDs, trailing []byte
	extensions                                                                              []extension
	hasKeyIDs                                                                               bool
	// Change the bytes before they are signed, and the whole certificate.
	beforeSigning, afterSigning func([]byte) []byte
	der                         []byte
}

type extension struct {
	id              string
	critical, value []byte
}

// newCase returns a valid case with one intermediate authority.
func newCase(seed uint64) *testCase {
	c := &testCase{Rand: rand.New(rand.NewPCG(seed, 0)), host: loopback, forms: map[string]func(string) string{}}
	c.version = pick(c, uint16(tls.VersionTLS12), tls.VersionTLS13)
	c.name, c.isPeer = tls.VersionName(c.version), c.oneIn(2)
	c.setDepth(1)
	return c
}

func (c *testCase) setDepth(intermediates int) {
	c.path = []*certificate{c.authority("root authority", nil)}
	for i := range intermediates {
		c.path = slices.Insert(c.path, 0, c.authority(fmt.Sprint("intermediate ", i), c.path[0]))
	}
	c.path = slices.Insert(c.path, 0, c.endEntity("root", c.path[0]))
	c.sent, c.trusted = slices.Clone(c.path[:intermediates+1]), slices.Clone(c.path[intermediates+1:])
}

func (c *testCase) endEntity(name string, issuer *certificate) *certificate {
	s := &certificate{
		issuer: issuer, key: c.newKey("P-256"), scheme: scheme{hash: crypto.SHA256}, hasKeyIDs: c.oneIn(2),
		version: element(0xa0, integer(2)), serial: integer(1000 + c.IntN(1<<30)), subject: named(str(12, name)),
		notBefore: str(23, "200101000000Z"), notAfter: str(24, "29991231000000Z"),
	}
	s.set(alternativeNames, nil, sequence(address(loopback)))
	return s
}

func (c *testCase) authority(name string, issuer *certificate) *certificate {
	s := c.endEntity(name, issuer)
	s.extensions = []extension{{basicConstraints, yes, sequence(yes)}}
	return s
}

func named(commonName []byte) []byte {
	return sequence(element(0x31, sequence(oid("2.5.4.3"), commonName)))
}

// set replaces an extension, or removes it if the value is nil.
func (s *certificate) set(id string, critical, value []byte) {
	s.extensions = slices.DeleteFunc(s.extensions, func(e extension) bool { return e.id == id })
	if value != nil {
		s.extensions = append(s.extensions, extension{id, critical, value})
	}
}

func (s *certificate) encoded() []byte {
	if s.der != nil {
		return s.der
	}
	issuer := s.issuer
	if issuer == nil {
		issuer = s
	}
	extensions := slices.Clone(s.extensions)
	for _, e := range []extension{
		{subjectKeyID, nil, octets(keyID(s.key))},
		{authorityKeyID, nil, sequence(element(0x80, keyID(issuer.key)))},
	} {
		if s.hasKeyIDs && !slices.ContainsFunc(extensions, func(other extension) bool { return other.id == e.id }) {
			extensions = append(extensions, e)
		}
	}
	var list []byte
	for _, e := range extensions {
		list = append(list, sequence(oid(e.id), e.critical, octets(e.value))...)
	}
	if list != nil {
		list = element(0xa3, sequence(list))
	}
	if s.issuerName == nil {
		s.issuerName = issuer.subject
	}
	if s.keyInfo == nil {
		s.keyInfo = must(x509.MarshalPKIXPublicKey(s.key.Public()))
	}
	algorithm := s.scheme.identifier(issuer.key)
	signed := sequence(s.version, s.serial, algorithm, s.issuerName, sequence(s.notBefore, s.notAfter),
		s.subject, s.keyInfo, s.uniqueIDs, list, s.trailing)
	if s.beforeSigning != nil {
		signed = s.beforeSigning(signed)
	}
	s.der = sequence(signed, algorithm, bits(s.scheme.sign(issuer.key, signed)))
	if s.afterSigning != nil {
		s.der = s.afterSigning(s.der)
	}
	return s.der
}

func keyID(key crypto.Signer) []byte {
	sum := sha256.Sum256(must(x509.MarshalPKIXPublicKey(key.Public())))
	return sum[:20]
}

type built struct {
	*testCase
	chain                          tls.Certificate
	certFile, keyFile, trustedFile []byte
}

func (c *testCase) build() *built {
	key := c.path[0].key
	b := &built{testCase: c, chain: tls.Certificate{PrivateKey: key}}
	if c.impostor != nil {
		b.chain.PrivateKey = c.impostor
	}
	for _, s := range c.sent {
		b.chain.Certificate = append(b.chain.Certificate, s.encoded())
		b.certFile = append(b.certFile, block("CERTIFICATE", s.encoded())...)
	}
	for _, s := range c.trusted {
		b.trustedFile = append(b.trustedFile, block("CERTIFICATE", s.encoded())...)
	}
	if key, isRSA := key.(*rsa.PrivateKey); isRSA && len(key.Primes) > 2 {
		c.stricter = append(c.stricter, "RSA key that is not two primes with CRT values")
	}
	der := pkcs8(key)
	if c.keyDER != nil {
		der = c.keyDER()
	}
	b.keyFile = []byte(block(c.keyLabel+"PRIVATE KEY", der))
	for name, file := range map[string]*[]byte{"cert": &b.certFile, "key": &b.keyFile, "trusted": &b.trustedFile} {
		if change := c.forms[name]; change != nil {
			*file = []byte(change(string(*file)))
		}
	}
	return b
}

func block(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}

func (c *testCase) note(format string, values ...any) {
	c.name += "; " + fmt.Sprintf(format, values...)
}

func (c *testCase) oneIn(n int) bool { return c.IntN(n) == 0 }

func (c *testCase) bytes(length int) []byte {
	content := make([]byte, length)
	for i := range content {
		content[i] = byte(c.Uint32())
	}
	return content
}

func pick[T any](c *testCase, choices ...T) T { return choices[c.IntN(len(choices))] }

// some returns up to max choices.
func some[T any](c *testCase, max int, choices ...T) (chosen []T) {
	for range c.IntN(max + 1) {
		chosen = append(chosen, pick(c, choices...))
	}
	return chosen
}

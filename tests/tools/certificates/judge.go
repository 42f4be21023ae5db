package main

// The verdicts: handshakes of crypto/tls with itself, with the settings and the additional checks of
// etcd's package transport.

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// report describes a case. A verdict is empty if Go accepts, and otherwise the error.
type report struct {
	Name             string   `json:"name"`
	Stricter         []string `json:"stricter"`
	Host             string   `json:"host"`
	AllowedCNs       []string `json:"allowed_common_names"`
	AllowedHostnames []string `json:"allowed_hostnames"`
	HasCRL           bool     `json:"has_crl"`
	ChecksAddress    bool     `json:"checks_address"`
	ChecksIdentity   bool     `json:"checks_identity"`
	CommonName       string   `json:"common_name"`
	Client           string   `json:"client"`
	Server           string   `json:"server"`
	Load             string   `json:"load"`
	ToServer         string   `json:"to-server"`
	ToClient         string   `json:"to-client"`
}

// own is the identity of the side whose certificate is not the subject of a handshake.
var own = newCase(1 << 63).build()

// judge also writes the files of the case.
func (b *built) judge(directory string) report {
	for name, content := range map[string][]byte{
		"trusted.pem": b.trustedFile, "cert.pem": b.certFile, "key.pem": b.keyFile, "crl.der": b.crl,
		"own.pem": slices.Concat(own.certFile, own.keyFile),
	} {
		check(os.WriteFile(filepath.Join(directory, name), content, 0o600))
	}
	r := report{
		Name: b.name, Stricter: b.stricter, Host: b.host, HasCRL: b.crl != nil,
		AllowedCNs: b.allowedCNs, AllowedHostnames: b.allowedHostnames,
	}
	if leaf, err := x509.ParseCertificate(b.chain.Certificate[0]); err == nil {
		r.CommonName = leaf.Subject.CommonName
		// Otherwise both programs would ask a name server.
		r.ChecksAddress = b.isPeer && (len(leaf.DNSNames) == 0 || leaf.VerifyHostname(loopback) == nil)
	}
	r.Client, r.Server = text(b.judgeClient(r.ChecksAddress)), text(b.judgeServer())
	if r.ChecksIdentity = b.checksIdentity; !r.ChecksIdentity {
		return r
	}
	loaded, err := tls.X509KeyPair(b.certFile, b.keyFile)
	if r.Load = text(err); err == nil {
		_, err = handshake(b.expectingFiles(), b.presenting(loaded))
		r.ToServer = text(err)
		_, err = handshake(b.presenting(loaded), b.expectingFiles())
		r.ToClient = text(err)
	}
	return r
}

func (b *built) judgeClient(checksAddress bool) error {
	config, err := b.verifying()
	if err != nil {
		return err
	}
	config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, config.RootCAs
	sent, err := handshake(b.presenting(b.chain), config)
	if err != nil {
		return err
	}
	if checksAddress && len(sent[0].IPAddresses) > 0 {
		if err := sent[0].VerifyHostname(loopback); err != nil {
			return err
		}
	}
	if b.crl == nil {
		return nil
	}
	list, err := x509.ParseRevocationList(b.crl)
	if err != nil {
		return err
	}
	for _, entry := range list.RevokedCertificateEntries {
		for _, certificate := range sent {
			if entry.SerialNumber.CmpAbs(certificate.SerialNumber) == 0 {
				return errors.New("revoked")
			}
		}
	}
	return nil
}

func (b *built) judgeServer() error {
	config, err := b.verifying()
	if err == nil {
		_, err = handshake(config, b.presenting(b.chain))
	}
	return err
}

// verifying returns the settings of a member that has the trusted file of the case.
func (b *built) verifying() (*tls.Config, error) {
	config := b.presenting(own.chain)
	config.InsecureSkipVerify, config.ServerName, config.RootCAs = false, b.host, x509.NewCertPool()
	for block, rest := pem.Decode(b.trustedFile); block != nil; block, rest = pem.Decode(rest) {
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		config.RootCAs.AddCert(certificate)
	}
	config.VerifyPeerCertificate = func(_ [][]byte, chains [][]*x509.Certificate) error {
		leaf := chains[0][0]
		hasName := func(name string) bool { return leaf.VerifyHostname(name) == nil }
		if len(b.allowedCNs)+len(b.allowedHostnames) == 0 ||
			slices.Contains(b.allowedCNs, leaf.Subject.CommonName) ||
			slices.ContainsFunc(b.allowedHostnames, hasName) {
			return nil
		}
		return errors.New("no allowed name")
	}
	return config, nil
}

// presenting returns settings that send a chain as it is, and verify none.
func (b *built) presenting(chain tls.Certificate) *tls.Config {
	return &tls.Config{
		MaxVersion:             b.version,
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &chain, nil },
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &chain, nil },
	}
}

// expectingFiles returns settings that accept only the chain which Go loads from the files.
func (b *built) expectingFiles() *tls.Config {
	config := b.presenting(own.chain)
	config.ClientAuth = tls.RequireAnyClientCert
	config.VerifyPeerCertificate = func(sent [][]byte, _ [][]*x509.Certificate) error {
		loaded, err := tls.X509KeyPair(b.certFile, b.keyFile)
		if err == nil && !slices.EqualFunc(sent, loaded.Certificate, bytes.Equal) {
			return errors.New("another chain than that of the file")
		}
		return err
	}
	return config
}

// handshake returns the certificates that the server has received.
func handshake(clientConfig, serverConfig *tls.Config) ([]*x509.Certificate, error) {
	var ends [2]net.Conn
	for i, descriptor := range must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)) {
		file := os.NewFile(uintptr(descriptor), "socket")
		ends[i] = must(net.FileConn(file))
		check(file.Close())
	}
	defer ends[0].Close()
	clientError := make(chan error)
	go func() { clientError <- tls.Client(ends[0], clientConfig).Handshake() }()
	server := tls.Server(ends[1], serverConfig)
	serverError := server.Handshake()
	check(ends[1].Close())
	return server.ConnectionState().PeerCertificates, errors.Join(<-clientError, serverError)
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

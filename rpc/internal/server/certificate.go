package server

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"quorumkit.invalid/rpc/internal/pemfile"
)

// A Certificate is a TLS certificate and its key, read from files.
type Certificate struct {
	certFile, keyFile string
	current           atomic.Pointer[tls.Certificate]
	status            atomic.Pointer[CertificateStatus]
	content           []byte // of both files, as last read
}

// A CertificateStatus describes the certificate in use, for the node's status and metrics.
type CertificateStatus struct {
	// Expires is the time at which the first certificate of the chain expires, in seconds since 1970.
	Expires int64 `json:"expires"`
	// Problem is the reason why the current files are not in use.
	Problem string `json:"problem,omitempty"`
}

// LoadCertificate reads a certificate chain and its private key from PEM files.
func LoadCertificate(certFile, keyFile string) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile}
	c.status.Store(new(CertificateStatus))
	return c, c.Reload()
}

// Status describes the certificate in use.
func (c *Certificate) Status() CertificateStatus { return *c.status.Load() }

// Reload reads the files if they have changed. After an error, which is returned once for each content of the files, the
// previous certificate stays in use. Reload must not be called concurrently.
func (c *Certificate) Reload() error {
	cert, certErr := os.ReadFile(c.certFile)
	key, keyErr := os.ReadFile(c.keyFile)
	content := bytes.Join([][]byte{cert, key}, []byte{0})
	if bytes.Equal(content, c.content) {
		return nil
	}
	c.content = content
	err := cmp.Or(certErr, keyErr)
	if err == nil {
		err = c.use(cert, key)
	}
	if err != nil {
		err = fmt.Errorf("the TLS certificate cannot be loaded: %w", err)
		c.status.Store(&CertificateStatus{Expires: c.Status().Expires, Problem: err.Error()})
	}
	return err
}

// use makes the content of the two files the current certificate.
func (c *Certificate) use(cert, key []byte) error {
	chain, err := pemfile.Certificates(cert)
	if err == nil {
		cert, err = pemfile.Clean(cert)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", c.certFile, err)
	}
	if key, err = pemfile.Clean(key); err != nil {
		return fmt.Errorf("%s: %w", c.keyFile, err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("the first certificate of %s with the key %s: %w", c.certFile, c.keyFile, err)
	}
	c.current.Store(&pair)
	c.status.Store(&CertificateStatus{Expires: expiryOf(chain).Unix()})
	return nil
}

// expiryOf returns the earliest end of a chain's certificates. A root does not count, as clients use their own copy of it.
func expiryOf(chain []*x509.Certificate) time.Time {
	end := chain[0].NotAfter
	for _, issuer := range chain[1:] {
		if issuer.NotAfter.Before(end) && !bytes.Equal(issuer.RawIssuer, issuer.RawSubject) {
			end = issuer.NotAfter
		}
	}
	return end
}

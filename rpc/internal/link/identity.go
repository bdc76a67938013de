package link

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
)

// An identity is a configuration with its keys and certificates parsed. Only its login changes.
type identity struct {
	Config
	credential  credential
	key         ed25519.PrivateKey
	certificate tls.Certificate
	authority   *x509.CertPool
	login       *login // at the proxy
}

// newIdentity parses a configuration. If only a renewed certificate is unusable, it returns an error together with an identity
// that has the one from before.
func newIdentity(config Config, before *identity) (own *identity, err error) {
	own = &identity{Config: config, login: new(login)}
	if before != nil && before.Proxy == config.Proxy {
		own.login = before.login
	}
	if own.credential, err = readCredential(config.Credential); err != nil || len(config.Seed) != ed25519.SeedSize {
		return nil, errors.New("the link's credential is not valid")
	}
	own.key = ed25519.NewKeyFromSeed(config.Seed)
	if config.Authority != "" {
		if own.authority = x509.NewCertPool(); !own.authority.AppendCertsFromPEM([]byte(config.Authority)) {
			return nil, errors.New("the link's authority has no usable certificate")
		}
	}
	if pem := []byte(config.Certificate); len(pem) > 0 {
		own.certificate, err = tls.X509KeyPair(pem, pem)
	} else {
		own.certificate, err = selfSigned()
	}
	if err != nil {
		err = fmt.Errorf("the link's certificate cannot be used: %w", err)
		if before == nil {
			return nil, err
		}
		own.certificate = before.certificate
	}
	return own, err
}

// continues reports whether connections that were made with the identity from before may stay.
func (own *identity) continues(before *identity) bool {
	return own.credential.NodeKey == before.credential.NodeKey && own.Authority == before.Authority &&
		maps.Equal(own.Services, before.Services)
}

const selfSignedName = "Quorumkit link"

// selfSigned returns a certificate that only serves to encrypt, as the node key proves who has it.
var selfSigned = sync.OnceValues(func() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: selfSignedName}, NotBefore: now, NotAfter: now.AddDate(10, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
})

// tlsConfig returns the settings of either end. The other end is checked after the handshake, by checkCertificate and
// checkHello, so that a refusal can give its reason.
func (own *identity) tlsConfig(serverName string, protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{own.certificate},
		ServerName:                  serverName,
		NextProtos:                  protocols,
		InsecureSkipVerify:          true,
		ClientAuth:                  tls.RequestClientCert,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
}

// checkCertificate checks that the required authority, if there is one, has issued the other end's certificate, and for host
// unless that is empty. Any usage will do, as many authorities issue certificates only for servers.
func (own *identity) checkCertificate(conn *tls.Conn, host string) error {
	chain := conn.ConnectionState().PeerCertificates
	if own.authority == nil {
		return nil
	}
	if len(chain) == 0 {
		return errors.New("there is no certificate")
	}
	issuers := x509.NewCertPool()
	for _, each := range chain[1:] {
		issuers.AddCert(each)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: own.authority, Intermediates: issuers, DNSName: host, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err
}

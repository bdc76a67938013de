package server

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// newChain returns the PEM texts of a leaf, its issuer and their root, which end after 3, 2 and 1 days, and the leaf's key.
func newChain(t *testing.T, start time.Time) (leaf, middle, root, key string) {
	public, private, _ := ed25519.GenerateKey(nil)
	var texts []string
	var issuer *x509.Certificate
	for days, name := range []string{"root", "middle", "leaf"} {
		template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotAfter: start.AddDate(0, 0, days+1)}
		if issuer == nil {
			issuer = template
		}
		der, err := x509.CreateCertificate(rand.Reader, template, issuer, public, private)
		if err != nil {
			t.Fatal(err)
		}
		texts, issuer = append(texts, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))), template
	}
	der, _ := x509.MarshalPKCS8PrivateKey(private)
	return texts[2], texts[1], texts[0], string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

func TestChainIsReadWholeOrRefused(t *testing.T) {
	now := time.Now()
	leaf, middle, root, key := newChain(t, now)
	chain := leaf + middle + root
	certFile, keyFile := filepath.Join(t.TempDir(), "tls.crt"), filepath.Join(t.TempDir(), "tls.key")
	c := &Certificate{certFile: certFile, keyFile: keyFile}
	c.status.Store(new(CertificateStatus))
	load := func(chain, key string) error {
		os.WriteFile(certFile, []byte(chain), 0o600)
		os.WriteFile(keyFile, []byte(key), 0o600)
		return c.Reload()
	}
	for name, text := range map[string]string{
		"no last line end": leaf + strings.TrimSpace(middle) + root,
		"byte order marks": "\uFEFF" + leaf + "\uFEFF" + middle + root,
		"CRLF":             strings.ReplaceAll(chain, "\n", "\r\n"),
		"CR":               strings.ReplaceAll(chain, "\n", "\r"),
		"indented":         strings.ReplaceAll(chain, "\n", "\n \u00a0\t"),
		"one line":         strings.ReplaceAll(chain, "\n", " "),
		"UTF-16":           "\xff\xfe" + strings.Join(strings.Split(chain, ""), "\x00") + "\x00",
		"comments and key": "Bag Attributes\nsubject=CN = Bänk\n" + leaf + "\n# issuer\n" + middle + root + key,
	} {
		if err := load(text, "\uFEFF"+key); err != nil || len(c.current.Load().Certificate) != 3 {
			t.Fatal(name, err)
		}
	}
	if status := c.Status(); status != (CertificateStatus{Expires: now.AddDate(0, 0, 2).Unix()}) {
		t.Error("the chain ends with its intermediate certificate:", status)
	}

	working := c.current.Load()
	for name, files := range map[string][2]string{
		"cut off":            {leaf + middle[:200], key},
		"cut off in a BEGIN": {leaf + middle[:14], key},
		"no END line":        {leaf + middle[:200] + root, key},
		"no BEGIN line":      {leaf + middle[5:] + root, key},
		"a lost line":        {leaf + middle[:28] + middle[28+65:] + root, key},
		"no base64":          {leaf + middle[:40] + "?" + middle[40:] + root, key},
		"no certificate":     {key, key},
		"empty":              {"", key},
		"encrypted key":      {chain, strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE")},
	} {
		if err := load(files[0], files[1]); err == nil || c.current.Load() != working || c.Status().Problem == "" {
			t.Error(name, "replaced the working chain:", err)
		}
	}
}

package auth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"

	"quorumkit.invalid/rpc/internal/pemfile"
)

const (
	maxKeySetSize = 1 << 20
	fetchTimeout  = 5 * time.Second
	maxRedirects  = 5
	// minFetchInterval keeps tokens with unknown signatures from flooding the identity provider.
	minFetchInterval = 10 * time.Second
	// refreshInterval is the age at which the provider's keys are fetched again.
	refreshInterval = 5 * time.Minute
	// maxKeySetAge is how long the last keys stay in use while the provider does not answer. It may have withdrawn them.
	maxKeySetAge = 24 * time.Hour
)

// A keySet holds the keys with which an identity provider signs tokens (RFC 7517).
//
// go-jose's own type for key sets fails as a whole on one unknown key, and go-oidc keeps withdrawn keys until it sees a
// token with a new one.
type keySet struct {
	url, caFile string
	keys        atomic.Pointer[map[publicKey]*signingKey]

	mu                 sync.Mutex // serialises fetches
	triedAt, fetchedAt time.Time
	err                error // of the last attempt
}

// A publicKey has the members of a JWK that describe a public key. Certificates (x5c, x5t) are left out: they are not needed,
// and go-jose refuses a key whose certificate it cannot read.
type publicKey struct {
	ID        string `json:"kid,omitempty"`
	Algorithm string `json:"alg,omitempty"`
	Type      string `json:"kty"`
	Curve     string `json:"crv,omitempty"`
	N         string `json:"n,omitempty"`
	E         string `json:"e,omitempty"`
	X         string `json:"x,omitempty"`
	Y         string `json:"y,omitempty"`
}

type signingKey struct {
	jose.JSONWebKey
	valid    context.Context // done when the provider has withdrawn the key
	withdraw context.CancelFunc
}

// candidates returns the keys that can have signed a token with this header. A key ID is optional, and several keys can have
// the same (RFC 7515, 4.1.4; RFC 7517, 4.5).
func (s *keySet) candidates(header jose.Header) (found []*signingKey) {
	if keys := s.keys.Load(); keys != nil {
		for public, key := range *keys {
			hasID := public.ID == header.KeyID || public.ID == "" || header.KeyID == ""
			if hasID && (public.Algorithm == "" || public.Algorithm == header.Algorithm) {
				found = append(found, key)
			}
		}
	}
	return found
}

// isDue reports whether the keys are in use, and old enough to be fetched again.
func (s *keySet) isDue(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.fetchedAt.IsZero() && now.Sub(s.fetchedAt) >= refreshInterval
}

// refresh fetches the keys, unless that was tried a moment ago. It returns the error of the last attempt.
func (s *keySet) refresh(now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.triedAt) < minFetchInterval {
		return s.err
	}
	keys, err := s.fetch()
	if err != nil && fmt.Sprint(s.err) != err.Error() {
		fmt.Printf("WARN the identity provider's keys cannot be fetched: %v\n", err)
	}
	s.triedAt, s.err = now, err
	if err == nil {
		s.fetchedAt = now
	}
	if err == nil || now.Sub(s.fetchedAt) > maxKeySetAge {
		s.replace(keys)
	}
	return err
}

// replace makes these keys the current ones, and withdraws all others.
func (s *keySet) replace(fetched map[publicKey]jose.JSONWebKey) {
	var previous map[publicKey]*signingKey
	if loaded := s.keys.Load(); loaded != nil {
		previous = *loaded
	}
	keys := map[publicKey]*signingKey{}
	for public, jwk := range fetched {
		if keys[public] = previous[public]; keys[public] == nil {
			valid, withdraw := context.WithCancel(context.Background())
			keys[public] = &signingKey{jwk, valid, withdraw}
		}
	}
	s.keys.Store(&keys)
	for public, key := range previous {
		if keys[public] == nil {
			key.withdraw()
		}
	}
}

func (s *keySet) fetch() (map[publicKey]jose.JSONWebKey, error) {
	client, err := newHTTPClient(s.caFile)
	if err != nil {
		return nil, err
	}
	response, err := client.Get(s.url)
	if errors.As(err, new(x509.UnknownAuthorityError)) {
		return nil, fmt.Errorf("%w; name its certificate authority in rpc.jwt.ca", err)
	} else if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", s.url, response.Status)
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, maxKeySetSize))
	if err != nil {
		return nil, err
	}
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(bytes.TrimPrefix(text, []byte("\uFEFF")), &set) != nil || set.Keys == nil {
		return nil, fmt.Errorf("%s is no key set (JWKS): use the provider's jwks_uri", s.url)
	}
	return signatureKeys(set.Keys), nil
}

// signatureKeys returns the keys that are meant for signatures (RFC 7517, 4.2 and 4.3), without those of unknown types or with
// invalid members (RFC 7517, 5).
func signatureKeys(entries []json.RawMessage) map[publicKey]jose.JSONWebKey {
	keys := map[publicKey]jose.JSONWebKey{}
	for _, text := range entries {
		var entry struct {
			publicKey
			Use        string   `json:"use"`
			Operations []string `json:"key_ops"`
		}
		if json.Unmarshal(text, &entry) != nil || entry.Use != "" && entry.Use != "sig" ||
			entry.Operations != nil && !slices.Contains(entry.Operations, "verify") {
			continue
		}
		var jwk jose.JSONWebKey
		if public, _ := json.Marshal(entry.publicKey); jwk.UnmarshalJSON(public) == nil && jwk.IsPublic() {
			keys[entry.publicKey] = jwk
		}
	}
	return keys
}

// newHTTPClient returns a client that trusts the authorities in caFile, or the system's if caFile is empty.
func newHTTPClient(caFile string) (*http.Client, error) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	if caFile != "" {
		text, err := os.ReadFile(caFile)
		if err != nil {
			return nil, err
		}
		authorities, err := pemfile.Certificates(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", caFile, err)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		for _, authority := range authorities {
			transport.TLSClientConfig.RootCAs.AddCert(authority)
		}
	}
	checkRedirect := func(next *http.Request, earlier []*http.Request) error {
		if earlier[0].URL.Scheme == "https" && next.URL.Scheme != "https" {
			return errors.New("a redirect without TLS is not followed")
		} else if len(earlier) > maxRedirects {
			return errors.New("too many redirects")
		}
		return nil
	}
	return &http.Client{Transport: transport, CheckRedirect: checkRedirect, Timeout: fetchTimeout}, nil
}

package auth

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// A fakeProvider serves a key set, and has a verifier whose clock the test moves.
type fakeProvider struct {
	*TokenVerifier
	server *httptest.Server
	body   string
	clock  time.Time
}

func newFakeProvider(t *testing.T, start func(http.Handler) *httptest.Server, change func(*Provider)) *fakeProvider {
	p := &fakeProvider{clock: time.Now()}
	p.server = start(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, p.body) }))
	t.Cleanup(p.server.Close)
	provider := Provider{
		Issuer: "issuer", KeySetURL: p.server.URL, Audience: "node1", AudienceClaim: "aud",
		ScopeClaims: []string{"scope"}, ScopePrefix: "quorumkit:",
	}
	if change != nil {
		change(&provider)
	}
	p.TokenVerifier = NewTokenVerifier(provider)
	p.now = func() time.Time { return p.clock }
	return p
}

func (p *fakeProvider) publish(keys ...string) { p.body = `{"keys":[` + strings.Join(keys, ",") + `]}` }

func (p *fakeProvider) wait(d time.Duration) {
	p.clock = p.clock.Add(d)
	p.refreshIfDue()
}

func newKey() *ecdsa.PrivateKey {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return key
}

// jwk returns the JWK of a public key, with further members.
func jwk(key any, members string) string {
	text, _ := json.Marshal(jose.JSONWebKey{Key: key})
	return "{" + members + string(text[1:])
}

func sign(key *ecdsa.PrivateKey, id string, changes map[string]any) string {
	claims := map[string]any{"iss": "issuer", "aud": "node1", "exp": time.Now().AddDate(1, 0, 0).Unix(), "scope": "quorumkit:read"}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: id}}, nil)
	text, _ := jwt.Signed(signer).Claims(claims).Serialize()
	return text
}

func TestKeysThatVerifyTokens(t *testing.T) {
	key, other := newKey(), newKey()
	edwards, _, _ := ed25519.GenerateKey(nil)
	unusable := []string{
		`{"kid":"1","kty":"OKP","crv":"X25519","x":"hSDwCYkwp1R0i33ctD73Wg2_Og0mOBr066SpjqqbTmo"}`,
		`{"kid":"1","kty":"OKP","crv":"Ed448","x":"AA"}`, `{"kty":"new"}`, `{"kty":"oct","k":"AAAA"}`, `{"kty":"RSA"}`, `{"kid":1}`, `null`,
		jwk(edwards, `"kid":"1",`), jwk(&other.PublicKey, `"kid":"1",`),
	}
	for _, tc := range []struct {
		members, tokenID string
		verifies         bool
	}{
		{`"kid":"1",`, "1", true},
		{`"kid":"1","use":"sig","key_ops":["verify"],"alg":"ES256",`, "1", true},
		{`"kid":"1","x5c":["damaged"],"x5t":"AA==",`, "1", true},
		{`"kid":"1",`, "", true},
		{``, "1", true},
		{`"kid":"2",`, "1", false},
		{`"kid":"1","use":"enc",`, "1", false},
		{`"kid":"1","key_ops":["deriveKey"],`, "1", false},
		{`"kid":"1","alg":"ECDH-ES",`, "1", false},
	} {
		p := newFakeProvider(t, httptest.NewServer, nil)
		p.publish(append(slices.Clone(unusable), jwk(&key.PublicKey, tc.members))...)
		if _, err := p.verify(sign(key, tc.tokenID, nil)); (err == nil) != tc.verifies {
			t.Error(tc, err)
		}
	}
}

func TestWithdrawnKeyEndsItsTokensAndConnections(t *testing.T) {
	old, next := newKey(), newKey()
	p := newFakeProvider(t, httptest.NewServer, nil)
	p.publish(jwk(&old.PublicKey, `"kid":"1",`))
	token := sign(old, "1", nil)
	key, err := p.verify(token)
	if err != nil {
		t.Fatal(err)
	}
	connection, cancel := key.WhileValid()
	defer cancel()
	if p.wait(refreshInterval); connection.Err() != nil {
		t.Error("a fetch of the same keys closed the connection")
	}

	p.publish(`{"kty":"OKP","crv":"X25519","x":"AA"}`, jwk(&next.PublicKey, `"kid":"1",`))
	p.wait(refreshInterval)
	if _, err := p.verify(token); err == nil || connection.Err() == nil {
		t.Error("the withdrawn key is still valid")
	}
	if _, err := p.verify(sign(next, "1", nil)); err != nil {
		t.Error(err)
	}
}

func TestLastKeysStayInUseForOneDay(t *testing.T) {
	key := newKey()
	p := newFakeProvider(t, httptest.NewServer, nil)
	p.publish(jwk(&key.PublicKey, ""))
	token, keySet := sign(key, "", nil), p.body
	for _, step := range []struct {
		body     string
		after    time.Duration
		verifies bool
	}{{keySet, 0, true}, {`{"error":"maintenance"}`, 23 * time.Hour, true}, {"<html>", 2 * time.Hour, false}, {keySet, time.Minute, true}} {
		p.body = step.body
		p.wait(step.after)
		if _, err := p.verify(token); (err == nil) != step.verifies {
			t.Error(step, err)
		}
	}
}

func TestClaimsOfProviders(t *testing.T) {
	key := newKey()
	for name, tc := range map[string]struct {
		change func(*Provider)
		claims string
	}{
		"Entra": {func(p *Provider) { p.ScopeClaims = []string{"scp", "roles"} }, `{"roles":["quorumkit:send"]}`},
		"Cognito": {
			func(p *Provider) { p.AudienceClaim, p.Audience, p.ScopePrefix = "client_id", "app", "ledger/" },
			`{"aud":null,"client_id":"app","scope":"ledger/send quorumkit:sign"}`,
		},
		"Keycloak": {
			func(p *Provider) { p.ScopeClaims = []string{"resource_access.rpc.example.roles"} },
			`{"aud":["account","node1"],"resource_access":{"rpc.example":{"roles":["quorumkit:send"]},"other":{"roles":["quorumkit:sign"]}}}`,
		},
		"Auth0": {
			func(p *Provider) { p.ScopeClaims = []string{"https://bank.example/roles"} }, `{"https://bank.example/roles":["quorumkit:send"]}`,
		},
	} {
		p := newFakeProvider(t, httptest.NewServer, tc.change)
		p.publish(jwk(&key.PublicKey, ""))
		var claims map[string]any
		json.Unmarshal([]byte(tc.claims), &claims)
		if got, err := p.verify(sign(key, "", claims)); err != nil || !slices.Equal(got.rights, []Right{Send}) {
			t.Error(name, got, err)
		}
		if _, err := p.verify(sign(key, "", map[string]any{"aud": "node1 node2", "client_id": "other"})); err == nil {
			t.Error(name, "accepts another audience")
		}
	}
}

func TestCompanyAuthority(t *testing.T) {
	key, caFile := newKey(), filepath.Join(t.TempDir(), "ca.crt")
	if (Provider{CAFile: caFile}).CheckCAFile() == nil {
		t.Error("a missing file is accepted")
	}
	for _, file := range []string{"", caFile} {
		p := newFakeProvider(t, httptest.NewTLSServer, func(p *Provider) { p.CAFile = file })
		os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.server.Certificate().Raw}), 0o600)
		p.publish(jwk(&key.PublicKey, ""))
		if _, err := p.verify(sign(key, "", nil)); (err == nil) != (file != "") {
			t.Error(file, err)
		}
		if file == "" && !strings.Contains(fmt.Sprint(p.keySet.err), "rpc.jwt.ca") {
			t.Error("the log names no way out:", p.keySet.err)
		}
	}
}

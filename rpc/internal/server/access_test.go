package server_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/server"
)

// keyedNode is a server with API keys. Each key's text is its name.
type keyedNode struct {
	fake   *rpctest.FakeGeth
	config server.Config
	path   string
}

func newKeyedNode(t *testing.T) *keyedNode {
	n := &keyedNode{fake: rpctest.StartGeth(t), path: filepath.Join(t.TempDir(), "api-keys.json")}
	party := methods.NewTable(geth.NewClient(n.fake.Path), false)
	party.Add("eth_call", methods.Method{Route: methods.Constant("private state"), Private: true})
	n.config = rpctest.Config(party)
	n.config.Table = func(path string) *methods.Table {
		if path == "/public" {
			return party.WithoutPrivate()
		}
		return party
	}
	n.config.HTTPModules = []string{"eth", "debug", "admin"}
	n.config.Auth = &auth.Authenticator{OperatorKey: "operator", Keys: auth.NewKeyFile(n.path)}
	n.setKeys(t, map[string]string{
		"reader": `"rights":["read"]`, "party": `"rights":["read","private"]`, "sender": `"rights":["send"]`,
		"signer": `"rights":["sign"]`, "debugger": `"rights":["debug"]`, "limited": `"rights":["read"],"rate":3`,
	})
	return n
}

func (n *keyedNode) setKeys(t *testing.T, keys map[string]string) {
	var entries []string
	for name, fields := range keys {
		entries = append(entries, fmt.Sprintf(`{"name":%q,"sha256":"%x",%s}`, name, sha256.Sum256([]byte(name)), fields))
	}
	os.WriteFile(n.path, []byte(`{"format":1,"keys":[`+strings.Join(entries, ",")+`]}`), 0o600)
	if err := n.config.Auth.Keys.Reload(); err != nil {
		t.Fatal(err)
	}
}

var readRequest = rpctest.Request(1, "eth_blockNumber", "[]")

func TestCheckOfAPrivateURLNeedsOnlyTheRightPrivate(t *testing.T) {
	n := newKeyedNode(t)
	n.config.Table("/private/group/1").Obstacle = func(context.Context) string { return "paused" }
	n.setKeys(t, map[string]string{"balancer": `"rights":["private"]`, "reader": `"rights":["read"]`})
	url := rpctest.Serve(t, n.config).URL + "/private/group/1"
	for key, status := range map[string]int{"balancer": 503, "reader": 403, "": 401} {
		response, err := http.Get(url + "?ready&key=" + key)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != status {
			t.Errorf("key %q: got %d, want %d", key, response.StatusCode, status)
		}
	}
	if _, text := rpctest.Post(t, url+"?key=balancer", rpctest.Request(1, "eth_call", "[]")); !strings.Contains(text, "lacks the right") {
		t.Error("the balancer's key can read:", text)
	}
}

func TestWaysToSendKey(t *testing.T) {
	url := rpctest.Serve(t, newKeyedNode(t).config).URL
	basic := func(text string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(text)) }
	for _, tc := range []struct {
		query, header string
		status        int
	}{
		{"", "Bearer reader", 200}, {"", "bearer  reader", 200}, {"", basic("app:reader"), 200}, {"", basic("reader:"), 200},
		{"?key=reader", "", 200}, {"", "Bearer operator", 200},
		{"?key=reader", basic("proxy:s3cret"), 200}, {"?key=reader", "Bearer s3cret", 200}, {"?key=s3cret", "Bearer reader", 200},
		{"?key=s3cret", basic("proxy:s3cret"), 401}, {"", "", 401}, {"", "Bearer s3cret", 401}, {"?key=", "", 401}, {"", basic(":"), 401},
	} {
		response, text := rpctest.Post(t, url+tc.query, readRequest, "Authorization", tc.header)
		if response.StatusCode != tc.status || strings.Contains(text, "s3cret") {
			t.Error(tc, response.Status, text)
		}
	}
	if _, response, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(url, "http"), nil); err == nil || response.StatusCode != 401 {
		t.Error("a WebSocket without a key:", err)
	}
}

func TestPathPrefixes(t *testing.T) {
	var paths []string
	config := newKeyedNode(t).config
	table := config.Table("/")
	config.PathPrefixes = []string{"/rpc", "/rpc/v1"}
	config.Table = func(path string) *methods.Table {
		paths = append(paths, path)
		return table
	}
	url := rpctest.Serve(t, config).URL
	for path, expected := range map[string]string{
		"": "/", "/rpc": "/", "/rpc/": "/", "/rpc/v1": "/", "/rpc/private/node2": "/private/node2", "/rpcs": "/rpcs",
		"/rpc/privat/node2": "/privat/node2",
	} {
		if rpctest.Post(t, url+path+"?key=party", readRequest); paths[len(paths)-1] != expected {
			t.Error(path, paths[len(paths)-1])
		}
	}
	if text := rpctest.Dial(t, url+"/rpc?key=reader").Send(readRequest); !strings.Contains(text, `"result"`) {
		t.Error(text)
	}
}

func TestRights(t *testing.T) {
	url := rpctest.Serve(t, newKeyedNode(t).config).URL
	allowed := map[string]string{
		"eth_getBalance": "reader party", "eth_sendRawTransaction": "sender", "eth_sendTransaction": "signer", "eth_sign": "signer",
		"debug_traceCall": "debugger", "debug_setHead": "", "admin_peers": "", "eth_unlisted": "",
	}
	for _, key := range []string{"reader", "party", "sender", "signer", "debugger", "operator"} {
		ws := rpctest.Dial(t, url+"?key="+key)
		for method, keys := range allowed {
			request, expected := rpctest.Request(1, method, "[]"), strings.Contains(keys+" operator", key)
			_, single := rpctest.Post(t, url+"?key="+key, request)
			_, batch := rpctest.Post(t, url+"?key="+key, "["+request+"]")
			responses := []string{single, batch}
			if strings.HasPrefix(method, "eth_") { // the only module of the WebSocket
				responses = append(responses, ws.Send(request))
			}
			for _, response := range responses {
				if strings.Contains(response, `"result"`) != expected {
					t.Error(key, method, response)
				}
			}
		}
	}
}

func TestKeyWithoutPrivateRightIsNoParty(t *testing.T) {
	n := newKeyedNode(t)
	url := rpctest.Serve(t, n.config).URL
	call := rpctest.Request(1, "eth_call", "[{}]")
	for key, expected := range map[string]string{"party": "private state", "reader": `"result":"eth_call"`} {
		if _, text := rpctest.Post(t, url+"?key="+key, call); !strings.Contains(text, expected) {
			t.Error(key, text)
		}
	}
	if _, text := rpctest.Post(t, url+"/public?key=reader", call); !strings.Contains(text, `"result":"eth_call"`) {
		t.Error("the public chain needs no right for private data:", text)
	}
	if _, text := rpctest.Post(t, url+"?key=signer", privateRequest); !strings.Contains(text, `lacks the right \"private\"`) {
		t.Error(text)
	}
	send := rpctest.Request(1, "eth_sendTransaction", "[{}]")
	if response, text := rpctest.Post(t, url+"/private/node2?key=signer", send); response.StatusCode != http.StatusForbidden {
		t.Error(text)
	}
	if strings.Contains(n.fake.Methods(), "send") {
		t.Error("geth got", n.fake.Methods())
	}
}

func TestRateLimitCountsRequestsOfBatch(t *testing.T) {
	url := rpctest.Serve(t, newKeyedNode(t).config).URL
	_, text := rpctest.Post(t, url+"?key=limited", "["+strings.Repeat(readRequest+",", 39)+readRequest+"]")
	if answered := strings.Count(text, `"result"`); answered < 3 || answered > 20 || strings.Count(text, "-32005") != 40-answered {
		t.Error(text)
	}
}

func TestRemovedKeyLosesItsWebSockets(t *testing.T) {
	n := newKeyedNode(t)
	url := rpctest.Serve(t, n.config).URL
	removed, changed, kept := rpctest.Dial(t, url+"?key=limited"), rpctest.Dial(t, url+"?key=party"), rpctest.Dial(t, url+"?key=reader")
	n.setKeys(t, map[string]string{"reader": `"rights":["read"]`, "party": `"rights":["read"]`})
	for _, ws := range []*rpctest.WebSocket{removed, changed} {
		if _, _, err := ws.ReadMessage(); err == nil || os.IsTimeout(err) {
			t.Error("the connection stayed open:", err)
		}
	}
	if text := kept.Send(readRequest); !strings.Contains(text, `"result"`) {
		t.Error(text)
	}

	os.WriteFile(n.path, []byte("{"), 0o600)
	if err := n.config.Auth.Keys.Reload(); err == nil {
		t.Error("a damaged file gave no error")
	}
	if response, _ := rpctest.Post(t, url+"?key=reader", readRequest); response.StatusCode != http.StatusUnauthorized {
		t.Error("a damaged file:", response.Status)
	}
}

func TestTokensOfIdentityProvider(t *testing.T) {
	providerKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	otherKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	var fetches atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fetches.Add(1)
		json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: &providerKey.PublicKey, KeyID: "1"}}})
	}))
	defer provider.Close()
	n := newKeyedNode(t)
	settings := auth.Provider{
		Issuer: "https://id.example", KeySetURL: provider.URL, Audience: "bank/node1", AudienceClaim: "aud",
		ScopeClaims: []string{"scope", "scp"}, ScopePrefix: "quorumkit:",
	}
	n.config.Auth.Tokens = auth.NewTokenVerifier(settings)
	url := rpctest.Serve(t, n.config).URL

	token := func(algorithm jose.SignatureAlgorithm, key any, keyID string, changes map[string]any) string {
		claims := map[string]any{
			"iss": "https://id.example", "aud": "bank/node1", "sub": "app", "exp": time.Now().Add(time.Hour).Unix(),
			"scope": "openid quorumkit:read",
		}
		maps.Copy(claims, changes)
		signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, new(jose.SignerOptions).WithHeader("kid", keyID))
		text, _ := jwt.Signed(signer).Claims(claims).Serialize()
		return text
	}
	with := func(name string, value any) string {
		return token(jose.ES256, providerKey, "1", map[string]any{name: value})
	}
	for expected, text := range map[string]string{
		`"result"`:          with("sub", "app"),
		`"eth_blockNumber"`: token(jose.ES256, providerKey, "1", map[string]any{"scope": nil, "scp": []string{"quorumkit:read"}}),
		"needs quorumkit:read in the claim scope or scp": with("scope", "read quorumkit:send"),
		"issuer":               with("iss", "https://other.example"),
		"audience":             with("aud", "bank/node2"),
		"has expired":          with("exp", time.Now().Add(-time.Second).Unix()),
		"no expiry":            with("exp", nil),
		"not valid yet":        with("nbf", time.Now().Add(30*time.Minute).Unix()),
		"signature is invalid": token(jose.ES256, otherKey, "1", nil),
		"key ID":               token(jose.ES256, otherKey, "2", nil),
		"no JWT":               token(jose.HS256, make([]byte, 32), "1", nil),
	} {
		if _, got := rpctest.Post(t, url, readRequest, "Authorization", "Bearer "+text); !strings.Contains(got, expected) {
			t.Errorf("%s: %s", expected, got)
		}
	}
	if fetches.Load() > 2 {
		t.Error("fetches of the provider's keys:", fetches.Load())
	}

	// With a virtual clock, the token cannot expire before the connection is open.
	synctest.Test(t, func(t *testing.T) {
		config, expiry := n.config, time.Now().Add(4*time.Second)
		config.Auth = &auth.Authenticator{Keys: n.config.Auth.Keys, Tokens: auth.NewTokenVerifier(settings)}
		ws := dialInMemory(t, config, "?key="+with("exp", expiry.Unix()))
		if _, _, err := ws.ReadMessage(); err == nil || !time.Now().Equal(expiry) {
			t.Errorf("the connection ended %v after its token: %v", time.Since(expiry), err)
		}
	})
}

// pipeListener accepts the connections that are put into it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return new(net.TCPAddr) }

// dialInMemory starts a server and opens a WebSocket to it. It uses no socket, as waiting on one would stop a virtual clock.
func dialInMemory(t *testing.T, config server.Config, query string) *websocket.Conn {
	s, listener := server.New(config), make(pipeListener)
	s.Open()
	httpServer := s.Start(listener)
	t.Cleanup(func() { httpServer.Close() })
	dialer := websocket.Dialer{NetDial: func(string, string) (net.Conn, error) {
		near, far := net.Pipe()
		listener <- far
		return near, nil
	}}
	conn, _, err := dialer.Dial("ws://localhost/"+query, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetReadDeadline(time.Now().Add(rpctest.Patience))
	return conn
}

// writeCertificate writes a new self-signed certificate for 127.0.0.1, and returns a client that trusts only it.
func writeCertificate(t *testing.T, certFile, keyFile string) *http.Client {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	os.WriteFile(certFile, cert, 0o600)
	os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
}

func TestTLS(t *testing.T) {
	certFile, keyFile := filepath.Join(t.TempDir(), "tls.crt"), filepath.Join(t.TempDir(), "tls.key")
	first := writeCertificate(t, certFile, keyFile)
	n := newKeyedNode(t)
	var err error
	if n.config.Certificate, err = server.LoadCertificate(certFile, keyFile); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := server.New(n.config)
	s.Open()
	defer s.Start(listener).Close()
	works := func(client *http.Client, scheme, key string) bool {
		response, err := client.Post(scheme+listener.Addr().String()+"?key="+key, "application/json", strings.NewReader(readRequest))
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	if !works(first, "https://", "reader") || works(first, "http://", "reader") || !works(first, "http://", "operator") {
		t.Error("only the operator may go without TLS")
	}

	second := writeCertificate(t, certFile, keyFile)
	if err := n.config.Certificate.Reload(); err != nil || !works(second, "https://", "reader") || works(first, "https://", "reader") {
		t.Error("the new certificate is not in use:", err)
	}
	os.WriteFile(keyFile, []byte("half a file"), 0o600)
	if err := n.config.Certificate.Reload(); err == nil || !works(second, "https://", "reader") {
		t.Error("a damaged file must keep the last certificate:", err)
	}
	status := n.config.Certificate.Status()
	if left := time.Until(time.Unix(status.Expires, 0)); left < 50*time.Minute || left > time.Hour || !strings.Contains(status.Problem, keyFile) {
		t.Error("the status must describe the certificate in use, and the damaged file:", status)
	}
}

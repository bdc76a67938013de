package link

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
)

// A member is a link with services that say who they are and who calls, and then echo.
type member struct {
	*Link
	t       *testing.T
	name    string
	nodeKey *ecdsa.PrivateKey
	claims  credential
	config  Config
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

var addresses atomic.Int32

// newLoopback returns an address that no other test uses.
func newLoopback() string {
	return fmt.Sprintf("127.%d.%d.%d", 1+os.Getpid()/256%100, os.Getpid()%256, 1+addresses.Add(1)%250)
}

func server(t *testing.T, network, address string, handle func(net.Conn)) string {
	listener := must(net.Listen(network, address))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return listener.Addr().String()
}

func newMember(t *testing.T, name string) *member {
	m := &member{Link: New(t.Context()), t: t, name: name, nodeKey: must(crypto.GenerateKey())}
	public, private, _ := ed25519.GenerateKey(nil)
	key := hex.EncodeToString(crypto.FromECDSAPub(&m.nodeKey.PublicKey)[1:])
	m.claims = credential{Genesis: "ledger", NodeKey: key, LinkKey: public, Revision: 2, Expires: time.Now().Unix() + 3600}
	m.config = Config{Listen: "127.0.0.1:0", Seed: private.Seed(), Services: map[string]Service{}, Exchange: "@" + rand.Text()}
	for i, service := range []string{"bft", "p2p", "tm", "exchange"} {
		network, address := "tcp", "127.0.0.1:0"
		if service == "exchange" {
			network, address = "unix", m.config.Exchange
		}
		m.config.Services[service] = Service{Port: uint16(9561 + i), Address: server(t, network, address, func(conn net.Conn) {
			writeMessage(conn, fmt.Sprintf("%s of %s for %s", service, name, conn.RemoteAddr()))
			io.Copy(conn, conn)
		})}
	}
	m.apply()
	return m
}

func (m *member) apply() {
	text := string(must(json.Marshal(m.claims)))
	digest := sha256.Sum256([]byte(signedAs + text))
	signature := must(crypto.Sign(digest[:], m.nodeKey))
	der := must(asn1.Marshal([]*big.Int{new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:64])}))
	m.config.Credential = Signed{text, hex.EncodeToString(der)}
	if err := m.Apply(m.config); err != nil {
		m.t.Fatal(err)
	}
}

func (m *member) address() string { return m.listener.Addr().String() }

// add makes another member a peer, which is dialled if there is an address.
func (m *member) add(other *member, address string) {
	m.config.Peers = append(m.config.Peers, Peer{other.name, other.claims.NodeKey, other.name + ".example", address, newLoopback()})
	m.apply()
}

// pair returns a member that listens, and one that it knows, which has yet to add it.
func pair(t *testing.T) (bank, insurer *member) {
	t.Parallel()
	bank, insurer = newMember(t, "bank"), newMember(t, "insurer")
	bank.add(insurer, "")
	return bank, insurer
}

func (m *member) connect(address string) net.Conn {
	conn := must(net.Dial("tcp", address))
	m.t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	return conn
}

// call connects to a service of the first peer.
func (m *member) call(service string) net.Conn {
	return m.connect(net.JoinHostPort(m.config.Peers[0].Loopback, fmt.Sprint(m.config.Services[service].Port)))
}

// visit connects to the link's port as a stranger.
func (m *member) visit(protocols ...string) *tls.Conn {
	return tls.Client(m.connect(m.address()), &tls.Config{InsecureSkipVerify: true, NextProtos: protocols})
}

// until waits until the first peer fails for that reason, or is connected if there is none.
func (m *member) until(reason string) {
	m.t.Helper()
	for timeout := time.After(time.Minute); ; {
		status := m.Status().Peers[m.config.Peers[0].Name]
		if status.Connected == (reason == "") && strings.Contains(status.Reason, reason) {
			return
		}
		select {
		case <-m.changed:
		case <-timeout:
			m.t.Fatalf("got %+v, want %q", status, reason)
		}
	}
}

func wantGreeting(t *testing.T, conn net.Conn, want string) net.Conn {
	t.Helper()
	var got string
	if err := readMessage(conn, &got); err != nil || !strings.Contains(got, want) {
		t.Fatalf("got %q and %v, want %q", got, err, want)
	}
	return conn
}

func wantEcho(t *testing.T, conn net.Conn) {
	t.Helper()
	writeMessage(conn, "echo")
	wantGreeting(t, conn, "echo")
}

func wantClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	if rest, err := io.ReadAll(conn); len(rest) > 0 || os.IsTimeout(err) {
		t.Fatalf("got %q and %v, want the end", rest, err)
	}
}

// newAuthority returns an authority's certificate, and a function that issues a certificate with its key, all as PEM.
func newAuthority(name string) (string, func(host string) string) {
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	public, private, _ := ed25519.GenerateKey(nil)
	end := time.Now().Add(time.Hour)
	root := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: end, IsCA: true, BasicConstraintsValid: true}
	return encode("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, root, root, public, private))), func(host string) string {
		public, key, _ := ed25519.GenerateKey(nil)
		leaf := &x509.Certificate{DNSNames: []string{host}, NotAfter: end, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
		return encode("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, leaf, root, public, private))) +
			encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key)))
	}
}

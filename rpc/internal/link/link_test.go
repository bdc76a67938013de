package link

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func wantHTTP(t *testing.T, conn net.Conn, status int, text string) {
	t.Helper()
	fmt.Fprint(conn, "GET / HTTP/1.1\r\n\r\n")
	response := must(http.ReadResponse(bufio.NewReader(conn), nil))
	if body := string(must(io.ReadAll(response.Body))); response.StatusCode != status || !strings.Contains(body, text) {
		t.Fatalf("got %d %q, want %d %q", response.StatusCode, body, status, text)
	}
}

func TestOneListenerCarriesAllServicesBothWays(t *testing.T) {
	bank, insurer := pair(t)
	insurer.add(bank, bank.address())
	bank.until("")
	insurer.until("")
	for _, service := range []string{"bft", "p2p", "tm"} {
		wantGreeting(t, insurer.call(service), service+" of bank for "+bank.config.Peers[0].Loopback+":")
		wantGreeting(t, bank.call(service), service+" of insurer for "+insurer.config.Peers[0].Loopback+":")
	}
	wantGreeting(t, bank.call("exchange"), " bank.example")

	conn, sent, got := wantGreeting(t, bank.call("tm"), "tm"), make([]byte, 10<<20), make([]byte, 10<<20)
	rand.Read(sent)
	go conn.Write(sent)
	if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(sent, got) {
		t.Fatalf("a copy of several windows differs: %v", err)
	}
}

func TestRemovalCutsOnlyThatMember(t *testing.T) {
	bank, insurer := pair(t)
	port := newMember(t, "port")
	bank.add(port, port.address())
	insurer.add(bank, bank.address())
	port.add(bank, bank.address())
	cut, kept := wantGreeting(t, insurer.call("bft"), "bank"), wantGreeting(t, port.call("bft"), "bank")
	bank.config.Peers = bank.config.Peers[1:]
	bank.apply()
	wantClosed(t, cut)
	wantEcho(t, kept)
	insurer.until("denied or expelled")
	wantHTTP(t, insurer.call("tm"), http.StatusBadGateway, "link cannot reach bank: it has denied")
}

func TestClientWaitsForTheLink(t *testing.T) {
	bank, insurer := pair(t)
	waiting := bank.call("p2p")
	insurer.add(bank, bank.address())
	wantGreeting(t, waiting, "p2p of insurer")
}

func TestEachEndChecksTheOthersCredential(t *testing.T) {
	for name, damage := range map[string]func(*member){
		"another network":     func(m *member) { m.claims.Genesis = "other"; m.apply() },
		"expired":             func(m *member) { m.claims.Expires = 1; m.apply() },
		"a copied credential": func(m *member) { m.config.Seed = make([]byte, 32); m.apply() },
		"an altered credential": func(m *member) {
			own := *m.identity.Load()
			own.Credential.Text += " "
			m.identity.Store(&own)
		},
	} {
		for end := range 2 {
			t.Run(name, func(t *testing.T) {
				bank, insurer := pair(t)
				to := Peer{Key: bank.claims.NodeKey, Address: bank.address()}
				must(insurer.identity.Load().dial(t.Context(), to, "bft")).Close()
				damage([]*member{bank, insurer}[end])
				if _, err := insurer.identity.Load().dial(t.Context(), to, "bft"); err == nil {
					t.Fatal("connected")
				}
			})
		}
	}
}

func TestMemberCannotAnswerForAnother(t *testing.T) {
	bank, insurer := pair(t)
	port := newMember(t, "port").identity.Load()
	insurer.add(bank, server(t, "tcp", "127.0.0.1:0", func(raw net.Conn) {
		conn := tls.Server(raw, port.tlsConfig("", linkProtocol))
		if readMessage(conn, new(hello)) == nil {
			port.sendHello(conn, listening, insurer.claims.NodeKey, "")
		}
	}))
	insurer.until("another node key")
}

func TestOlderCopyDoesNotDisplaceTheLater(t *testing.T) {
	bank, insurer := pair(t)
	insurer.add(bank, bank.address())
	bank.until("")
	older := newMember(t, "older")
	older.nodeKey, older.claims.NodeKey, older.claims.Revision = insurer.nodeKey, insurer.claims.NodeKey, 1
	older.add(bank, bank.address())
	older.until("later copy")
	wantGreeting(t, bank.call("bft"), "of insurer")
}

func TestMemberReachesOnlyServicesAndWithinLimits(t *testing.T) {
	bank, insurer := pair(t)
	insurer.add(bank, bank.address())
	insurer.until("")
	session, _, _ := insurer.peerWithKey(bank.claims.NodeKey).channels[httpChannel].state()
	stream := must(session.OpenStream(t.Context()))
	writeMessage(stream, opening{bank.config.Services["tm"].Address})
	wantHTTP(t, stream, http.StatusBadGateway, "does not run")
	for range 3 * limits["p2p"].streams { // a stream that has ended does not count
		conn := wantGreeting(t, insurer.call("p2p"), "p2p")
		conn.(duplex).CloseWrite()
		wantClosed(t, conn)
	}
	for range limits["bft"].streams {
		wantGreeting(t, insurer.call("bft"), "bft")
	}
	wantClosed(t, insurer.call("bft"))
}

func TestStrangerReachesOnlyTheExchange(t *testing.T) {
	bank, _ := pair(t)
	wantGreeting(t, bank.visit(), "exchange of bank")
	wantGreeting(t, bank.visit(exchangeProtocol), " 127.0.0.1")
	conn := bank.visit(linkProtocol)
	writeMessage(conn, hello{Channel: "bft"})
	var answer map[string]any
	if readMessage(conn, &answer); fmt.Sprint(answer) != "map[refusal:proof]" {
		t.Fatalf("got %v, want only a refusal", answer)
	}
	wantClosed(t, conn)
	if tls.Client(bank.connect(bank.address()), &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}).Handshake() == nil {
		t.Fatal("TLS 1.2 was accepted")
	}
}

func TestFullLobbyKeepsNoMemberOut(t *testing.T) {
	bank, insurer := pair(t)
	fill := func() {
		first := bank.visit(linkProtocol)
		first.Handshake()
		for range lobbySize {
			bank.connect(bank.address())
		}
		wantClosed(t, first)
	}
	fill()
	insurer.add(bank, bank.address())
	conn := wantGreeting(t, insurer.call("bft"), "bank")
	fill()
	wantEcho(t, conn)
}

type closer struct{ isClosed bool }

func (c *closer) Close() error { c.isClosed = true; return nil }

func TestCrowdedSourceLosesItsOwnPlaces(t *testing.T) {
	var l lobby
	member := new(closer)
	l.enter(netip.MustParseAddr("192.0.2.1"), member)
	for i := range 2 * lobbySize {
		l.enter(netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i)), new(closer))
	}
	if member.isClosed || len(l.waiting) != lobbySize {
		t.Fatalf("closed: %v, waiting: %d", member.isClosed, len(l.waiting))
	}
}

func TestAuthorityAndRenewal(t *testing.T) {
	bank, insurer := pair(t)
	authority, issue := newAuthority("Consortium")
	bank.config.Authority, bank.config.Certificate, insurer.config.Authority = authority, issue("other.example"), authority
	bank.apply()
	insurer.add(bank, bank.address())
	insurer.until("valid for other.example, not bank.example")
	bank.config.Certificate = issue("bank.example")
	bank.apply()
	insurer.until("requires a valid certificate")
	wantHTTP(t, bank.visit(), http.StatusForbidden, "requires a valid certificate")
	_, issueOther := newAuthority("Intermediate")
	insurer.config.Certificate = issueOther("insurer.example")
	insurer.apply()
	insurer.until("add the certificates of the issuers")
	wantHTTP(t, tls.Client(bank.connect(bank.address()), insurer.identity.Load().tlsConfig("")), http.StatusForbidden, "add the certificates")
	insurer.config.Certificate = issue("insurer.example")
	insurer.apply()
	conn := wantGreeting(t, insurer.call("bft"), "bank")

	bank.config.Certificate = "damaged"
	if bank.Apply(bank.config) == nil {
		t.Fatal("a damaged certificate was accepted")
	}
	bank.config.Certificate = issue("bank.example")
	bank.apply()
	wantEcho(t, conn)

	bank.config.Authority, _ = newAuthority("Other")
	bank.apply()
	wantClosed(t, conn)
}

func TestProxy(t *testing.T) {
	bank, insurer := pair(t)
	insurer.config.Proxy.Address = server(t, "tcp", "127.0.0.1:0", func(conn net.Conn) {
		request, err := http.ReadRequest(bufio.NewReader(conn))
		switch {
		case err != nil:
		case request.Header.Get("Proxy-Authorization") != "Basic secret":
			fmt.Fprint(conn, "HTTP/1.1 407 No\r\n\r\n")
		case request.Host != "bank.example:443":
			fmt.Fprint(conn, "HTTP/1.1 403 Not with secret\r\n\r\n")
		default:
			if target, err := net.Dial("tcp", bank.address()); err == nil {
				fmt.Fprint(conn, "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 OK\r\n\r\n")
				splice(conn.(duplex), target.(duplex))
			}
		}
	})
	insurer.add(bank, "bank.example:8443")
	insurer.until("requires another user or password")
	insurer.config.Proxy.Authorization = "Basic secret"
	insurer.apply()
	insurer.until("refuses the connection (status 403)")
	insurer.config.Peers[0].Address = "bank.example:443"
	insurer.apply()
	wantGreeting(t, insurer.call("bft"), "bank")
}

func TestExpiredPasswordIsTriedOnce(t *testing.T) {
	bank, insurer := pair(t)
	var logins atomic.Int32
	insurer.config.Proxy = Proxy{server(t, "tcp", "127.0.0.1:0", func(conn net.Conn) {
		http.ReadRequest(bufio.NewReader(conn))
		logins.Add(1)
		fmt.Fprint(conn, "HTTP/1.1 407 No\r\nProxy-Authenticate: Negotiate\r\nProxy-Authenticate: NTLM secret\r\n\r\n")
	}), "Basic expired"}
	insurer.add(bank, bank.address())
	for want := int32(1); want <= 2; want++ {
		insurer.apply() // as for each renewed credential
		for range 10 {
			_, err := insurer.identity.Load().dial(t.Context(), insurer.config.Peers[0], "bft")
			if !strings.Contains(err.Error(), "offers only Negotiate and NTLM, and") {
				t.Fatal(err)
			}
		}
		if logins.Load() != want {
			t.Fatalf("got %d logins, want %d", logins.Load(), want)
		}
		insurer.config.Proxy.Authorization = "Basic changed"
	}
}

func TestLoginIsTriedAgainAfterThePauseAndWaitsForNoAbsentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l login
		var tries atomic.Int32
		for range loginPause/time.Second + 10 {
			for range 9 {
				go l.attempt(t.Context(), func() error {
					tries.Add(1)
					time.Sleep(time.Second / 2)
					return loginError{io.EOF}
				})
			}
			time.Sleep(time.Second)
		}
		if tries.Load() != 2 {
			t.Errorf("got %d tries, want 2", tries.Load())
		}
		time.Sleep(loginPause)
		go l.attempt(t.Context(), func() error { time.Sleep(handshakeTimeout); return io.EOF })
		synctest.Wait()
		if start := time.Now(); l.attempt(t.Context(), func() error { return nil }) != nil || time.Since(start) != loginLead {
			t.Error("the second dial took", time.Since(start))
		}
		time.Sleep(handshakeTimeout)
	})
}

func TestBalancerWithoutARouteIsSuspected(t *testing.T) {
	bank, insurer := pair(t)
	insurer.add(bank, server(t, "tcp", "127.0.0.1:0", func(net.Conn) {}))
	insurer.until("no route for the SNI bank.example")
}

func TestInspectingProxyIsNamed(t *testing.T) {
	for _, protocol := range []string{httpProtocol, linkProtocol} {
		t.Run(protocol, func(t *testing.T) {
			bank, insurer := pair(t)
			_, issue := newAuthority("Inspection")
			pem := []byte(issue("bank.example"))
			inspector := (&identity{certificate: must(tls.X509KeyPair(pem, pem))}).tlsConfig("", protocol)
			insurer.add(bank, server(t, "tcp", "127.0.0.1:0", func(conn net.Conn) {
				if target, err := tls.Dial("tcp", bank.address(), inspector); err == nil {
					splice(tls.Server(conn, inspector), target)
				}
			}))
			insurer.until(`inspecting proxy or another server answers, with a certificate from "CN=Inspection"`)
		})
	}
}

func TestRunReportsAndEndsWithTheNodeProgram(t *testing.T) {
	bank, reports := newMember(t, "bank"), make(chan Status, 1)
	bank.config.Serial, bank.config.Listen = 7, bank.address()
	err := Run(t.Context(), []string{server(t, "unix", "@"+rand.Text(), func(conn net.Conn) {
		var status Status
		json.NewEncoder(conn).Encode(bank.config)
		json.NewDecoder(conn).Decode(&status)
		reports <- status
	})})
	if status := <-reports; err != nil || status.Serial != 7 || !strings.Contains(status.Error, "address already in use") {
		t.Fatalf("got %+v and %v", status, err)
	}
}

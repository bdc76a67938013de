package link

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"
)

const acceptPause = 50 * time.Millisecond

// certificateRefusal returns a refusal in the exchange's format for an error of checkCertificate.
func certificateRefusal(err error) string {
	const format = `{"error": "certificate", "message": %q, "hint": %q}`
	if fault, remedy, isKnown := strings.Cut(certificateFaults[faultOf(err)], ": "); isKnown {
		return fmt.Sprintf(format, "its link refuses this node's certificate, "+fault, remedy)
	}
	return fmt.Sprintf(format, "its link requires a valid certificate of its authority",
		"ask that member which authority it requires, and set member.link.certificate and key")
}

// listen opens the port for other members, or closes it if the address is empty.
func (l *Link) listen(address string) error {
	if address == l.listens {
		return nil
	}
	if l.listener != nil {
		l.listener.Close()
	}
	if l.listener, l.listens = nil, ""; address == "" {
		return nil
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("the link cannot listen on %s: %s", address, causeOf(err))
	}
	l.listener, l.listens = listener, address
	go serve(l.ctx, listener, l.receive)
	return nil
}

// serve handles the connections of a listener until it is closed, or ctx is done.
func serve(ctx context.Context, listener net.Listener, handle func(*net.TCPConn)) {
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil { // such as too many open files
			time.Sleep(acceptPause)
			continue
		}
		go func() {
			defer conn.Close()
			handle(conn.(*net.TCPConn))
		}()
	}
}

// receive serves a connection to the link's port.
func (l *Link) receive(raw *net.TCPConn) {
	own, source := l.identity.Load(), raw.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	leave := l.lobby.enter(source, raw)
	defer leave()
	raw.SetDeadline(time.Now().Add(handshakeTimeout))
	conn := tls.Server(raw, own.tlsConfig("", linkProtocol, exchangeProtocol, httpProtocol))
	if conn.Handshake() != nil {
		return
	}
	admit := func() {
		leave()
		raw.SetDeadline(time.Time{})
	}
	if conn.ConnectionState().NegotiatedProtocol == linkProtocol {
		if refused := l.receiveMember(conn, admit); refused != "" {
			answer := hello{Refusal: refused}
			if refused == badCertificate {
				answer.Fault = faultOf(l.identity.Load().checkCertificate(conn, ""))
			}
			writeMessage(conn, answer)
		}
	} else if err := l.identity.Load().checkCertificate(conn, ""); err != nil {
		answerHTTP(conn, http.StatusForbidden, certificateRefusal(err))
	} else if exchange, err := own.dialExchange(source.String()); err == nil {
		admit() // the exchange limits the connections that have not proven its secret
		splice(conn, exchange)
	}
}

// receiveMember runs the listening end of the handshake, calls admit, and serves the member's streams.
func (l *Link) receiveMember(conn *tls.Conn, admit func()) refusal {
	var request hello
	if readMessage(conn, &request) != nil {
		return unsupported
	}
	own := l.identity.Load()
	theirs, refused := own.checkHello(conn, dialling, request)
	p := l.peerWithKey(theirs.NodeKey)
	switch {
	case refused != "":
		return refused
	case p == nil:
		return notMember
	case own.checkCertificate(conn, "") != nil:
		return badCertificate
	case p.channels[request.Channel] == nil:
		return unsupported
	case p.channels[request.Channel].hasLaterThan(theirs.Revision):
		return olderCopy
	}
	if own.sendHello(conn, listening, theirs.NodeKey, "") == nil {
		admit()
		p.channels[request.Channel].carry(conn, incoming, theirs.Revision)
	}
	return ""
}

// dialExchange connects to the node's exchange. The name of this end of the socket tells it the caller's address, for its
// limits and its log.
func (own *identity) dialExchange(source string) (duplex, error) {
	name := fmt.Sprintf("@%s %.75s", rand.Text(), source)
	return net.DialUnix("unix", &net.UnixAddr{Name: name}, &net.UnixAddr{Name: own.Exchange})
}

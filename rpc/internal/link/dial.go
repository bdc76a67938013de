package link

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// handshakeTimeout is the time for all steps until a connection carries streams.
const handshakeTimeout = 10 * time.Second

// dial connects to a member's link. Its errors are sentences for the operator.
func (own *identity) dial(ctx context.Context, to Peer, channel string) (conn *tls.Conn, err error) {
	var raw net.Conn
	connect := func() (err error) {
		raw, err = own.Proxy.connect(ctx, to.Address)
		return err
	}
	if own.Proxy.Authorization == "" {
		err = connect()
	} else {
		err = own.login.attempt(ctx, connect)
	}
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	// A proxy that inspects TLS chooses HTTP. Without that choice, it might give up before it shows its certificate.
	conn = tls.Client(raw, own.tlsConfig(to.Host, linkProtocol, httpProtocol))
	if err = own.greet(conn, to, channel); err != nil {
		raw.Close()
		return nil, err
	}
	raw.SetDeadline(time.Time{})
	return conn, nil
}

// connect returns a connection to an address, through the proxy if there is one. It has the deadline of the handshake.
func (p Proxy) connect(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Deadline: time.Now().Add(handshakeTimeout)}
	raw, err := dialer.DialContext(ctx, "tcp", cmp.Or(p.Address, address))
	if err != nil && p.Address != "" {
		return nil, fmt.Errorf("the proxy %s cannot be reached (%s)", p.Address, causeOf(err))
	} else if err != nil {
		return nil, errors.New(causeOf(err))
	}
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	if raw.SetDeadline(dialer.Deadline); p.Address != "" {
		if err := p.tunnel(raw, address); err != nil {
			raw.Close()
			return nil, err
		}
	}
	return raw, nil
}

// greet runs the dialling end of the handshake.
func (own *identity) greet(conn *tls.Conn, to Peer, channel string) error {
	if err := conn.Handshake(); err != nil {
		return fmt.Errorf("the handshake of TLS 1.3 fails (%s)%s", causeOf(err), suspectOf(err, to.Host))
	}
	state := conn.ConnectionState()
	issuer := fmt.Sprintf("%.200q", state.PeerCertificates[0].Issuer)
	inspected := fmt.Errorf("an inspecting proxy or another server answers, with a certificate from %s", issuer)
	if state.NegotiatedProtocol != linkProtocol {
		return inspected
	}
	if err := own.checkCertificate(conn, to.Host); err != nil {
		return fmt.Errorf("member.link.authority does not accept its certificate from %s (%.200s)", issuer, err)
	}
	var answer hello
	if err := cmp.Or(own.sendHello(conn, dialling, to.Key, channel), readMessage(conn, &answer)); err != nil {
		return fmt.Errorf("it proves no node key (%s), and has a certificate from %s", causeOf(err), issuer)
	}
	theirs, refused := own.checkHello(conn, listening, answer)
	switch refused = cmp.Or(answer.Refusal, refused); {
	case refused == badProof:
		return inspected
	case refused == badCertificate && certificateFaults[answer.Fault] != "":
		return fmt.Errorf("it refuses this node's certificate, %s", certificateFaults[answer.Fault])
	case refused != "":
		return refused
	case theirs.NodeKey != to.Key:
		return misdirected
	}
	return nil
}

// suspectOf names the usual reason why a port that has taken a connection gives no handshake.
func suspectOf(err error, host string) string {
	switch {
	case os.IsTimeout(err):
		return "; a firewall may drop its first message, which takes two packets"
	case net.ParseIP(host) != nil:
		return "; its node may be stopped, or its balancer may route by SNI, which needs a name in its member.host"
	}
	return fmt.Sprintf("; its node may be stopped, or its balancer may have no route for the SNI %s", host)
}

// causeOf describes an error of the network without its addresses.
func causeOf(err error) string {
	var (
		name   *net.DNSError
		number syscall.Errno
		call   *net.OpError
	)
	switch {
	case errors.As(err, &name):
		return "name not found"
	case os.IsTimeout(err):
		return "no answer in time"
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	case errors.As(err, &number):
		return number.Error()
	case errors.As(err, &call):
		return call.Err.Error()
	}
	return err.Error()
}

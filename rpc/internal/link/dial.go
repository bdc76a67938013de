package link

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"syscall"
	"time"
)

const (
	handshakeTimeout = 10 * time.Second // for all steps until a connection carries streams
	maxProxyAnswer   = 64 << 10
)

// dial connects to a member's link. Its errors are sentences for the operator.
func (own *identity) dial(ctx context.Context, to Peer, channel string) (conn *tls.Conn, err error) {
	dialer := net.Dialer{Deadline: time.Now().Add(handshakeTimeout)}
	raw, err := dialer.DialContext(ctx, "tcp", cmp.Or(own.Proxy.Address, to.Address))
	if err != nil && own.Proxy.Address != "" {
		return nil, fmt.Errorf("the proxy %s cannot be reached (%s)", own.Proxy.Address, causeOf(err))
	} else if err != nil {
		return nil, errors.New(causeOf(err))
	}
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	raw.SetDeadline(dialer.Deadline)
	// A proxy that inspects TLS chooses HTTP. Without that choice, it might give up before it shows its certificate.
	conn = tls.Client(raw, own.tlsConfig(to.Host, linkProtocol, httpProtocol))
	if err = own.Proxy.tunnel(raw, to.Address); err == nil {
		err = own.greet(conn, to, channel)
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	raw.SetDeadline(time.Time{})
	return conn, nil
}

// tunnel has the proxy, if there is one, connect to an address. The proxy resolves the name. Its own words are never quoted, as
// an error page may repeat the password.
func (p Proxy) tunnel(conn net.Conn, address string) error {
	if p.Address == "" {
		return nil
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if p.Authorization != "" {
		request.Header.Set("Proxy-Authorization", p.Authorization)
	}
	var response *http.Response
	err := request.Write(conn)
	if err == nil { // the buffer takes nothing from the tunnel, as a TLS server waits for its client
		response, err = http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxProxyAnswer)), request)
	}
	if err != nil {
		return fmt.Errorf("the proxy %s gives no valid answer in time", p.Address)
	}
	switch status := response.StatusCode; {
	case status/100 == 2:
		return nil
	case status == http.StatusProxyAuthRequired || status == http.StatusUnauthorized:
		return fmt.Errorf("the proxy %s requires another user or password (status %d)", p.Address, status)
	case status >= 500:
		return fmt.Errorf("the proxy %s cannot reach it (status %d)", p.Address, status)
	default:
		return fmt.Errorf("the proxy %s refuses the connection (status %d)", p.Address, status)
	}
}

// greet runs the dialling end of the handshake.
func (own *identity) greet(conn *tls.Conn, to Peer, channel string) error {
	if err := conn.Handshake(); err != nil {
		return fmt.Errorf("the handshake of TLS 1.3 fails (%s)", causeOf(err))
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
	case refused != "":
		return refused
	case theirs.NodeKey != to.Key:
		return misdirected
	}
	return nil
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

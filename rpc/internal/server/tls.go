package server

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// tlsHandshakeRecord is the first byte of a TLS connection.
const tlsHandshakeRecord = 0x16

// tlsListener accepts both TLS and plain connections. Quorumkit's own commands use plain connections, because they reach a node
// by addresses that its certificate does not name.
type tlsListener struct {
	net.Listener
	config   *tls.Config
	accepted chan net.Conn
	errs     chan error
	closed   chan struct{}
	close    sync.Once
}

func newTLSListener(inner net.Listener, certificate *Certificate) net.Listener {
	l := &tlsListener{Listener: inner, accepted: make(chan net.Conn), errs: make(chan error), closed: make(chan struct{})}
	l.config = &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return certificate.current.Load(), nil },
	}
	go func() {
		for {
			conn, err := inner.Accept()
			if err == nil {
				go l.detect(conn)
				continue
			}
			select {
			case l.errs <- err: // the HTTP server decides whether to go on
			case <-l.closed:
				return
			}
		}
	}()
	return l
}

// detect waits for the first byte of a connection, and passes the connection to Accept.
func (l *tlsListener) detect(conn net.Conn) {
	reader := bufio.NewReaderSize(conn, 16)
	conn.SetReadDeadline(time.Now().Add(readTimeout))
	first, err := reader.Peek(1)
	conn.SetReadDeadline(time.Time{})
	if err != nil {
		conn.Close()
		return
	}
	conn = peekedConn{conn, reader}
	if first[0] == tlsHandshakeRecord {
		conn = tls.Server(conn, l.config)
	}
	select {
	case l.accepted <- conn:
	case <-l.closed:
		conn.Close()
	}
}

func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case err := <-l.errs:
		return nil, err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *tlsListener) Close() error {
	l.close.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

package link

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// linger is how long one direction of a connection may go on after the other has ended.
const linger = time.Second

// A duplex is a connection whose directions end separately.
type duplex interface {
	net.Conn
	CloseWrite() error
}

// splice copies between two connections until one ends, and closes both.
func splice(a, b duplex) {
	defer a.Close()
	defer b.Close()
	ended := make(chan struct{}, 2)
	pass := func(to, from duplex) {
		io.Copy(to, from)
		to.CloseWrite()
		ended <- struct{}{}
	}
	go pass(a, b)
	go pass(b, a)
	<-ended
	select {
	case <-ended:
	case <-time.After(linger):
	}
}

// answerHTTP answers the first request of a connection in place of a service.
func answerHTTP(conn duplex, status int, body string) {
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if _, err := conn.Read(make([]byte, 1)); err != nil { // a client takes no answer before its request
		return
	}
	fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", status, http.StatusText(status), len(body), body)
	conn.SetDeadline(time.Now().Add(linger))
	io.Copy(io.Discard, conn) // closing with unread data would reset the connection, and lose the answer
}

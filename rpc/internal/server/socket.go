package server

import (
	"bufio"
	"encoding/json"
	"errors"
	"net"
	"syscall"
	"time"

	"quorumkit.invalid/rpc/internal/methods"
)

const acceptPause = 100 * time.Millisecond

// ListenUnix opens a unix socket that only this user can connect to.
func ListenUnix(path string) (net.Listener, error) {
	defer syscall.Umask(syscall.Umask(0o177))
	return net.Listen("unix", path)
}

// ServeSocket serves JSON-RPC on a unix socket until the listener is closed. As on geth's own socket, messages are consecutive
// JSON values, and batches have no limits.
func (s *Server) ServeSocket(listener net.Listener, table *methods.Table, modules []string) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil { // such as a shortage of file descriptors, which passes
			time.Sleep(acceptPause)
			continue
		}
		go endpoint{table: table, modules: modules}.serveStream(socket{conn, json.NewDecoder(bufio.NewReader(conn))}, &s.requests)
	}
}

type socket struct {
	net.Conn
	decoder *json.Decoder
}

func (c socket) readMessage() ([]byte, error) {
	var message json.RawMessage
	err := c.decoder.Decode(&message)
	if syntaxErr := new(json.SyntaxError); errors.As(err, &syntaxErr) {
		return []byte("?"), nil // invalid JSON, so that the client gets a parse error
	}
	return message, err
}

func (c socket) writeMessage(message []byte) error {
	_, err := c.Write(message)
	return err
}

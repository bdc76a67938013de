package server

import (
	"net"
	"syscall"
	"testing"
)

type failingListener struct {
	net.Listener
	errs []error
}

func (l *failingListener) Accept() (conn net.Conn, err error) {
	err, l.errs = l.errs[0], l.errs[1:]
	return nil, err
}

func TestSocketAcceptsAgainAfterAShortageOfDescriptors(t *testing.T) {
	listener := &failingListener{errs: []error{syscall.EMFILE, net.ErrClosed}}
	New(Config{}).ServeSocket(listener, nil, nil)
	if len(listener.errs) > 0 {
		t.Fatal("the socket was given up before it was closed")
	}
}

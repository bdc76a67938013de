package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

const (
	longestMessage = 32 << 20 // of a WebSocket, as geth has it
	pingEvery      = 30 * time.Second
)

// client is a connection that stays open: its requests are answered in any order, and it can subscribe.
type client interface {
	// read returns the next message.
	read() ([]byte, error)
	// write has `fill` write one message. Only one is written at a time.
	write(fill func(io.Writer) error) error
}

// serve answers a client until it closes the connection or geth does. The client has a connection to geth of its own, as
// subscriptions belong to a connection.
func (s *service) serve(c client, end func()) {
	defer end()
	geth, err := s.geth.connect()
	if err != nil {
		return
	}
	defer geth.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer end()
		for {
			if _, err := geth.answers.Peek(1); err != nil {
				return
			}
			if c.write(func(to io.Writer) error { return copyAnswer(to, geth.answers) }) != nil {
				return
			}
		}
	}()
	logs := &logSubscriptions{own: s.rules.own, client: c}
	for {
		message, err := c.read()
		if err != nil {
			return
		}
		calls, isBatch, problem := parse(message)
		switch {
		case problem != nil:
			c.write(writing(problem.answer(null)))
			return
		case isBatch:
			go func() {
				if answer := s.answerBatch(ctx, calls); answer != nil {
					c.write(writing(answer))
				}
			}()
			continue
		}
		call := &calls[0]
		answer, work := s.settle(call)
		if answer == nil && work == nil {
			if logs.take(ctx, call) {
				continue
			}
			work = s.publishOne(call)
		}
		finish := func() (err error) {
			if work != nil {
				answer = work.answer(ctx, call)
			}
			if answer == nil {
				_, err = geth.Write(call.appendTo(nil))
			} else if !call.isNotification() {
				err = c.write(writing(answer))
			}
			return err
		}
		if work != nil {
			go finish() // others need not wait
		} else if finish() != nil {
			return
		}
	}
}

func writing(text []byte) func(io.Writer) error {
	return func(to io.Writer) error {
		_, err := to.Write(text)
		return err
	}
}

// webSockets serves JSON-RPC over WebSocket to programs, and to web pages of the origins given.
func webSockets(s *service, origins []string) http.Handler {
	upgrader := websocket.Upgrader{
		ReadBufferSize: 1024, WriteBufferSize: 1024, WriteBufferPool: new(sync.Pool),
		CheckOrigin: func(r *http.Request) bool {
			_, isPage := r.Header["Origin"]
			return !isPage || slices.ContainsFunc(origins, func(rule string) bool { return allows(rule, r.Header.Get("Origin")) })
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		connection, err := upgrader.Upgrade(w, r, nil)
		if err != nil {
			return
		}
		connection.SetReadLimit(longestMessage)
		ended := make(chan struct{})
		end := sync.OnceFunc(func() {
			close(ended)
			connection.Close()
		})
		go keepAlive(connection, ended)
		s.serve(&webSocket{Conn: connection}, end)
	})
}

// allows tells whether a rule such as `https://app.example` or `http://localhost:3000` is for that origin; a rule without a
// port is for all ports.
func allows(rule, origin string) bool {
	if rule == "*" {
		return true
	}
	allowed, err := url.Parse(strings.ToLower(rule))
	page, failed := url.Parse(strings.ToLower(origin))
	return err == nil && failed == nil && allowed.Scheme == page.Scheme && allowed.Hostname() == page.Hostname() &&
		(allowed.Port() == "" || allowed.Port() == page.Port())
}

// keepAlive closes the connection of a client that does not answer pings.
func keepAlive(connection *websocket.Conn, ended <-chan struct{}) {
	heard := func(string) error { return connection.SetReadDeadline(time.Now().Add(2 * pingEvery)) }
	connection.SetPongHandler(heard)
	heard("")
	for {
		select {
		case <-ended:
			return
		case <-time.After(pingEvery):
			connection.WriteControl(websocket.PingMessage, nil, time.Now().Add(pingEvery))
		}
	}
}

type webSocket struct {
	*websocket.Conn
	writing sync.Mutex
}

func (c *webSocket) read() ([]byte, error) {
	_, message, err := c.ReadMessage()
	return message, err
}

func (c *webSocket) write(fill func(io.Writer) error) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	message, err := c.NextWriter(websocket.TextMessage)
	if err != nil {
		return err
	}
	if err := fill(message); err != nil {
		return err
	}
	return message.Close()
}

// serveSocket serves JSON-RPC on a unix socket: one JSON value after the other, as geth does on its own.
func serveSocket(listener net.Listener, s *service) {
	for {
		connection, err := listener.Accept()
		if err != nil {
			return // the program ends
		}
		c := &localClient{Conn: connection, messages: json.NewDecoder(bufio.NewReader(connection))}
		go s.serve(c, func() { connection.Close() })
	}
}

type localClient struct {
	net.Conn
	messages *json.Decoder
	writing  sync.Mutex
}

func (c *localClient) read() ([]byte, error) {
	var message json.RawMessage
	err := c.messages.Decode(&message)
	if _, isWrong := err.(*json.SyntaxError); isWrong {
		return []byte("?"), nil // to be answered as what it is
	}
	return bytes.Clone(message), err
}

func (c *localClient) write(fill func(io.Writer) error) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return fill(c)
}

package server

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

const (
	maxMessageSize = 32 << 20 // as in geth
	pingInterval   = 30 * time.Second
)

var writeBuffers sync.Pool

// serveWebSocket serves programs, and web pages from the allowed origins.
func (s *Server) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	endpoint, ok := s.endpointFor(w, r, s.config.WSModules)
	if !ok {
		return
	}
	upgrader := websocket.Upgrader{ReadBufferSize: 1024, WriteBufferSize: 1024, WriteBufferPool: &writeBuffers, CheckOrigin: s.checkOrigin}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has responded
	}
	conn.SetReadLimit(maxMessageSize)
	conn.SetPongHandler(func(string) error { return webSocket{conn}.extendDeadline() })
	done := make(chan struct{})
	defer close(done)
	go ping(conn, done)
	endpoint.serveStream(webSocket{conn}, &s.requests)
}

func (s *Server) checkOrigin(r *http.Request) bool {
	if _, isPage := r.Header["Origin"]; !isPage {
		return true
	}
	return slices.ContainsFunc(s.config.WSOrigins, func(rule string) bool { return matchOrigin(rule, r.Header.Get("Origin")) })
}

// matchOrigin reports whether a rule such as https://app.example or http://localhost:3000 allows an origin. A rule without a
// port allows all ports.
func matchOrigin(rule, origin string) bool {
	if rule == "*" {
		return true
	}
	allowed, ruleErr := url.Parse(strings.ToLower(rule))
	page, originErr := url.Parse(strings.ToLower(origin))
	return ruleErr == nil && originErr == nil && allowed.Scheme == page.Scheme && allowed.Hostname() == page.Hostname() &&
		(allowed.Port() == "" || allowed.Port() == page.Port())
}

// ping sends pings until done is closed.
func ping(conn *websocket.Conn, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(pingInterval):
			conn.WriteControl(websocket.PingMessage, nil, time.Now().Add(pingInterval))
		}
	}
}

type webSocket struct{ *websocket.Conn }

// extendDeadline gives the client two ping intervals to send a message or a pong.
func (c webSocket) extendDeadline() error {
	return c.SetReadDeadline(time.Now().Add(2 * pingInterval))
}

func (c webSocket) readMessage() ([]byte, error) {
	c.extendDeadline()
	_, message, err := c.ReadMessage()
	return message, err
}

func (c webSocket) writeMessage(message []byte) error {
	c.SetWriteDeadline(time.Now().Add(2 * pingInterval))
	return c.WriteMessage(websocket.TextMessage, message)
}

package geth

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// writeTimeout is how long geth tries to write a message. Then geth drops the rest of the message, and keeps the connection
// open (rpc/json.go, writeJSON).
const writeTimeout = 10 * time.Second

var errEventsLost = errors.New("geth may have dropped events, because they were not read in time")

// A Subscription is a subscription in geth, on a connection of its own.
type Subscription struct {
	ID   string
	conn *conn
}

// Subscribe sends a request such as eth_subscribe. The caller must call Run or Close at once.
func (c *Client) Subscribe(ctx context.Context, req *jsonrpc.Request) (*Subscription, error) {
	conn, err := c.dial()
	if err != nil {
		return nil, unreachable(err)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s := &Subscription{conn: conn}
	var response []byte
	if _, err = conn.Write((&jsonrpc.Request{ID: jsonrpc.Null, Method: req.Method, Params: req.Params}).Encode()); err == nil {
		response, err = conn.reader.ReadBytes('\n')
	}
	if err != nil {
		err = unreachable(err)
	} else {
		err = jsonrpc.DecodeResult(response, &s.ID)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return s, nil
}

// Close ends the subscription.
func (s *Subscription) Close() { s.conn.Close() }

// HasMore reports whether a further event has arrived. Only the function that Run notifies may call it.
func (s *Subscription) HasMore() bool { return s.conn.reader.Buffered() > 0 }

// Run calls notify with each event, until ctx is done or an event may have been lost. Then it closes the subscription.
// notify must not block.
func (s *Subscription) Run(ctx context.Context, notify func(event any)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, s.Close)
	var stalled atomic.Bool
	go func() {
		if waitForStall(ctx) {
			stalled.Store(true)
			cancel()
		}
	}()
	for {
		line, err := s.conn.reader.ReadBytes('\n')
		if stalled.Load() || err == nil && !gjson.ValidBytes(line) {
			return errEventsLost
		}
		if err != nil {
			return unreachable(err)
		}
		notify(json.RawMessage(gjson.GetBytes(line, "params.result").Raw))
	}
}

// waitForStall returns true once this process has not run for as long as geth waits for a reader, as after SIGSTOP. It returns
// false when ctx is done.
func waitForStall(ctx context.Context) bool {
	for {
		start := time.Now()
		select {
		case <-ctx.Done():
			return false
		case <-time.After(writeTimeout / 5):
		}
		if time.Since(start) >= writeTimeout {
			return true
		}
	}
}

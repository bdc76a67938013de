package server

import (
	"context"
	"fmt"
	"sync"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/subscription"
)

// maxInFlight is the number of messages of one connection that are answered at once. Further messages wait unread.
const maxInFlight = 256

// A stream is a client's connection that stays open: a WebSocket or a unix socket.
type stream interface {
	readMessage() ([]byte, error)
	writeMessage([]byte) error
	Close() error
}

// serveStream answers a client's messages, in any order, until the connection ends or its key is no longer valid.
func (e endpoint) serveStream(conn stream, all *requests) {
	ctx, cancel := e.key.WhileValid()
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })

	// A stop interrupts the requests, and leaves the connection open for their answers.
	working, interrupt := context.WithCancel(ctx)
	defer interrupt()
	defer context.AfterFunc(all.ctx, interrupt)()

	var writing sync.Mutex
	write := func(message []byte) error {
		writing.Lock()
		defer writing.Unlock()
		err := conn.writeMessage(message)
		if err != nil {
			cancel()
		}
		return err
	}
	subscriptions := subscription.NewSet(working, write, func(reason error) {
		if working.Err() == nil {
			fmt.Printf("WARN closed a connection with subscriptions: %v\n", reason)
			cancel()
		}
	})

	inFlight := make(chan struct{}, maxInFlight)
	for {
		message, err := conn.readMessage()
		if err != nil {
			return
		}
		reqs, isBatch, err := jsonrpc.Parse(message)
		if err != nil {
			write(jsonrpc.ErrorResponse(err))
			return
		}
		if !all.begin() {
			if response := refuseAll(reqs, isBatch); response != nil {
				write(response)
			}
			continue
		}
		select {
		case inFlight <- struct{}{}:
		case <-ctx.Done():
			all.end()
			return
		}
		go func() {
			defer all.end()
			defer func() { <-inFlight }()
			ctx, responded := subscriptions.NewContext()
			defer responded()
			if response := e.answer(ctx, reqs, isBatch); response != nil {
				write(response)
			}
		}()
	}
}

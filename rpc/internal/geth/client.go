// Package geth is the connection to the node's geth, over geth's own unix socket.
package geth

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/combine"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	// RequestTimeout is geth's own time limit for a request over HTTP.
	RequestTimeout = 30 * time.Second
	// MaxBatchSize is the number of requests that one message to geth should not exceed.
	MaxBatchSize = 50

	readBufferSize   = 32 << 10
	maxBatchableSize = 4096 // bytes of a request that shares a message with other requests
	maxIdleConns     = 64
)

// A Client sends requests to geth, and keeps connections open for later requests. It is safe for concurrent use.
type Client struct {
	// Signer is a client of geth's external signer. If it is set, it signs the transactions that pay nothing.
	Signer *Client
	// RangeLimit is geth's limit for the blocks of a log query, or 0 if geth has no limit.
	RangeLimit uint64
	// MaxLogs is the number of logs that a client's query for several blocks may have, or 0 for any number.
	MaxLogs int
	// LogIndex replaces geth's own log index, if it is set.
	LogIndex LogIndex

	path    string
	idle    chan *conn
	missed  atomic.Uint64
	batcher combine.Queue[*jsonrpc.Request, []byte]
}

// conn is a connection to geth, which writes each message as one line.
type conn struct {
	net.Conn
	reader *bufio.Reader
}

// NewClient returns a client of the socket at path. It does not connect yet.
func NewClient(path string) *Client {
	c := &Client{path: path, idle: make(chan *conn, maxIdleConns)}
	c.batcher = combine.Queue[*jsonrpc.Request, []byte]{
		Send: c.Batch, MaxInFlight: runtime.GOMAXPROCS(0), MaxSize: MaxBatchSize, Timeout: RequestTimeout,
	}
	return c
}

// IsUp reports whether geth accepts connections.
func (c *Client) IsUp() bool {
	conn, err := c.dial()
	if err == nil {
		c.putIdle(conn)
	}
	return err == nil
}

// Call calls a method and decodes its result. An error that geth returns is a [*jsonrpc.Error].
func (c *Client) Call(ctx context.Context, result any, method string, params ...any) error {
	req, err := jsonrpc.NewRequest(method, params...)
	if err != nil {
		return err
	}
	return c.Forward(ctx, result, req)
}

// Forward is like [Client.Call] for a client's request, whose parameters stay as they are.
func (c *Client) Forward(ctx context.Context, result any, req *jsonrpc.Request) error {
	response, err := c.Do(ctx, &jsonrpc.Request{ID: jsonrpc.Null, Method: req.Method, Params: req.Params})
	if err != nil {
		return err
	}
	return jsonrpc.DecodeResult(response, result)
}

// Do sends a request and returns geth's whole response, which is nil for a notification.
func (c *Client) Do(ctx context.Context, req *jsonrpc.Request) ([]byte, error) {
	if IsBatchable(req) {
		return c.batcher.Do(ctx, req.Method, req)
	}
	response, err := c.roundTrip(ctx, append(req.Encode(), '\n'), !req.IsNotification()) // the signer reads lines
	c.noteMissed(req, response)
	return c.explainOldState(ctx, req, response), err
}

// Batch sends requests in one message. It returns the responses in the same order, with nil for a notification.
func (c *Client) Batch(ctx context.Context, reqs []*jsonrpc.Request) ([][]byte, error) {
	encoded := make([][]byte, len(reqs))
	var calls []int // indexes of the requests that get a response
	for i, req := range reqs {
		encoded[i] = req.Encode()
		if !req.IsNotification() {
			calls = append(calls, i)
		}
	}
	line, err := c.roundTrip(ctx, jsonrpc.Join(encoded), calls != nil)
	if err != nil {
		return nil, err
	}
	elements := gjson.ParseBytes(line).Array()
	if len(elements) != len(calls) {
		return nil, fmt.Errorf("geth sent %d responses to %d requests", len(elements), len(calls))
	}
	responses := make([][]byte, len(reqs))
	for i, element := range elements {
		responses[calls[i]] = c.explainOldState(ctx, reqs[calls[i]], append([]byte(element.Raw), '\n'))
	}
	return responses, nil
}

// IsBatchable reports whether geth's work for a request is small and bounded. geth runs the requests of a message one after
// the other and cannot be interrupted, so only such requests may share a message.
func IsBatchable(req *jsonrpc.Request) bool {
	if len(req.ID)+len(req.Params) > maxBatchableSize {
		return false
	}
	switch req.Method {
	case "eth_blockNumber", "eth_chainId", "eth_getTransactionCount", "eth_getTransactionByHash", "eth_getTransactionReceipt",
		"eth_sendRawTransaction":
		return true
	case "eth_getBalance", "eth_getCode", "eth_getStorageAt":
		return !bytes.Contains(req.Params, []byte("pending")) // geth would build that block first
	case "eth_fillTransaction":
		return req.FirstParam().Get("gas").Str != "" // without gas, geth runs the transaction
	}
	return false
}

// Exchange sends an encoded message, and returns the answer as it is.
func (c *Client) Exchange(ctx context.Context, message []byte) ([]byte, error) {
	return c.roundTrip(ctx, message, true)
}

// roundTrip sends a message, and reads one line if wantResponse is set.
func (c *Client) roundTrip(ctx context.Context, message []byte, wantResponse bool) (response []byte, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	conn, err := c.getConn()
	if err != nil {
		return nil, unreachable(err)
	}
	stopWatching := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	_, err = conn.Write(message)
	if err == nil && wantResponse {
		response, err = conn.reader.ReadBytes('\n')
	}
	// A second message on the connection would be taken for the response to the next request.
	if stopWatching() && err == nil && conn.reader.Buffered() == 0 {
		c.putIdle(conn)
	} else {
		conn.Close()
	}
	switch {
	case err == nil:
		return response, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	return nil, unreachable(err)
}

func (c *Client) getConn() (*conn, error) {
	select {
	case conn := <-c.idle:
		return conn, nil
	default:
		return c.dial()
	}
}

func (c *Client) putIdle(conn *conn) {
	select {
	case c.idle <- conn:
	default:
		conn.Close()
	}
}

func (c *Client) dial() (*conn, error) {
	socket, err := net.Dial("unix", c.path)
	if err != nil {
		return nil, err
	}
	return &conn{socket, bufio.NewReaderSize(socket, readBufferSize)}, nil
}

func unreachable(err error) error {
	return fmt.Errorf("geth does not answer: %w", err)
}

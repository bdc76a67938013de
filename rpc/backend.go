package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"time"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/combine"
)

const (
	answerWithin = 30 * time.Second // geth's own time for an HTTP answer
	partSize     = 32 << 10
	mostParts    = 8192 // of an answer that wait for a slow client
	longestQuick = 4096 // bytes of a request that shares a message with others
	mostIdle     = 64   // connections
)

// backend is geth, behind its own socket. Connections stay open, so that a request costs no new one.
type backend struct {
	path        string
	idle        chan *stream
	signer      *backend // signs for the node's account where gas is free; otherwise nil
	limitsRange bool     // whether geth limits the blocks of a query for logs
	newAccounts chan struct{}
	quick       combine.Queue[request, []byte]
}

// stream is a connection to geth. Each answer of geth's is one line.
type stream struct {
	net.Conn
	answers *bufio.Reader
}

func newBackend(path string) *backend {
	b := &backend{path: path, idle: make(chan *stream, mostIdle), newAccounts: make(chan struct{}, mostNewAccounts)}
	b.quick = combine.Queue[request, []byte]{Send: b.askAll, AtOnce: runtime.GOMAXPROCS(0), Most: chunk, Within: answerWithin}
	return b
}

func (b *backend) connect() (*stream, error) {
	connection, err := net.Dial("unix", b.path)
	if err != nil {
		return nil, err
	}
	return &stream{connection, bufio.NewReaderSize(connection, partSize)}, nil
}

// isUp tells whether geth accepts connections. The first one is kept for a request.
func (b *backend) isUp() bool {
	geth, err := b.connect()
	if err == nil {
		b.idle <- geth
	}
	return err == nil
}

// ask sends a request and has `take` read its answer; a notification has none, and `take` is nil then.
func (b *backend) ask(ctx context.Context, text []byte, take func(*bufio.Reader) error) error {
	var geth *stream
	select {
	case geth = <-b.idle:
	default:
		var err error
		if geth, err = b.connect(); err != nil {
			return err
		}
	}
	// Without its client a request goes no further.
	leave := context.AfterFunc(ctx, func() { geth.SetDeadline(time.Unix(1, 0)) })
	_, err := geth.Write(text)
	if err == nil && take != nil {
		err = take(geth.answers)
	}
	// More than one answer would be taken for that to the next request.
	if !leave() || err != nil || geth.answers.Buffered() > 0 {
		geth.Close()
		return err
	}
	select {
	case b.idle <- geth:
	default:
		geth.Close()
	}
	return nil
}

// askAll sends requests in one message. It returns their answers in order, with nil for a notification.
func (b *backend) askAll(ctx context.Context, calls []request) ([][]byte, error) {
	texts := make([][]byte, len(calls))
	var answered []int
	for i := range calls {
		texts[i] = calls[i].appendTo(nil)
		if !calls[i].isNotification() {
			answered = append(answered, i)
		}
	}
	text, answers := listOf(texts), make([][]byte, len(calls))
	if answered == nil {
		return answers, b.ask(ctx, text, nil)
	}
	return answers, b.ask(ctx, text, func(from *bufio.Reader) error {
		line, err := from.ReadString('\n')
		if err != nil {
			return err
		}
		found := gjson.Parse(line).Array()
		if len(found) != len(answered) {
			return fmt.Errorf("%d answers to %d requests", len(found), len(answered))
		}
		for i, each := range found {
			answers[answered[i]] = append([]byte(each.Raw), '\n')
		}
		return nil
	})
}

// isQuick tells whether geth's work for a request is small and bounded. geth answers the requests of one message in turn, so only
// such requests share a message with those of other clients.
func (r *request) isQuick() bool {
	if len(r.ID)+len(r.Params) > longestQuick {
		return false
	}
	switch r.Method {
	case "eth_blockNumber", "eth_chainId", "eth_getTransactionCount", "eth_getTransactionByHash", "eth_getTransactionReceipt",
		"eth_sendRawTransaction":
		return true
	case "eth_getBalance", "eth_getCode", "eth_getStorageAt":
		return !bytes.Contains(r.Params, []byte("pending")) // geth would build that block first
	case "eth_fillTransaction":
		return r.firstArgument().Get("gas").Str != "" // or geth runs the transaction
	}
	return false
}

// answerTo returns geth's whole answer to a request.
func (b *backend) answerTo(ctx context.Context, call *request) (text []byte, err error) {
	if call.isQuick() {
		return b.quick.Ask(ctx, call.Method, *call)
	}
	line := append(call.appendTo(nil), '\n') // the node's signer reads lines
	err = b.ask(ctx, line, func(answers *bufio.Reader) (err error) {
		text, err = answers.ReadBytes('\n')
		return err
	})
	return text, err
}

// call asks geth for the result of a method.
func (b *backend) call(ctx context.Context, result any, method string, params ...any) error {
	given, err := json.Marshal(append([]any{}, params...))
	if err != nil {
		return err
	}
	text, err := b.answerTo(ctx, &request{ID: json.RawMessage("1"), Method: method, Params: given})
	if err != nil {
		return failureOf(err)
	}
	return resultOf(text, result)
}

// resultOf decodes the result in an answer of geth's, or returns its error.
func resultOf(answer []byte, result any) error {
	found := gjson.GetBytes(answer, "result")
	if !found.Exists() {
		problem := new(failure)
		if err := json.Unmarshal([]byte(gjson.GetBytes(answer, "error").Raw), problem); err != nil {
			return err
		}
		return problem
	}
	if raw, isRaw := result.(*json.RawMessage); isRaw {
		*raw = json.RawMessage(found.Raw)
		return nil
	}
	return json.Unmarshal([]byte(found.Raw), result)
}

// copyAnswer copies one answer. geth gives up a connection on which an answer takes longer than 10 seconds, so what a slow
// client has not taken yet waits here.
func copyAnswer(to io.Writer, from *bufio.Reader) error {
	part, err := from.ReadSlice('\n')
	if err == nil {
		_, err = to.Write(part)
		return err
	}
	parts, written := make(chan []byte, mostParts), make(chan error)
	go func() {
		var err error
		for part := range parts {
			if err == nil {
				_, err = to.Write(part)
			}
		}
		written <- err
	}()
	for ; err == nil || errors.Is(err, bufio.ErrBufferFull); part, err = from.ReadSlice('\n') {
		parts <- bytes.Clone(part)
		if err == nil {
			break
		}
	}
	close(parts)
	return errors.Join(<-written, err)
}

// failureOf is what a client is told where geth gave no answer.
func failureOf(err error) *failure {
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
		return errorf(codeTimeout, "request timed out")
	}
	return errorf(codeServer, "geth does not answer: %v", err)
}

package jsonrpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"

	"github.com/tidwall/gjson"
)

// Error codes, as geth uses them (rpc/errors.go).
const (
	CodeParse            = -32700
	CodeInvalidRequest   = -32600
	CodeMethodNotFound   = -32601
	CodeInvalidParams    = -32602
	CodeInternal         = -32603
	CodeServer           = -32000
	CodeTimeout          = -32002
	CodeResponseTooLarge = -32003
	CodeLimitExceeded    = -32005 // EIP-1474
)

// ErrTimeout is the error of a request that passed its deadline.
var ErrTimeout = Errorf(CodeTimeout, "request timed out")

// An Error is a JSON-RPC error.
type Error struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Data    any    `json:"data,omitempty"`
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an [*Error] with a formatted message.
func Errorf(code int, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// Crashed reports a panic, and returns the error for the client. As in geth, a panic in one request must not end the program.
func Crashed(work string, reason any) error {
	fmt.Printf("ERROR %s crashed: %v\n%s\n", work, reason, debug.Stack())
	return Errorf(CodeInternal, "method handler crashed")
}

// Response encodes the response to r: err if it is not nil, and otherwise result. An error that is no [*Error] gets
// [CodeServer]. Like geth's responses, it ends with a newline.
func (r *Request) Response(result any, err error) []byte {
	id := Null
	if r.hasValidID() {
		id = r.ID
	}
	field := "result"
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			err = ErrTimeout
		} else if errors.Is(err, context.Canceled) { // or the client has left, and reads nothing
			err = errors.New(strings.Replace(err.Error(), context.Canceled.Error(), "the node is stopping", 1))
		}
		rpcErr := &Error{Code: CodeServer, Message: err.Error()}
		var withData interface{ ErrorData() any }
		if errors.As(err, &withData) {
			rpcErr.Data = withData.ErrorData()
		}
		errors.As(err, &rpcErr)
		field, result = "error", rpcErr
	}
	return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%s,"%s":%s}`+"\n", id, field, Marshal(result))
}

// ErrorResponse encodes an error that belongs to no request.
func ErrorResponse(err error) []byte {
	return new(Request).Response(nil, err)
}

// Notification encodes an event of the subscription with that ID. The method is, for example, "eth_subscription".
func Notification(method, id string, result any) []byte {
	const format = `{"jsonrpc":"2.0","method":%s,"params":{"subscription":%s,"result":%s}}` + "\n"
	return fmt.Appendf(nil, format, Marshal(method), Marshal(id), Marshal(result))
}

// Marshal encodes a value. A json.RawMessage, such as a result from geth, is not validated again.
func Marshal(value any) []byte {
	if raw, _ := value.(json.RawMessage); raw != nil {
		return raw
	}
	text, _ := json.Marshal(value)
	return text
}

// DecodeResult decodes the result of a response, or returns the response's [*Error].
func DecodeResult(response []byte, result any) error {
	found := gjson.GetBytes(response, "result")
	if !found.Exists() {
		rpcErr := new(Error)
		if err := json.Unmarshal([]byte(gjson.GetBytes(response, "error").Raw), rpcErr); err != nil {
			return err
		}
		return rpcErr
	}
	if raw, ok := result.(*json.RawMessage); ok {
		*raw = json.RawMessage(found.Raw)
		return nil
	}
	return json.Unmarshal([]byte(found.Raw), result)
}

// Join encodes messages as a batch, on one line. It skips nil messages, and returns nil if there are no others.
func Join(messages [][]byte) []byte {
	var text []byte
	for _, message := range messages {
		if message != nil {
			text = append(append(text, ','), bytes.TrimSpace(message)...)
		}
	}
	if text == nil {
		return nil
	}
	text[0] = '['
	return append(text, "]\n"...)
}

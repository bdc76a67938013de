// Package jsonrpc parses JSON-RPC requests and encodes responses, with geth's rules and error texts.
package jsonrpc

import (
	"encoding/json"
	"slices"

	"github.com/tidwall/gjson"
)

// envelopeSize is the size of an encoded request without its method, ID and parameters.
const envelopeSize = 48

// Null is the JSON value null.
var Null = json.RawMessage("null")

// A Request is a parsed JSON-RPC request.
//
// geth gets the output of [Request.Encode], never the client's own text: a key that appears twice, or in another letter
// case, could mean one thing here and another to geth.
type Request struct {
	Version string
	ID      json.RawMessage
	Method  string
	Params  json.RawMessage

	// PrivateField is the name of the first field in the client's text, at any depth, that asks for a private transaction.
	PrivateField string
}

// NewRequest returns a request with the ID 1.
func NewRequest(method string, params ...any) (*Request, error) {
	encoded, err := json.Marshal(append([]any{}, params...))
	return &Request{Version: "2.0", ID: json.RawMessage("1"), Method: method, Params: encoded}, err
}

// Parse parses a message, which is one request or a batch.
func Parse(message []byte) (requests []*Request, isBatch bool, err error) {
	// encoding/json validates the text and limits its depth, as in geth. gjson only locates the parts of a valid text, which
	// is several times faster than decoding them.
	if !json.Valid(message) {
		return nil, false, Errorf(CodeParse, "parse error")
	}
	parsed := gjson.ParseBytes(message)
	if !parsed.IsArray() {
		return []*Request{parseRequest(parsed)}, false, nil
	}
	for _, element := range parsed.ForEach {
		requests = append(requests, parseRequest(element))
	}
	return requests, true, nil
}

// parseRequest matches field names exactly, and uses the last of two fields with the same name. A field with a value of the
// wrong type stays empty, which makes the request invalid.
func parseRequest(object gjson.Result) *Request {
	r := new(Request)
	if !object.IsObject() {
		return r
	}
	for name, value := range object.ForEach {
		switch name.Str {
		case "jsonrpc":
			r.Version = value.Str
		case "method":
			r.Method = value.Str
		case "id":
			r.ID = json.RawMessage(value.Raw)
		case "params":
			r.Params = json.RawMessage(value.Raw)
		}
	}
	r.PrivateField = findPrivateField(object.Raw)
	return r
}

// DecodeParams decodes the first parameters into targets. A missing parameter leaves its target unchanged.
func (r *Request) DecodeParams(targets ...any) error {
	params := gjson.ParseBytes(r.Params)
	if params.Type == gjson.Null {
		return nil
	}
	if !params.IsArray() {
		return Errorf(CodeInvalidParams, "non-array args")
	}
	for index, param := range params.ForEach {
		i := int(index.Num)
		if i == len(targets) {
			break
		}
		if err := json.Unmarshal([]byte(param.Raw), targets[i]); err != nil {
			return Errorf(CodeInvalidParams, "invalid argument %d: %v", i, err)
		}
	}
	return nil
}

// NumParams returns the number of positional parameters.
func (r *Request) NumParams() int {
	if params := gjson.ParseBytes(r.Params); params.IsArray() {
		return int(params.Get("#").Int())
	}
	return 0
}

// FirstParam returns the first parameter without decoding it.
func (r *Request) FirstParam() gjson.Result {
	if params := gjson.ParseBytes(r.Params); params.IsArray() {
		return params.Get("0")
	}
	return gjson.Result{}
}

// IsNotification reports whether the client expects no response.
func (r *Request) IsNotification() bool {
	return r.Version == "2.0" && r.ID == nil && r.Method != ""
}

// IsValid reports whether the request has the version, method and ID that the protocol requires.
func (r *Request) IsValid() bool {
	return r.Version == "2.0" && r.Method != "" && (r.ID == nil || r.hasValidID())
}

func (r *Request) hasValidID() bool {
	return len(r.ID) > 0 && r.ID[0] != '{' && r.ID[0] != '['
}

// Encode returns the request as JSON.
func (r *Request) Encode() []byte {
	method, _ := json.Marshal(r.Method)
	text := slices.Grow([]byte(nil), len(method)+len(r.ID)+len(r.Params)+envelopeSize)
	text = append(append(text, `{"jsonrpc":"2.0","method":`...), method...)
	if r.ID != nil {
		text = append(append(text, `,"id":`...), r.ID...)
	}
	if r.Params != nil {
		text = append(append(text, `,"params":`...), r.Params...)
	}
	return append(text, '}')
}

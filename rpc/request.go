package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// Codes of JSON-RPC errors, as geth uses them (rpc/errors.go).
const (
	codeParse      = -32700
	codeRequest    = -32600
	codeMethod     = -32601
	codeParams     = -32602
	codeInternal   = -32603
	codeServer     = -32000
	codeTimeout    = -32002
	codeTooLarge   = -32003
	longestMethod  = 2048
	envelopeSize   = 48 // bytes of a request besides its method, id and parameters
	subscribes     = "_subscribe"
	unsubscribes   = "_unsubscribe"
	notSubscribing = "notifications not supported"
)

var null = json.RawMessage("null")

// request is a JSON-RPC request as this program understood it. geth gets what `appendTo` writes and never the client's own
// text: a key that stands there twice, or in other capitals, could mean one thing here and another to geth.
type request struct {
	Version string
	ID      json.RawMessage
	Method  string
	Params  json.RawMessage
	// private is the name of a field that asks for a private transaction, if the client's text has one anywhere.
	private string
}

// parse reads a message: one request, or a batch of them. encoding/json checks the text and bounds its depth, as in geth; gjson
// only finds the parts of a valid text, which takes a fraction of the time of decoding them.
func parse(message []byte) (requests []request, batch bool, problem *failure) {
	if !json.Valid(message) {
		return nil, false, errorf(codeParse, "parse error")
	}
	whole := gjson.ParseBytes(message)
	if !whole.IsArray() {
		return []request{requestOf(whole)}, false, nil
	}
	for _, each := range whole.ForEach {
		requests = append(requests, requestOf(each))
	}
	return requests, true, nil
}

// requestOf leaves a field empty whose value is of another type, and the request is invalid then. Names are matched exactly, and
// the last of two fields with one name counts.
func requestOf(object gjson.Result) (r request) {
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
	r.private = privateField(object.Raw)
	return r
}

// arguments decodes the first arguments of a request; those that are missing leave their targets as they are.
func (r *request) arguments(targets ...any) error {
	given := gjson.ParseBytes(r.Params)
	if given.Type == gjson.Null {
		return nil
	} else if !given.IsArray() {
		return errorf(codeParams, "non-array args")
	}
	for place, each := range given.ForEach {
		i := int(place.Num)
		if i == len(targets) {
			break
		}
		if err := json.Unmarshal([]byte(each.Raw), targets[i]); err != nil {
			return errorf(codeParams, "invalid argument %d: %v", i, err)
		}
	}
	return nil
}

// firstArgument finds the first argument of a request without decoding it.
func (r *request) firstArgument() (first gjson.Result) {
	if given := gjson.ParseBytes(r.Params); given.IsArray() {
		first = given.Get("0")
	}
	return first
}

// isNotification tells that the request is to have no answer.
func (r *request) isNotification() bool {
	return r.Version == "2.0" && r.ID == nil && r.Method != ""
}

func (r *request) isValid() bool {
	return r.Version == "2.0" && r.Method != "" && (r.ID == nil || (r.ID[0] != '{' && r.ID[0] != '['))
}

// id is what an answer repeats.
func (r *request) id() json.RawMessage {
	if len(r.ID) == 0 || r.ID[0] == '{' || r.ID[0] == '[' {
		return null
	}
	return r.ID
}

// appendTo writes the request for geth.
func (r *request) appendTo(text []byte) []byte {
	method, _ := json.Marshal(r.Method)
	text = slices.Grow(text, len(method)+len(r.ID)+len(r.Params)+envelopeSize)
	text = append(append(text, `{"jsonrpc":"2.0","method":`...), method...)
	if r.ID != nil {
		text = append(append(text, `,"id":`...), r.ID...)
	}
	if r.Params != nil {
		text = append(append(text, `,"params":`...), r.Params...)
	}
	return append(text, '}')
}

// failure is a JSON-RPC error.
type failure struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Data    any    `json:"data,omitempty"`
}

func (f *failure) Error() string { return f.Message }

func errorf(code int, format string, values ...any) *failure {
	return &failure{Code: code, Message: fmt.Sprintf(format, values...)}
}

// answer is the whole answer to the request with that id, with a line break at its end like geth's.
func (f *failure) answer(id json.RawMessage) []byte {
	return answer(id, "error", f)
}

func answer(id json.RawMessage, field string, value any) []byte {
	text, _ := value.(json.RawMessage) // a result of geth's stays as it is
	if text == nil {
		text, _ = json.Marshal(value)
	}
	return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%s,"%s":%s}`+"\n", id, field, text)
}

// rules say what geth may be asked on behalf of a client.
type rules struct {
	modules map[string]string // with their versions, as `rpc_modules` answers
	freeGas bool
	own     *ownAnswers // nil without private transactions
}

func newRules(modules []string, freeGas bool, own *ownAnswers) rules {
	served := map[string]string{"rpc": "1.0"}
	for _, module := range modules {
		served[module] = "1.0"
	}
	if own != nil && served["eth"] != "" { // who can send private transactions can also extend private contracts
		served["quorumExtension"] = "1.0"
	}
	return rules{served, freeGas, own}
}

// settle gives the answer to a request that geth is not to be asked, or else the work that gives it. It gives neither for any
// other request, and makes that ready for geth.
func (r rules) settle(call *request) ([]byte, work) {
	if !call.isValid() {
		return errorf(codeRequest, "invalid request").answer(call.id()), nil
	}
	if problem := r.problem(call); problem != nil {
		return problem.answer(call.id()), nil
	}
	if call.Method == "rpc_modules" {
		return answer(call.id(), "result", r.modules), nil
	}
	if r.own != nil {
		if work, err := r.own.take(call); err != nil {
			return answerOf(call, nil, err), nil
		} else if work != nil {
			return nil, work
		}
	}
	if r.freeGas {
		leavePriceOut(call)
	}
	return nil, nil
}

func (r rules) problem(call *request) *failure {
	if len(call.Method) > longestMethod {
		return errorf(codeRequest, "method name too long: %d > %d", len(call.Method), longestMethod)
	}
	privacyProblem := privacyProblem
	if r.own != nil {
		privacyProblem = r.own.problem
	}
	if problem := privacyProblem(call); problem != nil {
		return problem
	}
	module, _, _ := strings.Cut(call.Method, "_")
	if _, served := r.modules[module]; !served {
		return errorf(codeMethod, "the method %s does not exist/is not available", call.Method)
	}
	switch call.Method {
	case "admin_startHTTP", "admin_startRPC", "admin_startWS":
		return errorf(codeMethod, "%s: this would open a port of geth's own, which publishes private transactions; "+
			"name API modules in rpc.http and rpc.ws of quorumkit.yaml", call.Method)
	case "eth_sendRawTransaction", "eth_sendRawTransactionSync":
		// geth returns a hash, and drops the transaction.
		if raw := call.firstArgument().Str; len(raw) > 4 && strings.EqualFold(raw[:4], "0x03") {
			return errorf(codeServer, "this chain has no blob transactions (EIP-4844); nothing was sent")
		}
	}
	return nil
}

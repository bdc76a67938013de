package history

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// Past decides which requests concern the old chain; see [methods.Past].
type Past struct {
	*Store
	Geth    *geth.Client
	Gate    Gate // nil without private transactions
	Refuses bool // without a history, instead of showing the filler blocks
}

// Register lets a table answer for the old chain.
func (p *Past) Register(table *methods.Table) {
	table.Past = p
	table.Add("quorumkit_history", methods.Method{Route: p.status, Right: auth.Read, Module: "eth"})
	table.Add("quorumkit_checkNewBlocks", methods.Method{Route: p.checkNewBlocks, Right: auth.Read, Module: "eth"})
	table.Add("quorumkit_checkHistory", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		var segment uint32
		return func(context.Context) (any, error) { return p.probe(int(segment)), nil }, req.DecodeParams(&segment)
	}})
}

func (p *Past) status(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (_ any, err error) {
		v, lacksPrivate := p.view(ctx), false
		if v.seesPrivate && v.private.file == nil {
			lacksPrivate, err = p.Gate.HasImported(ctx, p.last, nil)
		}
		return map[string]any{
			"firstBlock": hexutil.Uint64(p.last + 1), "public": v.public.file != nil, "private": v.private.file != nil,
			"lacksPrivate": lacksPrivate, "refuses": p.Refuses,
		}, err
	}, nil
}

// Has reports whether a block is of the old chain.
func (p *Past) Has(block uint64) bool { return block <= p.last }

// Route takes the requests that name an old block.
func (p *Past) Route(req *jsonrpc.Request) (methods.Handler, error) {
	if answer, ok := ofBlock[req.Method]; ok {
		return p.ifOld(req.FirstParam(), func(v view, block oldBlock) (any, error) {
			if v.isAbsent() && block.number == 0 { // as geth keeps it too
				return nil, methods.ErrPass
			} else if err := v.check(); err != nil || block.isFiller { // the chain that readers see has no such hash
				return nil, err
			}
			return result(answer(v, block.number, req))
		}), nil
	} else if place, ok := stateParams[req.Method]; ok {
		return p.guardState(req, place), nil
	} else if req.Method == "eth_getLogs" {
		return p.getLogs(req), nil
	}
	return nil, nil
}

func result(text string, err error) (any, error) { return json.RawMessage(cmp.Or(text, "null")), err }

type oldBlock struct {
	number   uint64
	isFiller bool // it was named by the hash of its filler block
}

// ifOld returns a handler that answers if a parameter names an old block. It returns nil if it surely names none.
func (p *Past) ifOld(param gjson.Result, answer func(view, oldBlock) (any, error)) methods.Handler {
	var named rpc.BlockNumberOrHash
	if param.Type == gjson.Number { // some methods of the module debug take these
		param.Raw = fmt.Sprintf(`"%#x"`, param.Uint())
	}
	if param.Type == gjson.Null || param.Str == "latest" || named.UnmarshalJSON([]byte(param.Raw)) != nil {
		return nil // geth says what is wrong with it
	}
	if hash, isHash := named.Hash(); isHash {
		return func(ctx context.Context) (any, error) {
			v := p.view(ctx)
			block, err := v.blockWith(hash)
			if err != nil {
				return nil, err
			}
			return answer(v, block)
		}
	}
	given, _ := named.Number()
	if number, isOld := p.oldNumber(given.Int64()); isOld {
		return func(ctx context.Context) (any, error) { return answer(p.view(ctx), oldBlock{number: number}) }
	}
	return nil
}

func (p *Past) oldNumber(given int64) (number uint64, isOld bool) {
	if given == rpc.EarliestBlockNumber.Int64() {
		return 0, true
	}
	return uint64(given), uint64(given) <= p.last
}

// blockWith returns ErrPass unless a hash is that of an old block, or of a filler block.
func (v view) blockWith(hash common.Hash) (oldBlock, error) {
	var known *struct{ Number hexutil.Uint64 }
	if err := v.Geth.Call(v.ctx, &known, "eth_getHeaderByHash", hash); err != nil || known != nil && uint64(known.Number) > v.last {
		return oldBlock{}, cmp.Or(err, methods.ErrPass)
	} else if known != nil {
		return oldBlock{uint64(known.Number), true}, nil
	}
	found, ok, err := v.find(v.public, header, "hash", hash.Hex())
	if !ok {
		err = cmp.Or(err, methods.ErrPass)
	}
	return oldBlock{number: found.block()}, err
}

// Amend looks up the transactions that the new chain does not know, and links its first block to the old chain.
func (p *Past) Amend(ctx context.Context, req *jsonrpc.Request, response []byte) []byte {
	var shown string
	err := methods.ErrPass
	if answer, ok := ofTransaction[req.Method]; ok && isNothing(response) {
		shown, err = p.view(ctx).byTransaction(req, answer)
	} else if req.Method == "eth_getQuorumPayload" && isNothing(response) {
		shown, err = p.view(ctx).payload(req.FirstParam().Str)
	} else if strings.HasPrefix(req.Method, "eth_getBlockBy") || strings.HasPrefix(req.Method, "eth_getHeaderBy") {
		if bytes.Contains(response, fmt.Appendf(nil, `"number":"%#x"`, p.last+1)) {
			shown, err = p.view(ctx).withOldParent(gjson.GetBytes(response, "result").Raw)
		}
	}
	if err == methods.ErrPass {
		return response
	}
	return req.Response(result(shown, err))
}

func isNothing(response []byte) bool {
	found := gjson.GetBytes(response, "result")
	return found.Type == gjson.Null || found.Str == "0x"
}

func (v view) withOldParent(first string) (string, error) {
	if v.isAbsent() {
		return "", methods.ErrPass
	}
	parent, err := v.item(v.public, startOf(v.last))
	return withText(first, "parentHash", gjson.Get(parent, "hash").Str), cmp.Or(err, v.failed(v.public.err))
}

func (v view) byTransaction(req *jsonrpc.Request, answer func(view, position) (string, error)) (string, error) {
	found, ok, err := v.find(v.public, transaction, "hash", req.FirstParam().Str)
	if ok {
		if err := v.check(); err != nil {
			return "", err
		}
		return answer(v, found)
	}
	if lookup, _ := jsonrpc.NewRequest("eth_getTransactionByHash", req.FirstParam().Str); err != nil && req.Method != lookup.Method {
		// A damaged history must not fail the clients that wait for a new transaction.
		if _, unknown := methods.Ask(v.ctx, lookup); unknown == nil {
			err = nil
		}
	}
	return "", cmp.Or(err, methods.ErrPass)
}

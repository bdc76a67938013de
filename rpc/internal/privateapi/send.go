package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

const (
	markerGas   = 40_000     // a marker takes 23,560: the data's 64 bytes at most at the highest price
	maxGas      = 16_777_216 // of a private call, as of any transaction (EIP-7825)
	maxAttempts = 3
)

// sending is a private transaction as a client describes it.
type txArgs struct {
	private.Transaction
	*parties
	nonce *hexutil.Uint64
	gas   *hexutil.Uint64
	given map[string]json.RawMessage
}

// decodeTxArgs reads a private transaction or call. Its parties are nil if it has no private fields.
func decodeTxArgs(req *jsonrpc.Request) (*txArgs, error) {
	s := &txArgs{}
	var fields struct {
		From  *common.Address `json:"from"` // pointers, as clients write null for a missing field
		To    *common.Address `json:"to"`
		Nonce *hexutil.Uint64 `json:"nonce"`
		Gas   *hexutil.Uint64 `json:"gas"`
		Value *hexutil.Big    `json:"value"`
		Data  *hexutil.Bytes  `json:"data"`
		Input *hexutil.Bytes  `json:"input"`
	}
	if err := req.DecodeParams(&s.given); err != nil {
		return nil, err
	}
	var err error
	if s.parties, err = partiesOf(req, s.given); err != nil {
		return nil, err
	}
	if err := req.DecodeParams(&fields); err != nil {
		return nil, err
	}
	s.From, s.To, s.nonce, s.gas = *cmp.Or(fields.From, new(common.Address)), fields.To, fields.Nonce, fields.Gas
	s.Data = *cmp.Or(fields.Input, fields.Data, new(hexutil.Bytes))
	switch {
	case s.parties != nil && fields.Data != nil && string(*fields.Data) != string(s.Data):
		err = jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "input and data differ; nothing was sent")
	case fields.Value != nil && fields.Value.ToInt().Sign() != 0:
		err = jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "a private transaction cannot send ether: leave value out; nothing was sent")
	case s.To == nil && len(s.Data) == 0:
		err = jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "contract creation without any data provided")
	}
	return s, err
}

// privateTxArgs reads a private transaction. It returns nil for a public one, which geth answers unless there is an error.
func (api *API) privateTxArgs(req *jsonrpc.Request) (*txArgs, error) {
	if req.PrivateField == "" {
		var public struct{ To *common.Address }
		req.DecodeParams(&public) // geth says what is wrong with it
		return nil, api.refuseToPublish(public.To)
	}
	s, err := decodeTxArgs(req)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// sendTransaction has a private transaction signed by geth, which has the sender's key.
func (api *API) sendTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	s, err := api.privateTxArgs(req)
	if s == nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		// Payloads may have reached the parties when the client leaves: the transaction is sent all the same.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), geth.RequestTimeout)
		defer cancel()
		if err := api.setGas(ctx, s); err != nil {
			return nil, err
		}
		if s.nonce != nil {
			return api.send(ctx, s, uint64(*s.nonce), nil)
		}
		return api.sendNext(ctx, s)
	}, nil
}

// sendNext sends a transaction with the account's next nonce.
func (api *API) sendNext(ctx context.Context, s *txArgs) (any, error) {
	ask := func() (uint64, error) { return api.nonceOf(ctx, s.From) }
	turn, err := api.turns.begin(s.From, ask)
	if err != nil {
		return nil, err
	}
	defer api.turns.end(s.From, turn)
	payload, err := api.seal(ctx, s, turn.nonce)
	if err != nil {
		return nil, err
	}
	if turn.wait() != turn.nonce {
		payload = nil // a transaction before this one failed
	}
	for try := 1; ; try++ {
		hash, err := api.send(ctx, s, turn.next, payload)
		if err == nil {
			turn.next++
			return hash, nil
		}
		if try == maxAttempts || !isTaken(err) {
			return nil, err
		}
		// A public transaction of the account took the nonce. geth's pool may not have noticed yet.
		payload = nil
		next, err := ask()
		if err != nil {
			return nil, err
		}
		turn.next = max(next, turn.next+1)
	}
}

func isTaken(err error) bool {
	text := err.Error() // of geth's core/txpool/errors.go and core/error.go
	return strings.Contains(text, "nonce too low") || strings.Contains(text, "replacement transaction underpriced")
}

func (api *API) nonceOf(ctx context.Context, account common.Address) (uint64, error) {
	var nonce hexutil.Uint64
	err := api.geth.Call(ctx, &nonce, "eth_getTransactionCount", account, "pending")
	return uint64(nonce), err
}

// setGas sets the gas of the private call. Nobody pays for it; so without a limit of the client's it gets all that is allowed,
// if the call succeeds now: like geth, which then estimates the gas, this program refuses a transaction that would fail.
func (api *API) setGas(ctx context.Context, s *txArgs) error {
	if s.To != nil {
		if isPrivate, err := api.isPrivateNow(ctx, *s.To); !isPrivate {
			return err // or else the executor says what is wrong with it
		}
	}
	s.Gas = maxGas
	if s.gas != nil {
		s.Gas = min(uint64(*s.gas), maxGas)
		return nil
	}
	_, err := api.try(ctx, s, nil)
	return err
}

// seal gives the payload to the parties' transaction managers and returns its hash.
func (api *API) seal(ctx context.Context, s *txArgs, nonce uint64) ([]byte, error) {
	sealed := s.Transaction
	sealed.Nonce = nonce
	payload, err := api.Seal(ctx, &sealed, s.from, s.to)
	if err != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "%v; nothing was sent", err)
	}
	return payload, nil
}

// send sends the marker of a payload, which is sealed first if it is nil.
func (api *API) send(ctx context.Context, s *txArgs, nonce uint64, payload []byte) (any, error) {
	if payload == nil {
		var err error
		if payload, err = api.seal(ctx, s, nonce); err != nil {
			return nil, err
		}
	}
	var hash common.Hash
	err := api.geth.Call(ctx, &hash, "eth_sendTransaction", api.marker(s, nonce, payload))
	return hash, err
}

// marker is the public transaction for a payload, as geth is to complete it.
func (api *API) marker(s *txArgs, nonce uint64, payload []byte) map[string]any {
	marker := map[string]any{
		"from": s.From, "to": private.MarkerAddress, "data": hexutil.Bytes(payload), "nonce": hexutil.Uint64(nonce),
		"gas": hexutil.Uint64(markerGas),
	}
	for _, name := range []string{"gasPrice", "maxFeePerGas", "maxPriorityFeePerGas", "chainId"} {
		if value := s.given[name]; value != nil && !(api.FreeGas && geth.IsZero(value)) {
			marker[name] = value
		}
	}
	return marker
}

// fillTransaction returns the marker of a private transaction, for clients that sign with a key of their own. It is sent by
// eth_sendRawTransaction, as any other transaction.
func (api *API) fillTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	s, err := api.privateTxArgs(req)
	if s == nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if err := api.setGas(ctx, s); err != nil {
			return nil, err
		}
		var nonce uint64
		if s.nonce != nil {
			nonce = uint64(*s.nonce)
		} else if nonce, err = api.nonceOf(ctx, s.From); err != nil {
			return nil, err
		}
		payload, err := api.seal(ctx, s, nonce)
		if err != nil {
			return nil, err
		}
		var filled json.RawMessage
		err = api.geth.Call(ctx, &filled, "eth_fillTransaction", api.marker(s, nonce, payload))
		return filled, err
	}, nil
}

// refuseToPublish refuses a public transaction to a private contract. It would do nothing, as the contract is in no public
// state, and all members could read its data.
func (api *API) refuseToPublish(to *common.Address) error {
	if to != nil && api.isPrivate(*to) {
		return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%v is a private contract, and this transaction is public: name the recipients in "+
			"privateFor; nothing was sent", to)
	}
	return nil
}

package scrub

import (
	"bytes"
	"context"
	"fmt"
	"regexp"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// One call ends after so many blocks, or bytes of blocks and receipts.
const maxBlocks, maxBytes = 50, 256 << 10

// unreadable matches geth's errors for a damaged history of states. Other errors say that the node does not keep that state.
var unreadable = regexp.MustCompile(`(?i)corrupt|snappy|\bEOF\b|no such file|checksum|is not found`)

// A verdict says where to go on. That is the damaged block, or 0 after the head.
type verdict struct {
	Next   uint64 `json:"next"`
	Bytes  int    `json:"bytes"`
	Damage string `json:"damage,omitempty"`
}

// block has only the fields that no fork changes.
type block struct {
	Header       rlp.RawValue
	Transactions []rlp.RawValue
	Rest         []rlp.RawValue `rlp:"tail"`
}

type header struct {
	Parent, Uncles                common.Hash
	Coinbase                      common.Address
	State, Transactions, Receipts common.Hash
	Rest                          []rlp.RawValue `rlp:"tail"`
}

// checkBlocks checks the next blocks, but none below the chain's first. It begins with one that a client has missed.
func checkBlocks(ctx context.Context, client *geth.Client, from, first uint64) (v verdict, err error) {
	head, err := client.BlockNumber(ctx)
	if err != nil {
		return v, err
	}
	if missed := client.TakeMissedBlock(); missed >= first && missed <= head {
		if v.Next = missed; v.check(ctx, client, new(common.Hash), false) == nil && v.Damage != "" {
			return v, nil
		}
	}
	from = max(from, first)
	var parent common.Hash
	for v.Next = from; v.Next <= head; v.Next++ {
		if v.Next == from+maxBlocks || v.Bytes > maxBytes {
			return v, nil
		}
		if err := v.check(ctx, client, &parent, v.Next > first); err != nil || v.Damage != "" {
			return v, err
		}
	}
	v.Next = 0
	return v, nil
}

// check reads the block v.Next. It replaces parent, which may be zero, with that block's hash.
func (v *verdict) check(ctx context.Context, client *geth.Client, parent *common.Hash, withState bool) error {
	number := hexutil.Uint64(v.Next)
	reqs := []*jsonrpc.Request{request("debug_getRawBlock", number), request("debug_getRawReceipts", number)}
	if withState { // each block changes one slot of this contract (EIP-2935), so the value before is in that block's history
		reqs = append(reqs, request("eth_getStorageAt", params.HistoryStorageAddress, (number-1)%params.HistoryServeWindow, number-1))
	}
	responses, err := client.Batch(ctx, reqs)
	if err != nil {
		return err
	}
	v.Bytes += (len(responses[0]) + len(responses[1])) / 2
	var raw hexutil.Bytes
	var receipts list
	var b block
	var h header
	switch {
	case jsonrpc.DecodeResult(responses[0], &raw) != nil || rlp.DecodeBytes(raw, &b) != nil || rlp.DecodeBytes(b.Header, &h) != nil:
		v.Damage = fmt.Sprintf("block %d cannot be read", v.Next)
	case *parent != common.Hash{} && *parent != h.Parent:
		v.Damage = fmt.Sprintf("block %d does not follow its parent", v.Next)
		v.Next-- // so that the next call compares the two again
	case transactionsOf(b).root() != h.Transactions:
		v.Damage = fmt.Sprintf("the transactions of block %d do not match its header", v.Next)
	case jsonrpc.DecodeResult(responses[1], &receipts) != nil || receipts.root() != h.Receipts:
		v.Damage = fmt.Sprintf("the receipts of block %d do not match its header", v.Next)
	case withState && unreadable.Match(responses[2]):
		v.Damage = fmt.Sprintf("the state before block %d cannot be read", v.Next)
	}
	*parent = crypto.Keccak256Hash(b.Header)
	return nil
}

func request(method string, params ...any) *jsonrpc.Request {
	req, _ := jsonrpc.NewRequest(method, params...) // numbers and addresses always encode
	req.ID = jsonrpc.Null
	return req
}

// A list has transactions or receipts, encoded as in their trie.
type list []hexutil.Bytes

func (l list) Len() int                             { return len(l) }
func (l list) EncodeIndex(i int, out *bytes.Buffer) { out.Write(l[i]) }
func (l list) root() common.Hash                    { return types.DeriveSha(l, trie.NewStackTrie(nil)) }

func transactionsOf(b block) (l list) {
	for _, raw := range b.Transactions {
		if typed, _, err := rlp.SplitString(raw); err == nil {
			raw = typed
		}
		l = append(l, hexutil.Bytes(raw))
	}
	return l
}

package history

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// codePruned is geth's error code for history that a node does not have (EIP-4444).
const codePruned = 4444

// A Gate is the node's gate for private reads. No contracts stand for all.
type Gate interface {
	// EnterPast returns an error unless the node may show the private history of some contracts.
	EnterPast(ctx context.Context, block uint64, contracts []common.Address, waits bool) error
	// HasImported reports whether one of some contracts is private, and came from the old chain.
	HasImported(ctx context.Context, block uint64, contracts []common.Address) (bool, error)
}

// A view is the history as one request may see it.
type view struct {
	*Past
	ctx         context.Context
	public      *loaded
	private     *loaded // empty for a client that is no party
	seesPrivate bool
}

func (p *Past) view(ctx context.Context) view {
	v := view{p, ctx, p.Store.public.loaded.Load(), new(loaded), p.Gate != nil && methods.SeesPrivate(ctx)}
	if v.seesPrivate {
		v.private = p.Store.private.loaded.Load()
	}
	return v
}

func (p *Past) pruned(lacking string) error {
	return &jsonrpc.Error{
		Code: codePruned,
		Message: fmt.Sprintf("pruned history unavailable: this node has %s from block %d on, where this chain continues another one; "+
			"`quorumkit history add FILE` gives it the earlier ones", lacking, p.last+1),
		Data: map[string]any{"firstBlock": hexutil.Uint64(p.last + 1)},
	}
}

// isAbsent reports whether the node was given no history.
func (v view) isAbsent() bool { return *v.public == loaded{} }

// check returns nil if the history can be read, and ErrPass if the filler blocks are to answer.
func (v view) check() error {
	if v.isAbsent() && v.Refuses {
		return v.pruned("blocks")
	} else if v.isAbsent() {
		return methods.ErrPass
	}
	return v.failed(errors.Join(v.public.err, v.private.err))
}

// failed turns an error of a file into the client's, and has the next probe look there.
func (v view) failed(err error) error {
	if err == nil {
		return nil
	}
	if met := new(damage); errors.As(err, met) {
		v.suspect.Store(met)
	}
	return fmt.Errorf("this node's history of the blocks before %d is damaged: see `quorumkit status`", v.last+1)
}

// enter passes the gate for some contracts. A party without its private history must not answer as if it were none.
func (v view) enter(contracts []common.Address) error {
	if v.private.file != nil {
		return v.Gate.EnterPast(v.ctx, v.last, contracts, true)
	} else if !v.seesPrivate || !v.Refuses {
		return nil
	}
	has, err := v.Gate.HasImported(v.ctx, v.last, contracts)
	if has {
		return v.pruned("private transactions")
	}
	return err
}

// items returns so many consecutive items of a block. It has "" for those that the file lacks.
func (v view) items(f *loaded, first position, count int) (found []string, err error) {
	if found = make([]string, count); f.file != nil && count > 0 {
		err = f.segmentOf(first.block()).scan(first, first+position(count), func(i item) bool { found[i.at-first] = i.json; return true })
	}
	return found, v.failed(err)
}

func (v view) item(f *loaded, p position) (string, error) {
	found, err := v.items(f, p, 1)
	return found[0], err
}

// find returns the position of the item of a kind that has a value in a field, or false.
func (v view) find(f *loaded, k kind, field, value string) (found position, ok bool, err error) {
	value = strings.ToLower(value)
	wanted := termOf(map[string]byte{"hash": byHash, "input": byPayload}[field], value)
	for i := 0; f.file != nil && i < len(f.segments); i++ {
		var unreadable error
		failure := f.segments[i].search(wanted, 0, startOf(v.last+1), func(p position) bool {
			var json string
			json, unreadable = f.get(p)
			found, ok = p, p.kind() == k && gjson.Get(json, field).Str == value
			return !ok && unreadable == nil
		})
		if err = errors.Join(err, failure, unreadable); ok {
			return found, true, nil
		}
	}
	return 0, false, v.failed(errors.Join(err, f.err))
}

// results returns consecutive receipts, payloads or inner transactions, after the gate has let the private ones pass.
func (v view) results(first position, count int) ([]string, error) {
	if !v.seesPrivate {
		return v.items(v.public, first, count)
	}
	var failure error
	read := func(f *loaded, k kind) []string {
		found, err := v.items(f, first.with(k), count)
		if err != nil {
			failure = err
		}
		return found
	}
	shown, own := read(v.public, first.kind()), read(v.private, first.kind())
	var receipts, inner []string
	for i, tx := range read(v.public, transaction) {
		if own[i] != "" {
			shown[i] = own[i]
		}
		isPublic := !isPrivate(tx) && (!hasPayload(tx) || first.kind() == receipt) // a marker's own receipt is public
		if isPublic || own[i] == "" && v.private.file != nil {
			continue
		}
		if receipts == nil {
			receipts, inner = read(v.public, receipt), read(v.private, innerReceipt)
		}
		if err := v.enter(contractsOf(receipts[i], inner[i])); err != nil {
			return nil, err
		}
	}
	return shown, failure
}

// contractsOf returns the contracts that the transactions of some receipts called or created.
func contractsOf(receipts ...string) (contracts []common.Address) {
	for _, each := range receipts {
		for _, field := range gjson.GetMany(each, "to", "contractAddress") {
			if field.Str != "" && field.Str != markerAddress {
				contracts = append(contracts, common.HexToAddress(field.Str))
			}
		}
	}
	return contracts
}

// latestSecond is a time beyond which a block's time is in nanoseconds.
const latestSecond = 1e12

// header returns a block with the hashes of its transactions.
func (v view) header(number uint64) (string, error) {
	shown, err := v.item(v.private, startOf(number))
	if shown == "" && err == nil {
		shown, err = v.item(v.public, startOf(number))
	} else if err == nil && number > 0 && v.Gate.EnterPast(v.ctx, v.last, nil, false) != nil {
		// Public blocks never wait for the gate. As with new blocks, the bloom then admits every log.
		shown = withText(shown, "logsBloom", "0x"+strings.Repeat("ff", types.BloomByteLength))
	}
	// Raft counted nanoseconds. Indexers order events by time, so it must not run backwards at the move.
	if time := gjson.Get(shown, "timestamp"); quantity(time.Str) > latestSecond {
		shown = replaced(shown, time, fmt.Sprintf(`"%#x","timestampNano":%s`, quantity(time.Str)/1e9, time.Raw))
	}
	return shown, err
}

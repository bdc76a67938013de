package overload

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/geth"
)

const (
	watchInterval = 500 * time.Millisecond
	// watchFor is how long a transaction is watched if the queue does not fill up. The node's journal has it by then.
	watchFor = 30 * time.Second
	// resendFor is how long a transaction that geth may have dropped waits for its earlier nonces.
	resendFor = 5 * time.Minute
	// maxKeptBytes limits the text of all kept transactions. The oldest are forgotten first.
	maxKeptBytes = 32 << 20
)

// A resender sends accepted transactions again that geth may have dropped from its queue.
//
// A transaction waits in that queue for its account's earlier nonces. The guard cannot keep the queue from overflowing, as peers
// fill it too, and the node's journal reads it only now and then.
type resender struct {
	geth *geth.Client
	// queueStatus returns the number of transactions in the queue, and whether the queue is nearly full.
	queueStatus func(context.Context) (queued int, isFull bool, err error)

	mu         sync.Mutex
	added      []*keptTx // since the last check
	addedBytes int
	watching   bool
}

// keptTx is a transaction that geth accepted.
type keptTx struct {
	raw        string
	acceptedAt time.Time
	// The other fields are set once the queue was full. Most transactions never need the costly recovery of their sender.
	atRisk bool
	sender common.Address
	nonce  uint64
}

// add watches a signed transaction that geth has accepted.
func (r *resender) add(raw string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.addedBytes < maxKeptBytes {
		// The clone does not keep the whole request in memory.
		r.added = append(r.added, &keptTx{raw: strings.Clone(raw), acceptedAt: time.Now()})
		r.addedBytes += len(raw)
	}
	if !r.watching {
		r.watching = true
		go r.watch()
	}
}

// watch checks the transactions until none is left.
func (r *resender) watch() {
	var kept []*keptTx
	for {
		r.mu.Lock()
		kept, r.added, r.addedBytes = append(kept, r.added...), nil, 0
		r.watching = len(kept) > 0
		r.mu.Unlock()
		if len(kept) == 0 {
			return
		}
		time.Sleep(watchInterval)
		kept = r.check(withinLimits(kept))
	}
}

// withinLimits returns the newest transactions that have not expired and fit into maxKeptBytes.
func withinLimits(kept []*keptTx) []*keptTx {
	size := 0
	for _, tx := range kept {
		size += len(tx.raw)
	}
	return slices.DeleteFunc(kept, func(tx *keptTx) bool {
		age := time.Since(tx.acceptedAt)
		forget := size > maxKeptBytes || age > resendFor || age > watchFor && !tx.atRisk
		if forget {
			size -= len(tx.raw)
		}
		return forget
	})
}

// check sends the dropped transactions that can run now. It returns the transactions that must be checked again.
func (r *resender) check(kept []*keptTx) []*keptTx {
	ctx, cancel := context.WithTimeout(context.Background(), geth.RequestTimeout)
	defer cancel()
	queued, isFull, err := r.queueStatus(ctx)
	if err != nil {
		return kept
	}
	bySender := map[common.Address]map[uint64]*keptTx{}
	for _, tx := range kept {
		if isFull && !tx.atRisk {
			tx.sender, tx.nonce, tx.atRisk = senderAndNonce(tx.raw)
		}
		if tx.atRisk {
			if bySender[tx.sender] == nil {
				bySender[tx.sender] = map[uint64]*keptTx{}
			}
			bySender[tx.sender][tx.nonce] = tx // a replacement comes after the transaction that it replaces
		}
	}
	nextNonces := map[common.Address]uint64{}
	for sender, byNonce := range bySender {
		nextNonces[sender] = r.resend(ctx, sender, byNonce)
	}
	return slices.DeleteFunc(kept, func(tx *keptTx) bool {
		return tx.atRisk && tx.nonce < nextNonces[tx.sender] || !tx.atRisk && queued == 0
	})
}

// resend sends the transactions that continue an account's pending transactions. It returns the nonce from which the account's
// transactions were not pending before that.
func (r *resender) resend(ctx context.Context, sender common.Address, byNonce map[uint64]*keptTx) uint64 {
	next, err := r.geth.NonceAt(ctx, sender, "pending")
	if err != nil {
		return 0
	}
	for nonce := next; byNonce[nonce] != nil; nonce++ {
		if r.geth.Call(ctx, new(json.RawMessage), "eth_sendRawTransaction", byNonce[nonce].raw) != nil {
			break // geth still has the transaction, or has no room for it yet
		}
	}
	return next
}

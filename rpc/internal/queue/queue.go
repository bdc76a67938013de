// Package queue keeps the transactions that users have signed for private groups, until they have run or can never run.
//
// It is to a group's chain what geth's pool is to the public one: the pending nonce, replacements and a transaction's state all
// come from it. A transaction gets into a block as the payload of a marker, which the outbox keeps. But a marker can do nothing, for
// example if the group's parties have changed before its block. The queue then sends the transaction again with a new marker. That
// is always safe, because the executor lets only one marker use the nonce.
package queue

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
)

const maxReasons = 10_000 // dropped transactions that are remembered

// An Account is a sender in a group. Each has its own nonces.
type Account struct {
	ChainID uint64         `json:"chainId"`
	From    common.Address `json:"from"`
}

// A Tx is a signed transaction, as it is stored.
type Tx struct {
	Account
	Hash     common.Hash `json:"hash"`
	Nonce    uint64      `json:"nonce"`
	Gas      uint64      `json:"gas,omitempty"` // the most that it can use
	Raw      []byte      `json:"raw,omitempty"` // nil if the queue cannot send it again; see [Queue.Watch]
	Accepted int64       `json:"accepted"`      // in seconds since 1970
	Marker   common.Hash `json:"marker,omitzero"`

	Parties   []string `json:"parties,omitempty"`   // that the group had when the node accepted it
	Listed    []string `json:"listed,omitempty"`    // the parties that its URL names, if that does not follow the group
	MayDecide bool     `json:"mayDecide,omitempty"` // its client may propose changes of parties, and vote on them

	Dropped    string       `json:"dropped,omitempty"`
	ReplacedBy *common.Hash `json:"replacedBy,omitempty"`
}

// A Next is the nonce that the executor expects of an account after a block.
type Next struct{ Block, Nonce uint64 }

// An item is a transaction that has not run.
type item struct {
	Tx
	answer      chan error // for the request that brought it; nil once that has its answer
	isPromised  bool       // a client knows that the node has it, so it can no longer be refused
	isNew       bool       // see State
	isSending   bool
	mustBeFirst bool   // it has failed a check, and is tried again once all earlier ones have run
	losses      int    // markers that have done nothing although it had the next nonce
	earlier     *Tx    // its record if it had been dropped, which a refusal puts back
	gas         uint64 // that it may use; counts while it is sent or has a marker
	goneAt      uint64 // a block by which its marker had left the outbox; 0 until then
}

func (it *item) hasMarker() bool { return it.Marker != common.Hash{} }

// A lane has the transactions of an account.
type lane struct {
	Account
	items map[uint64]*item // by nonce
	next  Next             // zero until the executor has been asked
	// movedAt is when a transaction last left the lane. An empty lane stays a while, as a request may have read an older Next.
	movedAt time.Time

	sending   chan struct{} // has an element while markers are sent, which keeps them in order
	isWorking bool          // a goroutine sends its rounds
	retryAt   time.Time     // of the next round, if the last one has left transactions behind
	pause     time.Duration // before that
	obstacle  error         // why a transaction with a hash could not be sent
	doubt     error         // why the executor cannot say the account's nonce
}

// observe takes the executor's nonce, unless the lane has that of a later block.
func (l *lane) observe(next Next) {
	if next.Block >= l.next.Block {
		l.next = next
	}
}

// gap returns the first nonce for which the account has sent nothing.
func (l *lane) gap() uint64 {
	nonce := l.next.Nonce
	for l.items[nonce] != nil {
		nonce++
	}
	return nonce
}

func (l *lane) sorted() (items []*item) {
	for _, nonce := range slices.Sorted(maps.Keys(l.items)) {
		items = append(items, l.items[nonce])
	}
	return items
}

// Settings configure a queue.
type Settings struct {
	Directory string
	Secret    []byte        // the key of the private state; nil unless the node is or was sealed
	Lifetime  time.Duration // for which a transaction waits for an earlier nonce
}

// A Queue is safe for concurrent use.
type Queue struct {
	chain    Chain
	lifetime time.Duration
	ctx      context.Context // ends when the queue is closed
	cancel   func()
	working  sync.WaitGroup

	mu      sync.Mutex
	store   store
	lanes   map[Account]*lane
	items   map[common.Hash]*item
	dropped lru.BasicLRU[common.Hash, Tx]
	bytes   int               // of the items
	gas     map[uint64]uint64 // of the items, by chain id
}

// Open reads the stored transactions. Call [Queue.Start] to keep them moving.
func Open(chain Chain, settings Settings) (*Queue, error) {
	q := &Queue{
		chain: chain, lifetime: settings.Lifetime, lanes: map[Account]*lane{}, items: map[common.Hash]*item{},
		dropped: lru.NewBasicLRU[common.Hash, Tx](maxReasons), gas: map[uint64]uint64{},
	}
	if err := q.load(settings); err != nil {
		return nil, fmt.Errorf("pending private transactions: %w", err)
	}
	q.ctx, q.cancel = context.WithCancel(context.Background())
	return q, nil
}

// Close stops all sending. The transactions stay in the file.
func (q *Queue) Close() {
	q.mu.Lock()
	q.cancel() // under the lock, so that no lane starts afterwards
	q.mu.Unlock()
	q.working.Wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.store.Flush()
	q.store.Close()
}

// The caller of the following methods holds q.mu.

func (q *Queue) laneOf(account Account) *lane {
	if q.lanes[account] == nil {
		q.lanes[account] = &lane{Account: account, items: map[uint64]*item{}, sending: make(chan struct{}, 1)}
	}
	return q.lanes[account]
}

func (q *Queue) has(it *item) bool { return q.items[it.Hash] == it }

// put adds an item, in the place of any other with its nonce.
func (q *Queue) put(it *item) {
	l := q.laneOf(it.Account)
	if rival := l.items[it.Nonce]; rival != nil {
		successor := it.Hash
		rival.ReplacedBy = &successor
		q.drop(rival, fmt.Sprintf("it was replaced by %v, which has the same nonce", successor))
	}
	if earlier, wasDropped := q.dropped.Peek(it.Hash); wasDropped {
		it.earlier = &earlier
		q.dropped.Remove(it.Hash)
	}
	q.items[it.Hash], l.items[it.Nonce] = it, it
	q.bytes += len(it.Raw)
	q.store.add(it.Tx)
}

// remove forgets an item that has run, or was refused.
func (q *Queue) remove(it *item) {
	l := q.lanes[it.Account]
	delete(q.items, it.Hash)
	delete(l.items, it.Nonce)
	if it.reply(nil); it.isPromised {
		l.movedAt, l.retryAt, l.obstacle = time.Now(), time.Time{}, nil
	}
	q.bytes -= len(it.Raw)
	q.setGas(it, 0)
	q.store.add(Tx{Hash: it.Hash})
}

// refuse removes an item whose request still waits, and answers that.
func (q *Queue) refuse(it *item, err error) {
	it.reply(err)
	if q.remove(it); it.earlier != nil {
		q.dropped.Add(it.Hash, *it.earlier)
		q.store.add(*it.earlier)
	}
}

// drop gives a transaction up, and remembers the reason.
func (q *Queue) drop(it *item, reason string) {
	q.remove(it)
	tx := Tx{Account: it.Account, Hash: it.Hash, Nonce: it.Nonce, Accepted: it.Accepted, Dropped: reason, ReplacedBy: it.ReplacedBy}
	q.dropped.Add(tx.Hash, tx)
	q.store.add(tx)
	if tx.ReplacedBy == nil { // the reason can name contracts and accounts, and logs are not encrypted
		fmt.Printf("INFO dropped the private transaction %v: quorumkit_transactionStatus has the reason\n", tx.Hash)
	}
}

func (q *Queue) setGas(it *item, gas uint64) {
	if q.gas[it.ChainID] += gas - it.gas; q.gas[it.ChainID] == 0 {
		delete(q.gas, it.ChainID)
	}
	it.gas = gas
}

// forgetMarker makes an item due for a new marker.
func (q *Queue) forgetMarker(it *item) {
	it.Marker, it.goneAt = common.Hash{}, 0
	q.setGas(it, 0)
}

// reply answers the request that has brought an item, if that still waits. Without an error, the client gets the hash.
func (it *item) reply(err error) {
	if it.answer != nil {
		it.answer <- err
		it.answer, it.isPromised = nil, err == nil
	}
}

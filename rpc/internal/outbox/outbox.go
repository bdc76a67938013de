// Package outbox is the one way by which transactions get into geth's pool, and the one part that sends them again.
//
// geth returns a hash before it applies the limits of its pool, keeps the pool only in memory, and never gives up a transaction
// that no block can take. So the outbox checks each transaction, stores it before the client gets the hash, and keeps it until it
// is in a block or has been dropped with a reason. It also keeps copies of the peers' transactions, so that these survive the
// loss of the node that accepted them.
package outbox

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/linefile"
	"quorumkit.invalid/rpc/internal/permissions"
)

// DefaultLifetime is geth's default for [Settings.Lifetime].
const DefaultLifetime = 3 * time.Hour

const (
	maxEntries = 50_000 // copies get half of them
	maxReasons = 10_000 // dropped transactions that are remembered
	// maxIncluded hashes of the newest blocks are remembered, as news of a transaction can come after its block.
	maxIncluded = 20_000

	// Only large transactions count against the limits in bytes, so that they cannot keep small ones out.
	largeSize    = 8 << 10
	maxBytes     = 96 << 20
	maxCopyBytes = 32 << 20
)

// Settings configure an outbox.
type Settings struct {
	Directory string
	FreeGas   bool
	MinTip    uint64 // in wei, that proposers ask for beyond the base fee
	Pool      Limits
	Signer    *geth.Client         // has the key of the marker account; nil if the node has no signer
	Roles     *permissions.Checker // nil if the chain has no roles
	// Lifetime is how long geth keeps a transaction that waits for an earlier nonce.
	Lifetime time.Duration
	// SyncTimeout and MaxSyncTimeout are the default and the longest wait of eth_sendRawTransactionSync.
	SyncTimeout, MaxSyncTimeout time.Duration
}

// An Alias is the transaction that a user has signed, if the chain has it under another hash.
type Alias struct {
	Hash     common.Hash `json:"hash"`
	IsQueued bool        `json:"queued,omitempty"` // the package queue keeps it

	// Earlier releases had no queue for the groups' transactions, and stored their chain id, sender and nonce here.
	ChainID uint64         `json:"chainId,omitempty"`
	From    common.Address `json:"from,omitzero"`
	Nonce   uint64         `json:"nonce,omitempty"`
}

// A record is the stored part of an entry, or the reason why a transaction was dropped. Times are seconds since 1970.
type record struct {
	Hash  common.Hash    `json:"hash"`
	From  common.Address `json:"from,omitzero"` // earlier releases could leave it out
	Nonce uint64         `json:"nonce"`
	// A copy has Fields, as geth reported them, in place of Raw: most copies are never decoded.
	Raw          hexutil.Bytes   `json:"raw,omitempty"`
	Fields       json.RawMessage `json:"fields,omitempty"`
	Accepted     int64           `json:"accepted,omitempty"` // 0 for a copy
	WaitingSince int64           `json:"waitingSince,omitempty"`
	Alias        *Alias          `json:"alias,omitempty"`
	Dropped      string          `json:"dropped,omitempty"`
	ReplacedBy   *common.Hash    `json:"replacedBy,omitempty"`

	demand demand // is read from the transaction again at a start
}

func (r *record) size() int { return len(r.Raw) + len(r.Fields) }

func (r *record) decode() (*types.Transaction, error) {
	tx := new(types.Transaction)
	if r.Raw != nil {
		return tx, tx.UnmarshalBinary(r.Raw)
	}
	return tx, tx.UnmarshalJSON(r.Fields)
}

// encode returns the transaction as geth takes it, or nil if the record lacks it.
func (r *record) encode() hexutil.Bytes {
	if r.Raw == nil {
		if tx, err := r.decode(); err == nil {
			raw, _ := tx.MarshalBinary()
			return raw
		}
	}
	return r.Raw
}

// An entry is a transaction that is in no block yet.
type entry struct {
	record
	call    permissions.Call
	arrived time.Time
	// mayBeIncluded is set for a transaction from the file, until geth has said where it is. Such a one takes no room in the pool,
	// as the file of a busy node mostly has transactions that are in a block.
	mayBeIncluded bool

	isPooled   bool      // geth has it, and it can run
	firstAt    time.Time // since when it is its account's next transaction
	movedAt    time.Time // when a block took the transaction before it
	checkedAt  time.Time // when it was last looked for in geth's pool, or run
	refusal    string    // geth's answer when it got the transaction again, if it did not take it
	refusedAt  time.Time // since when that answer is one that waiting does not change
	relayAt    time.Time // zero until it can run for the first time
	relayPause time.Duration
}

type slot struct {
	from  common.Address
	nonce uint64
}

// An Outbox sends transactions and keeps them. It is safe for concurrent use.
type Outbox struct {
	Settings
	geth     *geth.Client
	turns    nonceQueues
	markers  markerAccount
	accounts sync.Map // the accounts that geth signs for
	head     atomic.Pointer[header]

	retrying   atomic.Int32 // requests in retryRefused
	mustClear  atomic.Bool  // geth's pool may have transactions that must not run
	isStopping atomic.Bool  // requests must get their answers now
	notices    chan hexutil.Bytes

	mu       sync.Mutex
	file     linefile.File
	entries  map[common.Hash]*entry
	slots    map[slot]*entry
	dropped  lru.BasicLRU[common.Hash, record] // of the transactions that this node accepted
	replaced lru.BasicLRU[common.Hash, slot]   // see isReplaced

	bytes             int       // of the entries
	own               int       // entries that this node has accepted
	queued            int       // entries that are not pooled
	runnable, waiting int       // entries that can run, and those that wait for an earlier nonce
	reserved          int       // transactions on their way to geth
	fullSince         time.Time // zero if the pool has room for a transaction that can run

	shares           shares
	headAt, parentAt time.Time // when the newest block came, and the one before
	unservedSince    time.Time // when a request first waited for its share, since a block last took a transaction of the node's

	included      lru.BasicLRU[common.Hash, struct{}]
	blockSize     int           // transactions in the newest block
	nextBlock     chan struct{} // closed at the next block
	relayAllUntil time.Time
}

// Open reads the stored transactions. Call [Outbox.Start] to keep them moving.
func Open(client *geth.Client, settings Settings) (*Outbox, error) {
	if settings.Lifetime <= 0 { // as in geth
		settings.Lifetime = DefaultLifetime
	}
	o := &Outbox{
		Settings: settings, geth: client, entries: map[common.Hash]*entry{}, slots: map[slot]*entry{}, nextBlock: make(chan struct{}),
		dropped: lru.NewBasicLRU[common.Hash, record](maxReasons), included: lru.NewBasicLRU[common.Hash, struct{}](maxIncluded),
		replaced: lru.NewBasicLRU[common.Hash, slot](maxReasons), notices: make(chan hexutil.Bytes, maxNotices), shares: newShares(),
	}
	o.head.Store(new(header))
	if err := o.load(); err != nil {
		return nil, fmt.Errorf("pending transactions: %w", err)
	}
	return o, nil
}

// Has reports whether a transaction is still on its way into a block.
func (o *Outbox) Has(hash common.Hash) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.entries[hash] != nil
}

// An Aliased is a transaction that has an alias.
type Aliased struct {
	Alias
	InChain common.Hash
	Dropped string
}

// Aliases returns the dropped and then the kept transactions that have an alias.
func (o *Outbox) Aliases() (all []Aliased) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for r := range o.records {
		if r.Alias != nil {
			all = append(all, Aliased{*r.Alias, r.Hash, r.Dropped})
		}
	}
	return all
}

// NextNonce returns the nonce of an account's next transaction. Unlike geth's pending nonce, it counts the transactions that
// geth has not promoted yet, or has lost and will get again.
func (o *Outbox) NextNonce(ctx context.Context, account common.Address) (uint64, error) {
	nonce, err := o.geth.NonceAt(ctx, account, "pending")
	return o.skipKept(account, nonce), err
}

func (o *Outbox) skipKept(account common.Address, nonce uint64) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	for ; ; nonce++ {
		if e := o.slots[slot{account, nonce}]; e == nil || !e.refusedAt.IsZero() || o.hasExpired(e) {
			return nonce
		}
	}
}

func (o *Outbox) hasExpired(e *entry) bool {
	return e.WaitingSince != 0 && time.Since(time.Unix(e.WaitingSince, 0)) > o.Lifetime
}

func (o *Outbox) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.entries)
}

// snapshot returns copies of the entries that match.
func (o *Outbox) snapshot(matches func(*entry) bool) (found []*entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.entries {
		if matches(e) {
			clone := *e
			found = append(found, &clone)
		}
	}
	return found
}

// update changes an entry, unless it is gone.
func (o *Outbox) update(hash common.Hash, change func(*entry)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if e := o.entries[hash]; e != nil {
		change(e)
	}
}

// The caller of the following methods holds o.mu.

// put adds an entry, in place of any with the same hash. Of two transactions with one nonce the later one stays, as geth accepted
// it last.
func (o *Outbox) put(e *entry) {
	if known := o.entries[e.Hash]; known != nil {
		if o.remove(known); known.Accepted == 0 { // geth can report a transaction before it answers the sender
			o.countCopy(known, -1)
		}
	}
	if e.Accepted == 0 {
		o.countCopy(e, 1)
	}
	o.dropped.Remove(e.Hash)
	o.entries[e.Hash] = e
	o.tally(e, 1)
	writeLine(&o.file, &e.record)
	key := slot{e.From, e.Nonce}
	if rival := o.slots[key]; rival != nil {
		if rival.arrived.After(e.arrived) {
			e, rival = rival, e
		}
		o.dropFor(rival, e.Hash)
	}
	o.slots[key] = e
}

func (o *Outbox) remove(e *entry) {
	delete(o.entries, e.Hash)
	if key := (slot{e.From, e.Nonce}); o.slots[key] == e {
		delete(o.slots, key)
	}
	o.tally(e, -1)
}

// tally adds an entry to the totals, or with the sign -1 takes it out.
func (o *Outbox) tally(e *entry, sign int) {
	o.bytes += sign * e.size()
	if e.Accepted != 0 {
		o.own += sign
	}
	if e.mayBeIncluded {
		return
	}
	if !e.isPooled {
		o.queued += sign
	}
	if e.WaitingSince != 0 {
		o.waiting += sign
	} else {
		o.runnable += sign
	}
}

// setPooled notes that geth has a transaction, and that it can run.
func (o *Outbox) setPooled(e *entry) {
	if e.relayAt.IsZero() {
		e.relayAt = time.Now().Add(gossipTime)
	}
	if !e.isPooled {
		e.checkedAt, e.refusal, e.refusedAt = time.Time{}, "", time.Time{}
		o.setState(e, true, 0)
	}
}

// setUnpooled notes that a transaction is lost, or waits for an earlier nonce.
func (o *Outbox) setUnpooled(e *entry, isWaiting bool) {
	since := e.WaitingSince
	if isWaiting && since == 0 {
		if since = time.Now().Unix(); e.relayAt.IsZero() { // it has never been able to run, and must not expire later than in geth
			since = e.arrived.Unix()
		}
	}
	o.setState(e, false, since)
}

func (o *Outbox) setState(e *entry, isPooled bool, waitingSince int64) {
	o.tally(e, -1)
	e.isPooled, e.mayBeIncluded = isPooled, false
	if e.WaitingSince != waitingSince {
		e.WaitingSince = waitingSince
		writeLine(&o.file, &e.record)
	}
	o.tally(e, 1)
}

// drop gives a transaction up for good.
func (o *Outbox) drop(e *entry, reason string) {
	o.remove(e)
	r := e.record
	r.Raw, r.Fields, r.WaitingSince, r.Dropped = nil, nil, 0, reason
	writeLine(&o.file, &r)
	if r.Accepted != 0 {
		o.dropped.Add(r.Hash, r)
		if r.ReplacedBy == nil {
			fmt.Printf("INFO dropped the transaction %v of %v: %s\n", r.Hash, r.From, reason)
		}
	}
}

// records yields all that is worth storing, the oldest first.
func (o *Outbox) records(yield func(*record) bool) {
	for _, hash := range o.dropped.Keys() {
		if r, _ := o.dropped.Peek(hash); !yield(&r) {
			return
		}
	}
	for _, e := range slices.SortedFunc(maps.Values(o.entries), func(a, b *entry) int { return a.arrived.Compare(b.arrived) }) {
		if !yield(&e.record) {
			return
		}
	}
}

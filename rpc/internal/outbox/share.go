package outbox

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
)

// A proposer takes transactions of one price in the order of their arrival, so a batch in its pool delays all that come later.
// Checking the batch's signatures at once would also keep every node's processor from consensus. So between two blocks a node
// gives geth only its share of one block, and further requests wait for the next block. A request waits before it has a nonce or
// a hash, so whatever has a hash is in geth's pool.

const (
	// Each node has baseShare of a block whatever the others send, and as much again for accounts that send little.
	baseShare = 1.0 / 8
	// recentWeight is how much a transaction counts against the next share if only one block has left it out. It may have come
	// after that block was built; between distant nodes, the next block is then built before another share can reach the proposer.
	recentWeight = 0.25
	// fewTransactions of a node never wait, as their gas limits may be far above the gas that they use.
	fewTransactions = 8
	// A message with more than bulkSize transactions is a batch, however many accounts have signed them.
	bulkSize = 20
	// forgetAfter is the age from which a transaction no longer counts against a share: no block may ever take it.
	forgetAfter = 30 * time.Second
)

// These times are variables so that tests can change them.
var (
	// maxShareWait is how long a client's message waits for its share. It is then sent anyway. Common clients give up after 10 s.
	maxShareWait = 5 * time.Second
	// stalledAfter is how long requests wait for shares while no block takes a transaction of the node's.
	stalledAfter = 15 * time.Second
)

// A demand is what a transaction asks of a block, and what it offers.
type demand struct{ gas, tipCap, feeCap uint64 }

func demandOf(tx *types.Transaction) demand {
	return demand{tx.Gas(), price(hexutil.EncodeBig(tx.GasTipCap())), price(hexutil.EncodeBig(tx.GasFeeCap()))}
}

// price decodes a quantity. All that exceed 64 bits count as the same.
func price(quantity string) uint64 {
	value, err := hexutil.DecodeUint64(quantity)
	if err == hexutil.ErrUint64Range {
		return math.MaxUint64
	}
	return value
}

// gasSums are sums of gas limits: of this node's transactions, and of its peers'.
type gasSums struct{ own, others float64 }

// gasByTip has the sums for each tip.
type gasByTip map[uint64]gasSums

func (g gasByTip) add(tip uint64, own, others float64) {
	g[tip] = gasSums{g[tip].own + own, g[tip].others + others}
}

// from returns the sums of the transactions that a proposer prefers to a new one with this tip.
func (g gasByTip) from(tip uint64) (total gasSums) {
	for each, sums := range g {
		if each >= tip {
			total = gasSums{total.own + sums.own, total.others + sums.others}
		}
	}
	return total
}

// A claim is a transaction that asks for a part of the node's share.
type claim struct {
	account   common.Address // zero until it is needed
	nonce     uint64
	gas, tip  uint64
	isBulk    bool
	takenFrom gasByTip      // the arrivals in which it counts
	granted   chan struct{} // closed when its wait ends
}

// shares decides which transactions may go to geth. It does no I/O, and reads no clock.
type shares struct {
	blockGas float64 // that a block has room for; 0 if it is unknown, and then nothing waits
	// used and declared are the gas and the gas limits of the transactions in the last blocks.
	used, declared float64

	// arrived has the transactions since the newest block, before those between the two newest blocks, and late those that
	// the newest block has left out.
	arrived, before, late gasByTip
	// byAccount counts this node's transactions since the newest block. Batches and unknown senders count as the zero address.
	byAccount map[common.Address]int
	counted   int     // the sum of byAccount
	extra     float64 // gas that accounts that send little have taken beyond the share

	waiting []*claim
	// isStalled is set while blocks take none of the node's transactions, so that waiting would not help.
	isStalled bool
}

func newShares() shares {
	return shares{arrived: gasByTip{}, byAccount: map[common.Address]int{}}
}

// room returns the sum of gas limits that fills a block.
func (s *shares) room() float64 {
	if s.used == 0 {
		return s.blockGas
	}
	return s.blockGas * s.declared / s.used
}

// taken returns the gas that the node has taken of the next block.
func (s *shares) taken(tip uint64) float64 { return s.arrived.from(tip).own + s.late.from(tip).own }

// share returns the gas that the node may take of the next block: what the peers leave, or else baseShare and most of its part
// of the last block. As each busy node gets the same baseShare, their parts become equal within a few blocks; those of two nodes
// then fill one block.
func (s *shares) share(tip uint64) float64 {
	room, before := s.room(), s.before.from(tip)
	free, others := room-s.late.from(tip).others, max(0, before.others, s.arrived.from(tip).others)
	part := before.own / max(1, before.own+others)
	return max(free-others, baseShare*room+(1-2*baseShare)*part*max(0, free))
}

// isFree reports whether a transaction may go whichever account has sent it.
func (s *shares) isFree(c *claim) bool {
	return s.blockGas == 0 || s.isStalled || s.taken(c.tip) < baseShare*s.room()
}

// hasBatch reports whether so much arrives that a node is probably sending a batch.
func (s *shares) hasBatch() bool {
	before, arrived := s.before.from(0), s.arrived.from(0)
	return s.blockGas > 0 && max(before.own+before.others, arrived.own+arrived.others) > s.room()/2
}

// isQuiet reports whether this node has kept within baseShare.
func (s *shares) isQuiet() bool {
	return max(s.before.from(0).own, s.arrived.from(0).own) < baseShare*s.room()
}

// sendsLittle reports whether an account has sent less than half as much as the node's average sender since the newest block.
func (s *shares) sendsLittle(account common.Address) bool {
	return 2*s.byAccount[account]*len(s.byAccount) <= s.counted &&
		!slices.ContainsFunc(s.waiting, func(c *claim) bool { return c.account == account })
}

func (s *shares) hasRoom(c *claim) bool { return s.taken(c.tip) < s.share(c.tip) }

// allows reports whether a new transaction may go. While the pool is crowded, only accounts that send little have room.
func (s *shares) allows(c *claim, isCrowded bool) bool {
	return s.hasRoom(c) && !isCrowded || s.extra < baseShare*s.room() && !c.isBulk && s.sendsLittle(c.account)
}

// take counts a transaction that goes to geth.
func (s *shares) take(c *claim) {
	if !c.isBulk && !s.hasRoom(c) && s.sendsLittle(c.account) {
		s.extra += float64(c.gas)
	}
	c.takenFrom = s.arrived
	s.arrived.add(c.tip, float64(c.gas), 0)
	if s.counted++; c.isBulk {
		s.byAccount[common.Address{}]++
	} else {
		s.byAccount[c.account]++
	}
}

// noteGas notes the gas that transactions have used in a block, and their gas limits.
func (s *shares) noteGas(used, declared float64) {
	s.used, s.declared = s.used/2+used, s.declared/2+declared
}

// startBlock begins the next share.
func (s *shares) startBlock(late gasByTip) {
	s.arrived, s.before, s.late = gasByTip{}, s.arrived, late
	s.byAccount, s.counted, s.extra = map[common.Address]int{}, 0, 0
}

// grant lets waiting transactions go, at most limit of them beyond baseShare: the highest tip first, and then the accounts in turn.
func (s *shares) grant(limit int) {
	byNonce := slices.Clone(s.waiting)
	slices.SortStableFunc(byNonce, func(a, b *claim) int { return cmp.Compare(a.nonce, b.nonce) })
	places, lengths := map[*claim]int{}, map[common.Address]int{}
	for _, c := range byNonce {
		places[c] = lengths[c.account]
		lengths[c.account]++
	}
	slices.SortStableFunc(s.waiting, func(a, b *claim) int { return cmp.Or(cmp.Compare(b.tip, a.tip), places[a]-places[b]) })
	for ; len(s.waiting) > 0; s.waiting, limit = s.waiting[1:], limit-1 {
		c := s.waiting[0]
		if !s.isFree(c) && (limit <= 0 || !s.hasRoom(c)) {
			return
		}
		s.take(c)
		close(c.granted)
	}
}

type noWaitKey struct{}

// WithoutShareWait returns a context whose transactions count against the node's share, but do not wait for it. It is for a caller
// that would have to refuse further requests meanwhile.
func WithoutShareWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, noWaitKey{}, true)
}

// shareDeadline returns when the wait of a client's message ends. A batch over HTTP can send its transactions one by one, so its
// time counts from its arrival, which its own deadline shows.
func shareDeadline(ctx context.Context) time.Time {
	if ctx.Value(noWaitKey{}) != nil {
		return time.Time{}
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < geth.RequestTimeout {
		return deadline.Add(maxShareWait - geth.RequestTimeout)
	}
	return time.Now().Add(maxShareWait)
}

// waitForShare returns once a transaction may go to geth. If it has to wait, it calls beforeWaiting.
func (o *Outbox) waitForShare(ctx context.Context, p *parcel, beforeWaiting func()) error {
	c := o.claimShare(p)
	if p.claim = c; c.granted == nil {
		return nil
	}
	beforeWaiting()
	select {
	case <-c.granted:
		return nil
	case <-ctx.Done():
	case <-time.After(time.Until(p.shareDeadline)):
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if at := slices.Index(o.shares.waiting, c); at >= 0 {
		if o.shares.waiting = slices.Delete(o.shares.waiting, at, at+1); ctx.Err() == nil {
			o.shares.take(c)
		}
	}
	if !o.unservedSince.IsZero() && time.Since(o.unservedSince) > stalledAfter {
		o.shares.isStalled = true
		o.grantShares()
	}
	return notSent(ctx.Err())
}

// claimShare takes a part of the share for a transaction. If the transaction has to wait, the claim has a channel.
func (o *Outbox) claimShare(p *parcel) *claim {
	tip, _ := o.tipOf(demandOf(p.tx))
	c := &claim{nonce: p.tx.Nonce(), gas: min(p.tx.Gas(), uint64(o.head.Load().GasLimit)), tip: tip, isBulk: p.isBulk}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.shares.isFree(c) || p.IsOwn || o.own+o.reserved < fewTransactions || c.isBulk && o.shares.allows(c, o.roomForBatches() <= 0) {
		o.shares.take(c)
		return c
	}
	o.mu.Unlock()
	c.account = p.sender() // which takes a while
	o.mu.Lock()
	if p.hasNonce() && o.slots[slot{c.account, c.nonce}] != nil { // a replacement or a repetition needs no further room
		return c
	}
	if p.User != nil { // the users of private URLs share the account that sends their markers
		c.account = *p.User
	}
	if o.shares.isFree(c) || o.shares.allows(c, o.roomForBatches() <= 0) || !time.Now().Before(p.shareDeadline) {
		o.shares.take(c)
		return c
	}
	if o.unservedSince.IsZero() {
		o.unservedSince = time.Now()
	}
	c.granted = make(chan struct{})
	o.shares.waiting = append(o.shares.waiting, c)
	return c
}

// returnShares frees what refused transactions have taken, so that a client's mistakes delay nobody.
func (o *Outbox) returnShares(parcels []*parcel) {
	o.mu.Lock()
	defer o.mu.Unlock()
	hasFreed := false
	for _, p := range parcels {
		if c := p.claim; p.err != nil && c != nil && c.takenFrom != nil {
			c.takenFrom.add(c.tip, -float64(c.gas), 0)
			c.takenFrom, hasFreed = nil, true
		}
	}
	if hasFreed {
		o.grantShares()
	}
}

// tipOf returns the tip by which proposers rank a transaction, and whether they take it at the present base fee.
func (o *Outbox) tipOf(d demand) (tip uint64, isEnough bool) {
	var baseFee uint64
	if fee := o.head.Load().BaseFeePerGas; fee != nil {
		baseFee = price(fee.String())
	}
	if d.feeCap < baseFee {
		return 0, false
	}
	tip = min(d.tipCap, d.feeCap-baseFee)
	return tip, tip >= o.MinTip
}

// setBlockGas takes the gas that the bridge would put into a block.
func (o *Outbox) setBlockGas(gas uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.shares.blockGas = float64(min(gas, uint64(o.head.Load().GasLimit), o.maxGasOfBlock()))
	o.grantShares()
}

// The caller of the following methods holds o.mu.

// countCopy adds a peer's transaction to the arrivals, or with the sign -1 takes it out.
func (o *Outbox) countCopy(e *entry, sign float64) {
	if tip, isEnough := o.tipOf(e.demand); isEnough {
		o.shares.arrived.add(tip, 0, sign*float64(e.demand.gas))
	}
}

// startShare begins the share of the block after a new head.
func (o *Outbox) startShare() {
	late, now := gasByTip{}, time.Now()
	for _, e := range o.entries {
		tip, isEnough := o.tipOf(e.demand)
		gas := float64(e.demand.gas)
		if e.arrived.After(o.headAt) {
			gas *= recentWeight
		}
		switch {
		case !isEnough || !e.isPooled || now.Sub(e.arrived) > forgetAfter:
		case e.Accepted != 0:
			late.add(tip, gas, 0)
		default:
			late.add(tip, 0, gas)
		}
	}
	o.headAt, o.parentAt = now, o.headAt
	o.shares.startBlock(late)
	o.grantShares()
}

func (o *Outbox) grantShares() { o.shares.grant(o.roomForBatches()) }

// roomForBatches returns how many further transactions leave a part of the pool to those who send little.
func (o *Outbox) roomForBatches() int {
	if o.Pool.Pending == 0 {
		return math.MaxInt
	}
	return o.Pool.Pending - o.Pool.Pending/8 - o.Pool.Pending/32 - (o.runnable + o.reserved)
}

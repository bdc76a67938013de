package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
)

const blockOf = 800 // transactions with one unit of gas

func account(number int) common.Address { return common.BigToAddress(big.NewInt(int64(number + 1))) }

func sharesOfABlock() *shares {
	s := newShares()
	s.blockGas = blockOf
	return &s
}

// offer takes a transaction if it need not wait.
func (s *shares) offer(c claim) bool {
	isAllowed := s.isFree(&c) || s.allows(&c, false)
	if isAllowed {
		s.take(&c)
	}
	return isAllowed
}

// sendBatch sends from accounts in turn until a transaction has to wait, and returns how many went.
func (s *shares) sendBatch(accounts int, tip uint64) (sent int) {
	for s.offer(claim{account: account(sent % accounts), gas: 1, tip: tip}) {
		sent++
	}
	return sent
}

func (s *shares) wait(from int, nonce, tip uint64) *claim {
	c := &claim{account: account(from), nonce: nonce, gas: 1, tip: tip, granted: make(chan struct{})}
	s.waiting = append(s.waiting, c)
	return c
}

func TestBatchAloneGetsAWholeBlockAndLeavesRoomForOtherAccounts(t *testing.T) {
	for _, accounts := range []int{1, 500} {
		s := sharesOfABlock()
		for range 3 {
			if sent := s.sendBatch(accounts, 0); sent != blockOf {
				t.Error(accounts, sent)
			}
			if !s.offer(claim{account: account(accounts), gas: 1}) {
				t.Error("another account waits behind a batch of", accounts)
			}
			s.startBlock(gasByTip{})
		}
	}
}

func TestBatchInLargeMessagesLeavesRoomHoweverManyAccountsItHas(t *testing.T) {
	s, sent := sharesOfABlock(), 0
	for s.offer(claim{account: account(sent), gas: 1, isBulk: true}) {
		sent++
	}
	for range 10 {
		if sent != blockOf || !s.offer(claim{account: account(blockOf), gas: 1}) {
			t.Fatal("another account waits behind a batch of", sent)
		}
	}
}

func TestBatchOfNewAccountsEndsToo(t *testing.T) {
	if sent := sharesOfABlock().sendBatch(math.MaxInt, 0); sent != blockOf*(1+baseShare) {
		t.Error(sent)
	}
}

func TestNodeKeepsItsBaseShareBesidePeersThatFloodThePool(t *testing.T) {
	s := sharesOfABlock()
	for range 3 {
		s.startBlock(gasByTip{0: {others: 9 * blockOf}})
		s.arrived.add(0, 0, 9*blockOf)
		if sent := s.sendBatch(1, 0); sent != blockOf*baseShare {
			t.Error(sent)
		}
	}
}

func TestBatchesOfSeveralNodesGetEqualShares(t *testing.T) {
	for _, count := range []int{2, 4, 20} {
		var nodes []*shares
		var sent []int
		for block := range count + 15 {
			if block < count { // one after the other begins its batch
				nodes, sent = append(nodes, sharesOfABlock()), append(sent, 0)
				nodes[block].before = gasByTip{0: {others: float64(min(block, 1) * blockOf)}}
			}
			total := 0
			for i, s := range nodes {
				sent[i] = s.sendBatch(1+i, 0)
				total += sent[i]
			}
			for i, s := range nodes {
				s.arrived.add(0, 0, float64(total-sent[i]))
				s.startBlock(gasByTip{})
			}
		}
		if least, most := slices.Min(sent), slices.Max(sent); most > least*11/10 || least < blockOf/count*19/20 {
			t.Error(sent)
		}
	}
}

func TestLeftOutTransactionsCountAgainstTheShare(t *testing.T) {
	s := sharesOfABlock()
	s.startBlock(gasByTip{0: {own: 300}})
	if sent := s.sendBatch(1, 0); sent != blockOf-300 {
		t.Error(sent)
	}
}

func TestHigherTipDoesNotWaitForLowerOnes(t *testing.T) {
	s := sharesOfABlock()
	s.sendBatch(1, 5)
	s.arrived.add(5, 0, blockOf)
	if lower, higher := s.sendBatch(1, 4), s.sendBatch(1, 6); lower != 0 || higher != blockOf {
		t.Error(lower, higher)
	}
}

func TestShareFollowsTheGasThatTransactionsUse(t *testing.T) {
	s := sharesOfABlock()
	s.noteGas(10, 40)
	if sent := s.sendBatch(1, 0); sent != 4*blockOf {
		t.Error(sent)
	}
}

func TestWaitingTransactionsGoByTipAndThenByAccountInTurn(t *testing.T) {
	s := sharesOfABlock()
	s.blockGas = 5
	a2, a0, a1, a3 := s.wait(0, 2, 0), s.wait(0, 0, 0), s.wait(0, 1, 0), s.wait(0, 3, 0)
	b7, b8, paying := s.wait(1, 7, 0), s.wait(1, 8, 0), s.wait(2, 0, 1)
	s.grant(math.MaxInt)
	for _, c := range []*claim{paying, a0, b7, a1, b8} {
		select {
		case <-c.granted:
		default:
			t.Errorf("%+v waits", c)
		}
	}
	if !slices.Equal(s.waiting, []*claim{a2, a3}) {
		t.Error(s.waiting)
	}
}

func TestCrowdedPoolHasRoomOnlyForThoseWhoSendLittle(t *testing.T) {
	s := sharesOfABlock()
	for range blockOf / 2 {
		s.offer(claim{account: account(0), gas: 1})
	}
	if s.allows(&claim{account: account(0), gas: 1}, true) || !s.allows(&claim{account: account(1), gas: 1}, true) {
		t.Error("the batch does not leave the room to the other account")
	}
}

func TestCopyAsksForTheSameAsItsTransaction(t *testing.T) {
	huge := new(big.Int).Lsh(common.Big1, 70)
	for tx, want := range map[*types.Transaction]demand{
		transfer(aliceKey, 0): {21000, 1e9, 1e10},
		types.NewTx(&types.LegacyTx{Gas: 5, GasPrice: common.Big3}): {5, 3, 3},
		types.NewTx(&types.LegacyTx{Gas: 5, GasPrice: huge}):        {5, math.MaxUint64, math.MaxUint64},
	} {
		fields, _ := json.Marshal(tx)
		if r, _ := copyOf(fields); r.demand != want || demandOf(tx) != want {
			t.Error(r.demand, demandOf(tx), want)
		}
	}
}

func TestBatchOverHTTPWaitsOnlyOnce(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), geth.RequestTimeout-time.Second)
	defer cancel()
	deadline, _ := ctx.Deadline()
	if arrival := deadline.Add(-geth.RequestTimeout); !shareDeadline(ctx).Equal(arrival.Add(maxShareWait)) {
		t.Error(shareDeadline(ctx).Sub(arrival))
	}
}

// transfersInABlock is the size of a block in the tests with geth.
const transfersInABlock = 16

// newNodeWithShares returns a node whose bridge has told it the size of a block.
func newNodeWithShares(t *testing.T) *testNode {
	n := newNode(t, Settings{})
	n.untilItFollowsBlocks()
	n.until("the news of the last block", func() bool { // whose share would begin amid the test's transactions
		newest, _ := n.client.BlockNumber(t.Context())
		return uint64(n.head.Load().Number) == newest
	})
	n.call("quorumkit_transactionsToRelay", relayQuery{After: "pause", BlockGas: transfersInABlock * 21000})
	return n
}

// startBatch sends transfers of Alice's in one request.
func (n *testNode) startBatch(count uint64) (txs []*types.Transaction, response chan string) {
	for nonce := range count {
		txs = append(txs, transfer(aliceKey, nonce))
	}
	response = make(chan string, 1)
	go func() { response <- n.batch(txs...) }()
	return txs, response
}

func (n *testNode) untilOneWaits() {
	n.Helper()
	n.until("a request waits, and geth has all earlier transactions", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return len(n.shares.waiting) == 1 && n.reserved == 0 && n.queued == 0
	})
}

func TestOthersAreInTheNextBlockWhileABatchWaits(t *testing.T) {
	t.Parallel()
	n := newNodeWithShares(t)
	txs, response := n.startBatch(3 * transfersInABlock)
	n.untilOneWaits()
	if next, _ := n.NextNonce(t.Context(), alice); next != transfersInABlock || !n.inGeth(txs[next-1]) || n.inGeth(txs[next]) {
		t.Fatal(next)
	}
	other, replacement := transfer(bobKey, 0), transfer(aliceKey, 3, payingMore)
	n.send(other)
	n.send(replacement)
	n.until("all can run", func() bool { return len(n.snapshot(func(e *entry) bool { return e.isPooled })) == transfersInABlock+1 })
	block, _ := n.chain.Client().BlockByHash(t.Context(), n.chain.Commit())
	if block.Transactions().Len() != transfersInABlock+1 || block.Transaction(other.Hash()) == nil || block.Transaction(replacement.Hash()) == nil {
		t.Error(block.Transactions().Len())
	}
	n.mine(txs[len(txs)-1])
	if text := <-response; strings.Contains(text, "error") {
		t.Error(text)
	}
}

func TestUsersOfPrivateURLsCountSeparately(t *testing.T) {
	t.Parallel()
	n := newNodeWithShares(t)
	marker := func(nonce uint64, user int) *Draft {
		signer := account(user)
		return &Draft{Signed: transfer(aliceKey, nonce), User: &signer}
	}
	for nonce := range uint64(transfersInABlock) {
		n.Send(t.Context(), marker(nonce, 0))
	}
	ctx, leave := context.WithCancel(t.Context())
	waiting, result := marker(transfersInABlock, 0), make(chan error)
	waiting.Deliver = func(context.Context) error {
		t.Error("the payload of a request that waits was delivered")
		return nil
	}
	go func() {
		_, err := n.Send(ctx, waiting)
		result <- err
	}()
	n.untilOneWaits()
	if _, err := n.Send(t.Context(), marker(transfersInABlock, 1)); err != nil {
		t.Error(err)
	}
	if leave(); !errors.Is(<-result, context.Canceled) || len(n.shares.waiting) != 0 {
		t.Error("a request still waits after its client has left")
	}
}

func TestRefusedTransactionsTakeNothingOfTheShare(t *testing.T) {
	t.Parallel()
	n := newNodeWithShares(t)
	for nonce := range uint64(transfersInABlock) {
		tooLarge := transfer(bobKey, 0, func(tx *types.DynamicFeeTx) { tx.Gas = math.MaxUint64 })
		if _, err := n.Send(t.Context(), &Draft{Signed: tooLarge}); err == nil {
			t.Fatal("geth has taken it")
		}
		n.send(transfer(aliceKey, nonce))
	}
	if n.stop(); n.shares.taken(0) != transfersInABlock*21000 {
		t.Error(n.shares.taken(0))
	}
}

func TestCallerThatCannotWaitDoesNot(t *testing.T) {
	t.Parallel()
	n := newNodeWithShares(t)
	for nonce := range uint64(2 * transfersInABlock) {
		if _, err := n.Send(WithoutShareWait(t.Context()), &Draft{Signed: transfer(aliceKey, nonce)}); err != nil || n.shares.isStalled {
			t.Fatal(err)
		}
	}
}

// This test changes maxShareWait and stalledAfter, so it cannot run in parallel.
func TestNothingIsRefusedOrWaitsAgainWhileNoBlockComes(t *testing.T) {
	defer func(wait, after time.Duration) { maxShareWait, stalledAfter = wait, after }(maxShareWait, stalledAfter)
	n := newNodeWithShares(t)
	for nonce := range uint64(transfersInABlock) {
		n.send(transfer(aliceKey, nonce))
	}
	maxShareWait, stalledAfter = 50*time.Millisecond, 100*time.Millisecond
	n.until("a request has waited in vain", func() bool {
		n.send(transfer(aliceKey, uint64(n.count())))
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.shares.isStalled
	})
	maxShareWait = time.Hour
	last := transfer(aliceKey, uint64(n.count()))
	n.send(last)
	n.mine(last)
	n.until("shares count again", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return !n.shares.isStalled
	})
}

func TestDuringABatchOnlyAQuietNodeRelaysAtOnce(t *testing.T) {
	o, _ := Open(nil, Settings{Directory: t.TempDir()})
	o.shares.blockGas, o.parentAt = blockOf, time.Now().Add(-time.Minute)
	relayed := func(own float64) (nonces []uint64) {
		o.shares.before = gasByTip{0: {own, blockOf}}
		for nonce, e := range []entry{
			{arrived: o.parentAt.Add(-time.Second)},
			{arrived: o.parentAt.Add(time.Second)},
			{arrived: o.parentAt.Add(time.Second), record: record{Accepted: 1}},
		} {
			e.Hash, e.Nonce, e.isPooled = common.Hash{byte(nonce)}, uint64(nonce), true
			o.entries[e.Hash] = &e
		}
		chosen, relaysAll := o.chooseLate(relayQuery{After: "block", Limit: 9})
		for _, r := range chosen {
			nonces = append(nonces, r.Nonce)
		}
		if relaysAll {
			t.Error("the whole batch would be relayed")
		}
		return nonces
	}
	if quiet, busy := relayed(1), relayed(blockOf); !slices.Equal(quiet, []uint64{0, 2}) || !slices.Equal(busy, []uint64{0}) {
		t.Error(quiet, busy)
	}
}

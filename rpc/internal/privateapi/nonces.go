package privateapi

import (
	"sync"

	"github.com/ethereum/go-ethereum/common"
)

// turns gives the private transactions of an account their nonces. The nonce is part of the payload, which takes a while to
// reach the parties; so several payloads are on their way at once, and only the markers wait for each other.
type turns struct {
	sync.Mutex
	lines map[common.Address]*line
}

// line holds the turns of an account that have not ended.
type line struct {
	last  *turn
	count uint64
	nonce uint64 // of the first turn
}

// turn is the place of a transaction among those that its account is sending.
type turn struct {
	before *turn
	nonce  uint64 // as expected when the turn began: right if all transactions before it are sent
	next   uint64 // the account's next nonce, as far as known; final when the turn has ended
	ended  chan struct{}
}

// begin takes the next turn of an account. `ask` gives the account's nonce where no other transaction is on its way.
func (t *turns) begin(account common.Address, ask func() (uint64, error)) (*turn, error) {
	t.Lock()
	defer t.Unlock()
	waiting := t.lines[account]
	if waiting == nil {
		nonce, err := ask()
		if err != nil {
			return nil, err
		}
		if t.lines == nil {
			t.lines = map[common.Address]*line{}
		}
		waiting = &line{nonce: nonce}
		t.lines[account] = waiting
	}
	nonce := waiting.nonce + waiting.count
	waiting.last = &turn{before: waiting.last, nonce: nonce, next: nonce, ended: make(chan struct{})}
	waiting.count++
	return waiting.last, nil
}

// wait returns the account's nonce once the transactions before this one are sent or have failed.
func (t *turn) wait() uint64 {
	if t.before != nil {
		<-t.before.ended
		t.next = t.before.next
		t.before = nil // or all turns of a busy account would stay in memory
	}
	return t.next
}

// end gives the turn to the next transaction.
func (t *turns) end(account common.Address, taken *turn) {
	taken.wait()
	t.Lock()
	defer t.Unlock()
	close(taken.ended)
	waiting := t.lines[account]
	waiting.nonce = taken.next
	if waiting.count--; waiting.count == 0 {
		delete(t.lines, account)
	}
}

package overload

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// pool is a guarded geth for 16 pending and 8 queued transactions.
type pool struct {
	*Guard
	fake            *rpctest.FakeGeth
	pending, queued atomic.Int64
}

func newPool(t *testing.T, freeGas bool) *pool {
	p := &pool{fake: rpctest.StartGeth(t)}
	p.fake.Results = func(string, string) string {
		return fmt.Sprintf(`"result":{"pending":"%#x","queued":"%#x"}`, p.pending.Load(), p.queued.Load())
	}
	p.Guard = NewGuard(geth.NewClient(p.fake.Path), Limits{16, 8}, freeGas)
	p.maxWait = 10 * time.Millisecond
	return p
}

func (p *pool) expect(t *testing.T, hasGap bool, want error) {
	t.Helper()
	if got := p.Reserve(t.Context(), func() bool { return hasGap }); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestFullPoolRefuses(t *testing.T) {
	p := newPool(t, true)
	p.pending.Store(14)
	p.expect(t, false, ErrFull)
}

func TestTransactionWaitsForRoom(t *testing.T) {
	p := newPool(t, true)
	p.maxWait = time.Minute
	p.pending.Store(14)
	go func() {
		for len(p.fake.Requests()) < 2 {
			time.Sleep(time.Millisecond)
		}
		p.pending.Store(0)
	}()
	if p.expect(t, false, nil); len(p.fake.Requests()) < 3 {
		t.Error(p.fake.Methods())
	}
}

func TestFullQueueRefusesOnlyTransactionsWithAGap(t *testing.T) {
	p := newPool(t, true)
	for range 7 {
		p.expect(t, true, nil)
		p.queued.Add(1)
		p.Release(1)
	}
	p.expect(t, true, errGap)
	p.expect(t, false, nil)
}

func TestGethDecidesByPriceWhereGasIsNotFree(t *testing.T) {
	p := newPool(t, false)
	p.pending.Store(16)
	p.expect(t, false, nil)
	if err := Explain(jsonrpc.Errorf(jsonrpc.CodeServer, "transaction underpriced")); !strings.Contains(err.Error(), "retry later") {
		t.Error(err)
	}
}

// A private transaction takes a while from its reservation to geth, as its payload is delivered first.
func TestReservationLastsUntilItIsReleased(t *testing.T) {
	p := newPool(t, true)
	for range 14 {
		p.expect(t, false, nil)
	}
	time.Sleep(pollInterval)
	if p.IsFull(t.Context()); p.reserve(false) {
		t.Error("a new status ended the reservations")
	}
	p.Release(1)
	p.expect(t, false, nil)
}

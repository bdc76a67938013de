package overload

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// newResender returns a resender for the pool, with a queue of that size, and accepted transactions with these nonces.
func (p *pool) newResender(queued int64, nonces ...uint64) (*resender, []*keptTx) {
	p.queued.Store(queued)
	var kept []*keptTx
	for _, nonce := range nonces {
		kept = append(kept, &keptTx{raw: transfer(nonce).FirstParam().Str, acceptedAt: time.Now()})
	}
	return &resender{geth: p.guard.geth, queueStatus: p.guard.queueStatus}, kept
}

func (p *pool) expectSent(t *testing.T, nonces ...uint64) {
	t.Helper()
	var want []string
	for _, nonce := range nonces {
		want = append(want, string(transfer(nonce).Params))
	}
	if got := p.fake.ParamsOf("eth_sendRawTransaction"); !slices.Equal(got, want) {
		t.Errorf("geth got %v, want the nonces %v", got, nonces)
	}
}

func TestFullQueueResendsOnlyTransactionsThatCanRun(t *testing.T) {
	p := newPool(t, true)
	r, kept := p.newResender(8, 4, 6, 5, 8)
	if kept = r.check(kept); len(kept) != 3 {
		t.Errorf("%d transactions are kept, want all but the pending one", len(kept))
	}
	p.expectSent(t, 5, 6)
}

func TestResendingStopsAtARefusal(t *testing.T) {
	p := newPool(t, true)
	p.onSend = func() string { return `"error":{"code":-32000,"message":"transaction underpriced"}` }
	r, kept := p.newResender(8, 5, 6)
	if kept = r.check(kept); len(kept) != 2 {
		t.Errorf("%d transactions are kept, want both", len(kept))
	}
	p.expectSent(t, 5)
}

func TestTransactionsAreWatchedUntilTheQueueIsEmpty(t *testing.T) {
	for queued, want := range map[int64]int{0: 0, 1: 2} {
		p := newPool(t, true)
		r, kept := p.newResender(queued, 5, 7)
		if kept = r.check(kept); len(kept) != want {
			t.Errorf("queue of %d: %d transactions are kept, want %d", queued, len(kept), want)
		}
		if methods := p.fake.Methods(); methods != "txpool_status" {
			t.Error(methods)
		}
	}
}

func TestTransactionsAtRiskAreKeptLonger(t *testing.T) {
	ago := func(age time.Duration) time.Time { return time.Now().Add(-age - time.Second) }
	atRisk, recent := &keptTx{acceptedAt: ago(watchFor), atRisk: true}, &keptTx{acceptedAt: ago(0)}
	kept := withinLimits([]*keptTx{{acceptedAt: ago(resendFor), atRisk: true}, {acceptedAt: ago(watchFor)}, atRisk, recent})
	if !slices.Equal(kept, []*keptTx{atRisk, recent}) {
		t.Error(kept)
	}
}

func TestOldestTransactionsAreForgottenAboveTheSizeLimit(t *testing.T) {
	half := strings.Repeat("0", maxKeptBytes/2)
	all := []*keptTx{{raw: half, acceptedAt: time.Now()}, {raw: half, acceptedAt: time.Now()}, {raw: half, acceptedAt: time.Now()}}
	if kept := withinLimits(slices.Clone(all)); !slices.Equal(kept, all[1:]) {
		t.Errorf("%d transactions are kept, want the last two", len(kept))
	}
}

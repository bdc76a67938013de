package overload

import (
	"fmt"
	"math/big"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// pool is a guarded geth for 16 pending and 8 queued transactions, in which every account's next nonce is 5.
type pool struct {
	fake            *rpctest.FakeGeth
	guard           *Guard
	table           *methods.Table
	pending, queued atomic.Int64
	onSend          func() string
}

func newPool(t *testing.T, freeGas bool) *pool {
	p := &pool{fake: rpctest.StartGeth(t), onSend: func() string { return `"result":"0xabc"` }}
	p.fake.Results = func(method, _ string) string {
		switch method {
		case "txpool_status":
			return fmt.Sprintf(`"result":{"pending":"%#x","queued":"%#x"}`, p.pending.Load(), p.queued.Load())
		case "eth_getTransactionCount":
			return `"result":"0x5"`
		}
		return p.onSend()
	}
	client := geth.NewClient(p.fake.Path)
	p.table, p.guard = methods.NewTable(client, freeGas), NewGuard(client, Limits{16, 8}, freeGas)
	p.guard.maxWait = 10 * time.Millisecond
	p.guard.Register(p.table)
	return p
}

func transfer(nonce uint64) *jsonrpc.Request {
	key, _ := crypto.ToECDSA(append(make([]byte, 31), 1))
	tx := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(1337)), &types.LegacyTx{Nonce: nonce, Gas: 21000})
	raw, _ := tx.MarshalBinary()
	req, _ := jsonrpc.NewRequest("eth_sendRawTransaction", fmt.Sprintf("%#x", raw))
	return req
}

func (p *pool) expect(t *testing.T, nonce uint64, want string) {
	t.Helper()
	if got := string(p.table.Answer(t.Context(), transfer(nonce), []string{"eth"})); !strings.Contains(got, want) {
		t.Errorf("nonce %d: got %s, want %s", nonce, got, want)
	}
}

func TestFullPoolRefusesAndSendsNothing(t *testing.T) {
	p := newPool(t, true)
	p.pending.Store(14)
	p.expect(t, 5, `"code":-32005,"message":"txpool is full: the node is overloaded; nothing was sent, retry later"`)
	if sent := p.fake.ParamsOf("eth_sendRawTransaction"); len(sent) != 0 {
		t.Error(sent)
	}
}

func TestTransactionWaitsForRoom(t *testing.T) {
	p := newPool(t, true)
	p.guard.maxWait = time.Minute
	p.pending.Store(14)
	go func() {
		for len(p.fake.ParamsOf("txpool_status")) < 2 {
			time.Sleep(time.Millisecond)
		}
		p.pending.Store(0)
	}()
	p.expect(t, 5, "0xabc")
	if methods := p.fake.Methods(); !strings.HasPrefix(methods, "txpool_status txpool_status") {
		t.Error(methods)
	}
}

func TestFullQueueRefusesOnlyTransactionsWithAGap(t *testing.T) {
	p := newPool(t, true)
	p.onSend = func() string { p.queued.Add(1); return `"result":"0xabc"` }
	for nonce := range uint64(7) {
		p.expect(t, 10+nonce, "0xabc")
	}
	p.expect(t, 20, "wait for an earlier nonce; nothing was sent")
	p.expect(t, 5, "0xabc")
}

func TestGethDecidesByPriceWhereGasIsNotFree(t *testing.T) {
	p := newPool(t, false)
	p.pending.Store(16)
	p.expect(t, 5, "0xabc")
	p.onSend = func() string { return `"error":{"code":-32000,"message":"transaction underpriced"}` }
	p.expect(t, 5, "transaction underpriced: the txpool is full; nothing was sent, retry later")
}

func TestBatchDoesNotOverfillThePool(t *testing.T) {
	p := newPool(t, true)
	p.onSend = func() string { p.pending.Add(1); return `"result":"0xabc"` }
	var batch []*jsonrpc.Request
	for range 40 {
		batch = append(batch, transfer(5))
	}
	response := string(p.table.AnswerBatch(t.Context(), batch, []string{"eth"}, methods.BatchLimits{}))
	if taken, refused := strings.Count(response, "0xabc"), strings.Count(response, "-32005"); taken != 14 || refused != 26 {
		t.Errorf("%d taken and %d refused, want 14 and 26", taken, refused)
	}
}

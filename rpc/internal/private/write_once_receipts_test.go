package private

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/subscription"
	"quorumkit.invalid/rpc/internal/tm"
)

// Write once: a hash has one receipt, however it is asked for. See also testdata/write_once/receipts.

// The application has sent a creation from /storeraw at A, and waits for it with eth_sendRawTransactionSync at B.
func TestSyncRetryOfAStoredCreationHasThePrivateReceipt(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	code := storedBox()
	tx := c.stored("A", nil, code)
	c.must(a.DeliverStored(t.Context(), tx, &wire.Transaction{Data: code}, "", ab))
	raw, _ := tx.MarshalBinary()
	port, replies := c.patientPortOf(b), make(chan reply, 1)
	go func() { replies <- port.atOnce().ask("eth_sendRawTransactionSync", `["%#x"]`, raw) }()
	c.until("the pool has the transaction", func() bool {
		found, _, _ := c.chain.Client().TransactionByHash(t.Context(), tx.Hash())
		return found != nil || len(replies) > 0
	})
	c.commit(c.all()...)
	(<-replies).want("status", "0x1")
	port.receipt(tx.Hash()).want("status", "0x1")
}

// Under Amsterdam a transfer has a log, so a transaction from /storeraw with a value looks like a call of public code.
func TestStoredCallWithAValueHasOneReceipt(t *testing.T) {
	t.Parallel()
	c := newConsortium(newForkingNetwork(t, new(uint64), wire.LatestVersion, abd...), 0)
	_, contract := c.private(c.nodes["A"], 0, nil, reverting, "D")
	c.commit(c.all()...)
	c.wantFailureEverywhere(c.withWei(2, c.stored("D", &contract, write(0, 4))))
}

// Under Amsterdam, an authorization can use up the gas of the public transaction, whose private one has enough.
func TestStoredCallThatFailsInPublicHasOneReceipt(t *testing.T) {
	t.Parallel()
	c := newConsortium(newForkingNetwork(t, new(uint64), wire.LatestVersion, abd...), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 1, "D")
	c.commit(c.all()...)
	plain := c.stored("D", &contract, write(0, 4))
	key, _ := crypto.GenerateKey()
	authorization, _ := types.SignSetCode(key, types.SetCodeAuthorization{Address: common.Address{9}})
	c.wantFailureEverywhere(types.MustSignNewTx(c.keys[2], types.LatestSigner(c.config), &types.SetCodeTx{
		ChainID: uint256.MustFromBig(plain.ChainId()), Nonce: plain.Nonce(), To: contract, Data: plain.Data(), Gas: 90_000,
		GasFeeCap: uint256.MustFromBig(plain.GasFeeCap()), GasTipCap: uint256.MustFromBig(plain.GasTipCap()), AuthList: []types.SetCodeAuthorization{authorization},
	}))
	c.wantValue(contract, 0, 1, a, c.nodes["D"])
}

// D chooses a stored creation whose hash is valid public creation code. The private creation then collides.
func TestStoredCreationThatSucceedsInPublicHasOneCode(t *testing.T) {
	t.Parallel()
	for kind, variant := range map[string]func(existing []common.Address, i uint64) []byte{
		"contract": func(_ []common.Address, i uint64) []byte { return slices.Concat(box, word(i)) },
		"proposal": func(existing []common.Address, i uint64) []byte {
			p := wire.Proposal{Contracts: existing, Before: abd, Leave: []wire.Departure{{Party: "B"}}, IsTagged: true}
			p.Initiator = common.BytesToAddress(word(i)) // only varies the hash
			return p.Encode()
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			code := variant(c.contracts[1:2], 0)
			for i := uint64(1); tm.StoredHash(code, storedSecret, "D")[0] != byte(vm.STOP); i++ {
				code = variant(c.contracts[1:2], i)
			}
			contract, tx := c.nextCreation(2), c.stored("D", nil, code)
			c.withholding("D", []string{"A"}, func() { c.must(d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: code}, "", abd)) })
			c.publish(tx)
			block := c.commit(c.all()...)
			c.portOf(a).ask("eth_getCode", `["%v","%#x"]`, contract, block).want("", "0x")
			c.deliver("D", "A")
			c.untilFree(a)
			c.portOf(a).ask("eth_getCode", `["%v","%#x"]`, contract, block).want("", "0x")
		})
	}
}

// wantFailureEverywhere has D announce a write from /storeraw to A. It must show as failed by its hash, and in the receipts of its block.
func (c *consortium) wantFailureEverywhere(tx *types.Transaction) {
	c.Helper()
	c.must(c.nodes["D"].DeliverStored(c.Context(), tx, &wire.Transaction{Data: write(0, 4)}, "", ad))
	c.publish(tx)
	block, port := c.commit(c.all()...), c.portOf(c.nodes["A"])
	port.receipt(tx.Hash()).want("status", "0x0")
	port.at(c.groupAt(port.x, ad).Path()).ask("eth_getBlockReceipts", `["%#x"]`, block).want(statusInList(tx.Hash()), "0x0")
}

// The creation before a call fails, so the call finds no contract, and fails without running.
func TestTraceOfABlockShowsACallThatHasNotRun(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	_, contract := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, "B")
	call, _ := c.force(a, 0, wire.Transaction{To: &contract, Data: []byte{1}, Parties: ab})
	block := c.commit(c.all()...)
	// The test's geth has no tracer, so its receipts stand in for the markers' traces.
	client := c.gethReplacing(`"debug_traceBlockByNumber"`, `"eth_getBlockReceipts"`, ",null]", "]")
	port := c.portWith(a, PortOptions{Geth: client}).at(c.groupAt(a, ab).Path())
	port.receipt(call).want("status", "0x0")
	port.ask("debug_traceBlockByNumber", `["%#x"]`, block).want(fmt.Sprintf(`#(txHash=="%v").result.failed`, call), "true")
}

// subscribeAt returns the events of a subscription.
func (n *network) subscribeAt(p port, params string) chan gjson.Result {
	n.Helper()
	events := make(chan gjson.Result, 100)
	set := subscription.NewSet(n.Context(), func(message []byte) error {
		events <- gjson.GetBytes(message, "params.result")
		return nil
	}, func(error) {})
	ctx, responded := set.NewContext()
	defer responded()
	p.request(ctx, "eth_subscribe", params).result()
	return events
}

// The marker of a call that reverts has a successful public receipt.
func TestSubscribedReceiptsAreThoseOfRequests(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, broken := c.private(a, 0, nil, reverting, "B")
	_, events := c.private(a, 0, nil, logging, "B")
	c.commit(c.all()...)
	port, streams := c.patientPortOf(a), map[string]chan gjson.Result{}
	for _, path := range []string{"/", "/ordered", c.groupAt(a, ab).Path()} {
		streams[path] = c.subscribeAt(port.at(path), `["transactionReceipts",{}]`)
	}
	c.private(a, 0, &broken, []byte{1}, "B")
	c.private(a, 0, &events, []byte{1}, "B")
	block := c.commit(c.all()...)
	for path, stream := range streams {
		var event gjson.Result
		for event.Get("0.blockNumber").Str != hexutil.EncodeUint64(block) {
			select {
			case event = <-stream:
			case <-time.After(rpctest.Patience):
				t.Fatal("no event at", path)
			}
		}
		const fields = "#.[status,logs.#.logIndex]"
		c.wantText(event.Get("#.status").Raw, `["0x0","0x1"]`)
		port.at(path).ask("eth_getBlockReceipts", `["%#x"]`, block).want(fields, event.Get(fields).Raw)
	}
}

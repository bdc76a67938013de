package outbox

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/eth/ethconfig"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

func (n *testNode) refuses(nonce uint64, want error) {
	n.Helper()
	if _, err := n.Send(n.Context(), &Draft{Signed: transfer(aliceKey, nonce)}); err != want {
		n.Errorf("got %v, want %v", err, want)
	}
}

// This test changes maxFullWait, so it cannot run in parallel.
func TestFullPoolRefusesUnlessGethCanDecideByPrice(t *testing.T) {
	defer func(usual time.Duration) { maxFullWait = usual }(maxFullWait)
	maxFullWait = 10 * time.Millisecond
	n := newNode(t, Settings{Pool: Limits{Pending: 8}, FreeGas: true})
	for nonce := range uint64(6) {
		n.send(transfer(aliceKey, nonce))
	}
	n.until("a peer's transaction counts", func() bool { // the subscription may not have begun
		n.callGeth("eth_sendRawTransaction", rawOf(transfer(bobKey, 0)))
		time.Sleep(20 * time.Millisecond)
		return n.count() == 7 || n.callGeth("debug_clearTxpool") != nil
	})
	n.refuses(6, errFull)
	restart := func() {
		n.restart()
		n.until("the stored transactions count again", func() bool {
			return n.snapshot(func(e *entry) bool { return e.mayBeIncluded }) == nil
		})
	}
	restart()
	n.refuses(6, errFull)
	n.settings.FreeGas = false
	restart()
	n.send(transfer(aliceKey, 6))
	if err := explainFull(jsonrpc.Errorf(jsonrpc.CodeServer, "transaction underpriced")); !strings.Contains(err.Error(), "retry later") {
		t.Error(err)
	}
}

func TestIncludedTransactionsTakeNoRoomBeforeTheFirstReview(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{Pool: Limits{Pending: 8}, FreeGas: true})
	waiting := transfer(bobKey, 1) // an idle outbox would tidy its file by itself
	n.send(waiting)
	for nonce := range uint64(7) {
		n.send(transfer(aliceKey, nonce))
		n.mine(transfer(aliceKey, nonce))
	}
	n.until("only one transaction is left", func() bool { return n.count() == 1 })
	n.stop()
	box, err := Open(n.client, n.settings)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := box.Send(t.Context(), &Draft{Signed: transfer(aliceKey, 7)}); err != nil || !box.Has(waiting.Hash()) {
		t.Error(err, box.count())
	}
}

func TestTransactionWaitsForRoomThatOnlyGethLacks(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{FreeGas: true}, func(eth *ethconfig.Config) { eth.TxPool.GlobalSlots, eth.TxPool.GlobalQueue = 1, 1 })
	n.send(transfer(bobKey, 0))
	n.send(transfer(bobKey, 1))
	sent := make(chan error)
	go func() {
		_, err := n.Send(t.Context(), &Draft{Signed: transfer(aliceKey, 0)})
		sent <- err
	}()
	n.until("geth has refused it", func() bool { return n.retrying.Load() == 1 })
	n.mine(transfer(bobKey, 1))
	if err := <-sent; err != nil {
		t.Error(err)
	}
}

func TestFullQueueRefusesOnlyTransactionsWithAGap(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{Pool: Limits{Pending: 16, Queued: 8}, FreeGas: true})
	for nonce := range uint64(7) {
		n.send(transfer(aliceKey, nonce+1))
	}
	n.refuses(8, errGap)
	n.send(transfer(aliceKey, 0))
	n.mine(transfer(aliceKey, 7))
	n.send(transfer(aliceKey, 9))
	n.send(transfer(aliceKey, 8))
	n.mine(transfer(aliceKey, 9))
	n.until("an empty outbox", func() bool { return n.count() == 0 })
	if n.stop(); n.bytes != 0 || n.queued != 0 || n.waiting != 0 || n.reserved != 0 {
		t.Error(n.bytes, n.queued, n.waiting, n.reserved)
	}
}

// A private transaction takes a while from its reservation to geth, as its payload is delivered first.
func TestRoomIsReservedWhileAPayloadIsDelivered(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{Pool: Limits{Pending: 1}, FreeGas: true})
	n.Send(t.Context(), &Draft{Signed: transfer(aliceKey, 0), Deliver: func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 2*roomInterval)
		defer cancel()
		if _, err := n.Send(ctx, &Draft{Signed: transfer(bobKey, 0)}); err == nil {
			t.Error("the room was taken twice")
		}
		return errors.New("a party is away")
	}})
	n.send(transfer(bobKey, 0))
}

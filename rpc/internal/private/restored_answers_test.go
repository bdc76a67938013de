package private

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// giveBack gives a restored node those of its lost payloads that a function selects.
func (c *consortium) giveBack(party string, selects func(*wire.Transaction) bool) {
	c.edit(party, func(m *fakeManager) {
		for hash, payload := range c.everHad[party] {
			if t := wire.Decode(payload.Payload); t != nil && m.payloads[hash] == nil && selects(t) {
				m.take([]byte(hash), payload)
			}
		}
	})
	c.untilRead(party)
}

// C has joined a contract, and is restored. It gets all payloads back but that of the proposal's transaction.
func TestNewPartyShowsNoEmptyPast(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abc...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 42, "B")
	block := c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	requests := map[string]string{
		"eth_getStorageAt": fmt.Sprintf(`["%v","0x0","0x%x"]`, contract, block),
		"eth_getCode":      fmt.Sprintf(`["%v","0x%x"]`, contract, block),
		"eth_call":         fmt.Sprintf(`[{"to":"%v","data":"0x%x"},"0x%x"]`, contract, word(0), block),
	}
	for method, params := range requests {
		if answer := c.lenientPort(c.nodes["C"])(method, params); answer.Get("error.data.reason").Str != "no_history" {
			t.Fatal("the scene is wrong:", answer.Raw)
		}
	}
	x := c.restore("C")
	c.commit(x)
	c.giveBack("C", func(t *wire.Transaction) bool { return wire.DecodeProposal(t.Data, nil) == nil })
	c.until("C has the contract", func() bool { return x.IsPrivate(contract) })
	for method, params := range requests {
		atA, atC := c.lenientPort(a)(method, params).Get("result"), c.lenientPort(x)(method, params).Get("result")
		if atC.Exists() && atC.Raw != atA.Raw {
			t.Errorf("%s at block %d is %s at A, and %s at C", method, block, atA.Raw, atC.Raw)
		}
	}
}

// differingLatePayload has A serve a block, lose one of its payloads, and get a damaged copy, which the guard has to catch. It
// returns when A's store has the block's new results. The block has many writes, so that the guard takes some milliseconds.
func differingLatePayload(t *testing.T) (c *consortium, port Port, tx common.Hash, served string) {
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	var filling []byte
	for slot := range 120 {
		filling = append(filling, byte(vm.PUSH1), 1, byte(vm.PUSH1), byte(slot), byte(vm.SSTORE))
	}
	for range 10 {
		c.private(a, 0, nil, filling, "B")
	}
	tx = c.set(a, 0, contract, 7, 42, "B")
	block := c.commit(c.all()...)
	served = firstTopic(c.lenientPort(a), tx)

	var name string
	var damaged tm.Payload
	c.stops["A"]()
	c.stops["B"]()
	c.edit("A", func(m *fakeManager) {
		for hash, payload := range m.payloads {
			if t := wire.Decode(payload.Payload); t != nil && slices.Equal(t.Data, write(7, 42)) {
				name, damaged, t.Data = hash, *payload, write(8, 42)
				damaged.Payload, _ = t.Encode()
			}
		}
		delete(m.payloads, name)
		clear(m.digests)
		m.digests, m.isCutOff = nil, true
	})
	a = c.rebuild("A")
	c.commit(a)
	port = c.lenientPort(a)
	if now := firstTopic(port, tx); served == "" || now != "" || len(a.CurrentHolds()) != 1 {
		t.Fatal("the scene is wrong:", served, now)
	}
	c.commit(a)
	time.Sleep(100 * time.Millisecond)
	c.edit("A", func(m *fakeManager) { m.take([]byte(name), &damaged) })
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); {
		if a.hasStoredMarker(tx, block) {
			return c, port, tx, served
		}
	}
	t.Fatal("the payload has not run")
	return
}

func firstTopic(port Port, tx common.Hash) string {
	return port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx)).Get("result.logs.0.topics.0").Str
}

func TestGuardComesBeforeALateResult(t *testing.T) {
	t.Parallel()
	t.Run("undisturbed", func(t *testing.T) {
		c, port, tx, _ := differingLatePayload(t)
		a := c.nodes["A"]
		c.until("the guard has stopped the group", func() bool { return len(a.Status().Incidents) > 0 && len(a.CurrentHolds()) == 0 })
		if now := firstTopic(port, tx); now != "" {
			t.Error(now)
		}
	})
	t.Run("request", func(t *testing.T) {
		_, port, tx, served := differingLatePayload(t)
		if now := firstTopic(port, tx); now != "" && now != served {
			t.Errorf("the receipt had the topic %s, and has %s", served, now)
		}
	})
	t.Run("kill", func(t *testing.T) {
		c, _, tx, served := differingLatePayload(t)
		a, image := c.nodes["A"], filepath.Join(t.TempDir(), "private")
		_, release := a.Inspect() // keeps the executor from going on, while the files are copied as a kill would leave them
		copyErr := a.copyOpenStores(image)
		release()
		if _, err := os.Stat(image); err != nil || copyErr != nil {
			t.Fatal(err, copyErr)
		}
		c.stops["A"]()
		c.startWith("A", image)
		a = c.nodes["A"]
		c.commit(a)
		c.commit(a)
		if now := firstTopic(c.lenientPort(a), tx); now != "" && now != served {
			t.Errorf("the receipt had the topic %s, and has %s; incidents: %v", served, now, a.Status().Incidents)
		}
	})
}

// A change has brought the group of A and B another chain id. A is restored, and lacks a transaction that was signed for the old one.
func TestOldURLDoesNotDenyATransactionInAPause(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	_, own := c.private(a, 0, nil, box)
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	c.relay(c.nodes["B"], raw, ab)
	c.commit(c.all()...)
	request, keeps := adding("B", own), true
	request.KeepChainID = &keeps
	c.change(c.nodes, "A", request)
	c.commit(c.all()...)
	newPath := c.groupAt(a, ab).Path()
	if before := c.receiptText("A", g.Path(), hash); !strings.HasPrefix(before, "0x1 ") || newPath == g.Path() {
		t.Fatal("the scene is wrong:", before)
	}
	a = c.restore("A")
	c.commit(a)
	c.giveBack("A", func(t *wire.Transaction) bool { return t.Signed == nil })
	c.until("the change has run", func() bool { return c.groupAt(a, ab).Path() == newPath })
	if now := c.receiptText("A", newPath, hash); !strings.Contains(now, "held") {
		t.Fatal("the scene is wrong:", now)
	}
	port := OpenPort(t, a, c.geth, g.Path())
	for _, method := range []string{"eth_getTransactionReceipt", "quorumkit_transactionStatus"} {
		if now := port(method, fmt.Sprintf(`["%v"]`, hash)); !now.Get("error").Exists() {
			t.Errorf("the hash had status 1 at the URL for which it was signed, and %s there is now %s", method, now.Get("result").Raw)
		}
	}
}

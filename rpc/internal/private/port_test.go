package private

import (
	"crypto/sha512"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// These tests ask the JSON-RPC port, where a hash has one receipt for good.

// A Port answers JSON-RPC requests at a node's plain URL.
type Port func(method, params string) gjson.Result

// OpenPort is set by gate_test.go, as this package cannot import privateapi.
var OpenPort func(t *testing.T, x *Node, geth string) Port

func (n *network) portOf(x *Node) Port { return OpenPort(n.T, x, n.geth) }

// statusAt returns the status of a receipt, or "" if the port refuses.
func (n *network) statusAt(port Port, tx common.Hash) string {
	n.Helper()
	var answer gjson.Result
	n.until("the port has a receipt or refuses", func() bool {
		answer = port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx))
		return answer.Get("result.status").Exists() || answer.Get("error.data.reason").Exists()
	})
	return answer.Get("result.status").Str
}

func (n *network) wantOneStatus(what string, statuses ...string) {
	n.Helper()
	if given := slices.DeleteFunc(slices.Clone(statuses), func(s string) bool { return s == "" }); len(slices.Compact(given)) > 1 {
		n.Errorf("one hash, several receipts (%s): %q", what, statuses)
	}
}

// A call without an announcement fails, but only on a node that has the contract.
func TestUnannouncedCallHasOneReceipt(t *testing.T) {
	t.Parallel()
	t.Run("the creation is withheld", func(t *testing.T) {
		t.Parallel()
		c, a, b, d := finalBoxes(t)
		var contract common.Address
		c.withholding("D", []string{"A"}, func() { _, contract = c.private(d, 0, nil, box, "A", "B") })
		c.commit(c.all()...)
		tx := c.stored("D", &contract, write(0, 4))
		c.publish(tx)
		c.commit(c.all()...)
		port := c.portOf(a)
		first, atB := c.statusAt(port, tx.Hash()), c.statusAt(c.portOf(b), tx.Hash())
		c.deliver("D", "A")
		c.untilFree(a)
		c.wantOneStatus("the failure, A, B, A later", "0x0", first, atB, c.statusAt(port, tx.Hash()))
	})
	t.Run("the node has lost its payloads", func(t *testing.T) {
		t.Parallel()
		c, _, b, _ := finalBoxes(t)
		tx := c.stored("A", &c.contracts[2], write(0, 4))
		c.publish(tx)
		c.commit(c.all()...)
		first := c.statusAt(c.portOf(b), tx.Hash())
		b = c.restore("B")
		c.commit(b)
		c.wantOneStatus("the failure, B, B while it recovers", "0x0", first, c.statusAt(c.portOf(b), tx.Hash()))
	})
}

func TestAnnouncementHidesNoFailureOfAPublicContract(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	contract, data := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)]), write(0, 4)
	c.public(1, nil, creationOf(vm.INVALID))
	c.commit(c.all()...)
	tx := c.stored("D", &contract, data)
	if err := c.nodes["D"].DeliverStored(c.Context(), tx, &wire.Transaction{Data: data, Message: true}, "", ad); err != nil {
		t.Fatal(err)
	}
	c.publish(tx)
	c.commit(c.all()...)
	port := c.portOf(a)
	first := c.statusAt(port, tx.Hash())
	port("eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract))
	c.wantOneStatus("the public result, A, A after eth_getCode", "0x0", first, c.statusAt(port, tx.Hash()))
}

// Any member can hand A's manager an unsigned payload as A's own.
func TestForgedOwnPayloadChangesNoReceiptInANewNetwork(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	c.awaitTagsOnly(a)
	hash := sha512.Sum512([]byte("bare"))
	tx := c.public(1, &wire.MarkerAddress, hash[:]).Hash()
	c.commit(c.all()...)
	port := c.portOf(a)
	first := c.statusAt(port, tx)
	c.edit("A", func(m *fakeManager) { m.take(hash[:], &tm.Payload{Payload: []byte("bare"), Sender: "A"}) })
	c.untilFree(a)
	c.wantOneStatus("A, A later", first, c.statusAt(port, tx))
}

// The application has sent a creation from /storeraw at A, and waits for it with eth_sendRawTransactionSync at B.
func TestSyncRetryOfAStoredCreationHasThePrivateReceipt(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	code := slices.Clone(box)
	for tm.StoredHash(code, storedSecret, "A")[0] < 0x80 { // as the real manager ensures
		code = append(code, 0)
	}
	tx := c.stored("A", nil, code)
	if err := a.DeliverStored(t.Context(), tx, &wire.Transaction{Data: code}, "", ab); err != nil {
		t.Fatal(err)
	}
	raw, _ := tx.MarshalBinary()
	port, answers := c.portOf(b), make(chan gjson.Result, 1)
	go func() { answers <- port("eth_sendRawTransactionSync", fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw))) }()
	for len(answers) == 0 {
		time.Sleep(200 * time.Millisecond)
		c.commit(c.all()...)
	}
	answer := <-answers
	if !answer.Get("result.status").Exists() {
		t.Fatal("refused:", answer.Raw)
	}
	c.commit(c.all()...)
	c.wantOneStatus("the answer, the receipt", answer.Get("result.status").Str, c.statusAt(port, tx.Hash()))
}

func TestCallWithoutDataIsRefusedWhileTheNodeRecovers(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.set(a, 0, c.contracts[2], 0, 42, "B")
	c.commit(c.all()...)
	call := fmt.Sprintf(`[{"to":"%v"},"latest"]`, c.contracts[2])
	if before := c.portOf(b)("eth_call", call); !strings.HasSuffix(before.Get("result").Str, "2a") {
		t.Fatal("the scene is wrong:", before.Raw)
	}
	b = c.restore("B")
	c.commit(b)
	if answer := c.portOf(b)("eth_call", call); !answer.Get("error").Exists() {
		t.Error("the call has returned 42, and now returns", answer.Get("result"))
	}
}

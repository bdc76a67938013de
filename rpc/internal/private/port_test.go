package private

import (
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// These tests ask the JSON-RPC port, where a hash has one receipt for good.

// A Port answers JSON-RPC requests at a URL of a node.
type Port func(method, params string) gjson.Result

// OpenURLs is set by gate_test.go, as this package cannot import privateapi. Unless its ports wait, they refuse at once.
var OpenURLs func(t *testing.T, x *Node, geth string, waits bool) func(path string) Port

func OpenPort(t *testing.T, x *Node, geth, path string) Port { return OpenURLs(t, x, geth, true)(path) }

func (n *network) lenientPort(x *Node) Port { return OpenPort(n.T, x, n.geth, "/") }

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
		port := c.lenientPort(a)
		first, atB := c.statusAt(port, tx.Hash()), c.statusAt(c.lenientPort(b), tx.Hash())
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
		first := c.statusAt(c.lenientPort(b), tx.Hash())
		b = c.restore("B")
		c.commit(b)
		c.wantOneStatus("the failure, B, B while it recovers", "0x0", first, c.statusAt(c.lenientPort(b), tx.Hash()))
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
	port := c.lenientPort(a)
	first := c.statusAt(port, tx.Hash())
	port("eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract))
	c.wantOneStatus("the public result, A, A after eth_getCode", "0x0", first, c.statusAt(port, tx.Hash()))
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
	port, answers := c.lenientPort(b), make(chan gjson.Result, 1)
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
	if before := c.lenientPort(b)("eth_call", call); !strings.HasSuffix(before.Get("result").Str, "2a") {
		t.Fatal("the scene is wrong:", before.Raw)
	}
	b = c.restore("B")
	c.commit(b)
	if answer := c.lenientPort(b)("eth_call", call); !answer.Get("error").Exists() {
		t.Error("the call has returned 42, and now returns", answer.Get("result"))
	}
}

// withWei returns a transaction of an account again, with a value of 1.
func (n *network) withWei(i int, tx *types.Transaction) *types.Transaction {
	return types.MustSignNewTx(n.keys[i], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: tx.ChainId(), Nonce: tx.Nonce(), To: tx.To(), Data: tx.Data(), Gas: tx.Gas(), GasFeeCap: tx.GasFeeCap(), GasTipCap: tx.GasTipCap(),
		Value: big.NewInt(1),
	})
}

// Any account sends 1 wei to the address of a private contract.
func TestEtherDoesNotOpenTheGate(t *testing.T) {
	t.Parallel()
	t.Run("call while the node recovers", func(t *testing.T) {
		t.Parallel()
		c, a, b, _ := finalBoxes(t)
		c.set(a, 0, c.contracts[2], 0, 42, "B")
		c.publish(c.withWei(3, c.sign(3, &c.contracts[2], nil)))
		c.commit(c.all()...)
		call, code := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"latest"]`, c.contracts[2]), fmt.Sprintf(`["%v","latest"]`, c.contracts[2])
		if before := c.lenientPort(b)("eth_call", call); !strings.HasSuffix(before.Get("result").Str, "2a") {
			t.Fatal("the scene is wrong:", before.Raw)
		}
		b = c.restore("B")
		c.commit(b)
		port := c.lenientPort(b)
		for method, params := range map[string]string{
			"eth_call": call, "eth_getCode": code, "eth_getStorageAt": fmt.Sprintf(`["%v","0x0","latest"]`, c.contracts[2]),
			"eth_getLogs": fmt.Sprintf(`[{"address":"%v","fromBlock":"0x1"}]`, c.contracts[2]),
		} {
			if answer := port(method, params); !answer.Get("error").Exists() {
				t.Error(method, "is not refused:", answer.Get("result").Raw)
			}
		}
	})
	t.Run("receipt while the creation is withheld", func(t *testing.T) {
		t.Parallel()
		c, a, b, d := finalBoxes(t)
		var contract common.Address
		c.withholding("D", []string{"A"}, func() { _, contract = c.private(d, 0, nil, box, "A", "B") })
		c.commit(c.all()...)
		c.publish(c.withWei(3, c.sign(3, &contract, nil)))
		tx := c.stored("D", &contract, write(0, 4))
		c.publish(tx)
		c.commit(c.all()...)
		port := c.lenientPort(a)
		first, atB := c.statusAt(port, tx.Hash()), c.statusAt(c.lenientPort(b), tx.Hash())
		c.deliver("D", "A")
		c.untilFree(a)
		c.wantOneStatus("A, B, A later", first, atB, c.statusAt(port, tx.Hash()))
	})
}

// A has filled a transaction while B ran version 1, and the application sends it when the group is final.
func TestLateMarkerOfVersion1FailsOnItsSendersNode(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	tx, _ := c.force(a, 1, wire.Transaction{Version: wire.Version1, To: &c.contracts[2], Data: write(0, 4), Parties: ab})
	c.commit(c.all()...)
	c.wantValue(c.contracts[2], 0, 0, a, b)
	if status := c.statusAt(c.lenientPort(a), tx); status != "0x0" {
		t.Error("the transaction has not run, and its sender's node shows the status", status)
	}
}

// Under Amsterdam a transfer has a log, so a transaction from /storeraw with a value looks like a call of public code.
func TestStoredCallWithAValueHasOneReceipt(t *testing.T) {
	t.Parallel()
	c := newConsortium(newForkingNetwork(t, new(uint64), abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, contract := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "D")
	c.commit(c.all()...)
	data := write(0, 4)
	tx := c.withWei(2, c.stored("D", &contract, data))
	if err := d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: data}, "", ad); err != nil {
		t.Fatal(err)
	}
	c.publish(tx)
	block := c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ad).Path())
	listed := c.listedStatus(group, block, tx.Hash())
	c.wantOneStatus("the failure, eth_getTransactionReceipt, the group's eth_getBlockReceipts", "0x0", c.statusAt(c.lenientPort(a), tx.Hash()), listed)
}

func (n *network) listedStatus(port Port, block uint64, tx common.Hash) string {
	answer := port("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block))
	status := answer.Get(fmt.Sprintf(`result.#(transactionHash=="%v").status`, tx)).Str
	if status == "" {
		n.Fatal("the scene is wrong:", answer.Raw)
	}
	return status
}

// Under Amsterdam, an authorization can use up the gas of the public transaction, whose private one has enough.
func TestStoredCallThatFailsInPublicHasOneReceipt(t *testing.T) {
	t.Parallel()
	c := newConsortium(newForkingNetwork(t, new(uint64), abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 1, "D")
	c.commit(c.all()...)
	data := write(0, 4)
	plain := c.stored("D", &contract, data)
	key, _ := crypto.GenerateKey()
	authorization, _ := types.SignSetCode(key, types.SetCodeAuthorization{Address: common.Address{9}})
	tx := types.MustSignNewTx(c.keys[2], types.LatestSigner(c.config), &types.SetCodeTx{
		ChainID: uint256.MustFromBig(plain.ChainId()), Nonce: plain.Nonce(), To: contract, Data: plain.Data(), Gas: 90_000,
		GasFeeCap: uint256.MustFromBig(plain.GasFeeCap()), GasTipCap: uint256.MustFromBig(plain.GasTipCap()), AuthList: []types.SetCodeAuthorization{authorization},
	})
	if err := d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: data}, "", ad); err != nil {
		t.Fatal(err)
	}
	c.publish(tx)
	block := c.commit(c.all()...)
	c.wantValue(contract, 0, 1, a, d)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ad).Path())
	c.wantOneStatus("the failure, eth_getTransactionReceipt, the group's eth_getBlockReceipts", "0x0", c.statusAt(c.lenientPort(a), tx.Hash()), c.listedStatus(group, block, tx.Hash()))
}

// The chain is shorter than before, as during `node repair NODE chain consensus`.
func TestSignedHashIsRefusedWhileTheChainIsRepaired(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	g, before := c.groupAt(a, ab), c.commit(c.all()...)
	signed, hash := c.signWith(g.ChainID, g.FirstNonce, &c.contracts[2], write(0, 4))
	marker := c.relay(a, signed, ab)
	c.commit(c.all()...)
	if status := c.statusAt(OpenPort(t, a, c.geth, g.Path()), hash); status != "0x1" {
		t.Fatal("the scene is wrong:", status)
	}
	for party, stop := range c.stops {
		if party != "A" {
			stop()
		}
	}
	header, _ := c.chain.Client().HeaderByNumber(t.Context(), new(big.Int).SetUint64(before))
	if err := c.chain.Fork(header.Hash()); err != nil {
		t.Fatal(err)
	}
	c.until("the pool has forgotten the marker", func() bool {
		c.chain.Rollback()
		tx, _, _ := c.chain.Client().TransactionByHash(t.Context(), marker)
		return tx == nil && a.Status().Head == before
	})
	port := OpenPort(t, a, c.geth, g.Path())
	if answer := port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, marker)); !answer.Get("error.data.reason").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	for _, method := range []string{"eth_getTransactionReceipt", "eth_getTransactionByHash"} {
		if answer := port(method, fmt.Sprintf(`["%v"]`, hash)); !answer.Get("error").Exists() {
			t.Error(method, "is refused for the marker's hash, and not for the signer's:", answer.Raw)
		}
	}
}

func TestAnnouncementOfAnotherAccountsTransferLeavesItsReceipt(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	to, data := c.account(3), write(0, 4)
	tx := c.withWei(2, c.stored("D", &to, data))
	if err := d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: data, Message: true}, "", ad); err != nil {
		t.Fatal(err)
	}
	c.publish(tx)
	c.commit(c.all()...)
	c.wantOneStatus("the public result, A", "0x1", c.statusAt(c.lenientPort(a), tx.Hash()))
}

// C has left a contract, and has become a party again. Its payloads are then restored from before its return.
func TestUnannouncedCallHasOneReceiptAtAPartyThatHasReturned(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abc...).upgrade(), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	c.edit("C", func(m *fakeManager) { c.backups["C"] = backup{payloads: maps.Clone(m.payloads)} })
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	tx := c.stored("A", &contract, write(0, 4))
	c.publish(tx)
	c.commit(c.all()...)
	atA, first := c.statusAt(c.lenientPort(a), tx.Hash()), c.statusAt(c.lenientPort(c.nodes["C"]), tx.Hash())
	if atA != "0x0" || first != "0x0" {
		t.Fatal("the scene is wrong:", atA, first)
	}
	restored := c.restore("C")
	c.commit(restored)
	c.wantOneStatus("A, C, C while it recovers", atA, first, c.statusAt(c.lenientPort(restored), tx.Hash()))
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
			tx := c.stored("D", nil, code)
			contract := crypto.CreateAddress(c.account(2), tx.Nonce())
			c.withholding("D", []string{"A"}, func() {
				if err := d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: code}, "", abd); err != nil {
					t.Fatal(err)
				}
			})
			c.publish(tx)
			block := c.commit(c.all()...)
			port, params := c.lenientPort(a), fmt.Sprintf(`["%v","0x%x"]`, contract, block)
			first := port("eth_getCode", params)
			c.deliver("D", "A")
			c.untilFree(a)
			if second := port("eth_getCode", params); first.Get("result").Exists() && first.Get("result").Raw != second.Get("result").Raw {
				t.Errorf("the code at block %d was %s, and is %s", block, first.Get("result").Raw, second.Raw)
			}
		})
	}
}

// B's removal waits behind D's marker. Meanwhile a call without an announcement is published.
func TestUnannouncedCallHasOneReceiptAtAPartyThatLeaves(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	moved := c.contracts[1]
	c.private(a, 0, nil, box, "D") // so that the remaining parties are a final group already
	c.commit(c.all()...)
	change := c.changeBehindMarker(removing("B", moved), abd)
	tx := c.stored("D", &moved, write(0, 4))
	c.publish(tx)
	c.commit(c.all()...)
	port := c.lenientPort(b)
	first := c.statusAt(port, tx.Hash())
	c.void(a, b, d)
	c.untilChange(b, change, ledger.ChangeDone)
	c.untilFree(a, b)
	c.wantOneStatus("B, B later", first, c.statusAt(port, tx.Hash()))
}

package private

import (
	"math/big"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func TestSignedTransactionRunsOnceAsItsSigner(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		n.commit(a, b)
		first := n.founded(ab).FirstNonce
		probe := program.New().Op(vm.CHAINID).Push(1).Op(vm.SSTORE, vm.PUSH0, vm.PUSH0, vm.LOG0).Bytes()
		raw, hash := n.signFor(ab, first, nil, probe)
		payload, err := a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Signed: raw}, "", ab)
		if err != nil {
			t.Fatal(err)
		}
		tx := n.public(0, &wire.MarkerAddress, payload).Hash()
		replay, _ := n.force(b, 0, wire.Transaction{Signed: raw, Parties: ab})
		otherGroup, _ := n.force(b, 0, wire.Transaction{Signed: raw, Parties: []string{"B"}})
		failing, _ := n.signFor(ab, first+1, nil, []byte{byte(vm.INVALID)})
		n.force(b, 0, wire.Transaction{Signed: failing, Parties: ab})
		block := n.commit(a, b)

		n.wantReceipt(tx, "", a, b)
		n.wantReceipt(replay, "the next nonce", a, b)
		n.wantReceipt(otherGroup, "not signed for the chain id", b)
		contract := crypto.CreateAddress(n.account(3), first)
		if r := n.receipt(b, tx); r.From != n.account(3) || *r.Contract != contract || r.Logs[0].TxHash != tx {
			t.Errorf("%+v", r)
		}
		results, err := b.Results(n.receipt(b, tx).Block)
		if id := n.founded(ab).ChainID.Uint64(); err != nil || results.LogsOn(statedb.GroupChain{ID: id}, nil)[0].TxHash != hash || results.LogsOn(statedb.GroupChain{ID: id + 1}, nil)[0].TxHash != tx {
			t.Errorf("only the signer's group knows the log by the signed hash: %+v, %v", results, err)
		}
		n.wantValue(contract, 1, n.founded(ab).ChainID.Uint64(), a, b)
		if marker, ok := b.Marker(hash); !ok || marker != tx {
			t.Error("the signer's hash leads to", marker)
		}
		if next, err := b.GroupNonce(ab, n.account(3), block); err != nil || next != first+2 {
			t.Error(next-first, err)
		}
		_, err = b.deliverNow(t.Context(), &wire.Transaction{Signed: raw}, "", nil)
		n.wantError(err, "not signed for the chain id")
	})
}

func TestMessageIsDeliveredToAccountsOnly(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		_, contract := n.private(a, 0, nil, box, "B")
		account := n.account(1)
		hash, err := a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Nonce: 1, To: &account, Data: []byte("hi"), Message: true}, "", ab)
		if err != nil {
			t.Fatal(err)
		}
		message := n.public(0, &wire.MarkerAddress, hash).Hash()
		toContract, _ := n.force(a, 0, wire.Transaction{To: &contract, Data: write(1, 1), Parties: ab, Message: true})
		n.commit(a, b)
		n.wantReceipt(message, "", a, b)
		n.wantReceipt(toContract, "cannot go to a contract", a, b)
		if found, err := b.Payload(t.Context(), hash); err != nil || string(found.Data) != "hi" {
			t.Error(found, err)
		}
	})
}

func TestStoredPayloadHasTermsAndMarkedHash(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
		a, b, c := n.running("A"), n.running("B"), n.running("C")
		n.commit(a)
		code := storedBox()
		hash := tm.StoredHash(code, storedSecret, "A")
		n.edit("A", func(m *fakeManager) { m.payloads[string(hash)] = &tm.Payload{Payload: code, Sender: "A"} })
		unsigned := types.LegacyTx{Data: hash, Gas: 1e6, GasPrice: big.NewInt(1e12)}
		tx := types.MustSignNewTx(n.keys[0], types.HomesteadSigner{}, &unsigned)
		if err := a.DeliverStored(t.Context(), tx, &wire.Transaction{Data: code, Mandatory: []string{"B"}}, "", ab); err != nil {
			t.Fatal(err)
		}
		n.publish(tx)
		n.commit(a, b, c)
		if mandatory := b.Mandatory(crypto.CreateAddress(n.account(0), 0)); !slices.Equal(mandatory, []string{"B"}) {
			t.Error(mandatory)
		}
		unsigned.V, unsigned.R, unsigned.S = tx.RawSignatureValues()
		unsigned.V = new(big.Int).Add(unsigned.V, big.NewInt(10))
		if marker, ok := c.Marker(types.NewTx(&unsigned).Hash()); !ok || marker != tx.Hash() {
			t.Error("the signer's hash leads to", marker)
		}
	})
}

func TestStorageRootEqualsThatOfPublicContract(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		code := program.New().Sstore(1, 1).Sstore(2, 1<<40).Sstore(3, 0x80).Sstore(4, 0).Bytes()
		n.public(1, nil, code)
		_, contract := n.private(a, 0, nil, code)
		block := n.commit(a)
		var proof struct{ StorageHash common.Hash }
		if err := a.Chain.Geth.Call(&proof, "eth_getProof", crypto.CreateAddress(n.account(1), 0), []string{}, "latest"); err != nil {
			t.Fatal(err)
		}
		if root, err := a.StorageRoot(contract, block); err != nil || root != proof.StorageHash {
			t.Error(root, proof.StorageHash, err)
		}
	})
}

func TestTraceRunsAfterEarlierTransactionsOfTheBlock(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		_, contract := n.private(a, 0, nil, box)
		_, user := n.private(a, 0, nil, forwarder(vm.CALL, contract))
		tx, _ := n.force(a, 0, wire.Transaction{To: &user, Data: write(1, 2), Parties: []string{"A"}})
		n.commit(a)
		var events []any
		err := a.Trace(t.Context(), n.receipt(a, tx).Block, map[common.Hash]*tracing.Hooks{tx: {
			OnTxStart: func(_ *tracing.VMContext, _ *types.Transaction, from common.Address) { events = append(events, from) },
			OnEnter:   func(_ int, _ byte, _, to common.Address, _ []byte, _ uint64, _ *big.Int) { events = append(events, to) },
			OnLog:     func(*types.Log) { events = append(events, "log") },
			OnExit:    func(depth int, _ []byte, _ uint64, _ error, _ bool) { events = append(events, depth) },
			OnTxEnd:   func(receipt *types.Receipt, _ error) { events = append(events, receipt.GasUsed) },
		}})
		if want := []any{n.account(0), user, contract, "log", 1, 0, n.receipt(a, tx).GasUsed}; err != nil || !slices.Equal(events, want) {
			t.Errorf("got %v and %v, want %v", events, err, want)
		}
	})
}

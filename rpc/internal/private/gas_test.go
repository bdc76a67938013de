package private

import (
	"reflect"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestTransactionsRunByTheRulesOfTheirBlockAlsoWhenTheStateIsRebuilt(t *testing.T) {
	t.Parallel()
	fork := uint64(time.Now().Add(time.Hour).Unix())
	n := newForkingNetwork(t, &fork, "A")
	a, own := n.running("A"), []string{"A"}
	n.commit(a)
	largest := program.New().Return(0, params.MaxCodeSizeAmsterdam).Bytes()
	slotNumber := program.New().Op(vm.SLOTNUM).Bytes()
	var sent []common.Hash
	send := func(tx wire.Transaction, reason string) *wire.Receipt {
		t.Helper()
		tx.From, tx.Nonce = n.account(0), n.nonces[n.account(0)]
		payload, err := a.deliverNow(t.Context(), &tx, "", own)
		if err != nil {
			t.Fatal(err)
		}
		marker := n.public(0, &wire.MarkerAddress, payload).Hash()
		n.commit(a)
		n.wantReceipt(marker, reason, a)
		sent = append(sent, marker)
		return n.receipt(a, marker)
	}
	signedCreation := func(nonce uint64, code []byte) wire.Transaction {
		id := n.founded(own).ChainID
		tx := &types.DynamicFeeTx{ChainID: id, Nonce: n.founded(own).FirstNonce + nonce, Data: code, Gas: 1 << 40}
		raw, _ := types.MustSignNewTx(n.keys[3], types.NewLondonSigner(id), tx).MarshalBinary()
		return wire.Transaction{Signed: raw}
	}
	wantMaxGas := func(want uint64) {
		t.Helper()
		if got, err := a.MaxGas(t.Context()); got != want || err != nil {
			t.Errorf("the maximum is %d (%v), want %d", got, err, want)
		}
	}

	wantMaxGas(params.MaxTxGas)
	contract := *send(wire.Transaction{Data: box, Gas: 1e6}, "").Contract
	before := send(wire.Transaction{To: &contract, Data: write(1, 1), Gas: 50_000}, "")
	send(wire.Transaction{Data: box, Gas: params.MaxTxGas + 1}, "gas limit too high")
	send(wire.Transaction{Data: slotNumber, Gas: 1e6}, "invalid opcode")
	if refused := send(signedCreation(0, largest), "max code size exceeded"); refused.GasUsed != params.MaxTxGas {
		t.Errorf("a signed transaction had %d gas", refused.GasUsed)
	}

	if err := n.chain.AdjustTime(2 * time.Hour); err != nil {
		t.Fatal(err)
	}
	n.commit(a)
	wantMaxGas(wire.MaxAmsterdamGas)
	send(wire.Transaction{To: &contract, Data: write(2, 1), Gas: 50_000}, "out of gas")
	if after := send(wire.Transaction{To: &contract, Data: write(2, 2), Gas: 1e6}, ""); after.GasUsed < 2*before.GasUsed {
		t.Errorf("a new slot cost %d before the fork, and %d after it", before.GasUsed, after.GasUsed)
	}
	send(wire.Transaction{Data: slotNumber, Gas: 1e6}, "")
	send(wire.Transaction{Data: largest, Gas: 1 << 40}, "")
	send(wire.Transaction{Data: program.New().Return(0, params.MaxCodeSizeAmsterdam+1).Bytes(), Gas: 1 << 40}, "max code size exceeded")
	send(signedCreation(1, largest), "")

	block := n.commit(a)
	stale, err := a.MachineAt(t.Context(), block)
	if err != nil {
		t.Fatal(err)
	}
	stale.Config = params.MergedTestChainConfig
	_, _, err = stale.Run(t.Context(), nil, &wire.Transaction{}, common.Hash{}, 0)
	n.wantError(err, "does not fit its blocks")

	rebuilt := n.running("A")
	n.wait(rebuilt, block)
	for _, marker := range sent {
		if first, again := n.receipt(a, marker), n.receipt(rebuilt, marker); !reflect.DeepEqual(first, again) {
			t.Errorf("receipts differ: %+v and %+v", first, again)
		}
	}
	n.wantValue(contract, 1, 1, a, rebuilt)
	n.wantValue(contract, 2, 2, a, rebuilt)
	code, err := rebuilt.Code(crypto.CreateAddress(n.account(3), n.founded(own).FirstNonce+1), block)
	if len(code) != params.MaxCodeSizeAmsterdam || err != nil {
		t.Errorf("the contract has %d bytes (%v)", len(code), err)
	}
}

func TestOperandOfAmsterdamsStackInstructionsIsNoInstruction(t *testing.T) {
	if !ledger.ReachesOthers([]byte{byte(vm.DUPN), byte(vm.STOP), byte(vm.CALL)}) {
		t.Error("the operand counts as STOP")
	}
}

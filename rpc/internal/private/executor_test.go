package private

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Private transactions run like public ones, on the nodes of their parties.

func TestOnlyPartiesHaveContract(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
		a, b, c := n.running("A"), n.running("B"), n.running("C")
		created, contract := n.private(a, 0, nil, box, "B")
		n.commit(a, b, c)
		if receipt := n.receipt(a, created); receipt.Status != 1 || *receipt.Contract != contract {
			t.Fatalf("%+v", receipt)
		}
		set, _ := n.private(b, 1, &contract, append(word(7), word(42)...), "A")
		block := n.commit(a, b, c)
		firstLog := map[int]uint{wire.Version3: statedb.FirstLog, wire.LatestVersion: 2 * statedb.FirstLog}[version]
		for _, x := range []*Node{a, b} {
			receipt := n.receipt(x, set)
			if receipt.Status != 1 || len(receipt.Logs) != 1 || receipt.Logs[0].Index != firstLog || receipt.Block != block {
				t.Errorf("%+v", receipt)
			}
			value, err := x.servedStorage(contract, common.BytesToHash(word(7)), block)
			if err != nil || !bytes.Equal(value[:], word(42)) {
				t.Error(value, err)
			}
			if value, err = x.servedStorage(contract, common.BytesToHash(word(7)), block-1); err != nil || value != (common.Hash{}) {
				t.Error("the block before", value, err)
			}
			result, err := x.Call(context.Background(), &wire.Transaction{To: &contract, Data: word(7), Gas: 1e6}, block)
			if err != nil || !bytes.Equal(result.Return, word(42)) {
				t.Errorf("%+v %v", result, err)
			}
		}
		if _, isPrivate := c.Contract(contract); isPrivate {
			t.Error("C has the contract")
		}
		if receipt, err := c.servedReceipt(set); receipt != nil || err != nil {
			t.Error(receipt, err)
		}
	})
}

// One contract sees the same block, publicly and privately.
func TestBlockContextEqualsPublic(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		probes := []vm.OpCode{
			vm.COINBASE, vm.TIMESTAMP, vm.NUMBER, vm.PREVRANDAO, vm.GASLIMIT, vm.CHAINID, vm.BASEFEE, vm.BLOBBASEFEE, vm.ORIGIN,
			vm.CALLER, vm.CALLVALUE,
		}
		code := program.New()
		for slot, probe := range probes {
			code.Op(probe).Push(slot + 100).Op(vm.SSTORE)
		}
		for slot, back := range []int{1, 2, 9} {
			code.Push(back).Op(vm.NUMBER, vm.SUB, vm.BLOCKHASH).Push(slot + 200).Op(vm.SSTORE)
		}
		code.Push(1 << 20).Op(vm.CLZ).Push(300).Op(vm.SSTORE)
		code.Op(vm.CALLER, vm.BALANCE, vm.ISZERO).Push(301).Op(vm.SSTORE)
		code.Op(vm.CALLER, vm.EXTCODEHASH).Push(302).Op(vm.SSTORE)
		code.Push(4).Op(vm.EXTCODEHASH).Push(303).Op(vm.SSTORE) // a precompile
		probe := creationOf(opcodes(code.Bytes())...)

		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		public := crypto.CreateAddress(n.account(0), 0)
		n.public(0, nil, probe)
		_, private := n.private(a, 0, nil, probe)
		for range 10 {
			n.commit(a)
		}
		n.public(0, &public, nil)
		call, _ := n.private(a, 0, &private, nil)
		block := n.commit(a)
		if receipt := n.receipt(a, call); receipt.Status != 1 {
			t.Fatalf("%+v", receipt)
		}
		seen := evm.NewPublic(t.Context(), a.Chain.Geth, a.Head.Hash)
		for slot := range 400 {
			at := common.BytesToHash(word(uint64(slot)))
			expected, err := seen.Slot(public, at)
			found, failure := a.servedStorage(private, at, block)
			if err != nil || failure != nil || found != expected {
				t.Errorf("slot %d: %v instead of %v, %v, %v", slot, found, expected, err, failure)
			}
			if is := slot - 100; expected == (common.Hash{}) && is >= 0 && is < len(probes) && probes[is] != vm.COINBASE && probes[is] != vm.CALLVALUE {
				t.Errorf("%v tells nothing", probes[is])
			}
		}
	})
}

func TestFailedTransactionsHaveReason(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		public := crypto.CreateAddress(n.account(1), 0)
		n.public(1, nil, box)
		_, contract := n.private(a, 0, nil, box, "B")
		block := n.commit(a, b)
		write := append(word(1), word(1)...)
		call := func(code *program.Program) []byte { return code.Op(vm.STOP).Bytes() }
		for reason, code := range map[string][]byte{
			"cannot write to the public account": call(program.New().Mstore(write, 0).Call(nil, public, 0, 0, 64, 0, 0)),
			"execution reverted: no": call(program.New().Mstore(append(common.FromHex("08c379a0"),
				append(append(word(32), word(2)...), common.RightPadBytes([]byte("no"), 32)...)...), 0).Push(100).Push(0).Op(vm.REVERT)),
			"out of gas": call(program.New().Push(1).Push(1 << 40).Op(vm.MSTORE)),
		} {
			tx, _ := n.private(a, 0, nil, code, "B")
			n.commit(a, b)
			for _, x := range []*Node{a, b} {
				if receipt := n.receipt(x, tx); receipt.Status != 0 || !strings.Contains(receipt.Reason, reason) || receipt.GasUsed == 0 {
					t.Errorf("%+v", receipt)
				}
			}
			result, err := a.Call(t.Context(), &wire.Transaction{Data: code, Gas: 1e6, Parties: []string{"A", "B"}}, block)
			if err != nil || result.Err == nil || !strings.Contains(evm.RevertReason(result.Err, result.Revert), reason) {
				t.Errorf("%+v %v", result, err)
			}
		}
		if _, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", nil); err == nil || !strings.Contains(err.Error(), `is private to A and B: set privateFor to ["B"]`) {
			t.Error(err)
		}
		if _, err := a.deliverNow(t.Context(), &wire.Transaction{To: &public}, "", nil); err == nil || !strings.Contains(err.Error(), "no private contract") {
			t.Error(err)
		}
	})
}

// One party keeps the others busy with endless loops. Other parties' transactions in the same block run all the same.
func TestPrivateGasIsLimitedPerBlock(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		_, endless := n.private(a, 0, nil, creationOf(vm.JUMPDEST, vm.PUSH1, 0, vm.JUMP), "B")
		_, other := n.private(b, 1, nil, box)
		n.commit(a, b)
		most := evm.PrivateGasFactor * int(a.Latest.Load().GasLimit) / 5_000_000 // as much gas as each transaction has here
		var loops []common.Hash
		for range most + 3 {
			tx, _ := n.private(a, 0, &endless, nil, "B")
			loops = append(loops, tx)
		}
		set := n.set(b, 1, other, 1, 2)
		block := n.commit(a, b)
		for _, x := range []*Node{a, b} {
			last := n.receipt(x, loops[len(loops)-1])
			if n.receipt(x, loops[0]).GasUsed == 0 || last.Block != block || last.GasUsed != 0 || !strings.Contains(last.Reason, "used up") {
				t.Errorf("%+v", last)
			}
		}
		if n.receipt(b, set).Status != 1 {
			t.Error("parties hinder others")
		}
	})
}

// A marker with another sender or nonce than its payload changes nothing, and its receipt says so.
func TestCopiedMarkersDoNothing(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		_, contract := n.private(a, 0, nil, box)
		n.commit(a)
		delivered, err := a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Nonce: 1, To: &contract, Data: append(word(1), word(5)...), Gas: 1e6}, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		copied := n.public(1, &wire.MarkerAddress, delivered)
		real := n.public(0, &wire.MarkerAddress, delivered)
		again := n.public(0, &wire.MarkerAddress, delivered)
		n.commit(a)
		if receipt := n.receipt(a, real.Hash()); receipt.Status != 1 || len(receipt.Logs) != 1 {
			t.Errorf("%+v", receipt)
		}
		for _, tx := range []common.Hash{copied.Hash(), again.Hash()} {
			if receipt := n.receipt(a, tx); receipt.Status != 0 || receipt.GasUsed != 0 || !strings.Contains(receipt.Reason, "sender and nonce") {
				t.Errorf("%+v", receipt)
			}
		}
	})
}

func TestStoredPayloadRuns(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
		n.managers["A"].always = []string{"C"}
		a, b, c := n.running("A"), n.running("B"), n.running("C")
		code := storedBox()
		contract := n.nextCreation(2)
		for _, step := range []struct {
			to   *common.Address
			data []byte
		}{{nil, code}, {&contract, append(word(1), word(9)...)}} {
			tx := n.stored("A", step.to, step.data)
			if err := a.DeliverStored(t.Context(), tx, &wire.Transaction{Data: step.data}, "", []string{"B"}); err != nil {
				t.Fatal(err)
			}
			n.publish(tx)
			n.commit(a, b, c)
		}
		for _, x := range []*Node{a, b, c} {
			if value, err := x.servedStorage(contract, common.BytesToHash(word(1)), x.Status().Block); value != common.BytesToHash(word(9)) {
				t.Error(value, err)
			}
			if parties, _ := x.Contract(contract); len(parties) != 3 {
				t.Error(parties)
			}
		}
	})
}

// A call creates the contract, in a block without another creation.
func TestFactoryChildHasSameParties(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		_, factory := n.private(a, 0, nil, creationOf(opcodes(program.New().Create2(box, 7).Bytes())...), "B")
		n.commit(a, b)
		n.private(a, 0, &factory, nil, "B")
		n.commit(a, b)
		made := crypto.CreateAddress2(factory, [32]byte(word(7)), crypto.Keccak256(box))
		for _, x := range []*Node{a, b} {
			if parties, _ := x.Contract(made); !slices.Equal(parties, []string{"A", "B"}) {
				t.Fatal(parties)
			}
		}
		n.set(b, 1, made, 1, 2, "A")
		n.commit(a, b)
		if value := n.value(a, made, 1); value != common.BytesToHash(word(2)) {
			t.Error(value)
		}
	})
}

func TestSubscribersGetPublicBlocks(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		n.commit(a)
		blocks := a.Blocks(t.Context())
		n.public(0, nil, box)
		if block := n.commit(a); len(blocks) != 1 || (<-blocks).Number != block {
			t.Error("the public logs of the block are not sent")
		}
	})
}

func TestCallWithOverrides(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		_, contract := n.private(a, 0, nil, box)
		n.commit(a)
		n.set(a, 0, contract, 1, 11)
		block := n.commit(a)
		helper, one := common.Address{0x77}, map[common.Hash]common.Hash{common.Hash(word(2)): common.Hash(word(22))}
		reader := hexutil.Bytes(program.New().Sstore(1, 1).Push(0).Op(vm.CALLDATALOAD).Push(0).Op(vm.MSTORE).
			Call(nil, contract, 0, 0, 32, 0, 32).Return(0, 32).Bytes())
		for _, tc := range []struct {
			to         common.Address
			overrides  wire.Overrides
			slot, want uint64
		}{
			{contract, wire.Overrides{contract: {StateDiff: one}}, 2, 22},
			{contract, wire.Overrides{contract: {StateDiff: one}}, 1, 11},
			{contract, wire.Overrides{contract: {State: one}}, 1, 0},
			{helper, wire.Overrides{helper: {Code: &reader}}, 1, 11},
			{contract, nil, 2, 0},
		} {
			call := &wire.Transaction{To: &tc.to, Data: word(tc.slot), Gas: 1e6, Parties: []string{"A"}, Overrides: tc.overrides}
			if result, err := a.Call(t.Context(), call, block); err != nil || !bytes.Equal(result.Return, word(tc.want)) {
				t.Errorf("%+v: %+v, %v", tc, result, err)
			}
		}
	})
}

func TestRolesApplyToCreationsAndSigners(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		rules := crypto.CreateAddress(n.account(1), 0)
		a := n.node("A", t.TempDir())
		a.RulesContract = rules
		n.start(a)
		n.running("B")
		set := func(slot common.Hash, value uint64) { n.public(1, &rules, append(slot[:], word(value)...)) }
		grant := func(account int, roles uint64) {
			set(evm.MappingSlot(common.BytesToHash(n.account(account).Bytes()), evm.RolesSlot), roles)
		}
		n.public(1, nil, box)
		n.commit(a)
		_, contract := n.private(a, 0, nil, box)
		n.commit(a)
		set(evm.PermissionsSlot, 1)
		grant(0, evm.RoleSend)
		n.commit(a)

		own := []string{"A"}
		nonce := n.founded(own).FirstNonce
		signed, _ := n.signFor(own, nonce, &contract, write(1, 1))
		for reason, tx := range map[string]wire.Transaction{
			"may not deploy code":       {From: n.account(0), Data: box, Parties: own},
			"may not send transactions": {From: n.account(0), Signed: signed, Parties: own},
		} {
			sent, _ := n.force(a, 0, tx)
			n.commit(a)
			n.wantReceipt(sent, reason, a)
			_, err := a.deliverNow(t.Context(), &tx, "", nil)
			n.wantError(err, reason)
		}
		proposal, _ := n.propose(a, adding("B", contract))
		grant(3, evm.RoleSend)
		signed, _ = n.signFor(own, nonce+1, &contract, write(1, 2))
		n.force(a, 0, wire.Transaction{Signed: signed, Parties: own})
		n.commit(a)
		n.wantValue(contract, 1, 2, a)
		if n.changeAt(a, proposal).State != ledger.ChangeOpen {
			t.Error("a proposal counts as a creation")
		}
		grant(0, evm.RoleDeploy)
		n.commit(a)
		creation, _ := n.private(a, 0, nil, box)
		n.commit(a)
		n.wantReceipt(creation, "", a)
	})
}

func TestTransactionsRunByTheRulesOfTheirBlockAlsoWhenTheStateIsRebuilt(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		fork := uint64(time.Now().Add(time.Hour).Unix())
		n := newForkingNetwork(t, &fork, version, "A")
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
	})
}

// emitter emits an event whose topic is its input.
var emitter = program.New().ReturnViaCodeCopy(program.New().Push(0).Op(vm.CALLDATALOAD, vm.PUSH0, vm.PUSH0, vm.LOG1).Bytes()).Bytes()

func TestLogsAreFoundByTheIndexAlsoInAnEarlierStore(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n, path := newNetworkOfVersion(t, version, "A"), t.TempDir()
		a := n.node("A", path)
		stop := n.start(a)
		_, first := n.private(a, 0, nil, emitter)
		_, second := n.private(a, 0, nil, emitter)
		for n.commit(a) < 2 { // an opening takes a block too
		}
		for i, contract := range []common.Address{first, second, first, second} {
			n.private(a, 0, &contract, word(uint64(i/2)))
			n.commit(a)
		}
		check := func() {
			t.Helper()
			for _, tc := range []struct {
				query  ledger.LogQuery
				blocks []uint64
			}{
				{ledger.LogQuery{To: 6}, []uint64{3, 4, 5, 6}},
				{ledger.LogQuery{To: 6, Addresses: []common.Address{first}}, []uint64{3, 5}},
				{ledger.LogQuery{From: 4, To: 5, Addresses: []common.Address{second, first, second}}, []uint64{4, 5}},
				{ledger.LogQuery{To: 6, Topics: [][]common.Hash{{common.Hash(word(1))}}}, []uint64{5, 6}},
				{ledger.LogQuery{To: 6, Addresses: []common.Address{n.account(0)}}, nil},
				{ledger.LogQuery{To: 6, Limit: 1}, []uint64{3, 4}},
			} {
				logs, err := a.Logs(t.Context(), tc.query)
				var got []uint64
				for _, log := range logs {
					got = append(got, log.BlockNumber)
				}
				if err != nil || !slices.Equal(got, tc.blocks) {
					t.Errorf("%+v: %v, %v", tc.query, got, err)
				}
				// Only the blocks with matches are read.
				read := a.indexedBlocks(tc.query.From, tc.query.To, tc.query.Addresses, tc.query.Topics)
				if len(tc.query.Addresses)+len(tc.query.Topics) > 0 && !slices.Equal(read, tc.blocks) {
					t.Errorf("%+v reads %v", tc.query, read)
				}
			}
		}
		check()
		stop()

		a = n.node("A", path)
		err := a.dropLogIndex()
		if err != nil {
			t.Fatal(err)
		}
		n.start(a)
		n.wait(a, 6)
		check()
	})
}

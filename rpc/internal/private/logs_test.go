package private

import (
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
)

// emitter emits an event whose topic is its input.
var emitter = program.New().ReturnViaCodeCopy(program.New().Push(0).Op(vm.CALLDATALOAD, vm.PUSH0, vm.PUSH0, vm.LOG1).Bytes()).Bytes()

func TestLogsAreFoundByTheIndexAlsoInAnEarlierStore(t *testing.T) {
	t.Parallel()
	n, path := newNetwork(t, "A"), t.TempDir()
	a := n.node("A", path)
	stop := n.start(a)
	_, first := n.private(a, 0, nil, emitter)
	_, second := n.private(a, 0, nil, emitter)
	n.commit(a)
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
			{ledger.LogQuery{To: 5}, []uint64{2, 3, 4, 5}},
			{ledger.LogQuery{To: 5, Addresses: []common.Address{first}}, []uint64{2, 4}},
			{ledger.LogQuery{From: 3, To: 4, Addresses: []common.Address{second, first, second}}, []uint64{3, 4}},
			{ledger.LogQuery{To: 5, Topics: [][]common.Hash{{common.Hash(word(1))}}}, []uint64{4, 5}},
			{ledger.LogQuery{To: 5, Addresses: []common.Address{n.account(0)}}, nil},
			{ledger.LogQuery{To: 5, Limit: 1}, []uint64{2, 3}},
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
	n.wait(a, 5)
	check()
}

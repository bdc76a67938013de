package private

import (
	"bytes"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestCallWithOverrides(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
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
}

package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestRolesApplyToCreationsAndSigners(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	rules := crypto.CreateAddress(n.account(1), 0)
	a := n.node("A", t.TempDir())
	a.RulesContract = rules
	n.start(a)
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
}

package private

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// Roles and storage layout of the network's rules contract, Rules.sol.
const (
	roleSend   = 1
	roleDeploy = 2

	rolesSlot      = 0
	parametersSlot = 1
)

var permissionsSlot = mappingSlot(common.Hash(common.RightPadBytes([]byte("permissions"), common.HashLength)), parametersSlot)

// mappingSlot returns the slot of an entry in a Solidity mapping.
func mappingSlot(key common.Hash, mapping byte) common.Hash {
	base := common.Hash{31: mapping}
	return crypto.Keccak256Hash(key[:], base[:])
}

// needsRole reports whether a transaction needs a role that consensus cannot check. Consensus sees only the marker, which is
// a call by the marker's sender.
func (t *Transaction) needsRole() bool { return t.To == nil || t.Signed != nil }

// checkRole refuses a transaction whose sender lacks its role, if the network enforces roles.
func (m *machine) checkRole(t *Transaction) (refusal, err error) {
	if m.rulesContract == (common.Address{}) || !t.needsRole() {
		return nil, nil
	}
	if enforced, err := m.public.slot(m.rulesContract, permissionsSlot); err != nil || enforced == (common.Hash{}) {
		return nil, err
	}
	roles, err := m.public.slot(m.rulesContract, mappingSlot(common.BytesToHash(t.From[:]), rolesSlot))
	anyOf, role, action := byte(roleSend|roleDeploy), "send", "send transactions"
	if t.To == nil {
		anyOf, role, action = roleDeploy, "deploy", "deploy code"
	}
	if err != nil || roles[common.HashLength-1]&anyOf != 0 {
		return nil, err
	}
	return fmt.Errorf("%v may not %s on this network; an admin can run \"quorumkit permissions grant %[1]v --role %[3]s\"",
		t.From, action, role), nil
}

// checkRoleNow applies checkRole at the latest block, before a transaction is sent.
func (c *chain) checkRoleNow(ctx context.Context, t *Transaction) error {
	if c.rulesContract == (common.Address{}) || !t.needsRole() {
		return nil
	}
	latest, err := c.height(ctx) // the role may have been granted a moment ago
	if err != nil {
		return err
	}
	machine, err := c.machineAt(ctx, latest)
	if err != nil {
		return err
	}
	refusal, err := machine.checkRole(t)
	return errors.Join(refusal, err)
}

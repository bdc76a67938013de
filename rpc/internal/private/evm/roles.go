package evm

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Roles and storage layout of the network's rules contract, Rules.sol.
const (
	RoleSend   = 1
	RoleDeploy = 2

	RolesSlot      = 0
	parametersSlot = 1
)

var PermissionsSlot = MappingSlot(common.Hash(common.RightPadBytes([]byte("permissions"), common.HashLength)), parametersSlot)

// MappingSlot returns the slot of an entry in a Solidity mapping.
func MappingSlot(key common.Hash, mapping byte) common.Hash {
	base := common.Hash{31: mapping}
	return crypto.Keccak256Hash(key[:], base[:])
}

// checkRole refuses a transaction whose sender lacks its role, if the network enforces roles.
func (m *Machine) checkRole(t *wire.Transaction) (refusal, err error) {
	if m.rulesContract == (common.Address{}) || !t.NeedsRole() {
		return nil, nil
	}
	if enforced, err := m.public.Slot(m.rulesContract, PermissionsSlot); err != nil || enforced == (common.Hash{}) {
		return nil, err
	}
	roles, err := m.public.Slot(m.rulesContract, MappingSlot(common.BytesToHash(t.From[:]), RolesSlot))
	anyOf, role, action := byte(RoleSend|RoleDeploy), "send", "send transactions"
	if t.To == nil {
		anyOf, role, action = RoleDeploy, "deploy", "deploy code"
	}
	if err != nil || roles[common.HashLength-1]&anyOf != 0 {
		return nil, err
	}
	return fmt.Errorf("%v may not %s on this network; an admin can run \"quorumkit permissions grant %[1]v --role %[3]s\"",
		t.From, action, role), nil
}

// CheckRoleNow applies checkRole at the latest block, before a transaction is sent.
func (c *Chain) CheckRoleNow(ctx context.Context, t *wire.Transaction) error {
	if c.RulesContract == (common.Address{}) || !t.NeedsRole() {
		return nil
	}
	latest, err := c.Height(ctx) // the role may have been granted a moment ago
	if err != nil {
		return err
	}
	machine, err := c.MachineAt(ctx, latest)
	if err != nil {
		return err
	}
	refusal, err := machine.checkRole(t)
	return errors.Join(refusal, err)
}

package statedb

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

var (
	PartSize      = 1 << 20 // approximate bytes of state in one payload
	HandoverRetry = 10 * time.Second
)

const BehindRetry = 250 * time.Millisecond

var ErrBehind = errors.New("this node is catching up")

// Handover is the transfer of contracts to their new parties. The witnesses are the parties that vouch for the state.
type Handover struct {
	*wire.Proposal
	Address   common.Address // of the proposal
	Block     uint64         // with the last approval; the state is that of its end
	RerunFor  common.Hash    // digest for which that block has been run again
	HasFailed bool
	IsLeaving bool // this node is no party afterwards, so it has only the group from before

	// A node looks at all its handovers after each approval, and a digest of thousands of contracts takes long to read.
	OwnDigest common.Hash
	DigestFor *wire.Proposal // ownDigest is valid for this value, which the directory replaces if the approval is undone
}

// StatePart is a part of a contract's state. A contract's first part has its account. A payload has one part for an
// extension of version 1, and a list of parts otherwise.
type StatePart struct {
	Nonce     uint64
	Code      []byte
	Slots     []slotValue
	Contract  common.Address `rlp:"optional"`
	Mandatory string         `rlp:"optional"`
	Children  []wire.ChildID `rlp:"optional"`
	Nonces    []AccountNonce `rlp:"optional"` // of a group that moves
}

type slotValue struct {
	Slot  common.Hash
	Value []byte // as stored
}

// Witnesses returns the parties that remain, or else all parties that have the state and vote.
func (h *Handover) Witnesses() []string {
	if remaining := wire.Without(h.Before, h.Leaving()...); len(remaining) > 0 {
		return remaining
	}
	return h.Proposers()
}

// Renewed returns the new parties that are the present keys of some former ones.
func (h *Handover) Renewed(identity *tm.Identity, formers []string) []string {
	return slices.DeleteFunc(h.After(), func(party string) bool {
		return !slices.ContainsFunc(formers, func(former string) bool { return former != party && identity.PresentKey(former) == party })
	})
}

// combine returns the digest of all contracts, and of the nonces if the group moves.
func (h *Handover) combine(digests []common.Hash, nonces []AccountNonce) common.Hash {
	if h.IsExtension {
		return digests[0]
	}
	if h.MovesGroup() {
		digests = append(slices.Clip(digests), digestOfNonces(nonces))
	}
	text, _ := rlp.EncodeToBytes(digests)
	return crypto.Keccak256Hash(text)
}

// Digest returns the digest that this node states. It is not known if the node lacks a contract.
func (h *Handover) Digest(state *State) (digest common.Hash, known bool, err error) {
	if effect, err := state.Effect(h.Proposal, h.Address); err != nil || effect == Void {
		return digest, true, err
	}
	if h.IsImport() { // each party has compared its copy before it approved
		return h.combine(h.Imports, nil), true, nil
	}
	digests, after := make([]common.Hash, len(h.Contracts)), wire.PartiesHash(h.After())
	for i, address := range h.Contracts {
		contract, err := state.Account(address)
		if err != nil || contract == nil || contract.Parties != after {
			return digest, false, err
		}
		value, err := state.read(keyOf(digestKey, address[:]))
		if err != nil {
			return digest, false, err
		}
		digests[i] = common.BytesToHash(value)
	}
	nonces, err := h.nonces(state)
	return h.combine(digests, nonces), true, err
}

// DigestOfOwnCopy returns the digest of the snapshot that a party which remains would sign if a change ran now, or zero if it would
// not apply. The block is still running, so its digests are not stored yet.
func (h *Handover) DigestOfOwnCopy(running *State, own []string) (digest common.Hash, _ error) {
	state := *running
	state.changes, state.groups = maps.Clone(state.changes), maps.Clone(state.groups)
	if isApplied, err := state.ApplyOwnCopy(h.Proposal, h.Address, own); !isApplied || err != nil {
		return digest, err
	}
	nonces, nonceErr := h.nonces(&state)
	digest, err := h.digestOfValues(&state, nonces)
	return Snapshot{State: digest}.Digest(), errors.Join(nonceErr, err)
}

// digestOfValues is like Digest for a state with changes, whose digests are not stored. It adds up all values of the contracts.
func (h *Handover) digestOfValues(state *State, nonces []AccountNonce) (common.Hash, error) {
	sums, err := state.sumsOf(h.Contracts)
	if err != nil {
		return common.Hash{}, err
	}
	digests := make([]common.Hash, len(h.Contracts))
	for i, contract := range h.Contracts {
		digests[i] = sums[contract].Digest(contract)
	}
	return h.combine(digests, nonces), nil
}

// nonces returns the nonces that are handed over with the contracts.
func (h *Handover) nonces(state *State) ([]AccountNonce, error) {
	if !h.MovesGroup() {
		return nil, nil
	}
	if h.IsLeaving {
		return state.Nonces(GroupBefore(h.Proposal))
	}
	return state.Nonces(GroupAfter(h.Proposal))
}

// EachPayload splits the contracts' state into the contents of payloads.
func (h *Handover) EachPayload(state *State, send func(content any) error) error {
	var parts []*StatePart
	size := 0
	flush := func() error {
		full := parts
		if parts, size = nil, 0; h.IsExtension {
			full[0].Contract = common.Address{}
			return send(full[0])
		}
		return send(full)
	}
	// reserve returns the part that takes the next bytes of a contract.
	reserve := func(contract common.Address, bytes int) (part *StatePart, err error) {
		if size >= PartSize {
			err = flush()
		}
		if len(parts) == 0 || parts[len(parts)-1].Contract != contract {
			parts = append(parts, &StatePart{Contract: contract})
		}
		size += bytes
		return parts[len(parts)-1], err
	}
	for _, address := range h.Contracts {
		contract, code, err := state.ContractWithCode(address)
		if err != nil {
			return err
		}
		if contract == nil {
			return fmt.Errorf("the private state lacks the contract %v", address)
		}
		first, err := reserve(address, common.HashLength+len(code)+len(contract.Mandatory))
		if err != nil {
			return err
		}
		first.Nonce, first.Code, first.Mandatory = contract.Nonce, code, contract.Mandatory
		visit := func(key, value []byte) error {
			if len(value) == 0 {
				return nil
			}
			_, which := contractOf(key)
			part, err := reserve(address, len(which)+len(value))
			if key[0] == childKey {
				part.Children = append(part.Children, wire.ChildID(which))
			} else {
				part.Slots = append(part.Slots, slotValue{common.BytesToHash(which), bytes.Clone(value)})
			}
			return err
		}
		err = errors.Join(
			eachAt(state.from, keyOf(slotKey, address[:]), state.Block, visit),
			eachAt(state.from, keyOf(childKey, address[:]), state.Block, visit),
		)
		if err != nil {
			return err
		}
	}
	nonces, err := h.nonces(state)
	if err != nil {
		return err
	}
	for _, nonce := range nonces {
		part, err := reserve(h.Contracts[len(h.Contracts)-1], common.HashLength)
		if err != nil {
			return err
		}
		part.Nonces = append(part.Nonces, nonce)
	}
	return flush()
}

// ContractWithCode returns nil if there is no private contract at the address.
func (s *State) ContractWithCode(a common.Address) (contract *Account, code []byte, err error) {
	if contract, err = s.Account(a); err == nil && contract != nil && contract.Code != types.EmptyCodeHash {
		code, err = s.Code(contract.Code)
	}
	return contract, code, err
}

// IsOrphaned reports whether all witnesses have left the network. The new parties then end the change, unless one has the contracts.
func (h *Handover) IsOrphaned(identity *tm.Identity) bool {
	return !wire.Overlaps(identity.Keys, h.Witnesses()) &&
		!slices.ContainsFunc(h.Witnesses(), func(witness string) bool { return identity.IsMember(identity.PresentKey(witness)) })
}

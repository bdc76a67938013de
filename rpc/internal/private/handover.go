package private

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

var (
	partSize      = 1 << 20 // approximate bytes of state in one payload
	handoverRetry = 10 * time.Second
)

const behindRetry = 250 * time.Millisecond

var errBehind = errors.New("this node is catching up")

// handover is the transfer of contracts to their new parties. Each witness states the digest of the state, and one of them
// also sends the state. These payloads are not on the chain: their recipients find them by sender and label.
type handover struct {
	*proposal
	address   common.Address // of the proposal
	block     uint64         // with the last approval; the state is that of its end
	rerunFor  common.Hash    // digest for which that block has been run again
	hasFailed bool
	isLeaving bool // this node is no party afterwards, so it has only the group from before

	// A node looks at all its handovers after each approval, and a digest of thousands of contracts takes long to read.
	ownDigest common.Hash
	digestFor *proposal // ownDigest is valid for this value, which the directory replaces if the approval is undone
}

// statement is what a witness says about the state.
type statement struct {
	Block  uint64
	Digest common.Hash // zero if the change is void
	Parts  uint64      // number of payloads with the state that this witness has sent
}

// statePart is a part of a contract's state. A contract's first part has its account. A payload has one part for an
// extension of version 1, and a list of parts otherwise.
type statePart struct {
	Nonce     uint64
	Code      []byte
	Slots     []slotValue
	Contract  common.Address `rlp:"optional"`
	Mandatory string         `rlp:"optional"`
	Children  []childID      `rlp:"optional"`
	Nonces    []accountNonce `rlp:"optional"` // of a group that moves
}

type slotValue struct {
	Slot  common.Hash
	Value []byte // as stored
}

// label names a payload of the handover: 0 is the statement, and the parts of the state follow.
func (h *handover) label(number uint64) (label common.Hash) {
	copy(label[:], h.address[:])
	binary.BigEndian.PutUint64(label[common.HashLength-8:], number)
	return label
}

// witnesses returns the parties that remain, or else all parties that have the state and vote.
func (h *handover) witnesses() []string {
	if remaining := without(h.Before, h.leaving()...); len(remaining) > 0 {
		return remaining
	}
	return h.proposers()
}

// provider returns the witness that sends the state: the proposer if possible.
func (h *handover) provider(identity *tm.Identity) string {
	witnesses := h.witnesses()
	for _, party := range slices.Concat([]string{h.Proposer}, witnesses) {
		if slices.Contains(witnesses, party) && h.canSend(identity, party) {
			return party
		}
	}
	return ""
}

// canSend reports whether the other parties take payloads of the handover from a key.
func (h *handover) canSend(identity *tm.Identity, party string) bool {
	return identity.IsMember(party) || h.renews(identity, party)
}

// combine returns the digest of all contracts, and of the nonces if the group moves.
func (h *handover) combine(digests []common.Hash, nonces []accountNonce) common.Hash {
	if h.isExtension {
		return digests[0]
	}
	if h.movesGroup() {
		digests = append(slices.Clip(digests), digestOfNonces(nonces))
	}
	text, _ := rlp.EncodeToBytes(digests)
	return crypto.Keccak256Hash(text)
}

// statements returns the witnesses' statements that have arrived, and the names of all.
func (h *handover) statements(ctx context.Context, m *tm.Client) (map[string]statement, [][]byte, error) {
	witnesses := h.witnesses()
	names := make([][]byte, len(witnesses))
	for i, witness := range witnesses {
		names[i] = tm.NameOf(witness, h.label(0))
	}
	payloads, err := m.Payloads(ctx, names)
	statements := map[string]statement{}
	for i, payload := range payloads {
		var stated statement
		if payload != nil && rlp.DecodeBytes(payload.Payload, &stated) == nil && stated.Block == h.block {
			statements[witnesses[i]] = stated
		}
	}
	return statements, names, err
}

// agreed returns the digest if all statements have the same one. Only witnesses that have left the network may be silent.
func (h *handover) agreed(statements map[string]statement, identity *tm.Identity) (digest common.Hash, ok bool) {
	for _, witness := range h.witnesses() {
		stated, has := statements[witness]
		if !has && identity.IsMember(witness) || has && ok && stated.Digest != digest {
			return common.Hash{}, false
		}
		if has {
			digest, ok = stated.Digest, true
		}
	}
	return digest, ok
}

// handOver takes part in the handovers of approved changes without tags until ctx ends.
func (c *Changes) handOver(ctx context.Context) {
	wake(c.handing)
	handovers := map[common.Address]*handover{}
	var retry <-chan time.Time
	for {
		select {
		case <-c.handing:
		case <-retry:
		case <-ctx.Done():
			return
		}
		retry = nil
		now, done := c.inspect()
		proposals := maps.Clone(now.extensions)
		done()
		for address, p := range proposals {
			if len(p.joining()) == 0 || p.isTagged {
				continue
			}
			if handovers[address] == nil {
				handovers[address] = &handover{address: address}
			}
			handovers[address].proposal = p
			err := c.handOverOne(ctx, handovers[address])
			if c.noteAttempt(ctx, handovers[address], err); errors.Is(err, errBehind) {
				retry = time.After(behindRetry)
			} else if err != nil && retry == nil {
				retry = time.After(handoverRetry) // a party is down, for instance
			}
		}
	}
}

// noteAttempt logs the first failure of a handover, and reports one that fails again.
func (c *Changes) noteAttempt(ctx context.Context, h *handover, err error) {
	if err == nil || errors.Is(err, errBehind) || ctx.Err() != nil {
		h.hasFailed = false
		c.failingHandovers.Delete(h.address)
		return
	}
	text := c.manager.WithNames(fmt.Sprintf("the contracts of the change %v cannot be handed over: %v", h.address, err))
	if h.hasFailed {
		c.failingHandovers.Store(h.address, text)
	} else {
		fmt.Printf("WARN %s\n", text)
	}
	h.hasFailed = true
}

// handOverOne does this node's part of a handover, unless it has been done.
func (c *Changes) handOverOne(ctx context.Context, h *handover) error {
	if c.agreement.isBehindWith(h.address) { // a statement can become final, so it must not come from a state that lacks payloads
		return errBehind
	}
	identity, err := c.manager.Identity(ctx)
	if err != nil {
		return err
	}
	state, done := c.latestState()
	defer done()
	outcome, block, err := versionAt(state.from, key(slotKey, h.address[:], outcomeSlot[:]), state.block)
	if err != nil || common.BytesToHash(outcome) != approved {
		return err
	}
	wasLeaving := h.isLeaving
	h.block, state.block, h.isLeaving = block, block, !overlaps(identity.Keys, h.after())
	digest, known := h.ownDigest, true
	if h.digestFor != h.proposal || h.isLeaving != wasLeaving {
		if digest, known, err = h.digest(state); err != nil {
			return err
		}
		if h.digestFor = nil; known {
			h.ownDigest, h.digestFor = digest, h.proposal
		}
	}
	statements, _, err := h.statements(ctx, c.manager)
	if err != nil {
		return err
	}
	isWitness := overlaps(identity.Keys, h.witnesses())
	if agreed, ok := h.agreed(statements, identity); ok && (!known || agreed != digest) && !(h.isExtension && isWitness) {
		// The handover is final, and this node lacks its state. No payload need arrive for that: a silent witness may have left.
		if h.rerunFor != agreed && !h.isLeaving {
			h.rerunFor = agreed
			c.rerun(block)
		}
		return nil
	}
	if !known || !isWitness {
		return nil
	}
	return c.sendHandover(ctx, h, state, digest, statements, identity)
}

// sendHandover sends this node's statement, and the state if this node provides it, unless the statements show that it has.
func (c *Changes) sendHandover(
	ctx context.Context, h *handover, state *privateState, digest common.Hash, statements map[string]statement, identity *tm.Identity,
) (err error) {
	// Since version 2 all parties keep the handover, so that each can give it to any other that loses it.
	recipients := h.after()
	if h.isExtension {
		recipients = h.joining()
	}
	recipients = slices.DeleteFunc(recipients, func(party string) bool { return !identity.IsMember(party) })
	for _, own := range identity.Keys {
		if !h.canSend(identity, own) {
			continue
		}
		to := without(recipients, own)
		if len(to) == 0 && h.isImport() {
			to = []string{own} // the only party needs the payloads too, to rebuild its state
		}
		provides := own == h.provider(identity) && digest != common.Hash{}
		before, hasStated := statements[own]
		if !slices.Contains(h.witnesses(), own) || len(to) == 0 || hasStated && before.Digest == digest && (before.Parts > 0 || !provides) {
			continue
		}
		stated := statement{Block: h.block, Digest: digest}
		send := func(number uint64, content any) error {
			text, err := rlp.EncodeToBytes(content)
			if err != nil {
				return err
			}
			return c.manager.SendLabelled(ctx, text, own, to, h.label(number))
		}
		if provides {
			if state, err = c.sourceOf(h, state); err != nil {
				return err
			}
			err = h.eachPayload(state, func(content any) error {
				stated.Parts++
				return send(stated.Parts, content)
			})
		}
		if err == nil {
			err = send(0, stated) // last, so that the state has arrived
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sourceOf returns the state to hand over: that after the handover's block, or the staged one for a new import.
func (c *Changes) sourceOf(h *handover, state *privateState) (*privateState, error) {
	if effect, err := state.effect(h.proposal, h.address); err != nil || !h.isImport() || effect == applied {
		return state, err
	}
	staged, _, err := c.staging()
	return staged, err
}

// digest returns the digest that this node states. It is not known if the node lacks a contract.
func (h *handover) digest(state *privateState) (digest common.Hash, known bool, err error) {
	if effect, err := state.effect(h.proposal, h.address); err != nil || effect == void {
		return digest, true, err
	}
	if h.isImport() { // each party has compared its copy before it approved
		return h.combine(h.Imports, nil), true, nil
	}
	digests, after := make([]common.Hash, len(h.Contracts)), partiesHash(h.after())
	for i, address := range h.Contracts {
		contract, err := state.account(address)
		if err != nil || contract == nil || contract.Parties != after {
			return digest, false, err
		}
		value, err := state.read(key(digestKey, address[:]))
		if err != nil {
			return digest, false, err
		}
		digests[i] = common.BytesToHash(value)
	}
	nonces, err := h.nonces(state)
	return h.combine(digests, nonces), true, err
}

// nonces returns the nonces that are handed over with the contracts.
func (h *handover) nonces(state *privateState) ([]accountNonce, error) {
	if !h.movesGroup() {
		return nil, nil
	}
	if h.isLeaving {
		return state.nonces(groupBefore(h.proposal))
	}
	return state.nonces(groupAfter(h.proposal))
}

// eachPayload splits the contracts' state into the contents of payloads.
func (h *handover) eachPayload(state *privateState, send func(content any) error) error {
	var parts []*statePart
	size := 0
	flush := func() error {
		full := parts
		if parts, size = nil, 0; h.isExtension {
			full[0].Contract = common.Address{}
			return send(full[0])
		}
		return send(full)
	}
	// reserve returns the part that takes the next bytes of a contract.
	reserve := func(contract common.Address, bytes int) (part *statePart, err error) {
		if size >= partSize {
			err = flush()
		}
		if len(parts) == 0 || parts[len(parts)-1].Contract != contract {
			parts = append(parts, &statePart{Contract: contract})
		}
		size += bytes
		return parts[len(parts)-1], err
	}
	for _, address := range h.Contracts {
		contract, code, err := state.contractWithCode(address)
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
				part.Children = append(part.Children, childID(which))
			} else {
				part.Slots = append(part.Slots, slotValue{common.BytesToHash(which), bytes.Clone(value)})
			}
			return err
		}
		err = errors.Join(
			eachAt(state.from, key(slotKey, address[:]), state.block, visit),
			eachAt(state.from, key(childKey, address[:]), state.block, visit),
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

// contractWithCode returns nil if there is no private contract at the address.
func (s *privateState) contractWithCode(a common.Address) (contract *account, code []byte, err error) {
	if contract, err = s.account(a); err == nil && contract != nil && contract.Code != types.EmptyCodeHash {
		code, err = s.code(contract.Code)
	}
	return contract, code, err
}

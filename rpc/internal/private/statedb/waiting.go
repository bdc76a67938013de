package statedb

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A step of a block waits if this node lacks its payload, and so do all later steps of its groups. Other groups go on. When the
// payload arrives, the executor adds the results to their old blocks; see ledger/resume.go.

// Causes for which a step waits.
const (
	CausePayload = "payload" // the transaction manager lacks it
	CauseState   = "state"   // the parties have not handed over the contracts yet
	CauseVote    = "vote"    // this node has voted to void it
	CauseGroup   = "group"   // an earlier step waits, in its own group or in one that it needs
	CauseNotice  = "notice"  // its result depends on the operator's answer to a notice
)

// Waiting is a step that has not run.
type Waiting struct {
	At          wire.Position
	Groups      []common.Hash
	Cause       string
	Name        []byte // of the payload that is missing, if any
	Transaction common.Hash
	Account     common.Address // that sent the transaction
	HoldsPast   bool           // the step says which earlier transactions count

	// These are set for a change of parties, whose Groups may be empty; see runDecidedChange.
	Before    []string         `rlp:"optional"`
	After     []string         `rlp:"optional"`
	Contracts []common.Address `rlp:"optional"` // sorted; empty while the proposal is missing; a checkpoint has them too
	Origin    common.Hash      `rlp:"optional"` // of the group, if that moves with them
	Authors   []string         `rlp:"optional"` // of a notice that this node has accepted; no other party has checked its contracts
}

// LacksText reports whether the step is a change of parties whose proposal is missing. It may then name anything.
func (w Waiting) LacksText() bool { return len(w.After) > 0 && len(w.Contracts) == 0 }

// IsNotice reports whether the step is an accepted notice, which gives this node no contract.
func (w Waiting) IsNotice() bool { return len(w.Authors) > 0 }

// Concerns reports whether the step takes contracts from some parties, or gives them any.
func (w Waiting) Concerns(parties []string) bool {
	return slices.Equal(w.Before, parties) || slices.Equal(w.After, parties)
}

// Concerned returns the groups whose results depend on the step.
func (w Waiting) Concerned() []common.Hash {
	if len(w.After) == 0 {
		return w.Groups
	}
	return []common.Hash{wire.PartiesHash(w.Before), wire.PartiesHash(w.After)}
}

// lists returns the lists of the store that have the step. That of the zero hash has the changes of parties.
func (w Waiting) lists() []common.Hash {
	if len(w.After) == 0 {
		return w.Groups
	}
	return append(slices.Clone(w.Groups), common.Hash{})
}

func (w Waiting) Names(contract common.Address) bool {
	_, ok := slices.BinarySearchFunc(w.Contracts, contract, common.Address.Cmp)
	return ok
}

// MayName reports whether a change of parties names one of some contracts, or lacks its text.
func (w Waiting) MayName(contracts ...common.Address) bool {
	return w.LacksText() || slices.ContainsFunc(contracts, w.Names)
}

// MayReplace reports whether a change concerns this node's copy of a contract with some parties. Otherwise the copy only has the
// same address, as a dishonest member can offer a contract at any address.
func (w Waiting) MayReplace(parties []string) bool {
	if w.IsNotice() {
		return wire.Overlaps(parties, w.Authors)
	}
	return wire.Overlaps(parties, w.Before) || slices.Equal(parties, w.After)
}

// EachWaiting visits the steps of a group that wait, in order, until visit returns false.
func (s *Store) EachWaiting(group common.Hash, visit func(Waiting) bool) error {
	return eachKey(s.db, keyOf(waitingKey, group[:]), nil, func(_, value []byte) (bool, error) {
		var w Waiting
		err := rlp.DecodeBytes(value, &w)
		return err == nil && visit(w), err
	})
}

// WaitingAt returns the step of a group at a position, if that waits.
func (s *Store) WaitingAt(group common.Hash, at wire.Position) (step Waiting, isWaiting bool, err error) {
	isWaiting, err = load(s.db, keyOf(waitingKey, group[:], at.Bytes()), &step)
	return step, isWaiting, err
}

// FirstWaiting returns the first waiting step of each group that has one. It reads none of their later steps.
func (s *Store) FirstWaiting() (map[common.Hash]Waiting, error) {
	firsts := map[common.Hash]Waiting{}
	for last, hasMore := (common.Hash{}), true; hasMore; {
		hasMore = false
		err := eachKey(s.db, keyOf(waitingKey), upperBound(keyOf(waitingKey, last[:])), func(at, value []byte) (bool, error) {
			var step Waiting
			err := rlp.DecodeBytes(value, &step)
			last, hasMore = common.Hash(at[1:]), true
			firsts[last] = step
			return false, err
		})
		if err != nil {
			return nil, err
		}
	}
	return firsts, nil
}

func saveWaiting(batch *pebble.Batch, steps []Waiting) {
	for _, w := range steps {
		for _, group := range w.lists() {
			save(batch, keyOf(waitingKey, group[:], w.At.Bytes()), w, nil)
		}
	}
}

func deleteWaiting(batch *pebble.Batch, steps []Waiting) {
	for _, w := range steps {
		for _, group := range w.lists() {
			batch.Delete(keyOf(waitingKey, group[:], w.At.Bytes()), nil)
		}
	}
}

// Lacks reports whether a vote can end the wait of a step. Otherwise it ends with another hold, or with an answer to a notice.
func (w Waiting) Lacks() bool { return w.Cause != CauseGroup && w.Cause != CauseNotice }

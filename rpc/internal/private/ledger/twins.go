package ledger

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Two groups are twins if they have the same range of nonces. A range follows from only 28 bits of a hash, so a member can search for
// a key that makes twins. An account that signs a creation for each of them then gets one address twice, and a node has only one
// contract at each address.
//
// Say that A is in both groups, and B only in the second. If A lacks the first creation, it must not run the second, which the late
// payload would undo. If A has run the first, the second fails on A and succeeds on B. That is a clash. Only A can see it, and the rules
// of execution cannot change, so A's guard stops the second group before it serves that result.

// checkTwins fails for a signed creation while a twin of its group is held. A contract's creations need not wait: a twin could reach
// their addresses only by creating that contract too.
func (r *blockRun) checkTwins(t *wire.Transaction) error {
	if t.Signed == nil || t.To != nil || t.Version < wire.Version4 || len(r.held) == 0 {
		return nil
	}
	own, err := r.State.Group(wire.PartiesHash(t.Parties))
	if err != nil {
		return err
	}
	for group := range r.held {
		if isTwin, err := r.Registry.MayBeTwin(r.State, own, group); isTwin || err != nil {
			return cmp.Or(err, errNeedsHeld)
		}
	}
	return nil
}

// judgeShown refuses to show contracts at the URL of a group that is stopped. While the group is held, it refuses those of its twins, as
// the other parties may have the group's own contract at such an address. The caller holds the locks.
func (a *Agreement) judgeShown(group common.Hash, addresses []common.Address, block uint64) error {
	h := a.holds[group]
	if err := a.judgeServed(group); err != nil || !h.Covers(block) {
		return err
	}
	state := a.Store.StateAt(block)
	for _, address := range addresses {
		holder, err := state.Group(wire.PartiesHash(a.Contracts[address]))
		isTwin, twinErr := a.Registry.MayBeTwin(state, holder, group)
		if err = cmp.Or(err, twinErr); isTwin || err != nil {
			return cmp.Or(err, a.ErrHeld(h))
		}
	}
	return nil
}

// firstNewClash returns the first transaction of a group in a block that has a clash, and whose receipt the node has not served.
func firstNewClash(found *statedb.StoredBlock, group common.Hash, served statedb.ServedGroup) (marker common.Hash, ok bool) {
	for _, r := range found.Receipts {
		isServed := func(result statedb.ServedResult) bool { return result.Index == r.Index }
		if r.Group == group && found.HasClash(r.Transaction) && !slices.ContainsFunc(served.Results, isServed) {
			return r.Transaction, true
		}
	}
	return marker, false
}

func describeClash(marker common.Hash, block uint64, parties string) string {
	return fmt.Sprintf("the transaction %v in block %d creates a contract at an address that another group of this node has taken, so "+
		"the creation fails here and may succeed on other parties' nodes; this node has stopped the contracts of %s, and once that is "+
		"acknowledged, it serves its own results, so no party should use a contract whose creation has failed here", marker, block, parties)
}

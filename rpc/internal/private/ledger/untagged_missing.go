package ledger

import (
	"encoding/json"
	"os"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A node cannot see from its own files that they are an old copy, but the chain shows each private transaction that it may have
// missed: as a marker without a payload. Such a marker belongs to other parties if the member that sent it has no payload for this
// node. Until that member has answered, the contracts that the two share may be behind. An ordinary restart finds no such marker
// of a member that has been away all along.

// ownersOf returns the keys of the other members by their accounts, and by the marker accounts in a file of the node program's.
func ownersOf(identity *tm.Identity, markerAccounts string) map[common.Address]string {
	owners := map[common.Address]string{}
	for _, member := range identity.Members {
		if member.Account != nil && !slices.Contains(identity.Keys, member.Key) {
			owners[*member.Account] = member.Key
		}
	}
	var links []struct{ Marker, Owner common.Address }
	text, _ := os.ReadFile(markerAccounts) // without it, their markers may be any member's
	json.Unmarshal(text, &links)
	for _, link := range links {
		if owner, isKnown := owners[link.Owner]; isKnown {
			owners[link.Marker] = owner
		}
	}
	return owners
}

// mayLackFrom reports whether a member may have the payload of a marker that this node could not open. The caller holds a.mu.
func (a *Agreement) mayLackFrom(party string) bool {
	r := &a.recovery
	return !r.current[party] && r.isMember(party) && a.unopened.Has(func(sender common.Address) bool {
		owner, isKnown := r.owners[sender]
		return !isKnown || owner == party
	})
}

// checkComplete fails if this node may have missed a payload without a tag that one of these parties has. The caller holds a.mu.
func (a *Agreement) checkComplete(parties []string) error {
	if i := slices.IndexFunc(parties, a.mayLackFrom); i >= 0 {
		return refusal(ReasonIncomplete, "this node may be behind: the chain has private transactions that it cannot open, and %s has not "+
			"answered whether they are for this node; `quorumkit status` says why", a.manager.Describe(parties[i]))
	}
	return nil
}

// mayHaveUntagged returns the members that may have payloads without tags which this node lacks. The journal remembers
// that there were some, as the node may have lost a group together with its payloads. Without any sign of them the network counts as
// new, or a node that joins it would wait for every member that is away. The caller holds the locks.
func (a *Agreement) mayHaveUntagged() (members []string) {
	r, isPossible := &a.recovery, a.Journal.HadUntagged.Load() || a.Journal.IsTagsOnly.Load() // the latter counts only old markers
	if r.identity == nil {
		return nil
	}
	for _, member := range r.identity.Members {
		if member.IsMember && !r.current[member.Key] {
			members = append(members, member.Key)
		}
		isPossible = isPossible || member.IsMember && member.Version < wire.Version4
	}
	if !isPossible {
		return nil
	}
	return members
}

// hasAllPayloads reports whether the node takes itself for complete with some parties. nil stands for all members.
func (a *Agreement) hasAllPayloads(parties []string) bool {
	a.rLockAll()
	defer a.rUnlockAll()
	if parties == nil {
		parties = a.mayHaveUntagged()
	}
	return !a.recovery.isBehindAny(parties) && a.checkComplete(parties) == nil
}

// OwnerOf returns the key of the member that has an account or marker account, or "".
func (a *Agreement) OwnerOf(account common.Address) string {
	all := &tm.Identity{Members: a.manager.LastIdentity().Members} // without own keys, so that this node counts too
	return ownersOf(all, a.MarkerAccounts)[account]
}

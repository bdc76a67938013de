package changes

import (
	"cmp"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Hold describes a group that is held, and the vote that would let it go on.
type Hold struct {
	ID          common.Hash    `json:"id"`
	Parties     []string       `json:"parties"`
	Block       uint64         `json:"block"`
	Transaction common.Hash    `json:"transaction"`
	IsRecord    bool           `json:"isRecord"` // that transaction has a change of parties or a checkpoint, and gets no private receipt
	Account     common.Address `json:"account"`
	Sender      string         `json:"sender"` // key of the member that has the account, if any
	Since       int64          `json:"since"`
	Cause       string         `json:"cause"`
	Text        string         `json:"text"`
	Count       int            `json:"count"`             // of the transactions that the vote would void
	Further     []common.Hash  `json:"further,omitempty"` // the next of those transactions, up to maxFurther
	OtherGroups int            `json:"otherGroups"`       // that the vote is cast in too, as they have the same party that is no member
	CanVoid     bool           `json:"canVoid"`
	Approved    []string       `json:"approved"`
	Missing     []string       `json:"missing"`
	NotAsked    []string       `json:"notAsked,omitempty"` // the new keys of parties that the group has only with a former one
	Absent      []string       `json:"absent,omitempty"`   // the other parties that are not asked, as they are denied or have left
	HasServed   bool           `json:"hasServed"`          // the vote would undo a result that this node has served
	HasApproved bool           `json:"hasApproved"`
}

// DescribeHolds returns the holds for the status, the oldest first.
func (k *Keeper) DescribeHolds() []Hold {
	identity := k.manager.LastIdentity()
	all, own := []Hold{}, identity.Keys
	describe := func(h ledger.FirstWait) Hold {
		return Hold{
			Parties: h.Parties, Block: h.At.Block(), Transaction: h.Transaction, Account: h.Account, Since: h.Since.Unix(),
			Sender: k.agreement.OwnerOf(h.Account), Cause: h.Cause, Text: k.agreement.Describe(h), Approved: []string{}, Missing: []string{},
			IsRecord: !h.At.IsTransaction(),
		}
	}
	now, release := k.Inspect()
	held, changing := now.Holds, now.Changing
	release()
	offers, err := k.offers()
	for group, h := range held {
		described := describe(h)
		if offer := offers[group]; err != nil {
			described.Text += ": " + err.Error()
		} else if offer != nil {
			if offer.first.Cause == statedb.CausePayload && k.registry.NextChange(h.Parties, offer.first.At-1) != math.MaxUint64 {
				described.Text += "; if it had run before it was lost, look for it in backups first, as a vote can make the parties of " +
					"a later change differ"
			}
			approvers := k.registry.Approvers(offer.Motion)
			described.ID, described.Count, described.CanVoid = offer.ID, offer.Count, offer.first.Cause != statedb.CauseVote
			described.Approved, described.Missing = wire.OrEmpty(approvers), wire.Without(offer.Voters(), approvers...)
			described.HasApproved, described.OtherGroups = k.hasApproved(offer), len(offer.castWith(offers))-1
			described.Further = offer.further
			var absent []string
			for _, each := range offer.castWith(offers) {
				absent, described.HasServed = wire.Union(absent, each.absent), described.HasServed || each.served != 0
			}
			for _, party := range wire.Without(absent, own...) {
				if identity.IsReplaced(party) {
					described.NotAsked = append(described.NotAsked, identity.PresentKey(party))
				} else {
					described.Absent = append(described.Absent, party)
				}
			}
			// A vote binds only those that cast it, so this node is asked even if the group has only a former key of it.
			if len(own) > 0 && !described.HasApproved && !wire.Overlaps(described.Missing, own) {
				described.Missing = wire.Union(described.Missing, own[:1])
			}
		}
		all = append(all, described)
	}
	for _, change := range changing {
		if len(change.Groups) == 0 && change.Cause == statedb.CauseState { // the others wait for a hold that is listed
			all = append(all, describe(change))
		}
	}
	slices.SortFunc(all, func(a, b Hold) int {
		return cmp.Or(cmp.Compare(a.Block, b.Block), slices.Compare(a.Parties, b.Parties))
	})
	return all
}

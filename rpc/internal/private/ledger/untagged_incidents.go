package ledger

import (
	"cmp"
	"fmt"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The results of a group without tags can change after the node has served them. The node cannot prevent that, so it reports it.

// noteServed stores the head as the last block whose results the node has offered for all groups. A payload that is withheld until
// a restart then still counts as late, while one that a restored node fetches does not.
func (x *Executor) noteServed() error {
	if x.served >= x.Head.Number || x.IsSyncing() || !x.Agreement.hasAllPayloads(nil) {
		return nil
	}
	x.served = x.Head.Number
	return x.Store.SaveServed(x.served)
}

func (x *Executor) mayHaveServed(parties []string, block uint64) bool {
	return block <= x.served || !x.IsSyncing() && x.Agreement.hasAllPayloads(parties)
}

// noteLatePayloads reports the transactions that are new in a block which the node took for complete.
func (x *Executor) noteLatePayloads(r *blockRun, before *statedb.StoredBlock) error {
	block, own := r.block.Number(), x.Manager.LastIdentity().Keys
	for _, e := range r.Executed {
		if e.Version >= wire.Version4 || before.Knows(e.Marker) || x.holds[wire.PartiesHash(e.Parties)].Covers(block) || !x.mayHaveServed(e.Parties, block) {
			continue
		}
		// A member that was denied gets the change that removed it only when it is back.
		if p := cmp.Or(x.ProposalAt(e.To), wire.DecodeProposal(e.Data, nil)); p != nil && wire.Overlaps(own, p.Absent()) {
			continue
		}
		text := fmt.Sprintf("%s delivered the payload of %v late, at block %d: results of %s from block %d on have changed after this "+
			"node could serve them", x.Manager.Names(e.Sender)[0], e.Marker, x.present, x.Manager.ListNames(e.Parties), block)
		if err := x.note(statedb.Incident{Kind: IncidentRewritten, Block: block, Transaction: e.Marker, Sender: e.Sender, Text: text}); err != nil {
			return err
		}
	}
	return nil
}

// noteOverruled reports that a decision changes the results from a block on.
func (x *Executor) noteOverruled(d *wire.Decided, block uint64) error {
	// The guard watches over what a group has served since it is final.
	if x.Registry.Standing(wire.PartiesHash(d.Motion.Parties)).IsFinalAfter(block-1) || !x.mayHaveServed(d.Motion.Parties, block) {
		return nil
	}
	text := fmt.Sprintf("the parties' decision in %v, which the account %v sent, leaves out what this node has run: results of %s from "+
		"block %d on have changed after it could serve them", d.Transaction, d.Account, x.Manager.ListNames(d.Motion.Parties), block)
	return x.note(statedb.Incident{Kind: IncidentRewritten, Block: block, Transaction: d.Transaction, Sender: x.Agreement.OwnerOf(d.Account), Text: text})
}

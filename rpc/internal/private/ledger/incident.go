package ledger

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Kinds of incidents.
const (
	IncidentRewritten = "rewritten" // results that this node could have served have changed
	IncidentDiffers   = "differs"   // the guard has stopped a final group; see served.go
	IncidentLeftOut   = "left_out"  // a new contract lacks a party that all contracts should have
)

// note stores an incident. Only the first of each kind and sender is kept, so that no party can fill the list. The log has all.
func (x *Executor) note(incident statedb.Incident) error {
	fmt.Printf("WARN %s\n", incident.Text)
	incident.ID = crypto.Keccak256Hash([]byte(incident.Kind), incident.Transaction[:])
	at := wire.Key(wire.IncidentKey, []byte(incident.Kind+incident.Sender))
	if earlier, err := statedb.Read(x.Store.Db, at); earlier != nil || err != nil {
		return err
	}
	return statedb.Save(x.Store.Db, at, incident, pebble.Sync)
}

// Acknowledge ends an incident, and reports whether it existed.
func (x *Executor) Acknowledge(ctx context.Context, id common.Hash) (bool, error) {
	for group, incident := range x.differences() {
		if incident.ID == id {
			return true, x.acceptDifference(ctx, group)
		}
	}
	all, err := x.Store.Incidents()
	for _, incident := range all {
		if incident.ID == id {
			return true, x.Store.Db.Delete(wire.Key(wire.IncidentKey, []byte(incident.Kind+incident.Sender)), pebble.Sync)
		}
	}
	return false, err
}

// noteServed stores the head as the last block whose results the node has offered for all groups. A payload that is withheld until
// a restart then still counts as late, while one that a restored node fetches does not.
func (x *Executor) noteServed() error {
	if x.served >= x.Head.Number || x.IsSyncing() || !x.Agreement.hasAllPayloads(nil) {
		return nil
	}
	x.served = x.Head.Number
	return statedb.Save(x.Store.Db, wire.Key(wire.ServedKey), x.served, pebble.NoSync)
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

// noteLeftOut reports new contracts of other members that lack a party of always_for. Each member applies that setting itself.
func (x *Executor) noteLeftOut(r *blockRun, before *statedb.StoredBlock) error {
	identity := x.Manager.LastIdentity()
	always, _ := identity.PartiesOfAll(x.always)
	for _, e := range r.Executed {
		if len(always) == 0 || e.Receipt.Contract == nil || r.block.Number() <= x.alwaysSince || before.HasRun(e.Marker) ||
			slices.Contains(identity.Keys, e.Sender) || wire.DecodeProposal(e.Data, nil) != nil {
			continue
		}
		missing := always
		for _, party := range e.Parties {
			missing = wire.Without(missing, party, identity.PresentKey(party))
		}
		if len(missing) == 0 {
			continue
		}
		text := fmt.Sprintf("%s created the private contract %v without %s, which transaction_manager.always_for names",
			x.Manager.Names(e.Sender)[0], *e.Receipt.Contract, x.Manager.ListNames(missing))
		if err := x.note(statedb.Incident{Kind: IncidentLeftOut, Block: r.block.Number(), Transaction: e.Marker, Sender: e.Sender, Text: text}); err != nil {
			return err
		}
	}
	return nil
}

// loadAlwaysSince finds the block since which this node has its present always_for. Older contracts need not have those parties.
func (x *Executor) loadAlwaysSince(ctx context.Context) (err error) {
	var stored struct {
		Setting []string
		Since   uint64
	}
	setting := x.Manager.LastIdentity().AlwaysFor
	if setting == nil {
		setting = x.always
	}
	if _, err = x.Store.Load(wire.Key(wire.AlwaysKey), &stored); err == nil && !slices.Equal(stored.Setting, setting) {
		stored.Setting = setting
		if stored.Since, err = x.Chain.Height(ctx); err == nil {
			err = statedb.Save(x.Store.Db, wire.Key(wire.AlwaysKey), stored, pebble.Sync)
		}
	}
	x.alwaysSince = stored.Since
	return err
}

package private

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// Kinds of incidents.
const (
	IncidentRewritten = "rewritten" // results that this node could have served have changed
	IncidentDiffers   = "differs"   // the guard has stopped a final group; see served.go
	IncidentLeftOut   = "left_out"  // a new contract lacks a party that all contracts should have
)

// An Incident is something that another party has done, and that the operator has to know. It lasts until it is acknowledged.
type Incident struct {
	ID          common.Hash `json:"id"`
	Kind        string      `json:"kind"`
	Block       uint64      `json:"block"`
	Transaction common.Hash `json:"transaction"`
	Sender      string      `json:"sender"`
	Text        string      `json:"text"`
}

// note stores an incident. Only the first of each kind and sender is kept, so that no party can fill the list. The log has all.
func (x *Executor) note(incident Incident) error {
	fmt.Printf("WARN %s\n", incident.Text)
	incident.ID = crypto.Keccak256Hash([]byte(incident.Kind), incident.Transaction[:])
	at := key(incidentKey, []byte(incident.Kind+incident.Sender))
	if earlier, err := read(x.store.db, at); earlier != nil || err != nil {
		return err
	}
	return save(x.store.db, at, incident, pebble.Sync)
}

func (s *store) incidents() ([]Incident, error) {
	all := []Incident{}
	err := each(s.db, key(incidentKey), nil, func(_, value []byte) (bool, error) {
		all = append(all, Incident{})
		return true, rlp.DecodeBytes(value, &all[len(all)-1])
	})
	return all, err
}

// Acknowledge ends an incident, and reports whether it existed.
func (x *Executor) Acknowledge(ctx context.Context, id common.Hash) (bool, error) {
	for group, incident := range x.differences() {
		if incident.ID == id {
			return true, x.acceptDifference(ctx, group)
		}
	}
	all, err := x.store.incidents()
	for _, incident := range all {
		if incident.ID == id {
			return true, x.store.db.Delete(key(incidentKey, []byte(incident.Kind+incident.Sender)), pebble.Sync)
		}
	}
	return false, err
}

// noteServed stores the head as the last block whose results the node has offered for all groups. A payload that is withheld until
// a restart then still counts as late, while one that a restored node fetches does not.
func (x *Executor) noteServed() error {
	if x.served >= x.head.Number || x.IsSyncing() || !x.agreement.hasAllPayloads(nil) {
		return nil
	}
	x.served = x.head.Number
	return save(x.store.db, key(servedKey), x.served, pebble.NoSync)
}

func (x *Executor) mayHaveServed(parties []string, block uint64) bool {
	return block <= x.served || !x.IsSyncing() && x.agreement.hasAllPayloads(parties)
}

// noteLatePayloads reports the transactions that are new in a block which the node took for complete.
func (x *Executor) noteLatePayloads(r *blockRun, before *record) error {
	block, own := r.block.number(), x.manager.LastIdentity().Keys
	for _, e := range r.executed {
		if e.Version >= version4 || before.knows(e.marker) || x.holds[partiesHash(e.Parties)].covers(block) || !x.mayHaveServed(e.Parties, block) {
			continue
		}
		// A member that was denied gets the change that removed it only when it is back.
		if p := cmp.Or(x.proposalAt(e.To), decodeProposal(e.Data, nil)); p != nil && overlaps(own, p.absent()) {
			continue
		}
		text := fmt.Sprintf("%s delivered the payload of %v late, at block %d: results of %s from block %d on have changed after this "+
			"node could serve them", x.manager.Names(e.sender)[0], e.marker, x.present, x.manager.ListNames(e.Parties), block)
		if err := x.note(Incident{Kind: IncidentRewritten, Block: block, Transaction: e.marker, Sender: e.sender, Text: text}); err != nil {
			return err
		}
	}
	return nil
}

// knows reports whether a transaction has run or waits.
func (r *record) knows(tx common.Hash) bool {
	return r.hasRun(tx) || slices.ContainsFunc(r.Waiting, func(w waiting) bool { return w.Transaction == tx })
}

func (r *record) hasRun(tx common.Hash) bool {
	return slices.ContainsFunc(r.Receipts, func(receipt *Receipt) bool { return receipt.Transaction == tx })
}

// noteOverruled reports that a decision changes the results from a block on.
func (x *Executor) noteOverruled(d *decided, block uint64) error {
	// The guard watches over what a group has served since it is final.
	if x.registry.standing(partiesHash(d.Motion.Parties)).isFinalAfter(block-1) || !x.mayHaveServed(d.Motion.Parties, block) {
		return nil
	}
	text := fmt.Sprintf("the parties' decision in %v, which the account %v sent, leaves out what this node has run: results of %s from "+
		"block %d on have changed after it could serve them", d.Transaction, d.Account, x.manager.ListNames(d.Motion.Parties), block)
	return x.note(Incident{Kind: IncidentRewritten, Block: block, Transaction: d.Transaction, Sender: x.agreement.ownerOf(d.Account), Text: text})
}

// noteLeftOut reports new contracts of other members that lack a party of always_for. Each member applies that setting itself.
func (x *Executor) noteLeftOut(r *blockRun, before *record) error {
	identity := x.manager.LastIdentity()
	always, _ := identity.PartiesOfAll(x.always)
	for _, e := range r.executed {
		if len(always) == 0 || e.receipt.Contract == nil || r.block.number() <= x.alwaysSince || before.hasRun(e.marker) ||
			slices.Contains(identity.Keys, e.sender) || decodeProposal(e.Data, nil) != nil {
			continue
		}
		missing := always
		for _, party := range e.Parties {
			missing = without(missing, party, identity.PresentKey(party))
		}
		if len(missing) == 0 {
			continue
		}
		text := fmt.Sprintf("%s created the private contract %v without %s, which transaction_manager.always_for names",
			x.manager.Names(e.sender)[0], *e.receipt.Contract, x.manager.ListNames(missing))
		if err := x.note(Incident{Kind: IncidentLeftOut, Block: r.block.number(), Transaction: e.marker, Sender: e.sender, Text: text}); err != nil {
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
	setting := x.manager.LastIdentity().AlwaysFor
	if setting == nil {
		setting = x.always
	}
	if _, err = x.store.load(key(alwaysKey), &stored); err == nil && !slices.Equal(stored.Setting, setting) {
		stored.Setting = setting
		if stored.Since, err = x.chain.height(ctx); err == nil {
			err = save(x.store.db, key(alwaysKey), stored, pebble.Sync)
		}
	}
	x.alwaysSince = stored.Since
	return err
}

package ledger

import (
	"context"
	"fmt"
	"slices"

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
	IncidentLost      = "lost"      // a party waits for a payload that this node has run, and has lost since
	IncidentClash     = "clash"     // the guard has stopped a group whose new contract has a taken address; see twins.go
	IncidentKeyLost   = "key_lost"  // a restore has lost a TM key; see lost_blocks.go
)

// note stores an incident. The log also has those that the store leaves out.
func (x *Executor) note(incident statedb.Incident) error {
	fmt.Printf("WARN %s\n", incident.Text)
	incident.ID = crypto.Keccak256Hash([]byte(incident.Kind), incident.Transaction[:])
	return x.Store.AddIncident(incident)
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
			return true, x.Store.DeleteIncident(incident)
		}
	}
	return false, err
}

// noteRetiredSignature reports a decision that this node ignores, and that its other parties count.
func (x *Executor) noteRetiredSignature(d *wire.Decided) error {
	text := fmt.Sprintf("the decision in %v has the signature of a key that this node has replaced, so it counts only on the other "+
		"nodes of %s, whose results may differ from block %d on: have this node removed from their contracts, and added again",
		d.Transaction, x.Manager.ListNames(d.Motion.Parties), d.At.Block())
	return x.note(statedb.Incident{Kind: IncidentRewritten, Block: d.At.Block(), Transaction: d.Transaction, Sender: d.Own[0], Text: text})
}

// noteLostPayload reports another party's vote to void a transaction whose results this node has, and whose payload it has lost. The
// node is not paused, so nothing else would show that the others wait for it.
func (x *Executor) noteLostPayload(ctx context.Context, d *wire.Decided) error {
	first := d.Content().Span.First
	if d.Content().Kind != wire.VoidVote || d.IsOwn() || first == 0 || first.Block() > x.Head.Number {
		return nil
	}
	ran, err := x.Store.ResultsOf(first.Block())
	if err != nil || !slices.ContainsFunc(ran.Receipts, func(r *wire.Receipt) bool {
		return wire.PositionOf(first.Block(), int(r.Index)) == first && r.Group == wire.PartiesHash(d.Motion.Parties) && !IsRejected(r)
	}) {
		return err
	}
	blocks, err := x.Chain.Fetch(ctx, []uint64{first.Block()})
	if err != nil {
		return err
	}
	for _, c := range blocks[0].Candidates {
		if c.At == first && c.Payload == nil {
			text := fmt.Sprintf("this node has run the private transaction %v, and has lost its payload; the group of %s is paused "+
				"on another node, which has voted to void it", c.Tx.Hash(), x.Manager.ListNames(d.Motion.Parties))
			return x.note(statedb.Incident{Kind: IncidentLost, Block: first.Block(), Transaction: c.Tx.Hash(), Text: text})
		}
	}
	return nil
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
func (x *Executor) loadAlwaysSince(ctx context.Context) error {
	setting := x.Manager.LastIdentity().AlwaysFor
	if setting == nil {
		setting = x.always
	}
	stored, err := x.Store.AlwaysFor()
	if err == nil && !slices.Equal(stored.Setting, setting) {
		stored.Setting = setting
		if stored.Since, err = x.Chain.Height(ctx); err == nil {
			err = x.Store.SaveAlwaysFor(stored)
		}
	}
	x.alwaysSince = stored.Since
	return err
}

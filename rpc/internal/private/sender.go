package private

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Sender checks this node's transactions, and gives their payloads to the parties. It is safe for concurrent use.
type Sender struct {
	*ledger.Ledger
	reader    *ledger.Reader
	chain     *evm.Chain
	manager   *tm.Client
	agreement *ledger.Agreement
	changes   *changes.Changes
	keeper    *changes.Keeper
	always    []string // see Settings
}

// draft is a transaction on its way to its parties.
type draft struct {
	*wire.Transaction
	identity   *tm.Identity
	sender     string       // key of this node
	recipients []string     // keys that get the payload
	isStored   bool         // the data is fixed, in a stored payload
	key        *wire.TagKey // nil before version 4
}

// A MarkerFunc returns the data of a transaction's marker for a nonce. It can be called again with another nonce.
type MarkerFunc func(ctx context.Context, nonce uint64) ([]byte, error)

// Unfit is a refusal whose cause is the transaction itself. All other errors of a [Sender] can pass.
type Unfit struct{ error }

func (u Unfit) Unwrap() error { return u.error }

func unfit(err error) error {
	if err == nil {
		return nil
	}
	return Unfit{err}
}

// Prepare checks a transaction, and sets its parties and version. from is the sender's key, or empty for one of the node's own.
//
// All waiting for other parties happens here if possible, as the account's later transactions wait for whoever holds a nonce.
// Before version 4 the nonce is part of the payload, so the result delivers it.
func (s *Sender) Prepare(ctx context.Context, t *wire.Transaction, from string, to []string) (_ MarkerFunc, err error) {
	defer func() {
		if u, isUnfit := err.(Unfit); isUnfit {
			err = Unfit{s.manager.ErrorWithNames(u.error)}
		} else {
			err = s.manager.ErrorWithNames(err)
		}
	}()
	d := &draft{Transaction: t}
	if err := s.complete(ctx, d, from, to); err != nil {
		return nil, err
	}
	if d.key == nil {
		return func(ctx context.Context, nonce uint64) ([]byte, error) {
			t.Nonce = nonce
			hash, err := s.send(ctx, d)
			return hash, s.manager.ErrorWithNames(err)
		}, s.manager.AwaitPresent(ctx, d.recipients)
	}
	hash, err := s.send(ctx, d)
	return func(_ context.Context, nonce uint64) ([]byte, error) {
		t.Nonce = nonce
		return d.key.Tagged(hash, wire.MarkerInput(hash, t.From, nonce)), nil
	}, err
}

// send gives the payload of a draft to its parties, and returns its hash.
func (s *Sender) send(ctx context.Context, d *draft) ([]byte, error) {
	text, err := d.Encode()
	if err != nil {
		return nil, err
	}
	return s.manager.Send(ctx, text, d.sender, d.recipients, d.key != nil)
}

// DeliverStored is like Prepare for a signed public transaction that serves as its own marker. Its data is the hash of a payload
// that the node's transaction manager has stored. Of options, only Message, Mandatory and Data are used; Data is the
// stored payload, which the sender's checks need.
func (s *Sender) DeliverStored(ctx context.Context, tx *types.Transaction, options *wire.Transaction, from string, to []string) error {
	d := &draft{Transaction: &wire.Transaction{Nonce: tx.Nonce(), HasNonce: true, To: tx.To(), Data: options.Data, Gas: tx.Gas()}, isStored: true}
	d.SetOptions(options.Options())
	config, err := s.chain.RequireConfig()
	if err != nil {
		return err
	}
	if d.From, err = types.Sender(types.LatestSigner(config), tx); err != nil {
		return err
	}
	if err := s.complete(ctx, d, from, to); err != nil {
		return s.manager.ErrorWithNames(err)
	}
	terms, err := d.EncodeTerms()
	if err != nil {
		return err
	}
	// With an announcement too, as clients ask the parties for the data by the hash in the transaction.
	origin, err := s.manager.SendSigned(ctx, tx.Data(), tx.Hash(), d.recipients, terms, d.key != nil)
	if err == nil && d.key != nil {
		d.sender, d.StoredKey = origin.SenderKey, origin.Secret
		err = s.announce(ctx, d, tx)
	}
	return s.manager.ErrorWithNames(err)
}

// complete chooses a draft's parties and version, and refuses a transaction that cannot do what its sender means.
func (s *Sender) complete(ctx context.Context, d *draft, from string, to []string) (err error) {
	if d.identity, err = s.manager.Identity(ctx); err != nil {
		return err
	}
	if len(d.identity.Departed(to)) > 0 { // they may have joined a moment ago
		if d.identity, err = s.manager.Refresh(ctx, nil); err != nil {
			return err
		}
	}
	if d.Signed != nil {
		if err := d.UnpackSigned(); err != nil {
			return err
		}
	}
	if d.To == nil {
		if p := wire.DecodeProposal(d.Data, nil); p != nil {
			return s.completeProposal(ctx, d, p, from)
		}
	} else if p := s.ProposalAt(d.To); p != nil {
		return s.completeVote(ctx, d, p, from)
	}
	contract := d.To
	if d.Message {
		if d.To != nil && statedb.IsVoteOrCancel(d.Data) { // a proposal could get this address before the message runs, and would count it unchecked
			return unfit(changes.ErrNoChange(*d.To))
		}
		if contract = nil; d.To == nil || s.IsPrivate(*d.To) {
			return evm.ErrMessageToContract
		}
	}
	if contract == nil {
		d.sender, d.Parties, err = s.partiesOfNew(d.identity, from, to)
		err = cmp.Or(err, changes.CheckNewParties(d.identity, wire.Without(d.Parties, d.identity.Former...)))
	} else {
		d.sender, d.Parties, err = s.partiesOfCall(ctx, d, from, to)
	}
	if err != nil {
		return err
	}
	if wire.Overlaps(d.Parties, d.identity.Former) {
		return fmt.Errorf("a former key of this node is among the parties, and can only read: name the present key, %s, and "+
			"give it the old key's contracts with `quorumkit private replace-party NAME --all`", d.identity.Keys[0])
	}
	d.recipients = wire.Without(d.Parties, d.sender)
	if d.Mandatory = wire.Union(d.Mandatory); !wire.IsSubset(d.Mandatory, d.Parties) {
		return fmt.Errorf("%w, and %s is not", evm.ErrMandatory, wire.Without(d.Mandatory, d.Parties...)[0])
	}
	if err := s.checkChainID(d); err != nil {
		return err
	}
	executed, err := s.asExecuted(d.Transaction)
	if err != nil {
		return err
	}
	if err := s.chain.CheckRoleNow(ctx, &executed); err != nil {
		return err
	}
	if err := s.setVersion(ctx, d); err != nil { // last but one, as it may open the group
		return err
	}
	executed.Version, executed.Seen, executed.GroupChain = d.Version, d.Seen, d.GroupChain
	d.Seen, err = s.checkReach(ctx, executed)
	return err
}

// completeProposal is complete for a transaction that proposes a change.
func (s *Sender) completeProposal(ctx context.Context, d *draft, p *wire.Proposal, from string) (err error) {
	if d.identity, err = s.manager.Refresh(ctx, nil); err != nil {
		return err
	}
	if p.IsExtension {
		if d.Signed != nil || d.isStored { // the data is fixed, so the node cannot complete the request
			return unfit(errors.New("a signed transaction cannot ask for an extension: use quorumExtension_extendContract"))
		}
		if p, err = s.changes.UpgradeExtension(ctx, d.identity, p); err != nil {
			return err
		}
		d.Data = p.Encode()
	} else if err := p.Validate(); err != nil {
		return unfit(err)
	} else if err := s.changes.CheckVersions(ctx, p); err != nil {
		return err
	}
	if err := s.changes.CheckApproval(ctx, d.identity, p); err != nil {
		return err
	}
	return s.completeChange(ctx, d, p, from)
}

// completeVote is complete for a transaction to a proposal. It reaches all the proposal's parties, whichever were named.
func (s *Sender) completeVote(ctx context.Context, d *draft, p *wire.Proposal, from string) (err error) {
	if d.identity, err = s.manager.Refresh(ctx, nil); err != nil {
		return err
	}
	if err := s.completeChange(ctx, d, p, from); err != nil {
		return err
	}
	if approves, _ := statedb.DecodeVote(d.Data); approves {
		return s.changes.CheckApproval(ctx, d.identity, p)
	}
	return nil
}

// completeChange addresses a proposal or a vote, and refuses it if it would do nothing.
func (s *Sender) completeChange(ctx context.Context, d *draft, p *wire.Proposal, from string) (err error) {
	d.Parties, d.Version = p.Audience(), p.Version()
	senders := d.Parties
	if d.To == nil {
		senders = p.Proposers()
	}
	if d.sender, err = d.identity.Sender(from, senders); err != nil {
		return err
	}
	d.recipients = wire.Without(d.Parties, d.sender)
	if p.IsExtension {
		if d.GroupChain = false; d.Signed != nil {
			return unfit(errors.New("this extension takes no votes that are signed for the private URL"))
		}
	}
	if !p.IsExtension || d.To != nil {
		d.recipients = wire.Without(d.recipients, d.identity.Departed(d.recipients)...)
	}
	if p.IsTagged { // the voters need only tags, as a change is the way out for a group that can agree on no checkpoint
		if err := s.keeper.Open(ctx, d.Parties, d.Spared()); err != nil {
			return err
		}
		key := s.Registry.Standing(wire.PartiesHash(d.Parties)).Key
		if err := s.tag(ctx, d, &key); err != nil {
			return err
		}
	}
	if err := s.checkTagged(d); err != nil {
		return err
	}
	trial := statedb.Placed{Sender: d.sender}
	if trial.Transaction, err = s.asExecuted(d.Transaction); err != nil {
		return err
	}
	state, done := s.LatestState()
	defer done()
	receipt := trial.Receipt()
	if _, err := statedb.NewResults(state, &s.Registry).RunChange(&trial, receipt); err != nil || receipt.Reason == "" {
		return err
	}
	return unfit(errors.New(receipt.Reason))
}

// DecidesOnParties reports whether a transaction proposes a change of parties, or votes on one.
func (s *Sender) DecidesOnParties(t *wire.Transaction) bool {
	if t.To == nil {
		return wire.DecodeProposal(t.Data, nil) != nil
	}
	return s.ProposalAt(t.To) != nil || t.Message && statedb.IsVoteOrCancel(t.Data)
}

func (s *Sender) latestGroup(parties []string) (*statedb.Group, error) {
	state, done := s.LatestState()
	defer done()
	return s.chain.GroupIn(state, parties)
}

// checkChainID refuses a transaction that is meant for one group, and would go to another.
func (s *Sender) checkChainID(d *draft) error {
	if d.Signed != nil {
		if err := s.reader.CheckSignedFor(d.Parties); err != nil {
			return err
		}
	}
	if d.ChainID == nil {
		return nil
	}
	g, err := s.latestGroup(d.Parties)
	if err == nil && g.ChainID.Cmp(d.ChainID) != 0 {
		err = fmt.Errorf("the transaction would be private to %s, who are not the group with chain id %v: use the private URL %s",
			tm.JoinWithAnd(d.Parties), d.ChainID, g.Path())
	}
	return err
}

// tag gives a draft version 4. It refuses to add to a group that is held, as the sender's checks would use an old state.
func (s *Sender) tag(ctx context.Context, d *draft, key *wire.TagKey) error {
	if s.CurrentHolds()[key.Group].At != 0 {
		if err := s.agreement.Check(ctx, ledger.Scope{Parties: d.Parties}); ledger.ReasonOf(err) == ledger.ReasonHeld {
			return err
		}
	}
	now, done := s.Inspect()
	err := now.JudgeServed(key.Group)
	d.key, d.Version, d.Seen = key, wire.Version4, now.State.Block
	done()
	return cmp.Or(err, s.changes.CheckNoNotice(ctx, d.Parties))
}

// setVersion chooses version 4 if the group has tags or can get them now, and otherwise version 2 if all parties run it.
func (s *Sender) setVersion(ctx context.Context, d *draft) (err error) {
	if key, err := s.keeper.KeyFor(ctx, d.Transaction); err != nil {
		return err
	} else if key != nil {
		return s.tag(ctx, d, key)
	}
	if err := s.checkTagged(d); err != nil {
		return err
	}
	s.keeper.NoteUntagged(d.Parties)
	if d.Version, err = s.manager.CommonVersion(ctx, d.Parties, wire.Version2); err != nil || d.Version >= wire.Version2 {
		return err
	}
	switch {
	case d.Signed != nil:
		return wire.ErrOutdated(s.manager, "a transaction that is signed for the private URL", d.Parties, wire.Version2)
	case d.Message:
		return wire.ErrOutdated(s.manager, "a private message", d.Parties, wire.Version2)
	case len(d.Mandatory) > 0:
		return wire.ErrOutdated(s.manager, "a mandatory recipient", d.Parties, wire.Version2)
	}
	d.GroupChain = false
	return nil
}

// PartiesOfNew returns all parties that a contract would have if from created it for these recipients.
func (s *Sender) PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error) {
	identity, err := s.manager.Identity(ctx)
	if err != nil {
		return nil, err
	}
	_, parties, err := s.partiesOfNew(identity, from, to)
	return parties, s.manager.ErrorWithNames(err)
}

// partiesOfNew returns the sender's key and all parties of a creation or a message.
func (s *Sender) partiesOfNew(identity *tm.Identity, from string, to []string) (string, []string, error) {
	always, alwaysErr := identity.PartiesOfAll(s.always)
	sender, err := identity.Sender(from, nil)
	return sender, wire.Union([]string{sender}, to, always), errors.Join(err, alwaysErr)
}

// partiesOfCall returns the sender's key and all parties of a transaction to a contract.
func (s *Sender) partiesOfCall(ctx context.Context, d *draft, from string, to []string) (string, []string, error) {
	parties, err := s.WritableParties(*d.To)
	if err = unfit(err); err == nil {
		err = s.agreement.Check(ctx, ledger.Scope{Addresses: []common.Address{*d.To}})
	}
	if err != nil {
		return "", nil, err
	}
	sender, err := d.identity.Sender(from, parties)
	if err != nil {
		return "", nil, err
	}
	if departed := d.identity.Departed(wire.Without(parties, sender)); len(departed) > 0 {
		advice := "remove or replace each party that is no longer a member, with `quorumkit private remove-party NAME --all`"
		if slices.ContainsFunc(departed, d.identity.IsReplaced) {
			advice = "a party has a new key, which the others must approve: see `quorumkit votes`, or propose that with " +
				"`quorumkit private replace-party NAME --all`"
		}
		return "", nil, fmt.Errorf("%v is private to %s: %s", *d.To, tm.JoinWithAnd(parties), advice)
	}
	// The sender need not name the parties of every new contract, and an older contract may not have them.
	always, _ := d.identity.PartiesOfAll(s.always)
	if named := wire.Union([]string{sender}, to); wire.IsSubset(named, parties) && wire.IsSubset(parties, wire.Union(named, always)) {
		return sender, parties, nil
	}
	others := s.manager.Names(wire.Without(parties, sender)...)
	slices.Sort(others)
	list, _ := json.Marshal(others)
	advice := fmt.Sprintf("set privateFor to %s", list)
	if d.GroupChain {
		if len(others) == 0 {
			others = s.manager.Names(sender) // a private URL names at least one party
		}
		g, err := s.latestGroup(parties)
		if err != nil {
			return "", nil, err
		}
		advice = fmt.Sprintf("their group has the URL %s, or use this node's private URL /private/%s",
			g.Path(), strings.ReplaceAll(strings.Join(others, ","), "/", "%2F"))
	}
	return "", nil, unfit(fmt.Errorf("%v is private to %s: %s", *d.To, tm.JoinWithAnd(parties), advice))
}

// announce delivers the payload of a stored transaction, and waits until its announcement is in a block.
func (s *Sender) announce(ctx context.Context, d *draft, tx *types.Transaction) error {
	name := ledger.AnnouncedName(tx.Hash())
	isNamed := func() bool {
		state, done := s.LatestState()
		defer done()
		isNamed, _ := s.chain.WasNamed(ctx, state, name) // after an error the wait below fails
		return isNamed
	}
	if !isNamed() { // a client may send the same transaction again
		hash, err := s.send(ctx, d)
		if err != nil {
			return err
		}
		data := slices.Concat(name, hash)
		if _, err := s.keeper.Publish(ctx, d.key.Tagged(data, wire.AnnouncementInput(data)), d.From); err != nil {
			return err
		}
		if err := s.keeper.AwaitChain(ctx, isNamed); err != nil {
			return err
		}
	}
	state, done := s.LatestState()
	defer done()
	first, err := state.Announcement(name)
	if err == nil && (len(first) == 0 || !bytes.Equal(first, d.key.Tagged(first, wire.AnnouncementInput(first)))) {
		err = errors.New("another marker on the chain has claimed this transaction: store its data and sign it again")
	}
	return err
}

// checkReach refuses a transaction that needs a contract with other parties. The sender's node can name that contract,
// while the receipt may say only what all parties know.
//
// It returns the transaction's Seen. While a wider group is held, that is the block before the hold, so that the transaction
// need not wait for contracts which the missing payload might create. A transaction that uses a newer contract keeps its Seen.
func (s *Sender) checkReach(ctx context.Context, t wire.Transaction) (seen uint64, _ error) {
	seen = t.Seen
	wider, isHeld := s.CurrentHolds().First(t.Seen, t.Parties)
	if isHeld = isHeld && t.Version >= wire.Version4; isHeld {
		t.Seen = wider.At.Block() - 1
	}
	if t.Message || !s.HasOtherGroups(t.Parties) {
		return t.Seen, nil
	}
	if mayReach, err := s.MayReachOthers(t.To); err != nil || !mayReach {
		return t.Seen, err
	}
	state, done := s.LatestState()
	defer done()
	guard, _, err := s.chain.Simulate(ctx, state, &t, nil)
	if err == nil && isHeld && guard.Foreign != nil {
		t.Seen = seen
		if guard, _, err = s.chain.Simulate(ctx, state, &t, nil); err == nil && guard.Conflict() == nil && guard.MayMissContract() {
			err = s.agreement.ErrHeld(wider) // it would hold its own group too
		}
	}
	if err != nil {
		return t.Seen, err
	}
	return t.Seen, unfit(guard.Conflict())
}

// asExecuted returns a copy of a transaction with the sender and nonce that it runs with.
func (s *Sender) asExecuted(t *wire.Transaction) (wire.Transaction, error) {
	executed := *t
	if t.Signed == nil {
		if !t.HasNonce {
			executed.Nonce = statedb.UnusedNonce
		}
		return executed, nil
	}
	g, err := s.latestGroup(t.Parties)
	if err != nil {
		return executed, err
	}
	executed.From, executed.Nonce, err = t.Signer(g.ChainID)
	return executed, unfit(err)
}

// checkTagged refuses to send a payload without a tag once this node or one of the parties has ended those.
func (s *Sender) checkTagged(d *draft) error {
	if d.key != nil || !s.NeedsTags(s.manager.LastIdentity(), d.Parties) {
		return nil
	} else if len(d.identity.Outdated(d.Parties, wire.Version4)) > 0 {
		return wire.ErrOutdated(s.manager, "a private transaction with a node that takes only tagged payloads", d.Parties, wire.Version4)
	}
	return statedb.ErrFinalGroup
}

package private

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/tm"
)

// Sender checks this node's transactions, and gives their payloads to the parties. It is safe for concurrent use.
type Sender struct {
	*ledger
	chain     *chain
	manager   *tm.Client
	agreement *agreement
	changes   *Changes
	keeper    *Keeper
	always    []string // see Settings
}

// draft is a transaction on its way to its parties.
type draft struct {
	*Transaction
	identity   *tm.Identity
	sender     string   // key of this node
	recipients []string // keys that get the payload
	isStored   bool     // the data is fixed, in a stored payload
	key        *tagKey  // nil before version 4
}

// A MarkerFunc returns the data of a transaction's marker for a nonce. It can be called again with another nonce.
type MarkerFunc func(ctx context.Context, nonce uint64) ([]byte, error)

// Prepare checks a transaction, and sets its parties and version. from is the sender's key, or empty for one of the node's own.
//
// All waiting for other parties happens here if possible, as the account's later transactions wait for whoever holds a nonce.
// Before version 4 the nonce is part of the payload, so the result delivers it.
func (s *Sender) Prepare(ctx context.Context, t *Transaction, from string, to []string) (_ MarkerFunc, err error) {
	defer func() { err = s.manager.ErrorWithNames(err) }()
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
		return d.key.tagged(hash, markerInput(hash, t.From, nonce)), nil
	}, err
}

// send gives the payload of a draft to its parties, and returns its hash.
func (s *Sender) send(ctx context.Context, d *draft) ([]byte, error) {
	text, err := d.encode()
	if err != nil {
		return nil, err
	}
	return s.manager.Send(ctx, text, d.sender, d.recipients, d.key != nil)
}

// spared returns the account whose next nonce the client has taken, if any; see Publisher.
func (t *Transaction) spared() (account common.Address) {
	if t.HasNonce {
		account = t.From
	}
	return account
}

// DeliverStored is like Prepare for a signed public transaction that serves as its own marker. Its data is the hash of a payload
// that the node's transaction manager has stored. Of options, only Message, Mandatory and Data are used; Data is the
// stored payload, which the sender's checks need.
func (s *Sender) DeliverStored(ctx context.Context, tx *types.Transaction, options *Transaction, from string, to []string) error {
	d := &draft{Transaction: &Transaction{Nonce: tx.Nonce(), HasNonce: true, To: tx.To(), Data: options.Data, Gas: tx.Gas()}, isStored: true}
	d.setOptions(options.options())
	config, err := s.chain.chainConfig()
	if err != nil {
		return err
	}
	if d.From, err = types.Sender(types.LatestSigner(config), tx); err != nil {
		return err
	}
	if err := s.complete(ctx, d, from, to); err != nil {
		return s.manager.ErrorWithNames(err)
	}
	terms, err := d.encodeTerms()
	if err != nil {
		return err
	}
	// With an announcement too, as clients ask the parties for the data by the hash in the transaction.
	origin, err := s.manager.SendSigned(ctx, tx.Data(), tx.Hash(), d.recipients, terms, d.key != nil)
	if err == nil && d.key != nil {
		d.sender, d.storedKey = origin.SenderKey, origin.Secret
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
		if err := d.unpackSigned(); err != nil {
			return err
		}
	}
	if d.To == nil {
		if p := decodeProposal(d.Data, nil); p != nil {
			return s.completeProposal(ctx, d, p, from)
		}
	} else if p := s.proposalAt(d.To); p != nil {
		return s.completeVote(ctx, d, p, from)
	}
	contract := d.To
	if d.Message {
		if d.To != nil && isVoteOrCancel(d.Data) { // a proposal could get this address before the message runs, and would count it unchecked
			return errNoChange(*d.To)
		}
		if contract = nil; d.To == nil || s.isPrivate(*d.To) {
			return errMessageToContract
		}
	}
	if contract == nil {
		d.sender, d.Parties, err = s.partiesOfNew(d.identity, from, to)
		err = cmp.Or(err, checkNewParties(d.identity, without(d.Parties, d.identity.Former...)))
	} else {
		d.sender, d.Parties, err = s.partiesOfCall(ctx, d, from, to)
	}
	if err != nil {
		return err
	}
	if overlaps(d.Parties, d.identity.Former) {
		return fmt.Errorf("a former key of this node is among the parties, and can only read: name the present key, %s, and "+
			"give it the old key's contracts with `quorumkit private replace-party NAME --all`", d.identity.Keys[0])
	}
	d.recipients = without(d.Parties, d.sender)
	if d.Mandatory = union(d.Mandatory); !isSubset(d.Mandatory, d.Parties) {
		return fmt.Errorf("%w, and %s is not", errMandatory, without(d.Mandatory, d.Parties...)[0])
	}
	if err := s.checkChainID(d); err != nil {
		return err
	}
	executed, err := s.asExecuted(d.Transaction)
	if err != nil {
		return err
	}
	if err := s.chain.checkRoleNow(ctx, &executed); err != nil {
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
func (s *Sender) completeProposal(ctx context.Context, d *draft, p *proposal, from string) (err error) {
	if d.identity, err = s.manager.Refresh(ctx, nil); err != nil {
		return err
	}
	if p.isExtension {
		if d.Signed != nil || d.isStored { // the data is fixed, so the node cannot complete the request
			return errors.New("a signed transaction cannot ask for an extension: use quorumExtension_extendContract")
		}
		if p, err = s.changes.upgradeExtension(ctx, d.identity, p); err != nil {
			return err
		}
		d.Data = p.encode()
	} else if err := p.validate(); err != nil {
		return err
	} else if err := s.changes.checkVersions(ctx, p); err != nil {
		return err
	}
	if err := s.changes.checkApproval(ctx, d.identity, p); err != nil {
		return err
	}
	return s.completeChange(ctx, d, p, from)
}

// completeVote is complete for a transaction to a proposal. It reaches all the proposal's parties, whichever were named.
func (s *Sender) completeVote(ctx context.Context, d *draft, p *proposal, from string) (err error) {
	if d.identity, err = s.manager.Refresh(ctx, nil); err != nil {
		return err
	}
	if err := s.completeChange(ctx, d, p, from); err != nil {
		return err
	}
	if approves, _ := decodeVote(d.Data); approves {
		return s.changes.checkApproval(ctx, d.identity, p)
	}
	return nil
}

// completeChange addresses a proposal or a vote, and refuses it if it would do nothing.
func (s *Sender) completeChange(ctx context.Context, d *draft, p *proposal, from string) (err error) {
	d.Parties, d.Version = p.audience(), p.version()
	senders := d.Parties
	if d.To == nil {
		senders = p.proposers()
	}
	if d.sender, err = d.identity.Sender(from, senders); err != nil {
		return err
	}
	d.recipients = without(d.Parties, d.sender)
	if p.isExtension {
		if d.GroupChain = false; d.Signed != nil {
			return errors.New("this extension takes no votes that are signed for the private URL")
		}
	} else {
		d.recipients = without(d.recipients, d.identity.Departed(d.recipients)...)
	}
	if p.isTagged { // the voters need only tags, as a change is the way out for a group that can agree on no checkpoint
		if err := s.keeper.open(ctx, d.Parties, d.spared()); err != nil {
			return err
		}
		key := s.registry.standing(partiesHash(d.Parties)).key
		if err := s.tag(ctx, d, &key); err != nil {
			return err
		}
	}
	if err := s.checkTagged(d); err != nil {
		return err
	}
	trial := privateTransaction{sender: d.sender}
	if trial.Transaction, err = s.asExecuted(d.Transaction); err != nil {
		return err
	}
	state, done := s.latestState()
	defer done()
	receipt := trial.receipt()
	if _, err := newResults(state, &s.registry).runChange(&trial, receipt); err != nil || receipt.Reason == "" {
		return err
	}
	return errors.New(receipt.Reason)
}

// DecidesOnParties reports whether a transaction proposes a change of parties, or votes on one.
func (s *Sender) DecidesOnParties(t *Transaction) bool {
	if t.To == nil {
		return decodeProposal(t.Data, nil) != nil
	}
	return s.proposalAt(t.To) != nil || t.Message && isVoteOrCancel(t.Data)
}

func (s *Sender) latestGroup(parties []string) (*Group, error) {
	state, done := s.latestState()
	defer done()
	return s.chain.groupOf(state, parties)
}

// checkChainID refuses a transaction that is meant for one group, and would go to another.
func (s *Sender) checkChainID(d *draft) error {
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
func (s *Sender) tag(ctx context.Context, d *draft, key *tagKey) error {
	if s.currentHolds()[key.group].At != 0 {
		if err := s.agreement.check(ctx, Scope{Parties: d.Parties}); ReasonOf(err) == ReasonHeld {
			return err
		}
	}
	now, done := s.inspect()
	err := now.judgeServed(key.group)
	d.key, d.Version, d.Seen = key, version4, now.state.block
	done()
	return cmp.Or(err, s.changes.checkNoNotice(ctx, d.Parties))
}

// setVersion chooses version 4 if the group has tags or can get them now, and otherwise version 2 if all parties run it.
func (s *Sender) setVersion(ctx context.Context, d *draft) (err error) {
	if key, err := s.keeper.keyFor(ctx, d.Transaction); err != nil {
		return err
	} else if key != nil {
		return s.tag(ctx, d, key)
	}
	if err := s.checkTagged(d); err != nil {
		return err
	}
	s.keeper.noteUntagged(d.Parties)
	if d.Version, err = s.manager.CommonVersion(ctx, d.Parties, version2); err != nil || d.Version >= version2 {
		return err
	}
	switch {
	case d.Signed != nil:
		return errOutdated(s.manager, "a transaction that is signed for the private URL", d.Parties, version2)
	case d.Message:
		return errOutdated(s.manager, "a private message", d.Parties, version2)
	case len(d.Mandatory) > 0:
		return errOutdated(s.manager, "a mandatory recipient", d.Parties, version2)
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
	return sender, union([]string{sender}, to, always), errors.Join(err, alwaysErr)
}

// checkNewParties refuses parties that cannot get a contract, or must not.
func checkNewParties(identity *tm.Identity, parties []string) error {
	for _, party := range parties {
		switch member := identity.Member(party); {
		case member.IsPublic:
			return fmt.Errorf("%s is a public node, where everybody could read the contract: leave it out", party)
		case !member.IsMember && member.Name != "":
			return fmt.Errorf("party %s is no longer a member of the network", party)
		case !member.IsMember:
			return fmt.Errorf("no transaction manager of this network holds %s", party)
		}
	}
	return nil
}

// partiesOfCall returns the sender's key and all parties of a transaction to a contract.
func (s *Sender) partiesOfCall(ctx context.Context, d *draft, from string, to []string) (string, []string, error) {
	parties, err := s.writableParties(*d.To)
	if err == nil {
		err = s.agreement.check(ctx, Scope{Addresses: []common.Address{*d.To}})
	}
	if err != nil {
		return "", nil, err
	}
	sender, err := d.identity.Sender(from, parties)
	if err != nil {
		return "", nil, err
	}
	if departed := d.identity.Departed(without(parties, sender)); len(departed) > 0 {
		advice := "remove or replace each party that is no longer a member, with `quorumkit private remove-party NAME --all`"
		if slices.ContainsFunc(departed, d.identity.IsReplaced) {
			advice = "a party has a new key, which the others must approve: see `quorumkit votes`, or propose that with " +
				"`quorumkit private replace-party NAME --all`"
		}
		return "", nil, fmt.Errorf("%v is private to %s: %s", *d.To, tm.JoinWithAnd(parties), advice)
	}
	// The sender need not name the parties of every new contract, and an older contract may not have them.
	always, _ := d.identity.PartiesOfAll(s.always)
	if named := union([]string{sender}, to); isSubset(named, parties) && isSubset(parties, union(named, always)) {
		return sender, parties, nil
	}
	others := s.manager.Names(without(parties, sender)...)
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
	return "", nil, fmt.Errorf("%v is private to %s: %s", *d.To, tm.JoinWithAnd(parties), advice)
}

var errNotPrivate = errors.New("no private contract of this node's")

func notPrivate(a common.Address) error { return fmt.Errorf("%v is %w", a, errNotPrivate) }

package private

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// draft is a transaction on its way to its parties.
type draft struct {
	*Transaction
	identity   *identity
	sender     string   // key of this node
	recipients []string // keys that get the payload
	isStored   bool     // the data is fixed, in a stored payload
}

// Seal gives the payload of a transaction to its parties' transaction managers and returns the payload's hash, which is the
// marker's data. It sets the transaction's parties and version. from is the sender's key, or empty for one of the node's own.
func (x *Executor) Seal(ctx context.Context, t *Transaction, from string, to []string) ([]byte, error) {
	d := &draft{Transaction: t}
	if err := x.complete(ctx, d, from, to); err != nil {
		return nil, x.withNames(err)
	}
	text, err := t.encode()
	if err != nil {
		return nil, err
	}
	hash, err := x.manager.send(ctx, text, d.sender, d.recipients)
	return hash, x.withNames(err)
}

// SealSigned is SealStored without options.
func (x *Executor) SealSigned(ctx context.Context, tx *types.Transaction, to []string) error {
	return x.SealStored(ctx, tx, new(Transaction), "", to)
}

// SealStored is like Seal for a signed public transaction that serves as its own marker. Its data is the hash of a payload
// that the node's transaction manager has stored. Of options, only Message, Mandatory and Data are used; Data is the
// stored payload, which the sender's checks need.
func (x *Executor) SealStored(ctx context.Context, tx *types.Transaction, options *Transaction, from string, to []string) error {
	d := &draft{Transaction: &Transaction{Nonce: tx.Nonce(), To: tx.To(), Data: options.Data, Gas: tx.Gas()}, isStored: true}
	d.setOptions(options.options())
	config, err := x.chainConfig()
	if err != nil {
		return err
	}
	if d.From, err = types.Sender(types.LatestSigner(config), tx); err != nil {
		return err
	}
	if err := x.complete(ctx, d, from, to); err != nil {
		return x.withNames(err)
	}
	terms, err := d.encodeTerms()
	if err != nil {
		return err
	}
	return x.withNames(x.manager.sendSigned(ctx, tx.Data(), tx.Hash(), d.recipients, terms))
}

// complete chooses a draft's parties and version, and refuses a transaction that cannot do what its sender means.
func (x *Executor) complete(ctx context.Context, d *draft, from string, to []string) (err error) {
	if d.identity, err = x.manager.identity(ctx); err != nil {
		return err
	}
	if d.Signed != nil {
		if err := d.unpackSigned(); err != nil {
			return err
		}
	}
	if d.To == nil {
		if p := decodeProposal(d.Data, nil); p != nil {
			return x.completeProposal(ctx, d, p, from)
		}
	} else if p := x.proposalAt(d.To); p != nil {
		return x.completeVote(ctx, d, p, from)
	}
	contract := d.To
	if d.Message {
		if isVoteOrCancel(d.Data) { // a proposal could get this address before the message runs, and would count it unchecked
			return fmt.Errorf("%v is no party change that this node knows", d.To)
		}
		if contract = nil; d.To == nil || x.isPrivate(*d.To) {
			return errMessageToContract
		}
	}
	if contract == nil {
		d.sender, d.Parties, err = x.partiesOfNew(d.identity, from, to)
	} else {
		d.sender, d.Parties, err = x.partiesOfCall(d, from, to)
	}
	if err != nil {
		return err
	}
	d.recipients = without(d.Parties, d.sender)
	if departed := d.identity.departed(d.recipients); contract != nil && len(departed) > 0 {
		return fmt.Errorf("%v is private to %s: remove or replace each party that is no longer a member, with "+
			"`quorumkit private remove-party`", *contract, joinWithAnd(d.Parties))
	}
	if d.Mandatory = union(d.Mandatory); !isSubset(d.Mandatory, d.Parties) {
		return fmt.Errorf("%w, and %s is not", errMandatory, without(d.Mandatory, d.Parties...)[0])
	}
	if err := x.setVersion(ctx, d); err != nil {
		return err
	}
	executed, err := x.asExecuted(d.Transaction)
	if err != nil {
		return err
	}
	if err := x.checkRoleNow(ctx, &executed); err != nil {
		return err
	}
	return x.checkReach(ctx, executed)
}

// DecidesOnParties reports whether a transaction proposes a change of parties, or votes on one.
func (x *Executor) DecidesOnParties(t *Transaction) bool {
	if t.To == nil {
		return decodeProposal(t.Data, nil) != nil
	}
	return x.proposalAt(t.To) != nil || t.Message && isVoteOrCancel(t.Data)
}

// departed returns the keys that belong to no member of the network.
func (i *identity) departed(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), i.isMember)
}

// setVersion chooses the latest version that all parties run.
func (x *Executor) setVersion(ctx context.Context, d *draft) (err error) {
	if d.Version, err = x.manager.commonVersion(ctx, d.Parties); err != nil || d.Version >= version2 {
		return err
	}
	switch {
	case d.Signed != nil:
		return x.errOutdated("a transaction that is signed for the private URL", d.Parties)
	case d.Message:
		return x.errOutdated("a private message", d.Parties)
	case len(d.Mandatory) > 0:
		return x.errOutdated("a mandatory recipient", d.Parties)
	}
	d.GroupChain = false
	return nil
}

func (x *Executor) errOutdated(feature string, parties []string) error {
	return fmt.Errorf("%s needs this release of Quorumkit on all parties: upgrade %s",
		feature, joinWithAnd(x.manager.lastIdentity().outdated(parties)))
}

// PartiesOfNew returns all parties that a contract would have if from created it for these recipients.
func (x *Executor) PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error) {
	identity, err := x.manager.identity(ctx)
	if err != nil {
		return nil, err
	}
	_, parties, err := x.partiesOfNew(identity, from, to)
	return parties, x.withNames(err)
}

// partiesOfNew returns the sender's key and all parties of a creation or a message.
func (x *Executor) partiesOfNew(identity *identity, from string, to []string) (string, []string, error) {
	always, alwaysErr := identity.alwaysFor(x.settings.Always)
	sender, err := identity.sender(from, nil)
	return sender, union([]string{sender}, to, always), errors.Join(err, alwaysErr)
}

// partiesOfCall returns the sender's key and all parties of a transaction to a contract.
func (x *Executor) partiesOfCall(d *draft, from string, to []string) (string, []string, error) {
	parties, err := x.writableParties(*d.To)
	if err == nil {
		err = x.check(*d.To)
	}
	if err != nil {
		return "", nil, err
	}
	sender, err := d.identity.sender(from, parties)
	if err != nil {
		return "", nil, err
	}
	// The sender need not name the parties of every new contract, and an older contract may not have them.
	always, _ := d.identity.alwaysFor(x.settings.Always)
	if named := union([]string{sender}, to); isSubset(named, parties) && isSubset(parties, union(named, always)) {
		return sender, parties, nil
	}
	others := x.Names(without(parties, sender)...)
	slices.Sort(others)
	list, _ := json.Marshal(others)
	advice := fmt.Sprintf("set privateFor to %s", list)
	if d.GroupChain {
		if len(others) == 0 {
			others = x.Names(sender) // a private URL names at least one party
		}
		advice = "use this node's private URL /private/" + strings.ReplaceAll(strings.Join(others, ","), "/", "%2F")
	}
	return "", nil, fmt.Errorf("%v is private to %s: %s", *d.To, joinWithAnd(parties), advice)
}

// writableParties returns the parties of a contract that this node is still a party of.
func (x *Executor) writableParties(contract common.Address) ([]string, error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	parties, ok := x.contracts[contract]
	if !ok {
		return nil, notPrivate(contract)
	}
	if x.left[contract] {
		return nil, fmt.Errorf("this node is no longer a party of %v, which is now private to %s: it can only read the state "+
			"that it had when it was removed", contract, joinWithAnd(parties))
	}
	return parties, nil
}

// sender returns the key that the node sends with: from if that is set, or else preferably a key among the parties.
func (i *identity) sender(from string, parties []string) (string, error) {
	if from == "" {
		index := slices.IndexFunc(i.Keys, func(key string) bool { return slices.Contains(parties, key) })
		return i.Keys[max(index, 0)], nil
	}
	if !slices.Contains(i.Keys, from) {
		return "", fmt.Errorf("%s is no key of this node's transaction manager", from)
	}
	return from, nil
}

var errNotPrivate = errors.New("no private contract of this node's")

func notPrivate(a common.Address) error { return fmt.Errorf("%v is %w", a, errNotPrivate) }

// Payload returns the transaction with the given payload hash, or nil if this node is not a party.
func (x *Executor) Payload(ctx context.Context, hash []byte) (*Transaction, error) {
	found, err := x.manager.payloads(ctx, [][]byte{hash})
	if err != nil || found[0] == nil {
		return nil, err
	}
	if t := decode(found[0].Payload); t != nil {
		return t, nil
	}
	return &Transaction{Data: found[0].Payload, Raw: true}, nil
}

package private

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
)

// Seal gives the payload of a transaction to its parties' transaction managers, and returns the payload's hash: the marker's
// data. It sets the transaction's parties. `from` is the sender's key, or empty for one of the node's own.
func (x *Executor) Seal(ctx context.Context, t *Transaction, from string, to []string) ([]byte, error) {
	var err error
	if asked := decodeExtension(t.Data); t.To == nil && asked != nil {
		from, t.Parties, err = x.partiesAfter(ctx, asked, from)
	} else {
		from, t.Parties, err = x.partiesFor(ctx, t.To, from, to)
	}
	if err == nil && x.isExtension(t) {
		err = x.refuse(t, from)
	}
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(payload{
		payloadVersion, t.From, hexutil.Uint64(t.Nonce), t.To, t.Data, hexutil.Uint64(t.Gas), t.Parties,
	})
	if err != nil {
		return nil, err
	}
	return x.manager.send(ctx, text, from, without(t.Parties, from))
}

// partiesAfter returns the sender's key and all parties of a contract that is to be extended, the new one included.
func (x *Executor) partiesAfter(ctx context.Context, asked *extension, from string) (string, []string, error) {
	contract, isPrivate := x.Contract(asked.Contract)
	if !isPrivate {
		return "", nil, notPrivate(asked.Contract)
	}
	if slices.Contains(contract, asked.Party) {
		return "", nil, fmt.Errorf("%s is a party of %v already", asked.Party, asked.Contract)
	}
	from, _, err := x.partiesFor(ctx, &asked.Contract, from, contract)
	return from, partiesOf(append(slices.Clone(contract), asked.Party)...), err
}

// refuse returns why a request for an extension, or a vote, would do nothing.
func (x *Executor) refuse(t *Transaction, from string) error {
	now, done, err := x.at(x.Block())
	if err != nil {
		return err
	}
	defer done()
	now.changes, now.codes = map[string][]byte{}, map[common.Hash][]byte{}
	trial := &results{state: now, parties: map[common.Hash][]string{}}
	receipt, err := trial.extend(&privateTransaction{Transaction: *t, sender: from})
	if err == nil && receipt != nil && receipt.Status == types.ReceiptStatusFailed {
		err = errors.New(receipt.Reason)
	}
	return err
}

// SealSigned does the same for a transaction that its sender has signed. Its data is the hash of a payload that the node's
// transaction manager has stored; the transaction itself is the marker.
func (x *Executor) SealSigned(ctx context.Context, tx *types.Transaction, to []string) error {
	from, parties, err := x.partiesFor(ctx, tx.To(), "", to)
	if err != nil {
		return err
	}
	return x.manager.sendSigned(ctx, tx.Data(), tx.Hash(), without(parties, from), nil)
}

// PartiesOfNew returns all parties that a contract would have if `from` created it for these recipients.
func (x *Executor) PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error) {
	_, parties, err := x.partiesFor(ctx, nil, from, to)
	return parties, err
}

// partiesFor returns the sender's key and all parties of a transaction to a contract, or of one that creates a contract.
func (x *Executor) partiesFor(ctx context.Context, address *common.Address, from string, to []string) (string, []string, error) {
	identity, err := x.manager.identity(ctx)
	if err != nil {
		return "", nil, err
	}
	own, always := identity.Keys, append(slices.Clone(identity.Always), x.settings.Always...)
	var contract []string
	if address != nil {
		var isPrivate bool
		if contract, isPrivate = x.Contract(*address); !isPrivate {
			return "", nil, notPrivate(*address)
		}
		if err = x.check(*address); err != nil {
			return "", nil, err
		}
	}
	if from == "" {
		from = own[0]
		if i := slices.IndexFunc(own, func(key string) bool { return slices.Contains(contract, key) }); i >= 0 {
			from = own[i]
		}
	} else if !slices.Contains(own, from) {
		return "", nil, fmt.Errorf("%s is no key of this node's transaction manager", from)
	}
	parties := partiesOf(append(append([]string{from}, to...), always...)...)
	if contract == nil || slices.Equal(parties, contract) {
		return from, parties, nil
	}
	// Parties that came to be for all contracts later do not belong to this one.
	if named := partiesOf(append([]string{from}, to...)...); slices.Equal(named, contract) {
		return from, contract, nil
	}
	return "", nil, fmt.Errorf("the parties of a contract cannot change: send the transaction to all of %v's, %s",
		*address, strings.Join(without(contract, from), ", "))
}

func notPrivate(a common.Address) error {
	return fmt.Errorf("%v is no private contract of this node's", a)
}

func without(keys []string, key string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(each string) bool { return each == key })
}

// Payload returns the transaction with that payload hash, or nil if this node is not a party.
func (x *Executor) Payload(ctx context.Context, hash []byte) (*Transaction, error) {
	found, err := x.manager.payloads(ctx, [][]byte{hash})
	if err != nil || found[0] == nil {
		return nil, err
	}
	t := decode(found[0].Payload)
	if t == nil {
		return nil, fmt.Errorf("the payload %s is no private transaction of this network's", hexutil.Encode(hash))
	}
	return t, nil
}

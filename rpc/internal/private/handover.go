package private

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

var (
	partSize  = 1 << 20 // bytes of the state that one payload has, about
	handAgain = 10 * time.Second
)

// statement is what each party of a contract tells the new one: the digest of the state that it gets.
type statement struct {
	Block  uint64 // whose end the state is of
	Digest common.Hash
	Parts  uint64
}

// statePart is a part of a contract's state.
type statePart struct {
	Nonce uint64
	Code  []byte
	Slots []slotValue
}

type slotValue struct {
	Slot  common.Hash
	Value []byte // as stored
}

// labelOf names a payload about an extension: 0 is the statement, and the parts of the state follow.
func labelOf(extension common.Address, number uint64) (label common.Hash) {
	copy(label[:], extension[:])
	binary.BigEndian.PutUint64(label[common.HashLength-8:], number)
	return label
}

// changeParties adds the new party to a contract, at the end of the block in which the last party has agreed. The new party
// itself takes over the state, if it has arrived.
func (x *Executor) changeParties(ctx context.Context, found *results, address common.Address, block uint64) error {
	opened, err := found.state.account(address)
	if err != nil {
		return err
	}
	asked, err := found.state.extension(opened)
	if err != nil {
		return err
	}
	if found.parties[opened.Parties] == nil {
		found.parties[opened.Parties] = x.contracts[address]
	}
	contract, err := found.state.account(asked.Contract)
	if err != nil {
		return err
	}
	if contract != nil {
		if contract.Extension == address {
			found.state.setAccount(asked.Contract, account{Nonce: contract.Nonce, Code: contract.Code, Parties: opened.Parties})
		}
		return nil
	}
	identity, err := x.manager.identity(ctx)
	if err != nil || !slices.Contains(identity.Keys, asked.Party) {
		return err
	}
	return x.takeOver(ctx, found, asked, address, opened.Parties, block)
}

// takeOver adds the state of a contract that other parties have given to this node. It needs the statements of all of them, and
// a state with the digest that they state. Until then, each of these payloads that arrives has the block run again.
func (x *Executor) takeOver(
	ctx context.Context, found *results, asked *extension, address common.Address, parties common.Hash, block uint64,
) error {
	missing := found.missing
	before := without(found.parties[parties], asked.Party)
	texts, err := x.named(ctx, found, before, labelOf(address, 0))
	if err != nil {
		return err
	}
	var stated statement
	for i, text := range texts {
		var next statement
		if text == nil || rlp.DecodeBytes(text, &next) != nil || next.Block != block || i > 0 && next.Digest != stated.Digest {
			return nil
		}
		stated.Block, stated.Digest = next.Block, next.Digest
		if before[i] == asked.Provider {
			stated.Parts = next.Parts
		}
	}
	total, code := new(sum), []byte(nil)
	changes := map[string][]byte{}
	add := func(key, value []byte) {
		if changes[string(key)] == nil { // a sum has room for 65,536 copies of a value that nobody has stated
			_, part := contractOf(key)
			total.replace(part, nil, value)
			changes[string(key)] = value
		}
	}
	for number := range stated.Parts {
		texts, err := x.named(ctx, found, []string{asked.Provider}, labelOf(address, number+1))
		if err != nil {
			return err
		}
		var part statePart
		if texts[0] == nil || rlp.DecodeBytes(texts[0], &part) != nil {
			return nil
		}
		if number == 0 {
			code = part.Code
			value, _ := rlp.EncodeToBytes(account{Nonce: part.Nonce, Code: crypto.Keccak256Hash(code), Parties: parties})
			add(key(accountKey, asked.Contract[:]), value)
		}
		for _, each := range part.Slots {
			add(key(slotKey, asked.Contract[:], each.Slot[:]), each.Value)
		}
	}
	if total.digest(asked.Contract) != stated.Digest {
		return nil
	}
	maps.Copy(found.state.changes, changes)
	found.state.codes[crypto.Keccak256Hash(code)] = code
	found.missing = missing
	return nil
}

// named returns the payloads of some parties with this label, or nil for those that have not arrived. It notes all as missing, as
// their senders may replace them.
func (x *Executor) named(ctx context.Context, found *results, senders []string, label common.Hash) ([][]byte, error) {
	names := make([][]byte, len(senders))
	for i, sender := range senders {
		names[i] = nameOf(sender, label)
	}
	payloads, err := x.manager.payloads(ctx, names)
	if err != nil {
		return nil, err
	}
	texts := make([][]byte, len(payloads))
	for i, each := range payloads {
		if each != nil {
			texts[i] = each.Payload
		}
	}
	found.missing = append(found.missing, names...)
	return texts, nil
}

// handOver gives contracts to their new parties, until `ctx` ends.
func (x *Executor) handOver(ctx context.Context) {
	wake(x.handing)
	for {
		select {
		case <-x.handing:
		case <-ctx.Done():
			return
		}
		x.lock.RLock()
		extensions := make([]common.Address, 0, len(x.extensions))
		for address := range x.extensions {
			extensions = append(extensions, address)
		}
		x.lock.RUnlock()
		for _, address := range extensions {
			if x.handOne(ctx, address) != nil { // a party is away, for instance
				time.AfterFunc(handAgain, func() { wake(x.handing) })
			}
		}
	}
}

// handOne tells the new party of a contract about its state, if all have agreed. The party that asked also gives the state.
func (x *Executor) handOne(ctx context.Context, address common.Address) error {
	identity, err := x.manager.identity(ctx)
	if err != nil {
		return err
	}
	x.lock.RLock()
	asked, parties := x.extensions[address], x.contracts[address]
	snapshot, head := x.store.db.NewSnapshot(), x.head.Number
	x.lock.RUnlock()
	defer snapshot.Close()
	if asked == nil || slices.Contains(identity.Keys, asked.Party) {
		return nil
	}
	outcome, block, err := versionAt(snapshot, key(slotKey, address[:], outcomeSlot[:]), head)
	if err != nil || common.BytesToHash(outcome) != approved {
		return err
	}
	digest, err := readAt(snapshot, key(digestKey, asked.Contract[:]), block)
	if err != nil || digest == nil {
		return err
	}
	stated := statement{Block: block, Digest: common.BytesToHash(digest)}
	for _, own := range identity.Keys {
		if !slices.Contains(parties, own) {
			continue
		}
		known, err := x.manager.payloads(ctx, [][]byte{nameOf(own, labelOf(address, 0))})
		if err != nil {
			return err
		}
		var before statement
		if known[0] != nil && rlp.DecodeBytes(known[0].Payload, &before) == nil && before.Block == block && before.Digest == stated.Digest {
			continue
		}
		send := func(number uint64, content any) error {
			text, err := rlp.EncodeToBytes(content)
			if err != nil {
				return err
			}
			return x.manager.sendLabelled(ctx, text, own, []string{asked.Party}, labelOf(address, number))
		}
		if stated.Parts = 0; own == asked.Provider {
			err = stateParts(snapshot, asked.Contract, block, func(part *statePart) error {
				stated.Parts++
				return send(stated.Parts, part)
			})
		}
		if err == nil {
			err = send(0, stated) // last, so that the state is there
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// stateParts gives the state of a contract after a block, in parts.
func stateParts(from pebble.Reader, contract common.Address, block uint64, give func(*statePart) error) error {
	then := &privateState{from: from, block: block}
	found, err := then.account(contract)
	if err != nil {
		return err
	}
	if found == nil {
		return fmt.Errorf("the private state lacks the contract %v", contract)
	}
	part, size := &statePart{Nonce: found.Nonce}, 0
	if found.Code != types.EmptyCodeHash {
		if part.Code, err = then.code(found.Code); err != nil {
			return err
		}
	}
	err = eachAt(from, key(slotKey, contract[:]), block, func(which, value []byte) error {
		if len(value) == 0 {
			return nil
		}
		_, slot := contractOf(which)
		part.Slots = append(part.Slots, slotValue{common.BytesToHash(slot), bytes.Clone(value)})
		if size += common.HashLength + len(value); size < partSize {
			return nil
		}
		full := part
		part, size = &statePart{}, 0
		return give(full)
	})
	if err != nil {
		return err
	}
	return give(part)
}

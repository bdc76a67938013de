// Package history keeps the blocks, transactions, receipts and logs of the chain that a migrated network continues, and
// answers for them in place of the filler blocks.
//
// A history is the old node's own JSON answers. The public file has them as a node without private contracts gave them. A
// member's private file has its own transactions, and the answers that were different on its node.
package history

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/tidwall/gjson"
)

// A kind says what an item is. The values are part of the format, and GoQuorum lists logs in this order.
type kind uint64

const (
	header kind = iota // a block with the hashes of its transactions
	transaction
	receipt
	payload
	innerTransaction // the private transaction of a privacy marker
	innerReceipt
	innerPayload
	owner // the first account of the node that a private file is from, at block 0
)

const (
	indexBits, kindBits = 21, 3
	maxTransactions     = 1 << indexBits // of a block
)

// A position is the block of an item, its kind, and the index of its transaction.
type position uint64

func at(block uint64, k kind, index int) position {
	return position((block<<kindBits|uint64(k))<<indexBits | uint64(index))
}

func startOf(block uint64) position { return at(block, header, 0) }

func (p position) block() uint64        { return uint64(p) >> (indexBits + kindBits) }
func (p position) kind() kind           { return kind(p>>indexBits) % (1 << kindBits) }
func (p position) index() int           { return int(p % maxTransactions) }
func (p position) with(k kind) position { return at(p.block(), k, p.index()) }
func (p position) key() []byte          { return binary.BigEndian.AppendUint64(nil, uint64(p)) }

// An item is one stored answer.
type item struct {
	at   position
	json string
}

// A term is a short hash of something to search for. Terms can collide, so readers check the items that they find.
type term uint64

// The first byte of what a term is the hash of. Topics have their position there.
const byHash, byPayload, byAddress = 'h', 'p', 'a'

var anyLog = termOf('l', "")

func termOf(by byte, lowerHex string) term {
	sum := sha256.Sum256(append(append(make([]byte, 0, 160), by), lowerHex...))
	return term(binary.BigEndian.Uint64(sum[:]))
}

// An entry of an index says that an item has a term.
type entry struct {
	term term
	at   position
}

func (e entry) key() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), uint64(e.term)), uint64(e.at))
}

// appendEntries appends the entries under which an item is found.
func (i item) appendEntries(entries []entry) []entry {
	add := func(by byte, value gjson.Result) { entries = append(entries, entry{termOf(by, value.Str), i.at}) }
	switch i.at.kind() {
	case header:
		add(byHash, gjson.Get(i.json, "hash"))
	case transaction, innerTransaction:
		if add(byHash, gjson.Get(i.json, "hash")); hasPayload(i.json) {
			add(byPayload, gjson.Get(i.json, "input"))
		}
	case receipt, innerReceipt:
		for _, log := range logsIn(i.json) {
			entries = append(entries, entry{anyLog, i.at})
			add(byAddress, log.Get("address"))
			for place, topic := range log.Get("topics").Array() {
				add(byte(place), topic)
			}
		}
	}
	return entries
}

func logsIn(receipt string) []gjson.Result { return gjson.Get(receipt, "logs").Array() }

const (
	markerAddress     = "0x000000000000000000000000000000000000007a"
	payloadHashDigits = len("0x") + 2*64
)

// isPrivate reports whether a transaction has GoQuorum's v for private ones. On the chain with the id 1, which GoQuorum
// refuses, public ones have it too; geth then names that id.
func isPrivate(tx string) bool {
	v := gjson.Get(tx, "v").Str
	return (v == "0x25" || v == "0x26") && gjson.Get(tx, "chainId").Str == ""
}

func isMarker(tx string) bool { return gjson.Get(tx, "to").Str == markerAddress }

// hasPayload reports whether the input of a transaction is the hash of a private payload.
func hasPayload(tx string) bool {
	return len(gjson.Get(tx, "input").Str) == payloadHashDigits && (isPrivate(tx) || isMarker(tx))
}

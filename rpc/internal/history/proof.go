package history

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"
)

// A block has the public answers for one number.
type block struct {
	number                 uint64
	header                 string
	transactions, receipts []string

	// prove sets these.
	hash, parent common.Hash
	// isUnproven is set for a block from before Byzantium with a private transaction. The public receipt of that transaction
	// had a state root that GoQuorum did not keep, so the block's receipts cannot be checked.
	isUnproven bool
}

func (b *block) items() []item {
	items := []item{{startOf(b.number), b.header}}
	for i, json := range b.transactions {
		items = append(items, item{at(b.number, transaction, i), json})
	}
	for i, json := range b.receipts {
		items = append(items, item{at(b.number, receipt, i), json})
	}
	return items
}

func quantity(text string) uint64 {
	number, _ := hexutil.DecodeUint64(text)
	return number
}

// prove checks the header against its hash, and the transactions and receipts against the header.
func (b *block) prove() error {
	h := parse(b.header)
	b.hash, b.parent = hashOfHeader(h), common.HexToHash(h.get("parentHash"))
	hashes := gjson.Parse(h.get("transactions")).Array()
	if h.get("hash") != b.hash.Hex() || quantity(h.get("number")) != b.number {
		return fmt.Errorf("the header of block %d does not match its hash", b.number)
	} else if len(hashes) != len(b.transactions) || len(hashes) != len(b.receipts) {
		return fmt.Errorf("block %d lacks transactions or receipts", b.number)
	}
	var transactions, receipts leaves
	for i, hash := range hashes {
		tx, r, fields := parse(b.transactions[i]), parse(b.receipts[i]), receiptFields
		encoded := encodeTransaction(tx)
		if hash.Str != crypto.Keccak256Hash(encoded).Hex() || hash.Str != tx.get("hash") {
			return fmt.Errorf("transaction %d of block %d does not match its hash", i, b.number)
		}
		if r.get("status") == "" && len(bytesIn(r.get("root"))) == common.HashLength {
			fields, b.isUnproven = earlyReceiptFields, b.isUnproven || isPrivate(b.transactions[i])
		}
		transactions, receipts = append(transactions, encoded), append(receipts, r.encode(quantity(tx.get("type")), fields))
	}
	if transactions.root() != h.get("transactionsRoot") {
		return fmt.Errorf("the transactions of block %d do not match its header", b.number)
	} else if !b.isUnproven && receipts.root() != h.get("receiptsRoot") {
		return fmt.Errorf("the receipts of block %d do not match its header", b.number)
	}
	return nil
}

func encodeTransaction(tx object) []byte {
	if txType := quantity(tx.get("type")); txType < uint64(len(transactionFields)) {
		return tx.encode(txType, transactionFields[txType])
	}
	return nil
}

// hasRightDerivedFields checks the fields of a proven block that no root covers, such as senders. An export need not, as its own
// node derived them.
func (b *block) hasRightDerivedFields() bool {
	var gas, logs uint64
	for i := range b.transactions {
		tx, r := parse(b.transactions[i]), parse(b.receipts[i])
		has := func(o object, expected ...string) bool {
			expected = append(expected, "blockHash", b.hash.Hex(), "blockNumber", hexutil.EncodeUint64(b.number),
				"transactionIndex", hexutil.EncodeUint64(uint64(i)))
			for pair := range slices.Chunk(expected, 2) {
				if o.get(pair[0]) != pair[1] {
					return false
				}
			}
			return true
		}
		sender, created, total := senderOf(tx, isPrivate(b.transactions[i])), "", quantity(r.get("cumulativeGasUsed"))
		if tx.get("to") == "" {
			created = hexutil.Encode(crypto.CreateAddress(sender, quantity(tx.get("nonce"))).Bytes())
		}
		if !has(tx, "from", hexutil.Encode(sender[:])) || !has(r, "transactionHash", tx.get("hash"), "from", tx.get("from"),
			"to", tx.get("to"), "contractAddress", created, "gasUsed", hexutil.EncodeUint64(total-gas)) {
			return false
		}
		gas = total
		for _, log := range logsIn(b.receipts[i]) {
			if log.Get("removed").Bool() || !has(parse(log.Raw), "transactionHash", tx.get("hash"), "logIndex", hexutil.EncodeUint64(logs)) {
				return false
			}
			logs++
		}
	}
	return true
}

func senderOf(tx object, isPrivate bool) (sender common.Address) {
	if isPrivate { // it was signed with v 27 or 28
		tx = append(object{"v", hexutil.EncodeUint64(quantity(tx.get("v")) - 10)}, tx...)
	}
	if decoded := new(types.Transaction); decoded.UnmarshalBinary(encodeTransaction(tx)) == nil {
		signer := types.Signer(types.FrontierSigner{})
		if decoded.ChainId().Sign() > 0 {
			signer = types.NewLondonSigner(decoded.ChainId())
		}
		sender, _ = types.Sender(signer, decoded)
	}
	return sender
}

// isUnambiguous reports whether every client reads a value as the proof does: no name comes twice, texts are hexadecimal,
// and no object stands for a list.
func isUnambiguous(value gjson.Result) bool {
	if value.Type != gjson.JSON {
		digits, isHex := strings.CutPrefix(value.Str, "0x")
		return value.Type == gjson.Null || isHex && strings.Trim(digits, "0123456789abcdef") == ""
	}
	var names []string
	for name, inner := range value.ForEach {
		isFlag := inner.IsBool() && (name.Str == "removed" || name.Str == "isPrivacyMarkerTransaction")
		if !isFlag && !isUnambiguous(inner) || slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name.Str) }) {
			return false
		} else if value.IsObject() && inner.IsObject() {
			return false
		} else if value.IsObject() {
			names = append(names, name.Str)
		}
	}
	return true
}

// An audit proves a public file that another member may have written.
type audit struct {
	progress func(block uint64)
	block    block // being read
	parent   common.Hash
}

func (a *audit) segment(s *segment) (err error) {
	var entries []entry
	failure := s.scan(0, ^position(0), func(i item) bool {
		if i.at == startOf(a.block.number+1) {
			err = a.finishBlock()
		}
		entries, err = i.appendEntries(entries), cmp.Or(err, a.add(i))
		return err == nil
	})
	if err = cmp.Or(failure, err, a.finishBlock()); err != nil {
		return err
	}
	entries, isEqual := sorted(entries), a.block.number == s.Last+1
	err = scanTable(s.index, nil, nil, func(key, _ []byte) bool {
		if isEqual = isEqual && len(entries) > 0 && bytes.Equal(key, entries[0].key()); isEqual {
			entries = entries[1:]
		}
		return isEqual
	})
	if err == nil && (!isEqual || len(entries) > 0) {
		err = errors.New("the index does not match them")
	}
	return s.damaged(err)
}

func (a *audit) add(i item) error {
	switch b := &a.block; {
	case !gjson.Valid(i.json) || strings.Contains(i.json, "\n") || !isUnambiguous(gjson.Parse(i.json)):
		return fmt.Errorf("block %d is not as a node writes it", b.number)
	case i.at == startOf(b.number) && b.header == "":
		b.header = i.json
	case i.at == at(b.number, transaction, len(b.transactions)):
		b.transactions = append(b.transactions, i.json)
	case i.at == at(b.number, receipt, len(b.receipts)):
		b.receipts = append(b.receipts, i.json)
	default:
		return fmt.Errorf("block %d is incomplete", b.number)
	}
	return nil
}

func (a *audit) finishBlock() error {
	b := a.block
	if err := b.prove(); err != nil {
		return err
	} else if b.number > 0 && b.parent != a.parent {
		return fmt.Errorf("block %d does not follow its parent", b.number)
	} else if !b.hasRightDerivedFields() {
		return fmt.Errorf("a sender, a receipt or a log of block %d does not match its transaction", b.number)
	} else if b.isUnproven { // any block with a private transaction could be made to look so
		return fmt.Errorf("the receipts of block %d cannot be checked, as they are from before Byzantium: give --trust if you trust the file's source", b.number)
	}
	a.block, a.parent = block{number: b.number + 1}, b.hash
	a.progress(b.number)
	return nil
}

package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// GoQuorum gives no receipt of a block in which one of its own privacy markers is followed by another, or by a private transaction:
// DeriveFields in its core/types/receipt.go miscounts. If a block has both, the two errors can cancel out. GoQuorum then answers,
// but gives the later markers other transactions' receipts as their private ones, and puts the addresses of private contracts into
// public receipts. The receipts are whole in its database, so an export reads them there.

// A storedReceipt has the fields that GoQuorum cannot derive from the transaction.
type storedReceipt struct {
	Status        []byte // or a state root, before Byzantium
	CumulativeGas uint64
	Logs          []*types.Log

	RevertReason []byte         `rlp:"optional"`
	Transaction  common.Hash    `rlp:"optional"` // this and the next only inside a marker
	Contract     common.Address `rlp:"optional"`

	inner    *storedReceipt // of a marker's private transaction
	gas      uint64
	firstLog uint
}

// decodeReceipts reads a block's list of receipts, and the list of GoQuorum's own fields that follows it. It numbers all logs
// in the order of their transactions. It returns nil if the second list is missing, as on a node that is no party.
func decodeReceipts(stored []byte) (receipts []*storedReceipt) {
	var extras []struct {
		Version uint
		Inner   []struct {
			State   string
			Receipt storedReceipt
		}
		RevertReason []byte
	}
	_, rest, err := rlp.SplitList(stored)
	if err == nil {
		err = errors.Join(rlp.DecodeBytes(stored[:len(stored)-len(rest)], &receipts), rlp.DecodeBytes(rest, &extras))
	}
	if err != nil || len(extras) != len(receipts) {
		return nil
	}
	var gas uint64
	var logs uint
	for i, r := range receipts {
		r.RevertReason, r.gas, r.firstLog = extras[i].RevertReason, r.CumulativeGas-gas, logs
		gas, logs = r.CumulativeGas, logs+uint(len(r.Logs))
		if len(extras[i].Inner) > 0 {
			r.inner = &extras[i].Inner[0].Receipt
			r.inner.gas, r.inner.firstLog = r.inner.CumulativeGas, logs
			logs += uint(len(r.inner.Logs))
		}
	}
	return receipts
}

// answer returns the receipt as GoQuorum would have given it. listed is the transaction in the block, and tx is that one or the
// private transaction inside it.
func (r *storedReceipt) answer(listed, tx string) string {
	place, own := parse(listed), parse(tx)
	logs := make([]string, len(r.Logs))
	for i, log := range r.Logs {
		logs[i] = fmt.Sprintf(`{"address":"%#x","topics":%s,"data":%q,"blockNumber":%q,"transactionHash":%q,"transactionIndex":%q,`+
			`"blockHash":%q,"logIndex":"%#x","removed":false}`, log.Address[:], jsonrpc.Marshal(log.Topics), hexutil.Encode(log.Data),
			place.get("blockNumber"), place.get("hash"), place.get("transactionIndex"), place.get("blockHash"), r.firstLog+uint(i))
	}
	fields := map[string]any{
		"blockHash": place.get("blockHash"), "blockNumber": place.get("blockNumber"), "transactionHash": place.get("hash"),
		"transactionIndex": place.get("transactionIndex"), "from": own.get("from"), "to": gjson.Get(tx, "to").Value(),
		"gasUsed": hexutil.Uint64(r.gas), "cumulativeGasUsed": hexutil.Uint64(r.CumulativeGas), "contractAddress": nil,
		"logs": json.RawMessage(listOf(logs)), "logsBloom": types.CreateBloom(&types.Receipt{Logs: r.Logs}),
		"type": hexutil.Uint64(quantity(own.get("type"))), "isPrivacyMarkerTransaction": isMarker(tx),
	}
	if own.get("to") == "" {
		fields["contractAddress"] = crypto.CreateAddress(common.HexToAddress(own.get("from")), quantity(own.get("nonce")))
	}
	if len(r.Status) == common.HashLength {
		fields["root"] = hexutil.Bytes(r.Status)
	} else {
		fields["status"] = hexutil.Uint(len(r.Status)) // a success is one byte, and a failure none
	}
	if len(r.RevertReason) > 0 {
		fields["revertReason"] = hexutil.Bytes(r.RevertReason)
	}
	return string(jsonrpc.Marshal(fields))
}

// correctReceipts gives a block its stored receipts if the node has given none, or has mixed them up.
func (n source) correctReceipts(ctx context.Context, b *fetched) error {
	if lacking := slices.Index(b.receipts, "null"); lacking < 0 {
		if isMixedUp, err := n.mixesUpReceipts(ctx, b.transactions); !isMixedUp {
			return err
		}
	} else if found, err := n.ask(ctx, "eth_getTransactionByHash", gjson.Get(b.transactions[lacking], "hash").Raw); err != nil {
		return err
	} else if found[0] == "null" {
		return fmt.Errorf("the old node no longer finds the transactions of block %d by hash. Start it with "+
			"--txlookuplimit 0 while the chain still makes blocks, as only a new block starts the repair; then run this again", b.number)
	}
	return n.readStoredReceipts(b)
}

// mixesUpReceipts reports whether a block has a private transaction, and several markers that the node has run.
func (n source) mixesUpReceipts(ctx context.Context, transactions []string) (bool, error) {
	var markers []string
	for _, tx := range transactions {
		if isMarker(tx) && hasPayload(tx) {
			markers = append(markers, gjson.Get(tx, "hash").Raw)
		}
	}
	if len(markers) < 2 || !slices.ContainsFunc(transactions, isPrivate) {
		return false, nil
	}
	inner, err := n.ask(ctx, "eth_getPrivateTransactionReceipt", markers...)
	return len(slices.DeleteFunc(inner, func(each string) bool { return each == "null" })) > 1, err
}

func (n source) readStoredReceipts(b *fetched) error {
	if !n.database.exists() {
		return fmt.Errorf("the old node gives no correct receipts for block %d, a fault of GoQuorum if other private transactions follow a "+
			"privacy marker. They are in its database: name its data directory, or a copy of it, with --datadir", b.number)
	}
	stored, err := n.database.receipts(b.number, common.HexToHash(gjson.Get(b.header, "hash").Str))
	if err != nil {
		return fmt.Errorf("the receipts of block %d must come from the old node's database, %w", b.number, err)
	}
	b.stored = decodeReceipts(stored)
	if len(b.stored) != len(b.transactions) || !slices.ContainsFunc(b.stored, func(r *storedReceipt) bool { return r.inner != nil }) {
		return n.errOtherDatabase(b.number)
	}
	for i, tx := range b.transactions {
		b.receipts[i] = b.stored[i].answer(tx, tx)
	}
	return nil
}

// addStoredInner gives a block the stored receipts of its markers' private transactions, which it must have by now.
func (n source) addStoredInner(b *fetched) error {
	for i, r := range b.stored {
		if r.inner == nil {
			continue
		}
		tx := slices.IndexFunc(b.private, func(each item) bool { return each.at == at(b.number, innerTransaction, i) })
		if tx < 0 || gjson.Get(b.private[tx].json, "hash").Str != r.inner.Transaction.Hex() {
			return n.errOtherDatabase(b.number)
		}
		b.private = append(b.private, item{at(b.number, innerReceipt, i), r.inner.answer(b.transactions[i], b.private[tx].json)})
	}
	return nil
}

func (n source) errOtherDatabase(block uint64) error {
	return fmt.Errorf("%s does not have this node's receipts of block %d: name its own data directory with --datadir", n.database.directory, block)
}

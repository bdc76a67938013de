package history

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/klauspost/compress/snappy"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/tidwall/gjson"
)

// storedForm returns the fields of a receipt that GoQuorum stores.
func storedForm(receipt gjson.Result) []any {
	var logs []any
	for _, log := range logsIn(receipt.Raw) {
		var topics [][]byte
		for _, topic := range log.Get("topics").ForEach {
			topics = append(topics, bytesIn(topic.Str))
		}
		logs = append(logs, []any{bytesIn(log.Get("address").Str), topics, bytesIn(log.Get("data").Str)})
	}
	return []any{numberIn(receipt.Get("status").Str), quantity(receipt.Get("cumulativeGasUsed").Str), logs}
}

// The recorded node gave the receipts of its block with a marker, so they show what the export must make of the stored ones.
func TestReceiptsThatTheNodeDoesNotGiveComeFromItsDatabase(t *testing.T) {
	inner := recorded.Get(`party.#(0=="eth_getPrivateTransactionReceipt").2`)
	marker := recorded.Get(`party.#(0=="eth_getTransactionReceipt")#.2|#(transactionHash==` + inner.Get("transactionHash").Raw + `)`)
	number, hash := quantity(inner.Get("blockNumber").Str), bytesIn(inner.Get("blockHash").Str)
	withInner := func(tx string) []byte {
		private := []any{"private", append(storedForm(inner), "", common.HexToHash(tx), common.Address{})}
		return append(must(rlp.EncodeToBytes([]any{storedForm(marker)})), must(rlp.EncodeToBytes([]any{[]any{uint(1), []any{private}, ""}}))...)
	}
	own := withInner(recorded.Get(`party.#(0=="eth_getPrivateTransactionByHash").2.hash`).Str)

	exports, node := t.TempDir(), replay(t, "party", last, marker.Raw, "null", inner.Raw, "null")
	chainData := filepath.Join(exports, "geth", "chaindata")
	running := must(leveldb.OpenFile(chainData, nil))
	defer running.Close()
	key := append(binary.BigEndian.AppendUint64([]byte("r"), number), hash...)
	_, err := exportTo(exports, node)
	wantError(t, err, "it lacks that block")
	for _, others := range [][]byte{withInner(fillerHash), must(rlp.EncodeToBytes([]any{storedForm(marker)}))} {
		running.Put(key, others, nil)
		_, err = exportTo(exports, node)
		wantError(t, err, "name its own data directory")
	}

	compare := func() {
		t.Helper()
		must(exportTo(exports, node))
		if refusals := startNode(t, exports).compare(t, "party"); refusals != nil {
			t.Error(refusals)
		}
		os.Remove(exports + "/public.history")
		os.Remove(exports + "/ours.history")
	}
	running.Put(key, own, nil)
	compare()

	running.Delete(key, nil)
	frozen, ancient := snappy.Encode(nil, own), filepath.Join(chainData, "ancient")
	os.Mkdir(ancient, 0o700)
	index := append(make([]byte, 6*number), 0, 0, 0, 0, 0, 9, 0, 1) // the block is the first of the second file
	os.WriteFile(ancient+"/receipts.cidx", binary.BigEndian.AppendUint32(index, uint32(len(frozen))), 0o600)
	os.WriteFile(ancient+"/receipts.0001.cdat", frozen, 0o600)
	compare()
}

func TestReceiptsOfABlockWithTwoOwnMarkersAreNotBelieved(t *testing.T) {
	marker := recorded.Get(`party.#(0=="eth_getTransactionByHash")#.2|#(to=="` + markerAddress + `")`).Raw
	others, private := withText(marker, "hash", fillerHash), `{"v":"0x25"}`
	node := Export{Node: replay(t, "party", last)}.source()
	correct := func(transactions ...string) error {
		return node.correctReceipts(t.Context(), &fetched{block: block{transactions: transactions, receipts: []string{"{}", "{}", "{}"}}})
	}
	wantError(t, correct(marker, marker, private), "with --datadir")
	if err := correct(private, others, marker); err != nil {
		t.Error(err)
	}
}

func TestOldHeaderHasGoQuorumsSize(t *testing.T) {
	header := startNode(t, recordedIn).ask("eth_getHeaderByNumber", `["0x1"]`).Get("result")
	if want := fmt.Sprintf("%#x", 544+len(bytesIn(header.Get("extraData").Str))); header.Get("size").Str != want {
		t.Errorf("got %v, want %s", header.Get("size"), want)
	}
}

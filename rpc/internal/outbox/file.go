package outbox

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/linefile"
	"quorumkit.invalid/rpc/internal/permissions"
)

// The file has one record on each line; a later record replaces an earlier one with its hash. A transaction that gets into a block
// leaves no record, as the chain shows that.
const fileName = "outbox.jsonl"

// writeLine encodes a record. Most are plain copies, for which geth's fields say everything, and encoding/json is too slow.
func writeLine(out io.Writer, r *record) {
	if r.Fields != nil && r.Accepted == 0 && r.WaitingSince == 0 {
		fmt.Fprintf(out, `{"fields":%s}`+"\n", []byte(r.Fields))
	} else {
		json.NewEncoder(out).Encode(r) // the writer keeps the error
	}
}

func (o *Outbox) tidy() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.file.Tidy(len(o.entries) == 0)
}

// load reads the file, and takes over the journal of earlier releases.
func (o *Outbox) load() error {
	o.file = linefile.File{Path: filepath.Join(o.Directory, fileName), Content: func(out io.Writer) {
		for r := range o.records {
			writeLine(out, r)
		}
	}}
	journal, _ := filepath.Glob(filepath.Join(o.Directory, "told.*"))
	journal = append([]string{filepath.Join(o.Directory, "kept")}, journal...)
	records, err := readJournal(journal)
	err = errors.Join(err, linefile.Each(o.file.Path, func(line []byte) {
		r, _ := copyOf(json.RawMessage(gjson.GetBytes(line, "fields").Raw))
		if json.Unmarshal(line, &r) == nil { // a crash can cut off the last line
			records = append(records, r)
		}
	}))
	if err != nil {
		return err
	}
	for i, r := range records {
		if known := o.entries[r.Hash]; known != nil {
			o.remove(known)
		}
		if tx, err := r.decode(); err == nil {
			if r.demand = demandOf(tx); r.From == (common.Address{}) {
				r.From, _ = geth.Sender(tx) // geth has accepted the signature
			}
			// The times keep the order of the lines, and make the transactions due for a review.
			arrived := time.Now().Add(time.Duration(i-len(records)) - lateAfter)
			o.put(&entry{record: r, call: permissions.CallOf(tx), arrived: arrived, mayBeIncluded: r.WaitingSince == 0})
		} else if r.Dropped != "" && r.Accepted != 0 {
			o.dropped.Add(r.Hash, r)
		}
	}
	if o.file.Rewrite() == nil {
		for _, path := range journal {
			os.Remove(path)
		}
	}
	return nil
}

// readJournal reads the files of earlier releases. A line is a notification of geth's about a transaction that can run, or a list
// of hash, sender, nonce, number of refusals, raw transaction and, optionally, the time since which it waits.
func readJournal(paths []string) (records []record, err error) {
	found, canRun := map[common.Hash]*types.Transaction{}, map[common.Hash]bool{}
	for _, path := range paths {
		err = errors.Join(err, linefile.Each(path, func(line []byte) {
			list, fields := gjson.ParseBytes(line), gjson.GetBytes(line, "params.result")
			r, _ := copyOf(json.RawMessage(fields.Raw))
			if list.IsArray() {
				r = record{Raw: common.FromHex(list.Get("4").Str), From: common.HexToAddress(list.Get("1").Str), WaitingSince: list.Get("5").Int()}
			}
			if tx, err := r.decode(); err == nil {
				r.Hash, r.Nonce, r.Accepted = tx.Hash(), tx.Nonce(), time.Now().Unix()
				found[r.Hash], canRun[r.Hash], records = tx, canRun[r.Hash] || fields.Exists(), append(records, r)
			}
		}))
	}
	for i := range records {
		if canRun[records[i].Hash] {
			records[i].WaitingSince = 0
		}
	}
	// The files do not show which of two transactions with one nonce came later, but a replacement pays more.
	slices.SortStableFunc(records, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.Nonce, b.Nonce), found[a.Hash].GasFeeCapCmp(found[b.Hash]))
	})
	return records, err
}

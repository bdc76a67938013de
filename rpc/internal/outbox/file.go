package outbox

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/permissions"
)

const (
	fileName = "outbox.jsonl"
	// maxGrowth is how much the file may grow beyond twice its content before it is written anew.
	maxGrowth = 16 << 20
)

// A file has one record on each line; a later record replaces an earlier one with its hash. A transaction that gets into a block
// leaves no record, as the chain shows that. The file is not synced: it survives the end of all processes, but a power failure
// can take its last seconds.
type file struct {
	path          string
	out           *os.File
	buffer        bytes.Buffer
	size, content int // content is the size when it was last written anew
	rewrittenAt   time.Time
	err           error // set while records are missing in the file
}

// append adds a record with the next flush.
func (f *file) append(r *record) {
	if f.out != nil && f.err == nil {
		writeLine(&f.buffer, r)
	}
}

// writeLine encodes a record. Most are plain copies, for which geth's fields say everything, and encoding/json is too slow.
func writeLine(out io.Writer, r *record) {
	if r.Fields != nil && r.Accepted == 0 && r.WaitingSince == 0 {
		fmt.Fprintf(out, `{"fields":%s}`+"\n", []byte(r.Fields))
	} else {
		json.NewEncoder(out).Encode(r) // the writer keeps the error
	}
}

// flush writes the appended records with one call.
func (f *file) flush() error {
	if f.buffer.Len() > 0 {
		n, err := f.out.Write(f.buffer.Bytes())
		f.size += n
		f.buffer.Reset()
		f.setError(err)
	}
	return f.err
}

func (f *file) setError(err error) {
	if err != nil && f.err == nil {
		fmt.Printf("WARN pending transactions cannot be stored, so new ones are refused: %v\n", err)
	}
	f.err = err
}

// rewrite replaces the file with these records.
func (f *file) rewrite(records iter.Seq[*record]) (err error) {
	defer func() { f.setError(err) }()
	f.rewrittenAt = time.Now()
	if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
		return err
	}
	out, err := os.OpenFile(f.path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(out)
	for r := range records {
		writeLine(buffered, r)
	}
	if err = errors.Join(buffered.Flush(), out.Sync()); err == nil { // or a power cut could leave an empty file
		err = os.Rename(out.Name(), f.path)
	}
	if err != nil {
		out.Close()
		os.Remove(out.Name())
		return err
	}
	size, _ := out.Seek(0, io.SeekCurrent)
	f.out.Close()
	f.buffer.Reset()
	f.out, f.size, f.content = out, int(size), int(size)
	return nil
}

// tidy writes what is appended, and writes the file anew after a failure or if most of it is obsolete.
func (o *Outbox) tidy() {
	o.mu.Lock()
	defer o.mu.Unlock()
	f := &o.file
	isIdle := len(o.entries) == 0 && f.size > 2*f.content && time.Since(f.rewrittenAt) > 10*time.Second
	if f.flush() != nil || isIdle || f.size > 2*f.content+maxGrowth {
		f.rewrite(o.records)
	}
}

// load reads the file, and takes over the journal of earlier releases.
func (o *Outbox) load() error {
	o.file.path = filepath.Join(o.Directory, fileName)
	journal, _ := filepath.Glob(filepath.Join(o.Directory, "told.*"))
	journal = append([]string{filepath.Join(o.Directory, "kept")}, journal...)
	records, err := readJournal(journal)
	err = errors.Join(err, eachLine(o.file.path, func(line []byte) {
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
			o.put(&entry{record: r, call: permissions.CallOf(tx), arrived: time.Now().Add(time.Duration(i-len(records)) - lateAfter)})
		} else if r.Dropped != "" && r.Accepted != 0 {
			o.dropped.Add(r.Hash, r)
		}
	}
	if o.file.rewrite(o.records) == nil {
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
		err = errors.Join(err, eachLine(path, func(line []byte) {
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

// eachLine reads a file, which may be missing.
func eachLine(path string, read func(line []byte)) error {
	text, err := os.ReadFile(path)
	for line := range bytes.Lines(text) {
		read(line)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/tidwall/gjson"
)

// Progress is told how far a stage has come.
type Progress func(stage string, done, total uint64)

const progressInterval = 200 * time.Millisecond

// report does some work for src/quorumkit/migration/history.py. It writes lines of JSON: the progress, and then the result or error.
func report(out io.Writer, work func(Progress) (any, error)) {
	lines, last := json.NewEncoder(out), time.Time{}
	defer func() {
		if reason := recover(); reason != nil { // Pebble trusts tables that have the right checksums
			lines.Encode(map[string]any{"error": fmt.Sprint("the history cannot be read: ", reason)})
		}
	}()
	result, err := work(func(stage string, done, total uint64) {
		if time.Since(last) > progressInterval {
			last = time.Now()
			lines.Encode(map[string]any{"progress": []any{stage, done, total}})
		}
	})
	if err != nil {
		lines.Encode(map[string]any{"error": err.Error()})
	} else {
		lines.Encode(map[string]any{"result": result})
	}
}

// Run runs `quorumkit-rpc history`. The request is on the standard input, as a URL may have a secret. The command stops when that
// input ends, so it never outlives its caller.
func Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	report(os.Stdout, func(progress Progress) (any, error) {
		var request struct {
			Export
			List   string
			Blocks *[2]uint64 // the first and the last to list from the node
		}
		if err := json.NewDecoder(os.Stdin).Decode(&request); err != nil {
			return nil, err
		}
		go func() {
			io.Copy(io.Discard, os.Stdin)
			cancel()
		}()
		if request.List != "" {
			return listOwn(request.List, os.Stdout)
		} else if blocks := request.Blocks; blocks != nil {
			write := ownWriter(os.Stdout)
			return Exported{}, request.source().each(ctx, blocks[0], blocks[1]+1, true, func(b *fetched) error {
				for _, each := range b.private {
					write(each)
				}
				return nil
			})
		}
		return request.Export.Run(ctx, progress)
	})
}

// ownWriter returns a function that takes the private items of blocks in order, and writes a line for each private transaction.
func ownWriter(out io.Writer) func(item) bool {
	block := map[position]string{}
	return func(each item) bool {
		if each.at.kind() == header {
			clear(block)
		}
		block[each.at] = each.json
		outer := block[each.at.with(transaction)]
		tx := map[kind]string{receipt: outer, innerReceipt: block[each.at.with(innerTransaction)]}[each.at.kind()]
		if isPrivate(tx) {
			fmt.Fprintf(out, `{"own":[%s,%s,%s]}`+"\n", gjson.Get(outer, "hash").Raw, tx, each.json)
		}
		return true
	}
}

// listOwn writes a line for each transaction of a private file, and returns the file's last block.
func listOwn(path string, out io.Writer) (result Exported, err error) {
	source, err := os.Open(path)
	if err != nil {
		return result, err
	}
	defer source.Close()
	f, err := readFile(source)
	if err == nil && !f.isPrivate {
		err = errors.New("it is the public history, and not the private one")
	}
	for i := 0; err == nil && i < len(f.segments); i++ {
		s := f.segments[i]
		result.Block, result.Hash = s.Last, s.LastHash
		err = s.scan(0, startOf(s.Last+1), ownWriter(out))
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return result, err
}

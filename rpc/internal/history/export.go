package history

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"
)

const (
	fetchers, blocksPerFetch = 4, 25
	// maxReorg is the number of newest blocks that Clique may have replaced since an earlier export.
	maxReorg = 64
)

// An Export names a node of the old network, and the files to write. One of them may be empty.
type Export struct {
	Node, Public, Private string
	DataDir               string // of the node, if it is known
}

func (e Export) source() source { return source{connect(e.Node), &database{directory: e.DataDir}} }

// Exported is the result of an export. The counts are those of this run.
type Exported struct {
	Block        uint64      `json:"block"`
	Hash         common.Hash `json:"block_hash"`
	Blocks       int         `json:"new_blocks"`
	Transactions int         `json:"new_transactions"`
	Private      int         `json:"new_private_transactions"`
	Unproven     int         `json:"unproven_blocks"`
}

// Run appends the blocks that the files lack, up to the node's latest. They keep what was read before an error.
func (e Export) Run(ctx context.Context, progress Progress) (result Exported, err error) {
	node := e.source()
	latest, err := node.ask(ctx, "eth_getBlockByNumber", `"latest",false`)
	if err != nil {
		return result, err
	}
	result.Block = quantity(gjson.Get(latest[0], "number").Str)
	result.Hash = common.HexToHash(gjson.Get(latest[0], "hash").Str)
	accounts := node.accounts(ctx)
	var writers []*writer
	next := result.Block + 1
	for i, path := range []string{e.Public, e.Private} {
		if path == "" {
			continue
		}
		w, failure := openWriter(path, i == 1)
		if failure != nil {
			return result, failure
		}
		defer func() { err = cmp.Or(err, w.finishSegment(), w.out.Close()) }()
		if _, err := w.before.isFrom(accounts); err != nil {
			return result, fmt.Errorf("%s: %w; name a new file", path, err)
		}
		if err := w.resume(ctx, node.oldNode); err != nil {
			return result, fmt.Errorf("%s: %w", path, err)
		}
		writers, next = append(writers, w), min(next, w.next)
	}
	err = node.each(ctx, next, result.Block+1, e.Private != "", func(b *fetched) error {
		if b.number == 0 && len(accounts) > 0 {
			b.private = append(b.private, item{at(0, owner, 0), accounts[0].Hex()})
		}
		for _, w := range writers {
			if err := w.addFetched(b); err != nil {
				return err
			}
		}
		result.count(b)
		progress("reading the old blocks", b.number, result.Block)
		return nil
	})
	return result, err
}

func (r *Exported) count(b *fetched) {
	r.Hash, r.Blocks, r.Transactions = b.hash, r.Blocks+1, r.Transactions+len(b.transactions)
	for _, each := range b.private {
		if each.at.kind() == payload {
			r.Private++
		}
	}
	if b.isUnproven {
		r.Unproven++
	}
}

func (w *writer) addFetched(b *fetched) error {
	switch {
	case b.number < w.next:
		return nil
	case b.number > 0 && b.parent != w.open.LastHash:
		return fmt.Errorf("the old node has replaced block %d meanwhile: run this again", b.number-1)
	case w.before.isPrivate:
		return w.add(b.hash, b.private)
	}
	return w.add(b.hash, b.items())
}

// resume checks that the file is of the node's chain. It reads a segment again if its newest blocks were replaced.
func (w *writer) resume(ctx context.Context, node oldNode) error {
	for end := w.next; w.next > 0; w.keep(len(w.before.segments) - 1) {
		deep := max(end, maxReorg) - maxReorg
		found, err := node.ask(ctx, "eth_getBlockByNumber", fmt.Sprintf(`"%#x",false`, w.next-1), fmt.Sprintf(`"%#x",false`, deep))
		if err != nil || gjson.Get(found[0], "hash").Str == w.open.LastHash.Hex() {
			return err
		}
		if found[0] == "null" {
			return fmt.Errorf("it has block %d, which the old node lacks; wait until the node has caught up, or name a new file", w.next-1)
		}
		stored, err := w.before.get(startOf(min(deep, w.next-1)))
		if err != nil || gjson.Get(stored, "hash").Str != gjson.Get(found[1], "hash").Str {
			return cmp.Or(err, fmt.Errorf("it is of another chain, as block %d differs; name a new file", w.next-1))
		}
	}
	return nil
}

// each visits the blocks from one number to before another, while the next ones are fetched.
func (n source) each(ctx context.Context, from, to uint64, withPrivate bool, visit func(*fetched) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		blocks []fetched
		err    error
	}
	var queue []chan outcome
	for ; from < to || len(queue) > 0; queue = queue[1:] {
		for ; from < to && len(queue) < fetchers; from += blocksPerFetch {
			first, done := from, make(chan outcome, 1)
			queue = append(queue, done)
			go func() {
				blocks, err := n.fetch(ctx, first, min(first+blocksPerFetch, to), withPrivate)
				done <- outcome{blocks, err}
			}()
		}
		next := <-queue[0]
		for i := 0; i < len(next.blocks) && next.err == nil; i++ {
			next.err = visit(&next.blocks[i])
		}
		if next.err != nil {
			return next.err
		}
	}
	return nil
}

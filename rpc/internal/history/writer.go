package history

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/ethereum/go-ethereum/common"
)

// A segment ends at one of these sizes. They bound an export's memory, and the work that a killed export loses. Smaller
// segments would slow down searches by hash, which ask each of them.
var maxEntries, maxBlocks, maxItemBytes = 1 << 19, 1 << 19, int64(256 << 20)

var (
	itemOptions  = sstable.WriterOptions{TableFormat: sstable.TableFormatPebblev4, Compression: sstable.ZstdCompression, BlockSize: 32 << 10, IndexBlockSize: 4 << 10}
	indexOptions = sstable.WriterOptions{TableFormat: sstable.TableFormatPebblev4, Compression: sstable.NoCompression}
)

// A writer appends blocks to a history.
type writer struct {
	out    *os.File
	before *file // as it was found
	next   uint64
	end    int64 // of the complete segments

	open    outline // its Last and LastHash outlive a segment
	items   *sstable.Writer
	entries []entry
	blocks  int
}

// openWriter opens or creates a history, and keeps other exports out until out is closed.
func openWriter(path string, isPrivate bool) (_ *writer, err error) {
	mode := os.FileMode(0o644)
	if isPrivate {
		mode = 0o600
	}
	out, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, mode)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			out.Close()
			err = fmt.Errorf("%s: %w", path, err)
		}
	}()
	if syscall.Flock(int(out.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == syscall.EWOULDBLOCK {
		return nil, errors.New("another export is writing it")
	}
	if size, _ := out.Seek(0, io.SeekEnd); size == 0 {
		if isPrivate {
			out.Chmod(mode) // some file systems have no modes
		}
		if _, err := out.WriteString(firstLine(isPrivate)); err != nil {
			return nil, err
		}
	}
	w := &writer{out: out, entries: make([]entry, 0, maxEntries+maxEntries/8)}
	if w.before, err = readFile(out); err != nil {
		return nil, fmt.Errorf("%w; name a new file", err)
	} else if w.before.isPrivate != isPrivate {
		return nil, errors.New("the public and the private file are mixed up")
	}
	w.keep(len(w.before.segments))
	return w, nil
}

// keep makes the writer continue after so many of the segments that it has found.
func (w *writer) keep(segments int) {
	w.before.segments = w.before.segments[:segments]
	if w.next, w.end, w.open = w.before.next(), w.before.end(), (outline{}); segments > 0 {
		w.open = w.before.segments[segments-1].outline
	}
}

// add appends the sorted items of the next block.
func (w *writer) add(hash common.Hash, items []item) error {
	if w.items == nil {
		_, err := w.out.Seek(w.end+outlineSize, io.SeekStart)
		if err = errors.Join(err, w.out.Truncate(w.end)); err != nil {
			return err
		}
		w.items, w.entries, w.blocks = sstable.NewWriter(tableOutput{w.out}, itemOptions), w.entries[:0], 0
	}
	for _, each := range items {
		if err := w.items.Set(each.at.key(), []byte(each.json)); err != nil {
			return err
		}
		w.entries = each.appendEntries(w.entries)
	}
	w.open.Last, w.open.LastHash = w.next, hash
	w.next, w.blocks = w.next+1, w.blocks+1
	if len(w.entries) >= maxEntries || w.blocks >= maxBlocks || int64(w.items.Raw().EstimatedSize()) >= maxItemBytes {
		return w.finishSegment()
	}
	return nil
}

func (w *writer) finishSegment() error {
	items := w.items
	if w.items = nil; items == nil {
		return nil
	} else if err := items.Close(); err != nil {
		return err
	}
	middle, _ := w.out.Seek(0, io.SeekCurrent)
	index := sstable.NewWriter(tableOutput{w.out}, indexOptions)
	for _, e := range sorted(w.entries) {
		index.Set(e.key(), nil) // Close returns the error
	}
	if err := errors.Join(index.Close(), w.out.Sync()); err != nil {
		return err
	}
	end, _ := w.out.Seek(0, io.SeekCurrent)
	w.open.ItemBytes, w.open.IndexBytes = middle-w.end-outlineSize, end-middle
	_, err := w.out.WriteAt(w.open.encode(), w.end)
	w.end = end
	return errors.Join(err, w.out.Sync())
}

func sorted(entries []entry) []entry {
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(a.at, b.at)) })
	return slices.Compact(entries)
}

// tableOutput lets Pebble write a table into a file that stays open.
type tableOutput struct{ file *os.File }

func (o tableOutput) Write(p []byte) error { _, err := o.file.Write(p); return err }
func (tableOutput) Finish() error          { return nil }
func (tableOutput) Abort()                 {}

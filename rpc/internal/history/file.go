package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sort"
	"strings"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
)

// A file has one of these lines, and then segments for consecutive blocks from 0. A segment has an outline and two of Pebble's
// tables: the items by position, and the sorted entries. So an export only appends, and a node uses the file as it is.
const (
	formatName  = "quorumkit history "
	publicLine  = formatName + "1 public \n"
	privateLine = formatName + "1 private\n"
)

// An outline is written after its segment is complete. Until then it has only zeros.
type outline struct {
	ItemBytes, IndexBytes int64
	Last                  uint64 // block
	LastHash              common.Hash
	Checksum              uint32
}

var outlineSize = int64(binary.Size(outline{}))

func (o outline) encode() []byte {
	text, _ := binary.Append(nil, binary.BigEndian, o)
	text = text[:len(text)-crc32.Size]
	return binary.BigEndian.AppendUint32(text, crc32.ChecksumIEEE(text))
}

type segment struct {
	outline
	number       int
	first        uint64 // block
	end          int64  // offset in the file
	items, index *sstable.Reader
}

// A damage is an error in reading a segment.
type damage struct {
	segment int
	error
}

func (s *segment) damaged(err error) error {
	if err == nil {
		return nil
	}
	return damage{s.number, fmt.Errorf("blocks %d to %d cannot be read: %w", s.first, s.Last, err)}
}

// A file is an open history. It is safe for concurrent use.
type file struct {
	isPrivate bool
	segments  []*segment
}

func readFirstLine(source io.Reader) (isPrivate bool, _ error) {
	line := make([]byte, len(publicLine))
	io.ReadFull(source, line)
	switch text := string(line); {
	case text == publicLine || text == privateLine:
		return text == privateLine, nil
	case strings.HasPrefix(text, formatName):
		return false, errors.New("the history has a newer format: upgrade Quorumkit")
	}
	return false, errors.New("not a file of `export history`")
}

func firstLine(isPrivate bool) string {
	if isPrivate {
		return privateLine
	}
	return publicLine
}

// readFile opens the complete segments of a history.
func readFile(source io.ReaderAt) (f *file, err error) {
	f = new(file)
	if f.isPrivate, err = readFirstLine(io.NewSectionReader(source, 0, f.end())); err != nil {
		return nil, err
	}
	for {
		s, text := &segment{number: len(f.segments), first: f.next()}, make([]byte, outlineSize)
		if _, err := source.ReadAt(text, f.end()); err != nil && err != io.EOF {
			return nil, err
		}
		if binary.Decode(text, binary.BigEndian, &s.outline); s.outline == (outline{}) {
			return f, nil
		} else if !bytes.Equal(s.encode(), text) || s.Last < s.first || min(s.ItemBytes, s.IndexBytes) <= 0 {
			return nil, fmt.Errorf("the blocks from %d cannot be read: wrong checksum", s.first)
		}
		start := f.end() + outlineSize
		if s.items, err = openTable(source, start, s.ItemBytes); err == nil {
			s.index, err = openTable(source, start+s.ItemBytes, s.IndexBytes)
		}
		if errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("it is incomplete from block %d on, so copy or export it again", s.first)
		} else if err != nil {
			return nil, s.damaged(err)
		}
		s.end, f.segments = start+s.ItemBytes+s.IndexBytes, append(f.segments, s)
	}
}

// next returns the number of the first block that the file lacks.
func (f *file) next() uint64 {
	if len(f.segments) == 0 {
		return 0
	}
	return f.segments[len(f.segments)-1].Last + 1
}

func (f *file) end() int64 {
	if len(f.segments) == 0 {
		return int64(len(publicLine))
	}
	return f.segments[len(f.segments)-1].end
}

// segmentOf returns the segment with a block, which the file must have.
func (f *file) segmentOf(block uint64) *segment {
	return f.segments[sort.Search(len(f.segments), func(i int) bool { return f.segments[i].Last >= block })]
}

// get returns an item, or "" if there is none.
func (f *file) get(p position) (json string, err error) {
	err = f.segmentOf(p.block()).scan(p, p+1, func(i item) bool { json = i.json; return false })
	return json, err
}

// isFrom reports whether a private file is from the node with these accounts, and fails if it is from another one. A node
// without accounts cannot be told from others.
func (f *file) isFrom(accounts []common.Address) (bool, error) {
	if len(f.segments) == 0 || len(accounts) == 0 {
		return false, nil
	}
	account, err := f.get(at(0, owner, 0))
	if account != "" && !slices.Contains(accounts, common.HexToAddress(account)) {
		return false, fmt.Errorf("it is the private history of another node, which has the account %s", account)
	}
	return account != "", err
}

// scan visits the items from one position to before another, until visit returns false.
func (s *segment) scan(from, to position, visit func(item) bool) error {
	return s.damaged(scanTable(s.items, from.key(), to.key(), func(key, value []byte) bool {
		return visit(item{position(binary.BigEndian.Uint64(key)), string(value)})
	}))
}

// read visits the items at some positions, until visit returns false. Neighbours are decompressed once.
func (s *segment) read(positions []position, visit func(item) bool) error {
	items, err := s.items.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return s.damaged(err)
	}
	for _, p := range positions {
		if found := items.SeekGE(p.key(), 0); found == nil || !visit(item{p, string(found.InPlaceValue())}) {
			break
		}
	}
	return s.damaged(items.Close())
}

// search visits the positions in a range that have a term, until visit returns false.
func (s *segment) search(t term, from, to position, visit func(position) bool) error {
	return s.damaged(scanTable(s.index, entry{t, from}.key(), entry{t, to}.key(), func(key, _ []byte) bool {
		return visit(position(binary.BigEndian.Uint64(key[8:])))
	}))
}

func (s *segment) verifyChecksums() error {
	return s.damaged(errors.Join(s.items.ValidateBlockChecksums(), s.index.ValidateBlockChecksums()))
}

func scanTable(table *sstable.Reader, from, to []byte, visit func(key, value []byte) bool) error {
	rows, err := table.NewIter(sstable.NoTransforms, from, to, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	for row := rows.SeekGE(from, 0); row != nil && visit(row.K.UserKey, row.InPlaceValue()); row = rows.Next() {
	}
	return rows.Close()
}

func openTable(source io.ReaderAt, offset, size int64) (*sstable.Reader, error) {
	readable, _ := sstable.NewSimpleReadable(section{SectionReader: io.NewSectionReader(source, offset, size)})
	return sstable.NewReader(context.Background(), readable, sstable.ReaderOptions{})
}

// A section is a part of a file that Pebble takes for a whole one. Pebble asks only for its size.
type section struct {
	*io.SectionReader
	vfs.FileInfo
}

func (s section) Stat() (vfs.FileInfo, error) { return s, nil }
func (s section) Size() int64                 { return s.SectionReader.Size() }
func (s section) Close() error                { return nil }

package statedb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/cryptfs"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// storeFormat is the version of the store's keys and values. Parties compare hashes of accounts and slots as they
// are stored (digest.go), so nodes with another format for these would disagree.
const (
	storeFormat         = 1
	formatWithDecisions = 2 // adds keys to format 1; a store gets it with its first decision
)

// storeHeader ties a store to a format and a chain.
type storeHeader struct {
	Version uint64
	Genesis common.Hash
}

// ContractKinds are the kinds of keys that make up a contract's state, and so its digest.
var ContractKinds = []byte{AccountKey, SlotKey, ChildKey}

func IsContractKey(key []byte) bool { return slices.Contains(ContractKinds, key[0]) }

// Account is a private contract.
type Account struct {
	Nonce     uint64
	Code      common.Hash
	Parties   common.Hash
	Extension common.Address `rlp:"optional"` // the version 1 extension that is under way
	Mandatory string         `rlp:"optional"` // parties that cannot be removed, separated by spaces
}

// StoredBlock is the stored result of a block with private transactions.
type StoredBlock struct {
	Hash     common.Hash
	Time     uint64
	Changed  [][]byte // keys of the accounts, slots and digests that the block changed, without the version
	Receipts []*wire.Receipt
	Waiting  []Waiting `rlp:"optional"`
}

// Head is the last block that has run.
type Head struct {
	Number  uint64
	Hash    common.Hash // zero if unknown
	Scanned uint64      // up to this block, RelevantKey lists all blocks with payloads for this node
}

// IsBefore reports whether a block can follow the head.
func (h Head) IsBefore(b *Fetched) bool {
	return b.Number() != h.Number+1 || h.Hash == common.Hash{} || h.Hash == b.Header.ParentHash
}

type Store struct {
	Db   *pebble.DB
	Path string
}

// Sizes of the stores' caches, in bytes.
const (
	// The record of a block that changes 10,000 contracts has over a megabyte, and lookups of nearby keys read it too. It must fit
	// into one shard of the cache beside the memtables' share, and a cache below 32 MiB has only four shards (internal/cache).
	StateCache = 30 << 20
	// Staged contracts and the journal have no large values, and are read in order.
	SmallCache = 4 << 20
)

// OpenStore opens a store. With a secret, its files are encrypted.
func OpenStore(directory string, secret []byte, cacheSize int64) (*Store, error) {
	if err := CheckManifest(directory); err != nil {
		return nil, err
	}
	// Pebble creates files that all users can read, so the directory must be closed.
	if err := errors.Join(os.MkdirAll(directory, 0o700), os.Chmod(directory, 0o700)); err != nil {
		return nil, err
	}
	files, err := cryptfs.ForDirectory(directory, secret)
	if err != nil {
		return nil, err
	}
	cache := pebble.NewCache(cacheSize)
	defer cache.Unref()
	options := &pebble.Options{
		Cache:        cache,
		FS:           files,
		MemTableSize: 2 << 20,
		MaxOpenFiles: 64,
		Logger:       quiet{directory},
	}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	db, err := pebble.Open(directory, options)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", directory, err)
	}
	return &Store{db, directory}, nil
}

// CheckManifest refuses a store that has lost the marker of its manifest. Pebble would take it for a new one, drop its
// tables, and replay its log, which gives a state that never existed.
func CheckManifest(directory string) error {
	has := func(pattern string) bool {
		found, _ := fs.Glob(os.DirFS(directory), pattern) // only a wrong pattern is an error
		return len(found) > 0
	}
	if has("*.sst") && !has("marker.manifest.*") {
		return fmt.Errorf("%s: its file marker.manifest is missing", directory)
	}
	return nil
}

// quiet is a logger for Pebble, whose default logger writes each flush to standard error.
type quiet struct{ directory string }

func (quiet) Infof(string, ...any) {}

func (q quiet) Errorf(format string, values ...any) {
	fmt.Printf("ERROR %s: %s\n", q.directory, fmt.Sprintf(format, values...))
}

func (q quiet) Fatalf(format string, values ...any) {
	panic(fmt.Errorf("%s: %s", q.directory, fmt.Sprintf(format, values...)))
}

// Bind ties a new store to a chain, and checks the chain and format of an existing store.
func (s *Store) Bind(genesis common.Hash) error {
	var found storeHeader
	switch known, err := s.Load(Key(FormatKey), &found); {
	case err != nil:
		return err
	case !known:
		return Save(s.Db, Key(FormatKey), storeHeader{storeFormat, genesis}, pebble.Sync)
	case found.Version > formatWithDecisions:
		return fmt.Errorf("the private state has format %d, and this release reads %d", found.Version, formatWithDecisions)
	case found.Genesis != genesis:
		return errors.New("the private state belongs to another chain")
	}
	return nil
}

func (s *Store) Close() error { return s.Db.Close() }

// Cursor returns the cursor of the arrivals, or nil in a new store.
func (s *Store) Cursor() (*uint64, error) {
	var cursor uint64
	if known, err := s.Load(Key(ArrivalKey), &cursor); err != nil || !known {
		return nil, err
	}
	return &cursor, nil
}

// Versioned returns the key of a value that a block wrote. Newer versions sort first.
func Versioned(key []byte, block uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(key), math.MaxUint64-block)
}

// versionOf splits a key with a version.
func versionOf(key []byte) ([]byte, uint64) {
	end := len(key) - 8
	return key[:end], math.MaxUint64 - binary.BigEndian.Uint64(key[end:])
}

// UpperBound returns the first key after all keys with the given prefix.
func UpperBound(key []byte) []byte {
	end := slices.Clone(key)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// ReadAt returns a versioned value as it was after a block, or nil.
func ReadAt(from pebble.Reader, key []byte, block uint64) ([]byte, error) {
	value, _, err := VersionAt(from, key, block)
	return value, err
}

// VersionAt is like ReadAt, and also returns the block that wrote the value.
func VersionAt(from pebble.Reader, key []byte, block uint64) (value []byte, writer uint64, err error) {
	found, err := from.NewIter(&pebble.IterOptions{LowerBound: Versioned(key, block), UpperBound: UpperBound(key)})
	if err != nil {
		return nil, 0, err
	}
	if found.First() {
		value = bytes.Clone(found.Value())
		_, writer = versionOf(found.Key())
	}
	return value, writer, found.Close() // Close also returns errors of the iteration
}

// Read returns a value without versions, or nil.
func Read(from pebble.Reader, key []byte) ([]byte, error) {
	value, closer, err := from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return bytes.Clone(value), closer.Close()
}

// Load decodes a value, if it exists.
func (s *Store) Load(key []byte, into any) (bool, error) { return Load(s.Db, key, into) }

func Load(from pebble.Reader, key []byte, into any) (bool, error) {
	value, err := Read(from, key)
	if err != nil || value == nil {
		return false, err
	}
	return true, rlp.DecodeBytes(value, into)
}

func Save(to pebble.Writer, key []byte, value any, options *pebble.WriteOptions) error {
	encoded, err := rlp.EncodeToBytes(value)
	if err != nil {
		return err
	}
	return to.Set(key, encoded, options)
}

// Each visits all keys that start with prefix, in order, until visit returns false. It starts at from, unless that is nil.
func Each(in pebble.Reader, prefix, from []byte, visit func(key, value []byte) (bool, error)) error {
	if from == nil {
		from = prefix
	}
	found, err := in.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: UpperBound(prefix)})
	if err != nil {
		return err
	}
	for valid := found.First(); valid; valid = found.Next() {
		value, err := found.ValueAndErr()
		more := false
		if err == nil {
			more, err = visit(found.Key(), value)
		}
		if err != nil {
			return errors.Join(err, found.Close())
		}
		if !more {
			break
		}
	}
	return found.Close()
}

// EachBackward visits the keys from one to before another, the last first, until visit returns false.
func EachBackward(in pebble.Reader, from, before []byte, visit func(key, value []byte) (bool, error)) error {
	found, err := in.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: before})
	if err != nil {
		return err
	}
	for valid, more := found.Last(), true; valid && more && err == nil; valid = found.Prev() {
		var value []byte
		if value, err = found.ValueAndErr(); err == nil {
			more, err = visit(found.Key(), value)
		}
	}
	return errors.Join(err, found.Close())
}

// EachAt visits all versioned values whose keys start with prefix, as they were after a block.
func EachAt(in pebble.Reader, prefix []byte, block uint64, visit func(key, value []byte) error) error {
	found, err := in.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: UpperBound(prefix)})
	if err != nil {
		return err
	}
	// A key can have a version for every block, so the iterator seeks past them.
	for valid := found.First(); valid && err == nil; {
		which, at := versionOf(bytes.Clone(found.Key()))
		if at > block {
			valid = found.SeekGE(Versioned(which, block))
			continue
		}
		var value []byte
		if value, err = found.ValueAndErr(); err == nil {
			err = visit(which, value)
		}
		if valid = found.Next(); valid && bytes.HasPrefix(found.Key(), which) {
			valid = found.SeekGE(UpperBound(which))
		}
	}
	return errors.Join(err, found.Close())
}

// SaveDecision stores a decision. Earlier releases would ignore it and serve wrong results, so the store gets a newer format.
func (s *Store) SaveDecision(d *wire.Decided) error {
	var format storeHeader
	if _, err := s.Load(Key(FormatKey), &format); err != nil {
		return err
	}
	format.Version = formatWithDecisions
	batch := s.Db.NewBatch()
	defer batch.Close()
	if d.Content().Opens() {
		Save(batch, Key(PartiesKey, wire.PartiesHash(d.Motion.Parties).Bytes()), d.Motion.Parties, nil)
	}
	return errors.Join(Save(batch, Key(FormatKey), format, nil), Save(batch, Key(DecisionKey, d.At.Bytes()), d, nil), batch.Commit(pebble.Sync))
}

// HasAny reports whether the store has a key of one of these kinds.
func (s *Store) HasAny(kinds ...byte) (hasAny bool, err error) {
	for _, kind := range kinds {
		err = errors.Join(err, Each(s.Db, Key(kind), nil, func(_, _ []byte) (bool, error) {
			hasAny = true
			return false, nil
		}))
	}
	return hasAny, err
}

package statedb

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/ethereum/go-ethereum/common"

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

// contractKinds are the kinds of keys that make up a contract's state, and so its digest.
var contractKinds = []byte{accountKey, slotKey, childKey}

func isContractKey(key []byte) bool { return slices.Contains(contractKinds, key[0]) }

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
	Scanned uint64      // up to this block, relevantKey lists all blocks with payloads for this node
}

// IsBefore reports whether a block can follow the head.
func (h Head) IsBefore(b *Fetched) bool {
	return b.Number() != h.Number+1 || h.Hash == common.Hash{} || h.Hash == b.Header.ParentHash
}

// A Store has a node's private state. Other packages ask it for facts, and never see a key or the database.
type Store struct {
	committed
	db   *pebble.DB
	Path string
}

// Sizes of the stores' caches, in bytes.
const (
	// The record of a block that changes 10,000 contracts has over a megabyte. It must fit into one shard of the cache beside the
	// memtables' share, and a cache below 32 MiB has only four shards (internal/cache).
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
	// The blocks' records get files of their own. Otherwise the lookup of a missing account reads the record that follows the last
	// account, in each level of the database. Once these records no longer fit into the cache, each lookup unpacks megabytes.
	records := pebble.KeyRange{Start: keyOf(blockKey), End: keyOf(blockKey + 1)}
	options.Experimental.SpanPolicyFunc = pebble.MakeStaticSpanPolicyFunc(bytes.Compare, records, pebble.SpanPolicy{})
	db, err := pebble.Open(directory, options)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", directory, err)
	}
	return &Store{committed{db}, db, directory}, nil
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
	switch known, err := load(s.db, keyOf(formatKey), &found); {
	case err != nil:
		return err
	case !known:
		return save(s.db, keyOf(formatKey), storeHeader{storeFormat, genesis}, pebble.Sync)
	case found.Version > formatWithDecisions:
		return fmt.Errorf("the private state has format %d, and this release reads %d", found.Version, formatWithDecisions)
	case found.Genesis != genesis:
		return errors.New("the private state belongs to another chain")
	}
	return nil
}

func (s *Store) Close() error { return s.db.Close() }

// Sync returns when all earlier writes are on the disk.
func (s *Store) Sync() error { return s.db.LogData(nil, pebble.Sync) }

// StateAt returns the state after a block. It sees later writes, so the caller must keep that block from being undone.
func (s *Store) StateAt(block uint64) *State { return newState(s.db, block) }

// FrozenAt is like StateAt, but sees no later write. It is valid until done is called.
func (s *Store) FrozenAt(block uint64) (_ *State, done func() error) {
	snapshot := s.db.NewSnapshot()
	return newState(snapshot, block), snapshot.Close
}

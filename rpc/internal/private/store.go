package private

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

// First byte of the keys in the store. Accounts, slots and digests have a version for each block that changed them, so that
// older blocks can be read, and blocks can be undone.
const (
	accountKey = 'a' // address, block: account
	slotKey    = 's' // address, slot, block: value without leading zeros
	childKey   = 'k' // address, hash of a child's address, block: 1; the contract has created that child
	digestKey  = 'd' // address, block: digest of the contract

	// These have versions too, but belong to no contract's digest.
	originKey    = 'g' // hash of parties, block: origin of their group, if that is not this hash
	nonceKey     = 'n' // see group.noncePrefix, account, block: next nonce of the account's signed transactions
	aliasKey     = 'h' // hash that a signer computed, block: hash of the transaction on the chain
	leftKey      = 'x' // address, block: set if this node has left the contract; to the proposal if it was removed as absent
	effectKey    = 'f' // proposal.id, block: effect of a change of version 4
	announcedKey = 'v' // announcedName, block: the announcement
	onTrustKey   = 'z' // address, block: the witnesses, if this node has only their word that the contract was ever created

	sumKey      = 'l' // address: the sum behind the contract's latest digest
	codeKey     = 'c' // hash: code
	partiesKey  = 'p' // hash: keys of parties
	blockKey    = 'b' // block: record
	markerKey   = 't' // hash of a marker: block
	missingKey  = 'm' // start of a payload's hash, block: nothing; the transaction manager did not have the payload
	unopenedKey = 'u' // account: nothing; see unopened
	relevantKey = 'w' // block: nothing; the block has payloads for this node
	logKey      = 'e' // padded address or first topic, block: nothing; the block may have such a log
	decisionKey = 'r' // position: decided
	waitingKey  = 'j' // hash of parties, or zero for a change of parties, position: waiting
	promiseKey  = 'o' // hash of parties: promise; only version 4 kept it here, and not in the journal
	untaggedKey = 'q' // hash of parties, position: hash of a marker without a tag that has run
	listedKey   = 'y' // position in a checkpoint's list, or hash of parties once their list is stored: hash of the parties
	incidentKey = 'i' // kind and sender: Incident

	indexedKey       = 'I' // last block in the index of logs
	untaggedUntilKey = 'Q' // last block in the index of markers without tags
	servedKey        = 'V' // see noteServed
	checkedKey       = 'G' // last block whose results agree with the journal
	alwaysKey        = 'W' // see loadAlwaysSince
	formatKey        = 'F'
	headKey          = 'H'
	arrivalKey       = 'A' // cursor of the transaction manager's arrivals
	sharedKey        = 'S' // sharedDigests; exists only between a clean stop and the next start
)

// contractKinds are the kinds of keys that make up a contract's state, and so its digest.
var contractKinds = []byte{accountKey, slotKey, childKey}

func isContractKey(key []byte) bool { return slices.Contains(contractKinds, key[0]) }

// account is a private contract.
type account struct {
	Nonce     uint64
	Code      common.Hash
	Parties   common.Hash
	Extension common.Address `rlp:"optional"` // the version 1 extension that is under way
	Mandatory string         `rlp:"optional"` // parties that cannot be removed, separated by spaces
}

// record is the stored result of a block with private transactions.
type record struct {
	Hash     common.Hash
	Time     uint64
	Changed  [][]byte // keys of the accounts, slots and digests that the block changed, without the version
	Receipts []*Receipt
	Waiting  []waiting `rlp:"optional"`
}

// head is the last block that has run.
type head struct {
	Number  uint64
	Hash    common.Hash // zero if unknown
	Scanned uint64      // up to this block, relevantKey lists all blocks with payloads for this node
}

// isBefore reports whether a block can follow the head.
func (h head) isBefore(b *block) bool {
	return b.number() != h.Number+1 || h.Hash == common.Hash{} || h.Hash == b.header.ParentHash
}

type store struct {
	db   *pebble.DB
	path string
}

// Sizes of the stores' caches, in bytes.
const (
	// The record of a block that changes 10,000 contracts has over a megabyte, and lookups of nearby keys read it too. It must fit
	// into one shard of the cache beside the memtables' share, and a cache below 32 MiB has only four shards (internal/cache).
	stateCache = 30 << 20
	// Staged contracts and the journal have no large values, and are read in order.
	smallCache = 4 << 20
)

// openStore opens a store. With a secret, its files are encrypted.
func openStore(directory string, secret []byte, cacheSize int64) (*store, error) {
	if err := checkManifest(directory); err != nil {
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
	return &store{db, directory}, nil
}

// checkManifest refuses a store that has lost the marker of its manifest. Pebble would take it for a new one, drop its
// tables, and replay its log, which gives a state that never existed.
func checkManifest(directory string) error {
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

// bind ties a new store to a chain, and checks the chain and format of an existing store.
func (s *store) bind(genesis common.Hash) error {
	var found storeHeader
	switch known, err := s.load(key(formatKey), &found); {
	case err != nil:
		return err
	case !known:
		return save(s.db, key(formatKey), storeHeader{storeFormat, genesis}, pebble.Sync)
	case found.Version > formatWithDecisions:
		return fmt.Errorf("the private state has format %d, and this release reads %d", found.Version, formatWithDecisions)
	case found.Genesis != genesis:
		return errors.New("the private state belongs to another chain")
	}
	return nil
}

func (s *store) close() error { return s.db.Close() }

// cursor returns the cursor of the arrivals, or nil in a new store.
func (s *store) cursor() (*uint64, error) {
	var cursor uint64
	if known, err := s.load(key(arrivalKey), &cursor); err != nil || !known {
		return nil, err
	}
	return &cursor, nil
}

// key joins a key's parts.
func key(kind byte, parts ...[]byte) []byte {
	joined := make([]byte, 1, 64)
	joined[0] = kind
	for _, part := range parts {
		joined = append(joined, part...)
	}
	return joined
}

func number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// versioned returns the key of a value that a block wrote. Newer versions sort first.
func versioned(key []byte, block uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(key), math.MaxUint64-block)
}

// versionOf splits a key with a version.
func versionOf(key []byte) ([]byte, uint64) {
	end := len(key) - 8
	return key[:end], math.MaxUint64 - binary.BigEndian.Uint64(key[end:])
}

// upperBound returns the first key after all keys with the given prefix.
func upperBound(key []byte) []byte {
	end := slices.Clone(key)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// readAt returns a versioned value as it was after a block, or nil.
func readAt(from pebble.Reader, key []byte, block uint64) ([]byte, error) {
	value, _, err := versionAt(from, key, block)
	return value, err
}

// versionAt is like readAt, and also returns the block that wrote the value.
func versionAt(from pebble.Reader, key []byte, block uint64) (value []byte, writer uint64, err error) {
	found, err := from.NewIter(&pebble.IterOptions{LowerBound: versioned(key, block), UpperBound: upperBound(key)})
	if err != nil {
		return nil, 0, err
	}
	if found.First() {
		value = bytes.Clone(found.Value())
		_, writer = versionOf(found.Key())
	}
	return value, writer, found.Close() // Close also returns errors of the iteration
}

// read returns a value without versions, or nil.
func read(from pebble.Reader, key []byte) ([]byte, error) {
	value, closer, err := from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return bytes.Clone(value), closer.Close()
}

// load decodes a value, if it exists.
func (s *store) load(key []byte, into any) (bool, error) { return load(s.db, key, into) }

func load(from pebble.Reader, key []byte, into any) (bool, error) {
	value, err := read(from, key)
	if err != nil || value == nil {
		return false, err
	}
	return true, rlp.DecodeBytes(value, into)
}

func save(to pebble.Writer, key []byte, value any, options *pebble.WriteOptions) error {
	encoded, err := rlp.EncodeToBytes(value)
	if err != nil {
		return err
	}
	return to.Set(key, encoded, options)
}

// each visits all keys that start with prefix, in order, until visit returns false. It starts at from, unless that is nil.
func each(in pebble.Reader, prefix, from []byte, visit func(key, value []byte) (bool, error)) error {
	if from == nil {
		from = prefix
	}
	found, err := in.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: upperBound(prefix)})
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

// eachBackward visits the keys from one to before another, the last first, until visit returns false.
func eachBackward(in pebble.Reader, from, before []byte, visit func(key, value []byte) (bool, error)) error {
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

// eachAt visits all versioned values whose keys start with prefix, as they were after a block.
func eachAt(in pebble.Reader, prefix []byte, block uint64, visit func(key, value []byte) error) error {
	found, err := in.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: upperBound(prefix)})
	if err != nil {
		return err
	}
	// A key can have a version for every block, so the iterator seeks past them.
	for valid := found.First(); valid && err == nil; {
		which, at := versionOf(bytes.Clone(found.Key()))
		if at > block {
			valid = found.SeekGE(versioned(which, block))
			continue
		}
		var value []byte
		if value, err = found.ValueAndErr(); err == nil {
			err = visit(which, value)
		}
		if valid = found.Next(); valid && bytes.HasPrefix(found.Key(), which) {
			valid = found.SeekGE(upperBound(which))
		}
	}
	return errors.Join(err, found.Close())
}

package statedb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/rlp"
)

// This file reads and writes Pebble. keys.go has the layout.

// withVersion returns the key of a value that a block wrote. Newer versions sort first.
func withVersion(key []byte, block uint64) []byte {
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
	found, err := from.NewIter(&pebble.IterOptions{LowerBound: withVersion(key, block), UpperBound: upperBound(key)})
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

// loaded returns a decoded value, or the zero value if there is none.
func loaded[T any](from pebble.Reader, key []byte) (value T, err error) {
	_, err = load(from, key, &value)
	return value, err
}

// load decodes a value, if it exists.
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

// eachKey visits all keys that start with prefix, in order, until visit returns false. It starts at from, unless that is nil.
func eachKey(in pebble.Reader, prefix, from []byte, visit func(key, value []byte) (bool, error)) error {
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
			valid = found.SeekGE(withVersion(which, block))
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

// hasAny reports whether the store has a key of one of these kinds.
func (s *Store) hasAny(kinds ...byte) (hasAny bool, err error) {
	for _, kind := range kinds {
		err = errors.Join(err, eachKey(s.db, keyOf(kind), nil, func(_, _ []byte) (bool, error) {
			hasAny = true
			return false, nil
		}))
	}
	return hasAny, err
}

package private

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
)

// journalSuffix turns the directory of the private state into that of its journal.
const journalSuffix = ".served"

const journalFormat = 1

// The journal has what a node has committed itself to, and what running the chain again cannot tell it: the results that it has
// served, its votes, and the end of payloads without tags. It is a store of its own, so that it lasts through a repair of the
// private state.
type journal struct {
	*store
	isTagsOnly atomic.Bool // see tags_only.go
}

// First byte of the keys in the journal, which also has formatKey and promiseKey.
const (
	servedBlockKey = 'b' // block: servedBlock
	hasRunKey      = 't' // hash of a marker without a tag: nothing; it has counted before the end of those
	lastServedKey  = 'H' // head
	tagsOnlyKey    = 'T'
)

func openJournal(path string, secret []byte, state *store) (*journal, error) {
	opened, err := openStore(path, secret, smallCache)
	if err != nil {
		return nil, err
	}
	j := &journal{store: opened}
	isTagsOnly, err := j.load(key(tagsOnlyKey), new(bool))
	j.isTagsOnly.Store(isTagsOnly)
	if err = errors.Join(err, j.takePromises(state)); err != nil {
		return nil, errors.Join(j.blame(err), j.close())
	}
	return j, nil
}

// takePromises moves the promises of version 4 out of the private state.
func (j *journal) takePromises(state *store) error {
	return each(state.db, key(promiseKey), nil, func(at, value []byte) (bool, error) {
		if err := j.db.Set(at, value, pebble.Sync); err != nil {
			return false, err
		}
		return true, state.db.Delete(at, pebble.Sync)
	})
}

// blame names the journal in an error, so that the node program advises the repair of the right store.
func (j *journal) blame(err error) error {
	if err != nil {
		err = fmt.Errorf("%s: %w", j.path, err)
	}
	return err
}

// bind ties the journal to a chain, and returns the last block that the node has served. Nothing of another chain counts.
func (j *journal) bind(genesis common.Hash) (last head, err error) {
	var found storeHeader
	if _, err = j.load(key(formatKey), &found); err == nil && found.Version > journalFormat {
		err = fmt.Errorf("it has format %d, and this release reads %d", found.Version, journalFormat)
	} else if err == nil && found.Version != 0 && found.Genesis != genesis {
		j.isTagsOnly.Store(false)
		err = j.db.DeleteRange([]byte{0}, []byte{0xff}, pebble.Sync)
	}
	if err == nil && found.Genesis != genesis {
		err = save(j.db, key(formatKey), storeHeader{journalFormat, genesis}, pebble.Sync)
	}
	if err == nil {
		_, err = j.load(key(lastServedKey), &last)
	}
	return last, j.blame(err)
}

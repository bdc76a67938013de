package statedb

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
)

// Unopened holds the senders of the markers without a payload that no comparison has explained yet. It is safe for concurrent use.
type Unopened struct {
	db      *pebble.DB
	mu      sync.Mutex
	senders map[common.Address]bool
}

func (u *Unopened) Load(s *Store) error {
	u.db, u.senders = s.db, map[common.Address]bool{}
	return eachKey(s.db, keyOf(unopenedKey), nil, func(at, _ []byte) (bool, error) {
		u.senders[common.Address(at[1:])] = true
		return true, nil
	})
}

// Add stores senders. They reach the disk no later than the block that is committed next.
func (u *Unopened) Add(senders []common.Address) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, sender := range senders {
		if !u.senders[sender] {
			if err := u.db.Set(keyOf(unopenedKey, sender[:]), nil, pebble.NoSync); err != nil {
				return err
			}
			u.senders[sender] = true
		}
	}
	return nil
}

func (u *Unopened) Forget(isExplained func(common.Address) bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for sender := range u.senders {
		if isExplained(sender) && u.db.Delete(keyOf(unopenedKey, sender[:]), pebble.NoSync) == nil {
			delete(u.senders, sender)
		}
	}
}

func (u *Unopened) Has(matches func(common.Address) bool) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for sender := range u.senders {
		if matches(sender) {
			return true
		}
	}
	return false
}

package statedb

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// An Incident is something that another party has done, and that the operator has to know. It lasts until it is acknowledged.
type Incident struct {
	ID          common.Hash `json:"id"`
	Kind        string      `json:"kind"`
	Block       uint64      `json:"block"`
	Transaction common.Hash `json:"transaction"`
	Sender      string      `json:"sender"`
	Text        string      `json:"text"`
}

func (i Incident) key() []byte { return keyOf(incidentKey, []byte(i.Kind+i.Sender)) }

// AddIncident keeps only the first incident of each kind and sender, so that no party can fill the list.
func (s *Store) AddIncident(incident Incident) error {
	if earlier, err := read(s.db, incident.key()); earlier != nil || err != nil {
		return err
	}
	return save(s.db, incident.key(), incident, pebble.Sync)
}

func (s *Store) DeleteIncident(incident Incident) error {
	return s.db.Delete(incident.key(), pebble.Sync)
}

func (s *Store) Incidents() ([]Incident, error) {
	all := []Incident{}
	err := eachKey(s.db, keyOf(incidentKey), nil, func(_, value []byte) (bool, error) {
		all = append(all, Incident{})
		return true, rlp.DecodeBytes(value, &all[len(all)-1])
	})
	return all, err
}

// Knows reports whether a transaction has run or waits.
func (r *StoredBlock) Knows(tx common.Hash) bool {
	return r.HasRun(tx) || slices.ContainsFunc(r.Waiting, func(w Waiting) bool { return w.Transaction == tx })
}

func (r *StoredBlock) hasChanged(key string) bool {
	_, isFound := slices.BinarySearchFunc(r.Changed, []byte(key), bytes.Compare)
	return isFound
}

func (r *StoredBlock) HasRun(tx common.Hash) bool {
	return slices.ContainsFunc(r.Receipts, func(receipt *wire.Receipt) bool { return receipt.Transaction == tx })
}

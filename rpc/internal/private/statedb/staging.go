package statedb

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// ImportAccount describes a contract that is to be imported.
type ImportAccount struct {
	Parties   []string      `json:"parties"`
	Mandatory []string      `json:"mandatory"`
	Nonce     uint64        `json:"nonce"`
	Code      hexutil.Bytes `json:"code"`
}

// ImportPart is a part of the state of a contract that is to be imported.
type ImportPart struct {
	Contract common.Address              `json:"contract"`
	Account  *ImportAccount              `json:"account"` // in the first part; discards what was staged for the contract
	Storage  map[common.Hash]common.Hash `json:"storage"`
}

// Stage adds parts of contracts to a store for imports, which has everything at block 0.
func (s *Store) Stage(parts []ImportPart) error {
	state, batch := s.StateAt(0), s.db.NewBatch()
	defer batch.Close()
	for _, part := range parts {
		if part.Account != nil {
			if err := state.stageAccount(part.Contract, part.Account); err != nil {
				return err
			}
			discard(batch, part.Contract)
		} else if has, err := state.HasAccount(part.Contract); err != nil || !has {
			return errors.Join(err, fmt.Errorf("the first part of %v needs its account", part.Contract))
		}
		account, _ := state.read(keyOf(accountKey, part.Contract[:]))
		batch.Set(withVersion(keyOf(accountKey, part.Contract[:]), 0), account, nil)
		for slot, value := range part.Storage {
			batch.Set(withVersion(keyOf(slotKey, part.Contract[:], slot[:]), 0), common.TrimLeftZeroes(value[:]), nil)
		}
	}
	state.saveCodesAndGroups(batch)
	return batch.Commit(pebble.Sync)
}

func discard(batch *pebble.Batch, contract common.Address) {
	for _, kind := range contractKinds {
		prefix := keyOf(kind, contract[:])
		batch.DeleteRange(prefix, upperBound(prefix), nil)
	}
}

// DiscardStaged empties a store for imports.
func (s *Store) DiscardStaged() error { return s.db.DeleteRange([]byte{0}, []byte{0xff}, pebble.Sync) }

func (s *State) stageAccount(address common.Address, given *ImportAccount) error {
	if len(given.Parties) == 0 || !wire.IsSubset(given.Mandatory, given.Parties) {
		return fmt.Errorf("%v needs parties, which include the mandatory ones", address)
	}
	// Contracts from before EIP-161 can have the nonce 0, which marks a proposal here.
	contract := Account{Nonce: max(given.Nonce, 1), Code: crypto.Keccak256Hash(given.Code), Parties: s.AddGroup(wire.Union(given.Parties))}
	contract.SetMandatory(slices.Clone(given.Mandatory))
	s.codes[contract.Code] = given.Code
	s.SetAccount(address, contract)
	return nil
}

func (s *State) StagedAccount(address common.Address) (*Account, error) {
	contract, err := s.Account(address)
	if err == nil && contract == nil {
		err = fmt.Errorf("this node has not staged the state of %v", address)
	}
	return contract, err
}

// hasAny reports whether the state has one of the contracts.
func (s *State) hasAny(contracts []common.Address) (bool, error) {
	for _, contract := range contracts {
		if has, err := s.HasAccount(contract); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

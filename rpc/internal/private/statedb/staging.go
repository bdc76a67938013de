package statedb

import (
	"fmt"
	"slices"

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

func (s *State) StageAccount(address common.Address, given *ImportAccount) error {
	if len(given.Parties) == 0 || !wire.IsSubset(given.Mandatory, given.Parties) {
		return fmt.Errorf("%v needs parties, which include the mandatory ones", address)
	}
	// Contracts from before EIP-161 can have the nonce 0, which marks a proposal here.
	contract := Account{Nonce: max(given.Nonce, 1), Code: crypto.Keccak256Hash(given.Code), Parties: s.AddGroup(wire.Union(given.Parties))}
	contract.SetMandatory(slices.Clone(given.Mandatory))
	s.Codes[contract.Code] = given.Code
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
		if has, err := s.Has(Key(AccountKey, contract[:])); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

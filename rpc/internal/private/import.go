package private

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/tm"
)

// An import brings contracts from another network to their old addresses. Each party stages its own copy of the state. The
// import is then a party change from no parties to all: a party approves only if its copy has the proposed digests, and the
// state arrives by a handover, which the transaction managers keep like any other payload.

// ImportPart is a part of the state of a contract that is to be imported.
type ImportPart struct {
	Contract common.Address              `json:"contract"`
	Account  *ImportAccount              `json:"account"` // in the first part; discards what was staged for the contract
	Storage  map[common.Hash]common.Hash `json:"storage"`
}

// ImportAccount describes a contract that is to be imported.
type ImportAccount struct {
	Parties   []string      `json:"parties"`
	Mandatory []string      `json:"mandatory"`
	Nonce     uint64        `json:"nonce"`
	Code      hexutil.Bytes `json:"code"`
}

// staging returns the store with the staged contracts. It has the layout of the private state, with everything at block 0.
func (c *Changes) staging() (*privateState, *pebble.DB, error) {
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	if c.staged == nil {
		opened, err := openStore(c.stagingPath, c.stagingSecret, smallCache)
		if err != nil {
			return nil, nil, err
		}
		c.staged, c.stagedDigests = opened, map[common.Address]common.Hash{}
	}
	return newState(c.staged.db, 0), c.staged.db, nil
}

func (c *Changes) closeStaging() error {
	if c.staged == nil {
		return nil
	}
	return c.staged.close()
}

// StageImport stores parts of contracts for an import. Nothing leaves the node.
func (c *Changes) StageImport(parts []ImportPart) error {
	state, db, err := c.staging()
	if err != nil {
		return err
	}
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	clear(c.stagedDigests)
	batch := db.NewBatch()
	defer batch.Close()
	for _, part := range parts {
		if part.Account != nil {
			if err := state.stageAccount(part.Contract, part.Account); err != nil {
				return err
			}
			discard(batch, part.Contract)
		} else if has, err := state.has(key(accountKey, part.Contract[:])); err != nil || !has {
			return errors.Join(err, fmt.Errorf("the first part of %v needs its account", part.Contract))
		}
		account, _ := state.read(key(accountKey, part.Contract[:]))
		batch.Set(versioned(key(accountKey, part.Contract[:]), 0), account, nil)
		for slot, value := range part.Storage {
			batch.Set(versioned(key(slotKey, part.Contract[:], slot[:]), 0), common.TrimLeftZeroes(value[:]), nil)
		}
	}
	state.saveCodesAndGroups(batch)
	return batch.Commit(pebble.Sync)
}

func (s *privateState) stageAccount(address common.Address, given *ImportAccount) error {
	if len(given.Parties) == 0 || !isSubset(given.Mandatory, given.Parties) {
		return fmt.Errorf("%v needs parties, which include the mandatory ones", address)
	}
	// Contracts from before EIP-161 can have the nonce 0, which marks a proposal here.
	contract := account{Nonce: max(given.Nonce, 1), Code: crypto.Keccak256Hash(given.Code), Parties: s.addGroup(union(given.Parties))}
	contract.setMandatory(slices.Clone(given.Mandatory))
	s.codes[contract.Code] = given.Code
	s.setAccount(address, contract)
	return nil
}

func discard(batch *pebble.Batch, contract common.Address) {
	for _, kind := range contractKinds {
		prefix := key(kind, contract[:])
		batch.DeleteRange(prefix, upperBound(prefix), nil)
	}
}

// DiscardImport deletes everything that was staged.
func (c *Changes) DiscardImport() error {
	_, db, err := c.staging()
	if err != nil {
		return err
	}
	return db.DeleteRange([]byte{0}, []byte{0xff}, pebble.Sync)
}

// StagedStorageRoot returns the storage root of a staged contract, for comparison with the old network's.
func (c *Changes) StagedStorageRoot(contract common.Address) (common.Hash, error) {
	state, _, err := c.staging()
	if err != nil {
		return common.Hash{}, err
	}
	if _, err := state.stagedAccount(contract); err != nil {
		return common.Hash{}, err
	}
	return state.storageRoot(contract)
}

func (s *privateState) stagedAccount(address common.Address) (*account, error) {
	contract, err := s.account(address)
	if err == nil && contract == nil {
		err = fmt.Errorf("this node has not staged the state of %v", address)
	}
	return contract, err
}

// stagedDigest returns the digest of a staged contract. It is kept until more is staged, because planning, proposing and approving
// each need it, and it is most of an import's work.
func (c *Changes) stagedDigest(contract common.Address) (common.Hash, error) {
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	if _, isKnown := c.stagedDigests[contract]; !isKnown {
		total, err := sumAt(c.staged.db, contract, 0)
		if err != nil {
			return common.Hash{}, err
		}
		c.stagedDigests[contract] = total.digest(contract)
	}
	return c.stagedDigests[contract], nil
}

// newImport returns the proposal to import staged contracts, which must have the same parties.
func (c *Changes) newImport(contracts []common.Address) (*proposal, error) {
	state, _, err := c.staging()
	if err != nil {
		return nil, err
	}
	p := &proposal{Contracts: contracts}
	for i, address := range contracts {
		contract, err := state.stagedAccount(address)
		if err != nil {
			return nil, err
		}
		parties, err := state.parties(contract.Parties)
		if err != nil {
			return nil, err
		}
		if i > 0 && !slices.Equal(parties, p.Add) {
			return nil, errOtherParties(contracts[0], p.Add, address, parties)
		}
		digest, err := c.stagedDigest(address)
		if err != nil {
			return nil, err
		}
		p.Add, p.Imports = parties, append(p.Imports, digest)
	}
	return p, nil
}

// checkImport refuses to approve an import unless this node has staged the same state and has none of the contracts.
func (c *Changes) checkImport(ctx context.Context, identity *tm.Identity, p *proposal) error {
	own, err := c.newImport(p.Contracts)
	if err != nil {
		return err
	}
	if !slices.Equal(own.Add, p.Add) {
		return fmt.Errorf("this node has staged %v for %s, and the proposal is for %s",
			p.Contracts[0], tm.JoinWithAnd(own.Add), tm.JoinWithAnd(p.Add))
	}
	var differing []string
	for i, contract := range p.Contracts {
		if c.isPrivate(contract) {
			return fmt.Errorf("this node has %v already", contract)
		}
		if own.Imports[i] != p.Imports[i] {
			differing = append(differing, contract.String())
		}
	}
	if len(differing) > 0 {
		return fmt.Errorf("this node has staged another state of %s than the proposer", tm.JoinWithAnd(differing))
	}
	return c.checkJoining(ctx, identity, p)
}

// hasAny reports whether the state has one of the contracts.
func (s *privateState) hasAny(contracts []common.Address) (bool, error) {
	for _, contract := range contracts {
		if has, err := s.has(key(accountKey, contract[:])); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

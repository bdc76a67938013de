package changes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Warning names two contracts that seem to belong together and that a change of parties would separate.
type Warning struct {
	Contract common.Address `json:"contract"`
	Uses     common.Address `json:"uses"` // this address is in the contract's code or storage
	Message  string         `json:"message"`
}

// access is what a contract's transactions can do with another contract.
type access int

const (
	NoAccess access = iota
	ReadAccess
	WriteAccess
)

func AccessOf(user, used []string) access {
	switch {
	case slices.Equal(user, used):
		return WriteAccess
	case wire.IsSubset(user, used):
		return ReadAccess
	}
	return NoAccess
}

func ErrNoChange(address common.Address) error {
	return fmt.Errorf("%v is no party change that this node knows", address)
}

const (
	maxCachedWarnings = 100 // proposals
	maxWarnings       = 100 // of one proposal; a registry can refer to very many contracts
)

var errEnoughWarnings = errors.New("enough warnings")

// Warnings returns the warnings for an open proposal, as of the first time that they were asked for. A new party gets none,
// as it does not have the contracts.
func (c *Changes) Warnings(ctx context.Context, proposal common.Address) ([]Warning, error) {
	p := c.ProposalAt(&proposal)
	if p == nil {
		return nil, ErrNoChange(proposal)
	}
	if warnings, ok := c.warned.Get(proposal); ok {
		return warnings, nil
	}
	warnings, err := c.warnings(ctx, p)
	if err == nil {
		c.warned.Add(proposal, warnings)
	}
	return warnings, err
}

func (c *Changes) warnings(ctx context.Context, p *wire.Proposal) ([]Warning, error) {
	before, candidates := map[common.Address][]string{}, map[addressEnd]common.Address{}
	now, release := c.Inspect()
	for address, parties := range now.Contracts {
		if now.Extensions[address] == nil && !now.Left[address] {
			before[address], candidates[addressEnd(address[4:])] = parties, address
		}
	}
	release()
	after, changed := maps.Clone(before), p.After()
	for _, address := range p.Contracts {
		after[address] = changed
	}
	state, done := c.LatestState()
	defer done()
	warnings, search := []Warning{}, referenceSearch{state, candidates, map[common.Hash]codeReferences{}}
	// Any other contract can neither be changed nor use one that is.
	mayBeUser := func(a common.Address) bool { return before[a] != nil && wire.IsSubset(before[a], p.Before) }
	// One pass over the accounts, in the order of their addresses, is much faster than looking up each.
	err := state.EachAccount(mayBeUser, func(user common.Address, contract statedb.Account) error {
		uses, err := search.references(ctx, user, contract.Code)
		for _, used := range uses {
			remaining := AccessOf(after[user], after[used])
			if remaining >= AccessOf(before[user], before[used]) {
				continue
			}
			if len(warnings) == maxWarnings {
				warnings[maxWarnings-1].Message += "; there are more such contracts"
				return errEnoughWarnings
			}
			loss, other := "no longer call it", used
			if remaining == ReadAccess {
				loss = "still read it, but no longer change it"
			}
			if p.Names(used) {
				other = user
			}
			message := fmt.Sprintf("%v refers to %v and could %s: change the parties of %v too if they belong together",
				user, used, loss, other)
			warnings = append(warnings, Warning{user, used, message})
		}
		return err
	})
	if errors.Is(err, errEnoughWarnings) {
		err = nil
	}
	return warnings, err
}

// addressEnd is an address without its first bytes, as compilers and the store both leave out leading zeros.
type addressEnd [common.AddressLength - 4]byte

// referenceSearch finds the addresses of candidates in contracts. It reads each code once, as a factory's contracts share theirs.
type referenceSearch struct {
	state      *statedb.State
	candidates map[addressEnd]common.Address
	codes      map[common.Hash]codeReferences
}

// codeReferences are the candidates in a code, or nil if the code cannot call other contracts.
type codeReferences map[common.Address]bool

// references returns the candidates whose addresses occur in a contract's code or storage, if the code can call them.
func (s referenceSearch) references(ctx context.Context, contract common.Address, codeHash common.Hash) ([]common.Address, error) {
	inCode, isKnown := s.codes[codeHash]
	if !isKnown {
		_, code, err := s.state.ContractWithCode(contract)
		if err != nil {
			return nil, err
		}
		if ledger.ReachesOthers(code) {
			inCode = codeReferences{}
			s.scan(code, inCode)
		}
		s.codes[codeHash] = inCode
	}
	if inCode == nil {
		return nil, ctx.Err()
	}
	found := maps.Clone(inCode)
	err := s.state.EachSlotValue(contract, func(value []byte) error {
		s.scan(value, found)
		return ctx.Err()
	})
	return slices.SortedFunc(maps.Keys(found), common.Address.Cmp), err
}

func (s referenceSearch) scan(data []byte, found map[common.Address]bool) {
	for ; len(data) >= len(addressEnd{}); data = data[1:] {
		if address, ok := s.candidates[addressEnd(data)]; ok {
			found[address] = true
		}
	}
}

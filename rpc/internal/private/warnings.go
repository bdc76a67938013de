package private

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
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
	noAccess access = iota
	readAccess
	writeAccess
)

func accessOf(user, used []string) access {
	switch {
	case slices.Equal(user, used):
		return writeAccess
	case isSubset(user, used):
		return readAccess
	}
	return noAccess
}

func errNoChange(address common.Address) error {
	return fmt.Errorf("%v is no party change that this node knows", address)
}

const maxCachedWarnings = 100

// Warnings returns the warnings for an open proposal, as of the first time that they were asked for. A new party gets none,
// as it does not have the contracts.
func (c *Changes) Warnings(ctx context.Context, proposal common.Address) ([]Warning, error) {
	p := c.proposalAt(&proposal)
	if p == nil {
		return nil, errNoChange(proposal)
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

func (c *Changes) warnings(ctx context.Context, p *proposal) ([]Warning, error) {
	before, candidates := map[common.Address][]string{}, map[addressEnd]common.Address{}
	c.lock.RLock()
	for address, parties := range c.contracts {
		if c.extensions[address] == nil && !c.left[address] {
			before[address], candidates[addressEnd(address[4:])] = parties, address
		}
	}
	c.lock.RUnlock()
	after, changed := maps.Clone(before), p.after()
	for _, address := range p.Contracts {
		after[address] = changed
	}
	state, done := c.latestState()
	defer done()
	warnings := []Warning{}
	for _, user := range slices.SortedFunc(maps.Keys(before), common.Address.Cmp) {
		if !isSubset(before[user], p.Before) { // it can neither be changed nor use a contract that is
			continue
		}
		uses, err := state.references(ctx, user, candidates)
		if err != nil {
			return nil, err
		}
		for _, used := range uses {
			remaining := accessOf(after[user], after[used])
			if remaining >= accessOf(before[user], before[used]) {
				continue
			}
			loss, other := "no longer call it", used
			if remaining == readAccess {
				loss = "still read it, but no longer change it"
			}
			if p.names(used) {
				other = user
			}
			message := fmt.Sprintf("%v refers to %v and could %s: change the parties of %v too if they belong together",
				user, used, loss, other)
			warnings = append(warnings, Warning{user, used, message})
		}
	}
	return warnings, nil
}

// addressEnd is an address without its first bytes, as compilers and the store both leave out leading zeros.
type addressEnd [common.AddressLength - 4]byte

// references returns the candidates whose addresses occur in a contract's code or storage, if the code can call them.
func (s *privateState) references(ctx context.Context, contract common.Address, candidates map[addressEnd]common.Address) ([]common.Address, error) {
	_, code, err := s.contractWithCode(contract)
	if err != nil || !reachesOthers(code) {
		return nil, err
	}
	found := map[common.Address]bool{}
	scan := func(_, data []byte) error {
		for ; len(data) >= len(addressEnd{}); data = data[1:] {
			if address, ok := candidates[addressEnd(data)]; ok {
				found[address] = true
			}
		}
		return ctx.Err()
	}
	if err = scan(nil, code); err == nil {
		err = eachAt(s.from, key(slotKey, contract[:]), s.block, scan)
	}
	return slices.SortedFunc(maps.Keys(found), common.Address.Cmp), err
}

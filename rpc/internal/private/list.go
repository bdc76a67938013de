package private

import (
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

// States of a contract.
const (
	ContractActive  = "active"
	ContractStopped = "stopped" // its state differs from another party's
	ContractHeld    = "held"    // this node lacks a payload of its group
	ContractBlocked = "blocked" // a party is no longer a member, and has to be removed or replaced
	ContractLeft    = "left"    // this node was removed, and keeps the state that it had then
)

// ContractInfo describes a private contract.
type ContractInfo struct {
	Address     common.Address   `json:"address"`
	Parties     []string         `json:"parties"`
	Mandatory   []string         `json:"mandatory"`
	Departed    []string         `json:"departed"`    // parties that are no longer members
	Unreachable []string         `json:"unreachable"` // parties whose transaction managers do not answer, if nothing can be sent for that
	ChainID     *hexutil.Big     `json:"chainId"`     // of its group; nil if this node has left
	State       string           `json:"state"`
	Final       bool             `json:"final"`   // no party can change its results
	Changes     []common.Address `json:"changes"` // open party changes
}

// PartyChange describes a proposed change of parties.
type PartyChange struct {
	Address common.Address `json:"address"` // takes the votes
	ChangeRequest
	Parties     []string       `json:"parties"` // before the change
	Proposer    string         `json:"proposer"`
	Approved    []string       `json:"approved"`
	Missing     []string       `json:"missing"` // voters that have not approved
	State       string         `json:"state"`
	IsNotice    bool           `json:"notice,omitempty"` // the other parties have carried it out without this node
	WasAbsent   bool           `json:"-"`                // the change removes this node without its vote
	HasApproved bool           `json:"-"`                // no approval of this node is missing
	Initiator   common.Address `json:"-"`                // account that proposed, and may cancel
	Recipient   common.Address `json:"-"`                // if set, the only account that votes for a new party
}

// orEmpty makes JSON show a nil list as [].
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// Page selects a part of a list that is sorted by address. The zero value selects all.
type Page struct {
	After *common.Address `json:"after"`
	Limit uint            `json:"limit"`
}

// Contracts returns a page of this node's private contracts.
func (c *Changes) Contracts(ctx context.Context, page Page) ([]ContractInfo, error) {
	identity, err := c.manager.Refresh(ctx, c.allParties())
	if err != nil {
		return nil, err
	}
	changes, err := c.PartyChanges()
	if err != nil {
		return nil, err
	}
	open := map[common.Address][]common.Address{}
	for _, change := range changes {
		for _, contract := range change.Contracts {
			if change.State == ChangeOpen {
				open[contract] = append(open[contract], change.Address)
			}
		}
	}
	stopped := map[common.Address]bool{}
	for _, each := range c.agreement.allStopped() {
		stopped[each.Contract] = true
	}
	now, done := c.inspect()
	defer done()
	state, all := now.state, []ContractInfo{}
	chainIDs := map[common.Hash]*hexutil.Big{}
	addresses := slices.DeleteFunc(slices.Collect(maps.Keys(now.contracts)), func(address common.Address) bool {
		return now.extensions[address] != nil || page.After != nil && address.Cmp(*page.After) <= 0
	})
	slices.SortFunc(addresses, common.Address.Cmp)
	if page.Limit > 0 {
		addresses = addresses[:min(page.Limit, uint(len(addresses)))]
	}
	for _, address := range addresses {
		contract, err := state.account(address)
		if err != nil {
			return nil, err
		}
		if chainIDs[contract.Parties] == nil {
			g, err := c.chain.groupOf(state, now.contracts[address])
			if err != nil {
				return nil, err
			}
			chainIDs[contract.Parties] = (*hexutil.Big)(g.ChainID)
		}
		info := ContractInfo{
			ChainID: chainIDs[contract.Parties], Unreachable: identity.Silent(now.contracts[address]),
			Address: address, Parties: now.contracts[address], Mandatory: orEmpty(contract.mandatory()),
			Departed: identity.Departed(now.contracts[address]), State: ContractActive, Changes: orEmpty(open[address]),
			Final: c.registry.standing(contract.Parties).isFinal(),
		}
		if reached := len(info.Parties) - len(info.Unreachable); info.Final && identity.Copies > 0 && reached >= identity.Copies {
			info.Unreachable = []string{}
		}
		switch {
		case now.left[address]:
			info.State, info.ChainID = ContractLeft, nil
		case stopped[address] || now.judgeServed(contract.Parties) != nil:
			info.State = ContractStopped
		case now.isHeld(address):
			info.State = ContractHeld
		case len(info.Departed) > 0:
			info.State = ContractBlocked
		}
		all = append(all, info)
	}
	return all, nil
}

// PartyChanges returns all party changes that this node takes or took part in, sorted by address.
func (c *Changes) PartyChanges() ([]PartyChange, error) {
	all, err := c.readNotices(context.Background(), func(notice) bool { return true })
	if err != nil {
		return nil, err
	}
	now, done := c.inspect()
	defer done()
	state := now.state
	for address, p := range now.extensions {
		missing, err := state.missingVotes(p, address)
		if err != nil {
			return nil, err
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.request(), Parties: orEmpty(p.Before), Proposer: p.Proposer,
			Approved: without(p.voters(), missing...), Missing: orEmpty(missing), Initiator: p.Initiator, Recipient: p.Recipient,
			WasAbsent:   overlaps(c.manager.LastIdentity().Keys, p.absent()),
			HasApproved: !overlaps(c.manager.LastIdentity().Keys, missing),
		}
		if change.State, err = now.changeState(address, c.manager.LastIdentity()); err != nil {
			return nil, err
		}
		all = append(all, change)
	}
	slices.SortFunc(all, func(a, b PartyChange) int { return a.Address.Cmp(b.Address) })
	return orEmpty(all), nil
}

func (p *proposal) request() ChangeRequest {
	request := ChangeRequest{Contracts: p.Contracts, Add: orEmpty(p.Add), Remove: []string{}, Replace: map[string]string{}}
	keeps := p.movesGroup()
	request.Import, request.KeepChainID = p.isImport(), &keeps
	for _, d := range p.Leave {
		if d.Successor == "" {
			request.Remove = append(request.Remove, d.Party)
		} else {
			request.Replace[d.Party] = d.Successor
		}
	}
	return request
}

// openProposals returns the proposals that still take votes.
func (c *Changes) openProposals() (map[common.Address]*proposal, error) {
	now, done := c.inspect()
	defer done()
	open := map[common.Address]*proposal{}
	for address, p := range now.extensions {
		if change, err := now.changeState(address, c.manager.LastIdentity()); err != nil {
			return nil, err
		} else if change == ChangeOpen {
			open[address] = p
		}
	}
	return open, nil
}

// Extension is a party change that adds one party to one contract, as GoQuorum's clients see it.
type Extension struct {
	Address   common.Address // takes the votes
	Contract  common.Address
	Party     string
	Recipient common.Address
	Initiator common.Address
	Parties   []string // all voters, the new party included
	HasEnded  bool     // the new party has the contract, or the change was declined, cancelled or overtaken
}

// Extensions returns the party changes that are extensions.
func (c *Changes) Extensions() ([]Extension, error) {
	changes, err := c.PartyChanges()
	var all []Extension
	for _, change := range changes {
		if len(change.Contracts) == 1 && len(change.Add) == 1 && len(change.Remove)+len(change.Replace) == 0 && !change.Import {
			all = append(all, Extension{
				Address: change.Address, Contract: change.Contracts[0], Party: change.Add[0], Recipient: change.Recipient, Initiator: change.Initiator,
				Parties: union(change.Parties, change.Add), HasEnded: change.State != ChangeOpen && change.State != ChangeApproved,
			})
		}
	}
	return all, err
}

package changes

import (
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// States of a contract.
const (
	ContractActive  = "active"
	ContractStopped = "stopped" // its state differs from another party's
	ContractHeld    = "held"    // this node lacks a payload of its group, or has to answer a notice about it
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
	wire.ChangeRequest
	Parties     []string       `json:"parties"` // before the change
	Proposer    string         `json:"proposer"`
	Approved    []string       `json:"approved"`
	Missing     []string       `json:"missing"` // voters that have not approved
	State       string         `json:"state"`
	IsNotice    bool           `json:"notice,omitempty"` // the other parties have carried it out without this node
	WasAbsent   bool           `json:"-"`                // the change removes this node without its vote
	WasParty    bool           `json:"-"`                // this node is a party before the change
	HasApproved bool           `json:"-"`                // no approval of this node is missing
	Initiator   common.Address `json:"-"`                // account that proposed, and may cancel
	Recipient   common.Address `json:"-"`                // if set, the only account that votes for a new party

	// Proposed is the address that the other parties have for a notice.
	Proposed common.Address `json:"-"`
	record   common.Hash    // the transaction of a notice
}

// Page selects a part of a list that is sorted by address. The zero value selects all.
type Page struct {
	After *common.Address `json:"after"`
	Limit uint            `json:"limit"`
}

// Contracts returns a page of this node's private contracts.
func (c *Changes) Contracts(ctx context.Context, page Page) ([]ContractInfo, error) {
	identity, err := c.manager.Refresh(ctx, c.manager.LastIdentity().Addressable(c.AllParties()))
	if err != nil {
		return nil, err
	}
	changes, err := c.PartyChanges()
	if err != nil {
		return nil, err
	}
	open, noticed := map[common.Address][]common.Address{}, map[common.Hash]bool{}
	for _, change := range changes {
		if change.IsNotice && change.State == ledger.ChangeOpen {
			noticed[wire.PartiesHash(change.Parties)] = true
		}
		for _, contract := range change.Contracts {
			if change.State == ledger.ChangeOpen {
				open[contract] = append(open[contract], change.Address)
			}
		}
	}
	stopped := map[common.Address]bool{}
	for _, each := range c.agreement.AllStopped() {
		stopped[each.Contract] = true
	}
	now, done := c.Inspect()
	defer done()
	state, all := now.State, []ContractInfo{}
	chainIDs := map[common.Hash]*hexutil.Big{}
	addresses := slices.DeleteFunc(slices.Collect(maps.Keys(now.Contracts)), func(address common.Address) bool {
		return now.Extensions[address] != nil || page.After != nil && address.Cmp(*page.After) <= 0
	})
	slices.SortFunc(addresses, common.Address.Cmp)
	if page.Limit > 0 {
		addresses = addresses[:min(page.Limit, uint(len(addresses)))]
	}
	for _, address := range addresses {
		contract, err := state.Account(address)
		if err != nil {
			return nil, err
		}
		if chainIDs[contract.Parties] == nil {
			g, err := c.chain.GroupIn(state, now.Contracts[address])
			if err != nil {
				return nil, err
			}
			chainIDs[contract.Parties] = (*hexutil.Big)(g.ChainID)
		}
		info := ContractInfo{
			ChainID: chainIDs[contract.Parties], Unreachable: identity.Silent(now.Contracts[address]),
			Address: address, Parties: now.Contracts[address], Mandatory: wire.OrEmpty(contract.MandatoryParties()),
			Departed: identity.Departed(now.Contracts[address]), State: ContractActive, Changes: wire.OrEmpty(open[address]),
			Final: c.registry.Standing(contract.Parties).IsFinal(),
		}
		if reached := len(info.Parties) - len(info.Unreachable); info.Final && identity.Copies > 0 && reached >= identity.Copies {
			info.Unreachable = []string{}
		}
		switch {
		case now.Left[address]:
			info.State, info.ChainID = ContractLeft, nil
		case stopped[address] || now.JudgeServed(contract.Parties) != nil:
			info.State = ContractStopped
		case now.IsHeld(address) || noticed[contract.Parties]:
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
	all, err := c.readNotices(context.Background(), func(statedb.Notice) bool { return true })
	if err != nil {
		return nil, err
	}
	now, done := c.Inspect()
	defer done()
	state := now.State
	for address, p := range now.Extensions {
		missing, err := state.MissingVotes(p, address)
		if err != nil {
			return nil, err
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.Request(), Parties: wire.OrEmpty(p.Before), Proposer: p.Proposer,
			Approved: wire.Without(p.Voters(), missing...), Missing: wire.OrEmpty(missing), Initiator: p.Initiator, Recipient: p.Recipient,
			WasAbsent:   wire.Overlaps(c.manager.LastIdentity().Keys, p.Absent()),
			WasParty:    wire.Overlaps(c.manager.LastIdentity().Keys, p.Before),
			HasApproved: !wire.Overlaps(c.manager.LastIdentity().Keys, missing),
		}
		if change.State, err = now.ChangeState(address, c.manager.LastIdentity()); err != nil {
			return nil, err
		}
		all = append(all, change)
	}
	slices.SortFunc(all, func(a, b PartyChange) int { return a.Address.Cmp(b.Address) })
	return wire.OrEmpty(all), nil
}

// openProposals returns the proposals that still take votes.
func (c *Changes) openProposals() (map[common.Address]*wire.Proposal, error) {
	now, done := c.Inspect()
	defer done()
	open := map[common.Address]*wire.Proposal{}
	for address, p := range now.Extensions {
		if change, err := now.ChangeState(address, c.manager.LastIdentity()); err != nil {
			return nil, err
		} else if change == ledger.ChangeOpen {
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
				Parties: wire.Union(change.Parties, change.Add), HasEnded: change.State != ledger.ChangeOpen && change.State != ledger.ChangeApproved,
			})
		}
	}
	return all, err
}

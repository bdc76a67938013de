package private

import (
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// States of a contract.
const (
	ContractActive  = "active"
	ContractStopped = "stopped" // its state differs from another party's
	ContractBlocked = "blocked" // a party is no longer a member, and has to be removed or replaced
	ContractLeft    = "left"    // this node was removed, and keeps the state that it had then
)

// States of a party change.
const (
	ChangeOpen     = "open"
	ChangeApproved = "approved" // this node waits for the contracts' state
	ChangeDone     = "done"
	ChangeDeclined = "declined"
	ChangeVoid     = "void" // the contracts' parties have changed in another way
)

// ContractInfo describes a private contract.
type ContractInfo struct {
	Address   common.Address   `json:"address"`
	Parties   []string         `json:"parties"`
	Mandatory []string         `json:"mandatory"`
	Departed  []string         `json:"departed"` // parties that are no longer members
	State     string           `json:"state"`
	Changes   []common.Address `json:"changes"` // open party changes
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
	WasAbsent   bool           `json:"-"` // the change removes this node without its vote
	HasApproved bool           `json:"-"` // no approval of this node is missing
	Initiator   common.Address `json:"-"` // account that proposed, and may cancel
	Recipient   common.Address `json:"-"` // if set, the only account that votes for a new party
}

// orEmpty makes JSON show a nil list as [].
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// Contracts returns this node's private contracts, sorted by address.
func (x *Executor) Contracts(ctx context.Context) ([]ContractInfo, error) {
	identity, err := x.manager.refresh(ctx, nil)
	if err != nil {
		return nil, err
	}
	changes, err := x.PartyChanges()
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
	x.lock.RLock()
	defer x.lock.RUnlock()
	state, all := newState(x.store.db, x.head.Number), []ContractInfo{}
	for _, address := range slices.SortedFunc(maps.Keys(x.contracts), common.Address.Cmp) {
		contract, err := state.account(address)
		if err != nil {
			return nil, err
		}
		if contract.isProposal() {
			continue
		}
		info := ContractInfo{
			Address: address, Parties: x.contracts[address], Mandatory: orEmpty(contract.mandatory()),
			Departed: identity.departed(x.contracts[address]), State: ContractActive, Changes: orEmpty(open[address]),
		}
		switch {
		case x.left[address]:
			info.State = ContractLeft
		case len(x.stopped(&address)) > 0:
			info.State = ContractStopped
		case len(info.Departed) > 0:
			info.State = ContractBlocked
		}
		all = append(all, info)
	}
	return all, nil
}

// PartyChanges returns all party changes that this node takes or took part in, sorted by address.
func (x *Executor) PartyChanges() ([]PartyChange, error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	state, all := newState(x.store.db, x.head.Number), []PartyChange{}
	for _, address := range slices.SortedFunc(maps.Keys(x.extensions), common.Address.Cmp) {
		p := x.extensions[address]
		missing, err := state.missingVotes(p, address)
		if err != nil {
			return nil, err
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.request(), Parties: orEmpty(p.Before), Proposer: p.Proposer,
			Approved: without(p.voters(), missing...), Missing: orEmpty(missing), Initiator: p.Initiator, Recipient: p.Recipient,
			WasAbsent:   overlaps(x.manager.lastIdentity().Keys, p.absent()),
			HasApproved: !overlaps(x.manager.lastIdentity().Keys, missing),
		}
		if change.State, err = x.changeState(state, address); err != nil {
			return nil, err
		}
		all = append(all, change)
	}
	return all, nil
}

func (p *proposal) request() ChangeRequest {
	request := ChangeRequest{Contracts: p.Contracts, Add: orEmpty(p.Add), Remove: []string{}, Replace: map[string]string{}}
	request.Import = p.isImport()
	for _, d := range p.Leave {
		if d.Successor == "" {
			request.Remove = append(request.Remove, d.Party)
		} else {
			request.Replace[d.Party] = d.Successor
		}
	}
	return request
}

// changeState returns the state of a party change. The caller holds the lock.
func (x *Executor) changeState(state *privateState, address common.Address) (string, error) {
	p := x.extensions[address]
	outcome, err := state.slot(address, outcomeSlot)
	if err != nil {
		return "", err
	}
	effect, err := state.slot(address, effectSlot)
	switch {
	case outcome == declined:
		return ChangeDeclined, err
	case effect == void:
		return ChangeVoid, err
	case effect == applied, outcome == approved && p.isExtension && x.contracts[p.Contracts[0]] != nil:
		return ChangeDone, err
	case outcome == approved:
		return ChangeApproved, err
	}
	// A new party may have an old copy of a contract, which says nothing about the present parties.
	if !overlaps(x.manager.lastIdentity().Keys, p.joining()) {
		for _, contract := range p.Contracts {
			if parties, ok := x.contracts[contract]; ok && !slices.Equal(parties, p.Before) {
				return ChangeVoid, err
			}
		}
	}
	return ChangeOpen, err
}

// openProposals returns the proposals that still take votes.
func (x *Executor) openProposals() (map[common.Address]*proposal, error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	state, open := newState(x.store.db, x.head.Number), map[common.Address]*proposal{}
	for address, p := range x.extensions {
		if change, err := x.changeState(state, address); err != nil {
			return nil, err
		} else if change == ChangeOpen {
			open[address] = p
		}
	}
	return open, nil
}

// proposalAt returns the proposal at an address, or nil.
func (x *Executor) proposalAt(address *common.Address) *proposal {
	if address == nil {
		return nil
	}
	x.lock.RLock()
	defer x.lock.RUnlock()
	return x.extensions[*address]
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
func (x *Executor) Extensions() ([]Extension, error) {
	changes, err := x.PartyChanges()
	var all []Extension
	for _, c := range changes {
		if len(c.Contracts) == 1 && len(c.Add) == 1 && len(c.Remove)+len(c.Replace) == 0 && !c.Import {
			all = append(all, Extension{
				Address: c.Address, Contract: c.Contracts[0], Party: c.Add[0], Recipient: c.Recipient, Initiator: c.Initiator,
				Parties: union(c.Parties, c.Add), HasEnded: c.State != ChangeOpen && c.State != ChangeApproved,
			})
		}
	}
	return all, err
}

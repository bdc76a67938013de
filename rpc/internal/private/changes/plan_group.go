package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// `quorumkit verify` and `check` leave small contracts with this mark in a slot. Nobody signs for them, so they must not cost
// a real group its chain id.
var (
	verifySlot = common.Hash{31: 1}
	VerifyMark = common.Hash(common.RightPadBytes([]byte("quorumkit verify"), common.HashLength))
)

// maxNamedContracts is the number of addresses that a message lists.
const maxNamedContracts = 10

// GroupAfter describes the group that contracts belong to after a change of their parties.
type GroupAfter struct {
	ChainID      *hexutil.Big `json:"chainId"` // nil if this node leaves, and so cannot know it
	Path         string       `json:"path,omitempty"`
	KeepsChainID bool         `json:"keepsChainId"`
	Warnings     []string     `json:"warnings"` // name the contracts that get another chain id
}

// affected lists the contracts whose chain id a change of parties concerns, as far as this node has them.
type affected struct {
	moving   []common.Address // named by the change
	staying  []common.Address // with the present parties, and not named
	resident []common.Address // with the new parties already
}

func (c *Changes) affectedBy(p *wire.Proposal) (a affected, err error) {
	if p.IsImport() { // its contracts have no chain id yet
		return a, nil
	}
	now, release := c.Inspect()
	after := p.After()
	for address, parties := range now.Contracts {
		switch {
		case now.Extensions[address] != nil || now.Left[address]:
		case slices.Equal(parties, after):
			a.resident = append(a.resident, address)
		case slices.Equal(parties, p.Before) && p.Names(address):
			a.moving = append(a.moving, address)
		case slices.Equal(parties, p.Before):
			a.staying = append(a.staying, address)
		}
	}
	release()
	state, done := c.LatestState()
	defer done()
	for _, list := range []*[]common.Address{&a.moving, &a.staying, &a.resident} {
		slices.SortFunc(*list, common.Address.Cmp)
		counted := 0
		*list = slices.DeleteFunc(*list, func(address common.Address) bool {
			if counted > maxNamedContracts { // the others only add to a count, and a group can have very many
				return false
			}
			mark, failure := state.Slot(address, verifySlot)
			if err = cmp.Or(err, failure); mark != VerifyMark {
				counted++
			}
			return mark == VerifyMark
		})
	}
	return a, err
}

// planGroup chooses a change's version, and decides whether it moves its group. Unless the request says otherwise, it does so if
// that changes no contract's chain id and all voters run the version for it.
func (c *Changes) planGroup(ctx context.Context, p *wire.Proposal, keepChainID *bool) error {
	version, err := c.manager.CommonVersion(ctx, p.Voters(), wire.Version4)
	if p.IsTagged = version >= wire.Version4; err != nil {
		return err
	}
	if p.IsImport() || keepChainID != nil && !*keepChainID {
		return nil
	} else if _, err := c.chain.RequireConfig(); err != nil { // the groups' chain ids follow from the network's
		return err
	}
	if keepChainID == nil {
		if a, err := c.affectedBy(p); err != nil || version < wire.Version3 || len(a.moving) == 0 || len(a.staying)+len(a.resident) > 0 {
			return err
		}
	}
	state, done := c.LatestState()
	defer done()
	g, err := state.Group(wire.PartiesHash(p.Before))
	hasLost, lostErr := c.registry.HasLost(state, g)
	if !hasLost || keepChainID != nil {
		p.Group = g.Origin
	}
	return cmp.Or(err, lostErr)
}

// GroupAfter describes the effect of an open proposal on chain ids, for the contracts as they are now.
func (c *Changes) GroupAfter(proposal common.Address) (*GroupAfter, error) {
	p := c.ProposalAt(&proposal)
	if p == nil {
		return nil, ErrNoChange(proposal)
	}
	return c.groupAfter(p)
}

func (c *Changes) groupAfter(p *wire.Proposal) (*GroupAfter, error) {
	a, affectedErr := c.affectedBy(p)
	state, done := c.LatestState()
	defer done()
	after, afterErr := c.chain.GroupIn(state, p.After())
	if err := errors.Join(affectedErr, afterErr); err != nil {
		return nil, err
	}
	identity := c.manager.LastIdentity()
	result := &GroupAfter{KeepsChainID: p.MovesGroup(), Warnings: []string{}}
	warn := func(contracts []common.Address, format string, values ...any) {
		if len(contracts) > 0 {
			result.Warnings = append(result.Warnings, fmt.Sprintf("another chain id for %s: %s. Signatures for the present "+
				"chain id become invalid there", listContracts(contracts), fmt.Sprintf(format, values...)))
		}
	}
	names := c.manager.ListNames
	switch outdated := identity.Outdated(p.Voters(), wire.Version3); {
	case p.MovesGroup():
		after = statedb.GroupAfter(p).Describe(c.chain.ChainConfig().ChainID, p.After())
		warn(a.staying, "the group goes to its new parties without them; change their parties too, and they get it back")
		warn(a.resident, "another group comes to %s, and takes the place of theirs", names(p.After()))
	case len(a.resident) > 0:
		warn(a.moving, "%s have a group already, which they join", names(p.After()))
	case len(a.staying) > 0:
		warn(a.moving, "the group stays with %s for %s; to keep it, change all its contracts together", names(p.Before),
			listContracts(a.staying))
	case len(outdated) > 0:
		warn(a.moving, "a group can change its parties only with this release of Quorumkit; upgrade %s first", names(outdated))
	default:
		warn(a.moving, "the change does not take their group along")
	}
	if p.MovesGroup() || wire.Overlaps(identity.Keys, p.After()) {
		result.ChainID, result.Path = (*hexutil.Big)(after.ChainID), after.Path()
	}
	return result, nil
}

// listContracts formats addresses for a message.
func listContracts(contracts []common.Address) string {
	var texts []string
	for _, contract := range contracts[:min(len(contracts), maxNamedContracts)] {
		texts = append(texts, contract.String())
	}
	if more := len(contracts) - len(texts); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(texts, ", "), more)
	}
	return tm.JoinWithAnd(texts)
}

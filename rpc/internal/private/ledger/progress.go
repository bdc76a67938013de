package ledger

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// Progress is the executor's part of a node's status.
type Progress struct {
	Block     uint64    `json:"block"` // last block whose private transactions have run
	Head      uint64    `json:"head"`  // geth's latest block
	Contracts int       `json:"contracts"`
	Stopped   []Stopped `json:"stopped"`
	Problem   string    `json:"problem,omitempty"`
	// Syncing is set while the node may not know all its contracts: from its start until it has fetched the payloads that it
	// lacks and has run the chain, and again while it runs many blocks for a second time.
	Syncing bool `json:"syncing"`
	Recovery
	Reason      string             `json:"reason"`      // for which the gate refuses some requests, if any
	TagsOnly    bool               `json:"tagsOnly"`    // the node takes no more payloads without tags
	HadUntagged bool               `json:"hadUntagged"` // it has run such a payload
	LostBlocks  []LostBlocks       `json:"lostBlocks"`
	Incidents   []statedb.Incident `json:"incidents"`
}

// Stopped is a contract whose state differs between this node and another party.
type Stopped struct {
	Contract common.Address `json:"contract"`
	Block    uint64         `json:"block"`
	Party    string         `json:"party"`
}

func (x *Executor) Progress() Progress {
	a := x.Agreement
	p := Progress{
		Recovery: a.recoveryStatus(), Stopped: a.AllStopped(), Reason: ReasonOf(a.Judge(x.Block(), Scope{AllGroups: true})),
		TagsOnly: x.Journal.IsTagsOnly.Load(), HadUntagged: x.Journal.HadUntagged.Load(), LostBlocks: x.LostBlocks(),
	}
	incidents, err := x.Store.Incidents()
	p.Incidents = append(incidents, slices.SortedFunc(maps.Values(x.differences()), func(a, b statedb.Incident) int { return a.ID.Cmp(b.ID) })...)
	x.lock.RLock()
	defer x.lock.RUnlock()
	p.Block, p.Head, p.Syncing, p.Contracts = x.Head.Number, x.present, !x.synced, len(x.Contracts)-len(x.Extensions)
	if problem := cmp.Or(x.problem, err); problem != nil {
		p.Problem, p.Reason = problem.Error(), ReasonFailed
	} else if p.Reason == "" && len(p.Stopped) > 0 {
		p.Reason = ReasonStopped
	}
	return p
}

// Backlog is the work of the comparison of digests. Tests wait for it.
type Backlog struct {
	Unsent, Claims, Rewinds int
	IsCurrent               bool
}

func (a *Agreement) Backlog() Backlog {
	a.rLockAll()
	defer a.rUnlockAll()
	return Backlog{len(a.unsent), len(a.claims), a.recovery.rewinds, a.recovery.isCurrent()}
}

package private

import (
	"context"
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// Settings configures a Node.
type Settings struct {
	Geth    string   // socket of the node's geth
	Manager string   // socket of the node's transaction manager
	Store   string   // directory of the private state
	Always  []string // keys of parties that every new contract has

	// MarkerAccounts is the file in which the node program lists the members' marker accounts. It need not exist.
	MarkerAccounts string
	// Secret encrypts the store. It is nil on a node whose keys were never sealed.
	Secret []byte
	// RulesContract is the public contract with the roles of accounts, or zero. It must be the same on all nodes.
	RulesContract common.Address
	// IdleTime returns the present time while the chain makes no blocks. It may be nil.
	IdleTime func() (seconds uint64, ok bool)

	// ExcludesEarlierReleases reports whether releases from before version 4 cannot follow the chain. It may be nil.
	ExcludesEarlierReleases func() bool

	// Publish sends the records and announcements.
	Publish Publisher
}

// openExecutor opens the stores, and connects to geth.
func openExecutor(settings Settings) (*Executor, error) {
	geth, err := rpc.DialOptions(context.Background(), settings.Geth)
	if err != nil {
		return nil, err
	}
	l, err := openLedger(settings.Store, settings.Secret)
	if err != nil {
		geth.Close()
		return nil, err
	}
	manager := tm.NewClient(settings.Manager, latestVersion)
	agreed := newAgreement(l, manager)
	if err := agreed.loadShared(settings.Store); err != nil {
		geth.Close()
		return nil, errors.Join(err, l.close())
	}
	x := &Executor{
		ledger: l, geth: geth, manager: manager, agreement: agreed, always: settings.Always, excludesEarlier: settings.ExcludesEarlierReleases,
		chain: &chain{geth: geth, manager: manager, registry: &l.registry, rulesContract: settings.RulesContract, idleTime: settings.IdleTime},
		wake:  make(chan struct{}, 1), resumeFrom: 1, subscribers: map[chan Block]bool{}, acknowledged: map[common.Hash]bool{},
		untaggedNeeded: time.Now(),
	}
	agreed.markerAccounts, agreed.height, agreed.onCurrent = settings.MarkerAccounts, x.chain.height, x.noteCurrent
	agreed.onMembers = func() { x.onDecision() }
	return x, nil
}

// stop closes the stores. follow must have returned.
func (x *Executor) stop() error {
	x.geth.Close()
	return errors.Join(x.agreement.saveShared(), x.ledger.close())
}

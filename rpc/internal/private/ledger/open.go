package ledger

import (
	"context"
	"errors"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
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
	// NewKeyFile has the node's public key from when that was generated until the node first starts. It need not exist.
	NewKeyFile string

	// Publish sends the records and announcements.
	Publish wire.Publisher
}

// Open opens the stores, and connects to geth.
func Open(settings Settings) (*Executor, error) {
	geth, err := rpc.DialOptions(context.Background(), settings.Geth)
	if err != nil {
		return nil, err
	}
	l, err := OpenLedger(settings.Store, settings.Secret)
	if err != nil {
		geth.Close()
		return nil, err
	}
	var x *Executor
	manager := tm.NewClient(settings.Manager, func() int { return x.declaredVersion() })
	l.identity = manager.LastIdentity
	agreed := newAgreement(l, manager)
	if err := agreed.loadShared(settings.Store); err != nil {
		geth.Close()
		return nil, errors.Join(err, l.CloseStores())
	}
	x = &Executor{
		Ledger: l, geth: geth, Manager: manager, Agreement: agreed, always: settings.Always, ExcludesEarlier: settings.ExcludesEarlierReleases,
		Chain: &evm.Chain{Geth: geth, Manager: manager, Registry: &l.Registry, RulesContract: settings.RulesContract, IdleTime: settings.IdleTime},
		wake:  make(chan struct{}, 1), resumeFrom: 1, subscribers: map[chan statedb.Block]bool{}, acknowledged: map[common.Hash]bool{},
		NewKeyFile: settings.NewKeyFile, UntaggedNeeded: time.Now(),
	}
	if x.ExcludesEarlier == nil {
		x.ExcludesEarlier = func() bool { return false }
	}
	agreed.MarkerAccounts, agreed.height, agreed.onCurrent = settings.MarkerAccounts, x.Chain.Height, x.noteCurrent
	agreed.onMembers = func() { x.OnDecision() }
	return x, nil
}

// Stop closes the stores. Follow must have returned.
func (x *Executor) Stop() error {
	x.geth.Close()
	return errors.Join(x.Agreement.saveShared(), x.Ledger.CloseStores())
}

package private

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

const (
	maxDigestsPerRequest = 1000
	digestRetry          = time.Second
)

var (
	// maxUnknownContracts limits the contracts that one member sends digests for and this node does not have.
	maxUnknownContracts = 1000
	// rereadDelay is the time after which digests beyond that limit are read again: a node that is catching up gets their
	// contracts later.
	rereadDelay = time.Minute
)

// claim is the latest digest of a contract that a party has sent.
type claim struct {
	block     uint64
	digest    common.Hash
	isPending bool // not compared yet
	differs   bool
}

// agreement compares the digests of contracts with those of the other parties. A difference stops a contract: it cannot be read
// or written here until the digests are equal again, for instance after a late payload has run.
type agreement struct {
	*ledger
	manager   *tm.Client
	height    func(context.Context) (uint64, error) // of geth's chain
	onCurrent func(context.Context)                 // called repeatedly while this node has the payloads of all that answer
	onMembers func()                                // called when members have joined or left

	mu       sync.RWMutex // guards the fields below; taken before the ledger's lock
	claims   map[common.Address]map[string]*claim
	next     uint64                             // no pending claim is about an earlier block
	unknown  map[string]map[common.Address]bool // by party, the contracts in its claims that this node does not have
	unsent   map[common.Address]bool            // contracts whose latest digest the other parties do not have
	wake     chan struct{}                      // of sendDigests
	recovery recovery
}

// checker is the part of the agreement that guards reads and writes of contracts.
type checker interface {
	check(contracts ...common.Address) error
}

func newAgreement(l *ledger, manager *tm.Client) *agreement {
	return &agreement{
		ledger: l, manager: manager,
		claims: map[common.Address]map[string]*claim{}, unknown: map[string]map[common.Address]bool{},
		unsent: map[common.Address]bool{}, wake: make(chan struct{}, 1), recovery: newRecovery(),
	}
}

// lockAll locks the agreement, and keeps the ledger as it is. rLockAll does the same for reading.
func (a *agreement) lockAll()    { a.mu.Lock(); a.lock.RLock() }
func (a *agreement) unlockAll()  { a.lock.RUnlock(); a.mu.Unlock() }
func (a *agreement) rLockAll()   { a.mu.RLock(); a.lock.RLock() }
func (a *agreement) rUnlockAll() { a.lock.RUnlock(); a.mu.RUnlock() }

// blockRan schedules the digests of the contracts that the latest block has changed, and compares the claims about that block.
func (a *agreement) blockRan(changed []common.Address) {
	a.lockAll()
	defer a.unlockAll()
	for _, contract := range changed {
		a.changed(contract)
	}
	a.compare()
}

// undone makes the claims about the blocks after a block pending again, as those blocks were undone.
func (a *agreement) undone(after uint64) {
	a.lockAll()
	defer a.unlockAll()
	for contract := range a.contracts {
		a.changed(contract)
	}
	a.next = 0
	a.recovery.rewinds++
	for _, claims := range a.claims {
		for _, claim := range claims {
			if claim.block > after {
				claim.isPending, claim.differs = true, false
			}
		}
	}
	a.compare()
}

// allStopped returns the differences about all contracts.
func (a *agreement) allStopped() []Stopped {
	a.rLockAll()
	defer a.rUnlockAll()
	return a.stopped(nil)
}

// changed schedules sending the digest of a contract that this node has. The caller holds the locks.
func (a *agreement) changed(contract common.Address) {
	for party := range a.claims[contract] {
		delete(a.unknown[party], contract)
	}
	a.unsent[contract] = true
	wake(a.wake)
}

// wake signals a channel without blocking.
func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// run exchanges digests with the other parties, and follows the recovery of payloads, until ctx ends.
func (a *agreement) run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { a.followComparisons(ctx) })
	tasks.Go(func() { a.sendDigests(ctx) })
	tasks.Go(func() { a.receiveDigests(ctx) })
	tasks.Wait()
}

// sendDigests gives new digests to the transaction manager. After a start it sends the digests of all contracts, and then
// withdraws the digests of an earlier run whose contracts this node no longer has.
func (a *agreement) sendDigests(ctx context.Context) {
	a.lockAll()
	for contract := range a.contracts {
		a.changed(contract)
	}
	a.unlockAll()
	hasWithdrawn := false
	for {
		select {
		case <-a.wake: // at least once in membersPoll, which also repeats failed requests
		case <-ctx.Done():
			return
		}
		a.rLockAll()
		isCurrent, startClock := a.recovery.isCurrent(), a.recovery.startClock
		a.rUnlockAll()
		if a.sendUnsent(ctx) && isCurrent && !hasWithdrawn {
			hasWithdrawn = a.manager.WithdrawDigests(ctx, startClock) == nil
		}
	}
}

// sendUnsent sends all digests that are due, and reports whether it succeeded.
func (a *agreement) sendUnsent(ctx context.Context) bool {
	for {
		digests, err := a.takeUnsent()
		if err == nil && len(digests) > 0 {
			err = a.manager.SendDigests(ctx, digests)
		}
		if err != nil {
			a.lockAll()
			defer a.unlockAll()
			for _, each := range digests {
				a.unsent[each.Contract] = true
			}
			return false
		}
		if len(digests) < maxDigestsPerRequest {
			return true
		}
	}
}

// takeUnsent removes and returns the next digests to send. It holds back the digest of a contract whose payloads this node may
// lack, because a wrong digest would stop the contract on the other parties, too.
func (a *agreement) takeUnsent() ([]tm.Digest, error) {
	a.lockAll()
	defer a.unlockAll()
	r := &a.recovery
	var digests []tm.Digest
	for contract := range a.unsent {
		parties := a.contracts[contract]
		if !r.isCurrentWith(parties) {
			continue
		}
		// Extensions are not compared: a new party knows those that the other parties have refused.
		if len(parties) > 1 && a.extensions[contract] == nil && a.isParty(contract) {
			value, block, err := versionAt(a.store.db, key(digestKey, contract[:]), a.head.Number)
			if err != nil {
				return digests, err
			}
			digests = append(digests, tm.Digest{Contract: contract, Block: block, Digest: common.BytesToHash(value), Parties: parties})
		}
		delete(a.unsent, contract)
		if len(digests) == maxDigestsPerRequest {
			break
		}
	}
	return digests, nil
}

// receiveDigests takes the digests of other parties from the transaction manager.
func (a *agreement) receiveDigests(ctx context.Context) {
	var cursor, skippedAfter uint64
	var reread <-chan time.Time // nil while no digest was skipped
	for ctx.Err() == nil {
		select {
		case <-reread:
			cursor, reread = skippedAfter, nil
		default:
		}
		next, digests, err := a.manager.ReceivedDigests(ctx, cursor)
		if err != nil {
			select {
			case <-time.After(digestRetry):
			case <-ctx.Done():
			}
			continue
		}
		a.lockAll()
		for _, each := range digests {
			if !a.addClaim(each) && reread == nil {
				skippedAfter, reread = cursor, time.After(rereadDelay)
			}
		}
		a.compare()
		a.unlockAll()
		cursor = next
	}
}

// check fails if this node is behind with one of these contracts, or if another party has a different state of one.
func (a *agreement) check(contracts ...common.Address) error {
	if err := a.awaitCurrent(contracts...); err != nil {
		return err
	}
	a.rLockAll()
	defer a.rUnlockAll()
	for _, contract := range contracts {
		if found := a.stopped(&contract); len(found) > 0 {
			return fmt.Errorf("private contract %v is stopped: its state at block %d differs from that of party %s",
				contract, found[0].Block, a.manager.Describe(found[0].Party))
		}
	}
	return nil
}

// The caller of the following methods holds the locks.

// addClaim stores a digest of another party. It returns false if there is no room for it.
//
// The claims of keys that are not parties are kept, too: a node that is behind does not know all parties yet.
func (a *agreement) addClaim(received tm.Digest) bool {
	_, isKnown := a.contracts[received.Contract]
	if !isKnown && !a.unknown[received.Party][received.Contract] {
		if len(a.unknown[received.Party]) == maxUnknownContracts {
			return false
		}
		if a.unknown[received.Party] == nil {
			a.unknown[received.Party] = map[common.Address]bool{}
		}
		a.unknown[received.Party][received.Contract] = true
	}
	if a.claims[received.Contract] == nil {
		a.claims[received.Contract] = map[string]*claim{}
	}
	a.claims[received.Contract][received.Party] = &claim{block: received.Block, digest: received.Digest, isPending: true}
	a.next = 0
	return true
}

// compare checks the pending claims about blocks that have run. A difference starts a comparison of payloads.
func (a *agreement) compare() {
	if a.head.Number < a.next {
		return
	}
	a.next = ^uint64(0)
	for contract, claims := range a.claims {
		for party, claim := range claims {
			if !claim.isPending {
				continue
			}
			if claim.block > a.head.Number {
				a.next = min(a.next, claim.block)
				continue
			}
			own, err := readAt(a.store.db, key(digestKey, contract[:]), claim.block)
			if err != nil {
				a.next = 0
				continue
			}
			claim.isPending, claim.differs = false, common.BytesToHash(own) != claim.digest
			if parties := a.contracts[contract]; !slices.Contains(parties, party) {
				// The reaction must not show an outsider whether this node has the contract.
				if claim.digest != (common.Hash{}) {
					a.recovery.suspect(party)
				}
			} else if claim.differs {
				a.recovery.suspect(parties...)
			}
		}
	}
}

// isParty reports whether this node is still a party of a contract that it has.
func (a *agreement) isParty(contract common.Address) bool {
	identity := a.recovery.identity
	return identity == nil || slices.ContainsFunc(identity.Keys, func(own string) bool { return slices.Contains(a.contracts[contract], own) })
}

// counts reports whether a claim can stop a contract. A party that has left the contract or the network could never correct
// its claim.
func (a *agreement) counts(contract common.Address, party string) bool {
	parties, isKnown := a.contracts[contract]
	return a.recovery.isMember(party) && (!isKnown || slices.Contains(parties, party) && a.isParty(contract))
}

// stopped returns the differences about one contract, or about all if `only` is nil.
func (a *agreement) stopped(only *common.Address) []Stopped {
	found := []Stopped{}
	visit := func(contract common.Address) {
		for party, claim := range a.claims[contract] {
			if claim.differs && a.counts(contract, party) {
				found = append(found, Stopped{contract, claim.block, party})
			}
		}
	}
	if only != nil {
		visit(*only)
	} else {
		for contract := range a.claims {
			visit(contract)
		}
	}
	slices.SortFunc(found, func(a, b Stopped) int { return cmp.Or(a.Contract.Cmp(b.Contract), strings.Compare(a.Party, b.Party)) })
	return found
}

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
// or written here until the digests are equal again, for instance after a late payload has run. Executor.lock guards the fields.
type agreement struct {
	claims   map[common.Address]map[string]*claim
	next     uint64                             // no pending claim is about an earlier block
	unknown  map[string]map[common.Address]bool // by party, the contracts in its claims that this node does not have
	unsent   map[common.Address]bool            // contracts whose latest digest the other parties do not have
	wake     chan struct{}                      // of sendDigests
	recovery recovery
}

func newAgreement() *agreement {
	return &agreement{
		claims: map[common.Address]map[string]*claim{}, unknown: map[string]map[common.Address]bool{},
		unsent: map[common.Address]bool{}, wake: make(chan struct{}, 1), recovery: newRecovery(),
	}
}

// changed schedules sending the digest of a contract that this node has.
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

// keepInAgreement exchanges digests with the other parties, and follows the recovery of payloads, until ctx ends.
func (x *Executor) keepInAgreement(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { x.followComparisons(ctx) })
	tasks.Go(func() { x.sendDigests(ctx) })
	tasks.Go(func() { x.receiveDigests(ctx) })
	tasks.Wait()
}

// sendDigests gives new digests to the transaction manager. After a start it sends the digests of all contracts, and then
// withdraws the digests of an earlier run whose contracts this node no longer has.
func (x *Executor) sendDigests(ctx context.Context) {
	x.lock.Lock()
	for contract := range x.contracts {
		x.agreement.changed(contract)
	}
	x.lock.Unlock()
	hasWithdrawn := false
	for {
		select {
		case <-x.agreement.wake: // at least once in membersPoll, which also repeats failed requests
		case <-ctx.Done():
			return
		}
		x.lock.RLock()
		isCurrent, startClock := x.agreement.recovery.isCurrent(), x.agreement.recovery.startClock
		x.lock.RUnlock()
		if x.sendUnsent(ctx) && isCurrent && !hasWithdrawn {
			hasWithdrawn = x.manager.withdrawDigests(ctx, startClock) == nil
		}
	}
}

// sendUnsent sends all digests that are due, and reports whether it succeeded.
func (x *Executor) sendUnsent(ctx context.Context) bool {
	for {
		digests, err := x.takeUnsent()
		if err == nil && len(digests) > 0 {
			err = x.manager.sendDigests(ctx, digests)
		}
		if err != nil {
			x.lock.Lock()
			defer x.lock.Unlock()
			for _, each := range digests {
				x.agreement.unsent[each.Contract] = true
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
func (x *Executor) takeUnsent() ([]digest, error) {
	x.lock.Lock()
	defer x.lock.Unlock()
	r := &x.agreement.recovery
	var digests []digest
	for contract := range x.agreement.unsent {
		parties := x.contracts[contract]
		if !r.isCurrentWith(parties) {
			continue
		}
		// Extensions are not compared: a new party knows those that the other parties have refused.
		if len(parties) > 1 && x.extensions[contract] == nil && x.isParty(contract) {
			value, block, err := versionAt(x.store.db, key(digestKey, contract[:]), x.head.Number)
			if err != nil {
				return digests, err
			}
			digests = append(digests, digest{Contract: contract, Block: block, Digest: common.BytesToHash(value), Parties: parties})
		}
		delete(x.agreement.unsent, contract)
		if len(digests) == maxDigestsPerRequest {
			break
		}
	}
	return digests, nil
}

// receiveDigests takes the digests of other parties from the transaction manager.
func (x *Executor) receiveDigests(ctx context.Context) {
	var cursor, skippedAfter uint64
	var reread <-chan time.Time // nil while no digest was skipped
	for ctx.Err() == nil {
		select {
		case <-reread:
			cursor, reread = skippedAfter, nil
		default:
		}
		next, digests, err := x.manager.receivedDigests(ctx, cursor)
		if err != nil {
			select {
			case <-time.After(digestRetry):
			case <-ctx.Done():
			}
			continue
		}
		x.lock.Lock()
		for _, each := range digests {
			if !x.addClaim(each) && reread == nil {
				skippedAfter, reread = cursor, time.After(rereadDelay)
			}
		}
		x.compare()
		x.lock.Unlock()
		cursor = next
	}
}

// check fails if this node is behind with one of these contracts, or if another party has a different state of one.
func (x *Executor) check(contracts ...common.Address) error {
	if err := x.awaitCurrent(contracts...); err != nil {
		return err
	}
	x.lock.RLock()
	defer x.lock.RUnlock()
	for _, contract := range contracts {
		if found := x.stopped(&contract); len(found) > 0 {
			return fmt.Errorf("private contract %v is stopped: its state at block %d differs from that of party %s",
				contract, found[0].Block, x.Describe(found[0].Party))
		}
	}
	return nil
}

// The caller of the following methods holds the lock.

// addClaim stores a digest of another party. It returns false if there is no room for it.
//
// The claims of keys that are not parties are kept, too: a node that is behind does not know all parties yet.
func (x *Executor) addClaim(received digest) bool {
	a := x.agreement
	_, isKnown := x.contracts[received.Contract]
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
func (x *Executor) compare() {
	if x.head.Number < x.agreement.next {
		return
	}
	x.agreement.next = ^uint64(0)
	for contract, claims := range x.agreement.claims {
		for party, claim := range claims {
			if !claim.isPending {
				continue
			}
			if claim.block > x.head.Number {
				x.agreement.next = min(x.agreement.next, claim.block)
				continue
			}
			own, err := readAt(x.store.db, key(digestKey, contract[:]), claim.block)
			if err != nil {
				x.agreement.next = 0
				continue
			}
			claim.isPending, claim.differs = false, common.BytesToHash(own) != claim.digest
			if parties := x.contracts[contract]; !slices.Contains(parties, party) {
				// The reaction must not show an outsider whether this node has the contract.
				if claim.digest != (common.Hash{}) {
					x.agreement.recovery.suspect(party)
				}
			} else if claim.differs {
				x.agreement.recovery.suspect(parties...)
			}
		}
	}
}

// reopen makes the claims about the blocks after a block pending again, as those blocks were undone.
func (x *Executor) reopen(after uint64) {
	x.agreement.next = 0
	x.agreement.recovery.rewinds++
	for _, claims := range x.agreement.claims {
		for _, claim := range claims {
			if claim.block > after {
				claim.isPending, claim.differs = true, false
			}
		}
	}
}

// isParty reports whether this node is still a party of a contract that it has.
func (x *Executor) isParty(contract common.Address) bool {
	identity := x.agreement.recovery.identity
	return identity == nil || slices.ContainsFunc(identity.Keys, func(own string) bool { return slices.Contains(x.contracts[contract], own) })
}

// counts reports whether a claim can stop a contract. A party that has left the contract or the network could never correct
// its claim.
func (x *Executor) counts(contract common.Address, party string) bool {
	parties, isKnown := x.contracts[contract]
	return x.agreement.recovery.isMember(party) && (!isKnown || slices.Contains(parties, party) && x.isParty(contract))
}

// stopped returns the differences about one contract, or about all if `only` is nil.
func (x *Executor) stopped(only *common.Address) []Stopped {
	found := []Stopped{}
	visit := func(contract common.Address) {
		for party, claim := range x.agreement.claims[contract] {
			if claim.differs && x.counts(contract, party) {
				found = append(found, Stopped{contract, claim.block, party})
			}
		}
	}
	if only != nil {
		visit(*only)
	} else {
		for contract := range x.agreement.claims {
			visit(contract)
		}
	}
	slices.SortFunc(found, func(a, b Stopped) int { return cmp.Or(a.Contract.Cmp(b.Contract), strings.Compare(a.Party, b.Party)) })
	return found
}

package ledger

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

const (
	maxDigestsPerRequest = 1000
	maxPartiesPerRequest = 20_000 // in all its digests, which then have a third of the size that the transaction manager takes
	digestRetry          = time.Second
)

var (
	// MaxUnknownContracts limits the contracts that one member sends digests for and this node does not have.
	MaxUnknownContracts = 1000
	// RereadDelay is the time after which digests beyond that limit are read again: a node that is catching up gets their
	// contracts later.
	RereadDelay = time.Minute
)

// claim is the latest digest of a contract that a party has sent.
type claim struct {
	contract common.Address
	party    string
	block    uint64
	digest   common.Hash
}

// Agreement compares the digests of contracts with those of the other parties. A difference stops a contract: it cannot be read
// or written here until the digests are equal again, for instance after a late payload has run.
type Agreement struct {
	*Ledger
	manager   *tm.Client
	height    func(context.Context) (uint64, error) // of geth's chain
	onCurrent func()                                // called repeatedly while this node has the payloads of all that answer
	onMembers func()                                // called when members have joined or left

	MarkerAccounts string      // see Settings
	hasLateBlocks  atomic.Bool // see rewind

	mu           sync.RWMutex // guards the fields below; taken before the ledger's lock
	claims       map[common.Address]map[string]*claim
	pending      map[*claim]bool // not compared yet
	disputed     map[*claim]bool
	next         uint64                                  // no pending claim is about an earlier block
	unknown      map[string]map[common.Address]bool      // by party, the contracts in its claims that this node does not have
	unsent       map[common.Address]bool                 // contracts whose latest digest the other parties do not have
	held         map[common.Address]bool                 // such contracts that wait for the payloads of a party
	inHeldGroups map[common.Hash]map[common.Address]bool // such contracts whose groups are held; under the zero hash if their change waits
	wake         chan struct{}                           // of sendDigests
	recovery     recovery

	shared *statedb.SharedDigests // nil unless the transaction manager has all digests but the unsent ones; only sendDigests uses it
}

func newAgreement(l *Ledger, manager *tm.Client) *Agreement {
	return &Agreement{
		Ledger: l, manager: manager,
		claims: map[common.Address]map[string]*claim{}, unknown: map[string]map[common.Address]bool{},
		pending: map[*claim]bool{}, disputed: map[*claim]bool{}, held: map[common.Address]bool{},
		unsent: map[common.Address]bool{}, wake: make(chan struct{}, 1), recovery: newRecovery(),
		inHeldGroups: map[common.Hash]map[common.Address]bool{},
	}
}

// lockAll locks the agreement, and keeps the ledger as it is. rLockAll does the same for reading.
func (a *Agreement) lockAll()    { a.mu.Lock(); a.lock.RLock() }
func (a *Agreement) unlockAll()  { a.lock.RUnlock(); a.mu.Unlock() }
func (a *Agreement) rLockAll()   { a.mu.RLock(); a.lock.RLock() }
func (a *Agreement) rUnlockAll() { a.lock.RUnlock(); a.mu.RUnlock() }

// blockRan schedules the digests of the contracts that the latest block has changed, and compares the claims about that block.
func (a *Agreement) blockRan(changed []common.Address) {
	a.lockAll()
	defer a.unlockAll()
	for _, contract := range changed {
		a.changed(contract)
		a.clearSettled(contract)
	}
	for group, contracts := range a.inHeldGroups {
		if a.holds[group].At == 0 && (group != common.Hash{} || len(a.changing) == 0) {
			maps.Copy(a.unsent, contracts)
			delete(a.inHeldGroups, group)
			Wake(a.wake)
		}
	}
	a.compare()
}

// undone makes the claims about the blocks after a block pending again, as those blocks were undone. It schedules the digests
// of the contracts that they had changed.
func (a *Agreement) undone(after uint64, changed []common.Address) {
	a.lockAll()
	defer a.unlockAll()
	for _, contract := range changed {
		a.changed(contract)
	}
	a.next = 0
	a.recovery.rewinds++
	for _, claims := range a.claims {
		for _, claim := range claims {
			if claim.block > after {
				a.pending[claim] = true
				delete(a.disputed, claim)
			}
		}
	}
	a.compare()
}

// AllStopped returns the differences about all contracts.
func (a *Agreement) AllStopped() []Stopped {
	a.rLockAll()
	defer a.rUnlockAll()
	return a.stopped(maps.Keys(a.disputed))
}

// changed schedules sending the digest of a contract. The caller holds the locks.
func (a *Agreement) changed(contract common.Address) {
	for party := range a.claims[contract] {
		delete(a.unknown[party], contract)
	}
	a.unsent[contract] = true
	Wake(a.wake)
}

// Wake signals a channel without blocking.
func Wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// Run exchanges digests with the other parties, and follows the recovery of payloads, until ctx ends.
func (a *Agreement) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { a.followComparisons(ctx) })
	tasks.Go(func() { a.sendDigests(ctx) })
	tasks.Go(func() { a.receiveDigests(ctx) })
	tasks.Wait()
}

// receiveDigests takes the digests of other parties from the transaction manager.
func (a *Agreement) receiveDigests(ctx context.Context) {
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
				skippedAfter, reread = cursor, time.After(RereadDelay)
			}
		}
		a.compare()
		a.unlockAll()
		cursor = next
	}
}

// The caller of the following methods holds the locks.

// addClaim stores a digest of another party. It returns false if there is no room for it.
//
// The claims of keys that are not parties are kept, too: a node that is behind does not know all parties yet.
func (a *Agreement) addClaim(received tm.Digest) bool {
	_, isKnown := a.Contracts[received.Contract]
	if !isKnown && !a.unknown[received.Party][received.Contract] {
		if len(a.unknown[received.Party]) == MaxUnknownContracts {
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
	replaced := a.claims[received.Contract][received.Party]
	delete(a.pending, replaced)
	delete(a.disputed, replaced)
	latest := &claim{received.Contract, received.Party, received.Block, received.Digest}
	a.claims[received.Contract][received.Party], a.pending[latest] = latest, true
	a.next = 0
	return true
}

// compare checks the pending claims about blocks that have run. A difference starts a comparison of payloads.
func (a *Agreement) compare() {
	if a.Head.Number < a.next {
		return
	}
	// Visiting a map takes as long as it has ever been large, so the claims that stay pending get a new one.
	pending := a.pending
	a.pending, a.next = map[*claim]bool{}, ^uint64(0)
	for claim := range pending {
		var own common.Hash
		var err error
		_, isHeld := a.holdOf(claim.contract, claim.block)
		isDue := claim.block <= a.Head.Number && !isHeld
		if isDue {
			own, _, err = a.Store.DigestAt(claim.contract, claim.block)
		}
		if !isDue || err != nil {
			a.pending[claim], a.next = true, min(a.next, claim.block)
			continue
		}
		if own != claim.digest {
			a.disputed[claim] = true
		}
		if parties := a.Contracts[claim.contract]; !slices.Contains(parties, claim.party) {
			// The reaction must not show an outsider whether this node has the contract.
			if claim.digest != (common.Hash{}) {
				a.recovery.suspect(claim.party)
			}
		} else if a.disputed[claim] {
			a.recovery.suspect(parties...)
		}
	}
}

// clearSettled ends the differences that have gone because results were added to an old block. That happens if a held group takes
// over a contract of which this node has an outdated copy in another group.
func (a *Agreement) clearSettled(contract common.Address) {
	for _, claim := range a.claims[contract] {
		if !a.disputed[claim] {
			continue
		}
		if own, _, err := a.Store.DigestAt(contract, claim.block); err == nil && own == claim.digest {
			delete(a.disputed, claim)
		}
	}
}

// isParty reports whether this node is still a party of a contract that it has.
func (a *Agreement) isParty(contract common.Address) bool {
	identity := a.recovery.identity
	return identity == nil || slices.ContainsFunc(identity.Keys, func(own string) bool { return slices.Contains(a.Contracts[contract], own) })
}

// counts reports whether a claim can stop a contract. A party that has left the contract or the network could never correct
// its claim.
func (a *Agreement) counts(contract common.Address, party string) bool {
	parties, isKnown := a.Contracts[contract]
	return a.recovery.isMember(party) && (!isKnown || slices.Contains(parties, party) && a.isParty(contract))
}

// isBeforeCheckpoint reports whether a checkpoint has ended a claim. All parties have signed its state, and may have got there in
// different blocks. One that they have voided fixes nothing.
func (a *Agreement) isBeforeCheckpoint(c *claim) bool {
	group := wire.PartiesHash(a.Contracts[c.contract])
	cutoff := a.Registry.Standing(group).Cutoff
	return cutoff != 0 && c.block <= cutoff && !a.Registry.Ballot(group, nil).IsVoid(wire.PositionOf(cutoff, wire.LastStep))
}

// stopped returns those of some claims that stop their contracts.
func (a *Agreement) stopped(claims iter.Seq[*claim]) []Stopped {
	found := []Stopped{}
	for claim := range claims {
		if a.disputed[claim] && a.counts(claim.contract, claim.party) && !a.isBeforeCheckpoint(claim) {
			found = append(found, Stopped{claim.contract, claim.block, claim.party})
		}
	}
	slices.SortFunc(found, func(a, b Stopped) int { return cmp.Or(a.Contract.Cmp(b.Contract), strings.Compare(a.Party, b.Party)) })
	return found
}

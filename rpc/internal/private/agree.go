package private

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
)

const digestsAtOnce = 1000

var (
	// mostUnknown bounds the contracts that one member names and this node does not have.
	mostUnknown = 1000
	// hearAgain is the time after which digests beyond that bound are read again: a node that catches up gets their contracts later.
	hearAgain = time.Minute
)

// claim is the latest digest of a contract that a party has told.
type claim struct {
	block   uint64
	digest  common.Hash
	isOpen  bool // not compared yet
	differs bool
}

// agreement compares the digests of contracts with those of the other parties. A difference stops a contract: nobody can read
// it here until the digests are equal again, as they are after a late payload has been run.
type agreement struct {
	claims  map[common.Address]map[string]*claim
	next    uint64                             // the first block that a claim waits for, or less
	unknown map[string]map[common.Address]bool // by party, contracts in its claims that this node does not have
	untold  map[common.Address]bool            // contracts whose latest digest the other parties do not know
	wake    chan struct{}
}

func newAgreement() *agreement {
	return &agreement{
		claims: map[common.Address]map[string]*claim{}, unknown: map[string]map[common.Address]bool{},
		untold: map[common.Address]bool{}, wake: make(chan struct{}, 1),
	}
}

// changed has the other parties told of a contract that this node has.
func (a *agreement) changed(contract common.Address) {
	for party := range a.claims[contract] {
		delete(a.unknown[party], contract)
	}
	a.untold[contract] = true
	wake(a.wake)
}

// wake has whoever waits for the channel look again.
func wake(sleeper chan struct{}) {
	select {
	case sleeper <- struct{}{}:
	default:
	}
}

// tellOthers gives new digests to the transaction manager, after a start those of all contracts.
func (x *Executor) tellOthers(ctx context.Context) {
	x.lock.Lock()
	for contract := range x.contracts {
		x.agreement.changed(contract)
	}
	x.lock.Unlock()
	for {
		select {
		case <-x.agreement.wake:
		case <-ctx.Done():
			return
		}
		for {
			digests, err := x.untold()
			if err == nil && len(digests) == 0 {
				break
			}
			if err == nil {
				err = x.manager.tell(ctx, digests)
			}
			if err == nil {
				continue
			}
			x.lock.Lock()
			for _, each := range digests {
				x.agreement.untold[each.Contract] = true
			}
			x.lock.Unlock()
			select {
			case <-time.After(lookEvery):
			case <-ctx.Done():
				return
			}
		}
	}
}

// untold takes some of the digests that the other parties do not know.
func (x *Executor) untold() ([]digest, error) {
	x.lock.Lock()
	defer x.lock.Unlock()
	var digests []digest
	for contract := range x.agreement.untold {
		// A new party knows extensions that the others have refused.
		if parties := x.contracts[contract]; len(parties) > 1 && x.extensions[contract] == nil {
			value, block, err := versionAt(x.store.db, key(digestKey, contract[:]), x.head.Number)
			if err != nil {
				return digests, err
			}
			digests = append(digests, digest{Contract: contract, Block: block, Digest: common.BytesToHash(value), Parties: parties})
		}
		delete(x.agreement.untold, contract)
		if len(digests) == digestsAtOnce {
			break
		}
	}
	return digests, nil
}

// hearOthers takes the digests of other parties from the transaction manager.
func (x *Executor) hearOthers(ctx context.Context) {
	var cursor, skippedAfter uint64
	var again <-chan time.Time // nil while no digest was skipped
	for ctx.Err() == nil {
		select {
		case <-again:
			cursor, again = skippedAfter, nil
		default:
		}
		next, digests, err := x.manager.receivedDigests(ctx, cursor)
		if err != nil {
			select {
			case <-time.After(lookEvery):
			case <-ctx.Done():
			}
			continue
		}
		x.lock.Lock()
		for _, each := range digests {
			if !x.claim(each) && again == nil {
				skippedAfter, again = cursor, time.After(hearAgain)
			}
		}
		x.compare()
		x.lock.Unlock()
		cursor = next
	}
}

// claim remembers a digest of another party, and returns false if there is no room for it. The caller holds the lock, also of the
// methods below.
func (x *Executor) claim(told digest) bool {
	parties, isKnown := x.contracts[told.Contract]
	if isKnown && !slices.Contains(parties, told.Party) {
		return true
	}
	a := x.agreement
	if !isKnown && !a.unknown[told.Party][told.Contract] {
		if len(a.unknown[told.Party]) == mostUnknown {
			return false
		}
		if a.unknown[told.Party] == nil {
			a.unknown[told.Party] = map[common.Address]bool{}
		}
		a.unknown[told.Party][told.Contract] = true
	}
	if a.claims[told.Contract] == nil {
		a.claims[told.Contract] = map[string]*claim{}
	}
	a.claims[told.Contract][told.Party] = &claim{block: told.Block, digest: told.Digest, isOpen: true}
	a.next = 0
	return true
}

// compare looks at the claims about blocks that have run.
func (x *Executor) compare() {
	if x.head.Number < x.agreement.next {
		return
	}
	x.agreement.next = ^uint64(0)
	for contract, claims := range x.agreement.claims {
		for party, claim := range claims {
			if !claim.isOpen {
				continue
			}
			if claim.block > x.head.Number {
				x.agreement.next = min(x.agreement.next, claim.block)
				continue
			}
			parties, isKnown := x.contracts[contract]
			if isKnown && !slices.Contains(parties, party) {
				delete(claims, party)
				continue
			}
			own, err := readAt(x.store.db, key(digestKey, contract[:]), claim.block)
			if err != nil {
				x.agreement.next = 0
				continue
			}
			claim.isOpen, claim.differs = false, common.BytesToHash(own) != claim.digest
		}
	}
}

// reopen has the claims about later blocks compared again.
func (x *Executor) reopen(after uint64) {
	x.agreement.next = 0
	for _, claims := range x.agreement.claims {
		for _, claim := range claims {
			if claim.block > after {
				claim.isOpen, claim.differs = true, false
			}
		}
	}
}

// stopped returns the differences about a contract, or about all.
func (x *Executor) stopped(only *common.Address) []Stopped {
	found := []Stopped{}
	visit := func(contract common.Address) {
		for party, claim := range x.agreement.claims[contract] {
			if claim.differs {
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
	slices.SortFunc(found, func(a, b Stopped) int {
		if order := a.Contract.Cmp(b.Contract); order != 0 {
			return order
		}
		return strings.Compare(a.Party, b.Party)
	})
	return found
}

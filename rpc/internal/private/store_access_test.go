package private

import (
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The tests reach into a node's stores only through this file. They forge values as a dishonest member, an earlier
// release or a lost chain would have left them.

func emptyState() *statedb.State { return statedb.EmptyState() }

func (x *Node) forger() statedb.Forger { return statedb.Forger{Store: x.Store, Journal: x.Journal} }

func storedState(s *statedb.Store, block uint64) *statedb.State { return s.StateAt(block) }

func storedDigest(state *statedb.State, contract common.Address) []byte {
	digest, since, _ := state.DigestAt(contract, state.Block)
	if since == 0 {
		return nil
	}
	return digest[:]
}

func (x *Node) sumOfStoredValues(contract common.Address, block uint64) (*statedb.Sum, error) {
	return x.Store.SumAt(contract, block)
}

func (x *Node) hasLeft(contract common.Address, block uint64) bool {
	isLeft, _ := storedState(x.Store, block).HasLeft(contract)
	return isLeft
}

func (x *Node) hasStoredMarker(tx common.Hash, block uint64) bool {
	hasRun, _ := x.Store.HasRunIn(tx, block)
	return hasRun
}

func (x *Node) storedDecisions() (count int) {
	x.Store.DecisionsBackward(func(*wire.Decided) bool { count++; return true })
	return count
}

// indexedBlocks returns the blocks that a query for logs reads.
func (x *Node) indexedBlocks(from, to uint64, addresses []common.Address, topics [][]common.Hash) []uint64 {
	blocks, _ := x.Store.BlocksWithLogs(from, to, addresses, topics)
	return blocks
}

// copyOpenStores copies the state and the journal as a kill would leave them.
func (x *Node) copyOpenStores(to string) error {
	return x.forger().CopyTo(to)
}

// forgeOrigin gives a group another origin, and so another chain id, from a block on.
func (x *Node) forgeOrigin(parties []string, origin common.Hash, block uint64) {
	x.forger().SetOrigin(statedb.Lineage{Parties: wire.PartiesHash(parties), Origin: origin}, block)
}

func (x *Node) forgeNonce(group statedb.Lineage, account common.Address, nonce, block uint64) {
	x.forger().SetNonce(group, account, nonce, block)
}

func (x *Node) forgeDeclined(change common.Address, block uint64) {
	x.forger().SetDeclined(change, block)
}

func (x *Node) forgeApplied(change common.Hash, block uint64) {
	x.forger().SetApplied(change, block)
}

func (x *Node) forgeHead(block uint64, hash common.Hash) {
	x.Store.SaveHead(statedb.Head{Number: block, Hash: hash, Scanned: block})
}

func (x *Node) forgeLastServed(block uint64) {
	x.Journal.SaveLastServed(statedb.Head{Number: block})
}

func (x *Node) forgePromise(parties []string, promise statedb.Promise) {
	x.Journal.SavePromise(wire.PartiesHash(parties), promise)
}

var forgeDigestAndNonce = statedb.ForgeDigestAndNonce

func (x *Node) dropStagedSlots() {
	statedb.Forger{Store: x.Staged}.DropSlots()
}

func (x *Node) dropLogIndex() error {
	return x.forger().DropLogIndex()
}

func (x *Node) writeFormat1(r *wire.Receipt, genesis *common.Hash) error {
	return x.forger().WriteFormat1(r, genesis)
}

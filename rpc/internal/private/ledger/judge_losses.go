package ledger

import (
	"fmt"
	"math"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A gap is a span of blocks whose results a restore has lost with a TM key.
//
// Say that the bank rotates its key in block 100, and is restored from before that. It gets a third key in block 200, and the insurer gives
// it a bond back in block 210. It then refuses all questions about that bond and its chain id that touch the blocks 100 to 210. For the
// blocks 100 to 199 it also refuses questions about all groups, and does not say that an address or a marker is not private. That span never
// grows, so a filter goes on when the port gives another contract back in block 300. What the bank has created with the third key has no gap.
type gap struct {
	statedb.KeyLoss
	renewed, allReturned uint64 // 199 and 300 in the example; see Registry.EndOf
}

// noEnd is the last lost block of something that has not come back.
const noEnd = math.MaxUint64

// until returns the last lost block of something that was handed over in a block. The lost key had nothing after the last return.
func (g gap) until(returned uint64) uint64 { return max(g.renewed, min(returned, g.allReturned)) }

// lastOf returns the last lost block of an address, or 0 if it has none. returned is its first handover since the rotation, or 0.
func (g gap) lastOf(own ownCopy, returned uint64) uint64 {
	switch {
	case own.hasLeft && wire.Overlaps(own.parties, g.Lost):
		return noEnd
	case own.parties == nil:
		return g.renewed
	case returned != 0 || own.hasLeft || wire.Overlaps(own.parties, g.Kept): // a replaced key gets no notice of its removal
		return g.until(returned)
	}
	return 0
}

// judge refuses a request for blocks from a first one on, unless all that it reads is complete by then.
func (g gap) judge(first, lastLost uint64) error {
	const text = "this node was restored from before it got a new TM key, and has lost the private results %s: ask another party's node"
	switch {
	case lastLost == noEnd:
		return refusal(ReasonNoHistory, text, fmt.Sprintf("from block %d on", g.First))
	case lastLost != 0 && first <= lastLost:
		return refusal(ReasonNoHistory, text, fmt.Sprintf("of the blocks %d to %d", g.First, lastLost))
	}
	return nil
}

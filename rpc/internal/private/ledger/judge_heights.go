package ledger

// heights says how far a node has got. Each number is the last block of its kind.
type heights struct {
	run      uint64
	had      uint64 // the node had run or served it before blocks were undone or a store was repaired
	checked  uint64 // the guard has compared its results with the journal
	inGeth   uint64
	isSynced bool // see Progress.Syncing
}

// hasRun reports whether the node can answer for a block.
//
// Say that the bank has served block 100, and rebuilds its private state. At block 60 it does not even answer for block 50, as a vote in
// block 70 may void a transaction there, and as no answer may go back in time.
func (h heights) hasRun(block uint64) bool {
	return h.isSynced && min(h.checked, h.inGeth) >= max(block, h.had)
}

var errFetching = refusal(ReasonSyncing,
	"this node is behind with its private contracts, and fetches transactions from the other parties: try again in a moment")

// judge says why a block has not run. problem is the reason for which no block runs, if any.
func (h heights) judge(block uint64, problem error) error {
	needed := max(block, h.had)
	switch {
	case h.hasRun(block):
		return nil
	case problem != nil:
		return refusal(ReasonFailed, "private transactions stopped at block %d: %s", h.run, problem)
	case h.inGeth < h.had:
		return refusal(ReasonSyncing, "this node has %d of the %d blocks that it had before: try again in a moment", h.inGeth, h.had)
	case h.run >= needed:
		return errFetching
	}
	return refusal(ReasonSyncing, "private transactions have run up to block %d of %d: try again in a moment", h.run, needed)
}

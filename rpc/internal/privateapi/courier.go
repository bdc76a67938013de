package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/permissions"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/queue"
	"quorumkit.invalid/rpc/internal/tm"
)

// courier is the queue's [queue.Chain]. It turns the queue's transactions into payloads and markers.
type courier struct{ *API }

func (c courier) Head(ctx context.Context) (uint64, error) { return c.latest(ctx) }

func (c courier) IsOnItsWay(marker common.Hash) bool { return c.outbox.Has(marker) }

func (c courier) HasRun(hash common.Hash) bool {
	_, hasRun := c.Marker(hash)
	return hasRun
}

// groupFor returns a function that finds the present group of a transaction's chain id.
func (c courier) groupFor(tx queue.Tx) groupFunc {
	return func(ctx context.Context, patience time.Duration) (*statedb.Group, error) {
		g, err := (&privateURL{api: c.API, groupID: tx.ChainID}).latestGroup(ctx, patience)
		if errors.Is(err, ledger.ErrNoGroup) && tx.Parties != nil { // the node knows a group only from its first transaction on
			if g, err := c.GroupOf(tx.Parties, c.Block()); err != nil || g.ChainID.Uint64() == tx.ChainID {
				return g, err
			}
		}
		return g, err
	}
}

func (c courier) Nonces(ctx context.Context, tx queue.Tx, accounts []common.Address) (uint64, []uint64, error) {
	block := c.Block()
	if _, err := c.gate.Enter(ctx, block, lists, 0); err != nil {
		return 0, nil, err
	}
	g, view, err := c.enterNonces(ctx, 0, c.groupFor(tx))
	if errors.Is(err, ledger.ErrNoGroup) && block == c.Block() {
		err = cmp.Or(c.awaitGroup(ctx, tx.ChainID, 0), error(queue.Never{Cause: fmt.Errorf("none of this node's groups has its "+
			"chain id, %d, any more: `quorumkit private list` shows the present groups", tx.ChainID)}))
	}
	nonces := make([]uint64, len(accounts))
	for i := 0; i < len(accounts) && err == nil; i++ {
		block = view.Block
		nonces[i], err = view.GroupNonce(g.Parties, accounts[i], block)
	}
	return block, nonces, err
}

func (c courier) WhyNothing(ctx context.Context, marker common.Hash) string {
	var public json.RawMessage
	if c.geth.Call(ctx, &public, "eth_getTransactionReceipt", marker) == nil && string(public) != "null" {
		if receipt, _, _ := c.privateResult(ctx, public); receipt != nil {
			return c.WithNames(receipt.Reason) + "; its nonce is not used"
		}
	} else if status, err := c.outbox.Status(ctx, marker); err == nil && status.Reason != "" {
		return status.Reason
	}
	return fmt.Sprintf("its marker %v has not made it run: send it again", marker)
}

func (c courier) Send(ctx context.Context, r queue.Round) []queue.Outcome {
	find := c.groupFor(r.Txs[0])
	var g *statedb.Group
	_, err := c.enter(ctx, nil, lists) // the latest block may have removed a party
	if err == nil {
		g, err = find(ctx, c.Patience)
	}
	// After a start, the queue knows nothing of a marker that has just got into a block.
	if (ledger.ReasonOf(err) == ledger.ReasonSyncing || c.HasRun(r.Txs[0].Hash)) && !r.IsReplacement() {
		return []queue.Outcome{{Err: queue.ErrLater}}
	} else if err != nil {
		return []queue.Outcome{{Err: notSent(err)}}
	}
	outcomes := c.sendTo(ctx, r, g)
	hasMoved := sync.OnceValue(func() bool {
		now, err := find(ctx, 0)
		return err == nil && !slices.Equal(now.Parties, g.Parties)
	})
	for i, o := range outcomes {
		switch {
		case o.Err == nil || r.IsReplacement():
		case o.Err == outbox.ErrNotTried || hasMoved():
			outcomes[i].Err = queue.ErrLater
		case isRefusal(o.Err) || errors.As(o.Err, new(private.Unfit)) || c.isAbandoned(ctx, g):
			outcomes[i].Err = queue.Never{Cause: o.Err}
		}
	}
	return outcomes
}

// isAbandoned reports whether a group has lost a party for good. Without a contract, no change will give its chain id to others.
func (c courier) isAbandoned(ctx context.Context, g *statedb.Group) bool {
	if contracts, _ := c.GroupFacts(g.Parties); contracts > 0 {
		return false
	}
	members, _ := c.Members(ctx)
	return slices.ContainsFunc(members, func(m tm.Member) bool { return !m.IsMember && !m.IsDenied && slices.Contains(g.Parties, m.Key) })
}

// sendTo sends the transactions of a round to a group, up to the first one that fails a check.
func (c courier) sendTo(ctx context.Context, r queue.Round, g *statedb.Group) (outcomes []queue.Outcome) {
	from, nonce, err := c.placeOfMarkers(ctx, r)
	var drafts []*outbox.Draft
	for i := 0; i < len(r.Txs) && err == nil; i++ {
		tx := r.Txs[i]
		args := argsOfQueued(tx, g.Parties)
		if err = c.check(ctx, tx, args, r.IsFirst && i == 0 || r.IsReplacement()); err == nil {
			err = c.reserveGas(ctx, r, i, args)
		}
		if err == nil {
			args.From, args.nonce, args.Signed = from, nonce, tx.Raw
			draft, _ := c.markerDraft(args, &outbox.Alias{Hash: tx.Hash, IsQueued: true})
			draft.User = &tx.From
			drafts = append(drafts, draft)
		}
	}
	if len(drafts) > 0 {
		markers, errs := c.outbox.SendInOrder(ctx, drafts)
		for i, marker := range markers {
			if r.IsReplacement() && geth.IsNonceTaken(errs[i]) { // that error has the marker's nonces, and not the user's
				errs[i] = errCannotReplace
			}
			outcomes = append(outcomes, queue.Outcome{Marker: marker, Err: errs[i]})
		}
	}
	if err != nil {
		outcomes = append(outcomes, queue.Outcome{Err: err})
	}
	return outcomes
}

var errCannotReplace = refuse("%v: a private transaction can be replaced only with free gas, and while its marker is in no block",
	txpool.ErrReplaceUnderpriced)

// placeOfMarkers returns the account that sends the markers of a round, and the nonce if the marker replaces another.
func (c courier) placeOfMarkers(ctx context.Context, r queue.Round) (common.Address, *hexutil.Uint64, error) {
	if r.IsReplacement() {
		from, nonce, isKept := c.outbox.PlaceOf(r.Replaces)
		if !isKept || !c.outbox.CanReplace() {
			return from, nil, errCannotReplace
		}
		return from, (*hexutil.Uint64)(&nonce), nil
	}
	from, err := c.nodeAccount(ctx)
	if err == nil {
		from, err = c.outbox.MarkerSender(ctx, from, r.After)
	}
	if err != nil {
		return from, nil, notSent(err)
	}
	return from, nil, nil
}

func decodeQueued(tx queue.Tx) *types.Transaction {
	signed := new(types.Transaction)
	signed.UnmarshalBinary(tx.Raw) // the node has encoded it
	return signed
}

// argsOfQueued returns the fields of a transaction for some parties.
func argsOfQueued(tx queue.Tx, to []string) *txArgs {
	args := argsFrom(tx.From, decodeQueued(tx))
	args.parties, args.GroupChain = &parties{to: to}, true
	return args
}

// check prepares a transaction. Unless mayWait is set, it returns ErrLater for a recipient that an earlier one may create.
func (c courier) check(ctx context.Context, tx queue.Tx, args *txArgs, mayWait bool) error {
	if err := c.checkListed(ctx, tx, args.to); err != nil {
		return err
	}
	if isKnown, err := c.findTarget(ctx, args); hasNotRun(err) && !mayWait || err == nil && !isKnown && !mayWait {
		return queue.ErrLater
	} else if err != nil {
		return err
	}
	if err := c.outbox.CheckRole(ctx, tx.From, permissions.Call{To: args.To}); err != nil {
		return queue.Never{Cause: err}
	}
	if err := c.prepareForKeys(ctx, args); err != nil {
		return err
	}
	if !tx.MayDecide && c.DecidesOnParties(&args.Transaction) { // its recipient may have become a proposal while it waited
		return queue.Never{Cause: jsonrpc.Errorf(methods.CodeUnauthorized, "its API key lacks the right %q, which it needs to decide "+
			"on the parties of contracts; nothing was sent", auth.Sign)}
	}
	return nil
}

// checkListed keeps a transaction whose URL names its parties from reaching any other. A member's name also stands for its new key.
func (c courier) checkListed(ctx context.Context, tx queue.Tx, present []string) error {
	added := without(present, tx.Parties)
	if tx.Listed == nil || len(added) == 0 {
		return nil
	}
	named, err := c.PartiesOfNew(ctx, "", nil)
	if err != nil {
		return notSent(err)
	}
	for _, party := range tx.Listed {
		key, _ := c.KeyOf(ctx, party) // a member that has left has none
		named = append(named, key)
	}
	if added = without(added, named); len(added) > 0 {
		return refuse("its group now has the party %s, which its URL does not name: if that party may see it, send it again to %s%d",
			c.Describe(added...), statedb.GroupPrefix, tx.ChainID)
	}
	return nil
}

// reserveGas holds a transaction back while the group's others may use up the private gas of a block, as it would then fail with
// its nonce used. Gas limits can be far above the gas that is used, so in a burst the transaction is tried first.
func (c courier) reserveGas(ctx context.Context, r queue.Round, i int, args *txArgs) error {
	limit := evm.PrivateGasFactor * c.outbox.GasLimit()
	if limit == 0 || r.Reserve(i, args.Gas, limit/2) {
		return nil
	}
	trial, gas := *args, args.Gas
	trial.IsTrial, trial.nonce = true, (*hexutil.Uint64)(&args.Nonce)
	last := rpc.BlockNumberOrHashWithNumber(rpc.BlockNumber(c.Block()))
	if result, err := c.try(ctx, &trial, &last); err == nil {
		gas = min(gas, 2*result.GasUsed) // the transactions before it can change what it does
	}
	if !r.Reserve(i, gas, limit) {
		return queue.ErrLater
	}
	return nil
}

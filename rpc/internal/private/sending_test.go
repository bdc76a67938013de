package private

import (
	"cmp"
	"context"
	"maps"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The ways in which the tests send transactions, changes of parties and votes.

// deliverNow delivers a transaction that has its nonce, and returns the data of its marker.
func (x *Node) deliverNow(ctx context.Context, t *wire.Transaction, from string, to []string) ([]byte, error) {
	t.HasNonce = true
	markerFor, err := x.Prepare(ctx, t, from, to)
	if err != nil {
		return nil, err
	}
	return markerFor(ctx, t.Nonce)
}

func (n *network) account(i int) common.Address { return crypto.PubkeyToAddress(n.keys[i].PublicKey) }

// user is the account that signs transactions for the groups' chain ids.
const user = 3

// sign signs a public transaction with the account's next nonce.
func (n *network) sign(i int, to *common.Address, data []byte) *types.Transaction {
	from, gas := n.account(i), uint64(1_000_000)
	if *allAmsterdam {
		gas *= 3
	}
	tx := types.MustSignNewTx(n.keys[i], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: n.config.ChainID, Nonce: n.nonces[from], To: to, Data: data, Gas: gas,
		GasFeeCap: big.NewInt(1e11), GasTipCap: big.NewInt(1e9),
	})
	n.nonces[from]++
	return tx
}

// withWei returns a transaction of an account again, with a value of 1.
func (n *network) withWei(i int, tx *types.Transaction) *types.Transaction {
	return types.MustSignNewTx(n.keys[i], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: tx.ChainId(), Nonce: tx.Nonce(), To: tx.To(), Data: tx.Data(), Gas: tx.Gas(), GasFeeCap: tx.GasFeeCap(), GasTipCap: tx.GasTipCap(),
		Value: big.NewInt(1),
	})
}

func (n *network) publish(tx *types.Transaction) {
	n.Helper()
	n.must(n.chain.Client().SendTransaction(context.Background(), tx))
}

func (n *network) public(i int, to *common.Address, data []byte) *types.Transaction {
	n.Helper()
	tx := n.sign(i, to, data)
	n.publish(tx)
	return tx
}

// private delivers a transaction at a node and publishes its marker.
func (n *network) private(x *Node, i int, to *common.Address, data []byte, parties ...string) (common.Hash, common.Address) {
	n.Helper()
	t := &wire.Transaction{From: n.account(i), Nonce: n.nonces[n.account(i)], To: to, Data: data, Gas: 5_000_000}
	hash, err := x.deliverNow(context.Background(), t, "", parties)
	n.must(err)
	return n.public(i, &wire.MarkerAddress, hash).Hash(), crypto.CreateAddress(t.From, t.Nonce)
}

func (n *network) set(x *Node, account int, contract common.Address, slot, value uint64, parties ...string) common.Hash {
	n.Helper()
	tx, _ := n.private(x, account, &contract, append(word(slot), word(value)...), parties...)
	return tx
}

// force sends a transaction without the sender's checks, by default in the format with which the network has begun.
func (n *network) force(x *Node, i int, t wire.Transaction) (common.Hash, common.Address) {
	n.Helper()
	if address := n.nextCreation(i); cmp.Or(t.Version, n.format) == wire.LatestVersion {
		secret, err := x.KeyFor(n.Context(), &wire.Transaction{Parties: t.Parties})
		n.must(err)
		return n.sendTagged(x, *secret, i, t), address
	}
	t.From, t.Nonce, t.Gas, t.Version = n.account(i), n.nonces[n.account(i)], 5_000_000, cmp.Or(t.Version, wire.Version3)
	identity, err := x.Manager.Identity(n.Context())
	n.must(err)
	text, _ := t.Encode()
	hash, err := x.Manager.Send(n.Context(), text, identity.Keys[0], wire.Without(t.Parties, identity.Keys[0]), false)
	n.must(err)
	return n.public(i, &wire.MarkerAddress, hash).Hash(), crypto.CreateAddress(t.From, t.Nonce)
}

// stored returns a transaction as a client signs it after /storeraw.
func (n *network) stored(party string, to *common.Address, data []byte) *types.Transaction {
	hash := tm.StoredHash(data, storedSecret, party)
	n.edit(party, func(m *fakeManager) { m.payloads[string(hash)] = &tm.Payload{Payload: data, Sender: party} })
	return n.sign(2, to, hash)
}

func (n *network) groupAt(x *Node, parties []string) *statedb.Group {
	n.Helper()
	g, err := x.GroupOf(parties, x.Block())
	n.must(err)
	return g
}

// founded returns the group that some parties have until a change moves a group from or to them.
func (n *network) founded(parties []string) *statedb.Group {
	return statedb.Lineage{Parties: wire.PartiesHash(parties), Origin: wire.PartiesHash(parties)}.Describe(n.config.ChainID, parties)
}

func (n *network) nextNonce(x *Node, parties []string) uint64 {
	n.Helper()
	next, err := x.GroupNonce(parties, n.account(3), x.Block())
	n.must(err)
	return next
}

// signFor signs a transaction with the key of account 3, for the chain id of some parties.
func (n *network) signFor(parties []string, nonce uint64, to *common.Address, data []byte) ([]byte, common.Hash) {
	return n.signWith(n.founded(parties).ChainID, nonce, to, data)
}

func (n *network) signWith(id *big.Int, nonce uint64, to *common.Address, data []byte) ([]byte, common.Hash) {
	return n.signAs(user, id, nonce, to, data)
}

func (n *network) signAs(account int, id *big.Int, nonce uint64, to *common.Address, data []byte) ([]byte, common.Hash) {
	tx := types.MustSignNewTx(n.keys[account], types.NewLondonSigner(id), &types.DynamicFeeTx{ChainID: id, Nonce: nonce, To: to, Data: data, Gas: 1e6})
	raw, _ := tx.MarshalBinary()
	return raw, tx.Hash()
}

// relay seals a signed transaction with all checks, and publishes its marker.
func (n *network) relay(x *Node, signed []byte, parties []string) common.Hash {
	n.Helper()
	hash, err := x.deliverNow(n.Context(), &wire.Transaction{From: n.account(0), Nonce: n.nonces[n.account(0)], Signed: signed}, "", parties)
	n.must(err)
	return n.public(0, &wire.MarkerAddress, hash).Hash()
}

// signedCounter creates a counter with the next signed transaction of these parties.
func (n *network) signedCounter(x *Node, parties []string) (common.Address, []byte) {
	n.Helper()
	nonce := n.nextNonce(x, parties)
	raw, _ := n.signWith(n.groupAt(x, parties).ChainID, nonce, nil, counter)
	n.relay(x, raw, parties)
	return crypto.CreateAddress(n.account(3), nonce), raw
}

func adding(party string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Add: []string{party}}
}

func removing(party string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Remove: []string{party}}
}

func replacing(party, successor string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Replace: map[string]string{party: successor}}
}

func withChainID(request wire.ChangeRequest) wire.ChangeRequest {
	keeps := true
	request.KeepChainID = &keeps
	return request
}

func (n *network) propose(x *Node, request wire.ChangeRequest) (common.Address, *changes.Plan) {
	n.Helper()
	plan, err := x.PlanChange(n.Context(), request)
	n.must(err)
	_, address := n.private(x, 0, nil, plan.Data)
	return address, plan
}

func (n *network) changeAt(x *Node, address common.Address) changes.PartyChange {
	n.Helper()
	all, err := x.PartyChanges()
	n.must(err)
	for _, change := range all {
		if change.Address == address {
			return change
		}
	}
	return changes.PartyChange{}
}

// change has a party propose a change and all other voters approve it, and waits until it is done on all of them.
func (n *network) change(nodes map[string]*Node, proposer string, request wire.ChangeRequest) {
	n.Helper()
	address, plan := n.propose(nodes[proposer], request)
	n.approveAll(nodes, proposer, address)
	for _, voter := range plan.Voters {
		n.untilChange(nodes[voter], address, ledger.ChangeDone)
	}
}

// approveAll has all voters approve a proposal that is on its way to a block.
func (n *network) approveAll(nodes map[string]*Node, proposer string, address common.Address) {
	n.Helper()
	all := slices.Collect(maps.Values(nodes))
	// After a restore, a node may first have to withdraw a vote that it could have cast on the lost chain.
	awaitProposal := func(party string) {
		n.until("the proposal has run on "+party, func() bool { return nodes[party].ProposalAt(&address) != nil })
	}
	n.commit(all...)
	awaitProposal(proposer)
	for _, voter := range n.changeAt(nodes[proposer], address).Missing {
		awaitProposal(voter)
		n.vote(nodes[voter], 0, address, statedb.ExtensionVote(true))
	}
	n.commit(all...)
}

func (n *network) untilChange(x *Node, address common.Address, state string) {
	n.Helper()
	n.until("the change is "+state, func() bool { return n.changeAt(x, address).State == state && n.isComplete(x) })
}

func (n *network) has(x *Node, contract common.Address) func() bool {
	return func() bool {
		// The contract comes first: all its payloads have arrived by then, and each can have its block run again.
		_, isPrivate := x.Contract(contract)
		return isPrivate && n.isComplete(x)
	}
}

// ask has a party ask to extend a contract, and returns the extension's address.
func (n *network) ask(x *Node, account int, contract common.Address, party string, recipient int) common.Address {
	n.Helper()
	_, extension := n.private(x, account, nil, wire.ExtensionRequest(contract, party, n.account(recipient)))
	return extension
}

func (n *network) vote(x *Node, account int, extension common.Address, data []byte) common.Hash {
	n.Helper()
	parties, _ := x.Contract(extension)
	tx, _ := n.private(x, account, &extension, data, parties...)
	return tx
}

func (n *network) answer(x *Node, address common.Address, accepts bool) {
	n.Helper()
	if hash, err := x.AnswerNotice(n.Context(), address, accepts); hash == nil || err != nil {
		n.Fatal(hash, err)
	}
	n.untilChange(x, address, map[bool]string{true: ledger.ChangeDone, false: ledger.ChangeDeclined}[accepts])
	n.commit(x)
}

// removedFrom has A and B remove D from a contract while it is denied, and lets D return.
func (c *consortium) removedFrom(contract common.Address, takesChainID bool) (change common.Address) {
	c.Helper()
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	request := removing("D", contract)
	request.KeepChainID = &takesChainID
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", request)
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b, d)
	c.commit(d)
	c.deliver("A", "D")
	c.deliver("B", "D")
	changes, err := d.PartyChanges()
	if err != nil || len(changes) != 1 || !changes[0].IsNotice || changes[0].State != ledger.ChangeOpen {
		c.Fatal(changes, err)
	}
	return changes[0].Address
}

// castVoid has a node's operator approve a vote to void. That counts as the acknowledgement of the results which it changes.
func (n *network) castVoid(x *Node, id common.Hash) (*common.Hash, error) {
	for _, held := range x.Status().Held {
		if held.ID == id && held.HasServed {
			n.memory.forget(n.memory.nameOf(x))
		}
	}
	return x.Void(n.Context(), id, true)
}

func (n *network) void(executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		if _, err := n.castVoid(x, x.Status().Held[0].ID); err != nil {
			n.Fatal(err)
		}
	}
	n.commit(executors...)
}

// stageBox stages a box in two parts.
func (n *network) stageBox(x *Node, contract common.Address, value uint64, parties ...string) {
	n.Helper()
	slot := func(slot, value uint64) map[common.Hash]common.Hash {
		return map[common.Hash]common.Hash{common.BytesToHash(word(slot)): common.BytesToHash(word(value))}
	}
	runtime := box[len(box)-len(boxCode):]
	for _, part := range []changes.ImportPart{
		{Contract: contract, Account: &statedb.ImportAccount{Parties: parties, Code: runtime}, Storage: slot(1, value)},
		{Contract: contract, Storage: slot(value, 5)},
	} {
		if err := x.StageImport([]changes.ImportPart{part}); err != nil {
			n.Fatal(err)
		}
	}
}

// oldestSigned returns the oldest version with signed transactions that a network of some version takes.
func oldestSigned(version int) int {
	if version < wire.Version4 {
		return wire.Version2
	}
	return version
}

package private

import (
	"crypto/sha512"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// finalBesideOldMember returns a box of a final group. C has not upgraded, so all nodes still take payloads without tags.
func finalBesideOldMember(t *testing.T, parties []string) (c *consortium, contract common.Address) {
	c = newConsortium(newNetwork(t, "A", "B", "C", "D"), 0)
	_, contract = c.private(c.nodes["A"], 0, nil, box, parties...)
	c.commit(c.all()...)
	var nodes []*Node
	for _, party := range parties {
		nodes = append(nodes, c.nodes[party])
	}
	for _, party := range parties {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, nodes...)
	}
	c.untilFinal(nodes...)
	return c, contract
}

// untagged publishes a marker without a tag, and returns a function that gives its payload to A.
func (n *network) untagged(sender string, t wire.Transaction) (deliver func()) {
	t.From, t.Nonce, t.Gas = n.account(1), n.nonces[n.account(1)], 1e6
	text, _ := t.Encode()
	hash := sha512.Sum512(text)
	n.public(1, &wire.MarkerAddress, hash[:])
	return func() {
		n.edit("A", func(m *fakeManager) { m.take(hash[:], &tm.Payload{Payload: text, Sender: sender}) })
	}
}

// inventState has a cheat send some parties an invented state for a change without tags.
func (c *consortium) inventState(cheat string, h statedb.Handover, nonces []statedb.AccountNonce, recipients ...string) {
	part, invented := statedb.StatePart{Contract: h.Contracts[0], Nonce: 1, Code: inventedCode, Nonces: nonces}, emptyState()
	invented.AddPart(&part, wire.PartiesHash(h.After()))
	stated := statedb.Statement{Block: h.Block, Digest: (&statedb.Takeover{Handover: h}).DigestOf(invented), Parts: 1}
	if len(nonces) > 0 { // the digest of an extension is that of its contract alone
		contract := statedb.Takeover{Handover: statedb.Handover{Proposal: &wire.Proposal{Contracts: h.Contracts, IsExtension: true}}}
		text, _ := rlp.EncodeToBytes(nonces)
		text, _ = rlp.EncodeToBytes([]common.Hash{contract.DigestOf(invented), crypto.Keccak256Hash(text)})
		stated.Digest = crypto.Keccak256Hash(text)
	}
	for number, content := range []any{stated, []*statedb.StatePart{&part}} {
		text, _ := rlp.EncodeToBytes(content)
		if err := c.managerOf(cheat).SendLabelled(c.Context(), text, cheat, recipients, h.Label(uint64(number))); err != nil {
			c.Fatal("setup: ", err)
		}
	}
}

// handOverUntagged has D give A an invented state for a change without tags.
func (c *consortium) handOverUntagged(h statedb.Handover) {
	c.inventState("D", h, nil, "A")
	c.deliver("D", "A")
}

// claimChainID has D forge a change that gives A and D the chain id of a final group.
func (c *consortium) claimChainID(victims []string) (deliver func()) {
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(victims)}
	return c.forgeOffer(p, wire.Version3)
}

// forgeOffer has D publish the markers of a change without tags, and forge A's approval. A gets nothing until deliver is called.
func (c *consortium) forgeOffer(p *wire.Proposal, version int) (deliver func()) {
	address := c.nextCreation(1)
	propose := c.untagged("D", wire.Transaction{Version: version, Data: p.Encode(), Parties: ad})
	vote := c.untagged("A", wire.Transaction{Version: wire.Version1, To: &address, Data: statedb.ExtensionVote(true), Parties: ad})
	approved := c.commit(c.all()...)
	return func() {
		c.handOverUntagged(statedb.Handover{Proposal: p, Address: address, Block: approved})
		propose()
		vote()
		c.untilRead("A")
		c.commit(c.all()...)
		c.commit(c.all()...)
	}
}

// openWithOldD opens the group of A and D, which has a past, before D has upgraded. If D's node did that and were slow, A would take its
// turn, and add the checkpoint too.
func (c *consortium) openWithOldD() {
	a := c.nodes["A"]
	opening := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: a.Block()}, ad, nil)
	if err := a.NameBlock(c.Context(), opening); err != nil {
		c.Fatal("setup: ", err)
	}
	c.signedBy(opening, ad...)
	c.commit(c.all()...)
}

func (c *consortium) nextCreation(i int) common.Address {
	return crypto.CreateAddress(c.account(i), c.nonces[c.account(i)])
}

// copiedWrite has D claim the chain id of its final group for A and D, and put a signed write behind a marker without a tag there.
// It returns the path of the final group's URL. A gets no payload until deliver is called.
func copiedWrite(t *testing.T) (_ *consortium, path string, signed []byte, hash common.Hash, deliver func()) {
	c, contract := finalBesideOldMember(t, abd)
	group := c.groupAt(c.nodes["A"], abd)
	claim := c.claimChainID(abd)
	signed, hash = c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	repeat := c.untagged("D", wire.Transaction{Version: wire.Version3, Signed: signed, Parties: ad})
	c.commit(c.all()...)
	return c, group.Path(), signed, hash, func() {
		repeat()
		claim()
	}
}

// D is a party, and signs a write for the final group. It has first put the same write behind a marker without a tag, for A and D.
func TestLateClaimOfAChainIDChangesNoSignedReceipt(t *testing.T) {
	t.Parallel()
	c, path, signed, hash, deliver := copiedWrite(t)
	c.relay(c.nodes["D"], signed, abd)
	c.commit(c.all()...)
	served := c.receiptText("A", path, hash)
	deliver()
	c.wantSameSuccess(served, path, hash)
}

// wantSameSuccess checks that A still has the successful receipt that it has served, at the plain URL and at a group's.
func (c *consortium) wantSameSuccess(served, path string, hash common.Hash) {
	c.Helper()
	for _, each := range []string{"/", path} {
		if now := c.receiptText("A", each, hash); now != served || !strings.HasPrefix(now, "0x1 ") {
			c.Errorf("at %s, A has served %q, and now serves %q", each, served, now)
		}
	}
}

// D is no party. After A's next start, the URL of the final group must still be that group's.
func TestOutsiderCannotTakeTheURLOfAFinalGroup(t *testing.T) {
	t.Parallel()
	for _, victims := range [][]string{ab, {"A"}} {
		c, contract := finalBesideOldMember(t, victims)
		group := c.groupAt(c.nodes["A"], victims)
		claim := c.claimChainID(victims)
		signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
		c.relay(c.nodes["A"], signed, victims)
		block := c.commit(c.all()...)
		c.commit(c.all()...)
		ask := func() string { return c.nonceText("A", group.Path(), signed, block) }
		served := ask()
		claim()
		if now := ask(); now != served {
			t.Errorf("%v: A has served the nonce %s for block %d, and now serves %s", victims, served, block, now)
		}
		c.stops["A"]()
		c.startWith("A", c.stores["A"])
		block = c.commit(c.all()...)
		if g, err := c.nodes["A"].GroupWithChainID(t.Context(), group.ChainID.Uint64(), block); err != nil || wire.PartiesHash(g.Parties) != wire.PartiesHash(victims) {
			t.Errorf("after a restart, the URL of %v is for %+v, %v; the nonce was %s and is %s", victims, g, err, served, ask())
		}
	}
}

// Nothing is forged here. A and D add B to their contract under an earlier release, which moves the chain id, and the new group
// becomes final. Before the move, D has put a signed write behind a marker whose payload it has kept back.
func TestLatePayloadOfAFormerGroupChangesNoSignedReceipt(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "D"), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	contract, group := c.nextCreation(0), c.groupAt(a, ad)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	repeat := c.untagged("D", wire.Transaction{Version: wire.Version3, Signed: signed, Parties: ad})
	c.commit(c.all()...)
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": a, "B": b, "D": d}, "A", adding("B", contract))
	for _, party := range abd {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b, d)
	}
	c.untilFinal(a, b, d)
	c.relay(d, signed, abd)
	c.commit(c.all()...)
	served := c.receiptText("A", group.Path(), hash)
	repeat()
	c.untilRead("A")
	c.commit(c.all()...)
	c.commit(c.all()...)
	c.wantSameSuccess(served, group.Path(), hash)
}

func (c *consortium) receiptText(party, path string, hash common.Hash) string {
	answer := OpenPort(c.T, c.nodes[party], c.geth, path)("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, hash))
	return answer.Get("result.status").Str + " " + answer.Get("result.blockNumber").Str + answer.Get("error").Raw
}

func (c *consortium) nonceText(party, path string, signed []byte, block uint64) string {
	var tx types.Transaction
	tx.UnmarshalBinary(signed)
	signer, _ := types.Sender(types.NewLondonSigner(tx.ChainId()), &tx)
	count := OpenPort(c.T, c.nodes[party], c.geth, path)("eth_getTransactionCount", fmt.Sprintf(`["%v","%#x"]`, signer, block))
	return count.Get("result").Str + count.Get("error").Raw
}

// D delivers its claim and its copy of a signed write first, and only then sends the write to the final group.
func TestEarlyCopyGivesAHashNoSecondReceipt(t *testing.T) {
	t.Parallel()
	c, path, signed, hash, deliver := copiedWrite(t)
	deliver()
	first := c.receiptText("A", path, hash)
	c.relay(c.nodes["D"], signed, abd)
	c.commit(c.all()...)
	if now := c.receiptText("A", path, hash); strings.HasPrefix(first, "0x") && now != first {
		t.Errorf("at the final group's URL, A has served %q, and now serves %q; stopped: %v", first, now, c.nodes["A"].Status().Stopped)
	}
}

// D is no party. It publishes its claim before the group of A and B is final, and opens a group with A. It then delivers the claim
// and upgrades, so that this group becomes final too.
func TestForgedGroupThatBecomesFinalTakesNoURL(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	group, claim := c.groupAt(a, ab), c.claimChainID(ab)
	c.upgradeUntilFinal(ab...)
	c.openWithOldD() // A cannot know of the claim yet
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, ab)
	c.commit(c.all()...)
	claim()
	// D's node takes the same forged payloads.
	c.Lock()
	for name, payload := range c.managers["A"].payloads {
		if forged := wire.Decode(payload.Payload); forged != nil && wire.PartiesHash(forged.Parties) == wire.PartiesHash(ad) {
			c.managers["D"].take([]byte(name), payload)
		}
	}
	c.Unlock()
	block := c.commit(c.all()...)
	served := c.nonceText("A", group.Path(), signed, block)
	c.upgradeUntilFinal(ad...)
	c.stops["A"]()
	c.startWith("A", c.stores["A"])
	last := c.commit(c.nodes["A"])
	g, err := c.nodes["A"].GroupWithChainID(t.Context(), group.ChainID.Uint64(), last)
	if now := c.nonceText("A", group.Path(), signed, block); now != served || err != nil || wire.PartiesHash(g.Parties) != wire.PartiesHash(ab) {
		t.Errorf("the URL of %v is now for %+v, %v; the nonce at block %d was %s and is %s", ab, g, err, block, served, now)
	}
}

// D is no party, and has not upgraded. Its forged claim is in the block in which the final group moves its chain id.
func TestClaimInTheBlockOfAMoveChangesNoNonce(t *testing.T) {
	t.Parallel()
	c, contract := finalBesideOldMember(t, ab)
	a := c.nodes["A"]
	c.edit("C", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	group := c.groupAt(a, ab)
	change, plan := c.propose(a, adding("C", contract))
	c.commit(c.all()...)
	for _, voter := range wire.Without(plan.Voters, "A") {
		c.vote(c.nodes[voter], 0, change, statedb.ExtensionVote(true))
	}
	c.mining.Lock()
	c.chain.Commit()
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(ab)}
	address := c.nextCreation(1)
	propose := c.untagged("D", wire.Transaction{Version: wire.Version3, Data: p.Encode(), Parties: ad})
	vote := c.untagged("A", wire.Transaction{Version: wire.Version1, To: &address, Data: statedb.ExtensionVote(true), Parties: ad})
	head, _ := c.chain.Client().BlockNumber(t.Context())
	c.mining.Unlock()
	c.until("the change is done", func() bool { return c.changeAt(a, change).State == ledger.ChangeDone && c.isComplete(a) })
	c.commit(c.all()...)
	after, _ := a.Contract(contract)
	if len(a.Executor.Registry.StepsIn(head+1)) == 0 || c.groupAt(a, after).ChainID.Cmp(group.ChainID) != 0 {
		t.Fatal("setup: the chain id has not moved in block ", head+1)
	}
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, after)
	block := c.commit(c.all()...)
	c.commit(c.all()...)
	served := c.nonceText("A", group.Path(), signed, block)
	c.handOverUntagged(statedb.Handover{Proposal: p, Address: address, Block: head + 1})
	propose()
	vote()
	c.untilRead("A")
	c.commit(c.all()...)
	c.commit(c.all()...)
	if now := c.nonceText("A", group.Path(), signed, block); now != served {
		t.Errorf("A has served the nonce %s for block %d, and now serves %s; stopped: %v", served, block, now, a.Status().Stopped)
	}
}

// A leaves a final group's contracts, whose chain id stays with B. D was never a party, and only then claims that id.
func TestOutsiderCannotTakeTheURLOfALeftGroup(t *testing.T) {
	t.Parallel()
	c, contract := finalBesideOldMember(t, ab)
	a, b := c.nodes["A"], c.nodes["B"]
	group := c.groupAt(a, ab)
	c.change(map[string]*Node{"A": a, "B": b}, "B", removing("A", contract))
	block := c.commit(c.all()...)
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), block); err == nil || c.groupAt(b, []string{"B"}).ChainID.Cmp(group.ChainID) != 0 {
		t.Fatal("setup: the chain id has not gone to B: ", g)
	}
	c.claimChainID(ab)()
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), c.commit(c.all()...)); err == nil {
		t.Errorf("on A, the URL of the final group now leads to %v", g.Parties)
	}
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	if nonce := c.nonceText("A", group.Path(), signed, c.commit(c.all()...)); strings.HasPrefix(nonce, "0x") {
		t.Errorf("the port serves that URL again, with the nonce %s", nonce)
	}
}

// D is no party. It claims the id that A and B get once their present one moves, and copies their next signed write.
func TestClaimOfAForeseenChainIDTakesNeitherURLNorReceipt(t *testing.T) {
	t.Parallel()
	c, moved := finalBesideOldMember(t, ab)
	a := c.nodes["A"]
	_, staying := c.private(a, 0, nil, box, "B")
	c.edit("C", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	foreseen := statedb.GroupLeftBehind(&wire.Proposal{Before: ab}, c.nextCreation(0))
	claim := c.forgeOffer(&wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: foreseen.Origin}, wire.Version3)
	request, keeps := adding("C", moved), true
	request.KeepChainID = &keeps
	c.change(map[string]*Node{"A": a, "B": c.nodes["B"], "C": c.nodes["C"]}, "A", request)
	group := c.groupAt(a, ab)
	if claim(); group.ChainID.Cmp(c.groupAt(a, ad).ChainID) != 0 {
		t.Fatal("setup: D has not foreseen the chain id")
	}
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), a.Block()); err != nil || !slices.Equal(g.Parties, ab) {
		t.Errorf("the URL of A and B leads to %+v, %v", g, err)
	}
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &staying, write(0, 5))
	c.untagged("D", wire.Transaction{Version: wire.Version3, Signed: signed, Parties: ad})()
	c.commit(c.all()...)
	if early := c.receiptText("A", "/", hash); strings.HasPrefix(early, "0x") {
		t.Error("D's copy has given the hash the receipt ", early)
	}
	c.relay(a, signed, ab)
	c.commit(c.all()...)
	c.wantSameSuccess(c.receiptText("A", "/", hash), group.Path(), hash)
}

func TestForgedOfferHidesNoPublicContractOrAccount(t *testing.T) {
	t.Parallel()
	c, _ := finalBesideOldMember(t, ab)
	public, unused := c.nextCreation(2), common.Address{9}
	c.public(2, nil, box)
	c.public(2, &public, nil)
	for _, address := range []common.Address{public, c.account(2), unused} {
		c.forgeOffer(&wire.Proposal{Contracts: []common.Address{address}, Before: []string{"D"}, Add: []string{"A"}}, wire.Version3)()
		if isTaken := c.nodes["A"].IsPrivate(address); isTaken != (address == unused) {
			t.Errorf("whether A has a private contract at %v: %v", address, isTaken)
		}
	}
}

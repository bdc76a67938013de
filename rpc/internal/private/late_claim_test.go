package private

import (
	"crypto/sha512"
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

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
func (c *consortium) untagged(sender string, t wire.Transaction) (deliver func()) {
	t.From, t.Nonce, t.Gas = c.account(1), c.nonces[c.account(1)], 1e6
	text, _ := t.Encode()
	hash := sha512.Sum512(text)
	c.public(1, &wire.MarkerAddress, hash[:])
	return func() {
		c.edit("A", func(m *fakeManager) { m.take(hash[:], &tm.Payload{Payload: text, Sender: sender}) })
	}
}

// handOverUntagged has D give A an invented state for a change without tags.
func (c *consortium) handOverUntagged(h statedb.Handover) {
	part, invented := statedb.StatePart{Contract: h.Contracts[0], Nonce: 1, Code: []byte{0}}, statedb.NewState(nil, 0)
	invented.AddPart(&part, wire.PartiesHash(ad))
	stated := statedb.Statement{Block: h.Block, Digest: (&statedb.Takeover{Handover: h}).DigestOf(invented), Parts: 1}
	for number, content := range []any{stated, []*statedb.StatePart{&part}} {
		text, _ := rlp.EncodeToBytes(content)
		if err := c.nodes["D"].Manager.SendLabelled(c.Context(), text, "D", []string{"A"}, h.Label(uint64(number))); err != nil {
			c.Fatal("setup: ", err)
		}
	}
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

func (c *consortium) nextCreation(i int) common.Address {
	return crypto.CreateAddress(c.account(i), c.nonces[c.account(i)])
}

// D is a party, and signs a write for the final group. It has first put the same write behind a marker without a tag, for A and D.
func TestLateClaimOfAChainIDChangesNoSignedReceipt(t *testing.T) {
	t.Parallel()
	c, contract := finalBesideOldMember(t, abd)
	a, group := c.nodes["A"], c.groupAt(c.nodes["A"], abd)
	claim := c.claimChainID(abd)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	repeat := c.untagged("D", wire.Transaction{Version: wire.Version3, Signed: signed, Parties: ad})
	c.commit(c.all()...)
	c.relay(c.nodes["D"], signed, abd)
	c.commit(c.all()...)
	ports := map[string]Port{}
	for _, path := range []string{"/", group.Path()} {
		ports[path] = OpenPort(t, a, c.geth, path)
	}
	ask := func(port Port) string {
		answer := port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, hash))
		return answer.Get("result.status").Str + " in block " + answer.Get("result.blockNumber").Str + answer.Get("error").Raw
	}
	served := map[string]string{}
	for path, port := range ports {
		if served[path] = ask(port); served[path][:3] != "0x1" {
			t.Fatal("setup: ", path, served[path])
		}
	}
	repeat()
	claim()
	for path, port := range ports {
		if now := ask(port); now != served[path] {
			t.Errorf("at %s, A has served %q, and now serves %q; B serves %q; stopped: %v", path, served[path], now,
				ask(OpenPort(t, c.nodes["B"], c.geth, path)), a.Status().Stopped)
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
		var tx types.Transaction
		tx.UnmarshalBinary(signed)
		signer, _ := types.Sender(types.NewLondonSigner(group.ChainID), &tx)
		ask := func() string {
			port := OpenPort(t, c.nodes["A"], c.geth, group.Path())
			count := port("eth_getTransactionCount", fmt.Sprintf(`["%v","%#x"]`, signer, block))
			return count.Get("result").Str + count.Get("error").Raw
		}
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
	ask := func(x *Node) string {
		answer := OpenPort(t, x, c.geth, group.Path())("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, hash))
		return answer.Get("result.status").Str + " in block " + answer.Get("result.blockNumber").Str + answer.Get("error").Raw
	}
	served := ask(a)
	if served[:3] != "0x1" {
		t.Fatal("setup: ", served)
	}
	repeat()
	c.untilRead("A")
	c.commit(c.all()...)
	c.commit(c.all()...)
	if now := ask(a); now != served {
		t.Errorf("A has served %q, and now serves %q; B serves %q; stopped: %v", served, now, ask(b), a.Status().Stopped)
	}
}

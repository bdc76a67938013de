package private

import (
	"crypto/sha512"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// leftFinalBox returns a box of the final group of A and B, which has the value 5, and which A has left since. D has not upgraded,
// so all nodes still take payloads without tags.
func leftFinalBox(t *testing.T) (c *consortium, contract common.Address) {
	c = newConsortium(newNetwork(t, abd...), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract = c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b)
	}
	c.untilFinal(a, b)
	c.private(a, 0, &contract, write(0, 5), "B")
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": a, "B": b}, "B", removing("A", contract))
	c.wantContract(a, contract, changes.ContractLeft, "B")
	c.commit(c.all()...)
	return c, contract
}

// wantLeftStateLasts checks that A serves the same value for the latest block after a late delivery.
func (c *consortium) wantLeftStateLasts(contract common.Address, deliver func()) {
	c.Helper()
	a, block := c.nodes["A"], c.commit(c.all()...)
	served, err := a.servedStorage(contract, common.Hash{}, block)
	if err != nil || served != (common.Hash{31: 5}) {
		c.Fatal("setup: ", served, err)
	}
	deliver()
	c.untilRead("A")
	c.commit(a)
	c.commit(a)
	if now, err := a.servedStorage(contract, common.Hash{}, block); err != nil || now != served {
		status := a.Status()
		c.Errorf("A has served %v for block %d, and now serves %v, %v; incidents: %+v; stopped: %v", served.Big(), block, now.Big(), err,
			status.Incidents, status.Stopped)
	}
}

// B gives A a write without a tag whose only party is B.
func TestRemainingPartyCannotChangeALeftContract(t *testing.T) {
	t.Parallel()
	c, contract := leftFinalBox(t)
	account := c.account(1)
	text, _ := (&wire.Transaction{
		Version: wire.Version2, From: account, Nonce: c.nonces[account], To: &contract, Data: write(0, 80), Gas: 1e6, Parties: []string{"B"},
	}).Encode()
	hash := sha512.Sum512(text)
	c.public(1, &wire.MarkerAddress, hash[:])
	c.wantLeftStateLasts(contract, func() {
		c.edit("A", func(m *fakeManager) { m.take(hash[:], &tm.Payload{Payload: text, Sender: "B"}) })
	})
}

// D was never a party. It offers A a contract at that address, and forges A's approval as in plantedChild.
func TestOutsiderCannotReplaceALeftContract(t *testing.T) {
	t.Parallel()
	c, contract := leftFinalBox(t)
	d, account := c.nodes["D"], c.account(1)
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"D"}, Add: []string{"A"}}
	var address common.Address
	c.withholding("D", ab, func() {
		_, address = c.force(d, 1, wire.Transaction{Version: wire.Version2, Data: p.Encode(), Parties: ad})
	})
	vote, _ := (&wire.Transaction{
		Version: wire.Version1, From: account, Nonce: c.nonces[account], To: &address, Data: statedb.ExtensionVote(true), Gas: 1e6, Parties: ad,
	}).Encode()
	voteHash := sha512.Sum512(vote)
	c.public(1, &wire.MarkerAddress, voteHash[:])
	approved := c.commit(c.all()...)
	c.wantLeftStateLasts(contract, func() {
		h := statedb.Handover{Proposal: p, Address: address}
		part, invented := statedb.StatePart{Contract: contract, Nonce: 1, Code: []byte{0}}, statedb.NewState(nil, 0)
		invented.AddPart(&part, wire.PartiesHash(ad))
		stated := statedb.Statement{Block: approved, Digest: (&statedb.Takeover{Handover: h}).DigestOf(invented), Parts: 1}
		for number, content := range []any{stated, []*statedb.StatePart{&part}} {
			text, _ := rlp.EncodeToBytes(content)
			if err := d.Manager.SendLabelled(t.Context(), text, "D", []string{"A"}, h.Label(uint64(number))); err != nil {
				t.Fatal("setup: ", err)
			}
		}
		c.deliver("D", "A")
		c.edit("A", func(m *fakeManager) { m.take(voteHash[:], &tm.Payload{Payload: vote, Sender: "A"}) })
	})
}

package private

import (
	"cmp"
	"crypto/rand"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// What a member with changed software can send. The nodes of the tests run unchanged, so these helpers act in the cheat's name.

// publishTagged publishes the marker of a payload's hash, with the tag of a secret.
func (n *network) publishTagged(secret wire.TagKey, account int, hash []byte) common.Hash {
	from := n.account(account)
	return n.public(account, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, from, n.nonces[from]))).Hash()
}

// sendTagged has a node send a transaction of today's format without the checks of an honest sender.
func (n *network) sendTagged(x *Node, secret wire.TagKey, account int, t wire.Transaction) common.Hash {
	n.Helper()
	t.Version, t.From, t.Gas, t.Seen = wire.Version4, n.account(account), 5_000_000, cmp.Or(t.Seen, x.Block())
	text, _ := t.Encode()
	own := x.Manager.LastIdentity().Keys[0]
	hash, err := x.Manager.Send(n.Context(), text, own, wire.Without(t.Parties, own), true)
	n.must(err)
	return n.publishTagged(secret, account, hash)
}

// forgePayload publishes a marker without a tag, for a payload in any member's name. No node has the payload until reveal is called.
func (n *network) forgePayload(sender string, t wire.Transaction) (marker common.Hash, reveal func(recipients []string)) {
	t.From, t.Nonce, t.Gas = n.account(1), n.nonces[n.account(1)], 1e6
	text, _ := t.Encode()
	hash := sha512.Sum512(text)
	return n.public(1, &wire.MarkerAddress, hash[:]).Hash(), func(recipients []string) {
		for _, party := range recipients {
			n.edit(party, func(m *fakeManager) { m.take(hash[:], &tm.Payload{Payload: text, Sender: sender}) })
		}
	}
}

// recordOf returns the record of a motion with some signatures.
func recordOf(m *wire.Motion, signers ...string) []byte {
	secret := crypto.Keccak256(m.Decision.Encode())
	data, _ := json.Marshal(tm.Record{Content: m.Decision.Encode(), Parties: m.Parties, Signers: signers, Secret: secret})
	return data
}

// askForSignature asks a node in D's name, and returns its refusal.
func (c *consortium) askForSignature(party string, m *wire.Motion) error {
	request := changes.ConsentMessage{ID: rand.Text(), Content: m.Decision.Encode(), Parties: m.Parties}
	if d := c.nodes["D"]; d != nil { // it would take the answer from its manager
		_, err := d.Ask(c.Context(), party, request)
		return err
	}
	body, _ := json.Marshal(request)
	c.edit(party, func(to *fakeManager) { to.messages = append(to.messages, tm.Message{From: "D", Body: body}) })
	var answer changes.ConsentMessage
	c.until(party+" has answered", func() bool {
		c.Lock()
		defer c.Unlock()
		return slices.ContainsFunc(c.managers["D"].messages, func(each tm.Message) bool {
			answer = changes.ConsentMessage{}
			return json.Unmarshal(each.Body, &answer) == nil && answer.ID == request.ID
		})
	})
	if answer.Signatures[party] == nil {
		return errors.New(party + " refuses: " + answer.Refusal)
	}
	return nil
}

// attach has D give some parties an attachment, and returns its name.
func (c *consortium) attach(parties []string, content []byte) []byte {
	name, err := statedb.Attach(c.Context(), c.managerOf("D"), parties, content)
	c.must(err)
	return name
}

// changeMotion returns the motion that carries out a proposal.
func (c *consortium) changeMotion(p *wire.Proposal, address common.Address, block uint64) *wire.Motion {
	d := wire.Decision{Kind: wire.ApplyVote, Block: block, Proposal: address, Change: p.ID(address), Attachment: c.attach(p.Parties(), p.Encode())}
	m := c.anyNode().NewMotion(d, p.Parties(), p.Absent())
	m.SetFlag(wire.FlagBefore, p.Before)
	m.SetFlag(wire.FlagAfter, p.After())
	return m
}

// falseNotice returns a motion by which D has removed all other parties as absent. It needs none of their signatures.
func (c *consortium) falseNotice(p *wire.Proposal, address common.Address) *wire.Motion {
	p.IsTagged = true
	for _, party := range wire.Without(p.Before, "D") {
		p.Leave = append(p.Leave, wire.Departure{Party: party, Absent: true})
	}
	return c.changeMotion(wire.DecodeProposal(p.Encode(), nil), address, c.head())
}

// checkpointMotion returns a checkpoint with the state that a node has for some parties.
func (c *consortium) checkpointMotion(x *Node, parties []string) *wire.Motion {
	state, done := x.LatestState()
	defer done()
	s, err := x.SnapshotOfGroup(parties, state.Block)
	c.must(err)
	m := x.NewMotion(wire.Decision{Kind: wire.Checkpoint, Block: state.Block, Digest: s.Digest()}, parties, nil)
	c.must(s.AttachTo(c.Context(), c.managerOf("D"), m, s.Staying(parties), state))
	return m
}

// inventedHandoverOf returns the handover of a contract that has only some code. It names that part of the state some times.
func (c *consortium) inventedHandoverOf(h *statedb.Handover, d wire.Decision, parties []string, code []byte, times int) *wire.Motion {
	attach := func(content any) []byte {
		text, _ := rlp.EncodeToBytes(content)
		return c.attach(parties, text)
	}
	part, state := statedb.StatePart{Contract: h.Contracts[0], Nonce: 1, Code: code}, emptyState()
	state.AddPart(&part, wire.PartiesHash(h.After()))
	s := statedb.Snapshot{State: (&statedb.Takeover{Handover: *h}).DigestOf(state)}
	s.Parts = slices.Repeat([][]byte{attach([]statedb.StatePart{part})}, times)
	d.Digest, d.Attachment = s.Digest(), attach(s)
	return c.anyNode().NewMotion(d, parties, nil)
}

// trueHandover returns the handover of the state that a witness has in the block of the change. If times is above 1, the contract
// must have only code, and that part is repeated.
func (c *consortium) trueHandover(x *Node, h *statedb.Handover, d wire.Decision, parties []string, times int) *wire.Motion {
	decided, _ := x.Ledger.Registry.Change(d.Change)
	if h.Block = decided.At.Block(); times > 1 {
		code, _ := x.Code(h.Contracts[0], h.Block)
		return c.inventedHandoverOf(h, d, parties, code, times)
	}
	state, done, err := x.At(h.Block)
	c.must(err)
	defer done()
	digest, _, err := h.Digest(state)
	c.must(err)
	s := &statedb.Snapshot{State: digest}
	d.Digest = s.Digest()
	m := x.NewMotion(d, parties, nil)
	c.must(s.AttachTo(c.Context(), c.managerOf("D"), m, h, state))
	return m
}

// damagePayloadOf changes the payload of a marker in a party's store, as a fault might, and has its node run all blocks again. The
// node's digests reach nobody, so that only its guard can notice the difference.
func (c *consortium) damagePayloadOf(party string, marker *types.Transaction, damage func(*wire.Transaction)) *Node {
	c.stops[party]()
	c.edit(party, func(m *fakeManager) {
		maps.Copy(c.everHad[party], m.payloads)
		intact := m.find(marker.Data())
		damaged, t := *intact, wire.Decode(intact.Payload)
		damage(t)
		damaged.Payload, _ = t.Encode()
		for name, payload := range m.payloads {
			if payload == intact {
				m.payloads[name], m.isCutOff = &damaged, true
			}
		}
	})
	x := c.rebuild(party)
	c.commit(x)
	return x
}

// sendUnchecked is sendTagged with the node's present secret and the account 1.
func (n *network) sendUnchecked(x *Node, t wire.Transaction) common.Hash {
	n.Helper()
	return n.sendTagged(x, x.Ledger.Registry.Standing(wire.PartiesHash(t.Parties)).Key, 1, t)
}

// sendWithholding is sendUnchecked for a payload that some parties may not get.
func (c *consortium) sendWithholding(sender string, t wire.Transaction, withheld ...string) (marker common.Hash) {
	c.withholding(sender, withheld, func() { marker = c.sendUnchecked(c.nodes[sender], t) })
	return marker
}

// withheldWrite has D write to a contract, and keep the payload to itself.
func (c *consortium) withheldWrite(contract common.Address) (marker common.Hash) {
	parties, _ := c.nodes["D"].Contract(contract)
	c.withholding("D", honestParties, func() { marker = c.set(c.nodes["D"], 0, contract, 0, 80, parties...) })
	return marker
}

// holdByMarker has D send a tagged marker without a payload.
func (c *consortium) holdByMarker(parties []string) common.Hash {
	return c.publishTagged(c.nodes["D"].Ledger.Registry.Standing(wire.PartiesHash(parties)).Key, 1, make([]byte, tm.HashBytes))
}

// signedBy publishes a record with some signatures.
func (n *network) signedBy(m *wire.Motion, signers ...string) {
	n.Helper()
	_, err := n.publishRecord(recordOf(m, signers...))
	n.must(err)
}

// rewrapped returns a record that D has read as a party, with its own signature added and some others left out. It forges none.
func (n *network) rewrapped(data []byte, added []string, dropped ...string) []byte {
	var record tm.Record
	if err := json.Unmarshal(data, &record); err != nil {
		n.Fatal("the scene is wrong:", err)
	}
	record.Signers = wire.Without(wire.Union(record.Signers, added), dropped...)
	text, _ := json.Marshal(record)
	return text
}

// removal returns a change that says that some parties are absent and leave. It needs none of their signatures.
func removal(x *Node, parties, absent, after []string, attachment []byte) *wire.Motion {
	id := crypto.Keccak256Hash(attachment)
	m := x.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: x.Block(), Proposal: common.Address(id[:]), Change: id, Attachment: attachment}, parties, absent)
	m.SetFlag(wire.FlagBefore, parties)
	m.SetFlag(wire.FlagAfter, after)
	return m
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
	var parts any = []*statedb.StatePart{&part}
	if h.IsExtension {
		parts = &part
	}
	for number, content := range []any{stated, parts} {
		text, _ := rlp.EncodeToBytes(content)
		if err := c.managerOf(cheat).SendLabelled(c.Context(), text, cheat, recipients, h.Label(uint64(number))); err != nil {
			c.Fatal("setup: ", err)
		}
	}
}

// damageWrite changes the data of a transaction in a node's store, and has the node run its blocks again.
func (c *consortium) damageWrite(party string, tx common.Hash, data []byte) *Node {
	c.publicReceipt(tx)
	marker, _, err := c.chain.Client().TransactionByHash(c.Context(), tx)
	c.must(err)
	return c.damagePayloadOf(party, marker, func(t *wire.Transaction) { t.Data = data })
}

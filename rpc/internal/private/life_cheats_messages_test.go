package private

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A cheat sends every kind of message that the protocol has. It begins with a plausible one, and replaces some of its fields with
// values that are in use or malformed. The fields come from the message's type, so a new field gets its cases by itself.
//
// The cheat knows all addresses and all transactions that are about to be sent, but only its own groups' secrets.
type cheat struct {
	*life
	party       string
	isPlausible bool // a record has several parts, so it would hardly ever be right in all of them by chance
}

// madeUp is a key of no member. Every cheat can sign with it.
const madeUp = "Z"

func (c cheat) node() *Node { return c.nodes[c.party] }

func (c cheat) act() {
	c.isPlausible = c.IntN(4) == 0
	tricks := []func(){
		c.sendRecord, c.sendRecord, c.sendRecord, c.sendRecord, c.sendPayload, c.sendPayload, c.sendPayload, c.sendPayload,
		c.withholdWrite, c.repeatTransaction, c.publishKeptRecord, c.sendDigest, c.sendStatement, c.deliverLate,
	}
	if c.hasOldMember {
		tricks = append(tricks, c.forgeChange, c.forgeChange, c.forgeWrite, c.copySigned, c.copySigned, c.deliverForged, c.deliverForged)
	}
	oneOf(c.consortium, tricks)()
}

// vary replaces up to two fields of the message that a pointer points to.
func (c cheat) vary(message any) {
	if c.isPlausible {
		return
	}
	for range oneOf(c.consortium, []int{0, 0, 1, 1, 2}) {
		c.drawOneField(reflect.ValueOf(message).Elem())
	}
}

func (c cheat) drawOneField(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Struct:
		fields := slices.DeleteFunc(reflect.VisibleFields(v.Type()), func(f reflect.StructField) bool { return f.Anonymous || !f.IsExported() })
		c.drawOneField(v.FieldByIndex(oneOf(c.consortium, fields).Index))
	case v.Kind() == reflect.Slice && v.Len() > 0 && v.Type().Elem().Kind() == reflect.Struct && c.IntN(2) == 0:
		c.drawOneField(v.Index(c.IntN(v.Len())))
	default:
		c.draw(v)
	}
}

func (c cheat) draw(v reflect.Value) {
	head := c.node().Block()
	switch target := v.Addr().Interface().(type) {
	case *common.Address:
		*target = c.anyAddress()
	case *common.Hash:
		*target = oneOf(c.consortium, append(c.hashes, common.Hash{}, wire.PartiesHash(c.anyParties())))
	case *wire.Position:
		*target = wire.PositionOf(c.Uint64N(head+1), oneOf(c.consortium, []int{0, 1, wire.FirstChangeStep, wire.LastStep}))
	case *[]string:
		*target = c.malformed(c.anyParties())
	case *string:
		*target = oneOf(c.consortium, append(c.malformed(c.anyParties()), ""))
	default:
		c.drawByKind(v, head)
	}
}

func (c cheat) drawByKind(v reflect.Value, head uint64) {
	number := oneOf(c.consortium, []uint64{0, 1, 2, c.Uint64N(12), head - 1, head, head + 1, c.Uint64N(head + 1), math.MaxUint64})
	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.CanUint():
		v.SetUint(number)
	case v.CanInt():
		v.SetInt(int64(number % 7))
	case kind == reflect.Pointer && !v.IsNil() && c.IntN(2) == 0:
		v.SetZero()
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		c.draw(v.Elem())
	case kind == reflect.Struct:
		c.drawOneField(v)
	case kind == reflect.Array, kind == reflect.Slice && v.Len() > 0 && v.Len() < 10 && c.IntN(2) == 0:
		c.draw(v.Index(c.IntN(v.Len())))
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		v.SetBytes(c.anyBytes())
	case kind == reflect.Slice:
		length := c.IntN(3)
		v.Set(reflect.MakeSlice(v.Type(), length, length))
		for i := range length {
			c.draw(v.Index(i))
		}
	default:
		c.Fatalf("the cheat has no values of type %v", v.Type())
	}
}

// anyAddress returns the address of a private or public contract, present or future, or of an account.
func (c cheat) anyAddress() common.Address {
	future := crypto.CreateAddress(c.account(0), c.nonces[c.account(0)]+c.Uint64N(5))
	return oneOf(c.consortium, []common.Address{
		oneOf(c.consortium, c.contracts), c.publicBox, c.publicBox, future, c.account(c.IntN(3)), {},
	})
}

// anyBytes returns a name that is in use, or soon will be, in one of the lengths that names have.
func (c cheat) anyBytes() []byte {
	name := oneOf(c.consortium, [][]byte{ledger.AnnouncedName(c.nextStored.Hash()), oneOf(c.consortium, c.names), c.random(4)})
	length := oneOf(c.consortium, []int{statedb.AttachmentNameBytes, statedb.AttachmentNameBytes, statedb.AttachmentNameBytes, tm.HashBytes, 3, 0})
	return common.RightPadBytes(slices.Clone(name), length)[:length]
}

func (c cheat) random(length int) []byte {
	text := make([]byte, length)
	rand.NewChaCha8(common.BytesToHash(wire.Number(c.Uint64()))).Read(text)
	return text
}

// anyParties returns a set of parties that has the cheat, or that a contract has.
func (c cheat) anyParties() []string {
	if c.IntN(3) > 0 {
		return oneOf(c.consortium, c.groups)
	}
	return wire.Union(c.someOf(append(slices.Clone(honestParties), madeUp)), []string{c.party})
}

func (c cheat) someOf(parties []string) []string {
	return slices.DeleteFunc(slices.Clone(parties), func(string) bool { return c.IntN(2) == 0 })
}

// malformed returns a list of parties unchanged, out of order, with a repeated key, or with two keys joined into one.
func (c cheat) malformed(parties []string) []string {
	if len(parties) < 2 {
		return parties
	}
	joined := func(separator string) []string {
		return append([]string{strings.Join(parties[:2], separator)}, parties[2:]...)
	}
	return oneOf(c.consortium, [][]string{
		parties, append(slices.Clone(parties[1:]), parties[0]), append(slices.Clone(parties), parties[0]), joined("\n"), joined("\n"), joined(" "),
	})
}

// ownContract returns a contract that had the cheat as a party at first, and its present parties. A cheat's own vote can void
// all creations on its node, and it then takes the last contract, which had all cheats as parties.
func (c cheat) ownContract() (common.Address, []string) {
	for slices.ContainsFunc(c.contracts, c.node().IsPrivate) {
		contract := oneOf(c.consortium, c.contracts)
		if parties, isPrivate := c.node().Contract(contract); isPrivate {
			return contract, parties
		}
	}
	return c.contracts[len(c.groups)-1], c.groups[len(c.groups)-1]
}

// store gives a payload to all honest parties, to some, or to none, whichever parties it names. It returns the payload's hash.
func (c cheat) store(content any) []byte {
	text, _ := json.Marshal(content)
	recipients := oneOf(c.consortium, [][]string{honestParties, honestParties, c.someOf(honestParties), nil})
	if c.isExpelled {
		recipients = nil
	}
	hash, err := c.node().Manager.Send(c.Context(), text, c.party, recipients, true)
	c.must(err)
	c.names = append(c.names, hash)
	return hash
}

func (c cheat) attachment(parties []string, content []byte) []byte {
	part := statedb.AttachmentPart{Version: wire.Version4, Parties: parties, Content: content}
	c.vary(&part)
	return c.store(part)[:statedb.AttachmentNameBytes]
}

// anyProposal returns a change of a contract's parties, or the offer of a contract that the cheat claims to have.
func (c cheat) anyProposal() *wire.Proposal {
	contract, parties := c.ownContract()
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: parties, Proposer: c.party, IsTagged: c.IntN(8) > 0}
	if c.IntN(4) == 0 {
		p.Contracts[0], p.Before = c.anyAddress(), []string{c.party}
	}
	areAbsent := c.IntN(3) > 0
	for _, party := range wire.Without(p.Before, c.party) {
		if areAbsent || c.IntN(3) == 0 {
			p.Leave = append(p.Leave, wire.Departure{Party: party, Absent: areAbsent})
		}
	}
	if len(p.Leave) == 0 {
		p.Add = c.someOf(wire.Without(honestParties, p.Before...))
	}
	if c.IntN(3) == 0 {
		p.Group = wire.PartiesHash(p.Before)
	}
	c.vary(p)
	p.IsExtension = p.IsExtension && len(p.Contracts) > 0 && len(p.Add) > 0 // it has no encoding otherwise
	return p
}

// anyMotion returns a decision of any kind, with the parties and attachments that such a decision has.
func (c cheat) anyMotion() *wire.Motion {
	x, parties := c.node(), c.anyParties()
	d := wire.Decision{Kind: uint8(1 + c.IntN(wire.LastKind)), Block: x.Block(), Change: oneOf(c.consortium, c.hashes)}
	if c.IntN(2) == 0 {
		d.Kind = wire.ApplyVote // it has the most fields
	}
	switch d.Kind {
	case wire.OpenNew, wire.OpenAgain:
		d.Number = uint64(x.Ledger.Registry.Standing(wire.PartiesHash(parties)).Secrets)
		return x.NewMotion(d, parties, nil)
	case wire.ApplyVote:
		p := c.anyProposal()
		d.Proposal, d.Attachment = c.anyAddress(), c.attachment(p.Parties(), p.Encode())
		p.CodeHash = crypto.Keccak256Hash(p.Encode())
		d.Change = p.ID(d.Proposal)
		c.hashes = append(c.hashes, d.Change)
		m := x.NewMotion(d, p.Parties(), p.Absent())
		m.SetFlag(wire.FlagBefore, p.Before)
		m.SetFlag(wire.FlagAfter, p.After())
		return m
	case wire.Checkpoint, wire.HandedOver:
		return c.snapshotMotion(d, parties)
	case wire.VoidVote:
		d.Number, d.Span, d.Change = x.Block()<<8, wire.Span{First: wire.PositionOf(c.Uint64N(x.Block()), 0), Last: wire.PositionOf(x.Block(), 0)}, common.Hash{}
	}
	return x.NewMotion(d, parties, c.someOf(wire.Without(parties, c.party)))
}

// snapshotMotion returns a motion with an invented state, if possible for a change that waits for its state.
func (c cheat) snapshotMotion(d wire.Decision, parties []string) *wire.Motion {
	x, h := c.node(), &statedb.Handover{Proposal: c.anyProposal()}
	known, _ := x.PartyChanges()
	for _, change := range known {
		if p := x.ProposalAt(&change.Address); change.State == ledger.ChangeApproved && p != nil {
			h.Proposal, d.Change, parties = p, p.ID(change.Address), wire.Union(p.After(), (&statedb.Handover{Proposal: p}).Witnesses())
		}
	}
	state, parts := emptyState(), []statedb.StatePart{}
	for _, contract := range h.Contracts {
		parts = append(parts, statedb.StatePart{Contract: contract, Nonce: 1, Code: []byte{0}})
		state.AddPart(&parts[len(parts)-1], wire.PartiesHash(h.After()))
	}
	encoded := func(content any) []byte {
		c.vary(content)
		text, _ := rlp.EncodeToBytes(content)
		return c.attachment(parties, text)
	}
	s := &statedb.Snapshot{State: (&statedb.Takeover{Handover: *h}).DigestOf(state), Parts: [][]byte{encoded(&parts)}}
	d.Attachment, d.Digest = encoded(s), s.Digest()
	return x.NewMotion(d, parties, nil)
}

// sendRecord has a decision signed by all who are willing, and publishes it or keeps it for later.
func (c cheat) sendRecord() {
	m := c.anyMotion()
	c.node().NameBlock(c.Context(), m) // a wrong block has no anchor
	c.vary(m)
	signers := wire.Without(m.Parties, honestParties...)
	if m.Decision.Kind == wire.Checkpoint && len(signers) == len(m.Parties) {
		return // no honest node can read it, and a false one would stop the cheat's own node, which the life waits for
	}
	for _, voter := range wire.Without(m.Parties, signers...) {
		request := changes.ConsentMessage{ID: strconv.Itoa(c.Int()), Content: m.Decision.Encode(), Parties: m.Parties}
		patience, cancel := context.WithTimeout(c.Context(), time.Second) // a node that lacks the block does not answer
		if signatures, _ := c.node().Ask(patience, voter, request); signatures != nil {
			signers = append(signers, voter)
		}
		cancel()
	}
	data, _ := json.Marshal(tm.Record{Content: m.Decision.Encode(), Parties: m.Parties, Signers: wire.Union(signers), Secret: c.random(8)})
	if c.records = append(c.records, data); c.IntN(5) > 0 {
		c.publishRecord(data)
	}
}

func (c cheat) publishKeptRecord() {
	if len(c.records) > 0 {
		c.publishRecord(oneOf(c.consortium, c.records))
	}
}

// repeatTransaction sends the data of a marker or a record again, also from a chain that was lost. A party can add its own signature
// to a record, and leave out others.
func (c cheat) repeatTransaction() {
	if len(c.published) == 0 {
		return
	}
	account, data := c.IntN(2), oneOf(c.consortium, c.published).Data()
	if record := new(tm.Record); json.Unmarshal(data, record) == nil && slices.Contains(record.Parties, c.party) && c.IntN(3) > 0 {
		data = c.rewrapped(data, []string{c.party}, oneOf(c.consortium, append(record.Parties, "nobody")))
	}
	c.public(account, &wire.MarkerAddress, data)
}

// sendPayload sends a write, a proposal or a vote, with a tagged marker, an untagged one, or an announcement.
func (c cheat) sendPayload() {
	contract, parties := c.ownContract()
	from, nonce := c.account(1), c.nonces[c.account(1)]
	t := &wire.Transaction{Version: wire.Version4, From: from, Nonce: nonce, Gas: 1e6, Parties: parties, Seen: c.node().Block()}
	switch known, _ := c.node().PartyChanges(); c.IntN(5) {
	case 0:
		p := c.anyProposal()
		t.Data, t.Parties = p.Encode(), p.Audience()
	case 1:
		if len(known) > 0 {
			t.To, t.Data = &oneOf(c.consortium, []*changes.PartyChange{&known[0], &known[len(known)-1]}).Address, statedb.ExtensionVote(c.IntN(3) > 0)
			t.Parties, _ = c.node().Contract(*t.To)
		}
	case 2:
		t.Data = box
	default:
		t.Data = summing(oneOf(c.consortium, c.contracts), contract, c.Uint64N(100))
	}
	g := c.node().Ledger.Registry.Standing(wire.PartiesHash(t.Parties))
	if !g.WasOpened() || c.IntN(3) == 0 {
		t.Version, t.Parties = 1+c.IntN(wire.Version3), oneOf(c.consortium, [][]string{t.Parties, c.anyParties(), c.malformed(t.Parties)})
	}
	var payload wire.PayloadV4
	text, _ := t.Encode()
	json.Unmarshal(text, &payload)
	c.vary(&payload)
	data := c.store(payload)
	switch {
	case t.Version < wire.Version4:
	case c.IntN(6) == 0:
		stored := c.sign(1, &contract, c.random(tm.HashBytes))
		data = slices.Concat(ledger.AnnouncedName(stored.Hash()), data)
		c.publishRecord(g.Key.Tagged(data, wire.AnnouncementInput(data)))
		c.publish(stored)
		return
	default:
		data = g.Key.Tagged(data, wire.MarkerInput(data, from, nonce))
	}
	c.public(1, &wire.MarkerAddress, data)
}

// withholdWrite sends a correct transaction whose payload only the cheat has, and then one that all get.
func (c cheat) withholdWrite() {
	contract, parties := c.ownContract()
	if g := c.node().Ledger.Registry.Standing(wire.PartiesHash(parties)); g.WasOpened() {
		for _, recipients := range [][]string{nil, wire.Without(parties, c.party)} {
			t := &wire.Transaction{Version: wire.Version4, From: c.account(1), Gas: 1e6, Parties: parties, To: &contract, Data: write(0, c.Uint64N(1000))}
			text, _ := t.Encode()
			if c.isExpelled {
				recipients = nil
			}
			hash, _ := c.node().Manager.Send(c.Context(), text, c.party, recipients, true)
			c.public(1, &wire.MarkerAddress, g.Key.Tagged(hash, wire.MarkerInput(hash, t.From, c.nonces[t.From])))
		}
	}
}

func (c cheat) sendDigest() {
	digest := tm.Digest{Contract: oneOf(c.consortium, c.contracts), Block: c.node().Block()}
	c.vary(&digest)
	if digest.Parties = c.someOf(honestParties); !c.isExpelled {
		c.node().Manager.SendDigests(c.Context(), digest)
	}
}

func (c cheat) sendStatement() {
	stated := statedb.Statement{Block: c.node().Block(), Digest: oneOf(c.consortium, c.hashes)}
	c.vary(&stated)
	if text, _ := rlp.EncodeToBytes(stated); !c.isExpelled {
		c.node().Manager.SendLabelled(c.Context(), text, c.party, honestParties, (&statedb.Handover{Address: c.anyAddress()}).Label(0))
	}
}

// deliverLate gives a party all the cheat's own payloads, also those that are not for that party.
func (c cheat) deliverLate() { c.deliverLateTo(oneOf(c.consortium, honestParties)) }

func (c cheat) deliverLateTo(party string) {
	own := c.managers[c.party]
	c.edit(party, func(m *fakeManager) {
		for _, hash := range slices.Sorted(maps.Keys(own.payloads)) {
			if payload := own.payloads[hash]; payload.Sender == c.party && m.payloads[hash] == nil && !c.isExpelled {
				m.take([]byte(hash), payload)
			}
		}
	})
}

// agreeToVoid casts the vote that an honest party has cast.
func (c cheat) agreeToVoid(vote wire.Motion) {
	vote.Decision.Number = c.node().Block()<<8 + 1
	if slices.Contains(vote.Parties, c.party) {
		c.node().PublishAlone(c.Context(), &vote)
	}
}

// isPrivateLike reports whether a transaction may be a marker or a record.
func isPrivateLike(tx *types.Transaction) bool {
	return len(tx.Data()) >= tm.HashBytes && tx.To() != nil
}

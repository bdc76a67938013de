package private

import (
	"cmp"
	"errors"
	"maps"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The commands that send transactions.

func init() {
	maps.Copy(actions, map[string]func(*script, *args){
		"create": func(s *script, a *args) {
			sender, name := a.next(), a.next()
			s.send(a, sender, name, wire.Transaction{Data: deploy(s.program(cmp.Or(a.option("code"), "box")))})
		},
		"run": func(s *script, a *args) {
			sender, code := a.next(), s.program(a.next())
			s.send(a, sender, a.option("as"), wire.Transaction{Data: code.Bytes()})
		},
		"write": func(s *script, a *args) {
			sender, to, value := a.next(), s.address(a.next()), a.parse(a.next())
			s.send(a, sender, a.option("as"), wire.Transaction{To: &to, Data: write(a.number("slot", 0), value)})
		},
		"call": func(s *script, a *args) {
			sender, to := a.next(), s.address(a.next())
			s.send(a, sender, a.option("as"), wire.Transaction{To: &to, Data: s.data(cmp.Or(a.option("data"), "0x07"))})
		},
		"relay": func(s *script, a *args) {
			sender, signed := a.next(), s.thing(a.next()).signed
			s.send(a, sender, a.option("as"), wire.Transaction{Signed: signed})
		},
		"extend": func(s *script, a *args) {
			sender, name, contract, party := a.next(), a.next(), s.address(a.next()), a.next()
			parties, _ := s.running(sender).Contract(contract)
			s.send(a, sender, name, wire.Transaction{Data: wire.ExtensionRequest(contract, party, s.account(1)), Parties: wire.Union(parties, []string{party})})
		},
		"use-nonces": func(s *script, a *args) {
			account, next := int(a.parse(a.next())), a.parse(a.next())
			for own := s.account(account); s.nonces[own] < next; {
				s.public(account, &own, nil)
			}
			s.commit(s.all()...)
		},
		"send-as-before": func(s *script, a *args) {
			x, tx := s.running(a.next()), s.transaction(a.next())
			_, err := x.Manager.SendSigned(s.Context(), tx.Data(), tx.Hash(), a.nextList(), nil, false)
			s.accepted(err)
		},
		"pause": (*script).pause,
		"open":  func(s *script, a *args) { s.open(a.next(), a.nextList()) },
		"reveal": func(s *script, a *args) {
			forged, recipients := s.thing(a.next()), listOf(cmp.Or(a.option("to"), "A"))
			forged.reveal(recipients)
			s.awaitArrivals(recipients)
		},
	})
}

func (s *script) program(text string) *program.Program {
	parts := strings.Split(text, ":")
	var at []common.Address
	for _, name := range parts[1:] {
		at = append(at, s.address(name))
	}
	return choice(s.t, parts[0], programs)(program.New(), at)
}

// data returns the bytes of a hexadecimal text, or a word with a named address.
func (s *script) data(text string) []byte {
	if text == "" || strings.HasPrefix(text, "0x") {
		return common.FromHex(text)
	}
	return common.LeftPadBytes(s.address(text).Bytes(), 32)
}

func (s *script) open(party string, parties []string) {
	s.accepted(s.running(party).Open(s.Context(), parties, common.Address{}))
	s.commit(s.all()...)
}

// send sends a transaction in the way that the line's flags name, and gives it a name.
func (s *script) send(a *args, sender, name string, t wire.Transaction) {
	sent := s.name(name)
	if sender == "public" {
		account := int(a.number("account", 1))
		if t.To == nil {
			sent.address = s.nextCreation(account)
		}
		tx := s.sign(account, t.To, t.Data)
		if a.flag("with-value") {
			tx = s.withWei(account, tx)
		}
		if node := a.option("through"); node != "" {
			raw, _ := tx.MarshalBinary()
			if r := s.portOf(s.running(node)).atOnce().ask("eth_sendRawTransaction", `["%#x"]`, raw); !r.hasResult() {
				s.accepted(errors.New(r.whole.Get("error.message").Str))
			}
		} else {
			s.publish(tx)
		}
		sent.marker = tx.Hash()
		s.blockUnless(a)
		return
	}
	x := s.lastNode(sender)
	if others := a.list("with"); others != nil {
		t.Parties = wire.Union(others, []string{sender})
	} else if t.Parties == nil && t.To != nil && x.IsPrivate(*t.To) {
		t.Parties, _ = x.Contract(*t.To)
	} else if t.Parties == nil {
		t.Parties = []string{sender}
	}
	t.Message, t.GroupChain, t.Mandatory = a.flag("message"), a.flag("group-chain"), a.list("mandatory")
	if a.flag("signed") {
		s.signAsUser(a, x, sent, &t)
	}
	if sent.signed = t.Signed; t.Signed != nil {
		sent.signedHash = crypto.Keccak256Hash(t.Signed)
	}
	if a.flag("unsent") {
		return
	}
	dispatch := func() { s.sendBy(a, sender, sent, t) }
	if withheld := a.list("withhold"); withheld != nil {
		s.withholding(sender, withheld, dispatch)
	} else {
		dispatch()
	}
	if sent.arrived[1] = s.payloadCount(); sent.unsent == nil {
		s.blockUnless(a)
	}
}

// signAsUser wraps a transaction in one that the user has signed for a group's chain id.
func (s *script) signAsUser(a *args, x *Node, sent *thing, t *wire.Transaction) {
	var g *statedb.Group
	if name := a.option("for"); name != "" {
		g = s.thing(name).group
	} else {
		g = s.groupAt(x, t.Parties)
	}
	var nonce uint64
	if count := a.option("nonce"); count != "" {
		nonce = g.FirstNonce + a.parse(count)
	} else if exact := a.option("exact-nonce"); exact != "" {
		nonce = s.nonce(a, exact)
	} else {
		nonce = s.nextNonce(x, t.Parties)
	}
	signer := int(a.number("signer", user))
	t.Signed, _ = s.signAs(signer, g.ChainID, nonce, t.To, t.Data)
	t.To, t.Data, sent.address = nil, nil, crypto.CreateAddress(s.account(signer), nonce)
}

func (s *script) sendBy(a *args, sender string, sent *thing, t wire.Transaction) {
	x, version := s.lastNode(sender), a.option("version")
	useAccount := func(usual uint64) int {
		account := int(a.number("account", usual))
		if t.Signed == nil && t.To == nil {
			sent.address = s.nextCreation(account)
		}
		return account
	}
	switch isAnnounced := a.flag("stored"); {
	case isAnnounced || a.flag("unannounced"):
		tx := s.stored(sender, t.To, t.Data)
		if a.flag("with-value") {
			tx = s.withWei(2, tx)
		}
		if isAnnounced {
			announced := &wire.Transaction{Data: t.Data, Message: t.Message}
			if value := a.option("announce"); value != "" {
				announced.Data = write(0, a.parse(value))
			}
			s.accepted(x.DeliverStored(s.Context(), tx, announced, "", t.Parties))
		}
		s.publish(tx)
		sent.marker = tx.Hash()
	case a.flag("forged"):
		useAccount(1)
		t.Version = choice(s.t, cmp.Or(version, "3"), versions)
		sent.marker, sent.reveal = s.forgePayload(sender, t)
	case version != "" && version != "today":
		t.Version = choice(s.t, version, versions)
		sent.marker, _ = s.force(x, useAccount(1), t)
	case a.flag("unchecked") || version != "":
		s.unchecked[cheatingParty] = true
		sent.marker = s.sendTagged(x, s.secretOf(sender, t.Parties), useAccount(1), t)
	default:
		s.sendChecked(a, x, useAccount(0), sent, t)
	}
}

func (s *script) sendChecked(a *args, x *Node, account int, sent *thing, t wire.Transaction) {
	parties, key := t.Parties, a.option("from-key")
	if x.DecidesOnParties(&t) { // the node takes the parties from the proposal
		parties = nil
	}
	t.From, t.Nonce, t.Parties = s.account(account), s.nonces[s.account(account)], nil
	if t.Signed == nil {
		t.Gas = 5_000_000
	}
	var data []byte
	var err error
	if prepare := func() { data, err = x.deliverNow(s.Context(), &t, key, parties) }; a.flag("at-once") {
		s.impatiently(prepare)
	} else {
		prepare()
	}
	s.accepted(err)
	publish := func(account int) common.Hash { return s.public(account, &wire.MarkerAddress, data).Hash() }
	if a.flag("filled") {
		sent.unsent, sent.account = publish, account
	} else {
		sent.marker = publish(account)
	}
}

// secretOf returns a group's secret as a party knows it. If its node has stopped before the opening, another node stands in.
func (s *script) secretOf(party string, parties []string) wire.TagKey {
	for _, each := range append([]string{party}, parties...) {
		if x := s.lastNode(each); x != nil && x.Ledger.Registry.Standing(wire.PartiesHash(parties)).WasOpened() {
			return x.Ledger.Registry.Standing(wire.PartiesHash(parties)).Key
		}
	}
	s.Fatalf("the group of %q has no secret", parties)
	return wire.TagKey{}
}

// pause publishes a marker with a group's tag, for which no payload exists.
func (s *script) pause(a *args) {
	sender, group, sent := a.next(), a.next(), s.name(a.option("as"))
	var secret wire.TagKey
	if named := s.things[group]; named != nil {
		secret = named.secret
	} else {
		secret = s.secretOf(sender, listOf(group))
	}
	sent.marker = s.publishTagged(secret, 1, make([]byte, tm.HashBytes))
	s.blockUnless(a)
}

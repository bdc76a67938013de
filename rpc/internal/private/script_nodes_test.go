package private

import (
	"cmp"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The commands for blocks, nodes and their payloads.

var versions = map[string]int{"1": wire.Version1, "2": wire.Version2, "3": wire.Version3, "4": wire.Version4, "today": wire.LatestVersion}

func init() {
	maps.Copy(actions, map[string]func(*script, *args){
		"network": (*script).startNetwork,
		"block": func(s *script, a *args) {
			block := s.name(a.option("as"))
			for range a.number("count", 1) {
				block.block = s.commit(s.all()...)
			}
		},
		"settle":          func(s *script, a *args) { s.untilFree(s.runningAll(a.nextList())...) },
		"stop":            forEach((*script).stop),
		"start":           (*script).startAgain,
		"restart":         forEach(func(s *script, party string) { s.stop(party); s.resume(party, s.stores[party]) }),
		"kill":            forEach((*script).kill),
		"backup":          forEach(func(s *script, party string) { s.backUp(party); s.wait(s.nodes[party], s.head()) }),
		"backup-journal":  forEach((*script).backUpJournal),
		"restore":         (*script).restoreNode,
		"rebuild":         (*script).rebuildNodes,
		"restore-network": (*script).restoreNetwork,
		"rotate":          (*script).rotateKey,
		"join":            (*script).join,
		"count-rewinds":   forEach(func(s *script, party string) { s.earlierRewinds[s.running(party)] = s.running(party).Backlog().Rewinds }),
		"revisit":         func(s *script, a *args) { s.running(a.next()).Revisit(s.blockOf(a.next())) },
		"acknowledge":     forEach((*script).acknowledge),
		"forget":          forEach(func(s *script, party string) { s.memory.forget(s.memory.nameOf(s.lastNode(party))) }),

		"deny":             editing(hasLeft),
		"allow":            editing(isAllowed),
		"mute":             editing(func(m *fakeManager) { m.isCutOff = true }),
		"unmute":           editing(func(m *fakeManager) { m.isCutOff = false }),
		"fetch":            editing(func(m *fakeManager) { m.fetches = true }),
		"break-manager":    editing(func(m *fakeManager) { m.failure = "the database is busy" }),
		"mend-manager":     editing(func(m *fakeManager) { m.failure = "" }),
		"drop-former-keys": editing(func(m *fakeManager) { m.former = nil }),
		"always-for": func(s *script, a *args) {
			parties, always := a.nextList(), a.nextList()
			s.editAll(parties, func(m *fakeManager) { m.always = always })
		},
		"account": func(s *script, a *args) {
			parties, account := a.nextList(), s.account(int(a.parse(a.next())))
			s.editAll(parties, func(m *fakeManager) { m.account = &account })
		},
		"version": func(s *script, a *args) {
			parties, version := a.nextList(), choice(s.t, a.next(), versions)
			s.editAll(parties, func(m *fakeManager) { m.version = version })
		},
		"finalize": (*script).finalize,
		"withhold": func(s *script, a *args) {
			parties, from := a.nextList(), a.list("from")
			s.editAll(parties, func(m *fakeManager) { m.withheld = from })
		},
		"comparison":   (*script).setComparisons,
		"deliver":      (*script).deliverPayloads,
		"lose":         (*script).losePayloads,
		"find":         (*script).findPayloads,
		"false-digest": (*script).sendFalseDigest,
		"damage":       (*script).damage,
	})
}

func forEach(do func(s *script, party string)) func(*script, *args) {
	return func(s *script, a *args) {
		for _, party := range a.nextList() {
			do(s, party)
		}
	}
}

func editing(change func(*fakeManager)) func(*script, *args) {
	return func(s *script, a *args) { s.editAll(a.nextList(), change) }
}

func (s *script) editAll(parties []string, change func(*fakeManager)) {
	for _, party := range parties {
		choice(s.t, party, s.managers)
		s.edit(party, change, s.all()...)
	}
}

func (s *script) startNetwork(a *args) {
	version := choice(s.t, cmp.Or(a.option("version"), "today"), versions)
	n := newNetworkOfVersion(s.t, version, a.nextList()...)
	for party, m := range n.managers {
		m.name = party
	}
	for _, party := range a.list("old") {
		n.managers[party].version, n.format = wire.Version3, wire.Version3
	}
	if s.consortium = newConsortium(n, 0); n.format == wire.LatestVersion {
		s.awaitTagsOnly(s.all()...)
	}
}

// blockUnless ends a command with a block that all nodes run, unless the line has a flag against that.
func (s *script) blockUnless(a *args) {
	if a.flag("nowait") {
		s.commit()
	} else if !a.flag("pending") {
		a.flag("mined") // the default, for a variable that may also be "pending"
		s.commit(s.all()...)
	}
}

func (s *script) stop(party string) {
	s.lastNodes[party] = s.lastNode(party)
	s.takeAway(party)
}

func (s *script) resume(party, store string) {
	s.startWith(party, store)
	s.commit(s.all()...)
}

func (s *script) startAgain(a *args) {
	for _, party := range a.nextList() {
		s.startWith(party, s.stores[cmp.Or(a.option("state-of"), party)])
	}
	s.blockUnless(a)
}

// kill goes on with a copy of a running node's files, which is what a kill leaves.
func (s *script) kill(party string) {
	killed := s.copyOf(s.stores[party])
	s.stop(party)
	s.resume(party, killed)
}

// backUpJournal puts the present journal into an earlier backup, which then looks like one that was made during a repair.
func (s *script) backUpJournal(party string) {
	s.stop(party)
	journal := s.backups[party].store + statedb.JournalSuffix
	s.accepted(os.RemoveAll(journal))
	s.accepted(os.CopyFS(journal, os.DirFS(s.stores[party]+statedb.JournalSuffix)))
	s.resume(party, s.stores[party])
}

func (s *script) restoreNode(a *args) {
	party := a.next()
	s.stops[party]()
	saved := s.backups[party]
	if a.flag("keep-payloads") {
		s.edit(party, func(m *fakeManager) { s.backups[party] = backup{saved.store, maps.Clone(m.payloads), nil} })
	}
	if a.flag("old-digests") {
		s.edit(party, func(m *fakeManager) { m.digests = saved.digests })
	}
	s.restore(party)
	s.backups[party] = saved
	s.blockUnless(a)
}

func (s *script) rebuildNodes(a *args) {
	parties, losesJournal := a.nextList(), a.flag("without-journal")
	for _, party := range parties {
		s.stops[party]()
	}
	for _, party := range parties {
		if losesJournal {
			s.stores[party] = s.TempDir()
		}
		s.rebuild(party)
	}
	s.blockUnless(a)
}

func (s *script) restoreNetwork(a *args) {
	block := s.blockOf(a.next())
	for _, party := range a.list("old-state") {
		s.stores[party] = s.copyOf(s.backups[party].store)
	}
	s.goBack(block)
	for _, x := range s.nodes {
		s.wait(x, block)
	}
}

// rotateKey gives a node a new key, and waits until it has retired the former ones.
func (s *script) rotateKey(a *args) {
	old, key := a.next(), a.next()
	if s.nodes[old] != nil {
		s.stop(old)
	}
	former, store := s.giveNewKey(old, key), s.stores[old]
	if a.flag("rebuilt") {
		store = s.TempDir()
	}
	s.startWith(key, store)
	x, opened := s.nodes[key], a.list("open")
	s.until("the key is retired", func() bool {
		if s.commit(s.all()...); opened != nil { // a node without a final group retires its keys only when it opens one
			x.Open(s.Context(), opened, common.Address{})
		}
		return s.format != wire.LatestVersion && opened == nil || x.Ledger.Registry.AreRetired(former)
	})
}

// join starts a node with a new key and empty stores, under the name of an earlier one.
func (s *script) join(a *args) {
	key := a.next()
	m := s.manager(key)
	s.edit(a.option("as"), func(old *fakeManager) { m.name, m.version, s.managers[key] = old.name, old.version, m }, s.all()...)
	s.everHad[key] = map[string]*tm.Payload{}
	s.memory.forget(m.name)
	s.resume(key, s.TempDir())
}

func (s *script) sendFalseDigest(a *args) {
	digest := tm.Digest{Party: a.next(), Digest: common.Hash{1}, Block: 1}
	recipient := a.next()
	if digest.Contract = s.address(a.next()); len(a.words) > 0 {
		digest.Block = s.blockOf(a.option("block"))
	}
	s.edit(recipient, func(m *fakeManager) { m.digests = append(m.digests, digest) })
}

func (s *script) acknowledge(party string) {
	x := s.running(party)
	s.memory.forget(s.memory.nameOf(x))
	for _, incident := range x.Status().Incidents {
		existed, err := x.Acknowledge(s.Context(), incident.ID)
		if s.accepted(err); !existed {
			s.Fatal("the node does not know its incident")
		}
	}
}

// finalize upgrades some parties, and waits until their group is final on the first.
func (s *script) finalize(a *args) {
	parties := a.nextList()
	s.editAll(parties, func(m *fakeManager) { m.version = wire.LatestVersion })
	s.until("the group is final", func() bool {
		return s.running(parties[0]).Ledger.Registry.Standing(wire.PartiesHash(wire.Union(parties))).IsFinal()
	})
	s.commit(s.all()...)
}

func (s *script) setComparisons(a *args) {
	party, others := a.next(), a.nextList()
	progress := choice(s.t, a.next(), map[string]string{"runs": tm.Comparing, "failed": tm.ComparisonFailed, "done": "done"})
	s.edit(party, func(m *fakeManager) {
		m.comparisons = map[string]string{}
		for _, other := range others {
			m.comparisons[other] = progress
		}
	})
}

func (s *script) deliverPayloads(a *args) {
	senders, recipients, isForPresentKey := a.nextList(), a.nextList(), a.flag("present-key")
	for _, recipient := range recipients {
		if isForPresentKey {
			s.deliverToPresentKey(recipient, senders...)
			continue
		}
		for _, sender := range senders {
			s.deliver(sender, recipient)
		}
	}
	if !a.flag("nowait") {
		s.awaitArrivals(recipients)
	}
}

func (s *script) awaitArrivals(parties []string) {
	for _, party := range parties {
		if s.nodes[party] != nil {
			s.untilRead(party)
		}
	}
	s.commit(s.all()...)
}

// selected returns a filter for the payloads that a list names. The caller of the filter holds the network's lock.
func (s *script) selected(a *args) func(name string, payload *tm.Payload) bool {
	var filters []func(name string, payload *tm.Payload) bool
	for _, each := range a.nextList() {
		if change, isText := strings.CutPrefix(each, "text:"); isText {
			names := s.payloadsOfText(s.address(change))
			filters = append(filters, func(name string, _ *tm.Payload) bool {
				return slices.Contains(names, name[:min(len(name), statedb.AttachmentNameBytes)])
			})
			continue
		} else if voter, isVote := strings.CutPrefix(each, "votes-of:"); isVote {
			filters = append(filters, func(_ string, p *tm.Payload) bool {
				t := wire.Decode(p.Payload)
				return p.Sender == voter && t != nil && statedb.IsVoteOrCancel(t.Data)
			})
			continue
		}
		from, to, isRange := strings.Cut(each, "..")
		first, end := 0, math.MaxInt
		if each == "all" {
			from = ""
		} else if !isRange {
			to = from
		}
		if from != "" {
			first = s.thing(from).arrived[0]
		}
		if to != "" {
			end = s.thing(to).arrived[1]
		}
		filters = append(filters, func(name string, _ *tm.Payload) bool { return first <= s.numbers[name] && s.numbers[name] < end })
	}
	return func(name string, payload *tm.Payload) bool {
		return slices.ContainsFunc(filters, func(selects func(string, *tm.Payload) bool) bool { return selects(name, payload) })
	}
}

func (s *script) losePayloads(a *args) {
	parties, selects, count := a.nextList(), s.selected(a), 0
	for _, party := range parties {
		s.edit(party, func(m *fakeManager) {
			maps.Copy(s.everHad[party], m.payloads)
			count += len(m.payloads)
			maps.DeleteFunc(m.payloads, selects)
			count -= len(m.payloads)
		})
	}
	if !a.flag("if-any") && count == 0 {
		s.Fatal("they have none of these payloads")
	}
}

// findPayloads gives a party some payloads from any other, or from its own past.
func (s *script) findPayloads(a *args) {
	party, selects, count := a.next(), s.selected(a), 0
	s.edit(party, func(m *fakeManager) {
		sources := []map[string]*tm.Payload{s.everHad[party]}
		for _, other := range a.list("from") {
			sources = append(sources, s.managers[other].payloads)
		}
		for _, source := range sources {
			for _, name := range slices.Sorted(maps.Keys(source)) {
				if selects(name, source[name]) && m.payloads[name] != source[name] {
					m.take([]byte(name), source[name])
					count++
				}
			}
		}
	})
	if count == 0 {
		s.Fatal("it lacks none of these payloads")
	}
	s.awaitArrivals([]string{party})
}

// damage changes a payload in a node's store, and has the node run its blocks again.
func (s *script) damage(a *args) {
	s.damagePayloadOf(a.next(), s.transaction(a.next()), func(t *wire.Transaction) {
		if a.flag("signature") {
			t.Signed[len(t.Signed)-1] ^= 1
		} else if value := a.option("value"); value != "" {
			t.Data = write(0, a.parse(value))
		} else {
			t.Data = s.data(a.option("data"))
		}
	})
	s.commit(s.all()...)
}

// impatiently lets the nodes refuse an action at once, where they would wait for a missing payload first.
func (s *script) impatiently(do func()) {
	defer s.setRecoveryWait(time.Duration(s.recoveryWait.Load()))
	s.setRecoveryWait(20 * time.Millisecond)
	do()
}

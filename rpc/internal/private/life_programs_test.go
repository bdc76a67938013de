package private

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// model is what the private contracts should hold: slots by contract, and the contracts by their parties.
type model struct {
	slots   map[common.Address]map[uint64]uint64
	parties map[common.Address][]string
}

// world runs random private transactions on a chain and on the model.
type world struct {
	*network
	*rand.Rand
	model
	version int
	public  common.Address // a public box
	nodes   map[string]*Node
	sent    map[common.Hash]uint64 // expected status by marker
}

var partySets = [][]string{{"A", "B"}, {"A", "B", "C"}, {"B", "C"}, {"C"}}

// seed returns the seed of the random tests, which the environment variable SEED can change.
func seed() uint64 {
	if given, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		return given
	}
	return 2026
}

func newWorld(t *testing.T, version int) *world {
	w := &world{
		network: newOldNetwork(t, "A", "B", "C"), Rand: rand.New(rand.NewPCG(seed(), 0)), nodes: map[string]*Node{},
		model: model{map[common.Address]map[uint64]uint64{}, map[common.Address][]string{}}, sent: map[common.Hash]uint64{},
	}
	w.version = version
	for _, manager := range w.managers {
		manager.version = version
	}
	for party := range w.managers {
		w.nodes[party] = w.running(party)
	}
	w.public = crypto.CreateAddress(w.account(3), w.nonces[w.account(3)])
	w.network.public(3, nil, box)
	for _, parties := range partySets {
		tx, contract := w.private(w.nodes[parties[0]], 0, nil, box, parties...)
		w.model.slots[contract], w.model.parties[contract], w.sent[tx] = map[uint64]uint64{}, parties, 1
	}
	w.commit(w.all()...)
	return w
}

func (w *world) all() []*Node { return slices.Collect(maps.Values(w.nodes)) }

// send sends a transaction that creates a contract. Its creation code does random things before.
func (w *world) send() {
	parties := partySets[w.IntN(len(partySets))]
	sender := w.IntN(3)
	created := crypto.CreateAddress(w.account(sender), w.nonces[w.account(sender)])
	slots, status := map[common.Address]map[uint64]uint64{created: {}}, uint64(1)
	set := func(contract common.Address, slot, value uint64) {
		if slots[contract] == nil {
			slots[contract] = maps.Clone(w.slots[contract])
		}
		slots[contract][slot] = value
	}
	code := program.New()
	for range w.IntN(6) {
		slot, value := uint64(w.IntN(5)), uint64(w.IntN(3)) // 0 removes a slot
		input := func() { code.Mstore(append(word(slot), word(value)...), 0) }
		switch w.IntN(12) {
		case 0, 1, 2, 3: // its own slots
			code.Sstore(slot, value)
			set(created, slot, value)
		case 4, 5, 6, 7: // another contract
			contracts := slices.SortedFunc(maps.Keys(w.slots), common.Address.Cmp)
			contract := contracts[w.IntN(len(contracts))]
			input()
			code.Call(nil, contract, 0, 0, 64, 0, 0).Op(vm.POP)
			switch access := changes.AccessOf(parties, w.parties[contract]); {
			case access == changes.WriteAccess && w.boxes(contract):
				set(contract, slot, value)
			case w.version == wire.Version1: // the call does nothing
			case access == changes.NoAccess, access == changes.ReadAccess && w.boxes(contract):
				status = 0
			}
		case 8: // reads a public contract
			input()
			code.Call(nil, w.public, 0, 0, 32, 0, 32).Op(vm.POP).Push(0).Op(vm.MLOAD).Push(slot).Op(vm.SSTORE)
			set(created, slot, 0)
		case 9: // a call that fails leaves nothing
			code.Create2(program.New().Sstore(1, 1).Push(0).Push(0).Op(vm.REVERT).Bytes(), w.Uint64()).Op(vm.POP)
		case 10: // writes to a public contract
			input()
			code.Call(nil, w.public, 0, 0, 64, 0, 0).Op(vm.POP)
			status = 0
		case 11:
			if w.IntN(3) == 0 {
				code.Push(0).Push(0).Op(vm.REVERT)
				status = 0
			}
		}
	}
	code.ReturnData([]byte{byte(vm.STOP)})
	tx, _ := w.force(w.nodes[parties[0]], sender, wire.Transaction{Data: code.Bytes(), Parties: parties, Version: w.version})
	w.sent[tx] = status
	if status == 1 {
		maps.Copy(w.slots, slots)
		w.parties[created] = parties
	}
}

// boxes tells the first contracts from those that have no code of use.
func (w *world) boxes(contract common.Address) bool {
	for i := range partySets {
		if contract == crypto.CreateAddress(w.account(0), uint64(i)) {
			return true
		}
	}
	return false
}

// check compares a node with the model.
func (w *world) check(party string, x *Node) {
	w.Helper()
	block := x.Status().Block
	for contract, slots := range w.slots {
		isParty := slices.Contains(w.model.parties[contract], party)
		if found, isPrivate := x.Contract(contract); isPrivate != isParty || isParty && !slices.Equal(found, w.model.parties[contract]) {
			w.Errorf("%s has %v, parties %v", party, contract, found)
		}
		for slot, value := range slots {
			if !isParty {
				value = 0
			}
			found, err := x.servedStorage(contract, common.BytesToHash(word(slot)), block)
			if err != nil || found != common.BytesToHash(word(value)) {
				w.Errorf("%s, %v, slot %d: %v instead of %d, %v", party, contract, slot, found, value, err)
			}
		}
	}
	for tx, status := range w.sent {
		if receipt, err := x.servedReceipt(tx); err != nil || receipt != nil && receipt.Status != status {
			w.Errorf("%s, %v: %+v instead of %d, %v", party, tx, receipt, status, err)
		}
	}
}

// Some payloads come late, so blocks are undone and run again.
func TestRandomProgramsMatchModel(t *testing.T) {
	inVersions(t, testRandomPrograms, wire.Version1, wire.Version2)
}

func testRandomPrograms(t *testing.T, version int) {
	w := newWorld(t, version)
	parties := slices.Sorted(maps.Keys(w.managers))
	late := func() { // from any party to any
		for _, from := range parties {
			for _, to := range parties {
				w.deliver(from, to)
			}
		}
	}
	// One contract gets a new party meanwhile. The last vote may be late, too.
	var contract common.Address
	for each, parties := range w.parties {
		if slices.Equal(parties, []string{"A", "B"}) {
			contract = each
		}
	}
	extension := w.ask(w.nodes["A"], 0, contract, "C", 2)
	w.commit(w.all()...)
	w.vote(w.nodes["C"], 2, extension, statedb.ExtensionVote(true))
	for round := range 25 {
		w.Lock()
		for _, manager := range w.managers {
			manager.withheld = nil
			if w.IntN(4) == 0 {
				manager.withheld = []string{parties[w.IntN(3)]}
			}
		}
		w.Unlock()
		for range w.IntN(6) {
			w.send()
		}
		if round == 12 {
			w.vote(w.nodes["B"], 1, extension, statedb.ExtensionVote(true))
		}
		if w.commit(); w.IntN(8) == 0 {
			late()
		}
		if round == 12 {
			w.parties[contract] = []string{"A", "B", "C"}
		}
	}
	for _, party := range parties { // or a handover that begins now would fail for good
		w.edit(party, func(m *fakeManager) { m.withheld = nil })
	}
	late()
	w.commit(w.all()...)
	for party, x := range w.nodes {
		w.until(party+" has all", func() bool { return w.isComplete(x) })
	}
	digests := map[common.Address]common.Hash{}
	for party, x := range w.nodes {
		w.check(party, x)
		for contract, digest := range w.digests(x) {
			if other, isKnown := digests[contract]; isKnown && other != digest {
				t.Errorf("the parties of %v have different digests", contract)
			}
			digests[contract] = digest
		}
		if stopped := x.Status().Stopped; len(stopped) > 0 {
			t.Error(party, stopped)
		}
	}
	// The same from an empty store.
	again := w.running("B")
	w.commit(again, w.nodes["B"])
	w.check("B", again)
	if !maps.Equal(w.digests(again), w.digests(w.nodes["B"])) {
		t.Error("another run had another result")
	}
}

// TestKilled kills a process with an executor again and again.
func TestKilled(t *testing.T) {
	t.Parallel()
	if socket := os.Getenv("EXECUTOR_GETH"); socket != "" {
		fmt.Println("started")
		x, err := Open(ledger.Settings{Geth: socket, Manager: os.Getenv("EXECUTOR_MANAGER"), Store: os.Getenv("EXECUTOR_STORE")})
		if err != nil {
			t.Fatal(err)
		}
		t.Fatal(x.Run(t.Context()))
	}
	w := newWorld(t, wire.Version3)
	store := t.TempDir()
	for range 8 {
		process := exec.Command(os.Args[0], "-test.run=^TestKilled$")
		process.Env = append(os.Environ(), "EXECUTOR_GETH="+w.geth, "EXECUTOR_MANAGER="+w.managers["B"].socket, "EXECUTOR_STORE="+store)
		output, _ := process.StdoutPipe()
		if err := process.Start(); err != nil {
			t.Fatal(err)
		}
		output.Read(make([]byte, 1)) // on a slow machine, the process would otherwise be killed before it opens its store
		for end := time.Now().Add(time.Duration(w.IntN(500)) * time.Millisecond); time.Now().Before(end); {
			for range w.IntN(4) {
				w.send()
			}
			w.commit()
		}
		process.Process.Kill()
		process.Wait()
	}
	killed := w.node("B", store)
	w.start(killed)
	w.commit(killed, w.nodes["B"])
	w.check("B", killed)
	if !maps.Equal(w.digests(killed), w.digests(w.nodes["B"])) {
		t.Error("the killed node has another state")
	}
}

package private

import (
	"cmp"
	"maps"
	"math/big"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A consortium is a network with a running node for each party, which tests can stop, back up, restore and rebuild.

var (
	honestParties = []string{"A", "B", "C"}
	allParties    = []string{"A", "B", "C", "D"}
	modelGroups   = [][]string{{"A", "B", "C", "D"}, {"A", "B", "D"}, {"A", "B"}, {"C", "D"}}

	ab, ac, ad    = []string{"A", "B"}, []string{"A", "C"}, []string{"A", "D"}
	abc, abd, acd = []string{"A", "B", "C"}, []string{"A", "B", "D"}, []string{"A", "C", "D"}
)

type consortium struct {
	*network
	*rand.Rand
	nodes     map[string]*Node
	stops     map[string]func()
	stores    map[string]string
	backups   map[string]backup
	everHad   map[string]map[string]*tm.Payload // payloads that a party has lost
	contracts []common.Address
	markers   []*types.Transaction
	counts    map[string]int
}

type backup struct {
	store    string
	payloads map[string]*tm.Payload
	digests  []tm.Digest
}

func newConsortium(n *network, seed uint64) *consortium {
	c := &consortium{
		network: n, Rand: rand.New(rand.NewPCG(seed, 0)), nodes: map[string]*Node{}, stops: map[string]func(){}, stores: map[string]string{},
		backups: map[string]backup{}, everHad: map[string]map[string]*tm.Payload{}, counts: map[string]int{},
	}
	for party := range n.managers {
		c.everHad[party] = map[string]*tm.Payload{}
		c.startWith(party, n.TempDir())
	}
	n.commit(c.all()...)
	return c
}

func (c *consortium) all() []*Node { return slices.Collect(maps.Values(c.nodes)) }

func (c *consortium) startWith(party, store string) {
	c.nodes[party], c.stores[party] = c.node(party, store), store
	c.stops[party] = c.start(c.nodes[party])
}

func (c *consortium) copyOf(store string) string {
	folder := c.TempDir()
	for _, suffix := range []string{"", statedb.JournalSuffix} {
		c.must(os.CopyFS(folder+suffix, os.DirFS(store+suffix)))
	}
	return folder
}

func (c *consortium) backUp(party string) {
	c.stops[party]()
	c.edit(party, func(m *fakeManager) {
		c.backups[party] = backup{c.copyOf(c.stores[party]), maps.Clone(m.payloads), slices.Clone(m.digests)}
	})
	c.startWith(party, c.stores[party])
}

// restore returns to the party's backup. Without one, the party has only its key.
func (c *consortium) restore(party string) *Node {
	c.stops[party]()
	c.edit(party, func(m *fakeManager) {
		maps.Copy(c.everHad[party], m.payloads)
		m.payloads = map[string]*tm.Payload{}
		maps.Copy(m.payloads, c.backups[party].payloads)
	})
	if store := c.backups[party].store; store != "" {
		c.startWith(party, c.copyOf(store))
	} else {
		c.startWith(party, c.TempDir())
	}
	return c.nodes[party]
}

// rebuild starts a party without its private state, as a repair does.
func (c *consortium) rebuild(party string) *Node {
	c.stops[party]()
	c.must(os.RemoveAll(c.stores[party]))
	c.startWith(party, c.stores[party])
	return c.nodes[party]
}

// goBack restores the whole network to a block. The stores stay as they are, like those that a backup has copied later.
func (c *consortium) goBack(to uint64) {
	c.Helper()
	for _, stop := range c.stops {
		stop()
	}
	header, err := c.chain.Client().HeaderByNumber(c.Context(), new(big.Int).SetUint64(to))
	client, dialErr := rpc.Dial(c.geth)
	if err = cmp.Or(err, dialErr); err == nil {
		defer client.Close()
		// geth moves final blocks into its freezer once a minute. A fork would leave them there, and stop the chain at their height.
		err = client.Call(nil, "debug_setHead", hexutil.Uint64(to))
	}
	c.must(err)
	c.until("the pool has forgotten the lost transactions", func() bool {
		c.chain.Rollback()
		for i := range c.keys {
			c.nonces[c.account(i)], _ = c.chain.Client().NonceAt(c.Context(), c.account(i), nil)
			if pending, _ := c.chain.Client().PendingNonceAt(c.Context(), c.account(i)); pending != c.nonces[c.account(i)] {
				return false
			}
		}
		return true
	})
	c.network.published = c.nonces[c.account(4)]
	c.memory.forgetAfter(to)
	for party := range c.nodes {
		store := c.stores[party]
		c.must(os.WriteFile(filepath.Join(store, ledger.RestoredFile), []byte(header.Hash().Hex()), 0o600))
		c.startWith(party, store)
		c.until("the node has gone back", func() bool { _, err := os.Stat(filepath.Join(store, ledger.RestoredFile)); return err != nil })
	}
}

func (c *consortium) untilRead(party string) {
	x := c.nodes[party]
	c.until("the node has read the arrivals", func() bool {
		cursor, _ := x.Store.Cursor()
		c.Lock()
		defer c.Unlock()
		return int(*cursor) == len(c.managers[party].arrivals)
	})
	c.commit(x)
}

func (c *consortium) managerOf(party string) *tm.Client {
	manager := tm.NewClient(c.managers[party].socket, func() int { return wire.LatestVersion })
	manager.Refresh(c.Context(), nil)
	return manager
}

// deliverToPresentKey is deliver without the payloads for a party's former keys.
func (c *consortium) deliverToPresentKey(party string, senders ...string) {
	var former []string
	c.edit(party, func(m *fakeManager) { former, m.former = m.former, nil })
	for _, sender := range senders {
		c.deliver(sender, party)
	}
	c.edit(party, func(m *fakeManager) { m.former = former }, c.nodes[party])
}

// toLose has a party send a transaction to A. The result has A lose its payload and rebuild its state, and returns A's new node.
func (c *consortium) toLose(send func()) (lose func() *Node) {
	first := c.payloadCount()
	send()
	c.commit(c.all()...)
	return func() *Node {
		c.edit("A", func(m *fakeManager) {
			maps.DeleteFunc(m.payloads, func(name string, _ *tm.Payload) bool { return c.numbers[name] == first })
		})
		c.commit(c.rebuild("A"))
		return c.nodes["A"]
	}
}

func (c *consortium) createBoxes() {
	for _, parties := range modelGroups {
		_, contract := c.private(c.nodes[parties[0]], 0, nil, box, parties...)
		c.contracts = append(c.contracts, contract)
	}
	c.commit(c.all()...)
}

// finalBoxes starts four parties with a final box for each of modelGroups.
func finalBoxes(t *testing.T) (c *consortium, a, b, d *Node) {
	c = newConsortium(newNetwork(t, allParties...), 0)
	c.createBoxes()
	return c, c.nodes["A"], c.nodes["B"], c.nodes["D"]
}

// startPair starts a new network of A and B, and returns A's node.
func startPair(t *testing.T) (*consortium, *Node) {
	c := startConsortium(t, ab...)
	return c, c.nodes["A"]
}

func oneOf[T any](c *consortium, list []T) T { return list[c.IntN(len(list))] }

// anyNode returns the first node that runs.
func (c *consortium) anyNode() *Node { return c.nodes[slices.Min(slices.Collect(maps.Keys(c.nodes)))] }

// giveNewKey gives the manager of a stopped node a new key, and returns the former ones. The old key is no member any more.
func (c *consortium) giveNewKey(old, key string) (former []string) {
	renewed := c.manager(key)
	c.edit(old, func(m *fakeManager) {
		former, m.hasLeft, c.managers[key] = m.keys(), true, renewed
		renewed.name, renewed.version, renewed.account, renewed.former = m.name, m.version, m.account, former
		renewed.payloads, renewed.arrivals = maps.Clone(m.payloads), slices.Clone(m.arrivals)
	}, c.all()...)
	c.everHad[key] = map[string]*tm.Payload{}
	return former
}

// startConsortium starts the nodes of a new network, and waits until they take only payloads with tags.
func startConsortium(t *testing.T, parties ...string) *consortium {
	c := newConsortium(newNetwork(t, parties...), 0)
	c.awaitTagsOnly(c.all()...)
	return c
}

// beginRebuild returns a party's node without its private state, which has not run any block yet.
func (c *consortium) beginRebuild(party string) *Node {
	c.takeAway(party)
	c.must(os.RemoveAll(c.stores[party]))
	x := c.node(party, c.stores[party])
	c.Cleanup(func() { x.Close() })
	return x
}

// takeAway stops a party's node, and leaves it out from then on.
func (c *consortium) takeAway(party string) {
	c.stops[party]()
	delete(c.nodes, party)
}

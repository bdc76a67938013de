package private

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Write once: the state of a transaction that the outbox or the queue has accepted.

// lastingOutbox is an outbox that outlasts restarts. Its markers have the records of the releases before the queue.
type lastingOutbox struct {
	*consortium
	client    *geth.Client
	directory string
}

func (o lastingOutbox) open() *outbox.Outbox {
	box, err := outbox.Open(o.client, outbox.Settings{Directory: o.directory})
	if err != nil {
		o.Fatal(err)
	}
	return box
}

// send has the outbox accept some transactions, and then stops it, which writes its file.
func (o lastingOutbox) send(drafts ...*outbox.Draft) {
	box := o.open()
	for _, draft := range drafts {
		if _, err := box.Send(o.Context(), draft); err != nil {
			o.Fatal(err)
		}
	}
	if len(drafts) > 1 { // the second replaces the first
		o.until("the outbox has dropped the marker", func() bool {
			box.Status(o.Context(), drafts[1].Signed.Hash())
			status, _ := box.Status(o.Context(), drafts[0].Signed.Hash())
			return gjson.GetBytes(jsonrpc.Marshal(status), "state").Str == "dropped"
		})
	}
	box.Start(o.Context(), func() bool { return false })()
}

// rivalOf returns a transfer of the account 2 that replaces its transaction with a nonce.
func (o lastingOutbox) rivalOf(nonce uint64) *types.Transaction {
	to := o.account(1)
	return types.MustSignNewTx(o.keys[2], types.LatestSigner(o.config), &types.DynamicFeeTx{
		ChainID: o.config.ChainID, Nonce: nonce, To: &to, Gas: 100_000, GasFeeCap: big.NewInt(2e11), GasTipCap: big.NewInt(2e9),
	})
}

// markerOf returns A's marker for the first transaction that the account 3 has signed for A and B.
func (o lastingOutbox) markerOf(g *statedb.Group, raw []byte) *outbox.Draft {
	data, err := o.nodes["A"].deliverNow(o.Context(), &wire.Transaction{From: o.account(2), Nonce: o.nonces[o.account(2)], Signed: raw}, "", ab)
	if err != nil {
		o.Fatal(err)
	}
	alias := &outbox.Alias{Hash: crypto.Keccak256Hash(raw), ChainID: g.ChainID.Uint64(), From: o.account(3), Nonce: g.FirstNonce}
	return &outbox.Draft{Signed: o.sign(2, &wire.MarkerAddress, data), Alias: alias}
}

// dropMarker sends that marker, and replaces it.
func (o lastingOutbox) dropMarker(g *statedb.Group, raw []byte) {
	marker := o.markerOf(g, raw)
	o.send(marker, &outbox.Draft{Signed: o.rivalOf(marker.Signed.Nonce())})
}

// The application tries to cancel a private transaction, but the proposer has taken its marker already.
func TestMarkerThatBeatItsReplacementIsNotDropped(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	behind := c.blockAt(c.commit(c.all()...))
	o, nonce := c.newOutbox(), c.nonces[c.account(2)]
	data, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), Nonce: nonce, To: &contract, Data: write(0, 4), Gas: 1e6}, "", ab)
	c.must(err)
	marker := c.sign(2, &wire.MarkerAddress, data)
	o.send(&outbox.Draft{Signed: marker}, &outbox.Draft{Signed: o.rivalOf(nonce)})
	c.chain.Rollback() // the proposer's pool has the marker, and not its replacement
	c.publish(marker)
	c.commit(c.all()...)
	paths, port := []string{"/", c.groupAt(a, ab).Path()}, o.port(a)
	port.receipt(marker.Hash()).want("status", "0x1")
	port.status(marker.Hash()).want("state", "included")
	c.wantValue(contract, 0, 4, a)
	port = o.port(c.beginRepair(behind)).atOnce()
	for _, path := range paths {
		port.at(path).receipt(marker.Hash()).want("", "refused: syncing")
		port.at(path).status(marker.Hash()).want("", "refused: syncing")
	}
}

// A's marker for a signed transaction does not get into a block. The application sends the same transaction at B, where it runs.
func TestRetriedTransactionKeepsItsState(t *testing.T) {
	t.Parallel()
	for _, scene := range []string{"stuck, rebuild", "stuck, restore", "dropped, rebuild", "dropped, restore"} {
		t.Run(scene, func(t *testing.T) {
			t.Parallel()
			c, a := startPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			c.commit(c.all()...)
			c.backUp("A")
			a = c.nodes["A"]
			c.commit(c.all()...)
			o, g := c.newOutbox(), c.groupAt(a, ab)
			raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
			if strings.HasPrefix(scene, "stuck") {
				c.nonces[c.account(2)]++ // the marker waits for an earlier nonce
				o.send(o.markerOf(g, raw))
			} else {
				o.dropMarker(g, raw)
			}
			c.relay(c.nodes["B"], raw, ab)
			c.commit(c.all()...)
			o.port(a).receipt(hash).want("status", "0x1")
			o.port(a).status(hash).want("state", "included")
			var port port
			want := "refused: syncing"
			if strings.HasSuffix(scene, "rebuild") {
				port = o.port(c.beginRebuild("A")).atOnce()
			} else {
				c.stops["B"]()
				c.setComparison("A", "B", tm.ComparisonFailed)
				port, want = o.port(c.restore("A")), "refused: held"
			}
			for _, path := range []string{"/", g.Path()} {
				for _, method := range methodsByHash {
					port.at(path).ask(method, `["%v"]`, hash).want("", want)
				}
			}
		})
	}
}

type markerSigner struct{ key hexutil.Bytes }

func (s markerSigner) MarkerKey() hexutil.Bytes { return s.key }

// sendingPort returns A's URL for B, with an outbox that signs markers with the account 2. Its geth lists the account 4. Unless it sends,
// the outbox and the queue send nothing again.
func (c *consortium) sendingPort(sends bool) (port, *outbox.Outbox) {
	signerPath, signing := c.listen("signer.ipc")
	signer := rpc.NewServer()
	signer.RegisterName("account", markerSigner{crypto.FromECDSA(c.keys[2])})
	go signer.ServeListener(signing)
	c.Cleanup(signer.Stop)
	client := geth.NewClient(c.proxyOfGeth(func(client, server net.Conn) {
		go io.Copy(server, client)
		for lines := bufio.NewReader(server); ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				return
			}
			io.WriteString(client, strings.ReplaceAll(line, `"result":[]`, fmt.Sprintf(`"result":["%v"]`, c.account(4))))
		}
	}))
	box, err := outbox.Open(client, outbox.Settings{Directory: c.TempDir(), Signer: geth.NewClient(signerPath)})
	c.must(err)
	return c.portWith(c.nodes["A"], PortOptions{Geth: client, Outbox: box, Sends: sends}).at("/private/node2"), box
}

// replaceFirstMarker has a signing outbox send a transfer with the nonce of its first marker.
func (c *consortium) replaceFirstMarker(sent *outbox.Outbox) {
	var rival map[string]json.RawMessage
	json.Unmarshal(fmt.Appendf(nil, `{"from":"%v","to":"%v","nonce":"0x%x","maxFeePerGas":"0x2e90edd000","maxPriorityFeePerGas":"0x77359400"}`,
		c.account(2), c.account(1), c.nonces[c.account(2)]), &rival)
	if _, err := sent.Send(c.Context(), &outbox.Draft{Fields: rival, IsOwn: true}); err != nil {
		c.Fatal(err)
	}
}

// sendAt sends signed transactions to a private URL, which must accept them.
func (c *consortium) sendAt(p port, raws ...[]byte) {
	c.Helper()
	for _, raw := range raws {
		if hash := p.ask("eth_sendRawTransaction", `["%#x"]`, raw).result().Str; hash != crypto.Keccak256Hash(raw).Hex() {
			c.Fatal("the transaction has the hash", hash)
		}
	}
}

// mineUntilSettled makes blocks until a transaction is included or dropped, and returns its status.
func (c *consortium) mineUntilSettled(p port, hash common.Hash) (status reply) {
	c.until("the transaction is included or dropped", func() bool {
		c.commit(c.all()...)
		status = p.status(hash)
		return slices.Contains([]string{"included", "dropped"}, status.result().Get("state").Str)
	})
	return status
}

// boxWithNode2 returns a contract of A and B, and their group. A has the URL /private/node2 for it.
func boxWithNode2(t *testing.T) (*consortium, common.Address, *statedb.Group) {
	c, a := startPair(t)
	c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	return c, contract, c.groupAt(a, ab)
}

// The application replaces a transaction at A, but also sends it at B, where it runs. A lacks B's payload, and has not restarted.
func TestPausedGroupsURLDoesNotCallARetriedTransactionDropped(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	b := c.nodes["B"]
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 3))
	raw, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 4))
	successor, _ := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
	port, _ := c.sendingPort(true)
	c.sendAt(port, raw, successor)
	port.status(hash).want("state", "dropped")
	c.withholding("B", []string{"A"}, func() { c.relay(b, first, ab); c.relay(b, raw, ab) })
	c.commit(c.all()...)
	c.portOf(b).at(g.Path()).receipt(hash).want("status", "0x1")
	for _, method := range methodsByHash {
		port.ask(method, `["%v"]`, common.Hash{1}).want("", "refused: held")
		port.ask(method, `["%v"]`, hash).want("", "refused: held")
	}
	port.at("/").status(hash).want("", "refused: held")
}

// A has restarted with a dropped transaction for A and B. D, which is no party, pauses a group of its own with A.
func TestStrangerHoldsNoStateOfAnotherGroupsTransaction(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.private(c.nodes["D"], 0, nil, box, "A")
	c.commit(c.all()...)
	o, g := c.newOutbox(), c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	c.commit(c.all()...)
	port := o.port(a)
	port.status(hash).want("state", "dropped")
	c.holdByMarker(ad)
	c.commit(c.all()...)
	port.status(hash).want("state", "dropped")
}

// An application sends two transactions at A. The first marker is dropped, so the second does nothing.
func TestTransactionsGetNewMarkersIfTheirsDoNothing(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(1, 5))
	port, sent := c.sendingPort(true)
	c.sendAt(port, first, second)
	c.replaceFirstMarker(sent)
	c.mineUntilSettled(port, hash).want("state", "included")
	c.wantValue(contract, 0, 4, c.all()...)
	c.wantValue(contract, 1, 5, c.all()...)
}

// A transaction waits at A for an earlier nonce while the parties change. That nonce then comes through B.
func TestWaitingTransactionFollowsItsGroupUnlessItsURLNamesTheParties(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		path          string
		after         []string
		state, reason string
	}{
		"the group's URL": {"", abd, "included", ""},
		"a fixed URL":     {"/private/node2", abd, "dropped", "...which its URL does not name..."},
		"A has left":      {"", []string{"B"}, "dropped", "...none of this node's groups has its chain id..."},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startConsortium(t, abd...)
			c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
			_, contract := c.private(c.nodes["A"], 0, nil, box, "B")
			c.commit(c.all()...)
			g, request := c.groupAt(c.nodes["A"], ab), adding("D", contract)
			first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
			second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
			port, _ := c.sendingPort(true)
			c.sendAt(port.at(cmp.Or(tc.path, g.Path())), second)
			if len(tc.after) == 1 {
				request = removing("A", contract)
			}
			c.change(c.nodes, "B", request)
			c.relay(c.nodes["B"], first, tc.after)
			status := c.mineUntilSettled(port.at("/"), hash)
			status.want("state", tc.state)
			status.want("reason", tc.reason)
			for _, party := range tc.after {
				c.wantValue(contract, 0, map[string]uint64{"included": 5, "dropped": 4}[tc.state], c.nodes[party])
			}
		})
	}
}

// An application sends two transactions at A, the second with eth_sendRawTransactionSync. The first marker is replaced, and the
// application sends both at B too. One block has A's second marker, which does nothing, and then B's, whose payloads A lacks.
func TestSyncCallsNoTransactionDroppedInAPause(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	b := c.nodes["B"]
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
	port, sent := c.sendingPort(false) // or A would send the first one again before that block
	sent.MaxSyncTimeout = 5 * time.Second
	c.sendAt(port, first)
	replies := make(chan reply, 1)
	go func() { replies <- port.atOnce().ask("eth_sendRawTransactionSync", `["%#x",2000]`, second) }()
	var marker common.Hash
	c.until("the second marker is pending", func() bool {
		status := port.status(hash).result()
		marker = common.HexToHash(status.Get("hash").Str)
		return status.Get("state").Str == "pending" && marker != hash
	})
	c.replaceFirstMarker(sent)
	c.withholding("B", []string{"A"}, func() { c.relay(b, first, ab); c.relay(b, second, ab) })
	c.commit(c.all()...)
	c.portOf(b).at(g.Path()).receipt(hash).want("status", "0x1")
	port.ask("eth_getTransactionByHash", `["%v"]`, marker).want("transactionIndex", "0x1")
	port.status(hash).want("state", "pending")
	(<-replies).want("", "error: ...wasn't processed in 2s")
}

// A's marker is dropped. The application sends the same transaction at A again, and A restarts while the second marker is pending.
func TestRestartKeepsTheLatestMarker(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	o, g := c.newOutbox(), c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	c.commit(c.all()...)
	o.send(o.markerOf(g, raw))
	for range 40 { // each is a start, and the outbox reads its markers into a map
		o.port(a).at(g.Path()).status(hash).want("state", "pending")
	}
	c.commit(c.all()...)
	c.portOf(a).at(g.Path()).receipt(hash).want("status", "0x1")
}

// A creation waits at A for an earlier nonce. That comes through B, whose payload A lacks.
func TestWaitingCreationIsKnown(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	creation, _ := c.signWith(g.ChainID, g.FirstNonce+1, nil, box)
	port, _ := c.sendingPort(true)
	c.sendAt(port.at(g.Path()), creation)
	created := crypto.CreateAddress(c.account(user), g.FirstNonce+1)
	public, _ := c.sign(2, &created, write(0, 4)).MarshalBinary()
	port.at("/").ask("eth_sendRawTransaction", `["%#x"]`, public).want("", "error: ...is private to...")
	c.withholding("B", []string{"A"}, func() { c.relay(c.nodes["B"], first, ab) })
	c.commit(c.all()...)
	port.at(g.Path()).ask("eth_sendRawTransaction", `["%#x"]`, creation).want("", "error: already known")
}

// The group's only transaction so far has failed, so it has no contract whose parties could change when B leaves.
func TestTransactionForAnAbandonedGroupIsDropped(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, nil, []byte{0xfe})
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, nil, box)
	port, _ := c.sendingPort(true)
	c.sendAt(port, second)
	c.relay(c.nodes["B"], first, ab)
	c.edit("B", hasLeft, a)
	status := c.mineUntilSettled(port.at("/"), hash)
	status.want("state", "dropped")
	status.want("reason", "...member...")
}

var methodsByHash = []string{"quorumkit_transactionStatus", "eth_getTransactionReceipt", "eth_getTransactionByHash"}

func (c *consortium) newOutbox() lastingOutbox {
	return lastingOutbox{c, geth.NewClient(c.geth), c.TempDir()}
}

// port returns a node's port after a restart of the outbox.
func (o lastingOutbox) port(x *Node) port {
	return o.portWith(x, PortOptions{Geth: o.client, Outbox: o.open()})
}

// A's marker is dropped, and the transaction runs with B's. A change then brings the group another chain id, and A loses B's payload.
func TestRetriedTransactionKeepsItsStateAfterAnotherChainID(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	_, wider := c.private(a, 0, nil, box, abd...)
	c.commit(c.all()...)
	o, g := c.newOutbox(), c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	lose := c.toLose(func() { c.relay(c.nodes["B"], raw, ab) })
	move, movesChainID := removing("D", wider), true
	move.KeepChainID = &movesChainID
	c.change(c.nodes, "A", move)
	paths := []string{"/", c.groupAt(a, ab).Path()}
	if paths[1] == g.Path() {
		t.Fatal("the group still has its chain id")
	}
	for _, path := range paths {
		o.port(a).at(path).status(hash).want("state", "included")
		o.port(a).at(path).receipt(hash).want("status", "0x1")
	}
	a = lose()
	for _, path := range paths {
		o.port(a).at(path).status(hash).want("state", "refused: held")
	}
	o.port(a).at(paths[1]).receipt(hash).want("", "refused: held")
}

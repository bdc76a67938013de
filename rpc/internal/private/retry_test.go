package private

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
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

// OpenURLsWith is OpenURLs with an outbox of the test's. If sends is set, it starts the outbox and the queue. It is set by
// gate_test.go.
var OpenURLsWith func(t *testing.T, x *Node, client *geth.Client, box *outbox.Outbox, sends bool) func(path string) Port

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

func (o lastingOutbox) ports(x *Node) func(string) Port {
	return OpenURLsWith(o.T, x, o.client, o.open(), false)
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
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	behind := c.blockAt(c.commit(c.all()...))
	o, nonce := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.nonces[c.account(2)]
	data, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), Nonce: nonce, To: &contract, Data: write(0, 4), Gas: 1e6}, "", ab)
	if err != nil {
		t.Fatal(err)
	}
	marker := c.sign(2, &wire.MarkerAddress, data)
	o.send(&outbox.Draft{Signed: marker}, &outbox.Draft{Signed: o.rivalOf(nonce)})
	c.chain.Rollback() // the proposer's pool has the marker, and not its replacement
	c.publish(marker)
	c.commit(c.all()...)
	params, paths := fmt.Sprintf(`["%v"]`, marker.Hash()), []string{"/", c.groupAt(a, ab).Path()}
	port := o.ports(a)("/")
	if status, state := c.statusAt(port, marker.Hash()), port("quorumkit_transactionStatus", params); status != "0x1" || state.Get("result.state").Str != "included" {
		t.Fatal("the scene is wrong:", status, state.Raw)
	}
	c.wantValue(contract, 0, 4, a)

	urls := o.ports(c.beginRepair(behind))
	for _, path := range paths {
		if receipt := urls(path)("eth_getTransactionReceipt", params); receipt.Get("error.data.reason").Str != "syncing" {
			t.Fatal("the scene is wrong:", receipt.Raw)
		}
		if now := urls(path)("quorumkit_transactionStatus", params); now.Get("result").Exists() && now.Get("result.state").Str != "included" {
			t.Errorf("at %s the state was included, and is %s", path, now.Get("result").Raw)
		}
	}
}

// A's marker for a signed transaction does not get into a block. The application sends the same transaction at B, where it runs.
func TestRetriedTransactionKeepsItsState(t *testing.T) {
	t.Parallel()
	for _, scene := range []string{"stuck, rebuild", "stuck, restore", "dropped, rebuild", "dropped, restore"} {
		t.Run(scene, func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			c.commit(c.all()...)
			c.backUp("A")
			a = c.nodes["A"]
			c.commit(c.all()...)
			o, g := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.groupAt(a, ab)
			raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
			if strings.HasPrefix(scene, "stuck") {
				c.nonces[c.account(2)]++ // the marker waits for an earlier nonce
				o.send(o.markerOf(g, raw))
			} else {
				o.dropMarker(g, raw)
			}
			c.relay(c.nodes["B"], raw, ab)
			last := c.commit(c.all()...)
			params, port := fmt.Sprintf(`["%v"]`, hash), o.ports(a)("/")
			if status, state := c.statusAt(port, hash), port("quorumkit_transactionStatus", params); status != "0x1" || state.Get("result.state").Str != "included" {
				t.Fatal("the scene is wrong:", status, state.Raw)
			}

			if strings.HasSuffix(scene, "rebuild") {
				c.stops["A"]()
				if err := os.RemoveAll(c.stores["A"]); err != nil {
					t.Fatal(err)
				}
				a = c.node("A", c.stores["A"])
				defer a.Close()
			} else {
				c.stops["B"]()
				c.setComparison("A", "B", tm.ComparisonFailed)
				a = c.restore("A")
				c.wait(a, last)
			}
			for _, path := range []string{"/", g.Path()} {
				for _, method := range []string{"quorumkit_transactionStatus", "eth_getTransactionReceipt", "eth_getTransactionByHash"} {
					if now := o.ports(a)(path)(method, params); !now.Get("error.data.reason").Exists() {
						t.Errorf("at %s %s is not refused: %s", path, method, now.Raw)
					}
				}
			}
		})
	}
}

type markerSigner struct{ key hexutil.Bytes }

func (s markerSigner) MarkerKey() hexutil.Bytes { return s.key }

// signingOutbox returns an outbox that signs markers with the account 2, and a client of the test's geth that lists the account 4.
func (c *consortium) signingOutbox() (*geth.Client, *outbox.Outbox) {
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
	if err != nil {
		c.Fatal(err)
	}
	return client, box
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
func (c *consortium) sendAt(port Port, raws ...[]byte) {
	c.Helper()
	for _, raw := range raws {
		answer := port("eth_sendRawTransaction", fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw)))
		if answer.Get("result").Str != crypto.Keccak256Hash(raw).Hex() {
			c.Fatal(answer.Raw)
		}
	}
}

// mineUntilSettled makes blocks until a transaction is included or dropped, and returns its state.
func (c *consortium) mineUntilSettled(port Port, hash common.Hash) (status gjson.Result) {
	c.Helper()
	c.until("the transaction is included or dropped", func() bool {
		c.commit(c.all()...)
		status = port("quorumkit_transactionStatus", fmt.Sprintf(`["%v"]`, hash)).Get("result")
		return status.Get("state").Str == "included" || status.Get("state").Str == "dropped"
	})
	return status
}

// boxWithNode2 returns a contract of A and B, and their group. A has the URL /private/node2 for it.
func boxWithNode2(t *testing.T) (*consortium, common.Address, *statedb.Group) {
	c, a := tagsOnlyPair(t)
	c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	return c, contract, c.groupAt(a, ab)
}

// The application replaces a transaction at A, but also sends it at B, where it runs. A lacks B's payload, and has not restarted.
func TestPausedGroupsURLDoesNotCallARetriedTransactionDropped(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	a, b := c.nodes["A"], c.nodes["B"]
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 3))
	raw, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 4))
	successor, _ := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
	client, sent := c.signingOutbox()
	urls := OpenURLsWith(t, a, client, sent, true)
	port, params := urls("/private/node2"), fmt.Sprintf(`["%v"]`, hash)
	c.sendAt(port, raw, successor)
	if state := port("quorumkit_transactionStatus", params); state.Get("result.state").Str != "dropped" {
		t.Fatal("the scene is wrong:", state.Raw)
	}
	c.withholding("B", []string{"A"}, func() {
		c.relay(b, first, ab)
		c.relay(b, raw, ab)
	})
	c.commit(c.all()...)
	if atB := c.receiptText("B", g.Path(), hash); !strings.HasPrefix(atB, "0x1 ") || len(a.CurrentHolds()) != 1 {
		t.Fatal("the scene is wrong:", atB, a.Status().Held)
	}
	for _, method := range []string{"quorumkit_transactionStatus", "eth_getTransactionReceipt", "eth_getTransactionByHash"} {
		if other := port(method, fmt.Sprintf(`["%v"]`, common.Hash{1})); other.Get("error.data.reason").Str != "held" {
			t.Fatal("the scene is wrong:", other.Raw)
		}
		if now := port(method, params); !now.Get("error.data.reason").Exists() {
			t.Errorf("B has status 1, and at A's URL of the paused group %s is not refused: %s", method, now.Get("result").Raw)
		}
	}
	if now := urls("/")("quorumkit_transactionStatus", params); !now.Get("error.data.reason").Exists() {
		t.Error("the plain URL says", now.Raw)
	}
}

// A has restarted with a dropped transaction for A and B. D, which is no party, pauses a group of its own with A.
func TestStrangerHoldsNoStateOfAnotherGroupsTransaction(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.private(c.nodes["D"], 0, nil, box, "A")
	c.commit(c.all()...)
	o, g := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	c.commit(c.all()...)
	port, params := o.ports(a)("/"), fmt.Sprintf(`["%v"]`, hash)
	if before := port("quorumkit_transactionStatus", params); before.Get("result.state").Str != "dropped" {
		t.Fatal("the scene is wrong:", before.Raw)
	}
	c.holdByMarker(ad)
	c.commit(c.all()...)
	if now := port("quorumkit_transactionStatus", params); now.Get("error").Exists() {
		t.Error("the group of A and B is not paused, and the state of its transaction is refused:", now.Get("error").Raw)
	}
}

// An application sends two transactions at A. The first marker is dropped, so the second does nothing.
func TestTransactionsGetNewMarkersIfTheirsDoNothing(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(1, 5))
	client, sent := c.signingOutbox()
	port := OpenURLsWith(t, c.nodes["A"], client, sent, true)("/private/node2")
	c.sendAt(port, first, second)
	c.replaceFirstMarker(sent)
	if status := c.mineUntilSettled(port, hash); status.Get("state").Str != "included" {
		t.Fatal(status)
	}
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
		"a fixed URL":     {"/private/node2", abd, "dropped", "which its URL does not name"},
		"A has left":      {"", []string{"B"}, "dropped", "none of this node's groups has its chain id"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
			_, contract := c.private(c.nodes["A"], 0, nil, box, "B")
			c.commit(c.all()...)
			g, request := c.groupAt(c.nodes["A"], ab), adding("D", contract)
			first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
			second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
			client, sent := c.signingOutbox()
			urls := OpenURLsWith(t, c.nodes["A"], client, sent, true)
			c.sendAt(urls(cmp.Or(tc.path, g.Path())), second)
			if len(tc.after) == 1 {
				request = removing("A", contract)
			}
			c.change(c.nodes, "B", request)
			c.relay(c.nodes["B"], first, tc.after)

			status := c.mineUntilSettled(urls("/"), hash)
			if status.Get("state").Str != tc.state || !strings.Contains(status.Get("reason").Str, tc.reason) {
				t.Fatal(status)
			}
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
	a, b := c.nodes["A"], c.nodes["B"]
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
	client, sent := c.signingOutbox()
	sent.MaxSyncTimeout = 5 * time.Second
	urls := OpenURLsWith(t, a, client, sent, false) // or A would send the first one again before that block
	port, params := urls("/private/node2"), fmt.Sprintf(`["%v"]`, hash)
	c.sendAt(port, first)
	answer, other := make(chan gjson.Result, 1), urls("/private/node2")
	go func() {
		answer <- other("eth_sendRawTransactionSync", fmt.Sprintf(`["%v",2000]`, hexutil.Bytes(second)))
	}()
	var marker common.Hash
	c.until("the second marker is pending", func() bool {
		state := port("quorumkit_transactionStatus", params)
		marker = common.HexToHash(state.Get("result.hash").Str)
		return state.Get("result.state").Str == "pending" && marker != hash
	})
	c.replaceFirstMarker(sent)
	c.withholding("B", []string{"A"}, func() {
		c.relay(b, first, ab)
		c.relay(b, second, ab)
		c.commit(c.all()...)
	})
	if atB := c.receiptText("B", g.Path(), hash); !strings.HasPrefix(atB, "0x1 ") || len(a.CurrentHolds()) != 1 {
		t.Fatal("the scene is wrong:", atB, a.Status().Held)
	}
	if index := port("eth_getTransactionByHash", fmt.Sprintf(`["%v"]`, marker)).Get("result.transactionIndex").Str; index != "0x1" {
		t.Fatal("the scene is wrong:", index)
	}
	if now := port("quorumkit_transactionStatus", params); now.Get("result.state").Str == "dropped" {
		t.Error("B has status 1, and the paused group's URL at A says", now.Get("result").Raw)
	}
	if now := <-answer; strings.Contains(now.Get("error.message").Str, "dropped") {
		t.Error("B has status 1, the group is paused, and eth_sendRawTransactionSync at A says", now.Get("error").Raw)
	}
}

// A's marker is dropped. The application sends the same transaction at A again, and A restarts while the second marker is pending.
func TestRestartKeepsTheLatestMarker(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	o, g := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	c.commit(c.all()...)
	o.send(o.markerOf(g, raw))
	params, states := fmt.Sprintf(`["%v"]`, hash), map[string]int{}
	for range 40 { // each is a start
		states[o.ports(a)(g.Path())("quorumkit_transactionStatus", params).Get("result.state").Str]++
	}
	c.commit(c.all()...)
	if receipt := c.receiptText("A", g.Path(), hash); !strings.HasPrefix(receipt, "0x1 ") {
		t.Fatal("the scene is wrong:", receipt)
	}
	if states["dropped"] > 0 {
		t.Error("the transaction was pending, and has run with the next block; its states after 40 starts were", states)
	}
}

// A creation waits at A for an earlier nonce. That comes through B, whose payload A lacks.
func TestWaitingCreationIsKnown(t *testing.T) {
	t.Parallel()
	c, contract, g := boxWithNode2(t)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	creation, _ := c.signWith(g.ChainID, g.FirstNonce+1, nil, box)
	client, sent := c.signingOutbox()
	urls := OpenURLsWith(t, c.nodes["A"], client, sent, true)
	wantRefusal := func(path string, raw []byte, text string) {
		answer := urls(path)("eth_sendRawTransaction", fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw)))
		if !strings.Contains(answer.Get("error.message").Str, text) {
			t.Error(answer.Raw)
		}
	}
	c.sendAt(urls(g.Path()), creation)
	created := crypto.CreateAddress(c.account(3), g.FirstNonce+1)
	public, _ := c.sign(2, &created, write(0, 4)).MarshalBinary()
	wantRefusal("/", public, "is private to")
	c.withholding("B", []string{"A"}, func() {
		c.relay(c.nodes["B"], first, ab)
		c.commit(c.all()...)
		wantRefusal(g.Path(), creation, "already known")
	})
}

// The group's only transaction so far has failed, so it has no contract whose parties could change when B leaves.
func TestTransactionForAnAbandonedGroupIsDropped(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	c.edit("B", func(m *fakeManager) { m.name = "node2" }, c.all()...)
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	first, _ := c.signWith(g.ChainID, g.FirstNonce, nil, []byte{0xfe})
	second, hash := c.signWith(g.ChainID, g.FirstNonce+1, nil, box)
	client, sent := c.signingOutbox()
	urls := OpenURLsWith(t, a, client, sent, true)
	c.sendAt(urls("/private/node2"), second)
	c.relay(c.nodes["B"], first, ab)
	c.edit("B", hasLeft, a)
	if status := c.mineUntilSettled(urls("/"), hash); status.Get("state").Str != "dropped" || !strings.Contains(status.Raw, "member") {
		t.Error(status)
	}
}

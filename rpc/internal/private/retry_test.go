package private

import (
	"fmt"
	"math/big"
	"os"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// OpenURLsWith is OpenURLs with an outbox of the test's. It is set by gate_test.go.
var OpenURLsWith func(t *testing.T, x *Node, client *geth.Client, box *outbox.Outbox) func(path string) Port

// lastingOutbox is an outbox that outlasts restarts.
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
	return OpenURLsWith(o.T, x, o.client, o.open())
}

// rivalOf returns a transfer of the account 2 that replaces its transaction with a nonce.
func (o lastingOutbox) rivalOf(nonce uint64) *types.Transaction {
	to := o.account(1)
	return types.MustSignNewTx(o.keys[2], types.LatestSigner(o.config), &types.DynamicFeeTx{
		ChainID: o.config.ChainID, Nonce: nonce, To: &to, Gas: 100_000, GasFeeCap: big.NewInt(2e11), GasTipCap: big.NewInt(2e9),
	})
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
			}
			nonce := c.nonces[c.account(2)]
			data, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), Nonce: nonce, Signed: raw}, "", ab)
			if err != nil {
				t.Fatal(err)
			}
			alias := &outbox.Alias{Hash: hash, ChainID: g.ChainID.Uint64(), From: c.account(3), Nonce: g.FirstNonce}
			drafts := []*outbox.Draft{{Signed: c.sign(2, &wire.MarkerAddress, data), Alias: alias}}
			if strings.HasPrefix(scene, "dropped") {
				drafts = append(drafts, &outbox.Draft{Signed: o.rivalOf(nonce)})
			}
			o.send(drafts...)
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

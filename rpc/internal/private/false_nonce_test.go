package private

import (
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// groupWithANonce has D add A to a real contract, with D's own chain id. D chooses the next nonce that it hands over for an account.
func groupWithANonce(t *testing.T, account int, choose func(*consortium) uint64) (c *consortium, nonce uint64) {
	c = newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	d, alone := c.nodes["D"], wire.PartiesHash([]string{"D"})
	_, contract := c.private(d, 0, nil, box)
	nonce = choose(c)
	d.forgeNonce(statedb.Lineage{Parties: alone, Origin: alone}, c.account(account), nonce, c.commit(c.all()...))
	c.commit(c.all()...)
	c.change(c.nodes, "D", withChainID(adding("A", contract)))
	return c, nonce
}

func (c *consortium) reachNonce(i int, nonce uint64) {
	for to := c.account(i); c.nonces[to] < nonce; {
		c.public(i, &to, nil)
	}
	c.commit(c.all()...)
}

// relayByD sends a signed transaction to the group of A and D, in a marker of D's account.
func (c *consortium) relayByD(signed []byte) common.Hash {
	marker, err := c.nodes["D"].deliverNow(c.Context(), &wire.Transaction{From: c.account(1), Nonce: c.nonces[c.account(1)], Signed: signed}, "", ad)
	if err != nil {
		c.Fatal("setup: ", err)
	}
	return c.public(1, &wire.MarkerAddress, marker).Hash()
}

// At a private URL, the node's own account signs with its marker's nonce. D sends such a transaction of A's again.
func TestHandedOverNonceLetsNoSignedTransactionRunTwice(t *testing.T) {
	t.Parallel()
	c, nonce := groupWithANonce(t, 0, func(c *consortium) uint64 { return c.nonces[c.account(0)] + 10 })
	a := c.nodes["A"]
	_, own := c.private(a, 0, nil, counter, "D") // A's contract, not D's
	c.reachNonce(0, nonce)
	g := c.groupAt(a, ad)
	tx := types.MustSignNewTx(c.keys[0], types.NewLondonSigner(g.ChainID), &types.DynamicFeeTx{ChainID: g.ChainID, Nonce: nonce, To: &own, Gas: 1e6})
	signed, _ := tx.MarshalBinary()
	c.relay(a, signed, ad)
	c.commit(c.all()...)
	c.wantValue(own, 0, 1, a)

	c.relayByD(signed)
	c.commit(c.all()...)
	c.wantValue(own, 0, 1, a)
}

// A user's wallet takes its nonce from the group's URL, and creates a contract. With the same public nonce, the user later creates one
// for A and B. D is no party of that group, and has invented no contract.
func TestHandedOverNonceTakesNoAddressOfAnotherGroup(t *testing.T) {
	t.Parallel()
	c, nonce := groupWithANonce(t, 3, func(c *consortium) uint64 { return c.nonces[c.account(3)] + 10 })
	a, b := c.nodes["A"], c.nodes["B"]
	c.signedCounter(a, ad)
	c.reachNonce(3, nonce)
	tx, _ := c.private(b, 3, nil, box, "A")
	c.commit(c.all()...)
	if atA, atB := c.statusAt(c.lenientPort(a), tx), c.statusAt(c.lenientPort(b), tx); atA != "0x1" || atB != "0x1" {
		t.Errorf("the creation has the status %q at A, and %q at B", atA, atB)
	}
}

func TestHandedOverNonceOfAnotherGroupIsRefused(t *testing.T) {
	t.Parallel()
	c, nonce := groupWithANonce(t, 3, func(c *consortium) uint64 { return c.founded(ab).FirstNonce })
	a, b := c.nodes["A"], c.nodes["B"]
	g := c.groupAt(a, ad)
	raw, _ := c.signWith(g.ChainID, nonce, nil, counter)
	c.relayByD(raw)
	c.commit(c.all()...)
	contract, _ := c.signedCounter(b, ab)
	c.commit(c.all()...)
	if parties, _ := a.Contract(contract); !slices.Equal(parties, ab) {
		t.Errorf("the contract of A and B has the parties %v at A", parties)
	}
}

func TestRangeOfNoncesHasItsEnds(t *testing.T) {
	t.Parallel()
	const first = 1 << 52
	for nonce, isInRange := range map[uint64]bool{0: false, first - 1: false, first: true, first + 1<<24 - 1: true, first + 1<<24: false} {
		if err := statedb.CheckNonce(first, nonce); (err == nil) != isInRange {
			t.Errorf("nonce %d: %v", nonce, err)
		}
	}
}

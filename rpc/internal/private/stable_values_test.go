package private

import (
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Values that the chain, wallets or the other nodes keep, and rules that need no node.

// Markers and records stay on the chain, so these values must never change.
func TestTagsAndDecisionsAreStable(t *testing.T) {
	key, hash := wire.NewTagKey([]byte{1}, wire.PartiesHash(ab), 1), make([]byte, tm.HashBytes)
	content := wire.Decision{Kind: 1, Chain: [8]byte{2}, Block: 3, Number: 4, Span: wire.Span{First: 5, Last: 6}, Proposal: common.Address{7}, Change: common.Hash{8}, Digest: common.Hash{9}, Attachment: []byte{10}, Flags: []byte{11}}
	state := statedb.Snapshot{Contracts: []common.Address{{1}}, State: common.Hash{2}, Origin: common.Hash{3}, Nonces: []statedb.AccountNonce{{Account: common.Address{4}, Next: 5}}, Markers: []wire.Position{wire.PositionOf(6, 7)}, Parts: nil}
	got := crypto.Keccak256Hash(
		key.Tagged(hash, wire.MarkerInput(hash, common.Address{2}, 3)), key.Tagged(hash, wire.AnnouncementInput(hash)), ledger.AnnouncedName(common.Hash{4}),
		content.Encode(), state.Digest().Bytes(),
	)
	if got != common.HexToHash("0x46f2e1f0a42723a1d382594ca338c7aced11159dc50c483b918efce2476116b2") {
		t.Error(got)
	}
}

// Wallets keep these numbers, so they must never change.
func TestGroupChainIDAndFirstNonceAreStable(t *testing.T) {
	g := statedb.Lineage{Parties: wire.PartiesHash(ab), Origin: wire.PartiesHash(ab)}
	id, nonce := g.ChainID(big.NewInt(1337)), g.FirstNonce(big.NewInt(1337))
	if id.Uint64() != 1659846121244044 || nonce != 7396300702089216 {
		t.Error(id, nonce)
	}
}

func TestListWithALineBreakIsNoOtherList(t *testing.T) {
	if joined := []string{"A\nB", "D"}; wire.PartiesHash(joined) == wire.PartiesHash(abd) || wire.IsSet(joined) || wire.PartiesHash([]string{""}) == wire.PartiesHash(nil) {
		t.Error("a malformed list passes for a set of parties")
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

func TestReachesOthersIgnoresData(t *testing.T) {
	for code, want := range map[string]bool{
		"60f100":     false, // PUSH1 with the byte of CALL
		"00fea2f1f4": false, // metadata
		"005bf4":     true,
		"5f3b":       true,
	} {
		if got := ledger.ReachesOthers(common.FromHex(code)); got != want {
			t.Errorf("%s: got %v", code, got)
		}
	}
}

func TestOperandOfAmsterdamsStackInstructionsIsNoInstruction(t *testing.T) {
	if !ledger.ReachesOthers([]byte{byte(vm.DUPN), byte(vm.STOP), byte(vm.CALL)}) {
		t.Error("the operand counts as STOP")
	}
}

func TestOnlyUnknownRulesOfTheChainAreRefused(t *testing.T) {
	for rules, refusal := range map[string]string{
		`{"chainId":7,"londonBlock":0,"osakaTime":0,"amsterdamTime":9223372036854775807}`: "",
		`{"chainId":7,"laterTime":null,"enableLater":false,"laterAddress":"0x00"}`:        "",
		`{"chainId":7,"laterTime":0}`:      "the rule laterTime",
		`{"chainId":7,"laterBlock":12}`:    "the rule laterBlock",
		`{"chainId":7,"enableLater":true}`: "the rule enableLater",
		`null`:                             "does not tell",
	} {
		_, err := evm.ParseChainRules([]byte(rules))
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
			t.Errorf("%s: got %v, want %q", rules, err, refusal)
		}
	}
}

package private

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// An indexer asks nodes about blocks at all their URLs, and fails if an answer differs from an earlier one.
type indexer struct {
	*consortium
	publicBox common.Address
	urls      map[string][]string         // of the groups that each node has been in, by its name
	aliases   map[common.Hash]common.Hash // the signed hashes, by marker
	oneIn     uint32                      // of the questions is asked, always the same ones
	seenFrom  map[string]uint64           // the block in which a node was first asked about a chain; see firstPromised
}

func newIndexer(n *network, seed uint64) *indexer {
	for party, m := range n.managers {
		m.name = "node" + party
	}
	return &indexer{
		consortium: newConsortium(n, seed), urls: map[string][]string{},
		aliases: map[common.Hash]common.Hash{}, oneIn: 1, seenFrom: map[string]uint64{},
	}
}

// ask asks a node about some blocks. Unless it must answer, it may refuse.
func (i *indexer) ask(party string, mustAnswer bool, blocks ...*types.Block) {
	x, node := i.nodes[party], i.managers[party].name // a node keeps its name with a new key
	for _, contract := range i.contracts {
		if parties, err := x.WritableParties(contract); err == nil && !i.isInvented(party, contract) && !i.hasLostChainID(x, parties) {
			i.urls[node] = wire.Union(i.urls[node], []string{i.groupAt(x, parties).Path(), i.listedURL(parties)})
		}
	}
	permitted := slices.Concat(lastingRefusals, passingRefusals)
	if mustAnswer {
		permitted = lastingRefusals
	}
	for _, path := range append([]string{"/", "/ordered"}, i.urls[node]...) {
		if i.hasOldMember && !strings.HasPrefix(path, "/private/") {
			continue // it also shows the groups that are not final
		}
		if i.isOfFormerKey(path) && !x.Journal.IsTagsOnly.Load() {
			continue // the group with the new key need not be final, and then lists the logs of all groups
		}
		port := i.portOf(x).at(path).atOnce()
		chain := chainAt(port)
		if i.isOfFormerKey(path) && mustAnswer { // a group that was never opened waits while the node compares payloads with the new key
			port = i.patientPortOf(x).at(path)
		}
		for _, block := range blocks {
			for _, question := range i.questions(party, path, chain, block) {
				method, params, _ := strings.Cut(question, " ")
				if r := port.ask(method, "%s", params); r.hasResult() {
					i.remember(node, r.result().Raw, chain, question, block.Hash())
				} else {
					i.counts["refused at the port"]++
					r.want("", permitted...)
				}
				if i.Failed() {
					i.Fatalf("%s at %s: %+v", party, path, x.Status())
				}
			}
		}
	}
}

// isOfFormerKey reports whether a URL names a node that has got a new key, so that the URL now stands for another group.
func (i *indexer) isOfFormerKey(path string) bool {
	renewed := i.managers["N"]
	return renewed != nil && strings.Contains(path, renewed.name)
}

func (i *indexer) listedURL(parties []string) string {
	var names []string
	for _, party := range parties {
		names = append(names, i.managers[party].name)
	}
	return "/private/" + strings.Join(names, ",")
}

// chainAt returns the chain id of a private URL, or "" if it refuses, and otherwise the path. Both URLs of a group must give the same
// answers, and the one that names parties shows another chain once their id has moved.
func chainAt(p port) string {
	if !strings.HasPrefix(p.path, "/private/") {
		return p.path
	}
	r := p.ask("eth_chainId", "[]")
	if r.hasResult() {
		return r.result().Str
	}
	r.want("", slices.Concat(passingRefusals, lastingRefusals, goneURL)...)
	return ""
}

func (i *indexer) questions(party, path, chain string, block *types.Block) (all []string) {
	add := func(format string, values ...any) {
		if question := fmt.Sprintf(format, values...); chain != "" && crc32.ChecksumIEEE([]byte(chain+question))%i.oneIn == 0 {
			all = append(all, question)
		}
	}
	x, number, first := i.nodes[party], block.NumberU64(), i.firstPromised(party, chain)
	if number < first {
		return nil
	}
	add(`eth_getLogs [{"fromBlock":"0x%x","toBlock":"0x%x"}]`, first, number)
	add(`eth_getBlockReceipts ["0x%x"]`, number)
	if !strings.HasPrefix(chain, "/") { // elsewhere a block's bloom admits everything while a group is paused
		add(`eth_getBlockByNumber ["0x%x",true]`, number)
	}
	isOfGroup := strings.HasPrefix(path, statedb.GroupPrefix) // the URL that names parties shows their state at all blocks
	if isOfGroup {
		add(`eth_getTransactionCount ["%v","0x%x"]`, i.account(3), number)
	}
	for _, contract := range append([]common.Address{i.publicBox}, i.contracts...) {
		if i.hasOldMember && contract != i.publicBox && (!x.IsPrivate(contract) || i.isInvented(party, contract)) {
			continue // a forged change can put a contract there, which logs by address and calls then show
		}
		add(`eth_getLogs [{"fromBlock":"0x%x","toBlock":"0x%x","address":"%v"}]`, first, number, contract)
		if chain == "/" {
			add(`eth_getStorageAt ["%v","0x0","0x%x"]`, contract, number)
		} else if isOfGroup {
			code := program.New().Push(contract).Op(vm.EXTCODESIZE, vm.CHAINID, vm.ADD, vm.PUSH0, vm.MSTORE).Return(0, 32)
			add(`eth_call [{"data":"0x%x"},"0x%x"]`, code.Bytes(), number)
		}
		if chain == "/" || isOfGroup {
			for _, call := range callsWithOverrides(contract, isOfGroup) {
				add(`eth_call [%s,"0x%x",%s]`, call[0], number, call[1])
			}
		}
	}
	for _, tx := range block.Transactions() {
		if i.hasOldMember && isPrivateLike(tx) {
			if receipt, _ := x.Receipt(tx.Hash(), number); receipt == nil || !isOfFinalGroup(x, receipt) {
				continue
			}
		}
		add(`eth_getTransactionReceipt ["%v"]`, tx.Hash())
		if alias, isSigned := i.aliases[tx.Hash()]; isSigned {
			add(`eth_getTransactionReceipt ["%v"]`, alias)
		}
	}
	return all
}

// callsWithOverrides returns calls that read a box, each with its overrides.
func callsWithOverrides(contract common.Address, isOfGroup bool) [][2]string {
	read := func(to common.Address) string { return fmt.Sprintf(`{"to":"%v","data":"0x%x"}`, to, word(0)) }
	code := program.New().Push(contract).Op(vm.EXTCODESIZE, vm.PUSH0, vm.SLOAD, vm.ADD, vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes()
	calls := [][2]string{
		{read(contract), fmt.Sprintf(`{"%v":{"stateDiff":{"0x%x":"0x%x"}}}`, contract, word(1), word(2))},
		{read(contract), fmt.Sprintf(`{"%v":{"code":"0x%x"}}`, contract, code)},
	}
	if unused := (common.Address{0xab}); isOfGroup { // at the plain URL, such code sees only the public chain
		calls = append(calls, [2]string{read(unused), fmt.Sprintf(`{"%v":{"code":"0x%x"}}`, unused, code)})
	}
	return calls
}

var (
	// A node may always refuse a time in which it was no party, and a contract of other parties. A receipt is null on a chain that lacks it.
	lastingRefusals = []string{"refused: no_history", "error: ...is private to...", "null"}
	passingRefusals = []string{"refused: syncing", "refused: held", "refused: stopped", "refused: incomplete"}
	goneURL         = []string{"error: ...no party of a private group...", "error: ...is not a member of the network..."}
)

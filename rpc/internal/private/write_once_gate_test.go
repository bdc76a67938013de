package private_test

import (
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/privateapi"
)

// What an answer rests on.
type need int

const (
	nothing   need = iota // it is given in every state
	lists                 // that the blocks have run
	existence             // also, that the node knows whether it has the contract
	payload               // the transaction's payload
	results               // the group's results
	allLogs               // the results of all groups, except those of stopped contracts
	ownTest               // the method sends, or follows a cursor; see the tests of the package privateapi
)

type row struct {
	params       string
	plain, group need
}

const (
	call   = `[{"to":"CONTRACT","data":"0x00"},"latest"]`
	write  = `[{"from":"PUBLIC","to":"CONTRACT","data":"0x00"}]`
	byHash = `["MARKER"]`
)

var rows = map[string]row{
	"eth_call":                       {call, results, results},
	"eth_estimateGas":                {call, results, results},
	"debug_traceCall":                {call, results, results},
	"eth_getCode":                    {`["CONTRACT","latest"]`, results, results},
	"eth_getStorageAt":               {`["CONTRACT","0x0","latest"]`, results, results},
	"eth_storageRoot":                {`["CONTRACT","latest"]`, results, results},
	"eth_getTransactionCount":        {`["CONTRACT","latest"]`, results, results},
	"eth_getContractPrivacyMetadata": {`["CONTRACT"]`, results, results},

	"eth_getTransactionReceipt":        {byHash, results, results},
	"eth_getPrivateTransactionReceipt": {byHash, results, results},
	"debug_traceTransaction":           {byHash, results, results},
	"eth_getPrivateTransactionByHash":  {byHash, payload, payload},
	"eth_getQuorumPayload":             {`["PAYLOAD"]`, payload, payload},
	"eth_getTransactionByHash":         {byHash, nothing, payload},
	"eth_getRawTransactionByHash":      {byHash, nothing, nothing},
	"debug_getRawTransaction":          {byHash, nothing, nothing},
	"quorumkit_transactionStatus":      {byHash, nothing, nothing},

	"eth_getLogs":           {`[{"fromBlock":"NUMBER"}]`, allLogs, results},
	"eth_getLogs, contract": {`[{"fromBlock":"NUMBER","address":"CONTRACT"}]`, results, results},
	"eth_getLogs, public":   {`[{"fromBlock":"NUMBER","address":"PUBLIC"}]`, nothing, ownTest},
	"eth_getBlockReceipts":  {`["NUMBER"]`, allLogs, results},
	"eth_getBlockByNumber":  {`["NUMBER",true]`, nothing, results},
	"eth_getBlockByHash":    {`["BLOCK",true]`, nothing, results},
	"eth_getHeaderByNumber": {`["NUMBER"]`, nothing, results},
	"eth_getHeaderByHash":   {`["BLOCK"]`, nothing, results},

	"eth_getTransactionByBlockHashAndIndex":      {`["BLOCK","0x2"]`, nothing, results},
	"eth_getTransactionByBlockNumberAndIndex":    {`["NUMBER","0x2"]`, nothing, results},
	"eth_getRawTransactionByBlockHashAndIndex":   {`["BLOCK","0x2"]`, nothing, results},
	"eth_getRawTransactionByBlockNumberAndIndex": {`["NUMBER","0x2"]`, nothing, results},

	// These refuse a private contract, and must never take it for an empty address.
	"eth_sendTransaction":      {write, existence, ownTest},
	"personal_sendTransaction": {write, existence, ownTest},
	"eth_fillTransaction":      {write, existence, ownTest},
	"eth_createAccessList":     {call, existence, existence},
	"eth_simulateV1":           {`[{"blockStateCalls":[{"calls":[{"to":"CONTRACT"}]}]}]`, existence, existence},
	"eth_getProof":             {`["CONTRACT",[],"latest"]`, existence, existence},
	"eth_getStorageValues":     {`[{"CONTRACT":[]},"latest"]`, existence, existence},
	"debug_storageRangeAt":     {`["BLOCK",0,"CONTRACT","0x",1]`, existence, existence},
	"quorumkit_checkPublic":    {`[["CONTRACT"]]`, existence, existence},

	"quorumkit_privateParties":                 {`["PUBLIC"]`, nothing, nothing},
	"quorumkit_privateContracts":               {`[]`, lists, lists},
	"quorumkit_privateGroups":                  {`[]`, lists, lists},
	"quorumkit_privateGroup":                   {`[["node1"]]`, lists, lists},
	"quorumkit_partyChanges":                   {`[]`, lists, lists},
	"quorumExtension_activeExtensionContracts": {`[]`, lists, lists},

	"quorumkit_privateStatus":         {`[]`, nothing, nothing},
	"quorumkit_privateMembers":        {`[]`, nothing, nothing},
	"quorumkit_acknowledgeIncident":   {byHash, nothing, nothing},
	"eth_getPSI":                      {`[]`, nothing, nothing},
	"eth_getPrivacyPrecompileAddress": {`[]`, nothing, nothing},
	"personal_listAccounts":           {`[]`, nothing, nothing},

	"eth_newFilter":        {`[{}]`, nothing, nothing},
	"eth_getFilterLogs":    {`["FILTER"]`, results, results},
	"eth_getFilterChanges": {`["FILTER"]`, results, results},
	"eth_uninstallFilter":  {`["0x1"]`, nothing, nothing},
}

// withoutResults are the private methods that return no results. Sender.Prepare passes the gate for those that send, and
// subscriptions use the cursor of the filters.
var withoutResults = strings.Fields(`
	eth_coinbase personal_unlockAccount eth_signTransaction personal_signTransaction eth_subscribe
	txpool_content txpool_contentFrom txpool_inspect txpool_status eth_pendingTransactions
	quorumkit_outbox eth_sendRawTransaction eth_sendRawTransactionSync eth_sendRawPrivateTransaction eth_sendTransactionAsync
	eth_distributePrivateTransaction quorumkit_proposePartyChange quorumkit_votePartyChange quorumkit_voidPrivate
	quorumExtension_extendContract quorumExtension_approveExtension quorumExtension_cancelExtension
	quorumExtension_getExtensionStatus quorumExtension_generateExtensionApprovalUuid`)

// refusals lists for each state of a node the answers that it cannot give.
var refusals = map[string][]need{
	"current":             {},
	"other held":          {allLogs},
	"stopped":             {results},
	"held":                {results, allLogs, payload},
	"incomplete":          {results, allLogs, payload},
	"held, unknown":       {results, allLogs, payload, existence},
	"incomplete, unknown": {results, allLogs, payload, existence},
	"syncing":             {results, allLogs, payload, lists},
	"failed":              {results, allLogs, payload, lists},
}

func ask(s private.Scene, path, method, params string) gjson.Result {
	if strings.Contains(params, "FILTER") {
		filter := ask(s, path, "eth_newFilter", `[{"fromBlock":"NUMBER","address":"CONTRACT"}]`)
		params = strings.Replace(params, "FILTER", filter.Get("result").Str, 1)
	}
	return s.Ask(path, method, strings.NewReplacer(
		"CONTRACT", s.Contract.Hex(), "PUBLIC", s.Public.Hex(), "MARKER", s.Marker.Hash().Hex(), "BLOCK", s.Block.Hash().Hex(),
		"PAYLOAD", hexutil.Encode(s.Marker.Data()), "NUMBER", hexutil.EncodeBig(s.Block.Number()),
	).Replace(params))
}

func TestEveryPrivateMethodPassesTheGate(t *testing.T) {
	t.Parallel()
	for state := range refusals {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			s := private.NewScene(t, state)
			table, api := serveAPI(t, s.Node, geth.NewClient(s.Geth), private.PortOptions{})
			for name, entry := range reflect.ValueOf(privateapi.TableAt(s.GroupPath, table, api)).Elem().FieldByName("methods").Seq2() {
				if _, has := rows[name.String()]; !has && entry.FieldByName("Private").Bool() && !slices.Contains(withoutResults, name.String()) {
					t.Errorf("%v has no row", name)
				}
			}
			var asking sync.WaitGroup // a refusal takes some seconds
			for name, row := range rows {
				method, _, _ := strings.Cut(name, ",")
				for path, needs := range map[string]need{"/": row.plain, s.GroupPath: row.group} {
					asking.Go(func() {
						if needs == ownTest {
							return
						} else if answer := ask(s, path, method, row.params); !isRight(state, path, method, needs, answer) {
							t.Errorf("%s at %s: %.300s", name, path, answer.Raw)
						}
					})
				}
			}
			// The history from before a migration passes the same gate; see also the tests of the package history.
			err := api.EnterPast(t.Context(), s.Block.NumberU64(), []common.Address{s.Contract}, false)
			if (err != nil) != slices.Contains(refusals[state], results) {
				t.Errorf("the private history: %v", err)
			}
			asking.Wait()
		})
	}
}

func isRight(state, path, method string, needs need, answer gjson.Result) bool {
	reason, _, isUnknown := strings.Cut(strings.TrimPrefix(state, "other "), ",")
	message, result := answer.Get("error.message").Str, answer.Get("result").Raw
	switch isRefused := slices.Contains(refusals[state], needs); {
	case method == "eth_getTransactionCount" && isUnknown && path == "/":
		return result == `"0x0"` // it looks like a new account, whose public transactions must go on
	case method == "eth_getBlockReceipts" && state == "stopped":
		return answer.Get("error.data.reason").Str == reason
	case strings.HasSuffix(method, "TransactionReceipt") && slices.Contains(refusals[state], lists):
		return result == "null" // clients ask again, as for a transaction that is in no block
	case needs == payload && state == "failed":
		return strings.Contains(message, "the disk is full")
	case isRefused:
		return answer.Get("error.data.reason").Str == reason
	case needs == existence:
		return strings.Contains(message, "is private to") || strings.Contains(message, "is a private contract")
	}
	return message == "" && (needs < payload || result != "null" && result != `"0x"`)
}

func TestGroupsURLNumbersLogsInOrderWhateverOtherGroupsDo(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"current", "other held"} {
		s := private.NewScene(t, state)
		for _, tc := range [][5]string{
			{s.GroupPath, "eth_getLogs", `[{"blockHash":"BLOCK"}]`, "#.logIndex", `["0x0","0x1","0x2"]`},
			{s.GroupPath, "eth_getLogs", `[{"blockHash":"BLOCK","address":"PUBLIC"}]`, "#.logIndex", `["0x0","0x2"]`},
			{s.GroupPath, "eth_getLogs", `[{"blockHash":"BLOCK","address":"CONTRACT"}]`, "#.logIndex", `["0x1"]`},
			{s.GroupPath, "eth_getBlockReceipts", `["BLOCK"]`, "#.logs.#.logIndex", `[["0x0"],[],["0x1"],["0x2"]]`},
			{s.GroupPath, "eth_getTransactionReceipt", byHash, "logs.#.logIndex", `["0x1"]`},
			{s.GroupPath, "eth_getTransactionReceipt", `["` + s.Block.Transactions()[3].Hash().Hex() + `"]`, "logs.#.logIndex", `["0x2"]`},
			{"/", "eth_getTransactionReceipt", byHash, "logs.#.logIndex", `["0x220000"]`},
			{"/public", "eth_getLogs", `[{"blockHash":"BLOCK"}]`, "#.logIndex", `["0x0","0x1"]`},
		} {
			if answer := ask(s, tc[0], tc[1], tc[2]); answer.Get("result."+tc[3]).Raw != tc[4] {
				t.Error(state, tc, answer.Get("error"), answer.Get("result."+tc[3]))
			}
		}
	}
}

func TestGroupsURLDeniesNoBlockWhileTheNodeSyncs(t *testing.T) {
	t.Parallel()
	for state, reason := range map[string]string{"current": "", "syncing": "syncing"} {
		s := private.NewScene(t, state)
		for method, params := range map[string]string{"eth_getBlockByNumber": `["0xffff",false]`, "eth_getBlockReceipts": `["0xffff"]`} {
			if answer := ask(s, s.GroupPath, method, params); answer.Get("error.data.reason").Str != reason || reason == "" && answer.Get("result").Raw != "null" {
				t.Error(state, method, answer.Raw)
			}
		}
	}
}

func TestOrderedURLNumbersAllLogsTogetherOrWaits(t *testing.T) {
	t.Parallel()
	for state, reason := range map[string]string{"current": "", "other held": "held", "stopped": "stopped"} {
		s := private.NewScene(t, state)
		var asking sync.WaitGroup // a refusal takes some seconds
		for _, tc := range [][4]string{
			{"eth_getLogs", `[{"blockHash":"BLOCK"}]`, "#.logIndex", `["0x0","0x1","0x2","0x3"]`},
			{"eth_getLogs", `[{"fromBlock":"NUMBER","address":"PUBLIC"}]`, "#.logIndex", `["0x0","0x3"]`},
			{"eth_getFilterLogs", `["FILTER"]`, "#.logIndex", `["0x2"]`},
			{"eth_getBlockReceipts", `["BLOCK"]`, "#.logs.#.logIndex", `[["0x0"],["0x1"],["0x2"],["0x3"]]`},
			{"eth_getTransactionReceipt", byHash, "logs.#.logIndex", `["0x2"]`},
			{"eth_getPrivateTransactionReceipt", byHash, "logs.#.logIndex", `["0x2"]`},
			{"eth_getTransactionReceipt", `["` + s.Block.Transactions()[3].Hash().Hex() + `"]`, "logs.#.logIndex", `["0x3"]`},
		} {
			asking.Go(func() {
				answer := ask(s, "/ordered", tc[0], tc[1])
				if answer.Get("error.data.reason").Str != reason || reason == "" && answer.Get("result."+tc[2]).Raw != tc[3] {
					t.Error(state, tc, answer.Get("error"), answer.Get("result."+tc[2]))
				}
			})
		}
		asking.Wait()
	}
}

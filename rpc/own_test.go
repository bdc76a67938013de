package main

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/private"
)

const secret = "5ec2e7"

var (
	alice    = common.HexToAddress("0xa11ce00000000000000000000000000000000000")
	contract = common.HexToAddress("0xc000000000000000000000000000000000000001")
	public   = common.HexToAddress("0xb000000000000000000000000000000000000001")
	markerTx = common.HexToHash("0x01")
	keys     = []string{key(1), key(2), key(3)}
)

func key(number byte) string {
	return base64.StdEncoding.EncodeToString(slices.Repeat([]byte{number}, keyLength))
}

// fakeExecutor knows one private contract. It has run the blocks up to `block`.
type fakeExecutor struct {
	sync.Mutex
	block   uint64
	born    uint64 // the block that created the contract
	sealed  []private.Transaction
	from    string
	signed  *types.Transaction
	refused map[uint64]error // by nonce: payloads that the transaction manager does not take, once
	calls   []private.Transaction
	at      uint64
	result  private.Result
	needs   uint64 // gas of a call
	receipt *private.Receipt
	logs    []*types.Log
	blocks  chan private.Block

	extensions []private.Extension
	creation   *common.Hash
}

func (x *fakeExecutor) Status() private.Status {
	return private.Status{Block: x.Block(), Contracts: 1}
}

func (x *fakeExecutor) Block() uint64 {
	x.Lock()
	defer x.Unlock()
	return x.block
}

func (x *fakeExecutor) run(block uint64) {
	x.Lock()
	defer x.Unlock()
	x.block = block
}

func (x *fakeExecutor) Wait(ctx context.Context, block uint64) error {
	for block > x.Block() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return ctx.Err()
}

func (x *fakeExecutor) Seal(_ context.Context, t *private.Transaction, from string, to []string) ([]byte, error) {
	time.Sleep(time.Millisecond) // others are sealed meanwhile
	x.Lock()
	defer x.Unlock()
	if err := x.refused[t.Nonce]; err != nil {
		delete(x.refused, t.Nonce)
		return nil, err
	}
	t.Parties = to
	x.sealed, x.from = append(x.sealed, *t), from
	return payloadHash(t.Nonce), nil
}

func (x *fakeExecutor) PartiesOfNew(_ context.Context, _ string, to []string) ([]string, error) {
	return append([]string{keys[0]}, to...), nil
}

func (x *fakeExecutor) SealSigned(_ context.Context, signed *types.Transaction, to []string) error {
	x.signed = signed
	return nil
}

func payloadHash(nonce uint64) []byte {
	return slices.Repeat([]byte{byte(nonce) + 1}, payloadHashLength)
}

func (x *fakeExecutor) Payload(_ context.Context, hash []byte) (*private.Transaction, error) {
	for i := range x.sealed {
		if string(payloadHash(x.sealed[i].Nonce)) == string(hash) {
			return &x.sealed[i], nil
		}
	}
	return nil, nil
}

func (x *fakeExecutor) Contract(a common.Address) ([]string, bool) {
	return keys, a == contract && x.Block() >= x.born
}

func (x *fakeExecutor) Code(_ common.Address, block uint64) ([]byte, error) {
	x.at = block
	return []byte{0x60}, nil
}

func (x *fakeExecutor) Storage(_ common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	x.at = block
	return slot, nil
}

func (x *fakeExecutor) Call(_ context.Context, t *private.Transaction, block uint64) (*private.Result, error) {
	x.calls, x.at = append(x.calls, *t), block
	if t.Gas < x.needs {
		return &private.Result{Err: vm.ErrOutOfGas}, nil
	}
	return &x.result, nil
}

func (x *fakeExecutor) Receipt(tx common.Hash) (*private.Receipt, error) { return x.receipt, nil }

func (x *fakeExecutor) Creation(common.Address) (*common.Hash, error) { return x.creation, nil }

func (x *fakeExecutor) Logs(_ context.Context, from, to uint64, addresses []common.Address, _ [][]common.Hash) ([]*types.Log, error) {
	var found []*types.Log
	for _, each := range x.logs {
		if from <= each.BlockNumber && each.BlockNumber <= to && (len(addresses) == 0 || slices.Contains(addresses, each.Address)) {
			found = append(found, each)
		}
	}
	return found, nil
}

func (x *fakeExecutor) Extensions() ([]private.Extension, error) { return x.extensions, nil }

func (x *fakeExecutor) Blocks(context.Context) <-chan private.Block { return x.blocks }

// servingPrivate starts a node with private transactions, whose geth is at block 9.
func servingPrivate(t *testing.T) (*fakeGeth, *fakeExecutor, *httptest.Server) {
	path := filepath.Join(t.TempDir(), "geth.ipc")
	geth, backend := listenAsGeth(t, path), newBackend(path)
	geth.results = func(method, params string) string {
		switch method {
		case "eth_blockNumber":
			return `"result":"0x9"`
		case "eth_getCode":
			if strings.Contains(params, strings.ToLower(public.Hex())) {
				return `"result":"0x61"`
			}
			return `"result":"0x"`
		case "eth_getTransactionCount":
			return `"result":"0x5"`
		case "eth_sendTransaction", "eth_sendRawTransaction":
			return fmt.Sprintf(`"result":"%v"`, markerTx)
		}
		return ""
	}
	runWithin = 20 * time.Millisecond
	x := &fakeExecutor{block: 9, refused: map[uint64]error{}, blocks: make(chan private.Block, 9)}
	return geth, x, servePort(t, served, backend, &ownAnswers{executor: x, geth: backend, freeGas: true})
}

// ask returns the answer to a request: its result, or its error.
func ask(t *testing.T, server *httptest.Server, method, params string) string {
	t.Helper()
	_, text := post(t, server.URL, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":%q,"params":%s}`, method, params))
	return strings.TrimSuffix(strings.TrimPrefix(text, `{"jsonrpc":"2.0","id":1,`), "}\n")
}

// sentTo returns the parameters of the requests that geth got with that method.
func (g *fakeGeth) sentTo(method string) (found []string) {
	g.Lock()
	defer g.Unlock()
	for _, each := range g.sent {
		if each.Method == method {
			found = append(found, string(each.Params))
		}
	}
	return found
}

func transaction(more string) string {
	return fmt.Sprintf(`[{"from":"%v","data":"0x60%s"%s}]`, alice, secret, more)
}

var privately = fmt.Sprintf(`,"gas":"0x5000","gasPrice":"0x0","privateFor":["%s","%s"]`, keys[1], keys[2])

func TestPrivateTransactionsAreSealedAndMarked(t *testing.T) {
	geth, x, server := servingPrivate(t)
	if answer := ask(t, server, "eth_sendTransaction", transaction(privately+`,"privacyFlag":3`)); answer != fmt.Sprintf(`"result":"%v"`, markerTx) {
		t.Fatal(answer)
	}
	sealed := x.sealed[0]
	if hex.EncodeToString(sealed.Data) != "60"+secret || sealed.Nonce != 5 || sealed.Gas != 0x5000 || sealed.From != alice ||
		!slices.Equal(sealed.Parties, keys[1:]) {
		t.Error(sealed)
	}
	marker := fmt.Sprintf(`[{"data":"%v","from":"%s","gas":"0x9c40","nonce":"0x5","to":"0x000000000000000000000000000000000000007a"}]`,
		hexutil.Bytes(payloadHash(5)), strings.ToLower(alice.Hex()))
	if got := geth.sentTo("eth_sendTransaction"); len(got) != 1 || got[0] != marker {
		t.Error(got)
	}

	ask(t, server, "eth_fillTransaction", transaction(privately+`,"nonce":"0x8"`))
	if got := geth.sentTo("eth_fillTransaction"); len(got) != 1 || !strings.Contains(got[0], `"nonce":"0x8"`) || x.sealed[1].Nonce != 8 {
		t.Error(got, x.sealed)
	}
}

// However a request is written, geth never gets the data of a transaction with private fields.
func TestPrivateDataIsNeverPublished(t *testing.T) {
	geth, _, server := servingPrivate(t)
	ofKey := fmt.Sprintf(`"privateFor":["%s"]`, keys[1])
	for _, each := range []string{
		`"method":"eth_sendTransaction","params":[{DATA,"PRIVATEFOR":["k"]}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":null}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":"k"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":["k"]}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":3}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":2,KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"mandatoryFor":["k"],KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyGroupId":"k",KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"value":"0x1",KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,KEY,"privateFor":null}]`,
		`"method":"eth_sendTransaction","params":[{DATA},{KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"tx":{KEY}}]`,
		`"method":"eth_sendTransaction","params":{DATA,KEY}`,
		`"method":"eth_sendTransaction","params":[{DATA}],"Params":[{KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,KEY}],"params":[{DATA}]`,
		`"method":"eth_sendTransaction","Method":"eth_blockNumber","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"eth_send\u0054ransaction","params":[{DATA,"privat\u0065From":"k"}]`,
		`"method":"eth_signTransaction","params":[{DATA,KEY}]`,
		`"method":"eth_signTransaction","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"personal_sendTransaction","params":[{DATA,KEY}]`,
		`"method":"eth_sendRawTransaction","params":["0x5ec2e7",{KEY}]`,
		`"method":"eth_sendTransactionAsync","params":[{DATA,KEY}]`,
		`"method":"eea_sendRawTransaction","params":["0x5ec2e7"]`,
		`"method":"eth_sendTransaction","params":[{DATA,"to":"` + contract.Hex() + `"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"input":null,"TO":"` + contract.Hex() + `"}]`,
	} {
		text := strings.ReplaceAll(strings.ReplaceAll(each, "DATA", `"data":"0x605ec2e7"`), "KEY", ofKey)
		message := `{"jsonrpc":"2.0","id":1,` + text + "}"
		for _, message := range []string{message, "[" + message + "]"} {
			if _, answer := post(t, server.URL, message); !strings.Contains(answer, `"error"`) {
				t.Errorf("%s: %s", each, answer)
			}
		}
	}
	for _, each := range geth.sent {
		if strings.Contains(string(each.Params), secret) {
			t.Errorf("geth got %s %s", each.Method, each.Params)
		}
	}
	if ask(t, server, "eth_sendTransaction", transaction(`,"input":null`)); !strings.Contains(fmt.Sprint(geth.sentTo("eth_sendTransaction")), secret) {
		t.Error("a public transaction was not sent")
	}
}

func TestPrivateTransactionsAtOnceHaveOneNonceEach(t *testing.T) {
	geth, x, server := servingPrivate(t)
	x.refused[8], x.refused[12] = errors.New("a party is away"), errors.New("a party is away")
	var all sync.WaitGroup
	answers := make(chan string, 20)
	for range 20 {
		all.Go(func() { answers <- ask(t, server, "eth_sendTransaction", transaction(privately)) })
	}
	all.Wait()
	close(answers)
	failed := 0
	for answer := range answers {
		if strings.Contains(answer, "a party is away; nothing was sent") {
			failed++
		}
	}
	var nonces []string
	for _, each := range geth.sentTo("eth_sendTransaction") {
		var markers []struct {
			Nonce string
			Data  hexutil.Bytes
		}
		json.Unmarshal([]byte(each), &markers)
		nonces = append(nonces, markers[0].Nonce)
		if nonce := hexutil.MustDecodeUint64(markers[0].Nonce); string(payloadHash(nonce)) != string(markers[0].Data) {
			t.Errorf("nonce %d has another payload", nonce)
		}
	}
	// The fake geth tells the same nonce whenever it is asked, as nobody waits for the first.
	if failed != 2 || len(nonces) != 18 || nonces[0] != "0x5" {
		t.Error(failed, nonces)
	}
}

func TestANonceThatAPublicTransactionTookIsReplaced(t *testing.T) {
	geth, x, server := servingPrivate(t)
	others := geth.results
	geth.results = func(method, params string) string {
		if method == "eth_sendTransaction" && strings.Contains(params, `"nonce":"0x5"`) {
			return `"error":{"code":-32000,"message":"nonce too low: next nonce 6, tx nonce 5"}`
		}
		return others(method, params)
	}
	if answer := ask(t, server, "eth_sendTransaction", transaction(privately)); !strings.Contains(answer, "result") || x.sealed[1].Nonce != 6 {
		t.Error(answer, x.sealed)
	}
}

func TestPrivateContractsAreRead(t *testing.T) {
	geth, x, server := servingPrivate(t)
	x.result = private.Result{Return: []byte{42}, GasUsed: 30_000}
	toContract := fmt.Sprintf(`{"to":"%v","input":"0x01"}`, contract)
	for _, each := range []struct {
		method, params, answer string
		block                  uint64
	}{
		{"eth_call", "[" + toContract + "]", `"result":"0x2a"`, 9},
		{"eth_call", "[" + toContract + `,"latest",null,{}]`, `"result":"0x2a"`, 9},
		{"eth_call", fmt.Sprintf(`[{"from":null,"to":"%v","data":null,"input":"0x01"}]`, contract), `"result":"0x2a"`, 9},
		{"eth_call", "[" + toContract + `,"0x4"]`, `"result":"0x2a"`, 4},
		{"eth_getCode", fmt.Sprintf(`["%v","pending"]`, contract), `"result":"0x60"`, 9},
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0x3",{"blockNumber":"0x5"}]`, contract), fmt.Sprintf(`"result":"%v"`, common.HexToHash("0x3")), 5},
	} {
		if answer := ask(t, server, each.method, each.params); answer != each.answer || x.at != each.block {
			t.Errorf("%s %s: %s at block %d", each.method, each.params, answer, x.at)
		}
	}
	for _, each := range []struct{ method, params string }{
		{"eth_call", "[" + toContract + `,"latest",{"0x01":{}}]`},
		{"eth_call", fmt.Sprintf(`[{"to":"%v","value":"0x1"}]`, contract)},
		{"eth_estimateGas", fmt.Sprintf(`[{"to":"%v","value":"0x1"}]`, contract)},
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0xzz"]`, contract)},
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0x%s"]`, contract, strings.Repeat("0", 65))},
	} {
		if answer := ask(t, server, each.method, each.params); !strings.Contains(answer, `"code":-32602`) {
			t.Errorf("%s %s: %s", each.method, each.params, answer)
		}
	}
	// Public contracts are geth's.
	for _, method := range []string{"eth_call", "eth_estimateGas"} {
		if answer := ask(t, server, method, fmt.Sprintf(`[{"to":"%v","data":"0x01"}]`, public)); answer != `"result":"`+method+`"` {
			t.Error(method, answer)
		}
	}
	if answer := ask(t, server, "eth_getCode", fmt.Sprintf(`["%v"]`, public)); answer != `"result":"0x61"` {
		t.Error(answer)
	}
	if got := geth.sentTo("eth_getCode"); len(got) != 2 {
		t.Error("a public contract was looked up again:", got)
	}
}

// Another node's client may know a new contract before this node has run the block that created it.
func TestNewPrivateContractsAreAwaited(t *testing.T) {
	geth, x, server := servingPrivate(t)
	x.result.Return, x.born = []byte{42}, 9
	x.run(8)
	if answer := ask(t, server, "eth_getCode", fmt.Sprintf(`["%v"]`, contract)); !strings.Contains(answer, "up to block 8 of 9") {
		t.Error("an unknown address while blocks are to run:", answer)
	}
	runWithin = time.Second
	others := geth.results
	geth.results = func(method, params string) string {
		if method == "eth_blockNumber" {
			time.AfterFunc(10*time.Millisecond, func() { x.run(9) })
		}
		return others(method, params)
	}
	for _, each := range []struct{ method, params, expected string }{
		{"eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x01"}]`, contract), `"result":"0x2a"`},
		{"eth_getCode", fmt.Sprintf(`["%v"]`, contract), `"result":"0x60"`},
		{"eth_sendTransaction", fmt.Sprintf(`[{"to":"%v","data":"0x01"%s}]`, contract, privately), fmt.Sprintf(`"result":"%v"`, markerTx)},
	} {
		x.run(8)
		if answer := ask(t, server, each.method, each.params); answer != each.expected {
			t.Errorf("%s: %s", each.method, answer)
		}
	}
}

func TestGasOfPrivateCallsSuffices(t *testing.T) {
	_, x, server := servingPrivate(t)
	x.result, x.needs = private.Result{GasUsed: 32_000}, 60_000
	if answer := ask(t, server, "eth_estimateGas", fmt.Sprintf(`[{"to":"%v"}]`, contract)); answer != `"result":"0x101d0"` {
		t.Error(answer)
	}
	// Clients also ask for the gas of a contract that they are going to create.
	answer := ask(t, server, "eth_estimateGas", transaction(`,"privateFor":["`+keys[1]+`"]`))
	if last := x.calls[len(x.calls)-1]; answer != `"result":"0x101d0"` || last.Nonce != 5 || !slices.Equal(last.Parties, keys[:2]) {
		t.Error(answer, last)
	}
}

func TestRevertsHaveGethsWords(t *testing.T) {
	_, x, server := servingPrivate(t)
	reason := common.FromHex("0x08c379a0000000000000000000000000000000000000000000000000000000000000002000000000000000000000000000000000000000000000000000000000000000026e6f000000000000000000000000000000000000000000000000000000000000")
	x.result = private.Result{Err: vm.ErrExecutionReverted, Revert: reason}
	call := fmt.Sprintf(`[{"from":"%v","to":"%v","privateFor":["%s"]}]`, alice, contract, keys[1])
	expected := fmt.Sprintf(`"error":{"code":3,"message":"execution reverted: no","data":"%v"}`, hexutil.Bytes(reason))
	for _, method := range []string{"eth_call", "eth_estimateGas", "eth_sendTransaction", "eth_fillTransaction"} {
		if answer := ask(t, server, method, call); answer != expected {
			t.Error(method, answer)
		}
	}
	x.result = private.Result{Err: vm.ErrExecutionReverted}
	if answer := ask(t, server, "eth_call", call); answer != `"error":{"code":3,"message":"execution reverted","data":"0x"}` {
		t.Error(answer)
	}
	x.result = private.Result{Err: vm.ErrOutOfGas}
	if answer := ask(t, server, "eth_call", call); answer != `"error":{"code":-32000,"message":"out of gas"}` {
		t.Error(answer)
	}
}

func TestAMarkersReceiptIsThatOfItsPrivateTransaction(t *testing.T) {
	geth, x, server := servingPrivate(t)
	others, to := geth.results, private.MarkerAddress
	geth.results = func(method, params string) string {
		switch method {
		case "eth_getTransactionReceipt", "eth_sendRawTransactionSync":
			return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":"%v","status":"0x1","type":"0x2","logs":[]}`, to)
		case "eth_getTransactionByHash":
			return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":"%v","input":"%v"}`, to, hexutil.Bytes(payloadHash(5)))
		}
		return others(method, params)
	}
	ofMarker := fmt.Sprintf(`["%v"]`, markerTx)
	if answer := ask(t, server, "eth_getTransactionReceipt", ofMarker); !strings.Contains(answer, `"status":"0x1"`) {
		t.Error("not a party:", answer)
	}
	if answer := ask(t, server, "eth_getPrivateTransactionReceipt", ofMarker); answer != `"result":null` {
		t.Error("not a party:", answer)
	}
	x.receipt = &private.Receipt{Contract: &contract, GasUsed: 7, Reason: "it may not", Logs: []*types.Log{{Address: contract, Index: 1 << 20}}}
	filled, _ := types.MustSignNewTx(owner, types.LatestSignerForChainID(big.NewInt(7)), &types.DynamicFeeTx{
		ChainID: big.NewInt(7), To: &private.MarkerAddress,
	}).MarshalBinary()
	for method, params := range map[string]string{
		"eth_getTransactionReceipt":        ofMarker,
		"eth_getPrivateTransactionReceipt": ofMarker,
		"eth_sendRawTransactionSync":       fmt.Sprintf(`["%v",1234]`, hexutil.Bytes(filled)),
	} {
		answer := ask(t, server, method, params)
		for _, part := range []string{`"status":"0x0"`, `"to":null`, strings.ToLower(contract.Hex()), `"type":"0x2"`, `"reason":"it may not"`, `"logIndex":"0x100000"`} {
			if !strings.Contains(answer, part) {
				t.Errorf("%s: no %s in %s", method, part, answer)
			}
		}
	}
	if sent := geth.sentTo("eth_sendRawTransactionSync"); !strings.HasSuffix(sent[0], ",1234]") {
		t.Error("geth did not get the time limit:", sent)
	}

	ask(t, server, "eth_sendTransaction", transaction(privately))
	answer := ask(t, server, "eth_getPrivateTransactionByHash", ofMarker)
	if !strings.Contains(answer, `"to":null`) || !strings.Contains(answer, `"gas":"0x5000"`) {
		t.Error(answer)
	}
	for _, prefix := range []string{"0x", ""} {
		hash := prefix + hex.EncodeToString(payloadHash(5))
		if answer := ask(t, server, "eth_getQuorumPayload", `["`+hash+`"]`); answer != `"result":"0x60`+secret+`"` {
			t.Error(answer)
		}
	}

	// Before the block has run there is no receipt, and reads of the contract say why they fail.
	x.block = 8
	if answer := ask(t, server, "eth_getTransactionReceipt", ofMarker); answer != `"result":null` {
		t.Error(answer)
	}
	if answer := ask(t, server, "eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract)); !strings.Contains(answer, "up to block 8 of 9") {
		t.Error(answer)
	}
	// Creations, and calls of addresses that the executor does not know yet, are public unless their data is the hash of a payload.
	for _, to := range []string{"null", fmt.Sprintf(`"%v"`, public)} {
		for input, expected := range map[string]string{"0x6001": `"status":"0x1"`, hexutil.Encode(payloadHash(5)): `"result":null`} {
			geth.results = func(method, params string) string {
				if method == "eth_getTransactionByHash" {
					return fmt.Sprintf(`"result":{"input":"%s"}`, input)
				}
				return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":%s,"status":"0x1"}`, to)
			}
			if answer := ask(t, server, "eth_getTransactionReceipt", ofMarker); !strings.Contains(answer, expected) {
				t.Error(to, input, answer)
			}
		}
	}
}

func logAt(block uint64, index uint, address common.Address) *types.Log {
	return &types.Log{Address: address, Topics: []common.Hash{}, BlockNumber: block, Index: index}
}

// withLogs has geth hold a public log in block 4 and one in block 9, and the executor a private one in 4 and one in 8.
func withLogs(geth *fakeGeth, x *fakeExecutor) {
	others := geth.results
	geth.results = func(method, params string) string {
		switch method {
		case "eth_getLogs":
			var queries []struct{ FromBlock, ToBlock hexutil.Uint64 }
			json.Unmarshal([]byte(params), &queries)
			logs := []*types.Log{}
			for _, block := range []uint64{4, 9} {
				if uint64(queries[0].FromBlock) <= block && block <= uint64(queries[0].ToBlock) {
					logs = append(logs, logAt(block, 0, public))
				}
			}
			text, _ := json.Marshal(logs)
			return `"result":` + string(text)
		case "eth_newFilter":
			return `"result":"0xf1"`
		case "eth_uninstallFilter":
			return `"result":true`
		}
		return others(method, params)
	}
	x.logs = []*types.Log{logAt(4, 1<<20, contract), logAt(8, 1<<20, contract)}
}

// places returns the blocks and numbers of logs in an answer.
func places(answer string) (found []string) {
	var logs []struct{ BlockNumber, LogIndex string }
	json.Unmarshal([]byte(strings.TrimPrefix(answer, `"result":`)), &logs)
	for _, each := range logs {
		found = append(found, each.BlockNumber+" "+each.LogIndex)
	}
	return found
}

func TestPublicAndPrivateLogsAreOne(t *testing.T) {
	geth, x, server := servingPrivate(t)
	withLogs(geth, x)
	all := []string{"0x4 0x0", "0x4 0x100000", "0x8 0x100000", "0x9 0x0"}
	if got := places(ask(t, server, "eth_getLogs", `[{"fromBlock":"0x1","toBlock":"latest"}]`)); !slices.Equal(got, all) {
		t.Error(got)
	}
	if got := places(ask(t, server, "eth_getLogs", `[{"fromBlock":"0x9","toBlock":"0x99"}]`)); !slices.Equal(got, all[3:]) {
		t.Error(got)
	}
	asked := `[{"address":"` + public.Hex() + `","fromBlock":"0x1","toBlock":"0x9"}]`
	if got := places(ask(t, server, "eth_getLogs", asked)); len(got) != 2 || !slices.Contains(geth.sentTo("eth_getLogs"), asked) {
		t.Error("geth was not asked in the client's words:", got)
	}

	if answer := ask(t, server, "eth_newFilter", `[{"fromBlock":"0x1"}]`); answer != `"result":"0xf1"` {
		t.Fatal(answer)
	}
	if got := places(ask(t, server, "eth_getFilterLogs", `["0xf1"]`)); !slices.Equal(got, all) {
		t.Error(got)
	}
	x.block, x.logs = 10, append(x.logs, logAt(10, 1<<20, contract))
	others := geth.results
	geth.results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return `"result":"0xa"`
		}
		return others(method, params)
	}
	for _, expected := range [][]string{{"0xa 0x100000"}, nil} {
		if got := places(ask(t, server, "eth_getFilterChanges", `["0xf1"]`)); !slices.Equal(got, expected) {
			t.Error(got)
		}
	}
	if answer := ask(t, server, "eth_uninstallFilter", `["0xf1"]`); answer != `"result":true` {
		t.Error(answer)
	}
	if answer := ask(t, server, "eth_getFilterChanges", `["0xf1"]`); answer != `"result":"eth_getFilterChanges"` {
		t.Error("it is geth's again:", answer)
	}
}

func TestSubscriptionsTellPrivateLogs(t *testing.T) {
	geth, x, server := servingPrivate(t)
	withLogs(geth, x)
	// The executor is at block 3 of 7: it still has to run block 4, whose logs are older than the subscription.
	x.block = 3
	others := geth.results
	geth.results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return `"result":"0x7"`
		}
		return others(method, params)
	}
	connection, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(server.URL, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	connection.SetReadDeadline(time.Now().Add(10 * time.Second))
	read := func() string {
		_, text, err := connection.ReadMessage()
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	connection.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["logs",{}]}`))
	var answer struct{ Result string }
	json.Unmarshal([]byte(read()), &answer)
	undone := logAt(8, 1<<20, contract)
	undone.Removed = true
	x.blocks <- private.Block{Number: 4, Logs: x.logs[:1]}
	x.blocks <- private.Block{Number: 8, Logs: x.logs[1:]}
	x.blocks <- private.Block{Number: 8, Logs: []*types.Log{undone}, Removed: true}
	x.blocks <- private.Block{Number: 8, Logs: x.logs[1:]}
	x.blocks <- private.Block{Number: 10}
	for _, part := range []string{`"blockNumber":"0x8"`, `"removed":true`, `"removed":false`, `"blockNumber":"0x9"`} {
		if text := read(); !strings.Contains(text, part) || !strings.Contains(text, answer.Result) || !strings.Contains(text, "eth_subscription") {
			t.Errorf("no %s in %s", part, text)
		}
	}
	connection.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":2,"method":"eth_unsubscribe","params":["`+answer.Result+`"]}`))
	if text := read(); !strings.Contains(text, `"id":2,"result":true`) {
		t.Error(text)
	}
	connection.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":3,"method":"eth_subscribe","params":["newHeads"]}`))
	if text := read(); !strings.Contains(text, `"result":"eth_subscribe"`) {
		t.Error("geth was not asked:", text)
	}
}

func TestPrivateRequestsOverWebSocket(t *testing.T) {
	_, x, server := servingPrivate(t)
	x.result.Return = []byte{42}
	connection, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(server.URL, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	connection.SetReadDeadline(time.Now().Add(10 * time.Second))
	toContract := fmt.Sprintf(`{"jsonrpc":"2.0","id":3,"method":"eth_call","params":[{"to":"%v"}]}`, contract)
	for _, each := range []struct{ message, answer string }{
		{`{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":` + transaction(privately) + "}", markerTx.Hex()},
		{toContract, `"id":3,"result":"0x2a"`},
		{"[" + call(2, "eth_a") + "," + toContract + "]", `"result":"eth_a"},{"jsonrpc":"2.0","id":3,"result":"0x2a"}]`},
	} {
		connection.WriteMessage(websocket.TextMessage, []byte(each.message))
		if _, text, err := connection.ReadMessage(); err != nil || !strings.Contains(string(text), each.answer) {
			t.Errorf("%s: %s %v", each.message, text, err)
		}
	}
}

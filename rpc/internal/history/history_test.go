package history

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// recordedIn has the files and answers of a real GoQuorum; see tests/support/old_history.py.
const recordedIn = "../../../tests/data/migration/history/"

const secret = "5ec2e75ec2e7"

var (
	recorded   = gjson.ParseBytes(must(io.ReadAll(must(gzip.NewReader(must(os.Open(recordedIn + "answers.json.gz")))))))
	last       = recorded.Get("last").Uint()
	fillerHash = common.Hash{0xf1}.Hex()
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func silent(string, uint64, uint64) {}

func oldHash(number uint64) string {
	return recorded.Get(fmt.Sprintf(`party.#(0=="eth_getBlockByNumber")#|%d.2.hash`, number)).Str
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func accountOf(node string) common.Address { return common.BytesToAddress([]byte(node)) }

// replay serves a node's recorded answers, with some texts replaced, and at most ten in a batch.
func replay(t *testing.T, node string, head uint64, changes ...string) string {
	answers := map[string]string{}
	for _, each := range recorded.Get(node).Array() {
		answer := each.Get("2").Raw
		if changed := strings.NewReplacer(changes...).Replace(answer); changed == "null" || !slices.Contains(changes, "null") {
			answer = changed // only a whole answer becomes null
		}
		answers[each.Get("0").Str+each.Get("1.0").Str] = answer
	}
	answers["eth_getBlockByNumberlatest"] = answers[fmt.Sprintf("eth_getBlockByNumber%#x", head)]
	answers["eth_accounts"] = fmt.Sprintf(`["%v"]`, accountOf(node))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		reqs, _, _ := jsonrpc.Parse(body)
		var responses [][]byte
		for _, req := range reqs {
			responses = append(responses, req.Response(result(answers[req.Method+req.FirstParam().Str], nil)))
		}
		if len(reqs) > 10 {
			responses = [][]byte{reqs[0].Response(nil, errors.New("batch too large"))}
		}
		w.Write(jsonrpc.Join(responses))
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func exportTo(directory, node string) (Exported, error) {
	return Export{node, filepath.Join(directory, "public.history"), filepath.Join(directory, "ours.history"), directory}.Run(context.Background(), silent)
}

func add(s *Store, path string) error {
	_, err := s.Add(bytes.NewReader(must(os.ReadFile(path))), Offer{Hash: oldHash(s.last)}, silent)
	return err
}

type fakeGate struct{ refusal error }

func (g *fakeGate) EnterPast(context.Context, uint64, []common.Address, bool) error { return g.refusal }

func (g *fakeGate) HasImported(context.Context, uint64, []common.Address) (bool, error) {
	return false, nil
}

type node struct {
	*Past
	table *methods.Table
	geth  *rpctest.FakeGeth
}

// startNode returns a node with the exports in a directory, if one is named. Its new chain has one block with one log.
func startNode(t *testing.T, exports string) node {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, params string) string {
		if method == "eth_getHeaderByHash" && strings.Contains(params, fillerHash) {
			return `"result":{"number":"0x1"}`
		}
		return `"result":` + strings.ReplaceAll(cmp.Or(map[string]string{
			"eth_blockNumber": "FIRST", "eth_getLogs": `[{"blockNumber":FIRST}]`, "eth_newFilter": `"0x1"`,
			"eth_getBlockByNumber": `{"number":FIRST,"parentHash":"filler"}`,
		}[method], "null"), "FIRST", fmt.Sprintf(`"%#x"`, last+1))
	}
	client := geth.NewClient(fake.Path)
	n := node{&Past{Open(t.TempDir(), last, []byte("key")), client, new(fakeGate), true}, methods.NewTable(client, true), fake}
	for _, name := range []string{"eth_getQuorumPayload", "eth_getPrivateTransactionByHash", "eth_getPrivateTransactionReceipt"} {
		n.table.Add(name, methods.Method{Private: true})
	}
	n.table.IndexFilterLogs()
	n.Register(n.table)
	if exports != "" {
		must(0, errors.Join(add(n.Store, exports+"/public.history"), add(n.Store, exports+"/ours.history")))
	}
	return n
}

// ask sends a request alone and in a batch.
func (n node) ask(method, params string, values ...any) gjson.Result {
	alone := *must(jsonrpc.NewRequest(method))
	alone.Params = fmt.Appendf(nil, params, values...)
	together, modules := alone, []string{"eth", "debug"}
	answer := n.table.Answer(context.Background(), &alone, modules)
	if batch := n.table.AnswerBatch(context.Background(), []*jsonrpc.Request{&together}, modules, methods.BatchLimits{}); !bytes.Equal(batch, jsonrpc.Join([][]byte{answer})) {
		panic(fmt.Sprintf("%s in a batch, and %s alone", batch, answer))
	}
	return gjson.ParseBytes(answer)
}

// compare asks all that a node was asked. It returns the errors, and fails for a wrong answer.
func (n node) compare(t *testing.T, name string) (refusals []string) {
	t.Helper()
	for _, each := range recorded.Get(name).Array() {
		method, want := each.Get("0").Str, each.Get("2").Raw
		answer := n.ask(method, "%s", each.Get("1").Raw)
		got := answer.Get("result").Raw
		if strings.HasPrefix(method, "eth_getBlockBy") {
			const same = "[hash,parentHash,timestamp,transactions]"
			got, want = gjson.Get(got, same).Raw, gjson.Get(want, same).Raw
		}
		if message := answer.Get("error.message").Str; message != "" {
			refusals = append(refusals, message)
		} else if got != want {
			t.Fatalf("%s %s:\n%s, want\n%s", method, each.Get("1").Raw, got, want)
		}
	}
	return refusals
}

func TestKilledExportContinuesAndAnswersAsTheOldNodesDid(t *testing.T) {
	defer func(before int) { maxEntries = before }(maxEntries)
	maxEntries = 5
	exports := t.TempDir()
	must(exportTo(exports, replay(t, "party", last/2)))
	for _, name := range []string{"/public.history", "/ours.history"} {
		f := must(os.OpenFile(exports+name, os.O_APPEND|os.O_WRONLY, 0))
		f.Write(append(make([]byte, outlineSize), bytes.Repeat([]byte("half a table"), 9000)...))
		f.Close()
	}
	wantError(t, add(startNode(t, "").Store, exports+"/public.history"), fmt.Sprintf("lacks the blocks %d to", last/2+1))
	for _, missing := range []uint64{last - last/2, 0} {
		if done := must(exportTo(exports, replay(t, "party", last))); uint64(done.Blocks) != missing || done.Hash.Hex() != oldHash(last) {
			t.Errorf("%+v", done)
		}
	}
	for _, n := range []node{startNode(t, exports), startNode(t, recordedIn)} {
		if refusals := n.compare(t, "party"); refusals != nil {
			t.Error(refusals)
		}
		n.table = n.table.WithoutPrivate()
		for _, refusal := range n.compare(t, "outsider") {
			wantError(t, errors.New(refusal), "private transactions")
		}
	}
}

func TestExportRefusesAnswersThatNoHeaderProves(t *testing.T) {
	receipt := recorded.Get(`party.#(0=="eth_getTransactionReceipt").2`).Raw
	tx := recorded.Get(`party.#(0=="eth_getTransactionByHash").2`).Raw
	for want, change := range map[string][]string{
		"the header of block":   {`"gasUsed":"0x0"`, `"gasUsed":"0x1"`},
		"transaction 0 of":      {`"value":"0x0"`, `"value":"0x1"`},
		"the receipts of block": {`"data":"0x"`, `"data":"0x01"`},
		"--txlookuplimit 0":     {receipt, "null", tx, "null"},
		"with --datadir":        {receipt, "null"},
	} {
		_, err := exportTo(t.TempDir(), replay(t, "party", last, change...))
		wantError(t, err, want)
	}
}

func TestExportKeepsOtherFiles(t *testing.T) {
	exports := t.TempDir()
	must(exportTo(exports, replay(t, "party", last)))
	before := must(os.ReadFile(exports + "/public.history"))
	_, err := exportTo(exports, replay(t, "party", last, oldHash(0), fillerHash, oldHash(last), fillerHash))
	wantError(t, err, "another chain")
	_, err = Export{Node: replay(t, "party", last), Private: exports + "/public.history"}.Run(t.Context(), silent)
	if wantError(t, err, "mixed up"); !bytes.Equal(before, must(os.ReadFile(exports+"/public.history"))) {
		t.Error("the file has changed")
	}
}

func TestPrivateFileOfAnotherNodeIsRefusedAndCanBeReplaced(t *testing.T) {
	own, others, n := t.TempDir(), t.TempDir(), startNode(t, "")
	must(exportTo(own, replay(t, "party", last)))
	must(exportTo(others, replay(t, "outsider", last)))
	_, err := exportTo(others, replay(t, "party", last))
	wantError(t, err, "another node")

	must(0, add(n.Store, own+"/public.history"))
	offer := func(exports string, how Offer) (Added, error) {
		content := bytes.NewReader(must(os.ReadFile(exports + "/ours.history")))
		how.accounts = []common.Address{accountOf("party")}
		return n.Add(content, how, silent)
	}
	for _, how := range []Offer{{}, {Trusted: true}} {
		_, err = offer(others, how)
		wantError(t, err, "another node")
	}
	must(offer(others, Offer{Forced: true}))
	_, err = offer(recordedIn, Offer{}) // it names no account
	wantError(t, err, "has another private history")
	if !must(offer(own, Offer{})).Changed || must(offer(own, Offer{})).Changed {
		t.Error("only the first offer changes the history")
	}
	_, err = offer(others, Offer{Trusted: true})
	wantError(t, err, "another node")
	if refusals := n.compare(t, "party"); refusals != nil {
		t.Error(refusals)
	}
	if !must(offer(others, Offer{Forced: true})).Changed {
		t.Error("the forced file has not replaced the present one")
	}
}

func TestCutFileIsCalledIncomplete(t *testing.T) {
	for _, name := range []string{"public.history", "ours.history"} {
		s, whole := startNode(t, "").Store, must(os.ReadFile(recordedIn+name))
		if name == "ours.history" {
			must(0, add(s, recordedIn+"public.history"))
		}
		_, err := s.Add(bytes.NewReader(whole[:len(whole)-100]), Offer{}, silent)
		wantError(t, err, "it is incomplete")
	}
}

// rewritten returns the recorded public file as a member would write it that cheats.
func rewritten(t *testing.T, change func(*writer, uint64, []item)) string {
	path := filepath.Join(t.TempDir(), "public.history")
	honest, w := must(readFile(must(os.Open(recordedIn+"public.history")))), must(openWriter(path, false))
	for number := range last + 1 {
		var items []item
		honest.segmentOf(number).scan(startOf(number), startOf(number+1), func(i item) bool { items = append(items, i); return true })
		change(w, number, items)
		w.add(common.HexToHash(gjson.Get(items[0].json, "hash").Str), items)
	}
	return must(path, errors.Join(w.finishSegment(), w.out.Close()))
}

func TestExportReadsReplacedBlocksAgain(t *testing.T) {
	path := rewritten(t, func(_ *writer, number uint64, items []item) {
		items[0].json = strings.Replace(items[0].json, oldHash(last), fillerHash, 1)
	})
	s := startNode(t, "").Store
	wantError(t, add(s, path), "another chain")
	must(exportTo(filepath.Dir(path), replay(t, "party", last)))
	must(0, add(s, path))
}

func TestNodeRefusesAFileThatAMemberHasChanged(t *testing.T) {
	s, sender := startNode(t, "").Store, recorded.Get(`party.#(0=="eth_getTransactionReceipt").2.from`).Str
	for _, tc := range [][3]string{
		{`"data":"0x"`, `"data":"0x01"`, "the receipts of block"},
		{`"data":"0x"`, `"data":"0x","data":"0x01"`, "not as a node writes it"},
		{`"value":"0x0"`, `"value":7`, "not as a node writes it"},
		{`"from":"` + sender, `"from":"` + markerAddress, "a sender"},
		{`"logIndex":"0x0"`, `"logIndex":"0x1"`, "or a log"},
		{`"status":"0x1"`, `"root":"0x01"`, "the receipts of block"},
		{`"topics":["0x0`, `"topics":["0x`, "the receipts of block"},
		{`"logs":[]`, `"logs":{}`, "not as a node writes it"},
	} {
		wantError(t, add(s, rewritten(t, func(_ *writer, _ uint64, items []item) {
			for i := range items {
				items[i].json = strings.ReplaceAll(items[i].json, tc[0], tc[1])
			}
		})), tc[2])
	}
	wantError(t, add(s, rewritten(t, func(w *writer, _ uint64, _ []item) { w.entries = nil })), "the index")
	wantError(t, add(s, rewritten(t, func(_ *writer, _ uint64, items []item) { // as if no header could prove these receipts
		if len(items) == 3 && isPrivate(items[1].json) {
			items[2].json = strings.Replace(items[2].json, `"status":"0x1"`, `"root":"`+fillerHash+`"`, 1)
		}
	})), "before Byzantium")
	if left := must(os.ReadDir(filepath.Dir(s.public.path))); len(left) > 0 {
		t.Error(left)
	}
}

func TestDamageNeverChangesAnAnswerAndProbesFindIt(t *testing.T) {
	n := startNode(t, recordedIn)
	for p, export := range map[*part]string{&n.public: "public.history", &n.private: "ours.history"} {
		whole := must(os.ReadFile(p.path))
		for place := 0; place < len(whole); place += len(whole)/3 + 1 {
			flipped := bytes.Clone(whole)
			flipped[place] ^= 1
			for _, damaged := range [][]byte{flipped, whole[:place], nil} {
				if os.WriteFile(p.path, damaged, 0o600); damaged == nil {
					os.Remove(p.path)
				}
				if v := n.probe(0); len(v.Damage) != 1 {
					t.Errorf("%s at %d: %+v", export, place, v)
				}
				if place == 0 || len(damaged) == len(whole) {
					n.compare(t, "party")
				}
			}
		}
		if err := add(n.Store, recordedIn+export); err != nil || len(n.probe(0).Damage) > 0 {
			t.Error(err, n.probe(0))
		}
	}
}

func TestClosedGateOrModuleShowsNothingPrivate(t *testing.T) {
	n := startNode(t, recordedIn)
	for _, each := range recorded.Get("party").Array() {
		req := must(jsonrpc.NewRequest(each.Get("0").Str, each.Get("1.0").Value()))
		batch := n.table.AnswerBatch(t.Context(), []*jsonrpc.Request{req}, nil, methods.BatchLimits{})
		if answers := append(batch, n.table.Answer(t.Context(), req, nil)...); bytes.Contains(answers, []byte("result")) {
			t.Fatalf("%s", answers)
		}
	}
	n.Gate = &fakeGate{errors.New("closed")}
	for _, each := range recorded.Get("party").Array() {
		answer := n.ask(each.Get("0").Str, "%s", each.Get("1").Raw)
		isPublic := strings.HasPrefix(each.Get("0").Str, "eth_getBlock") || each.Get("1.0.address").Str == recorded.Get("public").Str
		if isClosed := answer.Get("error.message").Str == "closed"; isPublic && isClosed || strings.Contains(each.Get("2").Raw, secret) && !isClosed {
			t.Errorf("%.200s: %s", each.Raw, answer)
		}
	}
}

func TestReadersCrossTheMove(t *testing.T) {
	n := startNode(t, recordedIn)
	if parent := n.ask("eth_getBlockByNumber", `["latest",false]`).Get("result.parentHash").Str; parent != oldHash(last) {
		t.Error(parent)
	}
	old := n.ask("eth_getLogs", `[{"fromBlock":"0x0","toBlock":"%#x"}]`, last).Get("result").Array()
	n.ask("eth_newFilter", `[{"fromBlock":"earliest"}]`)
	if all := n.ask("eth_getFilterLogs", `["0x1"]`).Get("result").Array(); len(all) != len(old)+1 || all[0].Raw != old[0].Raw {
		t.Error(all)
	}
	n.Geth.MaxLogs = len(old)
	if answer := n.ask("eth_getLogs", `[{"fromBlock":"0x0"}]`); quantity(answer.Get("error.data.to").Str) != last {
		t.Error(answer)
	}
	block := n.ask("eth_getBlockByHash", `[%s,false]`, old[0].Get("blockHash").Raw).Get("result")
	receipts := n.ask("eth_getBlockReceipts", `[%s]`, block.Get("number").Raw)
	if receipts.Get("result.#.transactionHash").Raw != block.Get("transactions").Raw || !strings.Contains(receipts.Raw, secret) {
		t.Error(receipts)
	}
}

func TestOldStateIsRefusedHoweverItIsNamed(t *testing.T) {
	n := startNode(t, recordedIn)
	for method, place := range stateParams {
		before := strings.Repeat("null,", int(place[0]-'0'))
		for _, block := range []string{`"0x0"`, `"earliest"`, `1`, `{"blockNumber":"0x1"}`, `"` + fillerHash + `"`, `{"blockHash":"` + oldHash(1) + `"}`} {
			wantError(t, errors.New(n.ask(method, "[%s%s]", before, block).Raw), "ask a node of the old network")
		}
	}
	n.ask("eth_getBalance", `["0x", {"blockHash":%q}]`, oldHash(last))
	if got := n.geth.ParamsOf("eth_getBalance")[0]; got != fmt.Sprintf(`["0x", "%#x"]`, last) {
		t.Error(got)
	}
}

func TestNodeWithoutHistoryRefusesOrShowsFillers(t *testing.T) {
	n := startNode(t, "")
	for _, n.Refuses = range []bool{true, false} {
		for method, params := range map[string]string{
			"eth_getLogs": `[{"fromBlock":"0x0"}]`, "eth_getBlockReceipts": `["0x1"]`, "eth_getBlockByHash": `["` + fillerHash + `",true]`,
		} {
			refusal := n.ask(method, "%s", params).Get("error")
			if refusal.Exists() != n.Refuses || n.Refuses && (refusal.Get("code").Int() != 4444 || quantity(refusal.Get("data.firstBlock").Str) != last+1) {
				t.Error(method, refusal)
			}
		}
		if answer := n.ask("quorumkit_checkNewBlocks", `[[1],false]`); answer.Get("error").Exists() != n.Refuses {
			t.Error(answer)
		}
	}
}

package private

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The commands that print an answer. Each begins with the nodes to ask.

func init() {
	maps.Copy(questions, map[string]func(*script, *args) string{
		"receipt":  atPort((*script).askReceipt),
		"receipts": atPort((*script).askBlockReceipts),
		"slot": atPort(func(s *script, a *args, q *portQuestion) {
			q.set("eth_getStorageAt", `["%v","%#x",%s]`, s.address(a.next()), a.number("slot", 0), s.blockParameter(a))
		}),
		"code": atPort(func(s *script, a *args, q *portQuestion) {
			q.set("eth_getCode", `["%v",%s]`, s.address(a.next()), s.blockParameter(a))
			q.show = func(code gjson.Result) string { return fmt.Sprint(len(code.Str)/2-1, " bytes") }
		}),
		"nonce": atPort((*script).askNonce),
		"logs":  atPort((*script).askLogs),
		"read":  atPort((*script).askCall),
		"rpc":   atPort((*script).askAnything),
		"again": (*script).askAgain,

		"result":   ofNode((*script).result),
		"parties":  ofNode((*script).partiesOf),
		"contract": ofNode((*script).contractState),
		"digest":   ofNode((*script).digestOf),
		"state": ofNode(func(s *script, a *args, x *Node) (_, _ string) {
			return cmp.Or(s.changeAt(x, s.address(a.next())).State, "unknown"), ""
		}),
		"holds":     ofNode((*script).holds),
		"incidents": ofNode((*script).incidentsOf),
		"status":    ofNode(func(s *script, a *args, x *Node) (_, _ string) { return s.fieldOf(x.Status(), a.next()), "" }),
		"standing":  ofNode((*script).standing),
		"chain":     ofNode((*script).chainOf),
		"url":       ofNode((*script).ownerOfURL),
		"plan":      ofNode((*script).plan),
		"offer":     ofNode((*script).offerOf),
		"guarded":   ofNode((*script).isGuarded),
		"rewinds": ofNode(func(s *script, _ *args, x *Node) (_, _ string) {
			return fmt.Sprint(x.Backlog().Rewinds - s.earlierRewinds[x]), ""
		}),
		"missing": ofNode(func(s *script, a *args, x *Node) (_, _ string) {
			return commas(s.changeAt(x, s.address(a.next())).Missing), ""
		}),
		"tasks":         ofNode(func(_ *script, _ *args, x *Node) (_, _ string) { return fmt.Sprint(len(x.ChangeTasks())), "" }),
		"blocks-behind": ofNode(func(s *script, _ *args, x *Node) (_, _ string) { return fmt.Sprint(s.head() - x.Block()), "" }),
		"decided":       ofNode(func(s *script, a *args, x *Node) (_, _ string) { return fmt.Sprint(s.isDecided(x, a.next())), "" }),
		"lacking":       ofNode((*script).lacking),
		"marker": ofNode(func(s *script, a *args, x *Node) (_, _ string) {
			marker, _ := x.Marker(s.hash(a.next()))
			return s.withNames(marker.Hex()), ""
		}),
		"incident-block": ofNode(func(s *script, a *args, x *Node) (_, _ string) {
			return fmt.Sprint(x.Status().Incidents[0].Block == s.blockOf(a.next())), ""
		}),
	})
}

// ofNode makes a command of a question to one node. Nodes whose answers read the same must also agree in their details.
func ofNode(ask func(s *script, a *args, x *Node) (text, details string)) func(*script, *args) string {
	return func(s *script, a *args) string {
		parties := a.nextList()
		var texts, labelled []string
		options, detailsOf := slices.Clone(a.words), map[string]string{}
		for _, party := range parties {
			a.words = slices.Clone(options)
			text, details := ask(s, a, s.running(party))
			if earlier, isRepeated := detailsOf[text]; isRepeated && earlier != details {
				s.Errorf("%s differs from the nodes before it:\n%s\n%s", party, details, earlier)
			}
			detailsOf[text], texts, labelled = details, append(texts, text), append(labelled, party+": "+text)
		}
		if len(detailsOf) == 1 {
			return texts[0]
		}
		return strings.Join(labelled, "; ")
	}
}

// A portQuestion is a request with the way to print its result.
type portQuestion struct {
	line, node           string
	path, method, params string
	group                *statedb.Group // of the URL
	show                 func(gjson.Result) string
	served               string // as it was printed; the memory compares the whole result
}

func (q *portQuestion) set(method, format string, values ...any) {
	q.method, q.params = method, fmt.Sprintf(format, values...)
}

func atPort(prepare func(*script, *args, *portQuestion)) func(*script, *args) string {
	return ofNode(func(s *script, a *args, x *Node) (text, details string) {
		q := &portQuestion{line: a.line, node: s.memory.nameOf(x), path: cmp.Or(a.option("at"), "/"), show: s.showValue}
		if !strings.HasPrefix(q.path, "/") {
			q.group = s.thing(q.path).group
			q.path = q.group.Path()
		}
		isSudden, field := a.flag("at-once"), a.option("field")
		if prepare(s, a, q); field != "" {
			q.show = func(result gjson.Result) string { return s.showValue(result.Get(field)) }
		} else if a.flag("any") {
			q.show = func(gjson.Result) string { return "ok" }
		}
		r := s.askPort(x, q, isSudden)
		if a.flag("message") {
			return r.whole.Get("error.message").Str, ""
		} else if !r.hasResult() {
			return s.withNames(r.text("")), ""
		}
		if q.served = q.show(r.result()); strings.Contains(q.method, "Filter") { // asking again would change the filters
			return q.served, ""
		}
		s.asked = append(slices.DeleteFunc(s.asked, func(old *portQuestion) bool { return old.line == q.line && old.node == q.node }), q)
		return q.served, r.result().Raw
	})
}

func (s *script) askPort(x *Node, q *portQuestion, isSudden bool) reply {
	p := s.portOf(x).at(q.path)
	if isSudden {
		p = p.atOnce()
	}
	return p.ask(q.method, "%s", q.params)
}

// askAgain repeats the questions that a node's port has answered. It prints one line if all have the same outcome.
func (s *script) askAgain(a *args) string {
	x, isSudden := s.running(a.next()), a.flag("at-once")
	var outcomes, lines []string
	for _, q := range s.asked {
		if q.node != s.memory.nameOf(x) {
			continue
		}
		r := s.askPort(x, q, isSudden)
		outcome := s.withNames(r.text(""))
		if r.hasResult() {
			if outcome = "same"; q.show(r.result()) != q.served {
				outcome = "now " + q.show(r.result())
			}
		}
		outcomes, lines = append(outcomes, outcome), append(lines, q.line+": "+outcome)
	}
	if len(outcomes) == 0 {
		s.Fatal("the node has answered no question")
	} else if len(slices.Compact(outcomes)) == 1 {
		return outcomes[0]
	}
	return strings.Join(lines, "\n")
}

// showValue prints a word as a number or as the name of a chain id, and an object as "ok".
func (s *script) showValue(value gjson.Result) string {
	switch {
	case value.IsObject():
		return "ok"
	case len(value.Str) == len(common.Hash{}.Hex()) && strings.HasPrefix(value.Str, "0x00"):
		number := common.HexToHash(value.Str).Big()
		return cmp.Or(s.nameOfChain(number.Uint64()), number.String())
	}
	return cmp.Or(s.withNames(strings.ReplaceAll(value.String(), `"`, "")), "nothing")
}

func (s *script) nameOfChain(id uint64) string {
	for _, name := range slices.Sorted(maps.Keys(s.things)) {
		if g := s.things[name].group; g != nil && g.ChainID.Uint64() == id {
			return name
		}
	}
	return ""
}

func (s *script) blockParameter(a *args) string {
	name := cmp.Or(a.option("block"), "latest")
	if name == "latest" || name == "pending" {
		return `"` + name + `"`
	}
	return fmt.Sprintf(`"%#x"`, s.blockOf(name))
}

// hash returns the hash of a marker, or with "signed:NAME" that of the user's transaction behind it.
func (s *script) hash(name string) common.Hash {
	if name, isSigned := strings.CutPrefix(name, "signed:"); isSigned {
		return s.thing(name).signedHash
	} else if strings.HasPrefix(name, "0x") {
		return common.HexToHash(name)
	}
	return s.thing(name).marker
}

func showStatus(receipt gjson.Result) string {
	return cmp.Or(map[string]string{"0x1": "success", "0x0": "failure"}[receipt.Get("status").Str], "not listed")
}

func showLogs(logs gjson.Result) string {
	if len(logs.Array()) == 1 {
		return "1 log"
	}
	return fmt.Sprint(len(logs.Array()), " logs")
}

func (s *script) askReceipt(a *args, q *portQuestion) {
	q.set("eth_getTransactionReceipt", `["%v"]`, s.hash(a.next()))
	q.show = showStatus
}

func (s *script) askBlockReceipts(a *args, q *portQuestion) {
	name, showsStatus := a.next(), a.flag("status")
	q.set("eth_getBlockReceipts", `["%#x"]`, s.blockOf(name))
	q.show = func(all gjson.Result) string {
		if showsStatus {
			return showStatus(all.Get(fmt.Sprintf(`#(transactionHash=="%v")`, s.hash(name))))
		}
		return showLogs(all.Get("#.logs|@flatten"))
	}
}

func (s *script) askNonce(a *args, q *portQuestion) {
	q.set("eth_getTransactionCount", `["%v",%s]`, s.account(user), s.blockParameter(a))
	q.show = func(nonce gjson.Result) string {
		if count := hexutil.MustDecodeUint64(nonce.Str); q.group != nil {
			return fmt.Sprint(int64(count-q.group.FirstNonce), " sent")
		}
		return "ok"
	}
}

func (s *script) askLogs(a *args, q *portQuestion) {
	filter := map[string]any{"fromBlock": "0x0"}
	block := a.option("block")
	for field, name := range map[string]string{"fromBlock": cmp.Or(a.option("from"), block), "toBlock": cmp.Or(a.option("to"), block)} {
		if name != "" {
			filter[field] = hexutil.Uint64(s.blockOf(name))
		}
	}
	if name := a.option("of"); name != "" {
		filter["address"] = s.address(name)
	}
	text, _ := json.Marshal(filter)
	q.set("eth_getLogs", "[%s]", text)
	q.show = showLogs
}

// askCall asks eth_call. Its recipient is a contract, or "code:PROGRAM" for a call without one.
func (s *script) askCall(a *args, q *portQuestion) {
	recipient, call, overrides := a.next(), map[string]any{}, map[common.Address]any{}
	if code, isCode := strings.CutPrefix(recipient, "code:"); isCode {
		call["data"] = hexutil.Bytes(s.program(code).Bytes())
	} else if call["to"] = s.address(recipient); slices.ContainsFunc(a.words, func(word string) bool { return strings.HasPrefix(word, "data=") }) {
		call["data"] = hexutil.Bytes(s.data(a.option("data")))
	}
	if from := a.option("from"); from != "" {
		call["from"] = s.address(from)
	}
	if name := a.option("set-slot"); name != "" {
		overrides[s.address(name)] = map[string]any{"stateDiff": map[common.Hash]common.Hash{{9}: {9}}}
	}
	if name := a.option("set-balance"); name != "" {
		overrides[s.address(name)] = map[string]any{"balance": "0xffff"}
	}
	if name, code, isSet := strings.Cut(a.option("set-code"), "/"); isSet {
		overrides[s.address(name)] = map[string]any{"code": hexutil.Bytes(s.program(code).Bytes())}
	}
	params := []any{call, json.RawMessage(s.blockParameter(a))}
	if len(overrides) > 0 {
		params = append(params, overrides)
	}
	text, _ := json.Marshal(params)
	if q.set("eth_call", "%s", text); a.flag("estimate") {
		q.method, q.show = "eth_estimateGas", func(gjson.Result) string { return "ok" }
	}
}

// askAnything asks any method. Its parameters can have <NAME>, <hash:NAME>, <input:NAME>, <block:NAME> and <blockhash:NAME>.
func (s *script) askAnything(a *args, q *portQuestion) {
	q.method, q.params = a.next(), regexp.MustCompile(`<.*?>`).ReplaceAllStringFunc(a.next(), func(text string) string {
		switch kind, name, _ := strings.Cut(strings.Trim(text, "<>"), ":"); kind {
		case "hash":
			return fmt.Sprintf(`"%v"`, s.hash(name))
		case "input":
			return fmt.Sprintf(`"%#x"`, s.transaction(name).Data())
		case "block":
			return fmt.Sprintf(`"%#x"`, s.blockOf(name))
		case "blockhash":
			return fmt.Sprintf(`"%v"`, s.blockAt(s.blockOf(name)).Hash())
		case "filter":
			return s.thing(name).filter
		}
		return fmt.Sprintf(`"%v"`, s.address(strings.Trim(text, "<>")))
	})
	if name := a.option("as"); name != "" {
		filter := s.name(name)
		q.show = func(id gjson.Result) string { filter.filter = id.Raw; return "ok" }
	}
}

// result prints the private receipt of a transaction with the reason of its failure, which the port's receipts lack.
func (s *script) result(a *args, x *Node) (text, details string) {
	s.wait(x, s.head())
	receipt, err := x.servedReceipt(s.hash(a.next()))
	whole, _ := json.Marshal(receipt)
	switch {
	case ledger.ReasonOf(err) != "":
		return refused(ledger.ReasonOf(err)), ""
	case err != nil:
		return "error: " + err.Error(), ""
	case receipt == nil:
		return "none", ""
	case receipt.Status == 1:
		return "success", string(whole)
	}
	short := map[string]string{ledger.ReasonVoided: "voided", ledger.ReasonClosed: "closed", ledger.ReasonMismatch: "mismatch"}[receipt.Reason]
	return "failure: " + cmp.Or(short, s.withNames(receipt.Reason)), string(whole)
}

func commas(parties []string) string { return cmp.Or(strings.Join(parties, ","), "none") }

func (s *script) partiesOf(a *args, x *Node) (_, _ string) {
	parties, _ := x.Contract(s.address(a.next()))
	return commas(parties), ""
}

func (s *script) contractState(a *args, x *Node) (_, _ string) {
	address := s.address(a.next())
	all, err := x.Contracts(s.Context(), changes.Page{})
	s.accepted(err)
	for _, each := range all {
		if each.Address == address && len(each.Mandatory) > 0 {
			return fmt.Sprintf("%s: %s, mandatory: %s", each.State, commas(each.Parties), commas(each.Mandatory)), ""
		} else if each.Address == address {
			return each.State + ": " + commas(each.Parties), ""
		}
	}
	return "none", ""
}

func (s *script) digestOf(a *args, x *Node) (text, details string) {
	if digest, has := s.digests(x)[s.address(a.next())]; has {
		return "equal", digest.Hex()
	}
	return "none", ""
}

func (s *script) holds(_ *args, x *Node) (_, _ string) {
	var all []string
	for _, each := range x.Status().Held {
		all = append(all, commas(each.Parties)+" for "+each.Cause)
	}
	slices.Sort(all)
	return cmp.Or(strings.Join(all, " and "), "none"), ""
}

func (s *script) incidentsOf(_ *args, x *Node) (_, _ string) {
	var all []string
	for _, each := range x.Status().Incidents {
		all = append(all, each.Kind)
	}
	if len(all) > 0 {
		s.unchecked[x.Manager.LastIdentity().Keys[0]] = true
	}
	slices.Sort(all)
	return commas(slices.Compact(all)), ""
}

// fieldOf prints a part of a value's JSON, which a path of gjson selects.
func (s *script) fieldOf(value any, path string) string {
	text, _ := json.Marshal(value)
	return cmp.Or(s.withNames(strings.ReplaceAll(gjson.GetBytes(text, path).String(), `"`, "")), "nothing")
}

func (s *script) standing(a *args, x *Node) (_, _ string) {
	switch g := x.Ledger.Registry.Standing(wire.PartiesHash(a.nextList())); {
	case !g.WasOpened():
		return "never opened", ""
	case !g.IsOpen():
		return "closed", ""
	case !g.IsFinal():
		return "open", ""
	}
	return "final", ""
}

func (s *script) chainOf(a *args, x *Node) (text, details string) {
	id := s.groupAt(x, a.nextList()).ChainID
	return cmp.Or(s.nameOfChain(id.Uint64()), "another"), id.String()
}

func (s *script) ownerOfURL(a *args, x *Node) (_, _ string) {
	g, err := x.GroupWithChainID(s.Context(), s.thing(a.next()).group.ChainID.Uint64(), s.commit(s.all()...))
	s.accepted(err)
	return commas(g.Parties), ""
}

func (s *script) plan(a *args, x *Node) (_, _ string) {
	field := a.option("field")
	plan, err := x.PlanChange(s.Context(), s.request(a, x))
	if s.accepted(err); field == "" {
		return "ok", ""
	}
	return s.fieldOf(plan, field), ""
}

func (s *script) offerOf(a *args, x *Node) (text, details string) {
	offer := s.offerOn(a, x)
	return fmt.Sprint(map[bool]string{true: "wide: ", false: "narrow: "}[offer.IsWide], offer.Count), offer.ID.Hex()
}

// isGuarded prints whether the journal has a group's result for a transaction. Without it the guard would accept any other result.
func (s *script) isGuarded(a *args, x *Node) (_, _ string) {
	at, parties := s.span(x, nil, a.next()).First, a.nextList()
	isServed, err := x.Journal.HasServed(wire.PartiesHash(parties), at)
	s.accepted(err)
	return fmt.Sprint(isServed), ""
}

func (s *script) isDecided(x *Node, change string) bool {
	_, isDecided := x.Ledger.Registry.Change(s.proposalOf(change).ID(s.address(change)))
	return isDecided
}

// lacking prints how many of a group's waiting steps lack their payload.
func (s *script) lacking(a *args, x *Node) (_, _ string) {
	count := 0
	s.must(x.Store.EachWaiting(wire.PartiesHash(a.nextList()), func(step statedb.Waiting) bool {
		if step.Lacks() {
			count++
		}
		return true
	}))
	return fmt.Sprint(count), ""
}

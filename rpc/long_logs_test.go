package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// gethWithLogs starts a geth with a log in each of its blocks.
func gethWithLogs(t *testing.T, head uint64, meanwhile func()) (*fakeGeth, *service) {
	geth, backend, _ := serving(t, served)
	geth.results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return fmt.Sprintf(`"result":"%#x"`, head)
		}
		var queries []struct{ FromBlock, ToBlock string }
		json.Unmarshal([]byte(params), &queries)
		from, _ := blockNumber(queries[0].FromBlock)
		to, isNumber := blockNumber(queries[0].ToBlock)
		if !isNumber {
			to = head
		}
		meanwhile()
		return fmt.Sprintf(`"result":[%s"%d to %d"]`, strings.Repeat("0,", int(to-from)), from, to)
	}
	return geth, &service{geth: backend, rules: newRules([]string{"eth"}, false, nil)}
}

func getLogs(from, to string) *request {
	params := fmt.Sprintf(`[{"fromBlock":"%s","toBlock":%s,"topics":[["0x1"],null]}]`, from, to)
	return &request{Version: "2.0", ID: null, Method: "eth_getLogs", Params: json.RawMessage(params)}
}

func TestLogsOfManyBlocksAreReadInParts(t *testing.T) {
	geth, service := gethWithLogs(t, 9999, func() {})
	for _, each := range []struct {
		from, to string
		logs     int
		parts    int
	}{
		{"0x0", `"latest"`, 10_000, 3},
		{"earliest", `null`, 10_000, 3},
		{"0x1", `"0x3e9"`, 1001, 2},
		{"0x1", `"0x3e8"`, 1000, 1},
		{"0x270f", `"latest"`, 1, 1},
		{"0x0", `"finalized"`, 10_000, 1},
	} {
		before := len(geth.sentTo("eth_getLogs"))
		var answer strings.Builder
		service.answerOne(context.Background(), getLogs(each.from, each.to), &answer)
		var given struct{ Result []any }
		if err := json.Unmarshal([]byte(answer.String()), &given); err != nil || len(given.Result) != each.logs {
			t.Error(each, len(given.Result), err)
		}
		sent := geth.sentTo("eth_getLogs")[before:]
		if len(sent) != each.parts || !strings.Contains(sent[len(sent)-1], `"toBlock":`+each.to) {
			t.Error(each, sent)
		}
	}
	service.geth.limitsRange = true
	if _, work := service.settle(getLogs("0x0", `"latest"`)); work != nil {
		t.Error("a limit of geth's would be evaded")
	}
}

func TestNoMoreLogsAreReadForAClientThatHasLeft(t *testing.T) {
	ctx, leave := context.WithCancel(context.Background())
	geth, service := gethWithLogs(t, 1_000_000, leave)
	began := time.Now()
	service.answerOne(ctx, getLogs("0x0", `"latest"`), &strings.Builder{})
	if sent := geth.sentTo("eth_getLogs"); len(sent) != 1 || time.Since(began) > 10*time.Second {
		t.Error(sent)
	}
}

func TestATransactionThatPaysNothingIsSigned(t *testing.T) {
	geth, service := gethWithLogs(t, 1, func() {})
	geth.results = nil
	path := filepath.Join(t.TempDir(), "signer.ipc")
	listener, err := listenUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	var asked []string
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			lines := bufio.NewReader(connection)
			for line, err := lines.ReadString('\n'); err == nil; line, err = lines.ReadString('\n') {
				asked = append(asked, line)
				io.WriteString(connection, `{"jsonrpc":"2.0","id":1,"result":{"raw":"0x01"}}`+"\n")
			}
		}
	}()
	service.geth.signer = newBackend(path)
	for fields, isSigned := range map[string]bool{
		`"gasPrice":"0x0"`: true, `"maxFeePerGas":"0x0","maxPriorityFeePerGas":"0x0"`: true,
		`"gasPrice":"0x1"`: false, `"maxFeePerGas":"0x1","maxPriorityFeePerGas":"0x0"`: false,
	} {
		params := fmt.Sprintf(`[{"type":"0x0","gas":"0x5208","nonce":"0x0",%s}]`, fields)
		call := &request{Version: "2.0", ID: null, Method: "eth_signTransaction", Params: json.RawMessage(params)}
		var answer strings.Builder
		service.answerOne(context.Background(), call, &answer)
		if strings.Contains(answer.String(), `"result":{"raw":"0x01"}`) != isSigned {
			t.Error(fields, answer.String())
		}
	}
	if len(asked) != 2 || strings.Contains(asked[0], "type") || !strings.Contains(asked[0], "account_signTransaction") {
		t.Error(asked)
	}
}

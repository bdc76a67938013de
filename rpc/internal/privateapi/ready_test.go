package privateapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/tm"
)

// checkedNode adds the facts that only the check of a group asks for.
type checkedNode struct {
	*fakeExecutor
	paused     []string // parties of a group that lacks a payload
	departed   string
	notice     error
	managerErr error
}

func (x *checkedNode) Judge(block uint64, scope ledger.Scope) error {
	if x.paused != nil && (scope.AllGroups || slices.Equal(scope.Parties, x.paused)) {
		return &ledger.Refusal{Reason: ledger.ReasonHeld, Text: "the group of bank and insurer is paused"}
	}
	return x.fakeExecutor.Judge(block, scope)
}

func (x *checkedNode) GroupWithChainID(ctx context.Context, chainID, block uint64) (*statedb.Group, error) {
	if chainID != groupChainID.Uint64() {
		return nil, fmt.Errorf("%w with chain id %d", ledger.ErrNoGroup, chainID)
	}
	return x.fakeExecutor.GroupWithChainID(ctx, chainID, block)
}

func (x *checkedNode) CheckNoNotice(context.Context, []string) error { return x.notice }

func (x *checkedNode) Members(context.Context) (all []tm.Member, _ error) {
	for _, key := range keys {
		all = append(all, tm.Member{Key: key, IsMember: key != x.departed})
	}
	return all, x.managerErr
}

func TestCheckOfAGroup(t *testing.T) {
	own := fmt.Sprint(statedb.GroupPrefix, groupChainID)
	for _, tc := range []struct {
		name, path string
		change     func(*checkedNode)
		want       string
	}{
		{"all is well", own, func(*checkedNode) {}, "200 ready"},
		{"another group is paused", own, func(x *checkedNode) { x.paused = keys }, "200 ready"},
		{"a member that is no party has left", own, func(x *checkedNode) { x.departed = keys[2] }, "200 ready"},
		{"a payload is missing", own, func(x *checkedNode) { x.paused = keys[:2] }, "503 paused"},
		{"a notice waits", own, func(x *checkedNode) { x.notice = errors.New("insurer has removed this node") }, "503 paused"},
		{"the states differ", own, func(x *checkedNode) { x.movedTo, x.stopped = keys, []ledger.Stopped{{}} }, "503 stopped"},
		{"a party has left", own, func(x *checkedNode) { x.departed = keys[1] }, "503 blocked"},
		{"the node's own key is a former one", own, func(x *checkedNode) { x.departed = keys[0] }, "503 blocked"},
		{"the latest block has not run", own, func(x *checkedNode) { x.block-- }, "503 behind"},
		{"the node is catching up", own, func(x *checkedNode) { x.syncing = true }, "503 behind"},
		{"the transaction manager is down", own, func(x *checkedNode) { x.managerErr = errors.New("no answer") }, "503 failed"},
		{"the node is no party", statedb.GroupPrefix + "7", func(*checkedNode) {}, "503 unknown"},
		{"a mistyped chain id", own + "x", func(*checkedNode) {}, "404"},
		{"a fixed URL", "/private/node2", func(*checkedNode) {}, "404"},
		{"the plain URL", "/", func(*checkedNode) {}, "404"},
	} {
		fake, executor, _ := servingPrivate(t)
		x := &checkedNode{fakeExecutor: executor}
		tc.change(x)
		response, err := http.Get(serve(t, fake, x).URL + tc.path + "?ready")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if got := fmt.Sprintf("%d %s", response.StatusCode, body); got != tc.want+"\n" && (tc.want != "404" || got[:3] != tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

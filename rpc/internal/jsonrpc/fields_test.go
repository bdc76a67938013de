package jsonrpc

import (
	"encoding/json"
	"testing"

	"github.com/ethereum/go-ethereum/common"
)

func TestFieldsAreChangedWithoutTouchingOthers(t *testing.T) {
	object := json.RawMessage(`{"gone":1, "kept":{"to":9007199254740993},"to":"0x7a"}`)
	changed := WithFields(object, Fields{"gone": nil, "to": (*common.Address)(nil), "reason": `"no"`, "logs": List[any](nil)})
	const want = `[{"kept":{"to":9007199254740993},"logs":[],"reason":"\"no\"","to":null},1]`
	if got := List([]any{changed, 1}); string(got) != want {
		t.Errorf("%s", got)
	}
}

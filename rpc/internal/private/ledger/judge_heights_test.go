package ledger

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestWhetherTheNodeHasRunBlock50(t *testing.T) {
	full := errors.New("the disk is full")
	for name, row := range map[string]struct {
		heights      // run, had, checked, inGeth, isSynced
		problem      error
		reason, text string
	}{
		"it is the head":              {heights{50, 50, 50, 50, true}, nil, "", ""},
		"a later block fails":         {heights{50, 50, 50, 60, true}, full, "", ""},
		"it is the next":              {heights{49, 49, 49, 50, true}, nil, ReasonSyncing, "up to block 49 of 50"},
		"it fails":                    {heights{49, 49, 49, 50, true}, full, ReasonFailed, "at block 49: the disk is full"},
		"the guard has not seen it":   {heights{50, 49, 49, 50, true}, nil, ReasonSyncing, "is behind"},
		"payloads are being fetched":  {heights{50, 50, 50, 50, false}, nil, ReasonSyncing, "fetches transactions"},
		"the state is being rebuilt":  {heights{60, 100, 60, 100, true}, nil, ReasonSyncing, "up to block 60 of 100"},
		"the chain is being repaired": {heights{100, 100, 100, 60, true}, nil, ReasonSyncing, "has 60 of the 100 blocks"},
	} {
		err := row.judge(50, row.problem)
		if ReasonOf(err) != row.reason || (err == nil) != (row.reason == "") || !strings.Contains(fmt.Sprint(err), row.text) {
			t.Errorf("%s: want %q with %q, got %v", name, row.reason, row.text, err)
		}
	}
}

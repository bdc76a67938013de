package outbox

import (
	"testing"
)

// A payload with a wrong nonce has to be sent again, while all later transactions of the account wait.
func TestNoncesRecoverAfterMismatch(t *testing.T) {
	for name, used := range map[string]uint64{"a transaction failed": 0, "a public transaction took a nonce": 2} {
		var all nonceQueues
		begin := func() *turn {
			taken, _ := all.begin(alice, 1, func() (uint64, error) { return 5, nil })
			return taken
		}
		first, second := begin(), begin()
		first.nonce += used
		all.end(alice, first)
		third := begin()
		second.wait()
		second.nonce++
		all.end(alice, second)
		expected := third.nonce
		if third.wait(); expected != 6+used || third.nonce != expected {
			t.Errorf("%s: expected nonce %d, and got %d", name, expected, third.nonce)
		}
		if all.end(alice, third); begin().nonce != 5 {
			t.Errorf("%s: geth was not asked about an idle account", name)
		}
	}
}

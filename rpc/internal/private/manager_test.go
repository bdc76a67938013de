package private

import (
	"bytes"
	"fmt"
	"sync"
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func TestConcurrentPayloadsReachOnlyTheirOwnParties(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	manager := tm.NewClient(n.managers["A"].socket, func() int { return wire.Version3 })
	const tooLargeForABatch = 16 << 10
	var all sync.WaitGroup
	for i := range 300 {
		all.Go(func() {
			party, other := []string{"B", "C"}[i%2], []string{"C", "B"}[i%2]
			payload := fmt.Appendf(make([]byte, i/290*tooLargeForABatch), "payload %d", i)
			hash, err := manager.Send(t.Context(), payload, "A", []string{party}, false)
			n.Lock()
			defer n.Unlock()
			if got := n.managers[party].payloads[string(hash)]; err != nil || got == nil || !bytes.Equal(got.Payload, payload) {
				t.Errorf("%s lacks payload %d: %v", party, i, err)
			}
			if n.managers[other].payloads[string(hash)] != nil {
				t.Errorf("%s has payload %d", other, i)
			}
		})
	}
	all.Wait()
}

package private

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

func TestConcurrentPayloadsReachOnlyTheirOwnParties(t *testing.T) {
	n := newNetwork(t, "A", "B", "C")
	manager := newManager(n.managers["A"].socket)
	var all sync.WaitGroup
	for i := range 300 {
		all.Go(func() {
			party, other := []string{"B", "C"}[i%2], []string{"C", "B"}[i%2]
			payload := fmt.Appendf(make([]byte, i/290*maxBatchablePayload), "payload %d", i)
			hash, err := manager.send(t.Context(), payload, "A", []string{party})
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

var someMembers = &identity{
	Always: []string{"archive"},
	Members: []Member{
		{Key: "k10", Name: "node10", IsMember: true, Version: latestVersion},
		{Key: "old2", Name: "node2"},
		{Key: "k2", Name: "node2", IsMember: true},
		{Key: "k3", Name: "node3", IsDenied: true},
	},
}

func TestKeysAreDescribedAsNodes(t *testing.T) {
	got := someMembers.describe("k10", "k3", "old2", "other")
	if want := "other, node2 (old2, no longer a member), node3 (k3, denied) and node10 (k10)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAlwaysForFollowsTheMembers(t *testing.T) {
	for _, test := range []struct {
		names, keys []string
		err         string
	}{
		{nil, []string{"archive", "flag"}, ""},
		{[]string{}, []string{"archive"}, ""},
		{[]string{"node2"}, []string{"archive", "k2"}, ""},
		{[]string{"node3"}, []string{"archive", "k3"}, "quorumkit members allow node3"},
		{[]string{"node4"}, []string{"archive"}, "node4 is not a member"},
	} {
		identity := *someMembers
		identity.AlwaysFor = test.names
		keys, err := identity.alwaysFor([]string{"flag"})
		if !slices.Equal(keys, test.keys) || (err == nil) != (test.err == "") || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("%v: got %v, %v", test.names, keys, err)
		}
	}
}

func TestOnlyMembersCanBeOutdated(t *testing.T) {
	if got := someMembers.outdated([]string{"k10", "k2", "k3", "old2", "other"}); !slices.Equal(got, []string{"k2"}) {
		t.Error(got)
	}
}

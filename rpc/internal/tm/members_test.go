package tm

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

var someMembers = &Identity{
	Always: []string{"archive"},
	Members: []Member{
		{Key: "k10", Name: "node10", IsMember: true, Version: 2},
		{Key: "old2", Name: "node2"},
		{Key: "k2", Name: "node2", IsMember: true},
		{Key: "k3", Name: "node3", IsDenied: true},
	},
}

func TestKeysAreDescribedAsNodes(t *testing.T) {
	got := someMembers.Describe("k10", "k3", "old2", "other")
	if want := "other, node2 (old2, former key), node3 (k3, denied) and node10 (k10)"; got != want {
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
		keys, err := identity.PartiesOfAll([]string{"flag"})
		if !slices.Equal(keys, test.keys) || (err == nil) != (test.err == "") || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("%v: got %v, %v", test.names, keys, err)
		}
	}
}

func TestOnlyMembersCanBeOutdated(t *testing.T) {
	if got := someMembers.Outdated([]string{"k10", "k2", "k3", "old2", "other"}, 2); !slices.Equal(got, []string{"k2"}) {
		t.Error(got)
	}
}

func TestMembersAreReadAndFoundByTheirOwnNames(t *testing.T) {
	const answer = `{"members": [
		{"key": "old2", "name": "node2", "alias": "insurer", "account": null},
		{"key": "k2", "name": "node2", "alias": "insurer", "account": "0xabababababababababababababababababababab", "member": true}
	]}`
	var identity Identity
	if err := json.Unmarshal([]byte(answer), &identity); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"node2", "Insurer"} {
		if key, err := identity.keyOf(name); key != "k2" || err != nil {
			t.Error(name, key, err)
		}
	}
}

func TestSlowAnswerBringsNoDeniedMemberBack(t *testing.T) {
	var requests atomic.Int32
	hasBegun, mayEnd, hasEnded := make(chan bool), make(chan bool), make(chan error)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		isFirst := requests.Add(1) == 1
		if isFirst {
			close(hasBegun)
			<-mayEnd
		}
		json.NewEncoder(w).Encode(Identity{Keys: []string{"k1"}, Members: []Member{{Key: "k2", IsMember: isFirst}}})
	})}
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Close()

	client := NewClient(socket, func() int { return 1 })
	go func() { _, err := client.Refresh(t.Context(), nil); hasEnded <- err }()
	<-hasBegun
	_, err = client.Refresh(t.Context(), nil)
	close(mayEnd)
	if err = errors.Join(err, <-hasEnded); err != nil || client.LastIdentity().IsMember("k2") {
		t.Error("k2 is a member again, or", err)
	}
}

package private

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	identityTTL = time.Second     // for which the transaction manager's keys and members are cached
	versionWait = 4 * time.Second // for a party whose executor is starting for the first time
	versionPoll = 200 * time.Millisecond
)

var nodeNamePattern = regexp.MustCompile(`(?i)^node\d+$`)

// Member is a key of the network, present or former.
type Member struct {
	Key      string `json:"key"`
	Name     string `json:"name"`    // of the node; empty if unknown. A key that has left keeps its name
	IsMember bool   `json:"member"`  // false if the node was removed, replaced or denied
	IsDenied bool   `json:"denied"`  // the node may be allowed again
	Version  int    `json:"version"` // highest payload version that the node is known to run; 0 if it has never answered

	Comparison string `json:"comparison"` // progress of the comparison of payloads with this member
	Problem    string `json:"problem"`    // why the comparison failed
}

// identity describes the transaction manager and its network.
type identity struct {
	Keys      []string // its own; the first is the default
	Always    []string // keys to which it sends every payload
	AlwaysFor []string // names of the nodes in the spec's always_for; nil if the manager does not know the spec
	Members   []Member
	Names     map[string]string `json:"-"` // of the present members, by key
	Fetched   uint64            // cursor of /arrivals that includes all payloads from comparisons
	Clock     uint64            // lower than the numbers of all digests that are sent later
	expires   time.Time
}

// identity returns the cached identity, or asks for it.
func (m *manager) identity(ctx context.Context) (*identity, error) {
	if cached := m.cached.Load(); cached != nil && time.Now().Before(cached.expires) {
		return cached, nil
	}
	return m.refresh(ctx, nil)
}

// refresh asks for the identity, and declares this executor's payload version. The transaction manager first asks the members
// in `askVersions` for theirs.
func (m *manager) refresh(ctx context.Context, askVersions []string) (*identity, error) {
	answer := &identity{Names: map[string]string{}, expires: time.Now().Add(identityTTL)}
	request := map[string]any{"version": latestVersion, "ask": askVersions}
	if err := m.ask(ctx, http.MethodPost, "/parties", request, answer); err != nil {
		return nil, err
	}
	if len(answer.Keys) == 0 {
		return nil, errors.New("the transaction manager has no key")
	}
	for _, member := range answer.Members {
		if member.IsMember && member.Name != "" {
			answer.Names[member.Key] = member.Name
		}
	}
	m.cached.Store(answer)
	return answer, nil
}

// lastIdentity returns the latest identity without a request. It is empty before the first answer.
func (m *manager) lastIdentity() *identity {
	if cached := m.cached.Load(); cached != nil {
		return cached
	}
	return new(identity)
}

// members returns the keys of the present members, this node's included, or nil if the manager lists none. It is not cached.
func (m *manager) members(ctx context.Context) (map[string]bool, error) {
	identity, err := m.refresh(ctx, nil)
	if err != nil || identity.Members == nil {
		return nil, err
	}
	members := map[string]bool{}
	for _, member := range identity.Members {
		if member.IsMember {
			members[member.Key] = true
		}
	}
	return members, nil
}

// commonVersion returns the highest payload version that all these parties run, ignoring parties that are no members. It fails
// if a party's version is unknown because the party does not answer.
func (m *manager) commonVersion(ctx context.Context, parties []string) (int, error) {
	identity, err := m.identity(ctx)
	if err != nil {
		return 0, err
	}
	outdated := identity.outdated(parties)
	if len(outdated) == 0 {
		return latestVersion, nil
	}
	for deadline := time.Now().Add(versionWait); ; {
		if identity, err = m.refresh(ctx, outdated); err != nil { // they may have been upgraded
			return 0, err
		}
		unknown := slices.IndexFunc(outdated, func(party string) bool {
			member := identity.member(party)
			return member.IsMember && member.Version == 0
		})
		if unknown < 0 {
			return identity.lastVersion(parties), nil
		}
		if time.Now().After(deadline) {
			return 0, fmt.Errorf("party %s does not answer: send again when its node is up", identity.describe(outdated[unknown]))
		}
		select {
		case <-time.After(versionPoll):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// member returns what is known about a key.
func (i *identity) member(key string) Member {
	for _, member := range i.Members {
		if member.Key == key {
			return member
		}
	}
	return Member{Key: key, IsMember: i.Members == nil, Version: latestVersion}
}

func (i *identity) isMember(key string) bool { return i.member(key).IsMember }

// outdated returns the parties that are members and not known to run the latest payload version.
func (i *identity) outdated(parties []string) []string {
	return slices.DeleteFunc(slices.Clone(parties), func(party string) bool {
		member := i.member(party)
		return !member.IsMember || member.Version >= latestVersion
	})
}

// lastVersion is like commonVersion, without asking. It takes a party that has never answered for an up-to-date one.
func (i *identity) lastVersion(parties []string) int {
	version := latestVersion
	for _, party := range i.outdated(parties) {
		if known := i.member(party).Version; known > 0 {
			version = min(version, known)
		}
	}
	return version
}

// alwaysFor returns the keys that every new contract must have as parties. `fallback` counts if the manager does not know the
// spec. If such a node is no member, it returns the keys together with an error, and no contract must be created.
func (i *identity) alwaysFor(fallback []string) (keys []string, err error) {
	keys = slices.Clone(i.Always)
	if i.AlwaysFor == nil {
		return append(keys, fallback...), nil
	}
	for _, name := range i.AlwaysFor {
		key, problem := i.keyOf(name)
		if key != "" {
			keys = append(keys, key)
		}
		if problem != nil {
			err = fmt.Errorf("transaction_manager.always_for makes %s a party of every new private contract, but %w", name, problem)
		}
	}
	return keys, err
}

// keyOf returns the present key of a node. For a denied node it returns the key together with an error.
func (i *identity) keyOf(name string) (string, error) {
	var names []string
	for _, member := range i.Members {
		switch isNamed := strings.EqualFold(member.Name, name); {
		case isNamed && member.IsMember:
			return member.Key, nil
		case isNamed && member.IsDenied:
			return member.Key, fmt.Errorf("%s is denied: run `quorumkit members allow %[1]s`", member.Name)
		case member.IsMember && member.Name != "":
			names = append(names, member.Name)
		}
	}
	if names == nil {
		return "", fmt.Errorf("this node does not know the key of %s: run `quorumkit up`, or give the key", name)
	}
	return "", fmt.Errorf("%s is not a member of the network, which has %s", name, joinWithAnd(names))
}

// describe formats keys for a message, as in "node1 (KEY) and node3 (KEY, no longer a member)".
func (i *identity) describe(keys ...string) string {
	members := make([]Member, len(keys))
	for n, key := range keys {
		members[n] = i.member(key)
	}
	slices.SortStableFunc(members, compareNames)
	texts := make([]string, len(members))
	for n, member := range members {
		switch {
		case member.Name == "":
			texts[n] = member.Key
		case member.IsDenied:
			texts[n] = fmt.Sprintf("%s (%s, denied)", member.Name, member.Key)
		case !member.IsMember:
			texts[n] = fmt.Sprintf("%s (%s, no longer a member)", member.Name, member.Key)
		default:
			texts[n] = fmt.Sprintf("%s (%s)", member.Name, member.Key)
		}
	}
	return joinWithAnd(texts)
}

// compareNames sorts node2 before node10.
func compareNames(a, b Member) int {
	if len(a.Name) != len(b.Name) {
		return len(a.Name) - len(b.Name)
	}
	return strings.Compare(a.Name, b.Name)
}

func joinWithAnd(texts []string) string {
	if last := len(texts) - 1; last > 0 {
		return strings.Join(texts[:last], ", ") + " and " + texts[last]
	}
	return strings.Join(texts, "")
}

// Members returns the keys of the network, this node's included, and the keys that have left it.
func (x *Executor) Members(ctx context.Context) ([]Member, error) {
	identity, err := x.manager.identity(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Clone(identity.Members), nil
}

// KeyOf returns the present key of the node with a name like "node2". It returns any other text unchanged.
func (x *Executor) KeyOf(ctx context.Context, nameOrKey string) (string, error) {
	name := strings.TrimSpace(nameOrKey)
	if !nodeNamePattern.MatchString(name) {
		return nameOrKey, nil
	}
	identity, err := x.manager.identity(ctx)
	if err != nil {
		return "", err
	}
	return identity.keyOf(name)
}

// Describe formats keys for a message, as in "node1 (KEY) and node2 (KEY)". It does not block.
func (x *Executor) Describe(keys ...string) string { return x.manager.lastIdentity().describe(keys...) }

// Names returns what to write in privateFor for each key: the node's name if the key is a member's, otherwise the key. It does
// not block.
func (x *Executor) Names(keys ...string) []string {
	known, names := x.manager.lastIdentity().Names, slices.Clone(keys)
	for i, key := range keys {
		if name := known[key]; name != "" {
			names[i] = name
		}
	}
	return names
}

package tm

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
)

const (
	identityTTL = time.Second     // for which the transaction manager's keys and members are cached
	versionWait = 4 * time.Second // for a party whose executor is starting for the first time
	versionPoll = 200 * time.Millisecond
)

// Values of Member.Comparison while the first comparison since the manager's start is not done.
const (
	Comparing        = "comparing"
	ComparisonFailed = "failed"
)

// Member is a key of the network, present or former.
type Member struct {
	Key      string          `json:"key"`
	Name     string          `json:"name"`    // of the node; empty if unknown. A key that has left keeps its name
	Alias    string          `json:"alias"`   // the name that the member has chosen, if any
	Account  *common.Address `json:"account"` // of the node; nil if unknown
	IsMember bool            `json:"member"`  // false if the node was removed, replaced or denied
	IsDenied bool            `json:"denied"`  // the node may be allowed again
	Version  int             `json:"version"` // highest payload version that the node is known to run; 0 if it has never answered

	IsPublic   bool    `json:"public"` // the node serves everybody, and so must be no party
	IsAway     bool    `json:"away"`   // the last request to it has failed
	Lacks      int     `json:"lacks"`  // payloads of this node that it has not confirmed
	LacksSince float64 `json:"lacksSince"`

	Comparison string `json:"comparison"` // progress of the comparison of payloads with this member
	Problem    string `json:"problem"`    // why the comparison failed
}

// label returns what messages call the member.
func (m Member) label() string { return cmp.Or(m.Alias, m.Name) }

// Identity describes the transaction manager and its network.
type Identity struct {
	Keys        []string // its own; the first is the default, and Former are the last
	Former      []string // own keys that the node has replaced. They are no members, but still open their payloads
	Always      []string // keys to which it sends every payload
	AlwaysFor   []string // names of the nodes in the spec's always_for; nil if the manager does not know the spec
	Members     []Member
	Names       map[string]string `json:"-"` // of the present members, by key
	Unreachable []string          // keys of the members that were asked for their versions, and did not answer
	Copies      int               // that a tagged payload needs, its sender's included; 0 for all
	Fetched     uint64            // cursor of /arrivals that includes all payloads from comparisons
	Clock       uint64            // lower than the numbers of all digests that are sent later
	expires     time.Time
	request     uint64 // see Client.asked
}

// Identity returns the cached identity, or asks for it. Of the requests of a burst, only one asks.
func (m *Client) Identity(ctx context.Context) (*Identity, error) {
	if cached := m.LastIdentity(); time.Now().Before(cached.expires) {
		return cached, nil
	}
	select {
	case m.asking <- struct{}{}:
		defer func() { <-m.asking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if cached := m.LastIdentity(); time.Now().Before(cached.expires) {
		return cached, nil
	}
	return m.Refresh(ctx, nil)
}

// Refresh asks for the identity, and declares this executor's payload version. The transaction manager first asks the members
// in `askVersions` for theirs.
func (m *Client) Refresh(ctx context.Context, askVersions []string) (*Identity, error) {
	answer := &Identity{Names: map[string]string{}, request: m.asked.Add(1)}
	request := map[string]any{"version": m.version(), "ask": askVersions}
	if err := m.ask(ctx, http.MethodPost, "/parties", request, answer); err != nil {
		return nil, err
	}
	if len(answer.Keys) == 0 {
		return nil, errors.New("the transaction manager has no key")
	}
	answer.Keys = append(answer.Keys, answer.Former...)
	for _, member := range answer.Members {
		if member.IsMember && member.Name != "" {
			answer.Names[member.Key] = member.label()
		}
	}
	answer.expires = time.Now().Add(identityTTL)
	if !m.keep(answer) && len(askVersions) > 0 { // the later request may have ended before the members had answered
		_, err := m.Refresh(ctx, nil)
		return answer, err
	}
	return answer, nil
}

// keep caches an identity, unless that of a later request is there. A slow answer could otherwise bring a denied member back.
func (m *Client) keep(answer *Identity) bool {
	for {
		if last := m.cached.Load(); last != nil && last.request > answer.request {
			return false
		} else if m.cached.CompareAndSwap(last, answer) {
			return true
		}
	}
}

// LastIdentity returns the latest identity without a request. It is empty before the first answer.
func (m *Client) LastIdentity() *Identity {
	if cached := m.cached.Load(); cached != nil {
		return cached
	}
	return new(Identity)
}

// CommonVersion returns the highest payload version up to `wanted` that all these parties run, ignoring parties that are no
// members. It fails if a party's version is unknown because the party does not answer.
func (m *Client) CommonVersion(ctx context.Context, parties []string, wanted int) (int, error) {
	identity, err := m.Identity(ctx)
	if err != nil {
		return 0, err
	}
	outdated := identity.Outdated(parties, wanted)
	if len(outdated) == 0 {
		return wanted, nil
	}
	for deadline := time.Now().Add(versionWait); ; {
		if identity, err = m.Refresh(ctx, outdated); err != nil { // they may have been upgraded
			return 0, err
		}
		unknown := slices.IndexFunc(outdated, func(party string) bool {
			member := identity.Member(party)
			return member.IsMember && member.Version == 0
		})
		if unknown < 0 {
			return identity.lastVersion(parties, wanted), nil
		}
		if err := identity.pauseFor(ctx, outdated[unknown], deadline); err != nil {
			return 0, err
		}
	}
}

// Member returns what is known about a key.
func (i *Identity) Member(key string) Member {
	for _, member := range i.Members {
		if member.Key == key {
			return member
		}
	}
	return Member{Key: key, IsMember: i.Members == nil, Version: math.MaxInt}
}

// IsMember reports whether a key belongs to a present member.
func (i *Identity) IsMember(key string) bool { return i.Member(key).IsMember }

// IsReplaced reports whether a key is no longer a member's, and its node is a member with another key.
func (i *Identity) IsReplaced(key string) bool { return i.PresentKey(key) != key }

// PresentKey returns the key that has replaced a former one. It returns any other key unchanged.
func (i *Identity) PresentKey(key string) string {
	if old := i.Member(key); !old.IsMember && old.Name != "" {
		for _, m := range i.Members {
			if m.IsMember && m.Name == old.Name {
				return m.Key
			}
		}
	}
	return key
}

// IsShutOut reports whether this node is no member, or has not been able to compare its payloads with any other member.
func (i *Identity) IsShutOut() bool {
	others := slices.DeleteFunc(slices.Clone(i.Members), func(m Member) bool { return !m.IsMember || slices.Contains(i.Keys, m.Key) })
	hasAnswered := func(m Member) bool { return m.Comparison != ComparisonFailed }
	return !i.IsMember(i.Keys[0]) || len(others) > 0 && !slices.ContainsFunc(others, hasAnswered)
}

// Away returns those of these keys whose transaction managers have failed to answer the last request.
func (i *Identity) Away(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !i.Member(key).IsAway })
}

// AwaitPresent waits a moment for those of some parties that are away, and fails if one stays so.
func (m *Client) AwaitPresent(ctx context.Context, parties []string) error {
	away := m.LastIdentity().Away(parties)
	for deadline := time.Now().Add(versionWait); len(away) > 0; {
		identity, err := m.Refresh(ctx, away)
		if err != nil {
			return err
		}
		if away = identity.Silent(away); len(away) > 0 {
			if err := identity.pauseFor(ctx, away[0], deadline); err != nil {
				return err
			}
		}
	}
	return nil
}

// pauseFor waits before a party is asked again. It fails after the deadline.
func (i *Identity) pauseFor(ctx context.Context, party string, deadline time.Time) error {
	if time.Now().After(deadline) {
		return fmt.Errorf("party %s does not answer: send again when its node is up", i.Describe(party))
	}
	select {
	case <-time.After(versionPoll):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Silent returns those of these keys that are in Unreachable.
func (i *Identity) Silent(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !slices.Contains(i.Unreachable, key) })
}

// Departed returns the keys that belong to no member of the network.
func (i *Identity) Departed(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), i.IsMember)
}

// maxStrangers is the number of keys of no known member that Addressable keeps. Their members may just have joined.
const maxStrangers = 100

// Addressable returns those of some parties that a request may name. A payload without a tag can name any texts as its parties, and
// the manager would refuse the whole request for one of them, or for their number.
func (i *Identity) Addressable(parties []string) []string {
	strangers := 0
	return slices.DeleteFunc(slices.Clone(parties), func(party string) bool {
		if slices.Contains(i.Keys, party) || slices.ContainsFunc(i.Members, func(m Member) bool { return m.Key == party }) {
			return false
		} else if key, _ := base64.StdEncoding.DecodeString(party); len(key) != 32 || base64.StdEncoding.EncodeToString(key) != party {
			return true
		}
		strangers++
		return strangers > maxStrangers
	})
}

// Sender returns the key that the node sends with: from if that is set, or else preferably a key among the parties.
func (i *Identity) Sender(from string, parties []string) (string, error) {
	if from == "" {
		index := slices.IndexFunc(i.Keys, func(key string) bool { return slices.Contains(parties, key) })
		return i.Keys[max(index, 0)], nil
	}
	if !slices.Contains(i.Keys, from) {
		return "", fmt.Errorf("%s is no key of this node's transaction manager", from)
	}
	return from, nil
}

// Outdated returns the parties that are members and not known to run the wanted payload version.
func (i *Identity) Outdated(parties []string, wanted int) []string {
	return slices.DeleteFunc(slices.Clone(parties), func(party string) bool {
		member := i.Member(party)
		return !member.IsMember || member.Version >= wanted
	})
}

// lastVersion is like CommonVersion, without asking. It takes a party that has never answered for an up-to-date one.
func (i *Identity) lastVersion(parties []string, wanted int) int {
	version := wanted
	for _, party := range i.Outdated(parties, wanted) {
		if known := i.Member(party).Version; known > 0 {
			version = min(version, known)
		}
	}
	return version
}

// PartiesOfAll returns the keys that every new contract must have as parties. `fallback` counts if the manager does not know the
// spec. If such a node is no member, it returns the keys together with an error, and no contract must be created.
func (i *Identity) PartiesOfAll(fallback []string) (keys []string, err error) {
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

// Members returns the keys of the network, this node's included, and the keys that have left it.
func (m *Client) Members(ctx context.Context) ([]Member, error) {
	identity, err := m.Identity(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Clone(identity.Members), nil
}

package tm

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var namePattern = regexp.MustCompile(`(?i)^[a-z][-a-z0-9]{0,29}$`)

// IsName reports whether a text has the form of a node's name, like "node2", or of a member's own name. No key has that form.
func IsName(text string) bool { return namePattern.MatchString(text) }

// KeyOf returns the present key of the node with a name. It returns any other text unchanged.
func (m *Client) KeyOf(ctx context.Context, nameOrKey string) (string, error) {
	name := strings.TrimSpace(nameOrKey)
	if !IsName(name) {
		return nameOrKey, nil
	}
	identity, err := m.Identity(ctx)
	if err != nil {
		return "", err
	}
	return identity.keyOf(name)
}

// keyOf returns the present key of a node. For a denied node it returns the key together with an error.
func (i *Identity) keyOf(name string) (string, error) {
	var names []string
	for _, member := range i.Members {
		switch isNamed := strings.EqualFold(member.Name, name) || strings.EqualFold(member.Alias, name); {
		case isNamed && member.IsMember:
			return member.Key, nil
		case isNamed && member.IsDenied:
			return member.Key, fmt.Errorf("%s is denied: run `quorumkit members allow %[1]s`", member.label())
		case member.IsMember && member.Name != "":
			names = append(names, member.label())
		}
	}
	if names == nil {
		return "", fmt.Errorf("this node does not know the key of %s: run `quorumkit up`, or give the key", name)
	}
	return "", fmt.Errorf("%s is not a member of the network, which has %s", name, JoinWithAnd(names))
}

// Names returns what to write in privateFor for each key: the node's name if the key is a member's, otherwise the key. It does
// not block.
func (m *Client) Names(keys ...string) []string {
	known, names := m.LastIdentity().Names, slices.Clone(keys)
	for i, key := range keys {
		if name := known[key]; name != "" {
			names[i] = name
		}
	}
	return names
}

// Describe formats keys for a message, as in "node1 (KEY) and node2 (KEY)". It does not block.
func (m *Client) Describe(keys ...string) string { return m.LastIdentity().Describe(keys...) }

// Describe formats keys for a message, as in "node1 (KEY) and node3 (KEY, no longer a member)".
func (i *Identity) Describe(keys ...string) string {
	members := make([]Member, len(keys))
	for n, key := range keys {
		members[n] = i.Member(key)
	}
	slices.SortStableFunc(members, compareNames)
	texts := make([]string, len(members))
	for n, member := range members {
		switch {
		case member.Name == "":
			texts[n] = member.Key
		case member.IsDenied:
			texts[n] = fmt.Sprintf("%s (%s, denied)", member.label(), member.Key)
		case i.IsReplaced(member.Key):
			texts[n] = fmt.Sprintf("%s (%s, former key)", member.label(), member.Key)
		case !member.IsMember:
			texts[n] = fmt.Sprintf("%s (%s, no longer a member)", member.label(), member.Key)
		default:
			texts[n] = fmt.Sprintf("%s (%s)", member.label(), member.Key)
		}
	}
	return JoinWithAnd(texts)
}

// compareNames sorts node2 before node10.
func compareNames(a, b Member) int {
	if len(a.Name) != len(b.Name) {
		return len(a.Name) - len(b.Name)
	}
	return strings.Compare(a.Name, b.Name)
}

// JoinWithAnd formats a list for a message, as in "a, b and c".
func JoinWithAnd(texts []string) string {
	if last := len(texts) - 1; last > 0 {
		return strings.Join(texts[:last], ", ") + " and " + texts[last]
	}
	return strings.Join(texts, "")
}

// keyPattern matches a transaction manager's key with the quotes or parentheses around it, if any.
var keyPattern = regexp.MustCompile(`["(]?[A-Za-z0-9+/]{43}=`)

// WithNames rewrites each key in a message as "name (key)". A quoted key stays as it is, as it is meant to be copied.
func (m *Client) WithNames(message string) string {
	return keyPattern.ReplaceAllStringFunc(message, func(key string) string {
		if key[0] == '"' || key[0] == '(' {
			return key
		}
		return m.Describe(key)
	})
}

// ErrorWithNames applies WithNames to an error.
func (m *Client) ErrorWithNames(err error) error {
	if err == nil {
		return nil
	}
	if message := m.WithNames(err.Error()); message != err.Error() {
		return errors.New(message)
	}
	return err
}

// ListNames formats keys for a message by their names alone, as in "node1 and node2". It does not block.
func (m *Client) ListNames(keys []string) string {
	return JoinWithAnd(slices.Sorted(slices.Values(m.Names(keys...))))
}

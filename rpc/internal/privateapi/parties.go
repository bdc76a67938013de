package privateapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/tm"
)

const (
	keyLength = 32 // of a transaction manager's public key

	// GoQuorum's values of privacyFlag (private/engine/common.go). Parties always compare their state here, so only
	// mandatory recipients make a difference.
	flagMandatoryRecipients = 2
	flagStateValidation     = 3
)

// parties holds the fields that make a transaction private. Each party is a node's name or a key until
// [API.resolveNames] has run, and a key afterwards.
type parties struct {
	to        []string
	from      string   // empty for the node's default key
	mandatory []string // parties that cannot be removed
}

// decodeParties reads the private fields of a transaction, and refuses any that it does not understand.
func decodeParties(fields map[string]json.RawMessage) (*parties, error) {
	p := new(parties)
	var flag uint8
	for name, value := range fields {
		var target any
		switch {
		case name == "privateFor":
			target = &p.to
		case name == "privateFrom":
			target = &p.from
		case name == "mandatoryFor":
			target = &p.mandatory
		case name == "privacyFlag":
			target = &flag
		case !jsonrpc.IsPrivateField(name) || string(value) == "null":
			continue
		case name == "restriction" && (string(value) == `"restricted"` || string(value) == `""`):
			continue
		case name == "restriction":
			return nil, refuse(`restriction: only "restricted" is supported`)
		default:
			return nil, refuse("%s is not supported: name the recipients in privateFor", name)
		}
		if err := json.Unmarshal(value, target); err != nil {
			return nil, refuse("%s: %v", name, err)
		}
	}
	switch {
	case p.to == nil:
		return nil, refuse(`the request has private fields and no list of recipients, which may have been lost: set ` +
			`privateFor, as in ["node2"], or leave all private fields out to publish the data to all members`)
	case flag > flagStateValidation:
		return nil, refuse("privacyFlag is 0, 1, 2 or 3, not %d", flag)
	case flag == flagMandatoryRecipients && len(p.mandatory) == 0:
		return nil, refuse("missing mandatory recipients data: privacyFlag 2 needs mandatoryFor")
	case flag != flagMandatoryRecipients && len(p.mandatory) > 0:
		return nil, refuse("mandatory recipients are only applicable for privacyFlag 2")
	}
	named := slices.Concat(p.to, p.mandatory)
	if p.from != "" {
		named = append(named, p.from)
	}
	return p, checkParties(named)
}

// checkParties returns an error unless each text is a node's name or a key.
func checkParties(texts []string) error {
	for _, text := range texts {
		if !tm.IsName(text) && !isKey(text) {
			return refuse("%.100q is neither a node's name, such as node2, nor the key of a transaction manager (32 bytes "+
				"in base64)", text)
		}
	}
	return nil
}

func isKey(text string) bool {
	key, err := base64.StdEncoding.DecodeString(text)
	return err == nil && len(key) == keyLength
}

// resolveNames replaces the names of nodes with their keys, and checks that the mandatory recipients are parties.
func (api *API) resolveNames(ctx context.Context, p *parties) (err error) {
	if p.to, err = api.keysOf(ctx, p.to); err != nil {
		return err
	}
	if p.from, err = api.KeyOf(ctx, p.from); err != nil {
		return refuse("privateFrom: %v", err)
	}
	if p.mandatory, err = api.keysOf(ctx, p.mandatory); err != nil || len(p.mandatory) == 0 {
		return err
	}
	all, err := api.PartiesOfNew(ctx, p.from, p.to)
	if err != nil {
		return notSent(err)
	}
	if missing := without(p.mandatory, all); len(missing) > 0 {
		return refuse("mandatoryFor has %s, which is not in privateFor", api.Describe(missing...))
	}
	return nil
}

// keysOf returns the keys for a list of names and keys, sorted and without duplicates.
func (api *API) keysOf(ctx context.Context, texts []string) ([]string, error) {
	var keys []string
	for _, text := range texts {
		key, err := api.KeyOf(ctx, text)
		if err != nil {
			return nil, refuse("%v", err)
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

// namesAll reports whether p names exactly these parties, apart from those that every transaction of this node has.
func (api *API) namesAll(ctx context.Context, p *parties, keys []string) (bool, error) {
	all, err := api.PartiesOfNew(ctx, p.from, p.to)
	return len(without(p.to, keys)) == 0 && len(without(keys, all)) == 0, err
}

// privateFor returns the value of privateFor with which this node sends to these parties.
func (api *API) privateFor(ctx context.Context, keys []string) string {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	implied, _ := api.PartiesOfNew(ctx, "", nil) // if this fails, the list has this node too, which is valid
	names := api.Names(without(keys, implied)...)
	if len(names) == 0 {
		return "[]"
	}
	slices.Sort(names)
	return `["` + strings.Join(names, `", "`) + `"]`
}

// without returns the keys that are not in others.
func without(keys, others []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return slices.Contains(others, key) })
}

package privateapi

import (
	"encoding/base64"
	"encoding/json"
	"slices"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// keyLength is that of a transaction manager's key.
const keyLength = 32

// parties are the fields of a transaction that make it private.
type parties struct {
	to   []string // keys of the recipients
	from string   // key of the sender, or empty for the node's default key
}

// partiesOf reads who a transaction is for: nobody may see it if any such field is not understood. It returns nil if the
// request has none of these fields.
func partiesOf(req *jsonrpc.Request, transaction map[string]json.RawMessage) (*parties, error) {
	if req.PrivateField == "" {
		return nil, nil
	}
	problem := func(format string, values ...any) (*parties, error) {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, format+"; nothing was sent", values...)
	}
	for name, value := range transaction {
		if !jsonrpc.IsPrivateField(name) || string(value) == "null" && name != "privateFor" {
			continue
		}
		switch name {
		case "privateFor", "privateFrom":
		case "restriction":
			if string(value) != `"restricted"` {
				return problem("restriction: only \"restricted\" is supported")
			}
		case "privacyFlag":
			// 0 to 3 of GoQuorum. Parties are always fixed and compare their state here, so these three are the same.
			if flag := string(value); flag == "2" {
				return problem("privacyFlag 2 (mandatory recipients) is not supported: use 3")
			} else if flag != "0" && flag != "1" && flag != "3" {
				return problem("privacyFlag is 0, 1 or 3, not %s", flag)
			}
		case "mandatoryFor":
			if string(value) != "[]" {
				return problem("mandatoryFor is not supported: privateFor names all recipients, and the network's " +
					"settings can name parties of every contract")
			}
		default:
			return problem("%s is not supported: name the recipients in privateFor", name)
		}
	}
	var found parties
	if json.Unmarshal(transaction["privateFor"], &found.to) != nil || found.to == nil {
		return problem("%s asks for a private transaction, but privateFor is no list of its recipients", req.PrivateField)
	}
	if from := transaction["privateFrom"]; from != nil && json.Unmarshal(from, &found.from) != nil {
		return problem("privateFrom is no text")
	}
	for _, key := range found.to {
		if !isKey(key) {
			return problem("privateFor: %q is not the key of a transaction manager (32 bytes in base64)", key)
		}
	}
	if found.from != "" && !isKey(found.from) {
		return problem("privateFrom: %q is not the key of a transaction manager (32 bytes in base64)", found.from)
	}
	slices.Sort(found.to)
	found.to = slices.Compact(found.to)
	return &found, nil
}

func isKey(text string) bool {
	key, err := base64.StdEncoding.DecodeString(text)
	return err == nil && len(key) == keyLength
}

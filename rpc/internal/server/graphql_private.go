package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// GoQuorum's transactions have the fields isPrivate and privateInputData, which geth's schema lacks. geth is asked for the field
// raw in their place, under an alias, and the method table gives the values for that transaction.

const payloadHashLength = 64

// placeholder matches a member of geth's response that may answer a replaced field: the alias, and the transaction.
var placeholder = regexp.MustCompile(`"(quorumkit_\w+)":"(0x[0-9a-f]*)"`)

// A replacedField is a field that geth cannot answer, with the client's name for it. value gets geth's answer in its place.
type replacedField struct {
	alias string
	value func(ctx context.Context, answer []byte) (any, error)
}

// replacePrivateFields replaces the private fields of a document, and returns them by their new aliases.
func (p *graphQLProxy) replacePrivateFields(doc *document) map[string]replacedField {
	replaced := map[string]replacedField{}
	for _, field := range doc.fields {
		if name := field.Name; name == "isPrivate" || name == "privateInputData" {
			alias := fmt.Sprintf("quorumkit_%s_%s", field.Name, field.Alias)
			replaced[alias] = replacedField{field.Alias, func(ctx context.Context, raw []byte) (any, error) { return p.privateField(ctx, name, raw) }}
			field.Alias, field.Name = alias, "raw"
		}
	}
	return replaced
}

// fillFields puts the values of the replaced fields into geth's response.
func (p *graphQLProxy) fillFields(ctx context.Context, replaced map[string]replacedField, response *http.Response) error {
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, geth.RequestTimeout)
	defer cancel()
	body = placeholder.ReplaceAllFunc(body, func(text []byte) []byte {
		match := placeholder.FindSubmatch(text)
		field, ok := replaced[string(match[1])]
		if !ok {
			return text
		}
		var value any
		if err == nil {
			value, err = field.value(ctx, common.FromHex(string(match[2])))
		}
		encoded, _ := json.Marshal(value)
		return fmt.Appendf(nil, `"%s":%s`, field.alias, encoded)
	})
	if err != nil {
		return refuseQuery(response, err)
	}
	replaceBody(response, body)
	return nil
}

// checkPublic refuses a query that names a private contract, which geth would take for an empty address.
func (p *graphQLProxy) checkPublic(ctx context.Context, addresses []string) error {
	if addresses == nil {
		return nil
	}
	err := p.table.call(ctx, new(bool), "quorumkit_checkPublic", addresses)
	// Other errors mean that the node or the client's key has no private contracts.
	if refusal := new(jsonrpc.Error); errors.As(err, &refusal) && refusal.Code == jsonrpc.CodeServer {
		return err
	}
	return nil
}

// privateField returns the value of a private field for an encoded transaction.
func (p *graphQLProxy) privateField(ctx context.Context, field string, raw []byte) (any, error) {
	tx := new(types.Transaction)
	if tx.UnmarshalBinary(raw) != nil {
		return nil, errors.New("only transactions have the field " + field)
	}
	isPrivate, err := p.isPrivate(ctx, tx)
	if field == "isPrivate" {
		return isPrivate, err
	}
	var data hexutil.Bytes
	if isPrivate {
		err = p.table.call(ctx, &data, "eth_getQuorumPayload", hexutil.Bytes(tx.Data()))
	}
	return data, err
}

// isPrivate reports whether a transaction is a marker. Only its parties can tell that of a transaction that was signed with v 37
// or 38, which is its own marker.
func (p *graphQLProxy) isPrivate(ctx context.Context, tx *types.Transaction) (bool, error) {
	if len(tx.Data()) != payloadHashLength {
		return false, nil
	}
	var found *struct{}
	if err := p.table.call(ctx, &found, "eth_getPrivateTransactionByHash", tx.Hash()); found != nil || err != nil {
		return err == nil, err
	}
	var marker common.Address
	err := p.table.call(ctx, &marker, "eth_getPrivacyPrecompileAddress")
	return err == nil && tx.To() != nil && *tx.To() == marker, err
}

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

var (
	// queryToken matches a field with its alias, and without a submatch the other parts of a query that can contain names.
	queryToken = regexp.MustCompile(`(?s:""".*?""")|"(?:\\.|[^"\\])*"|#[^\r\n]*|(?:[$@]|\.\.\.\s*|(?:query|fragment)\s+)\w+|` +
		`(?:(\w+)\s*:\s*)?(\w+)`)
	addressToken = regexp.MustCompile(`\b0[xX][0-9a-fA-F]{40}\b`)
	// placeholder matches geth's answer to a replaced field: the field, the client's name for it, and the transaction.
	placeholder = regexp.MustCompile(`"quorumkit_(isPrivate|privateInputData)_(\w+)":"(0x[0-9a-f]*)"`)
)

// withoutPrivateFields returns a query in which the private fields are replaced.
func withoutPrivateFields(query string) string {
	return queryToken.ReplaceAllStringFunc(query, func(token string) string {
		match := queryToken.FindStringSubmatch(token)
		alias, field := match[1], match[2]
		if field != "isPrivate" && field != "privateInputData" {
			return token
		}
		if alias == "" {
			alias = field
		}
		return fmt.Sprintf("quorumkit_%s_%s:raw", field, alias)
	})
}

// fillPrivateFields puts the values of the private fields into geth's response.
func (p *graphQLProxy) fillPrivateFields(ctx context.Context, response *http.Response) error {
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, geth.RequestTimeout)
	defer cancel()
	body = placeholder.ReplaceAllFunc(body, func(text []byte) []byte {
		match := placeholder.FindSubmatch(text)
		var value any
		if err == nil {
			value, err = p.privateField(ctx, string(match[1]), common.FromHex(string(match[3])))
		}
		encoded, _ := json.Marshal(value)
		return fmt.Appendf(nil, `"%s":%s`, match[2], encoded)
	})
	if err != nil {
		return refuseQuery(response, err)
	}
	replaceBody(response, body)
	return nil
}

// refuseQuery puts an error into geth's response, unless geth has refused the client.
func refuseQuery(response *http.Response, reason error) error {
	if response.StatusCode == http.StatusForbidden {
		return nil
	}
	body, err := json.Marshal(map[string]any{"errors": []any{map[string]string{"message": reason.Error()}}})
	response.StatusCode = http.StatusBadRequest
	replaceBody(response, body)
	return err
}

// checkPublic refuses a query that names a private contract, which geth would take for an empty address.
func (p *graphQLProxy) checkPublic(ctx context.Context, req graphQLRequest) error {
	addresses := addressToken.FindAllString(req.Query+" "+string(req.Variables), -1)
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

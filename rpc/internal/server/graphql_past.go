package server

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"quorumkit.invalid/rpc/internal/auth"
)

var (
	blockArguments = []string{"number", "hash", "from", "block"}
	stateFields    = []string{"balance", "code", "storage", "call", "estimateGas", "account"}
)

// checkNewBlocks refuses a query for the time before a migration, for which geth has only filler blocks.
func (p *graphQLProxy) checkNewBlocks(ctx context.Context, doc *document) error {
	var named []any
	readsState := false
	for _, field := range doc.fields {
		readsState = readsState || slices.Contains(stateFields, field.Name)
		for _, argument := range field.Arguments {
			value, _ := argument.Value.Value(doc.variables) // geth says what is wrong with it
			if filter, _ := value.(map[string]any); filter["fromBlock"] != nil {
				named = append(named, asParam(filter["fromBlock"]))
			} else if slices.Contains(blockArguments, argument.Name) {
				named = append(named, asParam(value))
			}
		}
	}
	if named == nil || p.table(auth.FromContext(ctx)).Past == nil {
		return nil
	}
	return p.table.call(ctx, new(bool), "quorumkit_checkNewBlocks", named, readsState)
}

// asParam converts a decimal string, which GraphQL takes for a number too.
func asParam(value any) any {
	if number, err := strconv.ParseUint(fmt.Sprint(value), 10, 63); err == nil {
		return number
	}
	return value
}

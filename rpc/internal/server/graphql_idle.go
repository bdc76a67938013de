package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/vektah/gqlparser/v2/ast"
)

// On a chain that sleeps, the fields call and estimateGas of the latest block must run at the present time (see the package
// idle), and geth's GraphQL takes no block overrides. So their values are replaced with those of JSON-RPC methods.

// presentCalls rewrites the calls of one query.
type presentCalls struct {
	doc       *document
	table     tableOfKey
	now       uint64
	variables map[string]any
	replaced  map[string]replacedField
	visits    int // of selections; fragments can contain each other any number of times
}

// replaceCalls replaces the calls and estimates at the latest and the pending block, and returns them by their new aliases.
func replaceCalls(doc *document, req graphQLRequest, table tableOfKey, now uint64) (map[string]replacedField, error) {
	operation := doc.Operations.ForName(req.OperationName)
	if operation == nil || !slices.ContainsFunc(doc.fields, func(f *ast.Field) bool { return f.Name == "call" || f.Name == "estimateGas" }) {
		return nil, nil
	}
	c := &presentCalls{doc: doc, table: table, now: now, variables: map[string]any{}, replaced: map[string]replacedField{}}
	for _, variable := range operation.VariableDefinitions {
		c.variables[variable.Variable], _ = variable.DefaultValue.Value(nil)
	}
	if variables := c.variables; len(req.Variables) > 0 {
		json.Unmarshal(req.Variables, &variables) // geth says what is wrong with them
	}
	rewritten := c.rewrite(operation.SelectionSet, c.rewriteRoot)
	if c.visits > maxGraphQLTokens {
		return nil, errors.New("the query's fragments contain each other too often")
	}
	if len(c.replaced) > 0 {
		// geth still checks the query as it was, and finds all its variables and fragments in use.
		always := ast.ArgumentList{{Name: "if", Value: &ast.Value{Kind: ast.BooleanValue, Raw: "true"}}}
		skipped := &ast.InlineFragment{Directives: ast.DirectiveList{{Name: "skip", Arguments: always}}, SelectionSet: operation.SelectionSet}
		operation.SelectionSet = append(rewritten, skipped)
	}
	return c.replaced, nil
}

// rewrite returns a copy of selections with changed fields. It inlines fragments, which other blocks may use too.
func (c *presentCalls) rewrite(selections ast.SelectionSet, change func(*ast.Field)) (copied ast.SelectionSet) {
	for _, selection := range selections {
		if c.visits++; c.visits > maxGraphQLTokens {
			return nil
		}
		switch original := selection.(type) {
		case *ast.Field:
			field := *original
			change(&field)
			selection = &field
		case *ast.InlineFragment:
			fragment := *original
			fragment.SelectionSet = c.rewrite(fragment.SelectionSet, change)
			selection = &fragment
		case *ast.FragmentSpread:
			if named := c.doc.Fragments.ForName(original.Name); named != nil {
				selection = &ast.InlineFragment{
					TypeCondition: named.TypeCondition, Directives: original.Directives, SelectionSet: c.rewrite(named.SelectionSet, change),
				}
			}
		}
		copied = append(copied, selection)
	}
	return copied
}

func (c *presentCalls) rewriteRoot(root *ast.Field) {
	// The placeholder of an estimate is any field that has a number.
	number := map[string]string{"block": "number", "pending": "transactionCount"}[root.Name]
	if number == "" || c.argument(root, "number") != nil || c.argument(root, "hash") != nil {
		return
	}
	root.SelectionSet = c.rewrite(root.SelectionSet, func(field *ast.Field) {
		call := c.callData(field)
		switch {
		case field.Name == "estimateGas":
			c.replace(field, func(ctx context.Context, _ []byte) (gas any, err error) {
				err = c.table.call(ctx, &gas, "eth_estimateGas", call)
				return gas, err
			})
			field.Name, field.Arguments = number, nil
		case field.Name == "call" && root.Name == "block": // the pending block has the present time
			c.rewriteCall(field, call)
		}
	})
}

// rewriteCall replaces the fields of a call's result. Unlike eth_call, eth_simulateV1 also returns the gas.
func (c *presentCalls) rewriteCall(field *ast.Field, call map[string]any) {
	var once sync.Once
	var result map[string]any
	var err error
	field.SelectionSet = c.rewrite(field.SelectionSet, func(part *ast.Field) {
		if name := part.Name; name != "__typename" {
			c.replace(part, func(ctx context.Context, _ []byte) (any, error) {
				once.Do(func() { result, err = c.simulate(ctx, call) })
				return result[name], err
			})
		}
	})
}

// simulate runs a call at the present time, and returns the fields of GraphQL's CallResult.
func (c *presentCalls) simulate(ctx context.Context, call map[string]any) (map[string]any, error) {
	var blocks [1]struct {
		Calls [1]struct {
			ReturnData      hexutil.Bytes
			GasUsed, Status hexutil.Uint64
			Error           struct{ Data hexutil.Bytes }
		}
	}
	block := map[string]any{"blockOverrides": map[string]any{"time": hexutil.Uint64(c.now)}, "calls": []any{call}}
	err := c.table.call(ctx, &blocks, "eth_simulateV1", map[string]any{"blockStateCalls": []any{block}}, "latest")
	result := blocks[0].Calls[0]
	if len(result.ReturnData) == 0 {
		result.ReturnData = result.Error.Data
	}
	return map[string]any{"data": result.ReturnData, "gasUsed": result.GasUsed, "status": result.Status}, err
}

func (c *presentCalls) replace(field *ast.Field, value func(context.Context, []byte) (any, error)) {
	alias := fmt.Sprintf("quorumkit_now_%d", len(c.replaced))
	c.replaced[alias], field.Alias = replacedField{field.Alias, value}, alias
}

func (c *presentCalls) argument(field *ast.Field, name string) (value any) {
	if argument := field.Arguments.ForName(name); argument != nil {
		value, _ = argument.Value.Value(c.variables)
	}
	return value
}

// callData returns a field's CallData for JSON-RPC, which takes numbers only in hex.
func (c *presentCalls) callData(field *ast.Field) map[string]any {
	given, _ := c.argument(field, "data").(map[string]any)
	call := map[string]any{}
	for name, value := range given {
		text, _ := json.Marshal(value)
		if decimal, isText := value.(string); isText {
			text = []byte(decimal)
		}
		if number, ok := new(big.Int).SetString(string(text), 10); ok {
			value = (*hexutil.Big)(number)
		}
		call[name] = value
	}
	return call
}

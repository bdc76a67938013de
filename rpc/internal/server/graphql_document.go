package server

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/vektah/gqlparser/v2/ast"
	"github.com/vektah/gqlparser/v2/formatter"
	"github.com/vektah/gqlparser/v2/lexer"
	"github.com/vektah/gqlparser/v2/parser"
)

const (
	maxGraphQLTokens  = 50_000 // names, values, punctuation and comments; limits the memory for the syntax tree
	maxGraphQLNesting = 64     // levels of brackets; writing a value copies it once for each level
)

// A document is a parsed GraphQL request.
type document struct {
	*ast.QueryDocument
	fields    []*ast.Field   // all fields, also those of fragments
	addresses []string       // the strings among its values and variables that are addresses
	variables map[string]any // with the defaults
}

// parseDocument parses a request's query, without checking it against a schema: geth does that.
func parseDocument(req graphQLRequest) (*document, error) {
	source := &ast.Source{Input: req.Query}
	if err := checkLimits(source); err != nil {
		return nil, err
	}
	parsed, err := parser.ParseQuery(source)
	if err != nil {
		return nil, err
	}
	d := &document{QueryDocument: parsed, variables: map[string]any{}}
	for _, operation := range d.Operations {
		for _, variable := range operation.VariableDefinitions {
			d.readValue(variable.DefaultValue)
			d.variables[variable.Variable], _ = variable.DefaultValue.Value(nil)
		}
		d.readSelections(operation.SelectionSet)
	}
	for _, fragment := range d.Fragments {
		d.readSelections(fragment.SelectionSet)
	}
	var variables map[string]any
	json.Unmarshal(req.Variables, &variables) // geth says what is wrong with them
	d.readVariable(variables)
	maps.Copy(d.variables, variables)
	return d, nil
}

// checkLimits refuses a document that is too long or too deep, before the parser spends memory on it.
func checkLimits(source *ast.Source) error {
	tokens, nesting := lexer.New(source), 0
	for range maxGraphQLTokens + 1 {
		token, err := tokens.ReadToken()
		if err != nil || token.Kind == lexer.EOF {
			return err
		}
		switch token.Kind {
		case lexer.BraceL, lexer.BracketL:
			if nesting++; nesting > maxGraphQLNesting {
				return fmt.Errorf("the query has more than %d levels of brackets", maxGraphQLNesting)
			}
		case lexer.BraceR, lexer.BracketR:
			nesting--
		}
	}
	return fmt.Errorf("the query has more than %d tokens: split it, or pass long lists as variables", maxGraphQLTokens)
}

func (d *document) readSelections(selections ast.SelectionSet) {
	for _, selection := range selections {
		switch selection := selection.(type) {
		case *ast.Field:
			d.fields = append(d.fields, selection)
			for _, argument := range selection.Arguments {
				d.readValue(argument.Value)
			}
			d.readSelections(selection.SelectionSet)
		case *ast.InlineFragment:
			d.readSelections(selection.SelectionSet)
		}
	}
}

func (d *document) readValue(value *ast.Value) {
	if value == nil {
		return
	}
	d.readVariable(value.Raw)
	for _, child := range value.Children {
		d.readValue(child.Value)
	}
}

func (d *document) readVariable(value any) {
	switch value := value.(type) {
	case string:
		if len(value) == len("0x")+2*common.AddressLength && common.IsHexAddress(value) {
			d.addresses = append(d.addresses, value)
		}
	case []any:
		for _, item := range value {
			d.readVariable(item)
		}
	case map[string]any:
		for _, item := range value {
			d.readVariable(item)
		}
	}
}

func (d *document) hasMutation() bool {
	return slices.ContainsFunc(d.Operations, func(o *ast.OperationDefinition) bool { return o.Operation == ast.Mutation })
}

// String writes the document again, without comments and block strings.
func (d *document) String() string {
	var text strings.Builder
	formatter.NewFormatter(&text, formatter.WithIndent("")).FormatQueryDocument(d.QueryDocument)
	return text.String()
}

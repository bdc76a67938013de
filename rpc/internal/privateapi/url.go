package privateapi

import (
	"context"
	"encoding/json"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

// mayPublish matches the methods that send a transaction, or return one for the client to send.
var mayPublish = regexp.MustCompile(`(?i)send|(sign|fill|distribute).*transaction`)

// A privateURL answers the requests to /private/NODES, where every transaction is private to this node and these parties.
type privateURL struct {
	api        *API
	recipients []string // names or keys, as in the path
}

// A group is a set of parties. To a wallet it looks like a chain of its own.
type group struct {
	parties    []string // keys of all parties
	chainID    *big.Int
	firstNonce uint64
}

// TableAt returns the table for a URL's path, or nil if the path is unknown. api is nil if the network has no private
// transactions; otherwise it must be registered with root.
func TableAt(path string, root *methods.Table, api *API) *methods.Table {
	if path == "/" {
		return root
	}
	list, isPrivate := strings.CutPrefix(path+"/", "/private/")
	if !isPrivate {
		return nil
	}
	recipients := strings.FieldsFunc(strings.TrimRight(list, "/"), func(r rune) bool { return r == ',' || r == ' ' })
	err := checkParties(recipients)
	if api == nil {
		err = refuse("this network has no private transactions: create it with --private")
	} else if len(recipients) == 0 {
		err = refuse("a private URL names the other parties, as in /private/node2,node4")
	}
	table := root.Clone()
	if err != nil {
		table.Check = func(*jsonrpc.Request) error { return err }
	} else {
		(&privateURL{api, recipients}).register(table)
	}
	return table
}

func (u *privateURL) register(table *methods.Table) {
	own := map[string]methods.Method{
		"eth_chainId":                {Route: u.chainID(func(id *big.Int) any { return (*hexutil.Big)(id) })},
		"net_version":                {Route: u.chainID(func(id *big.Int) any { return id.String() })},
		"eth_getTransactionCount":    {Route: u.transactionCount},
		"eth_getCode":                {Route: u.api.lookups.noteCode},
		"eth_getTransactionByHash":   {Amend: u.api.showPrivateCall},
		"eth_call":                   {Route: u.read(u.api.callResult)},
		"eth_estimateGas":            {Route: u.read(u.api.gasEstimate)},
		"eth_sendTransaction":        {Route: u.sendTransaction},
		"eth_sendRawTransaction":     {Route: u.sendRaw},
		"eth_sendRawTransactionSync": {Route: u.sendRaw},
		"eth_sendTransactionAsync":   {Route: u.api.sendAsync(table)},
		"personal_sendTransaction":   {Route: withoutPassword(table, "eth_sendTransaction")},
	}
	for name, method := range own {
		table.Add(name, method)
	}
	table.Check = func(req *jsonrpc.Request) error {
		if _, isOwn := own[req.Method]; !isOwn && mayPublish.MatchString(req.Method) {
			return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the method %s is not available at a private URL; nothing "+
				"was sent: use eth_sendTransaction or eth_sendRawTransaction", req.Method)
		}
		return nil
	}
}

// groupOf returns the group of this node and these recipients, which are names or keys.
func (api *API) groupOf(ctx context.Context, recipients []string) (*group, error) {
	keys, err := api.keysOf(ctx, recipients)
	if err != nil {
		return nil, err
	}
	all, err := api.PartiesOfNew(ctx, "", keys)
	if err != nil {
		return nil, err
	}
	config, err := api.chainConfig()
	if err != nil {
		return nil, err
	}
	return &group{all, private.GroupChainID(config.ChainID, all), private.FirstNonce(config.ChainID, all)}, nil
}

// privateGroup answers quorumkit_privateGroup, which describes the private URL for a list of recipients.
func (api *API) privateGroup(req *jsonrpc.Request) (methods.Handler, error) {
	var recipients []string
	if err := req.DecodeParams(&recipients); err != nil {
		return nil, err
	}
	if err := checkParties(recipients); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		g, err := api.groupOf(ctx, recipients)
		if err != nil {
			return nil, err
		}
		names := slices.Sorted(slices.Values(api.Names(g.parties...)))
		return map[string]any{"parties": g.parties, "names": names, "chainId": (*hexutil.Big)(g.chainID)}, nil
	}, nil
}

func (u *privateURL) chainID(format func(*big.Int) any) methods.Route {
	return func(*jsonrpc.Request) (methods.Handler, error) {
		return func(ctx context.Context) (any, error) {
			g, err := u.api.groupOf(ctx, u.recipients)
			if err != nil {
				return nil, err
			}
			return format(g.chainID), nil
		}, nil
	}
}

// read returns the route of a method that runs a call as one of the URL's parties.
func (u *privateURL) read(answer callFunc) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		removeChainID(req)
		u.api.lookups.noteCaller(req)
		return u.api.routeCall(req, u.recipients, answer)
	}
}

// removeChainID removes the URL's chain id from a transaction, because geth would refuse it.
func removeChainID(req *jsonrpc.Request) {
	editFirstParam(req, func(fields map[string]json.RawMessage) { delete(fields, "chainId") })
}

// sendTransaction answers eth_sendTransaction. The transaction may have private fields if they name the URL's parties.
func (u *privateURL) sendTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	args, err := decodeTxArgs(req)
	if err != nil {
		return nil, err
	}
	var chain struct{ ChainID *hexutil.Big }
	if err := req.DecodeParams(&chain); err != nil {
		return nil, err
	}
	delete(args.fields, "chainId")
	if named := args.fields["privateFor"]; named == nil || string(named) == "null" {
		args.fields["privateFor"], _ = json.Marshal(u.recipients)
	}
	if args.parties, err = decodeParties(args.fields); err != nil {
		return nil, err
	}
	args.GroupChain = true
	return func(ctx context.Context) (any, error) {
		g, err := u.api.groupOf(ctx, u.recipients)
		if err != nil {
			return nil, err
		}
		if chain.ChainID != nil && chain.ChainID.ToInt().Cmp(g.chainID) != 0 {
			return nil, g.wrongChain(chain.ChainID.ToInt())
		}
		if err := u.api.resolveNames(ctx, args.parties); err != nil {
			return nil, err
		}
		if same, err := u.api.namesAll(ctx, args.parties, g.parties); err != nil {
			return nil, notSent(err)
		} else if !same {
			return nil, refuse("the transaction names other parties than the URL, which is for %s: leave privateFor out",
				u.api.Describe(g.parties...))
		}
		return u.api.sendPrivate(ctx, args)
	}, nil
}

func (g *group) wrongChain(given *big.Int) error {
	return refuse("the transaction has chain id %v, and this private URL has %v: set that chain id in the tool or wallet",
		given, g.chainID)
}

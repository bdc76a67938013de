package privateapi

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

// mayPublish matches the methods that send a transaction, or return one for the client to send.
var mayPublish = regexp.MustCompile(`(?i)send|(sign|fill|distribute).*transaction`)

// maxCachedURLs is the number of URLs whose tables are kept. Building a table costs more than a usual request.
const maxCachedURLs = 64

// A privateURL answers the requests to a URL at which every transaction is private. /private/NODES is for this node and
// exactly these parties. /private/group/CHAIN_ID is for a group, whatever its parties are at the time.
type privateURL struct {
	api     *API
	listed  []string // names or keys, as in the path; nil for a group's URL
	groupID uint64
}

// TableAt returns the table for a URL's path, or nil if the path is unknown. api is nil if the network has no private
// transactions; otherwise it must be registered with root.
func TableAt(path string, root *methods.Table, api *API) *methods.Table {
	if path == "/" {
		return root
	}
	switch name := strings.TrimSuffix(path, "/"); {
	case api == nil && (name == publicPath || name == orderedPath):
		return root
	case name == publicPath:
		return api.cachedTable(name, root, publicTable)
	case name == orderedPath:
		return api.cachedTable(name, root, api.orderedTable)
	}
	list, isPrivate := strings.CutPrefix(path+"/", "/private/")
	if !isPrivate {
		return nil
	}
	u, err := parseURL(strings.TrimRight(list, "/"))
	if api == nil {
		err = refuse("this network has no private transactions: create it with --private")
	}
	if err != nil {
		table := root.Clone()
		table.Check = func(*jsonrpc.Request) error { return err }
		return table
	}
	u.api = api
	return api.cachedTable(path, root, u.table)
}

func (api *API) cachedTable(path string, root *methods.Table, derive func(root *methods.Table) *methods.Table) *methods.Table {
	table, isCached := api.tables.Get(path)
	if !isCached {
		table = derive(root)
		api.tables.Add(path, table)
	}
	return table
}

// publicPath is the path of the URL for readers of the public chain alone. At the plain URL, a query without addresses has to
// wait for every group.
const publicPath = "/public"

func publicTable(root *methods.Table) *methods.Table {
	table := root.WithoutPrivate()
	table.Check = func(req *jsonrpc.Request) error { // it would not notice a call to a private contract, and publish its data
		if mayPublish.MatchString(req.Method) {
			return refuse("the URL %s only reads: send transactions to the node's plain URL", publicPath)
		} else if methods.IsPrivate(req) {
			return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the URL %s has the public chain alone: ask about private transactions at "+
				"the node's plain URL", publicPath)
		}
		return nil
	}
	return table
}

// advisePublic tells a reader at the plain URL how it can go on while a group is paused, or if blocks are lost.
func advisePublic(ctx context.Context, err error) error {
	if reason := ledger.ReasonOf(err); urlOf(ctx) != nil || reason != ledger.ReasonHeld && reason != ledger.ReasonNoHistory {
		return err
	}
	return fmt.Errorf("%w. The URL %s has the public chain alone, and waits for no group", err, publicPath)
}

// parseURL reads the part of a path after /private/.
func parseURL(rest string) (*privateURL, error) {
	if digits, isGroup := strings.CutPrefix("/private/"+rest, statedb.GroupPrefix); isGroup && !isKey(rest) {
		id, err := strconv.ParseUint(digits, 10, 64)
		if err != nil {
			return nil, refuse("a group's URL ends with its chain id in decimal, as `quorumkit private list` shows it")
		}
		return &privateURL{groupID: id}, nil
	}
	listed := strings.FieldsFunc(rest, func(r rune) bool { return r == ',' || r == ' ' })
	if len(listed) == 0 {
		return nil, refuse("a private URL names the other parties, as in /private/node2,node4")
	}
	return &privateURL{listed: listed}, checkParties(listed)
}

func (u *privateURL) table(root *methods.Table) *methods.Table {
	table := root.Clone()
	own := map[string]methods.Method{
		"eth_chainId":                {Route: u.chainID(func(id *big.Int) any { return (*hexutil.Big)(id) })},
		"net_version":                {Route: u.chainID(func(id *big.Int) any { return id.String() })},
		"eth_config":                 {Amend: u.showChainID},
		"eth_getTransactionCount":    {Route: u.transactionCount},
		"eth_getTransactionByHash":   {Amend: u.showPrivateCall},
		"eth_call":                   {Route: u.read(u.api.callResult)},
		"eth_estimateGas":            {Route: u.read(u.api.gasEstimate)},
		"debug_traceCall":            {Route: u.read(u.api.callTrace)},
		"eth_sendTransaction":        {Route: u.sendTransaction},
		"eth_sendRawTransaction":     {Sends: u.sendRaw, Private: true},
		"eth_sendRawTransactionSync": {Route: u.sendRawSync},
		"eth_sendTransactionAsync":   {Route: u.api.sendAsync(table)},
		"personal_sendTransaction":   {Route: withoutPassword(table, "eth_sendTransaction")},
	}
	for name, method := range own {
		if method.Sends != nil { // the routes of the plain URL would see the request first
			table.Replace(name, method)
		} else {
			table.Add(name, method)
		}
	}
	u.registerView(table)
	u.registerPool(table)
	if u.listed == nil {
		table.Obstacle = u.obstacle
	}
	for _, name := range []string{"eth_call", "eth_estimateGas", "eth_createAccessList", "debug_traceCall"} {
		table.Add(name, methods.Method{Route: u.checkChainID})
	}
	table.Check = func(req *jsonrpc.Request) error {
		if _, isOwn := own[req.Method]; !isOwn && mayPublish.MatchString(req.Method) {
			return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the method %s is not available at a private URL; nothing "+
				"was sent: use eth_sendTransaction or eth_sendRawTransaction", req.Method)
		}
		return nil
	}
	return table
}

func (u *privateURL) chainID(format func(*big.Int) any) methods.Route {
	return func(*jsonrpc.Request) (methods.Handler, error) {
		return func(ctx context.Context) (any, error) {
			g, err := u.group(ctx)
			if err != nil {
				return nil, err
			}
			return format(g.chainID), nil
		}, nil
	}
}

// showChainID amends eth_config, which has the chain id once for each fork that it describes.
func (u *privateURL) showChainID(ctx context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
	result := gjson.GetBytes(response, "result")
	if !result.IsObject() {
		return response
	}
	g, err := u.group(ctx)
	if err != nil {
		return req.Response(nil, err)
	}
	forks := jsonrpc.Fields{}
	for name, fork := range result.ForEach {
		if fork.IsObject() {
			forks[name.Str] = jsonrpc.WithFields(json.RawMessage(fork.Raw), jsonrpc.Fields{"chainId": (*hexutil.Big)(g.chainID)})
		}
	}
	return req.Response(jsonrpc.WithFields(json.RawMessage(result.Raw), forks), nil)
}

// read returns the route of a method that runs a call as one of the URL's parties.
func (u *privateURL) read(answer callFunc) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) { return u.api.routeCall(req, u, answer) }
}

// checkChainID is a route that refuses a call for another chain. It removes the URL's own chain id, which geth would refuse.
func (u *privateURL) checkChainID(req *jsonrpc.Request) (methods.Handler, error) {
	var call struct{ ChainID *hexutil.Big }
	if req.FirstParam().Get("chainId").Type == gjson.Null {
		return nil, nil
	} else if err := req.DecodeParams(&call); err != nil || call.ChainID == nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		chain, err := viewedChain(ctx)
		if err != nil {
			return nil, err
		} else if given := call.ChainID.ToInt(); !given.IsUint64() || given.Uint64() != chain.ID {
			return nil, fmt.Errorf("chainId does not match node's (have=%v, want=%v)", given, chain.ID) // geth's text
		}
		editFirstParam(req, func(fields map[string]json.RawMessage) { delete(fields, "chainId") })
		return nil, methods.ErrPass
	}, nil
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
	args.GroupChain = true
	return func(ctx context.Context) (any, error) {
		g, err := u.group(ctx)
		if err != nil {
			return nil, err
		}
		if named := args.fields["privateFor"]; named == nil || string(named) == "null" {
			args.fields["privateFor"], _ = json.Marshal(g.recipients)
		}
		if args.parties, err = decodeParties(args.fields); err != nil {
			return nil, err
		}
		if u.listed == nil {
			args.ChainID = g.chainID
		}
		if chain.ChainID != nil && chain.ChainID.ToInt().Cmp(g.chainID) != 0 {
			return nil, asPoolError(g.wrongChain(chain.ChainID.ToInt()))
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

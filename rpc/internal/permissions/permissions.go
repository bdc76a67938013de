// Package permissions refuses transactions that consensus would keep out of blocks, because their sender lacks a role.
//
// The rule is that of consensus, in src/quorumkit/engines/bft/bridge/permissions.py.
package permissions

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// Roles are the bits of an account in the rules contract.
type Roles byte

// The roles. Deploy includes Send.
const (
	Send Roles = 1 << iota
	Deploy
	Admin
	Validator
)

const (
	codeRejected  = -32003 // EIP-1474
	maxCached     = 50_000 // accounts
	retryInterval = time.Second
)

var (
	validatorContract = common.HexToAddress("0x1000")
	// factories are the predeployed contracts that deploy any code with CREATE2.
	factories = []common.Address{
		common.HexToAddress("0x4e59b44847b379578588920ca78fbf26c0b4956c"), common.HexToAddress("0x914d7fec6aac8cd542e72bca78b30650d45643d7"),
	}
	effectiveRolesSelector = crypto.Keccak256([]byte("effectiveRoles(address[])"))[:4]
)

// A Checker checks transactions against the roles at geth's latest block.
type Checker struct {
	geth     *geth.Client
	contract common.Address
	known    atomic.Pointer[knownRoles]
}

// knownRoles is replaced whenever one of the two contracts emits an event.
type knownRoles struct {
	isOff atomic.Bool // roles are known not to be enforced
	roles *lru.Cache[common.Address, Roles]
}

// Start returns a checker that follows the rules contract until ctx is done.
func Start(ctx context.Context, client *geth.Client, contract common.Address) *Checker {
	c := &Checker{geth: client, contract: contract}
	c.forget()
	req, _ := jsonrpc.NewRequest("eth_subscribe", "logs", map[string]any{"address": []common.Address{contract, validatorContract}})
	go func() {
		for ctx.Err() == nil {
			if events, err := client.Subscribe(ctx, req); err == nil {
				c.forget()
				events.Run(ctx, func(any) { c.forget() })
			}
			c.forget()
			time.Sleep(retryInterval)
		}
	}()
	return c
}

func (c *Checker) forget() {
	c.known.Store(&knownRoles{roles: lru.NewCache[common.Address, Roles](maxCached)})
}

// Register adds the check to the methods that send transactions, and the method quorumkit_accountRoles.
func (c *Checker) Register(table *methods.Table) {
	for _, name := range []string{"eth_sendRawTransaction", "eth_sendRawTransactionSync"} {
		table.Add(name, methods.Method{Route: c.route(decodeSigned)})
	}
	table.Add("eth_sendTransaction", methods.Method{Route: c.route(decodeUnsigned)})
	table.Add("quorumkit_accountRoles", methods.Method{Route: c.accountRoles, Right: auth.Read, Module: "eth"})
}

// A need is a set of roles of which an account must have one.
type need struct {
	account common.Address
	anyOf   Roles
}

// transaction has the fields that decide on a transaction's permission.
type transaction struct {
	From        common.Address
	To          *common.Address
	setsCode    bool
	authorities []common.Address
}

func decodeUnsigned(req *jsonrpc.Request) (tx transaction, err error) {
	err = req.DecodeParams(&tx)
	return tx, err
}

func decodeSigned(req *jsonrpc.Request) (tx transaction, err error) {
	var raw hexutil.Bytes
	var signed types.Transaction
	if err = req.DecodeParams(&raw); err == nil {
		err = signed.UnmarshalBinary(raw)
	}
	if err != nil {
		return tx, err
	}
	tx.To, tx.setsCode, tx.authorities = signed.To(), signed.Type() == types.SetCodeTxType, signed.SetCodeAuthorities()
	tx.From, err = geth.Sender(&signed)
	return tx, err
}

func (c *Checker) needs(tx transaction) []need {
	switch {
	case tx.To == nil || tx.setsCode || slices.Contains(factories, *tx.To):
		needs := []need{{tx.From, Deploy}}
		for _, authority := range tx.authorities {
			needs = append(needs, need{authority, Send | Deploy})
		}
		return needs
	case *tx.To == c.contract:
		return []need{{tx.From, Send | Deploy | Admin | Validator}}
	case *tx.To == validatorContract:
		return []need{{tx.From, Send | Deploy | Validator}}
	}
	return []need{{tx.From, Send | Deploy}}
}

// route passes a transaction on at once if it is known to be allowed. It refuses only after it has asked geth.
func (c *Checker) route(decode func(*jsonrpc.Request) (transaction, error)) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		known := c.known.Load()
		if known.isOff.Load() {
			return nil, nil
		}
		tx, err := decode(req)
		if err != nil {
			return nil, nil // a later route, or geth, reports what is wrong
		}
		open := slices.DeleteFunc(c.needs(tx), func(n need) bool {
			roles, _ := known.roles.Get(n.account)
			return roles&n.anyOf != 0
		})
		if len(open) == 0 {
			return nil, nil
		}
		return func(ctx context.Context) (any, error) {
			for _, n := range open {
				roles, enforced, err := c.read(ctx, n.account)
				if err == nil && enforced && roles&n.anyOf == 0 {
					return nil, refusal(n)
				}
			}
			return nil, methods.ErrPass // also after an error, because consensus decides
		}, nil
	}
}

func refusal(n need) error {
	role, action := "send", "send transactions"
	if n.anyOf == Deploy {
		role, action = "deploy", "deploy code"
	}
	return jsonrpc.Errorf(codeRejected, "%v may not %s on this network; nothing was sent: an admin can run "+
		"\"quorumkit permissions grant %[1]v --role %[3]s\"", n.account, action, role)
}

// read asks geth for an account's roles, and remembers them.
func (c *Checker) read(ctx context.Context, account common.Address) (roles Roles, enforced bool, err error) {
	known := c.known.Load()
	word := func(b ...byte) []byte { return common.LeftPadBytes(b, 32) }
	data := slices.Concat(effectiveRolesSelector, word(32), word(1), word(account[:]...))
	var result hexutil.Bytes // an offset, a length, and the bytes
	if err := c.geth.Call(ctx, &result, "eth_call", map[string]any{"to": c.contract, "data": hexutil.Bytes(data)}, "latest"); err != nil {
		return 0, false, err
	}
	if len(result) <= 64 {
		known.isOff.Store(true)
		return 0, false, nil
	}
	known.roles.Add(account, Roles(result[64]))
	return Roles(result[64]), true, nil
}

// accountRoles answers quorumkit_accountRoles with the names of an account's roles, or null if roles are not enforced.
func (c *Checker) accountRoles(req *jsonrpc.Request) (methods.Handler, error) {
	var account common.Address
	if err := req.DecodeParams(&account); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		roles, enforced, err := c.read(ctx, account)
		if !enforced {
			return nil, err
		}
		names := []string{}
		for i, name := range []string{"send", "deploy", "admin"} {
			if roles&(1<<i) != 0 {
				names = append(names, name)
			}
		}
		return names, nil
	}, nil
}

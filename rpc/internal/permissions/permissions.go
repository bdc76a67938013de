// Package permissions finds the transactions that consensus would keep out of blocks, because their sender lacks a role.
//
// The rule is that of consensus, in src/quorumkit/engines/bft/bridge/permissions.py.
package permissions

import (
	"context"
	"fmt"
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

// Register adds the method quorumkit_accountRoles.
func (c *Checker) Register(table *methods.Table) {
	table.Add("quorumkit_accountRoles", methods.Method{Route: c.accountRoles, Right: auth.Read, Module: "eth"})
}

// A Call has the fields that decide, with the sender, on a transaction's permission.
type Call struct {
	To          *common.Address
	SetsCode    bool
	Authorities []common.Address
}

// CallOf returns those fields of a transaction.
func CallOf(tx *types.Transaction) Call {
	return Call{tx.To(), tx.Type() == types.SetCodeTxType, tx.SetCodeAuthorities()}
}

// A Need is a set of roles of which an account must have one. As an error, it says that the account has none of them.
type Need struct {
	account common.Address
	anyOf   Roles
}

func (n *Need) Error() string { return n.describe("") }

// Refusal returns the error for the client that has sent the transaction.
func (n *Need) Refusal() error {
	return jsonrpc.Errorf(codeRejected, "%s", n.describe("; nothing was sent"))
}

func (n *Need) describe(effect string) string {
	role, action := "send", "send transactions"
	if n.anyOf == Deploy {
		role, action = "deploy", "deploy code"
	}
	return fmt.Sprintf("%v may not %s on this network%s: an admin can run \"quorumkit permissions grant %[1]v --role %[4]s\"",
		n.account, action, effect, role)
}

func (c *Checker) needs(from common.Address, call Call) []Need {
	switch {
	case call.To == nil || call.SetsCode || slices.Contains(factories, *call.To):
		needs := []Need{{from, Deploy}}
		for _, authority := range call.Authorities {
			needs = append(needs, Need{authority, Send | Deploy})
		}
		return needs
	case *call.To == c.contract:
		return []Need{{from, Send | Deploy | Admin | Validator}}
	case *call.To == validatorContract:
		return []Need{{from, Send | Deploy | Validator}}
	}
	return []Need{{from, Send | Deploy}}
}

// AreEnforced reports whether the chain may enforce roles. The nil *Checker is that of a chain without roles.
func (c *Checker) AreEnforced() bool { return c != nil && !c.known.Load().isOff.Load() }

// Missing returns the role that a transaction lacks, or nil. It reports one only after it has asked geth, and none if geth does
// not answer, because consensus decides.
func (c *Checker) Missing(ctx context.Context, from common.Address, call Call) *Need {
	if !c.AreEnforced() {
		return nil
	}
	for _, n := range c.needs(from, call) {
		if roles, _ := c.known.Load().roles.Get(n.account); roles&n.anyOf != 0 {
			continue
		}
		if roles, enforced, _ := c.read(ctx, n.account); enforced && roles&n.anyOf == 0 {
			return &n
		}
	}
	return nil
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

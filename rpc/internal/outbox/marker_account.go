package outbox

import (
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/permissions"
)

// The node sends a marker for each private transaction that a user has signed. Applications count the nonces of the node's
// accounts themselves, so these markers come from an account that no client is offered: the marker account. To all other nodes it
// is an account like any other, which needs a role and ether if the network asks for them.

// markerReserve is the gas that the marker account must be able to pay for: about 100 markers, as some may be in no block yet.
const markerReserve = 8_000_000

type markerAccount struct {
	key       atomic.Pointer[markerKey] // nil until the signer has answered
	wasMissed atomic.Bool               // the last marker needed the node's account
}

type markerKey struct {
	*ecdsa.PrivateKey
	address common.Address
}

// markerKey returns the key that the signer derives from the node's account. It returns nil if the node has no signer.
func (o *Outbox) markerKey(ctx context.Context) (*markerKey, error) {
	if key := o.markers.key.Load(); key != nil || o.Signer == nil {
		return key, nil
	}
	var secret hexutil.Bytes
	if err := o.Signer.Call(ctx, &secret, "account_markerKey"); err != nil {
		return nil, fmt.Errorf("the node's signer has not given the key for markers: %v", err)
	}
	private, err := crypto.ToECDSA(secret)
	if err != nil {
		return nil, err
	}
	key := &markerKey{private, crypto.PubkeyToAddress(private.PublicKey)}
	o.markers.key.Store(key)
	return key, nil
}

// MarkerAccount returns the marker account, once the node has asked for its key.
func (o *Outbox) MarkerAccount() (account common.Address, ok bool) {
	if key := o.markers.key.Load(); key != nil {
		return key.address, true
	}
	return account, false
}

// markerLacks returns "role" or "ether" if the marker account cannot send for want of it, and otherwise "".
func (o *Outbox) markerLacks(ctx context.Context, account common.Address) (string, error) {
	if o.Roles.Missing(ctx, account, permissions.Call{To: new(common.Address)}) != nil {
		return "role", nil
	}
	if o.FreeGas {
		return "", nil
	}
	var balance hexutil.Big
	if err := o.geth.Call(ctx, &balance, "eth_getBalance", account, "latest"); err != nil {
		return "", err
	}
	price := new(big.Int).SetUint64(o.MinTip)
	if baseFee := o.head.Load().BaseFeePerGas; baseFee != nil {
		price.Add(price, baseFee.ToInt())
	}
	if balance.ToInt().Cmp(price.Mul(price, big.NewInt(markerReserve))) < 0 {
		return "ether", nil
	}
	return "", nil
}

// MarkerSender returns the account for the next marker of a user's transaction: the marker account if it can send, and otherwise
// the fallback. previous is a marker that must get into a block first; while it waits, only its account's nonces ensure that.
func (o *Outbox) MarkerSender(ctx context.Context, fallback common.Address, previous common.Hash) (common.Address, error) {
	key, err := o.markerKey(ctx)
	if key == nil {
		return fallback, err
	}
	lacks, err := o.markerLacks(ctx, key.address)
	if err != nil {
		return fallback, err
	}
	o.markers.wasMissed.Store(lacks != "")
	sender := key.address
	if lacks != "" {
		sender = fallback
	}
	var earlier common.Address
	if o.update(previous, func(e *entry) { earlier = e.From }); earlier == sender || earlier != fallback && earlier != key.address {
		return sender, nil
	}
	if s, err := o.Status(ctx, previous); err != nil || s.State != "included" { // the outbox hears of a block a moment late
		return earlier, err
	}
	return sender, nil
}

// RegisterMarkerAccount adds the method quorumkit_markerAccount, whose result is null if the node has no such account.
func (o *Outbox) RegisterMarkerAccount(table *methods.Table) {
	table.Add("quorumkit_markerAccount", methods.Method{Route: o.describeMarkerAccount, Right: auth.Read, Module: "eth"})
}

func (o *Outbox) describeMarkerAccount(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		key, err := o.markerKey(ctx)
		if key == nil {
			return nil, err
		}
		lacks, err := o.markerLacks(ctx, key.address)
		return struct {
			Address   common.Address `json:"address"`
			Lacks     string         `json:"lacks,omitempty"`
			WasMissed bool           `json:"wasMissed"`
		}{key.address, lacks, lacks != "" && o.markers.wasMissed.Load()}, err
	}, nil
}

// keyFor returns the marker account's key if a parcel is to be sent from it. A client's own draft never gets the key.
func (o *Outbox) keyFor(p *parcel) *markerKey {
	if key := o.markers.key.Load(); key != nil && (p.Alias != nil || p.IsOwn) && p.from == key.address {
		return key
	}
	return nil
}

// sign signs a transaction that geth has completed.
func (k *markerKey) sign(fields map[string]json.RawMessage) (*types.Transaction, error) {
	unsigned := maps.Clone(fields)
	for _, name := range []string{"v", "r", "s"} {
		unsigned[name] = json.RawMessage(`"0x0"`)
	}
	text, _ := json.Marshal(unsigned)
	tx := new(types.Transaction)
	if err := tx.UnmarshalJSON(text); err != nil {
		return nil, err
	}
	return types.SignTx(tx, types.LatestSignerForChainID(tx.ChainId()), k.PrivateKey)
}

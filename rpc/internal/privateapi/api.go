// Package privateapi has the JSON-RPC methods for private transactions and contracts. Each method passes a request on to geth
// if nothing private is concerned.
package privateapi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/queue"
)

// API holds the state of the private methods.
type API struct {
	// FreeGas is set if the chain's gas price is 0.
	FreeGas bool
	// AllowUnprotected is set if clients may publish transactions without a chain ID. geth itself accepts them in any case,
	// because the signed private transactions of GoQuorum's clients have no chain ID.
	AllowUnprotected bool
	// CallbackHosts are the hosts that eth_sendTransactionAsync may call, each with or without a port.
	CallbackHosts []string
	// Patience is how long a request waits for the private transactions of a block.
	Patience time.Duration

	executor
	gate      *ledger.Gate
	geth      *geth.Client
	outbox    *outbox.Outbox
	filters   logFilters
	public    *lru.Cache[common.Address, struct{}] // addresses with public code
	creations creations
	queue     *queue.Queue
	marked    *lru.Cache[common.Hash, common.Hash] // the chain's hashes of the transactions that were sent with v 37 or 38
	tables    *lru.Cache[string, *methods.Table]   // of private URLs, by path
	senders   *lru.Cache[queue.Account, struct{}]  // accounts that have used private URLs lately; see forksChains
	reverts   revertReasons
	pending   pendingState
	answering sync.Mutex    // is held until an answer to a notice counts, so that a correction is not taken for a repetition
	async     chan struct{} // has an element for each asynchronous transaction under way
}

// cacheSize is how many contracts, transactions and signers are remembered.
const cacheSize = 10_000

func newAPI(x executor, guarded ledger.Guarded, client *geth.Client, box *outbox.Outbox, secret []byte) (api *API, err error) {
	api = &API{
		Patience:  2 * time.Second,
		outbox:    box,
		executor:  x,
		geth:      client,
		public:    lru.NewCache[common.Address, struct{}](cacheSize),
		creations: creations{lru.NewCache[common.Address, creation](cacheSize)},
		marked:    lru.NewCache[common.Hash, common.Hash](cacheSize),
		tables:    lru.NewCache[string, *methods.Table](maxCachedURLs),
		senders:   lru.NewCache[queue.Account, struct{}](cacheSize),
		reverts:   revertReasons{blocks: lru.NewBasicLRU[common.Hash, func() map[common.Hash]hexutil.Bytes](maxTracedBlocks)},
		pending:   pendingState{turn: make(chan struct{}, 1)},
		async:     make(chan struct{}, maxAsync),
	}
	api.gate = ledger.NewGate(guarded, api.isSurelyPublic)
	if api.queue, err = queue.Open(courier{api}, queue.Settings{Directory: box.Directory, Secret: secret, Lifetime: box.Lifetime}); err != nil {
		return nil, err
	}
	for _, tx := range api.queue.Content() {
		api.creations.addQueued(tx.Tx)
	}
	api.resumeMarkers()
	return api, nil
}

// StartQueue keeps the transactions for private URLs moving, once isCaughtUp returns true, and until stop is called.
func (api *API) StartQueue(isCaughtUp func() bool) (stop func()) {
	api.queue.Start(isCaughtUp)
	return api.queue.Close
}

// New returns the methods of a node. secret is the key of its private state, if that has one.
func New(node *private.Node, client *geth.Client, box *outbox.Outbox, secret []byte) (*API, error) {
	backend := struct {
		*private.Node
		manager
	}{node, node.Manager}
	return newAPI(backend, node, client, box, secret)
}

// Start starts to run private transactions; geth must be up. stop returns once the private state is closed.
func Start(
	ctx context.Context, client *geth.Client, box *outbox.Outbox, settings ledger.Settings,
) (api *API, stop func(), err error) {
	var started *API
	settings.Publish = func(ctx context.Context, data []byte, spared common.Address) (common.Hash, error) {
		return started.publish(ctx, data, spared)
	}
	node, err := private.Open(settings)
	if err != nil {
		return nil, nil, fmt.Errorf("private transactions: %w", err)
	}
	if started, err = New(node, client, box, settings.Secret); err != nil {
		return nil, nil, errors.Join(err, node.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Public transactions continue without the executor.
		if err := node.Run(ctx); err != nil && ctx.Err() == nil {
			fmt.Printf("ERROR private transactions stopped: %v\n", err)
		}
	}()
	return started, func() {
		cancel()
		<-done
		node.Close()
	}, nil
}

// Register adds the private methods to a table.
func (api *API) Register(table *methods.Table) {
	table.Watch = api.watch
	table.Add("eth_storageRoot", methods.Method{Route: api.publicStorageRoot})
	for name, method := range map[string]methods.Method{
		"eth_sendTransaction":           {Route: api.sendTransaction},
		"eth_signTransaction":           {Route: api.signTransaction},
		"eth_fillTransaction":           {Route: api.fillTransaction, Concurrent: true},
		"eth_sendRawTransaction":        {Route: api.sendRaw},
		"eth_sendRawTransactionSync":    {Route: api.sendRaw},
		"eth_sendRawPrivateTransaction": {Right: auth.Send, Route: api.sendRawPrivate},

		"eth_distributePrivateTransaction": {Right: auth.Send, Route: api.distribute},
		"eth_sendTransactionAsync":         {Right: auth.Sign, Route: api.sendAsync(table)},

		// These have no more power than the methods of the module eth.
		"eth_coinbase":             {Route: api.coinbase},
		"personal_listAccounts":    {Route: withoutPassword(table, "eth_accounts"), Module: "eth"},
		"personal_unlockAccount":   {Route: api.unlockAccount, Module: "eth"},
		"personal_sendTransaction": {Route: withoutPassword(table, "eth_sendTransaction"), Module: "eth"},
		"personal_signTransaction": {Route: withoutPassword(table, "eth_signTransaction"), Module: "eth"},

		"eth_call":                {Route: api.read(api.callResult), Concurrent: true},
		"eth_estimateGas":         {Route: api.read(api.gasEstimate), Concurrent: true},
		"eth_getCode":             {Route: api.readState(code), Concurrent: true},
		"eth_getStorageAt":        {Route: api.storageAt, Concurrent: true},
		"eth_storageRoot":         {Route: api.readState(storageRoot)},
		"eth_getTransactionCount": {Route: api.transactionCount},
		"debug_traceCall":         {Route: api.read(api.callTrace)},
		"debug_traceTransaction":  {Route: api.traceTransaction},

		"eth_getTransactionReceipt":        {Route: api.getReceipt(api.mergedReceipt), Concurrent: true},
		"eth_getPrivateTransactionReceipt": {Right: auth.Read, Route: api.getReceipt(api.privateReceipt), Concurrent: true},
		"eth_getPrivateTransactionByHash":  {Right: auth.Read, Route: api.privateTransaction},
		"eth_getQuorumPayload":             {Right: auth.Read, Route: api.quorumPayload},
		"eth_getTransactionByHash":         {Amend: api.findByAlias},
		"quorumkit_transactionStatus":      {Route: api.statusByAlias},
		"quorumkit_outbox":                 {Route: outbox.SummaryRoute(api.summarize)},

		"eth_getLogs":          {Route: api.getLogs},
		"eth_newFilter":        {Route: api.newFilter, HasEffect: true},
		"eth_getFilterChanges": {Route: api.filterChanges, HasEffect: true},
		"eth_getFilterLogs":    {Route: api.filterLogs},
		"eth_uninstallFilter":  {Route: api.uninstallFilter, HasEffect: true},
		"eth_subscribe":        {Route: api.subscribe, HasEffect: true},

		"eth_getContractPrivacyMetadata":  {Right: auth.Read, Route: api.privacyMetadata},
		"eth_getPrivacyPrecompileAddress": {Right: auth.Read, Route: methods.Constant(wire.MarkerAddress)},
		"eth_getPSI":                      {Right: auth.Read, Route: methods.Constant("private")}, // as in GoQuorum
		"quorumkit_privateStatus":         {Right: auth.Read, Route: api.status, Module: "eth"},
		"quorumkit_privateGroup":          {Right: auth.Read, Route: api.privateGroup, Module: "eth"},

		// A client that can send private transactions can also extend private contracts.
		"quorumExtension_extendContract":                {Right: auth.Sign, Route: api.extendContract, Module: "eth"},
		"quorumExtension_approveExtension":              {Right: auth.Sign, Route: api.approveExtension, Module: "eth"},
		"quorumExtension_cancelExtension":               {Right: auth.Sign, Route: api.cancelExtension, Module: "eth"},
		"quorumExtension_getExtensionStatus":            {Right: auth.Read, Route: api.routeExtension(extensionStatus), Module: "eth"},
		"quorumExtension_activeExtensionContracts":      {Right: auth.Read, Route: api.activeExtensions, Module: "eth"},
		"quorumExtension_generateExtensionApprovalUuid": {Right: auth.Read, Route: api.routeExtension(approvalUuid), Module: "eth"},
	} {
		method.Private = true
		table.Add(name, method)
	}
	api.registerBlocks(table)
	api.registerPartyChanges(table)
	api.registerPublicOnly(table)
}

// chainConfig returns the rules of the chain.
func (api *API) chainConfig() (*params.ChainConfig, error) {
	if config := api.ChainConfig(); config != nil {
		return config, nil
	}
	return nil, errors.New("private transactions are starting: try again in a moment")
}

func (api *API) status(*jsonrpc.Request) (methods.Handler, error) {
	return func(context.Context) (any, error) { return api.Status(), nil }, nil
}

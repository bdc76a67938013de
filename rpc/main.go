// Command quorumkit-rpc is the JSON-RPC port of a node that runs go-ethereum. It serves HTTP, WebSocket and a unix socket,
// forwards public requests over geth's own socket, and runs private transactions.
//
// geth ignores fields that it does not know, so it would publish a transaction that is meant to be private. geth's own ports are
// therefore closed. README.md describes the packages.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/filler"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/history"
	"quorumkit.invalid/rpc/internal/idle"
	"quorumkit.invalid/rpc/internal/link"
	"quorumkit.invalid/rpc/internal/logindex"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/permissions"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/privateapi"
	"quorumkit.invalid/rpc/internal/scrub"
	"quorumkit.invalid/rpc/internal/server"
)

const (
	pollInterval    = 20 * time.Millisecond
	shutdownTimeout = 500 * time.Millisecond // for the last responses to leave
	newKeyFile      = "tm/unused"            // written with the key (model/node_keys.py)
)

// options are the command's flags.
type options struct {
	config, geth, signer, socket, modules, openOnce, alwaysFor, logIndex, stateKey, callbackHosts string

	freeGas, graphQL, allowUnprotected, autoApprove, refusesMissingHistory bool

	batch         methods.BatchLimits
	maxBodyMiB    int64
	rangeLimit    uint64
	maxLogs       int
	outbox        outbox.Settings
	privateState  ledger.Settings
	rulesContract common.Address
	idleFile      string
	access        accessOptions
}

func parseFlags(args []string) (o options) {
	f := flag.NewFlagSet("quorumkit-rpc", flag.ExitOnError)
	f.StringVar(&o.config, "config", "geth.toml", "geth's configuration file, whose JSON-RPC settings this program uses")
	f.StringVar(&o.geth, "geth", "", "geth's own socket")
	f.StringVar(&o.signer, "signer", "", "the socket of geth's signer, for markers and for transactions that pay nothing")
	f.StringVar(&o.socket, "socket", "", "the socket to serve, for the console and other programs of the node's owner")
	f.StringVar(&o.modules, "modules", "", "the API modules of that socket, separated by commas")
	f.StringVar(&o.openOnce, "open-once", "", "serve HTTP and WebSocket only once this file exists")
	f.StringVar(&o.idleFile, "idle-file", "", "the file that exists while the chain makes no blocks; calls then run at the present time")
	f.BoolVar(&o.freeGas, "free-gas", false, "accept a gas price of 0")
	f.Uint64Var(&o.outbox.MinTip, "min-tip", 0, "the lowest tip that proposers accept, in wei")
	f.BoolVar(&o.graphQL, "graphql", false, "serve geth's GraphQL too")
	f.IntVar(&o.batch.MaxRequests, "rpc.batch-request-limit", 1000, "maximum number of requests in a batch")
	f.IntVar(&o.batch.MaxResponseSize, "rpc.batch-response-max-size", 25_000_000, "maximum size of a batch's response, in bytes")
	f.Int64Var(&o.maxBodyMiB, "rpc.http-body-limit", 5, "maximum size of an HTTP request, in MiB")
	f.Uint64Var(&o.rangeLimit, "rpc.rangelimit", 0, "geth's limit for the blocks of a log query; 0 means no limit")
	f.IntVar(&o.maxLogs, "max-logs", 0, "maximum number of logs of a query for several blocks; 0 means no limit")
	f.StringVar(&o.logIndex, "log-index", "", "the directory of an index that replaces geth's log index; all blocks must be final")
	f.IntVar(&o.outbox.Pool.Pending, "max-pending", 0, "geth's limit for transactions that can run; 0 forwards all transactions")
	f.IntVar(&o.outbox.Pool.Queued, "max-queued", 0, "geth's limit for transactions that wait for an earlier nonce")
	f.StringVar(&o.outbox.Directory, "outbox", "data/transactions", "the directory of the transactions that are in no block yet")
	f.DurationVar(&o.outbox.Lifetime, "txpool.lifetime", outbox.DefaultLifetime, "how long a transaction waits for an earlier nonce")
	f.DurationVar(&o.outbox.SyncTimeout, "rpc.txsync.defaulttimeout", 20*time.Second, "how long eth_sendRawTransactionSync waits")
	f.DurationVar(&o.outbox.MaxSyncTimeout, "rpc.txsync.maxtimeout", time.Minute, "the longest wait that a client may ask for")
	f.TextVar(&o.rulesContract, "rules-contract", common.Address{}, "the contract with the roles of accounts, if the chain can have it")
	f.BoolVar(&o.allowUnprotected, "rpc.allow-unprotected-txs", false, "publish transactions without a chain ID")
	f.StringVar(&o.privateState.Manager, "tm", "", "the socket of the node's transaction manager; enables private transactions")
	f.StringVar(&o.privateState.Store, "private-state", "data/private", "the directory of the private contracts' state")
	f.StringVar(&o.stateKey, "private-state-key", "data/private.secret", "a file that, if it exists, has the key for that directory")
	f.StringVar(&o.privateState.MarkerAccounts, "marker-accounts", "data/marker-accounts.json", "the list of the members' marker accounts")
	f.StringVar(&o.alwaysFor, "always-for", "", "keys of the parties of every private contract, separated by commas")
	f.StringVar(&o.callbackHosts, "callback-hosts", "", "hosts that eth_sendTransactionAsync may call, separated by commas")
	f.BoolVar(&o.autoApprove, "auto-approve", false, "approve the parties that other parties add to this node's contracts")
	f.BoolVar(&o.refusesMissingHistory, "refuse-missing-history", false, "refuse requests for filler blocks, if the node has no history")
	o.access.define(f)
	f.Parse(args)
	o.privateState.Geth, o.privateState.Always = o.geth, splitList(o.alwaysFor)
	o.privateState.ExcludesEarlierReleases, o.privateState.NewKeyFile = hasSwitchedCometBFT, newKeyFile
	o.privateState.RulesContract, o.outbox.FreeGas = o.rulesContract, o.freeGas
	return o
}

// hasSwitchedCometBFT reports whether the network runs a later CometBFT than 0.40.0. The releases that have no other are also those
// that have no tags. The node program writes the file (engines/bft/versions).
func hasSwitchedCometBFT() bool {
	var versions struct{ Agreed string }
	text, _ := os.ReadFile("data/versions.json")
	return json.Unmarshal(text, &versions) == nil && versions.Agreed != "" && versions.Agreed != "0.40.0"
}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer cancel()
	var err error
	switch append(os.Args, "")[1] {
	case "fill":
		err = fill(ctx, os.Args[2:])
	case "history":
		history.Run(ctx)
	case "link":
		err = link.Run(ctx, os.Args[2:])
	case "recover":
		err = recoverChain(os.Args[2:])
	default:
		err = run(ctx, parseFlags(os.Args[1:]))
	}
	if err != nil {
		// The node program reads the reason from this line, as it does with geth.
		fmt.Printf("Fatal: %v\n", err)
		os.Exit(1)
	}
}

// run serves until ctx is done.
func run(ctx context.Context, o options) error {
	settings, err := server.ReadSettings(o.config)
	if err != nil {
		return err
	}
	client := geth.NewClient(o.geth)
	client.RangeLimit, client.MaxLogs = o.rangeLimit, o.maxLogs
	if o.signer != "" {
		o.outbox.Signer = geth.NewClient(o.signer)
	}
	if o.freeGas {
		client.Signer = o.outbox.Signer
	}
	table := methods.NewTable(client, o.freeGas)
	if clock := idle.Clock(o.idleFile); clock != "" {
		clock.Register(table, client)
		o.privateState.IdleTime = clock.Now
	}
	var api *privateapi.API // set before the port opens, if the network has private transactions
	tableAt := func(path string) *methods.Table { return privateapi.TableAt(path, table, api) }
	config := server.Config{Settings: settings, Table: tableAt, Batch: o.batch, MaxBodySize: o.maxBodyMiB << 20}
	if err := setUpAccess(ctx, o.access, &config, table); err != nil {
		return err
	}
	port := server.New(config)

	// Bind the port before geth runs, so that no other program takes it in the meantime.
	listener, err := net.Listen("tcp", net.JoinHostPort(settings.HTTPHost, strconv.Itoa(settings.HTTPPort)))
	if err != nil {
		return err
	}
	httpServer := port.Start(listener)
	closePort := sync.OnceFunc(func() {
		port.Stop()
		ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		httpServer.Shutdown(ctx)
	})
	defer closePort()
	if !waitUntil(ctx, client.IsUp) {
		return nil
	}

	if o.logIndex != "" {
		if index, stop, err := logindex.Start(ctx, o.logIndex, o.geth); err != nil {
			fmt.Printf("WARN queries for the logs of many blocks will be slow: %v\n", err)
		} else {
			defer stop()
			client.LogIndex = index
		}
	}
	table.IndexFilterLogs()
	if o.rulesContract != (common.Address{}) {
		o.outbox.Roles = permissions.Start(ctx, client, o.rulesContract)
		o.outbox.Roles.Register(table)
	}
	box, err := outbox.Open(client, o.outbox)
	if err != nil {
		return err
	}
	isCaughtUp := func() bool { return o.openOnce == "" || exists(o.openOnce) }
	defer box.Start(ctx, isCaughtUp)()
	box.Register(table)
	if o.privateState.Manager != "" {
		if o.privateState.Secret, err = os.ReadFile(o.stateKey); err != nil && !os.IsNotExist(err) {
			return err
		}
		var stop func()
		if api, stop, err = privateapi.Start(ctx, client, box, o.privateState); err != nil {
			return err
		}
		defer stop()
		api.FreeGas, api.AllowUnprotected, api.CallbackHosts = o.freeGas, o.allowUnprotected, splitList(o.callbackHosts)
		if !o.allowUnprotected { // geth accepts such transactions on this network, as signed private transactions need that
			table.Add("eth_sendRawTransaction", methods.Method{Route: methods.RefuseUnprotected})
			table.Add("eth_sendRawTransactionSync", methods.Method{Route: methods.RefuseUnprotected})
		}
		defer api.StartQueue(isCaughtUp)()
		api.Register(table)
		box.RegisterMarkerAccount(table)
		if o.autoApprove {
			defer api.StartAutoApproval(ctx)()
		}
	}
	if err := servePast(ctx, o, client, table, api); err != nil {
		return fmt.Errorf("the blocks from before the migration: %w", err)
	}
	scrub.Register(table, client, o.privateState.Store, o.privateState.Secret)
	socket, err := server.ListenUnix(o.socket)
	if err != nil {
		return err
	}
	defer socket.Close()
	go port.ServeSocket(socket, table, append(splitList(o.modules), "quorumkit"))
	if o.graphQL {
		if err := port.EnableGraphQL(ctx, client, idle.Clock(o.idleFile).Now); err != nil {
			return err
		}
	}
	if waitUntil(ctx, isCaughtUp) {
		port.Open()
		fmt.Printf("INFO ready at http://%s\n", listener.Addr())
		<-ctx.Done()
		closePort() // before the stores, which the last requests still read
	}
	return nil
}

// servePast lets the table answer for the chain that this one continues, if there is one. Its files are beside the socket.
func servePast(ctx context.Context, o options, client *geth.Client, table *methods.Table, api *privateapi.API) error {
	last, err := filler.LastOf(ctx, client.Call)
	if last == 0 {
		return err
	}
	directory := filepath.Dir(o.socket)
	past := &history.Past{Store: history.Open(directory, last, o.privateState.Secret), Geth: client, Refuses: o.refusesMissingHistory}
	if api != nil {
		past.Gate = api
	}
	past.Register(table)
	path := filepath.Join(directory, "history.ipc")
	os.Remove(path) // of a killed server
	socket, err := server.ListenUnix(path)
	if err == nil {
		context.AfterFunc(ctx, func() { socket.Close() })
		go past.Receive(ctx, socket)
	}
	return err
}

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
}

// waitUntil returns true once the condition holds, or false if ctx is done first.
func waitUntil(ctx context.Context, condition func() bool) bool {
	for !condition() {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(pollInterval):
		}
	}
	return true
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

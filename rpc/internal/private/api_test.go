package private_test

import (
	"testing"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/privateapi"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// privateapi imports private, so only this external package can give the tests a node's JSON-RPC methods.
func init() {
	private.ServeAPI = func(t *testing.T, x *private.Node, client *geth.Client, options private.PortOptions) func(string) *methods.Table {
		table, api := serveAPI(t, x, client, options)
		return func(path string) *methods.Table { return privateapi.TableAt(path, table, api) }
	}
}

func serveAPI(t *testing.T, x *private.Node, client *geth.Client, options private.PortOptions) (*methods.Table, *privateapi.API) {
	table, box := methods.NewTable(client, true), options.Outbox
	if box == nil {
		var err error
		if box, err = outbox.Open(client, outbox.Settings{Directory: t.TempDir()}); err != nil {
			t.Fatal(err)
		}
		box.SyncTimeout = rpctest.Patience
	}
	box.Register(table)
	api, err := privateapi.New(x, client, box, nil)
	if err != nil {
		t.Fatal(err)
	}
	if api.Patience = options.Patience; options.Sends {
		isCaughtUp := func() bool { return true }
		t.Cleanup(box.Start(t.Context(), isCaughtUp))
		t.Cleanup(api.StartQueue(isCaughtUp))
	}
	api.Register(table)
	return table, api
}

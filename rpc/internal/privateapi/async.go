package privateapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
)

// maxAsync is how many asynchronous transactions can be under way, as in GoQuorum.
const maxAsync = 100

// callbackClient follows no redirects and uses no proxy, so it reaches only the hosts that the spec lists.
var callbackClient = &http.Client{
	Timeout:       10 * time.Second,
	Transport:     &http.Transport{IdleConnTimeout: time.Minute},
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// sendAsync returns the route of eth_sendTransactionAsync for a table. Like GoQuorum, it answers with a hash of zeros at once,
// and posts the outcome to the transaction's callbackUrl.
func (api *API) sendAsync(table *methods.Table) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		var tx struct{ CallbackURL string }
		if err := req.DecodeParams(&tx); err != nil {
			return nil, err
		}
		if err := checkCallback(tx.CallbackURL, api.CallbackHosts); err != nil {
			return nil, err
		}
		if req.PrivateField != "" { // a client without a callback would never learn of a mistake in these fields
			if _, err := decodePrivateTx(req); err != nil {
				return nil, err
			}
		}
		send := func(ctx context.Context) {
			defer func() { <-api.async }()
			ctx, cancel := context.WithTimeout(outbox.WithoutShareWait(context.WithoutCancel(ctx)), geth.RequestTimeout)
			defer cancel()
			var hash common.Hash
			err := callTable(ctx, table, &hash, "eth_sendTransaction", req.Params, req.PrivateField)
			if tx.CallbackURL != "" {
				err = postOutcome(tx.CallbackURL, req.ID, hash, err)
			}
			if err != nil {
				fmt.Printf("WARN %s: %q\n", req.Method, err)
			}
		}
		return func(ctx context.Context) (any, error) {
			select {
			case api.async <- struct{}{}:
				go send(ctx)
				return common.Hash{}, nil
			default:
				return nil, errors.New("too many concurrent requests")
			}
		}, nil
	}
}

// checkCallback refuses a URL unless its host, or its host and port, is in the list. An empty URL means no callback.
func checkCallback(callback string, hosts []string) error {
	if callback == "" {
		return nil
	}
	parsed, err := url.Parse(callback)
	if err != nil || parsed.Scheme != "http" && parsed.Scheme != "https" {
		return refuse("callbackUrl is no HTTP or HTTPS URL")
	}
	host := parsed.Hostname()
	port := cmp.Or(parsed.Port(), map[string]string{"http": "80", "https": "443"}[parsed.Scheme])
	if !slices.ContainsFunc(hosts, func(allowed string) bool {
		return strings.EqualFold(allowed, host) || strings.EqualFold(allowed, net.JoinHostPort(host, port))
	}) {
		return refuse("callbackUrl: add %q to transaction_manager.callback_hosts in quorumkit.yaml, and run "+
			"\"quorumkit up --restart\"", host)
	}
	return nil
}

// postOutcome posts a transaction's hash or error in GoQuorum's format.
func postOutcome(callback string, id json.RawMessage, hash common.Hash, sendErr error) error {
	outcome := map[string]any{"id": string(id), "txHash": hash}
	if sendErr != nil {
		outcome = map[string]any{"id": string(id), "error": sendErr.Error()}
	}
	body, _ := json.Marshal(outcome)
	response, err := callbackClient.Post(callback, "application/json", bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("callback: %w", errors.Unwrap(err)) // without the URL, which may hold a token
	}
	return response.Body.Close()
}

package private

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/ethereum/go-ethereum/version"
)

// readChainRules returns geth's rules. The error is fatal if this program cannot follow them.
func readChainRules(ctx context.Context, geth *rpc.Client) (*params.ChainConfig, error) {
	var (
		client string
		info   struct {
			Protocols struct {
				Eth struct{ Config *params.ChainConfig }
			}
		}
	)
	err := callAll(ctx, geth, []rpc.BatchElem{
		{Method: "web3_clientVersion", Result: &client}, {Method: "admin_nodeInfo", Result: &info},
	})
	if err != nil {
		return nil, fmt.Errorf("geth: %w", err)
	}
	// Another version of geth may have other rules, and so other results.
	if err := checkVersion(client); err != nil {
		return nil, fatal{err}
	}
	config := info.Protocols.Eth.Config
	if config == nil {
		return nil, fatal{errors.New("geth does not tell the chain's rules")}
	}
	return config, nil
}

// checkVersion checks that geth has the version whose EVM this program contains.
func checkVersion(client string) error {
	own := fmt.Sprintf("%d.%d.%d", version.Major, version.Minor, version.Patch)
	if !strings.Contains(client, "/v"+own+"-") {
		return fmt.Errorf("private transactions need geth %s, and the node runs %s", own, client)
	}
	return nil
}

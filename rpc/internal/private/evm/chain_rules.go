package evm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/ethereum/go-ethereum/version"
)

// ReadChainRules returns geth's rules. The error is fatal if this program cannot follow them.
//
// geth's version does not matter. Private contracts run on this program's EVM, and take from geth only blocks, public
// state and these rules, which are the same at all parties.
func ReadChainRules(ctx context.Context, geth *rpc.Client) (*params.ChainConfig, error) {
	var info struct {
		Protocols struct {
			Eth struct{ Config json.RawMessage }
		}
	}
	if err := geth.CallContext(ctx, &info, "admin_nodeInfo"); err != nil {
		return nil, fmt.Errorf("geth: %w", err)
	}
	config, err := ParseChainRules(info.Protocols.Eth.Config)
	if err != nil {
		return nil, Fatal{err}
	}
	return config, nil
}

// ParseChainRules refuses a fork or a switch that this program's EVM does not know, as it would silently ignore it.
func ParseChainRules(text json.RawMessage) (*params.ChainConfig, error) {
	var (
		config          params.ChainConfig
		reported, known map[string]any
	)
	if json.Unmarshal(text, &config) != nil || config.ChainID == nil {
		return nil, errors.New("geth does not tell the chain's rules")
	}
	understood, err := json.Marshal(&config)
	if err = errors.Join(err, json.Unmarshal(text, &reported), json.Unmarshal(understood, &known)); err != nil {
		return nil, fmt.Errorf("the chain's rules: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(reported)) {
		isFork := reported[name] != nil && (strings.HasSuffix(name, "Time") || strings.HasSuffix(name, "Block"))
		if known[name] == nil && (isFork || reported[name] == true) {
			return nil, fmt.Errorf(
				"the chain has the rule %s, which the EVM for private transactions (of geth %d.%d.%d) lacks: install a later Quorumkit",
				name, version.Major, version.Minor, version.Patch)
		}
	}
	return &config, nil
}

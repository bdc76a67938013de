package privateapi

import (
	"context"
	"strings"

	"quorumkit.invalid/rpc/internal/methods"
)

// Two kinds of client ask a private URL for the nonce of an unknown address at a block number, and need different answers.
// MetaMask asks for a new account, and needs the group's first nonce. A tool that forks the chain, such as forge script, asks for
// the address of a contract that it is about to create, and takes any other nonce than 0 for a collision. The requests are equal,
// so only the client's name tells them apart.

// forksChains reports whether a request comes from Foundry, or from EDR, which runs Hardhat's simulated network. Foundry has no
// name on WebSocket and in its older releases, while a browser always has one.
func forksChains(ctx context.Context) bool {
	name := methods.UserAgent(ctx)
	return name == "" || strings.HasPrefix(name, "foundry/") || strings.HasPrefix(name, "edr ")
}

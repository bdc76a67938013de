"""Paths below a node's directory that several parts of a node use."""

from __future__ import annotations

from pathlib import Path

from quorumkit.engines.geth_common.engine import GethEngine

GETH_IPC = GethEngine.client_ipc
CAUGHT_UP = Path("data/caught-up")
"""Empty file that exists once geth is at the last committed block (see `bridge.recovery`)."""
IDLE = Path("data/idle.json")
"""File that exists while the chain sleeps, from which the JSON-RPC server takes the time (see `bridge.idling`)."""
SIGNER_SOCKET = Path("signer.ipc")
"""Socket for geth's `--signer`."""
NO_KEYS = Path("data/no-keys")
"""Directory for `--keystore` if the node has no account: geth creates it empty."""
ABCI_SOCKET = Path("cometbft/abci.sock")
"""The bridge listens on this socket."""
RPC_SOCKET = Path("cometbft/rpc.sock")
"""CometBFT listens on this socket."""
VOTES_SOCKET = Path("cometbft/votes.sock")
"""CometBFT listens on this socket for the signer of a validator key that is in a device."""
CONFIG = Path("cometbft/config/config.toml")
GENESIS = Path("cometbft/config/genesis.json")

REPAIRED_AT = Path("data/repaired-at.json")
"""The node's last committed block from before a repair, until it has that block again."""

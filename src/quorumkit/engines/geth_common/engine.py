"""Base of all engines that run geth or a fork of it: reserved flags, `geth.toml`, the chain's files and the console."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import BackupRules, Binary
from quorumkit.engines.geth_common.freezer import clear_unfinished_freezer
from quorumkit.engines.geth_common.json_rpc import rpc_settings
from quorumkit.engines.geth_common.log_messages import SIGNED_RECENTLY, exit_reason
from quorumkit.errors import EngineError
from quorumkit.model.engine import BuiltInContract, GenesisContent, NamedPort, PrivateTransactions
from quorumkit.model.node_keys import UNUSED_TM_KEY

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_keys import ExtraKeys
    from quorumkit.model.node_record import NodeRecord


# Flags of geth and its forks that Quorumkit reserves.


RESERVED_FLAGS = (
    # Exact names: similar flags such as --cache.gc and --rpc.gascap are allowed.
    r"cache|rpc|rpc\.enabledeprecatedpersonal|rpc(addr|port|api|corsdomain|vhosts)|blobpool\.datadir|pprof\.addr|pprofaddr"
    r"|txpool\.(pricelimit|nolocals|locals)"
    # Whole families of flags. Location of the node's data, keys and peers:
    r"|(config|datadir|raftlogdir|keystore|nodekey|nodekeyhex|ipcpath|ipcdisable|usb|nousb|signer|unlock|password"
    r"|port|nat|bootnodes|nodiscover|v5disc|discovery|netrestrict|maxpeers|maxpendpeers|permissioned|qlight"
    # network, and block production:
    r"|networkid|mainnet|goerli|sepolia|holesky|rinkeby|ropsten|yolov3|dev|override|syncmode|gcmode|synctarget"
    r"|exitwhensynced|mine|miner|gpo|istanbul|raft[a-z]*|fakepow|catalyst"
    # API access, and output that the node program reads:
    r"|http|ws|authrpc|allow-insecure-unlock|verbosity|ptm|help|version)(\..*)?"
)
"""Flags, without dashes, that Quorumkit sets, or that would undo its settings."""

POOL_LIMITS = {"accountslots": 2048, "globalslots": 8192, "accountqueue": 2048, "globalqueue": 2048}

POOL_FLAGS = tuple(word for name, size in POOL_LIMITS.items() for word in (f"--txpool.{name}", str(size)))
"""Limits of the transaction pool. geth's defaults (16, 5120, 64, 1024) are for a public network: of a burst of 10,000
transactions, geth silently drops half, after it has returned their hashes. The limits are not higher, because gas may
be free, and as many transactions of the largest size (320 MiB) must fit into a container's memory (`node.program`).

Transactions that wait for an earlier nonce (the queue) are limited by number per account, and in total by slots of 32
KiB; the largest transactions take four slots (core/txpool/legacypool). So the queue can never fill the whole pool.
Otherwise an attacker could fill it at no cost with large transactions that can never be in a block, and for three hours
geth would reject all other transactions that pay nothing."""

SPEC_FIELD_OF_FLAG = {
    "gcmode": "engine.state",
    "syncmode": "engine.state",
    "networkid": "chain_id",
    "http": "rpc.http",
    "rpc": "rpc.http",
    "ws": "rpc.ws",
    "istanbul": "consensus",
    "miner": "genesis and consensus",
    "gpo": "genesis.free_gas",
    "txpool.pricelimit": "genesis.free_gas",
    "txpool.nolocals": "genesis.free_gas",
    "txpool.locals": "genesis.free_gas",
    "raftblocktime": "consensus.raft_block_time",
}
"""The spec field that replaces a flag or a family of flags."""

_JWT_SECRET = Path("data/geth/jwtsecret")
_WHOLE_JWT_SECRET = rb"\s*(0x)?[0-9a-fA-F]{64}\s*"

EXCLUDED = (
    Path("data/geth/LOCK"),
    Path("data/geth/nodes"),
    _JWT_SECRET,
    UNUSED_TM_KEY,
    *(Path(top, "damaged") for top in ("data", "cometbft")),
)
"""Files to leave out of a node's copy: the client's lock, its known peers, the secret of its Engine API, a
claim that holds only until the node's first start, and the stores that a repair has set aside."""

MAX_HANDSHAKES = 1000
"""Limit for concurrent handshakes of peers. A peer's identity is known only after the handshake: with the clients'
default of 40 to 50, a single unknown client that opens connections and sends nothing could keep out a restarted
member."""

FORKS = ("homestead", "eip150", "eip155", "eip158", "byzantium", "constantinople", "petersburg", "istanbul")
"""Forks up to Istanbul, as named in a genesis. geth and all its forks activate these at block 0."""


def alloc_of(content: GenesisContent) -> dict[str, dict[str, Any]]:
    """Returns the `alloc` of a genesis: balances and contracts by account."""
    return {
        account.removeprefix("0x"): {
            "balance": hex(content.balances.get(account, 0)),
            **content.contracts.get(account, {}),
        }
        for account in sorted({*content.balances, *content.contracts})
    }


def dialled_first(network: Network, node: Node) -> list[str]:
    """Returns the enode URLs that a node's geth dials as it starts: the peers with lower ordinals. The node program
    adds the other peers a moment later (`peers.PeerUpdater`).

    If two geths dial each other at once, each can reject the connection that the other keeps (p2p/server.go,
    postHandshakeChecks). Neither dials again for 35 s.
    """
    return [str(peer.enode) for peer in network.peers_of(node) if peer.ordinal < node.ordinal]


class GethEngine:
    """The parts of `Engine` that are the same for geth and its forks."""

    kind = "geth"
    first_version: str | None = None
    gas_is_always_free = False
    further_keys: ExtraKeys | None = None
    max_validators: int | None = None
    genesis_fields: tuple[str, ...] = ()
    states: tuple[str, ...] = ("archive", "pruned")
    timed_forks: tuple[str, ...] = ()
    spec_defaults: Mapping[str, Mapping[str, Any]] = {}
    can_lock_accounts = False
    private_transactions: PrivateTransactions | None = None
    comes_in_image = False
    keeps_when_all_disks_are_full = True
    reserved_flags = RESERVED_FLAGS
    spec_field_of_flag: Mapping[str, str] = SPEC_FIELD_OF_FLAG
    package = "pkg:golang/github.com/ethereum/go-ethereum"
    program = "geth"
    chain = Path("data/geth/chaindata")
    ipc = Path("data/geth.ipc")
    client_ipc = Path("data/client.ipc")
    console_failure = "[quorumkit: the script failed]"
    _console_flags: tuple[str, ...] = ()

    def ports(self, consensus: str) -> Mapping[str, NamedPort]:
        return {}

    def built_in_contracts(self) -> Mapping[str, BuiltInContract]:
        return {}

    def _config(
        self,
        network: Network,
        node: Node,
        *,
        static: list[str],
        trusted: list[str],
        extra_tables: Mapping[str, Mapping[str, Any]] | None = None,
    ) -> bytes:
        p2p: dict[str, Any] = {
            "ListenAddr": str(node.endpoints.p2p_bind),
            "NoDiscovery": True,
            "MaxPeers": max(1, len(network.peers_of(node))),
            "MaxPendingPeers": MAX_HANDSHAKES,
            "DialRatio": 1,
            "StaticNodes": static,
            "TrustedNodes": trusted,
        }
        tables = {"Node": rpc_settings(node, network.spec), "Node.P2P": p2p, **(extra_tables or {})}
        head = f"# {node.name} of {network.spec.name}: rendered from quorumkit.yaml; edit that instead.\n"
        return (head + toml_tables(self._sync_settings(p2p["MaxPeers"]) | tables)).encode()

    def _sync_settings(self, max_peers: int) -> dict[str, dict[str, Any]]:
        """Returns the tables of `geth.toml` that say how the client fetches blocks."""
        return {}

    def has_chain(self, directory: Path) -> bool:
        """Returns whether geth has a chain. An empty folder does not count, as geth would create a chain in it."""
        chain = directory / self.chain
        return chain.is_dir() and any(chain.iterdir())

    def state_scheme(self, directory: Path) -> tuple[str, ...]:
        return ()

    def chain_reset_problem(self, directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
        return None

    def keeps_blocks(self, directory: Path) -> bool:
        return False

    def clear_unfinished(self, directory: Path) -> None:
        """Deletes an incomplete secret of the Engine API. geth does not write it atomically, and does not start with an
        incomplete one (node/node.go, obtainJWTSecret); it creates another. Also see `clear_unfinished_freezer`."""
        path = directory / _JWT_SECRET
        with contextlib.suppress(FileNotFoundError):
            if not re.fullmatch(_WHOLE_JWT_SECRET, path.read_bytes()):
                path.unlink()
        clear_unfinished_freezer(directory / self.chain)

    def commands_before_start(self, binary: Binary, directory: Path) -> list[list[str]]:
        return []

    def fill_command(self, binary: Binary, blocks: int) -> list[str]:
        raise EngineError("genesis.first_block: only bft can continue the block numbers of another chain")

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        return [[str(binary), "init", "--datadir", "data", genesis]]

    def _client(
        self, command: Sequence[str], *, ready: str = "IPC endpoint opened", liveness_method: str = "eth_blockNumber"
    ) -> ProcessSpec:
        """Returns the client's process. It is ready once its log has a line that contains `ready`. `liveness_method` is
        the JSON-RPC method for liveness checks."""
        # Only needed to run nodes; every command imports this module.
        from quorumkit.engines.process_spec import LivenessProbe, LogReadinessProbe, ProcessSpec

        return ProcessSpec(
            name=self.kind,
            title="client",
            argv=tuple(command),
            ready=LogReadinessProbe(lambda line: ready in line),
            liveness=LivenessProbe(self.client_ipc, liveness_method),
            exit_reason=self.exit_reason,
            noise=SIGNED_RECENTLY,
        )

    def backup_rules(self, consensus: str) -> BackupRules:
        return BackupRules(excluded=EXCLUDED)

    def chain_height(self, directory: Path) -> int:
        return 0

    def files_for_restored_node(self, directory: Path, *, alone: bool) -> Mapping[Path, bytes]:
        """Returns no files: geth does not record what it has signed, and relies on its chain."""
        return {}

    def exit_reason(self, line: str) -> str | None:

        return exit_reason(line)

    def console_command(self, binary: Path, *, script: str | None, execute: str | None, folder: Path) -> list[str]:
        command = [str(binary), *self._console_flags, "attach", "--datadir", "data", "--jspath", str(folder)]
        if script:
            command += ["--preload", script]
        if execute is not None:
            command += ["--exec", _with_failure_line(execute, self.console_failure)]
        return [*command, str(self.ipc)]


def _with_failure_line(script: str, failure: str) -> str:
    """Returns a script that prints the line `failure` before an error. The script's value is still printed; for that,
    the JavaScript engine of older clients needs a separate statement."""
    caught = f"catch (error) {{ console.log({json.dumps(failure)}); throw error }}"
    return f"var __quorumkit; try {{ __quorumkit = eval({json.dumps(script)}) }} {caught} __quorumkit"


def toml_tables(tables: Mapping[str, Mapping[str, Any]]) -> str:
    """Formats simple TOML tables: their booleans, numbers, ASCII strings and lists look the same in JSON (TOML 1.0).
    The JSON encoder is written in C, unlike tomli_w, with which the files of 500 nodes take 1.7 times as long to
    render."""
    return "\n".join(f"[{name}]\n{toml_lines(table)}" for name, table in tables.items())


def toml_lines(table: Mapping[str, Any]) -> str:
    """Formats the lines of one TOML table, without its name."""
    return "".join(f"{key} = {json.dumps(value, indent=4)}\n" for key, value in table.items())


PRICE_HISTORY = {"Blocks": 20, "MaxHeaderHistory": 1024, "MaxBlockHistory": 1024}
"""Number of blocks that price suggestions consider: geth's defaults, which must be repeated because our table replaces
the whole default table."""

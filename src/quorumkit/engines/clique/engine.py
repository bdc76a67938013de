"""Runs geth 1.13 with Clique: genesis, flags and gas prices."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import Binary, Engine
from quorumkit.engines.geth_common.engine import FORKS, POOL_FLAGS, PRICE_HISTORY, GethEngine, alloc_of, dialled_first
from quorumkit.engines.geth_common.json_rpc import NO_PORTS, json_rpc_server, json_rpc_tasks
from quorumkit.model.engine import GenesisContent

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import PartSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_record import NodeRecord


class CliqueEngine(GethEngine):
    """Runs one geth per node, which seals blocks itself."""

    default_version = "1.13.15"
    last_version: str | None = "1.13.15"
    consensus: tuple[str, ...] = ("clique",)
    api_modules: tuple[str, ...] = (
        *("eth", "net", "web3", "txpool"),
        *("admin", "clique", "debug", "miner", "personal"),
    )
    # At each start the console warns about the `personal` namespace, which the node program needs. Other warnings are
    # shown.
    _console_flags: tuple[str, ...] = ("--verbosity", "1", "--log.vmodule", "*=3,console=1")

    def evm_version(self, *, free_gas: bool) -> str | None:
        return "berlin" if free_gas else "london"

    def genesis(self, content: GenesisContent) -> dict[str, Any]:
        """Returns the genesis. Activates all forks up to London at block 0, or with free gas up to Berlin (see the
        section on gas below). Later forks need the merge, which Clique never reaches."""
        forks = [*FORKS, "berlin"] if content.free_gas else [*FORKS, "berlin", "london"]
        fields = dict(content.consensus_fields)
        return {
            "config": {
                "chainId": content.chain_id,
                **{f"{fork}Block": 0 for fork in forks},
                **fields.pop("config"),
            },
            "timestamp": "0x0",
            "gasLimit": hex(content.gas_limit),
            **({} if content.free_gas else {"baseFeePerGas": "0x0"}),
            **fields,
            "alloc": alloc_of(content),
        }

    def node_files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns `geth.toml`, with settings that flags do not support, or not readably.

        `DialRatio = 1` leaves no slots for inbound connections (p2p/server.go, maxInboundConns = MaxPeers -
        MaxPeers/DialRatio). Trusted nodes need no slots. So an unknown peer never gets a slot, even while a member is
        offline.

        `MaxPeers` limits only unknown peers, but a client that has dialled that many peers stops dialling, even static
        peers (p2p/dial.go, freeDialSlots). If it were lower than the number of peers, two nodes that have both dialled
        others might never reconnect.
        """
        known = [str(peer.enode) for peer in network.peers_of(node)]
        prices = {"Eth.GPO": suggestions(free=network.spec.gas_is_free)}
        static = dialled_first(network, node)
        return {"geth.toml": self._config(network, node, static=static, trusted=known, extra_tables=prices)}

    def _sync_settings(self, max_peers: int) -> dict[str, dict[str, Any]]:
        """Returns settings that make a client which is behind fetch blocks as soon as it has a peer.

        By default, it does so only with min(5, M) peers, and otherwise every 10 s (eth/sync.go, nextSyncOp). M is
        `MaxPeers` minus the share of light clients (eth/backend.go, Start). This version no longer serves light
        clients, so their share can be all peers but one.
        """
        return {"Eth": {"LightServ": 1, "LightPeers": max_peers - 1}}

    def looks_up_host_names(self, consensus: str) -> bool:
        """Returns False: geth resolves a name only once, and exits if that fails (p2p/enode/urlv4.go,
        parseComplete)."""
        return False

    def chain_damage(self, directory: Path) -> str | None:
        """Checks for the file `CURRENT`. If it is missing, both database types (LevelDB and Pebble) create a new
        database and delete the existing files."""
        if self.has_chain(directory) and not (directory / self.chain / "CURRENT").is_file():
            return f"{self.chain} is damaged: its file CURRENT is missing"
        return None

    def processes(self, binary: Binary, record: NodeRecord) -> Sequence[PartSpec]:
        command = [
            *(str(binary.path), *self._flags(record)),
            # The Engine API cannot be disabled, so it gets any free port on loopback, protected by its JWT secret.
            *("--authrpc.addr", "127.0.0.1", "--authrpc.port", "0"),
            *gas_flags(free=record.free_gas, gas_limit=record.gas_limit),
            *("--miner.etherbase", record.identity.account),
            *POOL_FLAGS,
            *(*NO_PORTS, "--rpc.enabledeprecatedpersonal", *record.engine.flags),
        ]
        return [self._client(command), json_rpc_server(binary, record, self), *json_rpc_tasks(record)]

    def _flags(self, record: NodeRecord) -> list[str]:
        """Returns the flags for geth and all its forks."""
        return [
            *("--config", "geth.toml", "--datadir", "data", "--ipcpath", str(self.client_ipc)),
            *("--networkid", str(record.chain_id), "--nat", "none", "--syncmode", "full"),
            *("--gcmode", "archive" if record.engine.state == "archive" else "full"),
            # Otherwise a pruned node finds only the transactions of its last 2,350,000 blocks by hash. The client
            # indexes older blocks again by itself. All versions know this name of the flag.
            *(("--txlookuplimit", "0") if record.engine.state == "pruned" else ()),
            # The account must be unlocked to seal and to send transactions; `open_account` does so over the unix
            # socket. Over HTTP it can then only pay for transactions.
            "--allow-insecure-unlock",
        ]


ENGINE: Engine = CliqueEngine()


# Gas prices on a chain of geth or its forks, and the client's settings for them. Pure.
#
# Every node must reject a transaction that can never be mined, and not let it wait forever.
#
# **Free gas** (`genesis.free_gas`): the chain has Berlin's rules, without London's base fee. No setting keeps the base
# fee at 0 (EIP-1559: a block that is more than half full raises it by at least 1 wei, and below 8 wei it never falls).
# All pools accept, and all validators mine, transactions with a gas price of 0.
#
# **Priced gas**: London's rules. Without load, the base fee stays between 0 and 8 wei. Pools reject all transactions
# that offer less than `MIN_TIP`, and the client suggests `SUGGESTED_TIP`. `MIN_TIP` is also the minimum for mining
# (geth uses one value for both, eth/backend.go, StartMining). `SUGGESTED_TIP` also covers a base fee of up to 999 wei,
# which falls again as soon as blocks are less than half full.


MIN_TIP = 1
"""Minimum tip, in wei per gas. Scripts for networks of release 0.1.0 offer exactly this much. For a legacy transaction,
the pool counts the whole gas price as tip, and a block counts what the base fee leaves."""

SUGGESTED_TIP = 1000
"""Suggested tip, in wei per gas: the value of `eth_maxPriorityFeePerGas`. `eth_gasPrice` adds the base fee."""

_UNREACHABLE_PRICE = 2**63 - 1  # wei; nobody pays that much


def gas_flags(*, free: bool, gas_limit: int | None) -> list[str]:
    """Returns the flags for a node whose blocks have that gas limit. Without a limit, the client moves towards its own
    default.

    `--miner.gasprice` and `--txpool.pricelimit` are the minimum prices for mining and for the pool. Only the pool's can
    be 0 (eth/backend.go, New), so the driver sets the miner's (`set_up`). `--txpool.nolocals` applies the pool's
    minimum to transactions from JSON-RPC too. It also disables the journal: transactions that are not mined when the
    whole network stops are lost.
    """
    if free:
        flags = ["--miner.gasprice", "1", "--txpool.pricelimit", "0"]
    else:
        flags = ["--miner.gasprice", str(MIN_TIP), "--txpool.pricelimit", str(MIN_TIP), "--txpool.nolocals"]
    if gas_limit is not None:
        flags += ["--miner.gaslimit", str(gas_limit)]
    return flags


def suggestions(*, free: bool) -> dict[str, int]:
    """Returns `[Eth.GPO]` of geth.toml, which makes the client always suggest the same tip. It ignores all tips in
    blocks, and there is no flag for the initial value."""
    tip = 0 if free else SUGGESTED_TIP
    return {
        **PRICE_HISTORY,
        "Percentile": 60,
        "Default": tip,
        "MaxPrice": tip or _UNREACHABLE_PRICE,
        "IgnorePrice": tip or _UNREACHABLE_PRICE,
    }

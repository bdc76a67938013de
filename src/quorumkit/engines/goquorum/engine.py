"""Runs GoQuorum: configuration files, raft files and image."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import BackupRules, Binary, Engine
from quorumkit.engines.clique.engine import CliqueEngine
from quorumkit.engines.geth_common.engine import EXCLUDED, FORKS, alloc_of
from quorumkit.model.engine import GenesisContent, NamedPort, PrivateTransactions
from quorumkit.util.addresses import Endpoint, Enode, is_literal_address
from quorumkit.util.files import to_json

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_record import NodeRecord


_PLACEHOLDER_HOST = "0.0.0.0"  # noqa: S104 - a placeholder: nothing listens there

PEERS_AT_RUN_TIME = {"qbft", "ibft"}
"""Consensus kinds whose nodes get their peers only at run time."""

_BLOCK_REFRESH_INTERVAL = "24h"
"""Time after which a QBFT client selects new transactions for its block. By default, it does so every 3 s if there are
more transactions, and restarts the timer of its round each time (qbft/core/request.go, handleRequest). Under load, a
round with an offline proposer would then never end."""

RAFT_LOG = Path("data/raft-wal")
_LACKS_ACKNOWLEDGED = "tocommit("
"""Start of raft's panic message if its log is shorter than it has reported to the leader (etcd, raft/log.go,
commitTo)."""
_RAFT_PORT = NamedPort(
    number=50400,
    block=range(27000, 30303),
    about="Where raft's own messages go, with that consensus kind.",
    enode_field="raftport",  # p2p/enode/urlv4.go, parseComplete
)


class GoQuorumEngine(CliqueEngine):
    """Runs GoQuorum, a fork of geth 1.10.3. Inherits flags, files and console from `CliqueEngine`."""

    kind = "goquorum"
    default_version = "24.4.1"
    last_version: str | None = None
    consensus: tuple[str, ...] = ("qbft", "ibft", "raft", "clique")
    gas_is_always_free = True
    private_transactions: PrivateTransactions | None = PrivateTransactions(
        managers=("builtin", "tessera"), states=("archive", "pruned")
    )
    spec_defaults: Mapping[str, Mapping[str, Any]] = {"transaction_manager": {}}
    comes_in_image = True
    keeps_when_all_disks_are_full = False
    api_modules: tuple[str, ...] = (
        *CliqueEngine.api_modules,
        "istanbul",
        "raft",
        "quorumPermission",
        "quorumExtension",
    )
    package = "pkg:github/Consensys/quorum"
    client_ipc = CliqueEngine.ipc
    _console_flags = ()

    def ports(self, consensus: str) -> Mapping[str, NamedPort]:
        return {"raft": _RAFT_PORT} if consensus == "raft" else {}

    def evm_version(self, *, free_gas: bool) -> str | None:
        return FORKS[-1]

    def genesis(self, content: GenesisContent) -> dict[str, Any]:
        """Returns the genesis. Gas is free on a Quorum chain (`isQuorum`), and transactions with a gas price are
        rejected."""
        fields = dict(content.consensus_fields)
        return {
            "config": {
                "chainId": content.chain_id,
                **{f"{fork}Block": 0 for fork in FORKS},
                "isQuorum": True,
                "txnSizeLimit": 64,  # KiB
                "transitions": [{"block": 0, "contractsizelimit": 64}],  # KiB
                **fields.pop("config"),
            },
            "nonce": "0x0",
            "timestamp": "0x0",
            "gasLimit": hex(content.gas_limit),
            "coinbase": "0x" + "00" * 20,
            **fields,
            "alloc": alloc_of(content),
        }

    def node_files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns the configuration, and the lists of peers.

        At each start, raft numbers its first members by their position in `static-nodes.json`: the validators of the
        first block by ordinal, in the same order on every node. Later members are in raft's own log, so this list never
        changes. Later members have no static peers: raft rejects connections until it knows the members, and the client
        would dial again only after 35 s (p2p/server.go, checkPeerInRaft).

        With QBFT and IBFT, a node that does not seal yet disconnects peers that send it a consensus message
        (consensus/istanbul/backend, "stopped engine"), and reconnects after half a minute. So it gets its peers only
        once it seals.

        Permissioned nodes are compared by key only, and the file is read again for each connection
        (permission/core/permissions.go), so changes need no restart.
        """
        permitted = [_permitted(other) for other in network.members]
        peers = [str(peer.enode) for peer in network.peers_of(node)]
        kind = network.spec.consensus.kind
        trusted = [] if kind in PEERS_AT_RUN_TIME else peers
        static = [] if kind == "raft" and node.role == "observer" else trusted
        return {
            "geth.toml": self._config(network, node, static=static, trusted=trusted),
            "data/static-nodes.json": to_json([*_first_members(network)] if kind == "raft" else static),
            "data/permissioned-nodes.json": to_json(permitted),
            "data/disallowed-nodes.json": to_json([]),
        }

    def _sync_settings(self, max_peers: int) -> dict[str, dict[str, Any]]:
        """Returns no settings: this version still serves light clients if it is configured to."""
        return {}

    def looks_up_host_names(self, consensus: str) -> bool:
        """Returns True for raft. Raft always identifies its members by the addresses with which they joined, so a
        member with a new address can only be found by name. With `raftport` in its URL, the client keeps an enode's
        host name (p2p/enode/urlv4.go, parseComplete), and `--raftdnsenable` makes raft use it."""
        return consensus == "raft"

    def chain_reset_problem(self, directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
        """Returns a problem for raft, if the member had data: raft relies on what a member has acknowledged, and does
        not send it again."""
        if record.consensus.kind != "raft" or not (had_chain or (directory / RAFT_LOG).exists()):
            return None
        return "a raft member that has lost acknowledged entries cannot start with a new chain"

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        """Returns the commands. A QBFT node first writes a snapshot with the genesis validators, so that it reads them
        at its first start in the same way as at later starts.

        A node remembers the order of proposers in one of two ways. If it created the first snapshot since its start, it
        sorts validators by the bytes of their addresses. If it read a snapshot, it sorts them by their text, in which
        upper-case letters of the checksum come first (consensus/istanbul/backend/snapshot.go, UnmarshalJSON). So a
        restarted node would expect other proposers than the other nodes, and rounds would fail permanently.
        """
        commands = super().setup_commands(binary, record, genesis)
        if record.consensus.kind != "qbft":
            return commands
        flags = ["--datadir", "data", "--networkid", str(record.chain_id), "--ipcdisable", "--nat", "none"]
        flags += ["--port", "0", "--nodiscover", "--maxpeers", "0", "--nousb"]
        return [*commands, [str(binary), *flags, "console", "--exec", 'istanbul.getValidators("0x0")']]

    def backup_rules(self, consensus: str) -> BackupRules:
        """Every node has its own chain, as it contains private state."""
        if consensus != "raft":
            return BackupRules(excluded=EXCLUDED)
        reason = "raft relies on what a member has acknowledged, and an older copy lacks that"
        return BackupRules(excluded=EXCLUDED, all_stopped=True, single_restore_problem=reason)

    def exit_reason(self, line: str) -> str | None:
        """Adds a hint if raft's log is incomplete. Raft acknowledges entries even if they could not be written
        (raft/handler.go, eventLoop). A member that lacks such entries then exits at every start, until it is added as a
        new member."""
        reason = super().exit_reason(line)
        if reason is None or not reason.startswith(_LACKS_ACKNOWLEDGED):
            return reason
        return (
            "the raft log lacks acknowledged entries, as after a full disk (`members allow` adds the "
            f"node again; if it was a validator, `validators add` then restores its vote): {reason}"
        )

    def processes(self, binary: Binary, record: NodeRecord) -> list[ProcessSpec]:
        """Returns the client. Its readiness check waits for raft: a raft node hangs permanently if it is asked for its
        members while it reads them from disk, because it takes a read lock twice, with a waiting writer in between
        (raft/handler.go, NodeInfo; raft/snapshot.go, updateClusterMembership).

        If raft hangs anyway, the client still answers all other requests. So the liveness check uses `raft_leader`, the
        only method that takes raft's lock, and takes it only once.
        """
        command = [
            *(str(binary.path), *self._flags(record), "--permissioned", "--miner.gasprice", "0"),
            # Suppresses about twenty lines for each block, but no warnings.
            *("--vmodule", "consensus/istanbul/*=2"),
        ]
        if record.consensus.kind == "raft":
            command += ["--raft", "--raftport", str(record.endpoints.ports["raft"]), "--raftdnsenable"]
            command += ["--raftblocktime", str(record.consensus.raft_block_time)]
        elif record.consensus.kind == "clique":
            command += ["--miner.etherbase", record.identity.account]
        elif record.consensus.kind == "qbft":
            command += ["--miner.recommit", _BLOCK_REFRESH_INTERVAL]
        if record.gas_limit is not None:
            # Without these limits, the client would adjust the gas limit between 700M and 800M to the use of blocks.
            limit = str(record.gas_limit)
            command += ["--miner.gastarget", limit, "--miner.gaslimit", limit]
        if record.tm is not None:
            command += ["--ptm.socket", "tm/tm.ipc"]
        command += record.engine.flags
        if record.consensus.kind == "raft":
            return [self._client(command, ready="raft node started", liveness_method="raft_leader")]
        return [self._client(command)]


def _first_members(network: Network) -> Iterator[str]:
    """Returns the enode URLs of raft's first members. A removed member keeps its position, with a placeholder
    address."""
    current = {node.identity.enode_key: node.enode for node in network.nodes}
    for genesis_validator in network.genesis_validators:
        placeholder = Enode(genesis_validator.enode_key, Endpoint(_PLACEHOLDER_HOST, 1), "discport=0&raftport=1")
        yield str(current.get(genesis_validator.enode_key, placeholder))


def _permitted(node: Node) -> str:
    """Returns the node's enode URL with an IP address. Only the key matters here, and a host name would be resolved for
    every connection."""
    enode = node.enode
    return str(enode if is_literal_address(enode.endpoint.host) else enode.with_host(_PLACEHOLDER_HOST))


ENGINE: Engine = GoQuorumEngine()

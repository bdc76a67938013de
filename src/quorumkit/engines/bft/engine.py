"""Runs current geth with CometBFT: processes, flags and versions."""

from __future__ import annotations

import re
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import BackupRules, Binary, Engine
from quorumkit.engines.bft.bridge.block_size import check_time
from quorumkit.engines.bft.catch_up import buffer_flags
from quorumkit.engines.bft.client_arguments import pool_limit, uses_geth_log_index
from quorumkit.engines.bft.fork_time import fork_flags
from quorumkit.engines.bft.keys import KEYS, LAST_HEIGHT, NODE_KEY, SIGNED, VALIDATOR_KEY, is_in_device, signing_state
from quorumkit.engines.bft.paths import (
    CAUGHT_UP,
    GETH_IPC,
    IDLE,
    NO_KEYS,
    REPAIRED_AT,
    RPC_SOCKET,
    SIGNER_SOCKET,
    VOTES_SOCKET,
)
from quorumkit.engines.bft.peers import LIGHT_PORT, PORT
from quorumkit.engines.bft.validators.validator_contract import MAX_VALIDATORS
from quorumkit.engines.bft.versions.version_files import note_rejection, read_versions
from quorumkit.engines.geth_common.engine import (
    EXCLUDED,
    POOL_FLAGS,
    POOL_LIMITS,
    PRICE_HISTORY,
    RESERVED_FLAGS,
    SPEC_FIELD_OF_FLAG,
    GethEngine,
    dialled_first,
)
from quorumkit.engines.geth_common.json_rpc import (
    NO_PORTS,
    PRIVATE_STATE,
    RPC_SERVER,
    SERVED_RESULTS,
    json_rpc_server,
    json_rpc_tasks,
)
from quorumkit.engines.geth_common.log_messages import exit_reason, is_hang_message
from quorumkit.engines.process_spec import (
    HttpReadinessProbe,
    KeyFile,
    LivenessProbe,
    LogReadinessProbe,
    PartSpec,
    ProcessSpec,
    RepeatedLine,
    TaskContext,
    TaskSpec,
)
from quorumkit.model.engine import BuiltInContract, GenesisContent, NamedPort, PrivateTransactions
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.model.node_keys import NODEKEY
from quorumkit.model.values import version_numbers

if TYPE_CHECKING:
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_keys import ExtraKeys
    from quorumkit.model.node_record import NodeRecord
    from quorumkit.util.tar import Tree


_STORE = Path("cometbft/data")
_DECIDED = ("blockstore.db", "state.db", "evidence.db", "committed.json", "earlier-blocks")
"""Databases in CometBFT's store that are the same on every node."""
_STATE_JOURNAL = Path("data/geth/triedb")
_CLIENT_CHAIN = (Path("data/geth/chaindata"), _STATE_JOURNAL, GENESIS_MARKER)

_LOG_INDEX = Path("data/log-index")
"""The JSON-RPC server builds it again from the chain if it is missing."""

_RESTORED_AT = PRIVATE_STATE / "restored-at"
"""File with the hash of the last block of a restored network. The JSON-RPC server undoes the private transactions of
later blocks, which a node had run before its turn in the backup came (private/ledger/restored.go in `rpc`)."""

_PREIMAGES = "--cache.preimages"
"""Makes geth store the addresses and storage keys behind its hashes. Without them, the state can be exported and
compared, but not converted to a genesis."""

_PORTS = {
    PORT: NamedPort(
        number=26656,
        block=range(24000, 27000),
        about="Where validators agree on blocks, with consensus kind bft.",
        enode_field="bft",
    ),
    LIGHT_PORT: NamedPort(
        number=26657,
        block=range(21000, 24000),
        about="Where joining nodes get signed headers, with consensus kind bft.",
        enode_field="light",
    ),
}

_FIRST_WITH_LAZY_KZG = (1, 17, 11)
"""First geth with the flag `--crypto.kzg.lazy`. It has `--gogc` too."""


class BftEngine(GethEngine):
    """Runs geth with CometBFT. Inherits files and console from `GethEngine`."""

    kind = "geth"
    default_version = "1.17.12"
    first_version: str | None = "1.17.10"
    last_version: str | None = None
    consensus: tuple[str, ...] = ("bft",)
    spec_defaults: Mapping[str, Mapping[str, Any]] = {
        "engine": {"state": "history"},
        "genesis": {"gas_limit": 1_000_000_000, "free_gas": True},
    }
    states: tuple[str, ...] = ("history", "archive", "pruned")
    can_lock_accounts = True
    # Private contracts read public state as it was at the block of each private transaction. The JSON-RPC server runs
    # them with the EVM of the geth version that it was built with.
    private_transactions: PrivateTransactions | None = PrivateTransactions(
        managers=("builtin",),
        states=("history", "archive"),
        takes_late_payloads=True,
        always_for=True,
        party_changes=True,
        rpc_server=True,
    )
    further_keys: ExtraKeys | None = KEYS
    max_validators: int | None = MAX_VALIDATORS
    genesis_fields: tuple[str, ...] = (
        *("base_fee", "gas_price", "fork", "fork_times"),
        *("state_sha256", "first_block", "previous_hash"),
    )
    timed_forks: tuple[str, ...] = ("bpo1", "bpo2")
    """Amsterdam begins with the first block, or by vote (`bridge/fork_schedule.py`). bpo3 to bpo5 are not supported:
    geth orders them after Amsterdam, whose time is not known in advance."""
    api_modules: tuple[str, ...] = ("eth", "net", "web3", "txpool", "admin", "debug", "miner")
    """Without `trace` of geth 1.17.12: the JSON-RPC server does not guard its methods against missing history."""
    reserved_flags = rf"({RESERVED_FLAGS})|(state\.scheme|cache\.gc|blobpool\.datacap|beacon|synctarget)(\..*)?"
    spec_field_of_flag: Mapping[str, str] = {**SPEC_FIELD_OF_FLAG, "state": "engine.state"}

    def ports(self, consensus: str) -> Mapping[str, NamedPort]:
        return _PORTS

    def evm_version(self, *, free_gas: bool) -> str | None:
        return None

    def genesis(self, content: GenesisContent) -> dict[str, Any]:
        from quorumkit.engines.bft.genesis import client_genesis

        return client_genesis(content)

    def built_in_contracts(self) -> Mapping[str, BuiltInContract]:
        from quorumkit.engines.bft.genesis import built_in_contracts

        return built_in_contracts()

    def node_files(self, network: Network, node: Node) -> dict[str, bytes]:
        from quorumkit.engines.bft.cometbft_config import consensus_files

        known = [str(peer.enode) for peer in network.peers_of(node)]
        tables = {"Eth.GPO": price_suggestions(free=network.spec.gas_is_free, min_price=network.spec.genesis.gas_price)}
        geth = self._config(network, node, static=dialled_first(network, node), trusted=known, extra_tables=tables)
        return {"geth.toml": geth, **consensus_files(network, node)}

    def _sync_settings(self, max_peers: int) -> dict[str, dict[str, Any]]:
        """Returns the settings for a normal start. `sync` changes them for a node that joins later."""
        return {"Eth": {"SyncMode": "full"}}

    def looks_up_host_names(self, consensus: str) -> bool:
        """Returns True: geth resolves a peer's name again each time it dials the peer (p2p/dial.go, 1.17)."""
        return True

    def chain_damage(self, directory: Path) -> str | None:
        """Checks for the marker of Pebble's manifest, without which Pebble creates a new database (cockroachdb/pebble,
        vfs/atomicfs), and for the folder of old blocks, which `geth init` creates."""
        if not self.has_chain(directory):
            return None
        if not any((directory / self.chain).glob("marker.manifest.*")):
            return f"{self.chain} is damaged: its file marker.manifest is missing"
        if not (directory / self.chain / "ancient").is_dir():
            return f"{self.chain} is damaged: its folder ancient is missing"
        return None

    def state_scheme(self, directory: Path) -> tuple[str, ...]:
        """Returns the values of `engine.state` for the existing chain. Archives store the state in another way, and
        geth converts neither to the other: `incompatible state scheme` (core/rawdb/accessors_trie.go,
        ParseStateScheme). Only the path scheme has a folder for past states, and a journal of recent ones. If the
        files disagree or are incomplete, the scheme is unknown, and the start reports the damage."""
        ancient = directory / self.chain / "ancient"
        if (ancient / "state").is_dir():
            return ("pruned", "history")
        if not (directory / GENESIS_MARKER).exists():  # `geth init` still runs or was killed, and adds that folder last
            return ()
        return ("archive",) if ancient.is_dir() and not (directory / _STATE_JOURNAL).exists() else ()

    def keeps_blocks(self, directory: Path) -> bool:
        """Returns whether CometBFT still has all blocks. It may have dropped the oldest."""
        from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile

        return CommittedFile(directory / COMMITTED_FILE).is_whole

    def backup_rules(self, consensus: str) -> BackupRules:
        """Shares blocks and state, which are the same on every node. Leaves out what a node received for the height in
        progress: other validators' votes there are not final, and would conflict with their votes after a restore."""
        from quorumkit.engines.bft.committed import COMMITTED_FILE
        from quorumkit.engines.bft.recovered_chain import RECOVERED_HOME

        shared = [*_CLIENT_CHAIN, *(_STORE / name for name in _DECIDED)]
        excluded = (*EXCLUDED, RECOVERED_HOME, REPAIRED_AT, IDLE, _LOG_INDEX, Path("data/geth/blobpool"), _STORE)
        return BackupRules(shared=tuple(shared), height_files=(COMMITTED_FILE,), excluded=excluded)

    def chain_height(self, directory: Path) -> int:
        from quorumkit.engines.bft.committed import COMMITTED_FILE, read_committed

        last = read_committed(directory / COMMITTED_FILE)
        return last.height if last else 0

    def copyable_height(self, directory: Path) -> int:
        from quorumkit.engines.bft.joining.chain_copy import copyable_height

        return copyable_height(directory)

    def copy_chain(self, source: Tree, target: Path, copied: Callable[[int], None], *, move: bool = False) -> None:
        from quorumkit.engines.bft.joining.chain_copy import copy_chain

        copy_chain(source, target, copied, move=move)

    def files_for_restored_node(self, directory: Path, *, alone: bool) -> Mapping[Path, bytes]:
        """Returns the signing state. A node that is restored alone signs nothing before it knows the height of the
        others (`sync`). If the whole network is restored, the private state must go back to the backup's last block."""
        from quorumkit.engines.bft.committed import COMMITTED_FILE, read_committed

        files = {SIGNED: signing_state(LAST_HEIGHT if alone else self.chain_height(directory))}
        has_results = any((directory / store).is_dir() for store in (PRIVATE_STATE, SERVED_RESULTS))
        if not alone and has_results and (last := read_committed(directory / COMMITTED_FILE)):
            files[_RESTORED_AT] = f"{last.hash}\n".encode()
        return files

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        # Without a key of its own, `init` would replace a sealed nodekey, which it cannot read, with a new one
        # (node/config.go, NodeKey). It connects to nobody.
        geth = [str(binary), f"--nodekeyhex={1:064x}"]
        return [[*geth, "init", *_state_flags(record)[:2], _PREIMAGES, "--datadir", "data", genesis]]

    def fill_command(self, binary: Binary, blocks: int) -> list[str]:
        return [str(binary.helpers[RPC_SERVER].path), "fill", str(self.chain), str(blocks)]

    def commands_before_start(self, binary: Binary, directory: Path) -> list[list[str]]:
        """Returns the command that adds the blocks of the node's recoveries, if it has any."""
        from quorumkit.engines.bft.recovered_chain import recover_arguments

        arguments = recover_arguments(directory)
        return [[str(binary.helpers[RPC_SERVER].path), "recover", str(self.chain), *arguments]] if arguments else []

    def processes(self, binary: Binary, record: NodeRecord) -> list[PartSpec]:
        from quorumkit.engines.bft.rules import rules_contract  # only nodes need it

        signer = None if record.public else SIGNER_SOCKET
        server = json_rpc_server(binary, record, self, open_once=CAUGHT_UP, signer=signer)
        rules = f"--rules-contract={rules_contract.address(record.chain_id)}"
        server = replace(server, argv=(*server.argv, *_server_flags(record.engine.flags), rules, f"--idle-file={IDLE}"))
        return node_processes(binary, record, [*self._flags(record), *record.engine.flags], server)

    def _flags(self, record: NodeRecord) -> list[str]:
        flags = [
            *("--config", "geth.toml", "--datadir", "data", "--ipcpath", str(self.client_ipc)),
            *("--networkid", str(record.chain_id), "--nat", "none"),
            *_state_flags(record),
            _PREIMAGES,
            # Otherwise a pruned node finds only the transactions of its last 2,350,000 blocks by hash. geth indexes
            # older blocks again by itself (core/txindexer.go).
            *("--history.transactions", "0"),
            *(("--keystore", str(NO_KEYS)) if record.public else ("--signer", str(SIGNER_SOCKET))),
            # The node uses the Engine API over the unix socket. This port cannot be disabled, and needs a secret.
            *("--authrpc.addr", "127.0.0.1", "--authrpc.port", "0"),
            # The pool accepts free transactions from the start. The miner's price can be 0 only at run time
            # (eth/backend.go, New), so the bridge sets it then.
            *("--miner.gasprice", str(record.gas_price or 1), "--txpool.pricelimit", str(record.gas_price or 0)),
            # Without this flag, geth reports success for transactions that the pool rejects (eth/api_backend.go,
            # SendTx).
            "--txpool.nolocals",
            # Time limit for filling a block. A block takes at least as long to check as to build.
            *("--miner.recommit", f"{min(check_time(record.consensus.period), 1.0):g}s"),
            # Otherwise geth executes each block twice at the same time, to fill its caches.
            "--cache.noprefetch",
            # Limits the pool for blob transactions: blobs are stored separately from blocks, and other nodes would not
            # receive them.
            *("--blobpool.datacap", "1"),
            # Under Amsterdam the largest contract needs 101 million gas, twice geth's limit for calls and estimates.
            *("--rpc.gascap", "150000000"),
            *POOL_FLAGS,
            *NO_PORTS,
        ]
        if version_numbers(record.engine.version) >= _FIRST_WITH_LAZY_KZG:
            # Skips the setup for blobs, which are not used: it takes one core three seconds at each start. Contracts
            # can still trigger it.
            flags.append("--crypto.kzg.lazy")
            # Go's own default. geth's is 50, which saves about 10 MB and costs up to a tenth of its processor time.
            flags += ["--gogc", "100"]
        if not uses_geth_log_index(record.engine.client_arguments):
            # geth writes the newest part of its log index again with each block: megabytes, on a chain with few logs.
            flags.append("--history.logs.disable")
        if record.tm is not None:
            # For private transactions that are signed in GoQuorum's way, without a chain id. The JSON-RPC server
            # refuses public ones.
            flags.append("--rpc.allow-unprotected-txs")
        if record.gas_limit is not None:
            flags += ["--miner.gaslimit", str(record.gas_limit)]
        return flags


def _server_flags(client_arguments: Sequence[str]) -> list[str]:
    """Returns the flags of the JSON-RPC server that only `bft` uses: the limits of geth's pool, and the log index."""
    limits = {name: pool_limit(client_arguments, name, default) for name, default in POOL_LIMITS.items()}
    queued = min(limits["globalqueue"], limits["accountqueue"])
    flags = ["--max-pending", str(limits["globalslots"]), "--max-queued", str(queued)]
    return flags if uses_geth_log_index(client_arguments) else [*flags, "--log-index", str(_LOG_INDEX)]


def _state_flags(record: NodeRecord) -> list[str]:
    """Returns the flags for storing state. Pruned: the state of the last 128 blocks, written to disk with each block
    (`--cache.gc 0`), so that a killed client loses at most these blocks. History: additionally the changes of each
    older block, with an index for queries about any block (triedb/pathdb/history_indexer.go). Archive: the whole state
    tree of each block."""
    if record.engine.state == "archive":
        return ["--state.scheme", "hash", "--gcmode", "archive"]
    kept = ["archive", "--history.state", "0"] if record.engine.state == "history" else ["full"]
    return ["--state.scheme", "path", "--gcmode", *kept, "--cache.gc", "0"]


ENGINE: Engine = BftEngine()


# Gas price suggestions of geth. Pure.
#
# With free gas, geth must suggest a price of 0, so that an account without ether can send transactions from a wallet.
# geth suggests the tips of the latest blocks' transactions, and includes tips of 0 only if `IgnorePrice` is below 0: it
# treats values that are not above 0 as unset, but checks only 64 bits of the number (eth/gasprice/gasprice.go,
# NewOracle). If the latest blocks have no transactions, geth repeats its previous suggestion, which is
# `--miner.gasprice` after a start and cannot be 0. So the node sends one free transaction (`free_gas.py`).


IGNORE_NO_PRICE = -(2**64 - 1)
"""Not above 0 in the lowest 64 bits, but below every price."""


def price_suggestions(*, free: bool, min_price: int) -> dict[str, int]:
    """Returns `[Eth.GPO]` of geth.toml. Prices are in wei per gas."""
    if free:
        return {**PRICE_HISTORY, "Percentile": 0, "MaxPrice": 1, "IgnorePrice": IGNORE_NO_PRICE}
    return {**PRICE_HISTORY, "Percentile": 60, "MaxPrice": 2**63 - 1, "IgnorePrice": max(1, min_price)}


# Processes and tasks of a running node: signer, data for joining nodes, geth, bridge, CometBFT and JSON-RPC server, in
# this order. Pure.


COMETBFT = "cometbft"
"""Name of the CometBFT process, and of its program next to geth's."""

_SLEEP_WITHOUT_BLOCK = "--consensus.create_empty_blocks=false"
"""Makes CometBFT sleep after a height without a block, and has no effect while every height has one. So the bridge
alone decides on empty blocks, and a vote on their period needs no restart (`bridge/idling.py`)."""

_BLOCK_BY_BLOCK = RepeatedLine(
    re.compile(
        r"(INFO|WARN) *\[[^\]]*\] "
        r"(Imported new potential chain segment|Chain head was updated|Starting work on payload|Updated payload"
        r"|Stopping work on payload|Ignoring already known beacon payload|Submitted transaction"
        r"|Served debug_dbGet .*not found)"  # a node that is behind asks for the progress several times a second
    ),
    "what geth does with each block and transaction",
)
_CONSENSUS_STOPPED = re.compile(r"CONSENSUS FAILURE!!!|Periodic WAL flush failed")
"""CometBFT logs this if it cannot write its decisions (consensus/state.go, `receiveRoutine`) or received messages
(consensus/wal.go), for example because the disk is full. It then keeps running without taking part in consensus. The
second error is permanent too: after a failure, Go's bufio writer rejects all further writes, and without it CometBFT
signs no votes."""

_PANIC = re.compile(
    rf'panic: (?P<why>.*)|^ERROR: (?P<error>.*)|({_CONSENSUS_STOPPED.pattern}).* err="(?P<failure>(?:[^"\\]|\\.)*)'
)
"""Does not match other errors in the log, as CometBFT continues after them."""


def node_processes(
    binary: Binary, record: NodeRecord, geth_flags: Sequence[str], json_rpc_server: ProcessSpec
) -> list[PartSpec]:
    """Returns the processes and tasks of the node, its client first."""
    signer = [] if record.public else [TaskSpec(name="signer", run=_task(".accounts.signer"), title="signer")]
    return [
        ProcessSpec(
            name=record.engine.kind,
            title="client",
            argv=(str(binary.path), *geth_flags),
            stored_arguments=lambda directory: [*fork_flags(directory), *buffer_flags(directory, record.engine.cache)],
            keys=(KeyFile(str(NODEKEY), flag="--nodekey"),),
            after=(*(task.name for task in signer), "light", "caught-up", "versions"),
            ready=LogReadinessProbe(lambda line: "IPC endpoint opened" in line),
            liveness=LivenessProbe(GETH_IPC, "eth_blockNumber"),
            exit_reason=exit_reason,
            is_hang_message=is_hang_message,
            noise=None if record.engine.verbosity else _BLOCK_BY_BLOCK,
        ),
        *signer,
        # Starts before geth, because it also decides how the node syncs.
        TaskSpec(name="light", run=_task(".joining.sync"), title="data for joining nodes", ready_timeout=60.0),
        # Starts before geth, to read the last committed block before the bridge commits new blocks.
        TaskSpec(name="caught-up", run=_task(".bridge.recovery"), title="search for the last committed block"),
        TaskSpec(
            name="versions",
            run=_task(".versions.choice", [*reversed(binary.cometbft)]),
            title="choice of CometBFT",
        ),
        TaskSpec(name="bridge", run=_task(".bridge.service"), title="bridge", after=(record.engine.kind,)),
        # Starts right before CometBFT, as the tasks before it may change the record of the last vote.
        TaskSpec(name="votes", run=_task(".device.vote_signer"), title="signer of votes", after=("bridge",)),
        ProcessSpec(
            name=COMETBFT,
            title="CometBFT",
            argv=(str(binary.helpers[COMETBFT].path), "start", "--home", "cometbft", _SLEEP_WITHOUT_BLOCK),
            keys=(
                KeyFile(str(NODE_KEY), variable="CMT_NODE_KEY_FILE"),
                KeyFile(str(VALIDATOR_KEY), variable="CMT_PRIV_VALIDATOR_KEY_FILE"),
            ),
            stored_program=partial(_chosen_cometbft, binary),
            stored_arguments=_cometbft_flags,
            on_line=note_rejection,
            after=("bridge", "votes"),
            ready=HttpReadinessProbe(RPC_SOCKET, "/health"),
            liveness=LivenessProbe(RPC_SOCKET, "health", is_http=True),
            log_prefix="CometBFT: ",
            exit_reason=_exit_reason,
            is_hang_message=lambda line: _CONSENSUS_STOPPED.search(line) is not None,
            unlink_first=(RPC_SOCKET, VOTES_SOCKET),
        ),
        TaskSpec(
            name="rules",
            run=_task(".governance.rules_in_advance"),
            title="rules task",
            after=(COMETBFT,),
            stop_timeout=1.0,
        ),
        json_rpc_server,
        *json_rpc_tasks(record),
    ]


def _task(module: str, *arguments: Any) -> Callable[[TaskContext], Coroutine[Any, Any, None]]:
    """Returns a coroutine function that runs `serve` of a module. Imports the module only at run time, as only the
    node program needs it."""

    async def run(context: TaskContext) -> None:
        await import_module(module, __package__).serve(context, *arguments)

    return run


def _chosen_cometbft(binary: Binary, directory: Path) -> Path | None:
    versions = read_versions(directory)
    return binary.cometbft[versions.cometbft].path if versions else None


def _cometbft_flags(directory: Path) -> list[str]:
    from quorumkit.engines.bft.recovered_chain import home_flags  # only nodes need it

    signer = [f"--priv_validator_laddr=unix://{VOTES_SOCKET}"] if is_in_device(directory) else []
    return [*home_flags(directory), *signer]


def _exit_reason(line: str) -> str | None:
    match = _PANIC.search(line)
    return next((text.replace('\\"', '"') for text in match.groupdict().values() if text), None) if match else None

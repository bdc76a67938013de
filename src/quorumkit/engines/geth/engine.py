"""Runs geth with Clique: flags, configuration files, genesis and log messages."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import BackupRules, Binary, Engine
from quorumkit.engines.process_spec import RepeatedLine
from quorumkit.engines.transaction_managers import TM_SOCKET
from quorumkit.model.engine import BuiltInContract, GenesisContent, NamedPort, PrivateTransactions

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import PartSpec, ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_keys import ExtraKeys
    from quorumkit.model.node_record import NodeRecord, TmRecord
    from quorumkit.model.spec import NetworkSpec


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

_POOL = {"accountslots": 2048, "globalslots": 8192, "accountqueue": 2048, "globalqueue": 2048}

POOL_FLAGS = tuple(word for name, size in _POOL.items() for word in (f"--txpool.{name}", str(size)))
"""Limits of the transaction pool. geth's defaults (16, 5120, 64, 1024) are for a public network: of a burst of 10,000
transactions, geth silently drops half, after it has returned their hashes. The limits are not higher, because gas may
be free, and as many transactions of the largest size (320 MiB) must fit into a container's memory (`node.program`).

Transactions that wait for an earlier nonce (the queue) are limited by number per account, and in total by slots of 32
KiB; the largest transactions take four slots (core/txpool/legacypool). So the queue can never fill the whole pool.
Otherwise an attacker could fill it at no cost with large transactions that can never be in a block, and for three hours
geth would reject all other transactions that pay nothing."""

SPEC_FIELD_OF_FLAG = {
    "verbosity": "engine.verbosity",
    "cache": "engine.cache",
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

EXCLUDED = (Path("data/geth/LOCK"), Path("data/geth/nodes"), _JWT_SECRET)
"""Files to leave out of a node's copy: the client's lock, its known peers, and the secret of its Engine API."""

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
    adds the other peers a moment later (`driver.PeerUpdater`).

    If two geths dial each other at once, each can reject the connection that the other keeps (p2p/server.go,
    postHandshakeChecks). Neither dials again for 35 s.
    """
    return [str(peer.enode) for peer in network.peers_of(node) if peer.ordinal < node.ordinal]


class GethEngine:
    """Runs one geth per node. Implements all methods of `Engine`."""

    kind = "geth"
    default_version = "1.13.15"
    first_version: str | None = None
    last_version: str | None = "1.13.15"
    consensus: tuple[str, ...] = ("clique",)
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
    api_modules: tuple[str, ...] = (
        *("eth", "net", "web3", "txpool"),
        *("admin", "clique", "debug", "miner", "personal"),
    )
    reserved_flags = RESERVED_FLAGS
    spec_field_of_flag: Mapping[str, str] = SPEC_FIELD_OF_FLAG
    package = "pkg:golang/github.com/ethereum/go-ethereum"
    program = "geth"
    chain = Path("data/geth/chaindata")
    ipc = Path("data/geth.ipc")
    client_ipc = Path("data/client.ipc")
    console_failure = "[quorumkit: the script failed]"
    # At each start the console warns about the `personal` namespace, which the node program needs. Other warnings are
    # shown.
    _console_flags: tuple[str, ...] = ("--verbosity", "1", "--log.vmodule", "*=3,console=1")

    def ports(self, consensus: str) -> Mapping[str, NamedPort]:
        return {}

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

    def built_in_contracts(self) -> Mapping[str, BuiltInContract]:
        return {}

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

    def has_chain(self, directory: Path) -> bool:
        """Returns whether geth has a chain. An empty folder does not count, as geth would create a chain in it."""
        chain = directory / self.chain
        return chain.is_dir() and any(chain.iterdir())

    def chain_damage(self, directory: Path) -> str | None:
        """Checks for the file `CURRENT`. If it is missing, both database types (LevelDB and Pebble) create a new
        database and delete the existing files."""
        if self.has_chain(directory) and not (directory / self.chain / "CURRENT").is_file():
            return f"{self.chain} is damaged: its file CURRENT is missing"
        return None

    def state_scheme(self, directory: Path) -> tuple[str, ...]:
        return ()

    def chain_reset_problem(self, directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
        return None

    def keeps_blocks(self, directory: Path) -> bool:
        return False

    def clear_unfinished(self, directory: Path) -> None:
        """Deletes an incomplete secret of the Engine API. geth does not write it atomically, and does not start with an
        incomplete one (node/node.go, obtainJWTSecret); it creates another."""
        path = directory / _JWT_SECRET
        with contextlib.suppress(FileNotFoundError):
            if not re.fullmatch(_WHOLE_JWT_SECRET, path.read_bytes()):
                path.unlink()

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        return [[str(binary), "init", "--datadir", "data", genesis]]

    def needs_raft_membership(self, record: NodeRecord) -> bool:
        return False

    def forget_admission(self, directory: Path) -> None:
        """Does nothing: geth has no raft membership."""

    def processes(self, binary: Binary, record: NodeRecord, *, admission: str | None = None) -> Sequence[PartSpec]:
        command = [
            *(str(binary.path), *self._flags(record)),
            # The Engine API cannot be disabled, so it gets any free port on loopback, protected by its JWT secret.
            *("--authrpc.addr", "127.0.0.1", "--authrpc.port", "0"),
            *gas_flags(free=record.free_gas, gas_limit=record.gas_limit),
            *("--miner.etherbase", record.identity.account),
            *POOL_FLAGS,
            *(*NO_PORTS, "--rpc.enabledeprecatedpersonal", *record.engine.client_arguments),
        ]
        return [self._client(command), json_rpc_server(binary, record, self)]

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

    def _flags(self, record: NodeRecord) -> list[str]:
        """Returns the flags for geth and all its forks."""
        return [
            *("--config", "geth.toml", "--datadir", "data", "--ipcpath", str(self.client_ipc)),
            *("--networkid", str(record.chain_id), "--nat", "none", "--syncmode", "full"),
            *("--gcmode", "archive" if record.engine.state == "archive" else "full"),
            *("--cache", str(record.engine.cache)),
            # The account must be unlocked to seal and to send transactions; `open_account` does so over the unix
            # socket. Over HTTP it can then only pay for transactions.
            "--allow-insecure-unlock",
            *(("--verbosity", str(record.engine.verbosity)) if record.engine.verbosity else ()),
        ]

    def console_command(self, binary: Path, *, script: str | None, execute: str | None) -> list[str]:
        command = [str(binary), *self._console_flags, "attach", "--datadir", "data"]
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


ENGINE: Engine = GethEngine()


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

PRICE_HISTORY = {"Blocks": 20, "MaxHeaderHistory": 1024, "MaxBlockHistory": 1024}
"""Number of blocks that price suggestions consider: geth's defaults, which must be repeated because our table replaces
the whole default table."""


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


# JSON-RPC of a node that runs geth or a fork: the settings in geth's configuration file, and the program that serves
# it. Pure.


RPC_SERVER = "quorumkit-rpc"
"""File name of the program that serves JSON-RPC in place of geth, because geth would publish transactions that are
meant to be private. Its source is in the folder `rpc` of the repository."""

PRIVATE_STATE = Path("data/private")
"""The state of private contracts. The node builds it again from the chain and the payloads if it is missing."""

NO_PORTS = ("--http", "--http.addr=", "--ws", "--ws.addr=")
"""Flags that close geth's own HTTP and WebSocket ports, regardless of the configuration file and environment
(cmd/utils/flags.go, setHTTP). The settings in the file are for the JSON-RPC server."""

_RPC_SERVER_FLAGS = re.compile(
    r"--((graphql|rpc\.allow-unprotected-txs)(=.*)?"
    r"|rpc\.(batch-request-limit|batch-response-max-size|http-body-limit|rangelimit)=.*)"
)
"""Flags of geth that the JSON-RPC server supports."""

_ANY_PORT = ":*"
_ANY = ("*",)
_NO_ORIGIN = "https://none.invalid"
"""An origin that no page has (RFC 2606). With an empty list, the client would allow pages from localhost."""


def rpc_settings(node: Node, spec: NetworkSpec) -> dict[str, Any]:
    """Returns the settings for JSON-RPC over HTTP and WebSocket."""
    rpc, bind, names = spec.rpc, node.endpoints.rpc_bind, [*node.endpoints.rpc_names, *spec.rpc.host_names]
    public = spec.is_public(node.ordinal)
    pages, socket_pages = (
        _ANY if public else each.pages(developer=spec.serves_developer) for each in (rpc.http, rpc.ws)
    )
    settings: dict[str, Any] = {
        "HTTPHost": bind.host,
        "HTTPPort": bind.port,
        "HTTPModules": list(rpc.http.modules),
        # Compared with the Host header, so that a web page cannot reach the port through DNS rebinding.
        "HTTPVirtualHosts": list(_ANY if public else dict.fromkeys(names)),
    }
    if pages:
        settings["HTTPCors"] = _cors_patterns(pages)
    if spec.serves_websocket(node.ordinal):
        # With the same address and port as HTTP, one server handles both (node/node.go, wsServerForPort). It rejects
        # pages from unlisted origins, whatever host name they use.
        settings |= {"WSHost": bind.host, "WSPort": bind.port, "WSModules": list(rpc.ws.modules)}
        settings["WSOrigins"] = _websocket_rules(socket_pages) or [_NO_ORIGIN]
    return settings


def _cors_patterns(origins: Sequence[str]) -> list[str]:
    """Converts origins to the patterns of geth's HTTP server (rs/cors). There `*` matches any text, so
    `http://localhost*` would allow `http://localhost.example`; and `:*` does not match an origin without a port, which
    is an origin at its scheme's default port."""
    return [each for origin in origins for each in dict.fromkeys([origin.removesuffix(_ANY_PORT), origin])]


def _websocket_rules(origins: Sequence[str]) -> list[str]:
    """Converts origins to the rules of geth's WebSocket server (rpc/websocket.go, ruleAllowsOrigin), where a rule
    without a port applies to all ports."""
    return [origin.removesuffix(_ANY_PORT) for origin in origins]


def json_rpc_server(
    binary: Binary, record: NodeRecord, engine: Engine, *, open_once: Path | None = None, signer: Path | None = None
) -> ProcessSpec:
    """Returns the process that serves a node's JSON-RPC. It starts together with geth, to bind the port before another
    program does, and answers HTTP and WebSocket with status 503 until geth runs. With `open_once`, it does so until
    that file below the node's directory exists too. `signer` is the socket of geth's signer, if it has one."""
    # Only needed to run nodes; every command imports this module.
    from quorumkit.engines.process_spec import LivenessProbe, LogReadinessProbe, ProcessSpec

    program = binary.helpers.get(RPC_SERVER)
    return ProcessSpec(
        name="rpc",
        title="JSON-RPC server",
        argv=(
            str(program.path) if program else RPC_SERVER,
            *("--config", "geth.toml", "--geth", str(engine.client_ipc)),
            *("--socket", str(engine.ipc), "--modules", ",".join(engine.api_modules)),
            *(("--open-once", str(open_once)) if open_once else ()),
            *(("--signer", str(signer)) if signer else ()),
            *(("--free-gas",) if record.free_gas else ()),
            *(_private_flags(record.tm) if record.tm else ()),
            *filter(_RPC_SERVER_FLAGS.fullmatch, record.engine.client_arguments),
        ),
        ready=LogReadinessProbe(lambda line: line.startswith("INFO ready")),
        liveness=LivenessProbe(engine.ipc, "rpc_modules"),  # the JSON-RPC server answers this without geth
        restarts_alone=True,
        log_prefix="JSON-RPC: ",
        exit_reason=exit_reason,
        unlink_first=(engine.ipc,),
        stop_timeout=5.0,
    )


def _private_flags(manager: TmRecord) -> list[str]:
    """Returns the flags that make the JSON-RPC server run private transactions."""
    flags = ["--tm", str(TM_SOCKET), "--private-state", str(PRIVATE_STATE)]
    return [*flags, "--always-for", ",".join(manager.always_for)] if manager.always_for else flags


# Log messages of geth and its forks.


_FATAL = re.compile(
    r"^Fatal: (?P<fatal>.*)|^CRIT .*?\] (?P<critical>.*)|^panic: (?P<panic>.*)|^(?P<usage>flag provided but .*)"
)
_LOW_DISK = re.compile(r"^ERROR\s*\[[^]]*\] Low disk space\. .*?available=(\S+ ?[KMG]?i?B?)")
"""At this limit, a client exits with code 0 (cmd/utils/cmd.go, monitorFreeDiskSpace)."""
_CANNOT_WRITE = re.compile(r"^panic: \(\*withstack\.withStack\) 0x")
"""The database makes the client exit like this if a write fails. It prints the memory address of the error in place of
its text (pebble, db.go, rotateWAL)."""
_DATABASE_FAILED = re.compile(r"^ERROR\s*\[[^]]*\] RPC method engine_\w+ crashed: (.*)")
"""geth logs this if its database fails to write, for example to a full disk, during a call from consensus
(rpc/service.go). geth continues to run and answer, but the database stays locked, so it accepts no more blocks."""

SIGNED_RECENTLY = RepeatedLine(
    # Clique's validators take turns, and geth warns whenever this node had a recent turn.
    re.compile(
        r'^WARN \[[^]]*\] Block sealing failed\s+err="signed recently, must wait for others"\s*$'
        r"|^INFO \[[^]]*\] Signed recently, must wait for others\s*$"
    ),
    "signed recently, must wait for others",
)


def is_hang_message(line: str) -> bool:
    """Returns whether a line of the client's log says that it permanently stopped accepting blocks, although it still
    runs."""
    return _DATABASE_FAILED.match(line) is not None


def exit_reason(line: str) -> str | None:
    """Returns the reason for the client's exit, if a line of its log has it."""
    if low := _LOW_DISK.match(line):
        return f"low disk space: the client stops itself when only {low[1].strip()} are left"
    if _CANNOT_WRITE.match(line):
        return "the database cannot be written: no space left on device, or a disk error"
    if crashed := _DATABASE_FAILED.match(line):
        return crashed[1].strip()
    match = _FATAL.match(line)
    return next(filter(None, match.groups())).strip() if match else None

"""Sections of quorumkit.yaml: nodes, engine, genesis, RPC, ports, platforms."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    SerializerFunctionWrapHandler,
    model_serializer,
    model_validator,
)

from quorumkit.ethereum.contracts import NAMES, predeploys
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.engine import EngineProfile, engine_profile, kinds
from quorumkit.model.membership_spec import NodeOrMember
from quorumkit.model.rpc_access import MAX_LOGS, JwtSpec, PathPrefix, TlsSpec
from quorumkit.model.values import (
    OneOf,
    Part,
    StrictModel,
    account_address,
    address_as_written,
    distinct_accounts,
    mistyped,
    parse_integer,
    parse_wei,
)
from quorumkit.model.versions import VERSION
from quorumkit.util.addresses import LOOPBACK, is_literal_address

# Client settings for each node: JSON-RPC for others, and flags.
#
# These settings do not change the genesis, so nodes of one network may have different ones.


SAFE_MODULES = ("eth", "net", "web3", "txpool")
"""API modules that JSON-RPC serves by default. They cannot change the node or the validators. (`eth` can send from the
node's own account, see SECURITY.md.)"""

PAGES_OF_THIS_MACHINE = ("http://localhost:*", "http://127.0.0.1:*", "https://localhost:*", "https://127.0.0.1:*")
"""Origins of pages that this machine serves, such as from a developer's web server. Another host cannot claim these
origins: a browser derives the origin from the URL as typed, not from the address to which it resolves."""

_ORIGIN = re.compile(r"\*|[a-z][a-z0-9+.-]*://([a-z0-9._-]+|\[[0-9a-f:]+\])(:(\d{1,5}|\*))?")
_HOST_NAME = re.compile(r"[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?(\.[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?)*")

_ARGUMENT = re.compile(r"--[a-z][A-Za-z0-9.-]*(=.*)?", re.DOTALL)


def _origin(value: str) -> str:
    if not _ORIGIN.fullmatch(value):
        raise ValueError(f"{value!r} is not an origin (such as https://app.example, without a path), nor '*'")
    return value


def _host_name(value: str) -> str:
    if not _HOST_NAME.fullmatch(value.lower()):
        raise ValueError(f"{value!r} is not a host name (such as rpc.example, without a scheme and port)")
    return value.lower()


def _address(value: str) -> str:
    if not is_literal_address(value):
        raise ValueError(f"{value!r} is not an IP address")
    return value


def _argument(value: str) -> str:
    if not _ARGUMENT.fullmatch(value):
        # A separate value would end the client's flags, and the client would read the rest as a command.
        raise ValueError(f"{value!r} is not a flag: write it as --name or --name=value, in one piece")
    if "\0" in value or "\n" in value:
        raise ValueError(f"{value!r} contains a line break or a null character")
    return value


Origin = Annotated[str, AfterValidator(_origin)]
HostName = Annotated[str, AfterValidator(_host_name)]
ClientArgument = Annotated[str, AfterValidator(_argument)]
"""One flag of a client, `--name` or `--name=value`; see `arguments_problem`."""


class _Served(StrictModel):
    """API modules that a transport serves, and the web pages that may call it."""

    modules: tuple[str, ...] = Field(default=SAFE_MODULES, min_length=1, strict=False)
    """API modules. A module that can change the node must also be in `rpc.dangerous_modules`."""
    origins: tuple[Origin, ...] | None = Field(default=None, strict=False)
    """Origins of web pages that may call it from a browser (CORS), such as `https://app.example`, `http://localhost:*`
    for every port, or `*` for every page. Default: with `rpc.developer` the pages that this machine serves
    (`localhost`, `127.0.0.1`), unless a dangerous module is served; otherwise none."""

    def pages(self, *, developer: bool) -> tuple[str, ...]:
        """The allowed origins. `developer`: whether `rpc.developer` is in effect."""
        if self.origins is not None:
            return self.origins
        return PAGES_OF_THIS_MACHINE if developer and set(self.modules) <= set(SAFE_MODULES) else ()


class HttpSpec(_Served):
    """JSON-RPC over HTTP."""


class WebSocketSpec(_Served):
    """JSON-RPC over WebSocket, at the same address and port as HTTP. Only browsers send an origin, so other programs
    can always connect."""

    enabled: bool | None = None
    """Whether WebSocket is served. Default: only with `rpc.developer`."""

    def is_served(self, *, developer: bool) -> bool:
        """Whether WebSocket is served. `developer`: whether `rpc.developer` is in effect."""
        return developer if self.enabled is None else self.enabled


def _on_or_off(value: Any) -> Any:
    return {} if value is True else None if value is False else value


class RpcSpec(StrictModel):
    """JSON-RPC settings of each client. The runtime decides on which address it listens."""

    http: HttpSpec = HttpSpec()
    ws: WebSocketSpec = WebSocketSpec()
    host_names: tuple[HostName, ...] = Field(default=(), strict=False)
    """Additional host names of JSON-RPC, such as a reverse proxy's `rpc.example`. Requests with any other host name are
    refused, which stops web pages that point their own name at this machine (DNS rebinding). IP addresses and
    `localhost` always work."""
    path_prefixes: tuple[PathPrefix, ...] = Field(default=(), strict=False)
    """Paths below which JSON-RPC answers too, such as `/rpc` behind a reverse proxy that passes its path on. Only with
    geth."""
    max_logs: Annotated[int, BeforeValidator(parse_integer)] = Field(default=MAX_LOGS, ge=1, le=10**9)
    """The number of logs that `eth_getLogs` returns for a range of blocks, and their size at 2 KiB each. A query for
    more gets an error that suggests a smaller range; a query for one block is always answered. Only with geth."""
    missing_history: Literal["refuse", "empty"] | None = None
    """The answer for blocks from before a migration, on a node without their history: the error 4444, or empty blocks
    and no logs, from which indexers get wrong results. Default: `refuse` with `genesis.previous_hash`, else `empty`."""
    developer: bool = False
    """Whether developer tools on this machine work without further settings: WebSocket is served, and web pages that
    this machine serves may call JSON-RPC. Only with runtime `process` and generated keys, where new networks have it by
    default."""
    public: bool = False
    """Whether the observers' JSON-RPC is public. Only with consensus kind bft. A public observer has no account of its
    own, so it only sends transactions that were signed elsewhere. Pages of all origins may call it, under any host
    name, and it serves WebSocket."""
    address: Annotated[str, AfterValidator(_address)] = LOOPBACK
    """The IP address of this machine on which public observers listen; `0.0.0.0` for all. The other nodes listen on
    loopback."""
    dangerous_modules: tuple[str, ...] = Field(default=(), strict=False)
    """Modules beyond `eth`, `net`, `web3` and `txpool` that you agree to serve. Everyone who reaches JSON-RPC can then
    stop the node with `admin`, read and rewind its chain with `debug`, use its keys with `personal`, or vote with
    `clique`."""
    api_keys: bool = False
    """Whether every request needs an API key (`quorumkit api-key`), or a token of `jwt`. See
    docs/how-to/api-keys.md."""
    jwt: JwtSpec | None = None
    """An identity provider whose tokens work like API keys. Needs `api_keys`."""
    tls: Annotated[TlsSpec | None, BeforeValidator(_on_or_off)] = None
    """Serves JSON-RPC with TLS: `true` or `{}` is enough if the files have their default names."""

    @property
    def is_protected(self) -> bool:
        """Whether JSON-RPC refuses a plain request without a key."""
        return self.api_keys or self.tls is not None

    def for_users(self, url: str) -> str:
        """Returns a node's http:// URL with the scheme that users need."""
        return re.sub(r"^http:", "https:", url) if self.tls else url


def arguments_problem(engine: EngineSpec, profile: EngineProfile) -> str | None:
    """The first client flag that Quorumkit sets itself, or that would undo its settings, as an error message; None if
    all flags are allowed."""
    field_of_flag = {flag: f"engine.{field}" for field, flag in engine.flag_names().items()}
    for index, argument in enumerate(engine.client_arguments):
        flag = argument.removeprefix("--").partition("=")[0]
        if flag in field_of_flag or re.fullmatch(profile.reserved_flags, flag):
            family = flag.partition(".")[0]
            fields = {**field_of_flag, **profile.spec_field_of_flag}
            instead = fields.get(flag) or fields.get(family)
            see = f": see {instead}" if instead else ""
            return f"engine.client_arguments.{index}: --{flag} is set by Quorumkit{see}"
    return None


def access_problem(rpc: RpcSpec, profile: EngineProfile) -> str | None:
    """The first error in the settings of the JSON-RPC server; None if there is none."""
    if profile.ipc == profile.client_ipc:  # the client serves JSON-RPC itself
        for field in ("api_keys", "tls", "path_prefixes", "max_logs", "missing_history"):
            if getattr(rpc, field) != RpcSpec.model_fields[field].default:
                return f"rpc.{field}: not with {profile.kind}; use engine.kind geth"
    if rpc.jwt and not rpc.api_keys:
        return "rpc.jwt: needs `api_keys: true`, which makes the nodes require a key or token"
    return None


def rpc_problem(rpc: RpcSpec, profile: EngineProfile) -> str | None:
    """The first error in the RPC settings; None if there is none. Examples: the client lacks a module, or a dangerous
    module is served without consent."""
    served = {"http.modules": rpc.http.modules, "ws.modules": rpc.ws.modules}
    if rpc.public and not profile.can_lock_accounts:
        kind = f"{profile.kind} with {profile.consensus[0]}"
        return f"rpc.public: not with {kind}, as everyone who reaches a node could use its account; use bft"
    if rpc.public and rpc.dangerous_modules:
        return "rpc.public: not together with rpc.dangerous_modules, which everybody could then use"
    if not rpc.public and "address" in rpc.model_fields_set:
        return "rpc.address: only with rpc.public, as only public observers listen there"
    known = profile.api_modules
    for field, modules in {**served, "dangerous_modules": rpc.dangerous_modules}.items():
        if missing := [module for module in modules if module not in known]:
            return f"rpc.{field}: {profile.kind} has no module {missing[0]} (it has {', '.join(known)})"
    for field, modules in served.items():
        for module in modules:
            if module not in SAFE_MODULES and module not in rpc.dangerous_modules:
                return (
                    f"rpc.{field}: everyone who reaches JSON-RPC can change the node with {module}; "
                    "to serve it anyway, add it to rpc.dangerous_modules"
                )
    return None


WholeNumber = Annotated[int, BeforeValidator(parse_integer)]
"""An integer inside a list or mapping. For fields that are integers themselves, `Part` does the parsing."""


class NodesSpec(Part):
    """Number of nodes. The first `validators` ordinals create blocks; the `observers` after them only follow the
    chain."""

    validators: int = Field(default=5, ge=1, le=1000)
    """Nodes that create blocks."""
    observers: int = Field(default=0, ge=0, le=1000)
    """Nodes that only follow the chain. You can add observers to a running network."""
    removed: tuple[WholeNumber, ...] = Field(default=(), strict=False)
    """Ordinals of nodes that were permanently removed (`quorumkit node remove`). The other nodes keep their
    ordinals."""
    denied: tuple[WholeNumber, ...] = Field(default=(), strict=False)
    """Ordinals of nodes from which the other nodes accept no connections (`quorumkit members deny`)."""

    @model_validator(mode="after")
    def _ordinals_exist(self) -> NodesSpec:
        if unknown := [ordinal for ordinal in self.removed if not 1 <= ordinal <= self.total]:
            raise ValueError(
                f"removed: node{unknown[0]} never existed: there are {self.total} validators and observers"
            )
        if len(set(self.removed)) == self.total:
            raise ValueError("removed: at least one node must remain")
        if unknown := [ordinal for ordinal in self.denied if ordinal not in self.ordinals]:
            raise ValueError(f"denied: node{unknown[0]} does not exist")
        if len(set(self.denied)) == len(self.ordinals):
            raise ValueError("denied: at least one node must stay allowed")
        return self

    @property
    def total(self) -> int:
        """The highest ordinal, including removed nodes."""
        return self.validators + self.observers

    @property
    def ordinals(self) -> tuple[int, ...]:
        """The ordinals of the existing nodes."""
        return tuple(ordinal for ordinal in range(1, self.total + 1) if ordinal not in self.removed)


IMAGE = r"^[a-z0-9][A-Za-z0-9._/:@-]*[A-Za-z0-9]$"
"""Pattern of a valid image name."""


@dataclass(frozen=True)
class ClientFlag:
    """Marks a field of `EngineSpec` that becomes this flag of the client, unless it is None or False. The flag is then
    refused in `engine.client_arguments`."""

    name: str


def _without_v(value: Any) -> Any:
    """Takes a version as the clients' tags have it: `v1.17.12`."""
    return value.removeprefix("v") if isinstance(value, str) else value


_Release = Annotated[str, Field(pattern=r"^\d+\.\d+\.\d+$"), BeforeValidator(_without_v)]


def _cometbft_choice(value: Any) -> Any:
    chosen = [str(each).removeprefix("v") for each in (value if isinstance(value, list | tuple) else [value])]
    for each in chosen:
        if not re.fullmatch(rf"{VERSION}|[/~][^,]+", each):
            raise ValueError(f"{each!r} is neither a version such as 0.40.1, nor an absolute path without commas")
    return chosen


class EngineSpec(Part):
    """The client that the nodes run."""

    kind: Annotated[str, OneOf(kinds)] = kinds()[0]
    """The client: go-ethereum (geth), or GoQuorum for QBFT, IBFT or Raft consensus."""
    version: _Release = engine_profile(kinds()[0]).default_version
    """Default: 1.17.12 for geth; 1.13.15 for geth with clique, the last version that can seal; 24.4.1 for goquorum."""
    binary: str | None = None
    """Path of a client binary to use instead of building one; relative to the network directory."""
    image: str | None = Field(default=None, pattern=IMAGE)
    """The image from which the client binary is taken, unless `engine.binary` is set. Default:
    quorumengineering/quorum:VERSION. Only with goquorum: geth is built from source."""
    cometbft: Annotated[tuple[str, ...], BeforeValidator(_cometbft_choice)] = Field(default=(), strict=False)
    """Patch releases of CometBFT to install, each as a version or as the absolute path of a binary: `[0.40.2]`. A node
    runs the newest one that its network allows (docs/how-to/upgrade.md). Only with bft. Default: 0.40.1."""
    state: Literal["archive", "history", "pruned"] = "archive"
    """The state that is kept. `history` (only with bft, and its default): the state of every block, for calls, balances
    and traces. `archive`: the same, also for proofs and `export state`. `pruned`: the state of the last 128 blocks.
    With other consensus kinds than bft, `pruned` keeps state in memory for up to an hour: a killed client falls back to
    its last flush and syncs the rest from its peers, and a network whose clients are all killed at once loses those
    blocks."""
    cache: Annotated[int, ClientFlag("cache")] = Field(default=128, ge=32, le=65536)
    """MiB that the client may use to cache its database (geth's `--cache`)."""
    verbosity: Annotated[int | None, ClientFlag("verbosity")] = Field(default=None, ge=3, le=5)
    """The client's log level: 3 info, 4 debug, 5 trace. Default: the client's own, 3. Lower levels are not possible, as
    the node program reads the log to see when the client is up."""
    client_arguments: tuple[ClientArgument, ...] = Field(default=(), strict=False)
    """Additional client flags, each as `--name` or `--name=value`, such as `--txpool.globalslots=20000`. Flags that
    Quorumkit sets itself are refused."""

    @classmethod
    def flag_names(cls) -> dict[str, str]:
        """Returns the flag of each field that has a `ClientFlag`, by field."""
        fields = cls.model_fields.items()
        return {name: each.name for name, field in fields for each in field.metadata if isinstance(each, ClientFlag)}

    def flags(self, *, without: Container[str] = ()) -> tuple[str, ...]:
        """Returns the client's flags for the fields that are not in `without`, followed by `client_arguments`."""
        values = {flag: getattr(self, field) for field, flag in self.flag_names().items() if field not in without}
        flags = [
            f"--{flag}" if value is True else f"--{flag}={value}"
            for flag, value in values.items()
            if value is not None and value is not False
        ]
        return (*flags, *self.client_arguments)

    @model_validator(mode="before")
    @classmethod
    def _version_of_its_kind(cls, value: Any) -> Any:
        kind = value.get("kind", kinds()[0]) if isinstance(value, dict) else None
        return {"version": engine_profile(kind).default_version, **value} if kind in kinds() else value


def _copies(value: Any) -> Any:
    """Gives one error in place of one for each type."""
    copies = value if value == "all" else parse_integer(value)
    if copies != "all" and (type(copies) is not int or copies < 1):
        raise ValueError(f"must be a number from 1, or `all`, not {value!r}")
    return copies


class TransactionManagerSpec(Part):
    """The program that stores the payloads of private transactions."""

    kind: Literal["builtin", "tessera"] = "builtin"
    """`builtin`: Quorumkit's own (docs/reference/transaction-manager.md). `tessera`: Tessera."""
    version: _Release = "24.4.2"
    """The tag of Tessera's image. It has no effect on a program set with `binary`."""
    binary: str | None = None
    """Tessera as a process: `bin/tessera` of its distribution, or a .jar; relative to the network directory. Default:
    `tessera` on PATH."""
    image: str | None = Field(default=None, pattern=IMAGE)
    """Tessera's image with runtime compose. Default: `quorumengineering/tessera:VERSION`."""
    always_for: tuple[NodeOrMember, ...] = Field(default=(), strict=False)
    """Nodes that are parties of every new private contract, such as a regulator's: `[node4]`, or by a member's name
    `[regulator]`. Only with bft. With goquorum, set `alwayssendto` in each node's tm.conf."""
    auto_approve: tuple[NodeOrMember, ...] = Field(default=(), strict=False)
    """Nodes or members that approve without asking if another party adds a party to one of their private contracts.
    Only with bft."""
    copies: Annotated[Annotated[int, Field(ge=1)] | Literal["all"], BeforeValidator(_copies)] = 2
    """How many parties must have stored a private transaction before it is sent, the sender included, or `all`. With 1,
    a group of two can write while the other party is away, but a lost disk then loses transactions. Only with bft."""
    callback_hosts: tuple[Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]*(:\d{1,5})?$")], ...] = Field(
        default=(), strict=False
    )
    """Hosts that nodes may call for the `callbackUrl` of `eth_sendTransactionAsync`, each as `HOST` or `HOST:PORT`.
    Only with bft."""


class PortsSpec(Part):
    """The first port of each block of N ports on the loopback interface, one for each node. Default: any free block."""

    rpc: int | None = Field(default=None, ge=1, le=65535)
    """HTTP JSON-RPC of node1; node2 uses the next port."""
    p2p: int | None = Field(default=None, ge=1, le=65535)
    """Peer-to-peer port of node1."""
    exchange: int | None = Field(default=None, ge=1, le=65535)
    """Port on which nodes exchange their identities before the genesis; only with `identities: exchanged`."""
    raft: int | None = Field(default=None, ge=1, le=65535)
    """Raft messages; only with consensus kind raft."""
    bft: int | None = Field(default=None, ge=1, le=65535)
    """Consensus messages between validators; only with consensus kind bft."""
    light: int | None = Field(default=None, ge=1, le=65535)
    """Signed headers for joining nodes; only with consensus kind bft."""
    tm: int | None = Field(default=None, ge=1, le=65535)
    """Connections between transaction managers, if the network has any."""
    health: int | None = Field(default=None, ge=1, le=65535)
    """The single port of the node program's /healthz, /readyz and /metrics."""
    gateway: int | None = Field(default=None, ge=1, le=65535)
    """The single port of the gateway. Default: 8540."""
    dashboard: int | None = Field(default=None, ge=1, le=65535)
    """The single port of the dashboard that `dashboard: true` starts. Default: 4545."""


# The content of the first block.


_WORD = re.compile(r"(0x)?[0-9a-fA-F]{64}|0x[0-9a-fA-F]{1,64}")

Wei = Annotated[int, BeforeValidator(parse_wei), Field(ge=0, le=2**256 - 1)]

DEVELOPER_BALANCE = 10_000 * 10**18
"""Wei; the same balance as anvil and Hardhat give."""


def _accounts(value: Any) -> Any:
    """Refuses a list that names an account twice."""
    if isinstance(value, list | tuple):
        seen = []
        for account in value:
            distinct_accounts({account: None})  # refuses numbers
            seen.append(str(account).lower().removeprefix("0x"))
            if seen.count(seen[-1]) > 1:
                raise ValueError(f"{account} is listed twice")
    return value


def _spelled(value: str) -> str:
    """The account with its EIP-55 checksum."""
    return checksum_address(account_address(value).lower().removeprefix("0x"))


class AccountsSpec(Part):
    """Accounts for developers on the network. `quorumkit init` derives them from a mnemonic, which it stores in the
    file `mnemonic` of the network directory. The spec has only their addresses."""

    addresses: Annotated[tuple[Annotated[str, AfterValidator(_spelled)], ...], BeforeValidator(_accounts)] = Field(
        min_length=1, max_length=1000, strict=False
    )
    """The accounts' addresses, at most 1000."""
    balance: Annotated[int, BeforeValidator(parse_wei)] = Field(default=DEVELOPER_BALANCE, ge=0, le=2**256 - 1)
    """Balance of each account, in wei."""


def _code(value: Any) -> Any:
    """Checks contract code and returns it as lower-case 0x-hex."""
    if isinstance(value, int):
        raise ValueError("put the code in quotes: YAML reads it as a number, which loses leading zeros")
    if isinstance(value, str) and not re.fullmatch(r"(0x)?([0-9a-fA-F]{2})*", value):
        raise ValueError("code must be 0x and two hexadecimal digits for each byte")
    return "0x" + value.lower().removeprefix("0x") if isinstance(value, str) else value


def _storage(value: Any) -> Any:
    """Normalizes slots and values to words: 0x and 64 digits."""
    if not isinstance(value, Mapping):
        return value
    words = {_word(slot): _word(item) for slot, item in value.items()}
    if len(words) < len(value):
        raise ValueError("a slot is listed twice, in two spellings")
    return words


def _word(value: Any) -> str:
    number: Any = value
    if isinstance(value, str) and _WORD.fullmatch(value):
        number = int(value, 16)
    elif not isinstance(value, str) or not value.strip().isdecimal():  # clients read bare digits as hexadecimal
        number = parse_integer(value)
    if not isinstance(number, int) or isinstance(number, bool) or not 0 <= number < 2**256:
        raise ValueError(f"{value!r} is not a storage word (0x and up to 64 hexadecimal digits)")
    return f"0x{number:064x}"


class AccountSpec(Part):
    """An account of the first block, with the fields of geth's genesis. A plain number is read as the account's
    balance."""

    balance: Wei = 0
    """Balance in wei."""
    nonce: int = Field(default=0, ge=0, le=2**64 - 2)
    """Number of transactions that the account has sent. For a contract: 1 plus the number of contracts that it has
    created."""
    code: Annotated[str, BeforeValidator(_code)] = "0x"
    """The contract's runtime code, as `eth_getCode` returns it; not its creation code."""
    storage: Annotated[dict[str, str], BeforeValidator(_storage)] = Field(default_factory=dict)
    """The contract's storage, by slot."""

    @model_validator(mode="before")
    @classmethod
    def _balance_alone(cls, value: Any) -> Any:
        return value if isinstance(value, Mapping | AccountSpec) else {"balance": value}

    @model_serializer(mode="wrap")
    def _as_written(self, serialize: SerializerFunctionWrapHandler) -> Any:
        """Omits fields that have their default value."""
        if self.is_contract:
            return {name: value for name, value in serialize(self).items() if value not in (0, "0x", {})}
        return self.balance

    @property
    def is_contract(self) -> bool:
        """Whether the account has more than a balance."""
        return bool(self.nonce or self.code != "0x" or self.storage)

    def as_genesis(self) -> dict[str, Any]:
        """The account's fields other than its balance, with the names of geth's genesis file."""
        fields = {"nonce": hex(self.nonce), "code": self.code, "storage": self.storage}
        return {name: value for name, value in fields.items() if value not in ("0x0", "0x", {})}


MAX_FIRST_BLOCK = 1_000_000_000
"""The filler blocks before this number take about 300 GB."""


def _block_hash(value: object) -> str:
    """Also takes a number, as YAML reads a hash without quotes as one."""
    text = f"{value:#066x}" if isinstance(value, int) and value >= 2**128 else str(value).strip().lower()
    if not re.fullmatch(r"0x[0-9a-f]{64}", text):
        raise ValueError("must be 0x and 64 hexadecimal digits")
    return text


class GenesisSpec(Part):
    """The content of the first block, beyond what consensus needs."""

    gas_limit: int = Field(default=30_000_000, ge=5_000_000, le=2**63 - 1)
    """The gas limit of every block. Default with bft: 1,000,000,000, because a block that is more than half full raises
    the base fee of the next ones."""
    free_gas: bool = False
    """Whether gas is permanently free: transactions with a gas price of 0 are mined, and accounts need no ether.
    Default with bft, unless a price is set. With Clique the chain then keeps the Berlin rules, without London's
    EIP-1559 transactions and BASEFEE instruction. With goquorum gas is always free. See
    docs/how-to/contracts-and-gas.md."""
    base_fee: Annotated[int, BeforeValidator(parse_wei)] = Field(default=0, ge=0, le=2**63 - 1)
    """Base fee of the first block, in wei per gas. Later blocks raise and lower it with demand (EIP-1559). Only with
    bft."""
    gas_price: Annotated[int, BeforeValidator(parse_wei)] = Field(default=0, ge=0, le=2**63 - 1)
    """The minimum tip of a transaction, in wei per gas. Only with bft."""
    fork: Literal["osaka", "amsterdam"] | None = None
    """The rules that contracts follow from the first block on. Only with bft, where the default is `osaka`. A running
    network changes its fork with `quorumkit rules set --fork`, and this field stays as it is."""
    fork_times: dict[str, Annotated[WholeNumber, Field(ge=1, le=2**63 - 1)]] = Field(default_factory=dict)
    """Activation times of later forks, in seconds since 1970, by the fork's name. Only with bft, which knows `bpo1`
    and `bpo2`."""
    node_balance: Annotated[int, BeforeValidator(parse_wei)] = Field(default=10**21, ge=0, le=2**256 - 1)
    """Balance of each validator's own account, in wei, to pay for gas. Observers' accounts have none."""
    accounts: AccountsSpec | None = None
    """Developer accounts, if any."""
    alloc: Annotated[
        dict[Annotated[str, AfterValidator(address_as_written)], AccountSpec], BeforeValidator(distinct_accounts)
    ] = Field(default_factory=dict)
    """Further accounts: a balance in wei, or `balance`, `nonce`, `code` and `storage` as in geth's genesis. All
    balances may also be written as `1000 ether`, `20 gwei`, `1e21` or `0x3635c9adc5dea00000`."""
    state_sha256: str | None = Field(default=None, pattern=r"^[0-9a-f]{64}$")
    """SHA-256 digest of the file `genesis.state` in the network directory: an exported state of any size, whose
    accounts replace those of the other fields. `--alloc` and `quorumkit migrate` set it. Only with bft."""
    first_block: Annotated[WholeNumber, Field(ge=1, le=MAX_FIRST_BLOCK)] = 1
    """Number of the first block that the validators make. A network that replaces another one continues its numbers, so
    that contracts do not see them run backwards. Each node writes the blocks before it as empty filler blocks, which
    take about 300 bytes each. Only with bft."""
    previous_hash: Annotated[str, BeforeValidator(_block_hash)] | None = None
    """Hash of the old chain's block before `first_block`. Nodes take only a history that has this block. `--alloc` and
    `quorumkit migrate` set it. Only with bft."""
    predeploys: tuple[Annotated[str, OneOf(lambda: NAMES)], ...] = Field(default=(), strict=False)
    """Well-known contracts, at the addresses that tools expect: `multicall3`, `deterministic_deployment_proxy`,
    `safe_singleton_factory`, `erc1820_registry` (see docs/how-to/contracts-and-gas.md). `quorumkit init` and `up` add
    the first two to a new network."""

    @property
    def mistyped_accounts(self) -> list[str]:
        """One line for each account of `alloc` with a wrong EIP-55 checksum. Existing networks keep such accounts."""
        return [f"genesis.alloc.{account}: {problem}" for account in self.alloc if (problem := mistyped(account))]

    @property
    def accounts_beside_nodes(self) -> dict[str, AccountSpec]:
        """The accounts of the first block, by address as written, without the nodes' own accounts and the client's
        built-in contracts. An entry in `alloc` overrides the default balance of a developer account."""
        named = {account.lower() for account in self.alloc}
        found: dict[str, AccountSpec] = {}
        if self.accounts is not None:
            balance = AccountSpec(balance=self.accounts.balance)
            found = {account: balance for account in self.accounts.addresses if account.lower() not in named}
        for name in self.predeploys:
            contract = predeploys()[name]
            found[contract.address] = AccountSpec(nonce=1, code=contract.code)  # EIP-161
        return found | self.alloc


# Settings of single platforms.


# Pinned by digest: a publisher can move a tag, but not a digest.
_HAPROXY = "haproxy:3.2.21-alpine@sha256:66e25cc9a8332635f4e897f7f4b1e5622c25f09f0ee23cddc6ce9bdb3a24772a"


_PROMETHEUS = "prom/prometheus:v3.5.0@sha256:63805ebb8d2b3920190daf1cb14a60871b16fd38bed42b857a3182bc621f4996"
_GRAFANA = "grafana/grafana:12.1.1@sha256:a1701c2180249361737a99a01bc770db39381640e4d631825d38ff4535efa47d"

_MEMORY = re.compile(r"[1-9]\d*[kmg]")


def _memory(value: str) -> str:
    if not _MEMORY.fullmatch(value):
        raise ValueError(f"{value!r} is not an amount of memory (such as 512m or 2g)")
    return value


def _subnet(value: str) -> str:
    try:
        network = ipaddress.IPv4Network(value)
    except ValueError as error:
        raise ValueError(f"{value!r} is not an IPv4 subnet, such as 172.28.0.0/24 ({error})") from None
    if not network.is_private or network.prefixlen > 29:
        raise ValueError(f"{value!r} must be a private subnet that has room for nodes (/29 or larger)")
    return value


class ComposeSpec(Part):
    """Settings of the `compose` runtime. The limits apply to each container."""

    subnet: Annotated[str, AfterValidator(_subnet)] | None = None
    """The containers' own network. Default: a free subnet, chosen when the network is created."""
    image: str | None = Field(default=None, pattern=r"^[a-z0-9][a-z0-9._/:-]*[a-z0-9]$")
    """The node image. Default: the image that `quorumkit image build` creates."""
    memory: Annotated[str, AfterValidator(_memory)] = "1536m"
    """Memory limit of each container, such as `512m` or `2g`."""
    pids: int = Field(default=512, ge=64)
    """Maximum number of processes and threads in a container."""
    gateway_image: str = Field(default=_HAPROXY, pattern=IMAGE)
    """HAProxy's image, with `gateway`."""
    prometheus_image: str = Field(default=_PROMETHEUS, pattern=IMAGE)
    """Prometheus's image, with `monitoring`."""
    grafana_image: str = Field(default=_GRAFANA, pattern=IMAGE)
    """Grafana's image, with `monitoring`."""


class KubernetesSpec(Part):
    """Settings of the `kubernetes` runtime."""

    context: str | None = Field(default=None, min_length=1)
    """The kubeconfig context. Default: the current one."""
    namespace: str | None = Field(default=None, pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$")
    """The namespace, which is created if it is missing. Default: the context's namespace."""
    image: str | None = Field(default=None, pattern=IMAGE)
    """The node image, as the cluster pulls it. Default: the name that `quorumkit image build` uses."""
    storage: str = Field(default="40Gi", pattern=r"^[1-9]\d*(\.\d+)?(Ki|Mi|Gi|Ti|k|M|G|T)$")
    """Size of each node's volume. Existing volumes keep their size."""
    storage_class: str | None = Field(default=None, min_length=1)
    """The storage class of the volumes. Default: the cluster's."""
    values: dict[str, Any] = Field(default_factory=dict)
    """Additional values of the Helm chart, such as `resources`. They override all others."""


FIRST_HOST = 10
"""Offset of the nodes' addresses in the subnet, if it is large enough: node1 has .11, node2 has .12."""

"""Options, peer names, TLS and timeouts of an exchange."""

from __future__ import annotations

import asyncio
import copy
import hashlib
import re
import socket
import ssl
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import installer_of
from quorumkit.errors import EngineError, SpecError, UsageError
from quorumkit.membership.messages import canonical
from quorumkit.model.large_alloc import load_spec_text
from quorumkit.model.network import node_name
from quorumkit.model.node_record import made_with
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import (
    MadeWith,
    changed_spec,
    load_spec,
    parse_spec,
    read_spec,
    set_fields,
    spec_to_yaml,
    with_fields,
)
from quorumkit.model.spec_input import expand
from quorumkit.util.addresses import Endpoint, is_literal_address
from quorumkit.util.tasks import Backoff
from quorumkit.util.text import UnreadableTextError, read_text

if TYPE_CHECKING:
    from quorumkit.membership.store import Joined

_SEPARATE_THREADS = 4
_NO_SUCH_NAME = {socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)}


@dataclass(frozen=True)
class Names:
    """Hosts and exchange ports of all nodes by ordinal, from a list, or from a prefix and a number."""

    port: int
    """Port for names with a prefix, and for list entries without a port."""
    hosts: tuple[Endpoint, ...] = ()
    prefix: str | None = None
    suffix: str = ""
    first: int = 1
    """Number in the name of the node with ordinal 1; 0 for the pods of a StatefulSet."""

    def endpoint(self, ordinal: int) -> Endpoint | None:
        """Returns a node's endpoint; None if neither list nor prefix give it, as for an observer that joined later."""
        if ordinal <= len(self.hosts):
            return self.hosts[ordinal - 1]
        if self.prefix is not None:
            return Endpoint(f"{self.prefix}{ordinal - 1 + self.first}{self.suffix}", self.port)
        return None

    def ordinal(self, name: str) -> int:
        """Returns the ordinal of the node with this name. The name must be in the list, or be the prefix and a number.
        Any text may follow the number, so that a pod's short host name matches a prefix with a suffix.

        Raises:
            UsageError: the name does not match.
        """
        matches = [n for n, host in enumerate(self.hosts, start=1) if name in (host.host, str(host))]
        if len(matches) == 1:
            return matches[0]
        if self.prefix is not None:
            match = re.fullmatch(re.escape(self.prefix) + r"(\d{1,4})(\..*)?", name)
            if match and (ordinal := int(match[1]) + 1 - self.first) >= 1:
                return ordinal
        expected = (
            f"{self.prefix}{self.first}{self.suffix}, {self.prefix}{self.first + 1}{self.suffix}, …"
            if self.prefix is not None
            else ", ".join(map(str, self.hosts))
        )
        raise UsageError(
            f"{name!r} does not match exactly one node's name ({expected})",
            hint="set --ordinal (QUORUMKIT_ORDINAL), or --node-name (QUORUMKIT_NODE_NAME) to the name that the other "
            "nodes use",
        )

    @property
    def is_empty(self) -> bool:
        return not self.hosts and self.prefix is None

    def check(self, total: int) -> None:
        """Raises:
        UsageError: some of the first `total` nodes have no name.
        """
        if self.prefix is None and len(self.hosts) < total:
            raise UsageError(
                f"the peer list has {len(self.hosts)} nodes, but the network has {total}",
                hint="list all nodes, including this one, in the order of their ordinals; or set --peer-prefix",
            )
        if len(set(self.hosts)) != len(self.hosts):
            raise UsageError("the peer list has a node twice", hint="list each node once, by ordinal")


def parse_peers(text: str, port: int) -> tuple[Endpoint, ...]:
    """Parses a peer list: hosts with or without a port, separated by commas or white space, in order of ordinal.

    Raises:
        UsageError: an entry is not HOST or HOST:PORT.
    """
    return tuple(parse_endpoint(part, default_port=port) for part in re.split(r"[,\s]+", text.strip()) if part)


def parse_endpoint(text: str, *, default_port: int | None = None) -> Endpoint:
    """Parses `HOST:PORT` or `[IPV6]:PORT`, and `HOST` alone if there is a default port.

    Raises:
        UsageError: the text has another form.
    """
    try:
        return Endpoint.parse(text, default_port=default_port)
    except ValueError as error:
        raise UsageError(str(error), hint="for example node2:9546, 10.0.0.2:9546 or [fd00::2]:9546") from None


class Resolver:
    """Resolves names to literal addresses. Results are not cached, so that neither we nor the client use an old
    address."""

    def __init__(self, hosts_file: Path | None = None) -> None:
        """`hosts_file` is searched before DNS. Its format is hosts(5): each line has an address and its names."""
        self._hosts_file = hosts_file
        self._missing: set[str] = set()
        self._separate_threads = ThreadPoolExecutor(_SEPARATE_THREADS, thread_name_prefix="names of later nodes")

    async def addresses(self, host: str, *, separately: bool = False) -> list[str]:
        """Returns all addresses of a name, in the order received; an empty list if the name has none now. Lookups with
        `separately` use a few threads of their own, because a name that gets no answer blocks a thread until the
        system's timeout."""
        self._missing.discard(host)
        if is_literal_address(host):
            return [host]
        if found := self.from_file(host):
            return found
        loop = asyncio.get_running_loop()
        try:
            if separately:
                look_up = partial(socket.getaddrinfo, host, None, type=socket.SOCK_STREAM)
                answers = await loop.run_in_executor(self._separate_threads, look_up)
            else:
                answers = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            return list(dict.fromkeys(str(answer[4][0]) for answer in answers))
        except socket.gaierror as error:
            if error.errno in _NO_SUCH_NAME:
                self._missing.add(host)
        except (OSError, UnicodeError):
            pass
        return []

    def is_missing(self, host: str) -> bool:
        """Whether the last lookup found that the name does not exist. False if no name server could be reached."""
        return host in self._missing

    def from_file(self, host: str) -> list[str]:
        """Returns a name's addresses in the hosts file. Other programs do not read this file."""
        if self._hosts_file is None:
            return []
        try:
            lines = read_text(self._hosts_file).splitlines()
        except (OSError, UnreadableTextError):
            return []
        words = [line.partition("#")[0].split() for line in lines]
        return [line[0] for line in words if host in line[1:] and is_literal_address(line[0])]


def format_nodes(ordinals: Sequence[int]) -> str:
    """Formats ordinals for messages, as `node1, node3`. Lists at most ten nodes."""
    names = [node_name(ordinal) for ordinal in ordinals]
    return ", ".join(names[:10]) + (f" and {len(names) - 10} more" if len(names) > 10 else "")


# Settings that must be equal on all nodes of a network. Pure.


def shared_settings(spec: NetworkSpec) -> dict[str, int | str]:
    """Returns the settings that must be equal on all nodes: those that affect the genesis and the peers. Settings of
    the node's own client (ports, cache, version) may differ."""
    accounts = spec.genesis.accounts_beside_nodes
    alloc = {account.lower(): entry.model_dump() for account, entry in accounts.items()}
    # Engines without private transactions by default can get them later, on one node after the other.
    manager = spec.transaction_manager if "transaction_manager" in spec.engine_profile.spec_defaults else None
    is_free_anyway = spec.engine_profile.gas_is_always_free
    return {
        "name": spec.name,
        "chain_id": spec.chain_id,
        "nodes.validators": spec.nodes.validators,
        "nodes.observers": spec.nodes.observers,
        "consensus": canonical(spec.consensus.own_fields),
        "engine.kind": spec.engine.kind,
        # Left out if there is no transaction manager, so that networks older than this setting keep working.
        **({"transaction_manager.kind": manager.kind} if manager else {}),
        "genesis.gas_limit": spec.genesis.gas_limit,
        # Left out for the same reason, and also if gas is free anyway: then the setting has no effect.
        **({"genesis.free_gas": True} if spec.genesis.free_gas and not is_free_anyway else {}),
        **_further_terms(spec),
        "genesis.node_balance": str(spec.genesis.node_balance),
        "genesis.alloc": hashlib.sha256(canonical(alloc).encode()).hexdigest()[:16],
    }


SHARED_FIELDS = (
    "name",
    "chain_id",
    "admission",
    "nodes.validators",
    "nodes.observers",
    "consensus",
    "engine.kind",
    "genesis",
    "transaction_manager.kind",
    "transaction_manager.always_for",
)
"""The fields of the spec that an invited node gets from the network. All other fields are the member's own."""

_SECTIONS = ("member", "nodes", "engine", "transaction_manager", "rpc")
"""The sections in which `member_spec` sets fields."""


def shared_fields(value: Any) -> dict[str, Any]:
    """Returns those of `SHARED_FIELDS` that a spec's mapping has, by dotted path."""
    found = {}
    for path in SHARED_FIELDS:
        part = value
        for name in path.split("."):
            part = part.get(name) if isinstance(part, Mapping) else None
        if part is not None:
            found[path] = part
    return found


def shared_spec(spec: NetworkSpec) -> str:
    """Returns a spec with only the shared fields as YAML, for an invited node."""
    written = load_spec_text(spec_to_yaml(spec).decode())
    value = with_fields({"identities": "exchanged", "member": {}}, shared_fields(written))
    return spec_to_yaml(parse_spec(value)).decode()


def member_spec(
    joined: Joined, own: Any, fields: Mapping[str, Any], *, source: str, made: MadeWith | None = None
) -> NetworkSpec:
    """Returns the spec of an invited node: the network's shared fields, and the other fields of the mapping `own` and
    of `fields` (by dotted path). The validator that sent the shared fields cannot set any other, such as a program to
    run.

    Raises:
        SpecError: the result is not valid.
    """
    if not isinstance(own, dict):
        raise SpecError(f"{source}: must be a mapping of fields, such as `rpc: {{api_keys: true}}`")
    value = expand(copy.deepcopy(own))
    if wrong := [name for name in _SECTIONS if not isinstance(value.get(name) or {}, dict)]:
        raise SpecError(f"{source}: {wrong[0]}: must be a mapping of fields")
    set_fields(value, dict.fromkeys(SHARED_FIELDS))
    shared = shared_fields(load_spec_text(joined.spec))
    if "transaction_manager.kind" not in shared:
        value.pop("transaction_manager", None)
    member = {"identities": "exchanged", "member.name": joined.name, "member.ordinal": joined.ordinal}
    return parse_spec(with_fields(value, {**fields, **shared, **member}), source=source, made_with=made)


def _further_terms(spec: NetworkSpec) -> dict[str, int | str]:
    """Returns the less common settings, only if they are not at their defaults. So networks that are older than these
    settings keep working."""
    genesis = spec.genesis
    prices = {f"genesis.{name}": str(getattr(genesis, name)) for name in ("base_fee", "gas_price")}
    changed: dict[str, int | str] = {name: value for name, value in prices.items() if value != "0"}
    if genesis.first_block > 1:
        changed["genesis.first_block"] = genesis.first_block
    if genesis.fork == "amsterdam":
        changed["genesis.fork"] = genesis.fork
    return changed | ({"genesis.fork_times": canonical(genesis.fork_times)} if genesis.fork_times else {})


# Timeouts and intervals of the exchange, in seconds.


FIRST_HOLD_TIMES = (1.0, 2.0, 5.0)
HOLD_TIME = 10.0
"""Time that another node may delay its answer until it is complete. The first requests, for identities, use the shorter
`FIRST_HOLD_TIMES`, so that missing nodes are known soon."""

CONNECT_TIMEOUT = 5.0
"""Timeout for a connection to another node."""
ANSWER_TIMEOUT = 15.0
"""Timeout for the answer, in addition to the time that the other node may delay it."""

FIRST_BACKOFF = 0.05
MAX_BACKOFF = 3.0
"""Maximum pause between two attempts, before random spread. The pause doubles after each attempt."""

ASK_AGAIN_DELAY = 1.0
"""Pause before the next attempt to resolve a dispute, if no node answered at the disputed name."""

LOG_MISSING_INTERVAL = 15.0
"""Interval between log lines about missing nodes, if nothing has changed."""
LOG_REPEATED_INTERVAL = 60.0
"""Minimum interval between equal log messages about the same source."""

RESOLVE_INTERVAL = 3.0
"""Interval between lookups of the peers' names."""
FIRST_RESOLVE_INTERVAL = 1.0
"""Interval between lookups before the first start, while a node has no address yet."""
LATE_LOOKUP_TIMEOUT = 2.0
"""Timeout for looking up the names of nodes that joined later."""
ABSENT_AFTER = 20.0
"""Time after which an observer that joined later is no longer a peer if its name does not exist. A pod or container
that is being replaced has no name for a moment."""

SYNC_INTERVAL = 30.0
"""Interval between routine syncs of the members with another node. Changes are sent at once."""
SYNC_ALL_TIMEOUT = 6.0
"""Time that a node waits for the other nodes' members before it signs a replacement or a welcome."""
SYNC_PAUSE = 1.0
"""Minimum pause between two syncs with the same node, if that node reports different members."""

TROUBLED_INTERVAL = 3.0
"""Interval for syncs with the members with which there is a problem, in seconds."""
SHORT_SYNC_TIMEOUT = 2.0
"""Time that a node waits for the others' news before its client starts or votes a validator out, in seconds."""

CHAIN_TIMEOUT = 3.0
"""Timeout for reading the validators from the node's client."""


def new_backoff() -> Backoff:
    """Returns new pauses for repeated attempts."""
    return Backoff(FIRST_BACKOFF, MAX_BACKOFF, spread=True)


# Creates the exchange's settings from the options of `quorumkit node run --exchange`.


_SPEC_FIELDS = {
    "validators": "nodes.validators",
    "observers": "nodes.observers",
    "engine": "engine.kind",
    "consensus": "consensus.kind",
    "chain_id": "chain_id",
    "period": "consensus.period",
    "free_gas": "genesis.free_gas",
    "network_name": "name",
    "admission": "admission",
}
"""Field of the spec that each option sets."""


def settings_of(
    options: Mapping[str, Any], directory: Path, *, binary: Path | None = None, joined: Joined | None = None
) -> ExchangeSettings:
    """Creates the exchange's settings from command-line options. `options` maps option names, with _ for -, to values;
    a value is None if the option was not given. `directory` is the node's directory, and `binary` its client.
    `joined` is what the node got for its invitation, if the spec does not have that already.

    Raises:
        UsageError: an option is missing or wrong.
    """
    bind = parse_endpoint(options["exchange_bind"])
    p2p_bind, rpc_bind = parse_endpoint(options["p2p_bind"]), parse_endpoint(options["rpc_bind"])
    spec = _with_version_of(binary, _spec(options, directory, joined).model_copy(update={"identities": "exchanged"}))
    names = Names(
        bind.port,
        parse_peers(options["peers"] or "", bind.port),
        options["peer_prefix"],
        options["peer_suffix"],
        options["first_index"],
    )
    if joined is not None:
        names = Names(bind.port)  # an invited node finds the others by their documents
    if names.is_empty and spec.member is None:
        raise UsageError(
            "--exchange: the nodes' names are missing",
            hint="set --peers (QUORUMKIT_PEERS) or --peer-prefix (QUORUMKIT_PEER_PREFIX)",
        )
    if options["join_secret_file"] is None:
        raise UsageError("--exchange: no join secret", hint="set --join-secret-file (QUORUMKIT_JOIN_SECRET_FILE)")
    if spec.member is not None:
        ordinal = spec.member.ordinal
    else:
        ordinal = options["ordinal"] or names.ordinal(options["node_name"] or socket.gethostname())
    host = options["host"] or (spec.member and spec.member.host) or _host(names, ordinal)
    local = rpc_bind.is_loopback
    settings = ExchangeSettings(
        spec=spec,
        ordinal=ordinal,
        names=names,
        secret=options["join_secret_file"],
        host=host,
        bind=bind,
        p2p_bind=_literal(p2p_bind),
        p2p_port=options["p2p_port"] or p2p_bind.port,
        rpc_bind=_literal(rpc_bind),
        rpc_url=options["rpc_url"] or f"http://{rpc_bind if local else Endpoint(host, rpc_bind.port)}",
        rpc_names=tuple(
            dict.fromkeys(
                [
                    "localhost",
                    *([] if local or is_literal_address(host) else [host]),
                    *(name for name in re.split(r"[,\s]+", options["rpc_names"]) if name),
                ]
            )
        ),
        ports={name: options[f"{name}_port"] for name in spec.engine_profile.ports(spec.consensus.kind)},
        tm_bind=_literal(parse_endpoint(options["tm_bind"])) if spec.transaction_manager else None,
        hosts_file=options["hosts_file"],
        tls=tls_of(options),
    )
    return settings.as_agreed(options["agreed_nodes"]) if options["agreed_nodes"] and not joined else settings


def _spec(options: Mapping[str, Any], directory: Path, joined: Joined | None) -> NetworkSpec:
    """Returns the network's spec. A node of an existing network keeps the defaults that the network was made with."""
    made = partial(made_with, directory)
    if joined is not None:
        own = load_spec(options["spec"]) if options["spec"] else {}
        return member_spec(joined, own, {}, source=str(options["spec"] or "the network's settings"), made=made)
    fields = {path: options[option] for option, path in _SPEC_FIELDS.items() if options[option] is not None}
    if options["spec"] is not None:
        if fields:
            raise UsageError(
                f"--spec cannot be combined with {', '.join(fields)}",
                hint="write the values into the spec file, or omit --spec",
            )
        return read_spec(options["spec"], made)
    return parse_spec(
        with_fields({"name": "quorum", "identities": "exchanged"}, fields), source="the options", made_with=made
    )


def _with_version_of(binary: Path | None, spec: NetworkSpec) -> NetworkSpec:
    """Sets the spec's client version to the version of `binary`. Nodes with the same spec can have different client
    versions, for example during an upgrade of the network.

    Raises:
        SpecError: this client version cannot run the network.
    """
    if binary is None:
        return spec
    try:
        version = installer_of(spec.engine.kind, spec.consensus.kind).version_of(binary)
    except EngineError:
        return spec  # the node's status reports the error
    return spec if version == spec.engine.version else changed_spec(spec, {"engine.version": version})


def _host(names: Names, ordinal: int) -> str:
    endpoint = names.endpoint(ordinal)
    if endpoint is None:
        raise UsageError(
            "this node's host is missing" if names.is_empty else f"ordinal {ordinal} is not in the peer list",
            hint="set --host (QUORUMKIT_HOST) to the name or address at which the other nodes reach this node",
        )
    return endpoint.host


def _literal(bind: Endpoint) -> Endpoint:
    if not is_literal_address(bind.host):
        raise UsageError(f"{bind}: a client listens on an address, not a name", hint="for example 0.0.0.0:30303")
    return bind


def tls_of(options: Mapping[str, Any]) -> TlsFiles | None:
    """Returns the files that the options name for the exchange's TLS."""
    files = [options[name] for name in ("tls_cert", "tls_key", "tls_ca")]
    if not any(files):
        return None
    if not all(files):
        raise UsageError("TLS needs all of --tls-cert, --tls-key and --tls-ca", hint="set the missing ones, or none")
    return TlsFiles(*files)


# Settings of a node's exchange, from the command line and the environment.


@dataclass(frozen=True)
class TlsFiles:
    """Certificate, key and authority in PEM files, for mutual TLS: the authority must have signed both certificates."""

    certificate: Path
    key: Path
    authority: Path

    def server(self) -> ssl.SSLContext:
        """Raises:
        UsageError: the files are not certificates and a key.
        """
        return self._load(ssl.Purpose.CLIENT_AUTH)

    def client(self) -> ssl.SSLContext:
        """Raises:
        UsageError: the files are not certificates and a key.
        """
        return self._load(ssl.Purpose.SERVER_AUTH)

    def _load(self, purpose: ssl.Purpose) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(purpose, cafile=self.authority)
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_cert_chain(self.certificate, self.key)
        except (OSError, ssl.SSLError) as error:
            raise UsageError(
                f"exchange TLS: {self.certificate}, {self.key}, {self.authority}: {error}",
                hint="use a PEM certificate, its key, and the authority that signed all nodes' certificates",
            ) from None
        return context


@dataclass(frozen=True)
class ExchangeSettings:
    """Settings of one node's exchange."""

    spec: NetworkSpec
    """Spec of the network. It is equal on all nodes, except for settings that may differ (see `shared_settings`)."""
    ordinal: int
    names: Names
    secret: Path
    """Path of the join secret."""
    host: str
    """Host name or address at which the other nodes reach this node."""
    bind: Endpoint
    """Address on which the exchange listens."""
    p2p_bind: Endpoint
    p2p_port: int
    """Port that the other nodes' clients dial."""
    rpc_bind: Endpoint
    rpc_url: str
    rpc_names: tuple[str, ...] = ("localhost",)
    ports: Mapping[str, int] = field(default_factory=dict, hash=False)
    """Further ports of the client, in addition to those for peers and JSON-RPC, by name."""
    tm_bind: Endpoint | None = None
    """Address on which the node's transaction manager, if any, listens for those of other nodes."""
    hosts_file: Path | None = None
    """File in hosts(5) format that is searched before DNS."""
    tls: TlsFiles | None = None

    def as_agreed(self, nodes: int) -> ExchangeSettings:
        """Returns these settings with the number of nodes that the network was made with. Observers that were added or
        removed later do not change what the nodes agreed on."""
        observers = nodes - self.spec.nodes.validators
        if observers < 0 or observers == self.spec.nodes.observers:
            return self
        agreed = self.spec.nodes.model_copy(update={"observers": observers})
        return replace(self, spec=self.spec.model_copy(update={"nodes": agreed}))

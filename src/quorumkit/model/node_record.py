"""node.json: the record of one node, its peers and its client build."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Annotated, Any, Literal, Self

from pydantic import (
    BeforeValidator,
    Field,
    PlainSerializer,
    SerializerFunctionWrapHandler,
    ValidationError,
    field_serializer,
)

from quorumkit.errors import CorruptFileError, NewerFormatError, NodeError
from quorumkit.model.backup_spec import BackupSpec
from quorumkit.model.engine import EngineProfile, engine_profile
from quorumkit.model.network import Node, NodeEndpoints, Role
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.rpc_access import AccessRecord, ServerRecord
from quorumkit.model.seal import KeysSpec
from quorumkit.model.values import StrictModel
from quorumkit.model.versions import FIRST_COMETBFT
from quorumkit.util.addresses import Enode, HttpUrl
from quorumkit.util.files import read_json, to_json, write_atomic

RECORD_FORMAT = 2
RECORD_NAME = "node.json"
_WRITTEN_AGAIN = "the next `quorumkit up` recreates it from the spec and the keys"
RERENDER = f"remove it: {_WRITTEN_AGAIN}"

_IF_SET = Field(exclude_if=lambda value: not value)
"""Leaves an empty field out of the file, as node programs of earlier releases refuse fields that they do not know."""


def _parsed(enode: object) -> Enode:
    return enode if isinstance(enode, Enode) else Enode.parse(str(enode))


class EngineRecord(StrictModel):
    """The client to run, as in the spec."""

    kind: str
    version: str
    image: str | None = None
    """The image from which the binary was taken, if the spec names one."""
    binary: Annotated[str | None, _IF_SET] = None
    """The program to run, if the user named one; relative to the node's directory."""
    cometbft: Annotated[tuple[str, ...], _IF_SET] = ()
    """See `EngineSpec.cometbft`. Empty in a container, whose image has the programs."""
    state: Literal["archive", "history", "pruned"]
    cache: int
    verbosity: int | None = None
    client_arguments: tuple[str, ...] = ()
    """Additional client flags from the spec, including those of its fields that have no field here. Do not add fields
    for flags: running node programs of earlier releases refuse unknown fields."""

    @property
    def flags(self) -> list[str]:
        """The client's flags that come from the spec's section `engine`."""
        verbosity = ("--verbosity", str(self.verbosity)) if self.verbosity else ()
        return ["--cache", str(self.cache), *verbosity, *self.client_arguments]


class ConsensusRecord(StrictModel):
    """Consensus settings that the node program needs to detect a stalled chain."""

    kind: str
    period: int
    quorum: int = Field(ge=1)
    """Number of validators that must be connected for blocks to be created."""
    blocks_on_demand: bool = False
    """Whether blocks are created only when there are transactions. If so, a long time without a block is not an
    error."""
    raft_block_time: int | None = None
    """Milliseconds; Raft only."""
    empty_block_period: Annotated[int, _IF_SET] = 0
    """Seconds between blocks without transactions, as in the spec."""


class TmRecord(StrictModel):
    """The transaction manager next to the client. Its key and addresses are part of `node`."""

    kind: str
    apart: bool = False
    """Whether it runs in its own container. The node program then waits for it instead of starting it."""
    always_for: Annotated[tuple[str, ...], _IF_SET] = ()
    """TM public keys of nodes that are parties of every new private contract."""
    auto_approve: Annotated[bool, _IF_SET] = False
    """Whether the node approves the parties that other parties add to its contracts."""
    callback_hosts: Annotated[tuple[str, ...], _IF_SET] = ()
    """Hosts that the node may call for `eth_sendTransactionAsync`."""


class PeerRecord(StrictModel):
    """A static peer."""

    name: str
    enode: Annotated[Enode, BeforeValidator(_parsed), PlainSerializer(str)]
    further_keys: Annotated[Mapping[str, str], _IF_SET] = Field(default_factory=dict)
    """The peer's extra public keys, by name (`PublicIdentity.further_keys`)."""


class NodeRecord(StrictModel):
    """The settings of a node for its node program."""

    format: Literal[2] = 2
    network: str
    chain_id: int
    gas_limit: int | None = None
    """The gas limit of every block; None in records of earlier versions, whose clients use their own target."""
    free_gas: bool = False
    gas_price: int | None = None
    """The minimum tip in wei per gas, if the spec has one."""
    public: Annotated[bool, _IF_SET] = False
    """Whether JSON-RPC is open to the public. The node's account is then locked, so that nobody can sign with it."""
    denied: Annotated[bool, _IF_SET] = False
    """Whether the other nodes refuse connections from this node."""
    access: Annotated[AccessRecord | None, _IF_SET] = None
    """Authentication and TLS of JSON-RPC. An earlier release refuses a record with it, and so opens no port."""
    server: ServerRecord = Field(default=ServerRecord(), exclude_if=lambda server: not server.model_dump())
    keys: Annotated[KeysSpec | None, _IF_SET] = None
    backup: Annotated[BackupSpec | None, _IF_SET] = None
    engine: EngineRecord
    consensus: ConsensusRecord
    tm: TmRecord | None = None
    node: Node
    peers: tuple[PeerRecord, ...]
    aliases: Annotated[Mapping[str, str], _IF_SET] = Field(default_factory=dict)
    """The names of all members that have one, by the name of their node: `{"node2": "insurer"}`."""

    @field_serializer("node", mode="wrap")
    def _omit_empty_keys(self, node: Node, rest: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Omits `further_keys` if there are none, like `_IF_SET`."""
        fields: dict[str, Any] = rest(node)
        if not node.identity.further_keys:
            del fields["identity"]["further_keys"]
        return fields

    def with_client(self, build: ClientBuild) -> NodeRecord:
        """Returns a copy of the record with another client build."""
        client = {"version": build.version, "binary": build.binary, "image": build.image, "cometbft": build.cometbft}
        return self.model_copy(update={"engine": self.engine.model_copy(update=client)})

    def with_client_arguments(self, arguments: tuple[str, ...]) -> NodeRecord:
        """Returns a copy of the record with additional arguments for the client."""
        update = {"client_arguments": (*self.engine.client_arguments, *arguments)}
        return self.model_copy(update={"engine": self.engine.model_copy(update=update)})

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def engine_profile(self) -> EngineProfile:
        """Facts about the client that the node runs."""
        return engine_profile(self.engine.kind, self.consensus.kind)

    @property
    def ordinal(self) -> int:
        return self.node.ordinal

    @property
    def role(self) -> Role:
        return self.node.role

    @property
    def identity(self) -> PublicIdentity:
        return self.node.identity

    @property
    def endpoints(self) -> NodeEndpoints:
        return self.node.endpoints


def record_bytes(record: NodeRecord, *, first_format: bool = False) -> bytes:
    """The content of `node.json`; with `first_format`, in the format that the node program of Quorumkit 0.1.0 reads.

    Raises:
        NodeError: the record has a setting that this node program does not know, but must not ignore.
    """
    if not first_format:
        return to_json(record.model_dump())
    settings = {"rpc.public": record.public, "nodes.denied": record.denied, "rpc.api_keys or rpc.tls": record.access}
    for setting, is_set in {**settings, "backup": record.backup}.items():
        if is_set:
            raise unknown_to_first_release(f"{record.name}: {setting}")
    return to_json(_as_first_format(record))


def unknown_to_first_release(what: str) -> NodeError:
    """The error for a request that a running node program of Quorumkit 0.1.0 does not support."""
    return NodeError(
        f"{what}: the nodes run Quorumkit 0.1.0, which does not support this",
        hint="restart the network first: quorumkit down, then quorumkit up. "
        "If compose.image is set, build that image again before: quorumkit image build --tag IMAGE",
    )


def has_first_format(directory: Path) -> bool:
    """Whether Quorumkit 0.1.0 wrote the record in a node's directory; False if there is no record."""
    try:
        value = read_json(directory / RECORD_NAME, what="node file")
    except (OSError, CorruptFileError):
        return False
    return isinstance(value, dict) and value.get("format") == 1


def made_with(directory: Path) -> dict[str, str]:
    """The node's settings whose defaults may differ in a later release, as spec fields by dotted path. Empty if the
    record is missing or unreadable."""
    try:
        value = read_json(directory / RECORD_NAME, what="node file")
        return {
            "engine.kind": str(value["engine"]["kind"]),
            "consensus.kind": str(value["consensus"]["kind"]),
            "engine.version": str(value["engine"]["version"]),
            "engine.state": str(value["engine"]["state"]),
        }
    except (OSError, CorruptFileError, LookupError, TypeError):
        return {}


def read_record(directory: Path) -> NodeRecord:
    """Reads the record in a node's directory; supports the formats of all earlier versions.

    Raises:
        CorruptFileError: the record is missing or invalid.
        NewerFormatError: a newer version of Quorumkit wrote the record.
    """
    path = directory / RECORD_NAME
    try:
        value: Any = read_json(path, what="node file", hint=_WRITTEN_AGAIN)
    except FileNotFoundError:
        raise CorruptFileError(f"{path}: there is no such file", hint=_WRITTEN_AGAIN) from None
    written = value.get("format") if isinstance(value, dict) else None
    if isinstance(written, int) and written > RECORD_FORMAT:
        raise NewerFormatError(f"{path}: written by a newer Quorumkit (format {written})", hint="install that version")
    first_format = written == 1
    try:
        # Strict validation accepts tuples only from JSON text, as JSON itself has no tuples.
        return NodeRecord.model_validate_json(json.dumps(_upgraded(value) if first_format else value))
    except ValidationError as error:
        first = error.errors()[0]
        where = ".".join(str(part) for part in first["loc"])
        where = _name_in_format_1(where) if first_format else where
        raise CorruptFileError(f"{path}: {where}: {first['msg']}", hint=RERENDER) from None


_MOVED = {
    "ordinal": "node.ordinal",
    "role": "node.role",
    "enode_key": "node.identity.enode_key",
    "account": "node.identity.account",
    "tm.public_key": "node.identity.tm_key",
    "p2p": "node.endpoints.p2p",
    "p2p_bind": "node.endpoints.p2p_bind",
    "rpc_bind": "node.endpoints.rpc_bind",
    "rpc_url": "node.endpoints.rpc_url",
    "rpc_names": "node.endpoints.rpc_names",
    "raft_port": "node.endpoints.ports.raft",
    "tm.url": "node.endpoints.tm",
    "tm_bind": "node.endpoints.tm_bind",
}
"""New paths of fields that have another name in format 1. Its `name` and `enode` are derived from other fields."""


def _as_first_format(record: NodeRecord) -> dict[str, Any]:
    """The record with exactly the fields that Quorumkit 0.1.0 knows, in its order. That version refuses unknown
    fields."""
    endpoints, manager = record.endpoints, record.tm
    tm = None
    if manager and endpoints.tm:
        tm = {
            "kind": manager.kind,
            "public_key": record.identity.tm_key,
            "url": str(HttpUrl("http", endpoints.tm, "/")),
            "apart": manager.apart,
        }
    return {
        "format": 1,
        "network": record.network,
        "name": record.name,
        "ordinal": record.ordinal,
        "role": record.role,
        "engine": record.engine.model_dump(include={"kind", "version", "image", "state", "cache"}),
        "consensus": record.consensus.model_dump(),
        "chain_id": record.chain_id,
        "enode_key": record.identity.enode_key,
        "enode": str(record.node.enode),
        "account": record.identity.account,
        "p2p": asdict(endpoints.p2p),
        "p2p_bind": asdict(endpoints.p2p_bind),
        "rpc_bind": asdict(endpoints.rpc_bind),
        "rpc_url": endpoints.rpc_url,
        "rpc_names": list(endpoints.rpc_names),
        "raft_port": endpoints.ports.get("raft"),
        "tm_bind": asdict(endpoints.tm_bind) if endpoints.tm_bind else None,
        "tm": tm,
        "peers": [{"name": peer.name, "enode": str(peer.enode)} for peer in record.peers],
    }


def _upgraded(record: dict[str, Any]) -> dict[str, Any]:
    """Converts a record of format 1 to format 2 without validating it."""
    new: dict[str, Any] = {"node": {"identity": {}, "endpoints": {"ports": {}}}}
    old = dict(record)
    if isinstance(old.get("tm"), dict):
        old["tm"] = manager = dict(old["tm"])
        old |= {f"tm.{name}": manager.pop(name) for name in ("public_key", "url") if name in manager}
    if isinstance(url := old.get("tm.url"), str):
        old["tm.url"] = _endpoint(url)
    if old.get("raft_port") is None:
        old.pop("raft_port", None)
    for name, path in _MOVED.items():
        if name in old:
            *parents, last = path.split(".")
            part = new
            for parent in parents:
                part = part[parent]
            part[last] = old.pop(name)
    for name in ("name", "enode"):
        old.pop(name, None)
    return {**old, **new, "format": 2}


def _endpoint(url: str) -> Any:
    try:
        return asdict(HttpUrl.parse(url).endpoint)
    except ValueError:
        return url


def _name_in_format_1(path: str) -> str:
    for name, moved in _MOVED.items():
        if path == moved or path.startswith(f"{moved}."):
            return name + path.removeprefix(moved)
    return path


# The client build that a local node runs.


def recorded_build(node: Path) -> ClientBuild:
    """The client build in a node's record. Its digest is unknown.

    Raises:
        CorruptFileError: see `read_record`.
    """
    engine = read_record(node).engine
    return ClientBuild(engine.version, engine.binary, engine.image, cometbft=engine.cometbft)


def record_build(node: Path, build: ClientBuild) -> None:
    """Changes the client build in a node's record. The node uses it from its next start; a running node is not
    affected.

    Raises:
        CorruptFileError: see `read_record`.
    """
    write_atomic(node / RECORD_NAME, to_json(read_record(node).with_client(build).model_dump()))


@dataclass(frozen=True)
class ClientBuild:
    """One build of a client. Two builds can have the same version."""

    version: str
    binary: str | None = None
    """The program that the user named, as in the node's record (`EngineRecord.binary`)."""
    image: str | None = None
    """The image from which the program was taken, if the spec names one."""
    digest: str = ""
    """Identifies the build: the client's SHA-256; for a node in a container, its image's id; for a node in a pod, the
    image name that the cluster pulls. Empty if unknown."""
    cometbft: tuple[str, ...] = ()
    """The user's choice, as in the node's record."""
    cometbft_digests: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The SHA-256 of each installed CometBFT, by version. Empty for an image, and with earlier node programs."""

    def is_same(self, wanted: ClientBuild) -> bool:
        """Returns whether this build has the programs of `wanted`. A node also lists the first CometBFT if that is in
        the cache for another network."""
        needed = {version: each for version, each in self.cometbft_digests.items() if version != FIRST_COMETBFT}
        return self.digest == wanted.digest and wanted.cometbft_digests in ({}, needed, self.cometbft_digests)

    def title(self, kind: str) -> str:
        """A title for messages, given the client's kind: `geth 1.17.10`, followed by the binary or image if the user
        named one."""
        named = self.binary.removeprefix("../../") if self.binary else self.image
        return f"{kind} {self.version}{f' ({named})' if named else ''}"

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        known = {each.name for each in fields(cls)}
        build = cls(**{name: item for name, item in value.items() if name in known})
        return replace(build, cometbft=tuple(build.cometbft))

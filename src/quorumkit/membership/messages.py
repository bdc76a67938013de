"""Signed messages between nodes, and their size limits.

A node signs the text of a message and sends exactly that text: canonical JSON (RFC 8259 without white space, keys
sorted, ASCII). The signature is secp256k1 by the node's nodekey, over the SHA-256 of a line with the message kind,
followed by the text. So a signature for one kind of message is not valid for another.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, Any, ClassVar, Literal, TypeVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError

from quorumkit.ethereum import secp256k1
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.model.membership_spec import Host, MemberName, checked_host
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.model.values import StrictModel
from quorumkit.util.addresses import Endpoint, HttpUrl, normalise_url
from quorumkit.util.reporting import one_line

# Field types of the messages. Each has a size limit, because a message can come from anyone.


MAX_NODES = 2000

LATEST_REVISION = 4_102_444_800_000
"""The year 2100, in milliseconds since 1970: the highest value that a correct clock can give."""


def checked_tm_key(value: str) -> str:
    """Refuses a key that transaction managers cannot read: it would stop those of all other nodes from starting."""
    try:
        key = parse_public_key(value)
    except TmKeyError as error:
        raise ValueError(error.message) from None
    if key[-1] & 0x80:
        # X25519 ignores that bit (RFC 7748, section 5), so one key could be sent as two different ones.
        raise ValueError("not a TM public key: its last bit is set")
    return format_public_key(key)


def checked_tm_url(value: str) -> str:
    url = normalise_url(value)
    checked_host(HttpUrl.parse(url).endpoint.host)
    return url


Ordinal = Annotated[int, Field(ge=1, le=MAX_NODES)]
Revision = Annotated[int, Field(ge=1, le=LATEST_REVISION)]
Port = Annotated[int, Field(ge=1, le=65535)]
Digest = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
EnodeKey = Annotated[str, Field(pattern=r"^[0-9a-f]{128}$")]

PORT_FIELDS = {"raft": "raft_port"}
"""Ports with their own field in a document, by port name. These fields are older than named ports."""


def _further(ports: dict[str, int]) -> dict[str, int]:
    if not ports or ports.keys() & PORT_FIELDS.keys():
        raise ValueError("no ports, or a port that has its own field")
    return ports


PortName = Annotated[str, Field(pattern=r"^[a-z][a-z0-9-]{0,19}$")]
FurtherPublicKeys = Annotated[
    dict[PortName, Annotated[str, Field(pattern=r"^([0-9a-f]{2}){32,64}$")]], Field(min_length=1, max_length=4)
]
KeyProofs = Annotated[
    dict[PortName, Annotated[str, Field(pattern=r"^[0-9a-f]{128}$")]], Field(min_length=1, max_length=4)
]
FurtherPorts = Annotated[dict[PortName, Port], Field(max_length=8), AfterValidator(_further)]

MAX_REPLACEMENTS = 10 * MAX_NODES
"""Maximum number of signed admissions in one answer."""

MAX_WAIT = 20.0
"""Maximum time, in seconds, that a node may delay an answer until it has the requested messages."""

PULL_PATH = "/v1/pull"
JOIN_PATH = "/v1/join"
STATE_PATH = "/v1/state"

WELCOMES_TERM = "welcomes"
"""Entry of a request's `terms` with the digest of the sender's welcomes. It also tells that the sender can read the
fields that came with invitations. Earlier releases refuse unknown fields, but accept unknown terms."""

CONNECT_BACK_TERM = "connect_back"
"""Entry of a request's `terms` with ports of the sender, separated by commas, to which the other node should
connect."""

LINKS_TERM = "links"
"""Entry of a request's `terms` which tells that the sender can read the answer's field `links`."""

AHEAD = 60_000
"""Maximum time, in milliseconds, that a revision may be ahead of the reader's clock."""


class LinkEndpoint(Endpoint):
    """The address of a member's link, which serves the exchange over TLS."""


class _Part(StrictModel):
    """Base class of the messages between nodes and of their parts."""

    SIGNED_AS: ClassVar[str] = ""
    """Message kind and version, which are signed in front of the text."""


class Document(_Part):
    """A node's public description of itself. It has no secrets, and only what other nodes need."""

    SIGNED_AS: ClassVar[str] = "document 1"

    format: Literal[1] = 1
    ordinal: Ordinal
    revision: Revision
    """Time of signing, in milliseconds since 1970. Of two documents of one nodekey, the later is valid."""
    host: Host
    """Host name or literal address at which other nodes reach this node."""
    p2p_port: Port
    exchange_port: Port
    enode_key: EnodeKey
    account: str = Field(pattern=r"^0x[0-9a-fA-F]{40}$")
    tm_key: Annotated[str, Field(max_length=64), AfterValidator(checked_tm_key)] | None = None
    """The transaction manager's public key in base64, if the node has a transaction manager."""
    tm_url: Annotated[str, Field(max_length=300), AfterValidator(checked_tm_url)] | None = None
    """URL at which the other nodes' transaction managers reach this node's."""
    raft_port: Port | None = None
    """Port for raft messages, on the same host; only with raft consensus."""
    further_ports: FurtherPorts | None = None
    """Further ports that some clients need, by name, on the same host."""
    further_keys: FurtherPublicKeys | None = None
    """Further public keys that some clients need, in hex, by name."""
    key_proofs: KeyProofs | None = None
    """Signature of `key_message` by each of the further keys. It proves that the keys belong to this node. Older
    documents do not have it."""
    generation: Annotated[int, Field(ge=1, le=2**53)] | None = None
    """Grows with each change to the node's other keys under this nodekey. A higher number replaces those keys."""
    chain_id: int = Field(ge=0, le=2**64)
    spec: Digest
    """Digest of the settings that must be equal on all nodes (see `shared_settings`)."""

    @property
    def identity(self) -> PublicIdentity:
        return PublicIdentity(self.enode_key, self.account, self.tm_key, self.further_keys or {})

    @property
    def ports(self) -> dict[str, int]:
        """Ports that the client needs besides those for peers and JSON-RPC, by name (`Engine.ports`)."""
        own = {name: getattr(self, field) for name, field in PORT_FIELDS.items()}
        return {name: port for name, port in own.items() if port is not None} | (self.further_ports or {})

    @property
    def all_ports(self) -> dict[str, int]:
        """All ports that the other members must reach, by their names in the spec."""
        manager = {"tm": self.tm.port} if self.tm else {}
        return {"exchange": self.exchange_port, "p2p": self.p2p_port, **self.ports, **manager}

    @property
    def has_link(self) -> bool:
        """Whether all services are behind one link. Equal ports say so, as earlier releases refuse new fields."""
        return bool(self.further_ports) and {self.p2p_port, *self.ports.values()} == {self.exchange_port}

    @property
    def exchange(self) -> Endpoint:
        return (LinkEndpoint if self.has_link else Endpoint)(self.host, self.exchange_port)

    @property
    def addresses(self) -> tuple[object, ...]:
        """The node's host, ports and URL, as the node reports them. They may change while the identity stays the
        same."""
        return self.host, self.p2p_port, self.exchange_port, self.tm_url, tuple(sorted(self.ports.items()))

    @property
    def parts(self) -> tuple[object, ...]:
        """The optional parts that the node has, and the lengths of its keys. They are equal on all nodes of a network,
        because the settings are."""
        return (
            self.tm_key is not None,
            self.tm_url is not None,
            tuple(sorted(self.ports)),
            tuple(sorted((name, len(key)) for name, key in (self.further_keys or {}).items())),
        )

    @property
    def tm(self) -> Endpoint | None:
        """Endpoint of the node's transaction manager, if it has one."""
        return None if self.tm_url is None else HttpUrl.parse(self.tm_url).endpoint

    def has_parts_of(self, other: Document) -> bool:
        """Whether the document has the same parts as another node's. It may have a transaction manager in addition."""
        own, required = self.parts, other.parts
        return own == required or (other.tm_key is None and own[:2] == (True, True) and own[2:] == required[2:])

    def same_identity(self, other: Document) -> bool:
        """Whether both documents are of the same node: all keys and the account are equal. A transaction manager's key
        may be new."""
        if self.tm_key is None or other.tm_key is None:
            return replace(self.identity, tm_key=None) == replace(other.identity, tm_key=None)
        return self.identity == other.identity

    def shares_with(self, other: Document) -> bool:
        """Whether both documents have the same account, or a common key other than the nodekey. Then one node would
        receive what is meant for the other."""
        return (
            self.account.lower() == other.account.lower()
            or (self.tm_key is not None and self.tm_key == other.tm_key)
            or not set((self.further_keys or {}).values()).isdisjoint((other.further_keys or {}).values())
        )

    def owns_keys_shared_with(self, other: Document) -> bool:
        """Whether the documents have only further keys in common, and only this one proves that it owns them."""
        return (
            self.key_proofs is not None
            and other.key_proofs is None
            and self.enode_key != other.enode_key
            and not self.model_copy(update={"further_keys": None}).shares_with(other)
        )


class Commitment(_Part):
    """A node's promise that it will run this genesis and no other. A node makes it once and for ever."""

    SIGNED_AS: ClassVar[str] = "commitment 1"

    format: Literal[1] = 1
    ordinal: Ordinal
    enode_key: EnodeKey
    genesis: Digest


class _Admitting(_Part):
    """Common fields of both admission formats."""

    ordinal: Ordinal
    revision: Revision
    """Time of signing, in milliseconds since 1970. Of two signatures by one validator for one ordinal, the later is
    valid."""
    enode_key: EnodeKey
    """Enode key of the new identity."""
    by: EnodeKey
    """Enode key of the signer."""


class Admission(_Admitting):
    """One validator's approval that a new identity gets an ordinal, signed at the request of the validator's operator
    (`quorumkit node replace`). It takes effect when more than half of the current validators have signed; see
    `Replacements`."""

    SIGNED_AS: ClassVar[str] = "admission 2"

    format: Literal[2] = 2
    genesis: Digest
    """Genesis of the network that the admission is for."""
    old: EnodeKey
    """Enode key of the identity to be replaced."""


class Rotation(Admission):
    """A node's own statement that a new nodekey gets its ordinal, signed with the old nodekey (`by` and `old`)."""

    SIGNED_AS: ClassVar[str] = "rotation 1"

    format: Literal[3] = 3  # type: ignore[assignment]


def is_rotation(signed: Signed) -> bool:
    """Whether an entry among admissions claims to be a rotation."""
    return '"format":3,' in signed.text


class LegacyAdmission(_Admitting):
    """An admission in the first format, which one member alone could sign. Only read from a node's own disk."""

    SIGNED_AS: ClassVar[str] = "admission 1"

    format: Literal[1] = 1


class Welcome(_Part):
    """A validator's statement that a node is a member, and has this name. See `welcomes`."""

    SIGNED_AS: ClassVar[str] = "welcome 1"

    format: Literal[1] = 1
    genesis: Digest
    """Genesis of the network that the welcome is for."""
    ordinal: Ordinal
    enode_key: EnodeKey
    name: MemberName | None = None
    """None for a node that joined with the join secret, before the network switched to invitations."""
    by: EnodeKey
    """Enode key of the signer."""


class LinkCredential(_Part):
    """A node's statement that its link's key speaks for it. Only links read it; see rpc/internal/link/hello.go."""

    SIGNED_AS: ClassVar[str] = "link credential 1"

    genesis: str
    enode_key: EnodeKey
    link_key: str
    """An Ed25519 public key, in base64."""
    revision: Revision
    expires: int
    """In seconds since 1970."""


class Signed(_Part):
    """A text and the signature over it."""

    text: str = Field(max_length=3000)
    signature: str = Field(max_length=150, pattern=r"^[0-9a-f]+$")


SignedPart = Document | Commitment | Admission | LegacyAdmission | Welcome | LinkCredential
Part = TypeVar("Part", Document, Commitment, Admission, Rotation, LegacyAdmission, Welcome)


@dataclass(frozen=True)
class VerifiedDocument:
    """A document with a verified signature, and the signed text that proves it to other nodes."""

    document: Document
    signed: Signed


class Report(_Part):
    """The genesis that a node derives from the identities it knows now. It is not binding, so it is not signed."""

    ordinal: Ordinal
    version: Revision
    """Time of the report, in milliseconds since 1970. A node's later report replaces its earlier one."""
    genesis: Digest
    fields: dict[Annotated[str, Field(max_length=60)], Annotated[str, Field(max_length=16)]] = Field(max_length=60)
    """Short digest of each field of the genesis, to name the differing fields."""

    @cached_property
    def without_fields(self) -> Report:
        """This report without its fields, for nodes that know them already. Cached, because it is sent to many
        nodes."""
        return self.model_copy(update={"fields": {}})


Terms = dict[
    Annotated[str, Field(max_length=60)],
    bool | Annotated[int, Field(ge=0, le=2**256)] | Annotated[str, Field(max_length=1000)],
]

Stage = Literal["documents", "reports", "commitments", "members"]


class PullRequest(_Part):
    """Sends a node's own document and asks another node for messages."""

    sender: Signed
    to: Ordinal
    terms: Terms = Field(max_length=60)
    """The sender's settings, to name the differing ones."""
    stage: Stage
    want: list[Ordinal] = Field(default=[], max_length=MAX_NODES)
    genesis: Digest | None = None
    """The genesis that the sender derives, if it has all documents."""
    wait: float = Field(default=0.0, ge=0, le=MAX_WAIT)
    """Maximum time, in seconds, to delay the answer until all requested messages are available."""
    membership: str = Field(default="", max_length=64)
    """Digest of the members that the sender knows; empty before the lock."""
    take_in: bool = False
    """Whether the sender's client can only start after a member's client has added it to the member list."""
    welcome: Signed | None = None
    """The sender's own welcome. It is sent only after the refusal `not_invited`."""


class PullAnswer(_Part):
    """Answer to a `PullRequest`, with those of the requested messages that the node has."""

    sender: Signed
    documents: list[Signed] = Field(default=[], max_length=2 * MAX_NODES)
    reports: list[Report] = Field(default=[], max_length=MAX_NODES)
    commitments: list[Signed] = Field(default=[], max_length=MAX_NODES)
    admissions: list[Signed] = Field(default=[], max_length=MAX_REPLACEMENTS)
    """Admissions that took effect, in that order, followed by the pending ones."""
    locked: bool = False
    membership: str = Field(default="", max_length=64)
    taken_in: str | None = Field(default=None, max_length=100)
    """Text that the requesting node's client needs to start, if this node's client has added it to the member list."""
    welcomes: list[Signed] = Field(default=[], max_length=MAX_NODES)
    """All welcomes, if the request had another digest of them. This field and the next ones need `WELCOMES_TERM`."""
    validators: dict[EnodeKey, Ordinal] = Field(default={}, max_length=MAX_NODES)
    """The present validators, for a joining node, which cannot read them from the chain yet."""
    redeeming: bool = False
    """Whether this node is about to give the next ordinal to an invited node."""
    rotations: bool = False
    """Whether this node understands rotations and generations of keys."""
    open_ports: dict[Annotated[str, Field(max_length=5)], bool] = Field(default={}, max_length=20)
    """Whether this node could connect to each port in `CONNECT_BACK_TERM`."""
    links: bool = False
    """Whether this node can dial a link. It needs `LINKS_TERM`."""


class JoinRequest(_Part):
    """An invited node's request to the validator that invited it, sealed with the invitation's secret."""

    enode_key: EnodeKey | None = None
    """The node's key, if it has one already: an invitation that this key has used stays valid for it."""
    document: Signed | None = None
    """The node's document, which redeems the invitation. Without it, the node only asks for its settings."""


class JoinDetails(_Part):
    """The settings of an invited node and, once it has redeemed its invitation, all that it needs to start."""

    name: MemberName
    ordinal: Ordinal
    spec: str
    """The settings that all members share, as YAML."""
    replaces: bool = False
    """Whether the node takes the place of a lost node, which the validators must still approve."""
    secret: str | None = None
    """The content of the join secret's file, in base64."""
    lock: dict[str, Any] | None = None
    members: dict[str, Any] | None = None
    """Content of the validator's `lock.json` and `members.json`."""


class JoinAnswer(_Part):
    """`JoinDetails` as JSON, signed by the validator's nodekey, which the invitation names."""

    SIGNED_AS: ClassVar[str] = "join answer 1"

    text: str
    signature: str = Field(max_length=150, pattern=r"^[0-9a-f]+$")


class StateRequest(_Part):
    """Request for the part of `genesis.state` that begins at this byte."""

    offset: int = Field(ge=0, le=2**53)


class StateAnswer(_Part):
    """A part of `genesis.state` in base64, and the size of the whole file."""

    size: int = Field(ge=0)
    data: str = Field(pattern=r"^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$")


class ErrorAnswer(BaseModel):
    """Answer to a refused request, with the reason."""

    model_config = ConfigDict(defer_build=True, extra="ignore", frozen=True)

    error: str = Field(max_length=40)
    message: str = Field(max_length=2000)
    hint: str | None = Field(default=None, max_length=2000)
    seconds_ahead: int | None = None
    """With `clock`: how far the asker's clock is ahead."""
    old_keys: list[str] | None = None
    """With `replaced`, if the asker still has the member's node key: the names of its other, replaced keys."""


def to_wire(message: BaseModel) -> bytes:
    """Returns a request or an answer as JSON, without the unused fields that earlier releases would refuse."""
    newer = ("welcome", "welcomes", "validators", "redeeming", "rotations", "open_ports", "links")
    return message.model_dump_json(exclude={name for name in newer if not getattr(message, name, None)}).encode()


def canonical(value: Any) -> str:
    """Returns the canonical JSON text of a value."""
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=True)


def fields_of_ports(ports: Mapping[str, int]) -> dict[str, Any]:
    """Converts ports by name (`Document.ports`) to the fields of a document."""
    own = {field: ports[name] for name, field in PORT_FIELDS.items() if name in ports}
    further = {name: port for name, port in ports.items() if name not in PORT_FIELDS}
    return own | ({"further_ports": further} if further else {})


def digest_of(terms: Terms) -> str:
    """Returns the SHA-256 of the terms' canonical text, in hex."""
    return hashlib.sha256(canonical(terms).encode()).hexdigest()


def sign(part: SignedPart, nodekey: bytes) -> Signed:
    """Signs the canonical text of a message (secp256k1, DER)."""
    # Leave out empty fields, so that older versions, which do not know some of them, accept the document.
    text = canonical(part.model_dump(exclude_none=True))
    return Signed(text=text, signature=signature_of(type(part), text, nodekey))


def signature_of(kind: type[_Part], text: str, nodekey: bytes) -> str:
    """Signs the text of a message of that kind."""
    return secp256k1.sign_message(nodekey, _message(kind, text)).hex()


def is_signed_by(enode_key: str, kind: type[_Part], signed: Signed | JoinAnswer) -> bool:
    """Whether the text has a valid signature of that key, as a message of that kind."""
    try:
        key, signature = bytes.fromhex(enode_key), bytes.fromhex(signed.signature)
        return secp256k1.verify_message(key, _message(kind, signed.text), signature)
    except ValueError:  # not a point on the curve, or not a signature
        return False


def verify_document(signed: Signed, *, source: str) -> VerifiedDocument:
    """Checks a document's format and signature. `source` says where it came from.

    Raises:
        Refusal: format or signature.
    """
    return VerifiedDocument(check(Document, signed, source=source), signed)


def check(kind: type[Part], signed: Signed, *, source: str, signers: Collection[str] | None = None) -> Part:
    """Parses a signed message of the given kind and verifies its signature. `source` says where it came from. If
    `signers` is given, messages of anyone else are refused before the signature is verified, which keeps a flood of
    them cheap.

    Raises:
        Refusal: format, signature, not_admitted, or not_invited.
    """
    what = kind.SIGNED_AS.partition(" ")[0]
    try:
        part = kind.model_validate_json(signed.text)
    except ValidationError as error:
        raise MemberRefusal("format", f"{source}: not a {what}: {_first(error)}") from None
    key = part.by if isinstance(part, Admission | LegacyAdmission | Welcome) else part.enode_key
    if signers is not None and key not in signers:
        if isinstance(part, Welcome):
            raise MemberRefusal("not_invited", f"{source}: node{part.ordinal}'s welcome is not signed by a validator")
        raise MemberRefusal(
            "not_admitted", f"{source}: the replacement of node{part.ordinal} is not signed by a validator"
        )
    if not is_signed_by(key, kind, signed):
        raise MemberRefusal("signature", f"{source}: node{part.ordinal}'s {what} is not signed by its key")
    return part


def _message(kind: type[_Part], text: str) -> bytes:
    return f"quorumkit {kind.SIGNED_AS}\n{text}".encode()


def _first(error: ValidationError) -> str:
    """Describes the first error, on one line: a field's name may be text that the sender chose."""
    first = error.errors(include_url=False, include_context=False, include_input=False)[0]
    return one_line(f"{'.'.join(str(step) for step in first['loc'])} {first['msg']}")


def parse(kind: type[Model], content: bytes, *, source: str) -> Model:
    """Parses a message of the given kind.

    Raises:
        Refusal: format.
    """
    try:
        return kind.model_validate_json(content)
    except ValidationError as error:
        raise MemberRefusal("format", f"{source}: not a message that this version knows: {_first(error)}") from None


Model = TypeVar("Model", bound=BaseModel)

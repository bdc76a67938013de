"""Reads and writes the exchange's files in NODE_DIR/exchange.

Each file is replaced atomically, and is on the disk before its content is sent to other nodes. All have mode 0600, in
a 0700 directory. Only the invitations and an invited node's copy of the join secret are secrets.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, QuorumkitError
from quorumkit.membership.invitations import IssuedInvitation
from quorumkit.membership.membership import AgreedGenesis, Membership, check_revision, lock_from
from quorumkit.membership.messages import (
    Document,
    LegacyAdmission,
    Signed,
    VerifiedDocument,
    check,
    verify_document,
)
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.util.files import SECRET_MODE, private_directory, write_atomic
from quorumkit.util.reporting import one_line
from quorumkit.util.sealed_http import Refusal

FOLDER = Path("exchange")
FORMAT = 1
MEMBERS_FORMAT = 2
_SOLE_MEMBERS_FORMAT = 1
"""Format of old member lists, in which one member's signature was enough for an admission."""

MALFORMED = (Refusal, KeyError, TypeError, AttributeError, ValueError)
"""The errors that wrong content of a file causes."""

_RESTORE = "restore it from a backup; or empty the node's directory and replace the node: quorumkit node replace NODE"


@dataclass(frozen=True)
class OwnCommitment:
    """This node's only commitment, with the documents that led to its genesis."""

    genesis: str
    signed: Signed
    documents: tuple[VerifiedDocument, ...]


@dataclass(frozen=True)
class Joined:
    """The settings that a node got for its invitation."""

    name: str
    ordinal: int
    spec: str
    """The settings that all members share, as YAML."""
    replaces: bool
    """Whether the node takes the place of a lost node."""
    link: bool = False
    """Whether the validator that invited it had a link, so that it has one too, unless its spec says otherwise."""


@dataclass(frozen=True)
class NewKeys:
    """The identity that a node's operator has announced, before the node's key files change."""

    identity: PublicIdentity
    rotation: Signed | None
    """The old nodekey's signature for a new one. Without it, the validators must approve a new nodekey."""


class ExchangeStore:
    """Reads and writes the exchange's files of one node."""

    def __init__(self, directory: Path) -> None:
        self._folder = directory / FOLDER
        self.commitment_path = self._folder / "commitment.json"
        self.lock_path = self._folder / "lock.json"
        self.members_path = self._folder / "members.json"
        self._addresses_path = self._folder / "addresses.json"
        self._ports_path = self._folder / "ports.json"
        self._denied_path = self._folder / "denied.json"
        self._invitations_path = self._folder / "invitations.json"
        self._joined_path = self._folder / "joined.json"
        self._new_keys_path = self._folder / "rotation.json"
        self._returned_path = self._folder / "returned.json"
        self.secret_path = self._folder / "join-secret"

    def write_commitment(self, own: OwnCommitment) -> None:
        self._write(
            self.commitment_path,
            {
                "genesis": own.genesis,
                "commitment": own.signed.model_dump(),
                "documents": [verified.signed.model_dump() for verified in own.documents],
            },
        )

    def read_commitment(self) -> OwnCommitment | None:
        """Raises:
        CorruptFileError: the file is damaged.
        """
        value = self._read(self.commitment_path, "commitment")
        if value is None:
            return None
        with self._reading(self.commitment_path):
            documents = tuple(
                verify_document(Signed(**each), source=self.commitment_path.name) for each in value["documents"]
            )
            return OwnCommitment(str(value["genesis"]), Signed(**value["commitment"]), documents)

    def write_lock(self, lock: AgreedGenesis) -> None:
        self._write(self.lock_path, lock_json(lock))

    def read_lock(self) -> AgreedGenesis | None:
        """Returns the lock; None before there is one.

        Raises:
            CorruptFileError: the file is damaged.
        """
        value = self._read(self.lock_path, "lock")
        if value is None:
            return None
        with self._reading(self.lock_path):
            return lock_in(value, source=self.lock_path.name)

    def locked_nodes(self) -> int | None:
        """Returns the number of nodes in the lock; None if there is no readable lock."""
        try:
            return len(json.loads(self.lock_path.read_bytes())["documents"])
        except (OSError, ValueError, LookupError, TypeError, RecursionError):
            return None  # `read_lock` reports the error

    def read_members(self, membership: Membership, *, latest: int) -> list[str]:
        """Adds the stored changes since the lock to `membership`. Leaves out invalid entries, and returns one line
        about each of them.

        `latest` is the latest plausible revision at this time. Only admissions in the first format are checked against
        it. All other entries were checked when they arrived, and this node's clock may be behind at a start.

        Raises:
            CorruptFileError: the file is damaged.
        """
        value = self._read_members_file()
        if value is None:
            return []
        with self._reading(self.members_path):
            return add_members(membership, value, source=self.members_path.name, latest=latest)

    def write_members(self, membership: Membership) -> None:
        self._write(self.members_path, members_json(membership))

    def read_documents(self) -> list[Document]:
        """Returns the members' current documents, for commands; none before the lock. The node has checked their
        signatures before it stored them.

        Raises:
            CorruptFileError: a file is damaged.
        """
        members = self._read_members_file()
        value = members or self._read(self.lock_path, "lock") or {"documents": []}
        with self._reading(self.members_path if members else self.lock_path):
            return [Document.model_validate_json(signed["text"]) for signed in value["documents"]]

    def read_expelled(self) -> frozenset[int]:
        """Returns the ordinals of the expelled nodes, for commands. Raises the errors of `read_documents`."""
        with self._reading(self.members_path):
            return frozenset(map(int, (self._read_members_file() or {}).get("expelled", ())))

    def read_former(self) -> dict[int, tuple[PublicIdentity, ...]]:
        """Returns `Membership.former`, for commands. Raises the errors of `read_documents`."""
        with self._reading(self.members_path):
            return _former_in(self._read_members_file() or {})

    def _read_members_file(self) -> dict[str, Any] | None:
        return self._read(self.members_path, "member list", formats=(MEMBERS_FORMAT, _SOLE_MEMBERS_FORMAT))

    def write_invitations(self, invitations: list[IssuedInvitation]) -> None:
        # Earlier releases refuse the field `returns`, so it is written only where it is set.
        entries = [
            {name: value for name, value in asdict(each).items() if value or name != "returns"} for each in invitations
        ]
        self._write(self._invitations_path, {"invitations": entries})

    def read_invitations(self) -> list[IssuedInvitation]:
        """Returns the invitations that this node has issued.

        Raises:
            CorruptFileError: the file is damaged.
        """
        try:
            value = self._read(self._invitations_path, "list of invitations") or {"invitations": []}
            with self._reading(self._invitations_path):
                return [IssuedInvitation(**each) for each in value["invitations"]]
        except CorruptFileError as error:
            raise CorruptFileError(f"{error.message}; delete the file, which voids the open invitations") from None

    def write_joined(self, joined: Joined, secret: bytes) -> None:
        private_directory(self._folder)
        write_atomic(self.secret_path, secret, mode=SECRET_MODE)
        self._write(self._joined_path, asdict(joined))

    def read_joined(self) -> Joined | None:
        """Returns the settings that this node got for its invitation; None if it has redeemed none.

        Raises:
            CorruptFileError: the file is damaged.
        """
        value = self._read(self._joined_path, "file of a redeemed invitation")
        if value is None:
            return None
        with self._reading(self._joined_path):
            return Joined(
                str(value["name"]),
                int(value["ordinal"]),
                str(value["spec"]),
                bool(value["replaces"]),
                bool(value.get("link")),
            )

    def write_returned(self, key_id: str) -> None:
        self._write(self._returned_path, {"invitation": key_id})

    def read_returned(self) -> str | None:
        """Returns the key id of the invitation from which this node last took the members."""
        with contextlib.suppress(CorruptFileError):  # using an invitation twice does no harm
            return (self._read(self._returned_path, "note") or {}).get("invitation")
        return None

    def write_new_keys(self, new: NewKeys) -> None:
        rotation = new.rotation.model_dump() if new.rotation else None
        self._write(self._new_keys_path, {"identity": asdict(new.identity), "rotation": rotation})

    def read_new_keys(self) -> NewKeys | None:
        """Returns the identity that was announced last, if any.

        Raises:
            CorruptFileError: the file is damaged.
        """
        value = self._read(self._new_keys_path, "announcement of new keys")
        if value is None:
            return None
        with self._reading(self._new_keys_path):
            return NewKeys(PublicIdentity(**value["identity"]), Signed(**each) if (each := value["rotation"]) else None)

    def write_addresses(self, addresses: dict[int, str]) -> None:
        content = {"addresses": {str(key): value for key, value in addresses.items()}}
        self._write(self._addresses_path, content, durable=False)

    def read_addresses(self) -> dict[int, str]:
        """Returns the last known address of each node. The addresses are looked up again anyway, so a damaged file is
        treated as missing."""
        with contextlib.suppress(QuorumkitError, KeyError, ValueError, AttributeError):
            value = self._read(self._addresses_path, "address list") or {"addresses": {}}
            return {int(key): str(address) for key, address in value["addresses"].items()}
        return {}

    def write_direct_ports(self, ports: dict[str, int]) -> None:
        self._write(self._ports_path, {"ports": ports})

    def read_direct_ports(self) -> dict[str, int]:
        """Returns the ports that the node had before it switched to a link. Raises CorruptFileError."""
        value = self._read(self._ports_path, "list of ports") or {"ports": {}}
        with self._reading(self._ports_path):
            return {kind: int(port) for kind, port in value["ports"].items()}

    def write_denied(self, ordinals: frozenset[int]) -> None:
        self._write(self._denied_path, {"ordinals": sorted(ordinals)})

    def read_denied(self) -> frozenset[int]:
        """Returns the ordinals of the nodes that this node's operator has denied as peers.

        Raises:
            CorruptFileError: the file is damaged.
        """
        value = self._read(self._denied_path, "list of denied nodes") or {"ordinals": []}
        with self._reading(self._denied_path):
            return frozenset(int(ordinal) for ordinal in value["ordinals"])

    def _write(self, path: Path, value: dict[str, Any], *, durable: bool = True) -> None:
        private_directory(self._folder)
        # No indentation: it makes Python's encoder ten times slower, and each of 100 nodes writes 100 documents.
        content = (json.dumps({"format": FORMAT, **value}) + "\n").encode()
        with contextlib.suppress(FileNotFoundError):
            if path.read_bytes() == content:
                return
        write_atomic(path, content, mode=SECRET_MODE, durable=durable)

    def _read(self, path: Path, what: str, *, formats: tuple[int, ...] = (FORMAT,)) -> dict[str, Any] | None:
        try:
            value = json.loads(path.read_bytes())
        except FileNotFoundError:
            return None
        except (ValueError, RecursionError) as error:
            raise CorruptFileError(f"{path}: not a valid {what} ({error})", hint=_RESTORE) from None
        if not isinstance(value, dict) or value.get("format") not in formats:
            raise CorruptFileError(f"{path}: not a {what} of format {formats[0]}", hint=_RESTORE)
        return value

    @contextlib.contextmanager
    def _reading(self, path: Path) -> Iterator[None]:
        try:
            yield
        except MALFORMED as error:
            raise CorruptFileError(f"{path}: damaged ({error})", hint=_RESTORE) from None


# The content of `lock.json` and `members.json`, which an invited node also gets from the validator that invited it.


def lock_json(lock: AgreedGenesis) -> dict[str, Any]:
    return {
        "genesis": lock.genesis,
        "documents": [verified.signed.model_dump() for verified in lock.documents],
        "commitments": [signed.model_dump() for signed in lock.commitments],
    }


def lock_in(value: dict[str, Any], *, source: str) -> AgreedGenesis:
    """Reads the result of `lock_json`. Raises the errors of `MALFORMED` for other content."""
    documents, commitments = ([Signed(**each) for each in value[part]] for part in ("documents", "commitments"))
    return lock_from(str(value["genesis"]), documents, commitments, source=source)


def members_json(membership: Membership) -> dict[str, Any]:
    """Earlier releases ignore the fields that they do not know, so the format's number is still the same."""
    admissions = membership.admissions
    return {
        "format": MEMBERS_FORMAT,
        "steps": [
            {
                "ordinal": step.ordinal,
                "old": step.old,
                "new": step.new,
                "own_word": step.by_operator,
                "signatures": [signed.model_dump() for _, signed in sorted(step.signatures.items())],
                "validators": step.validators,
                "rotation": step.rotation.model_dump() if step.rotation else None,
            }
            for step in admissions.steps
        ],
        "pending": [signed.model_dump() for signed in admissions.pending],
        "documents": [signed.model_dump() for signed in membership.documents],
        "welcomes": [signed.model_dump() for signed in membership.welcomes.signed],
        "validators": admissions.chain_validators,
        "former": {str(ordinal): [*map(asdict, identities)] for ordinal, identities in membership.former.items()},
        "block": membership.block,
        "expelled": sorted(membership.expelled),
    }


def add_members(membership: Membership, value: dict[str, Any], *, source: str, latest: int) -> list[str]:
    """Adds the result of `members_json` to `membership`; see `ExchangeStore.read_members`. Raises the errors of
    `MALFORMED` for other content."""
    dropped: list[str] = []
    taking = _Taking(membership, source, dropped)
    documents = [Signed(**each) for each in value["documents"]]
    for each in value.get("welcomes", ()):
        taking.welcome(Signed(**each))
    if value["format"] == _SOLE_MEMBERS_FORMAT:
        taking.sole_admissions([Signed(**each) for each in value["admissions"]], documents, latest)
    else:
        taking.steps(value["steps"], _validators_in(value))
        for each in value["pending"]:
            taking.signature(Signed(**each))
    for signed in documents:
        taking.document(signed)
    membership.former |= {ordinal: [*identities] for ordinal, identities in _former_in(value).items()}
    membership.block = int(value.get("block", 0))
    membership.expelled = {int(ordinal) for ordinal in value.get("expelled", ())}
    return dropped


def _former_in(value: dict[str, Any]) -> dict[int, tuple[PublicIdentity, ...]]:
    former = value.get("former", {})
    return {int(ordinal): tuple(PublicIdentity(**each) for each in some) for ordinal, some in former.items()}


def _validators_in(value: dict[str, Any]) -> dict[str, int] | None:
    return {str(key): int(ordinal) for key, ordinal in (value.get("validators") or {}).items()} or None


class _Taking:
    """Adds the entries of a file to a membership, one by one. Invalid entries are left out and reported."""

    def __init__(self, membership: Membership, source: str, dropped: list[str]) -> None:
        self._membership = membership
        self._source = source
        self._dropped = dropped

    def welcome(self, signed: Signed) -> None:
        with self._dropping("a welcome"):
            self._membership.welcome(signed, source=self._source, trusted=True)

    def steps(self, values: list[dict[str, Any]], validators: dict[str, int] | None) -> None:
        """Checks each step against the validators of its time. Then adds the signatures that the present `validators`
        gave later."""
        for value in values:
            self._membership.admissions.use_validators(_validators_in(value))
            self._step(value)
        self._membership.admissions.use_validators(validators)
        for value in values:
            for each in value["signatures"]:
                with contextlib.suppress(Refusal):  # of a former validator, or reported already
                    self._membership.admit(Signed(**each), source=self._source)

    def _step(self, value: dict[str, Any]) -> None:
        ordinal, old, new = int(value["ordinal"]), str(value["old"]), str(value["new"])
        if value["own_word"]:
            self._add_operator_replacement(ordinal, old, new)
        before = len(self._dropped)
        if value.get("rotation"):
            with self._dropping("a new nodekey"):
                self._membership.rotate(Signed(**value["rotation"]), source=self._source, trusted=True)
        for each in value["signatures"]:
            self.signature(Signed(**each))
        last = self._membership.admissions.last(ordinal)
        if last is not None and (last.old, last.new) == (old, new):
            del self._dropped[before:]  # signatures of nodes that became validators later
        else:
            self._drop(f"{node_name(ordinal)}'s replacement", "not enough current validators signed it")

    def signature(self, signed: Signed) -> None:
        with self._dropping("a signature for a replacement"):
            self._membership.admit(signed, source=self._source)

    def document(self, signed: Signed) -> None:
        with self._dropping("a member"):
            self._membership.offer(verify_document(signed, source=self._source), source=self._source)

    def sole_admissions(self, admissions: list[Signed], documents: list[Signed], latest: int) -> None:
        """Adds admissions from the time when one member's signature was enough. This node's operator asked for them, so
        they stay valid if one of the first N nodes signed them and their date is not in the future."""
        placed = set()
        for signed in documents:
            with self._dropping("a member"):
                document = verify_document(signed, source=self._source).document
                placed.add((document.ordinal, document.enode_key))
        found = []
        for signed in admissions:
            with self._dropping("an admission"):
                admission = check(LegacyAdmission, signed, source=self._source)
                check_revision(admission.revision, latest, self._source)
                found.append(admission)
        members = {verified.document.enode_key for verified in self._membership.lock.documents}
        for admission in sorted(found, key=lambda each: each.revision):
            holder = self._membership.holder(admission.ordinal)
            if admission.by not in members or (admission.ordinal, admission.enode_key) not in placed:
                self._drop(f"{node_name(admission.ordinal)}'s replacement", "no member signed it")
            elif holder is not None and holder != admission.enode_key:
                self._add_operator_replacement(admission.ordinal, holder, admission.enode_key)
                members.add(admission.enode_key)

    def _add_operator_replacement(self, ordinal: int, old: str, new: str) -> None:
        admissions = self._membership.admissions
        taken = {verified.document.enode_key for verified in self._membership.current.values()} | admissions.retired
        if self._membership.holder(ordinal) != old or new in taken:
            self._drop(f"{node_name(ordinal)}'s replacement", "it does not replace the node's previous identity")
            return
        admissions.add_operator_replacement(ordinal, old, new)

    def _drop(self, what: str, why: str) -> None:
        self._dropped.append(one_line(f"{self._source}: {what} is invalid and ignored: {why}"))

    @contextlib.contextmanager
    def _dropping(self, what: str) -> Iterator[None]:
        try:
            yield
        except Refusal as refusal:
            self._drop(what, refusal.message)

"""The nodes' names and payload versions.

Quorumkit writes the names to `members.json`, next to tm.conf, because transaction managers of earlier releases refuse
unknown fields in tm.conf. The names of keys that have left stay in the store, for messages, and in that file: a node
gets the payloads of its former keys by its name, also from a member that has lost its store.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from quorumkit.model.tm_keys import TmKeyError, parse_public_key
from quorumkit.tm.errors import TmConfigError
from quorumkit.tm.parties import Parties, Protocol
from quorumkit.util.files import to_json
from quorumkit.util.text import UnreadableTextError, read_text

if TYPE_CHECKING:
    from quorumkit.tm.store import Store

MEMBERS_FILE = "members.json"

DEFAULT_COPIES = 2

_EXECUTOR_VERSION = "executor_version"


@dataclass(frozen=True)
class MembersFile:
    """Content of `members.json`."""

    names: dict[bytes, str]
    """Node names by TM public key, with this node's, the denied nodes' and the former keys."""
    denied: frozenset[bytes]
    always_for: tuple[str, ...]
    """Names of the nodes that are parties of every new private contract."""
    aliases: dict[str, str]
    """Names that members have chosen, by node name."""
    accounts: dict[str, str]
    """Addresses of the nodes' accounts, by node name."""
    copies: int
    """Nodes that must store a tagged payload before it counts as sent; 0 for all its parties."""
    public: frozenset[str]
    """Names of the public nodes that this node's spec knows of."""


def render_members(
    nodes: Iterable[tuple[str, str, bool]],
    always_for: Sequence[str],
    aliases: Mapping[str, str] | None = None,
    accounts: Mapping[str, str] | None = None,
    *,
    copies: int = DEFAULT_COPIES,
    public: Sequence[str] = (),
) -> bytes:
    """Returns the content of `members.json`. Each node is its name, its key in base64, and whether it is denied."""
    members = [{"name": name, "key": key, "denied": denied} for name, key, denied in nodes]
    by_name = {"aliases": dict(aliases or {}), "accounts": dict(accounts or {})}
    settings = {**({"copies": copies} if copies != DEFAULT_COPIES else {}), **({"public": public} if public else {})}
    return to_json({"members": members, "always_for": list(always_for), **by_name, **settings})


def keep_former(present: bytes, rendered: bytes) -> bytes:
    """Returns `rendered` with the keys of `present`, the file that it replaces, whose nodes now have other keys."""
    document = json.loads(rendered)
    members = {each["key"]: each["name"] for each in document["members"]}
    try:
        before = json.loads(present)
        known = before.get("former", {}) | {each["key"]: each["name"] for each in before["members"]}
        former = {
            key: name
            for key, name in known.items()
            if key not in members and name in members.values() and parse_public_key(key)
        }
    except (ValueError, LookupError, TypeError, AttributeError, TmKeyError):  # the store has the names too
        return rendered
    return to_json(document | {"former": former}) if former else rendered


def read_members(path: Path) -> MembersFile | None:
    """Reads `members.json`; returns None if there is no such file. Raises TmConfigError."""
    try:
        document = json.loads(read_text(path))
        members = {parse_public_key(each["key"]): each for each in document["members"]}
        former = {parse_public_key(key): str(name) for key, name in document.get("former", {}).items()}
        return MembersFile(
            names=former | {key: str(each["name"]) for key, each in members.items()},
            denied=frozenset(key for key, each in members.items() if each["denied"]),
            always_for=tuple(map(str, document["always_for"])),
            aliases={name: str(alias) for name, alias in document.get("aliases", {}).items()},
            accounts={name: _address(address) for name, address in document.get("accounts", {}).items()},
            copies=int(document.get("copies", DEFAULT_COPIES)),
            public=frozenset(document.get("public", ())),
        )
    except FileNotFoundError:
        return None
    except (OSError, ValueError, LookupError, TypeError, AttributeError, TmKeyError, UnreadableTextError) as error:
        raise TmConfigError(f"{path}: cannot be read: {error}", hint="`quorumkit up` writes it again") from error


def _address(text: str) -> str:
    """Checks an address, as the executor would refuse the whole list of members for a malformed one."""
    if not re.fullmatch(r"0x[0-9a-fA-F]{40}", text):
        raise ValueError(f"{text!r} is not an address")
    return text


class Member(NamedTuple):
    """A key of the network, present or former."""

    key: bytes
    name: str
    """Empty if unknown."""
    is_member: bool
    is_denied: bool
    version: int
    """Highest payload version that the node's executor runs; 0 if unknown."""
    alias: str
    """Name that the member has chosen; empty if there is none."""
    account: str | None
    """Address of the node's account, if the key is a member's."""


class Members:
    """The names and payload versions of the network's keys. All methods can raise StoreError."""

    def __init__(self, parties: Parties, store: Store) -> None:
        self._parties = parties
        self._store = store
        self._denied: frozenset[bytes] = frozenset()
        self._aliases: dict[str, str] = {}
        self._accounts: dict[str, str] = {}
        self._versions = {key: version for key, _, version in store.members()}
        parties.names = {key: name for key, name, _ in store.members() if name}
        parties.protocols = {
            # Payload version 2 came with offers, and earlier releases have recorded only the version.
            key: Protocol(store.setting(_setting("protocol", key)) or self._versions.get(key, 0) > 1)
            for key in (*parties.keys(), *self._versions)
        }
        self._public: frozenset[str] = frozenset()
        self.copies = DEFAULT_COPIES
        self.always_for: tuple[str, ...] | None = None
        """None without `members.json`."""
        self.own_version = store.setting(_EXECUTOR_VERSION)
        """Highest payload version of this node's executor; 0 if no executor has used the store."""

    async def apply(self, file: MembersFile) -> None:
        self._denied, self.always_for = file.denied, file.always_for
        self._aliases, self._accounts = file.aliases, file.accounts
        self.copies, self._public = file.copies, file.public
        changed = {key: name for key, name in file.names.items() if self._parties.names.get(key) != name}
        self._parties.names |= changed
        if changed:
            await self._store.put_names(changed)

    async def set_own_version(self, version: int) -> None:
        if version != self.own_version:
            self.own_version = version
            await self._store.put_setting(_EXECUTOR_VERSION, version)

    async def set_version(self, key: bytes, version: int) -> None:
        """Records a member's payload version, unless it is 0: the member's executor is still starting."""
        if version and version != self._versions.get(key):
            self._versions[key] = version
            await self._store.put_version(key, version)

    async def set_traits(self, key: bytes, protocol: Protocol, *, is_public: bool = False) -> None:
        """Records what a member has said about itself."""
        self._parties.protocols[key] = protocol
        for name, value in (("protocol", protocol), ("public", is_public)):
            if self._store.setting(_setting(name, key)) != value:
                await self._store.put_setting(_setting(name, key), int(value))

    def version(self, key: bytes) -> int:
        return self.own_version if key in self._parties.own_keys else self._versions.get(key, 0)

    def is_public(self, key: bytes) -> bool:
        """Whether everybody may use the node's JSON-RPC, by this node's spec or by the node's own word."""
        return self._parties.names.get(key) in self._public or bool(self._store.setting(_setting("public", key)))

    def all(self) -> list[Member]:
        """Returns this node's keys, the other members' keys, and the named keys that have left."""
        present = dict.fromkeys(self._parties.keys())
        return [
            Member(
                key,
                name := self._parties.names.get(key, ""),
                is_member=key in present,
                is_denied=key in self._denied and key not in present,
                version=self.version(key),
                alias=self._aliases.get(name, ""),
                account=self._accounts.get(name) if key in present else None,
            )
            for key in present | dict.fromkeys(self._parties.names)
        ]


def _setting(name: str, key: bytes) -> str:
    return f"{name} of {key.hex()}"

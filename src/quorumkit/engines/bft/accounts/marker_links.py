"""Proofs that a marker account belongs to a node's account, and the roles that follow from them.

Both accounts sign a link, so any node can pass it on, and nobody can claim another's account. Nodes keep the links of
former members too: a later admin then still finds the roles to revoke. `quorumkit-rpc` reads the file to tell which
member has sent a marker.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorumkit.engines.bft.rules.rules_contract import DEPLOY, SEND
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.hashing import keccak256
from quorumkit.ethereum.signed import recover
from quorumkit.util.files import to_json, write_atomic

LINKS_FILE = Path("data/marker-accounts.json")
LINKS_METHOD = "marker_accounts"
"""The method with which the `light` port shows the file."""

_MAX_LINKS = 2000  # in one answer
_FORMAT = re.compile(r"0x[0-9a-f]{40} 0x[0-9a-f]{40} [0-9a-f]{260}")


@dataclass(frozen=True)
class Link:
    """A marker account and the node's account that owns it, in lower case."""

    marker: str
    owner: str
    signatures: str
    follows: bool = False
    """Whether this node has seen the owner with a role. Until then, the marker account's role is an admin's choice."""

    @classmethod
    def signed_by(cls, marker: AccountKey, owner: AccountKey) -> Link:
        parts = (key.sign(_digest(marker.account, owner.account)) for key in (marker, owner))
        return cls(marker.account, owner.account, "".join(f"{r:064x}{s:064x}{parity:02x}" for r, s, parity in parts))

    def is_signed(self) -> bool:
        digest, both = _digest(self.marker, self.owner), bytes.fromhex(self.signatures)
        try:
            signers = [recover(digest, each[64], each[:32], each[32:64]) for each in (both[:65], both[65:])]
        except ValueError:
            return False
        return signers == [self.marker, self.owner]


def _digest(marker: str, owner: str) -> bytes:
    """No client can have the node sign this, as it is neither a transaction nor a personal message."""
    return keccak256(f"quorumkit marker link {marker} {owner}".encode())


def parse_links(entries: Any) -> list[Link]:
    """Returns the well-formed links in a file's or a peer's list, without checking their signatures."""
    links = []
    for each in entries[:_MAX_LINKS] if isinstance(entries, list) else ():
        with contextlib.suppress(TypeError, KeyError):
            texts = each["marker"], each["owner"], each["signatures"]
            if _FORMAT.fullmatch(" ".join(texts)):
                links.append(Link(*texts, follows=each.get("follows") is True))
    return links


def stored_links(directory: Path) -> Any:
    """Returns the content of the file. The peers replace one that is missing or damaged."""
    try:
        return json.loads((directory / LINKS_FILE).read_bytes())
    except (OSError, ValueError):
        return []


def store_links(directory: Path, links: Iterable[Link]) -> None:
    write_atomic(directory / LINKS_FILE, to_json([asdict(link) for link in links]))


def may_send(account: str, roles: Mapping[str, int]) -> bool:
    return bool(roles.get(account, 0) & (SEND | DEPLOY))


def with_offered(
    known: Iterable[Link], offered: Iterable[Link], members: Collection[str], roles: Mapping[str, int]
) -> list[Link]:
    """Adds the first link of each member's account, and those of marker accounts that have a role. Pure."""
    links = {link.marker: link for link in known}
    unlinked = {*members} - {link.owner for link in links.values()}
    for link in offered:
        if link.marker not in links and (link.owner in unlinked or may_send(link.marker, roles)) and link.is_signed():
            links[link.marker] = Link(link.marker, link.owner, link.signatures)
            unlinked.discard(link.owner)
    return [*links.values()]


def role_change(
    links: Collection[Link], members: Collection[str], roles: Mapping[str, int]
) -> tuple[str, list[str]] | None:
    """Returns "revoke" or "grant" with the marker accounts whose role `send` differs from their owners'. Pure."""
    orphans = [link for link in links if roles.get(link.marker, 0) & SEND and not may_send(link.owner, roles)]
    if revoked := [link.marker for link in orphans if link.follows or link.owner not in members]:
        return "revoke", revoked
    first = {link.owner: link.marker for link in reversed([*links])}
    waiting = {*members} - {link.owner for link in links if may_send(link.marker, roles)}
    granted = [marker for owner, marker in first.items() if owner in waiting and may_send(owner, roles)]
    return ("grant", granted) if granted else None

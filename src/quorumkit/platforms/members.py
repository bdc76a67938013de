"""Reads what one node knows about the other members, from its directory."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

from quorumkit.bootstrap.messages import Document
from quorumkit.bootstrap.store import ExchangeStore
from quorumkit.errors import CorruptFileError
from quorumkit.model.members import Member
from quorumkit.model.network import Network, node_name
from quorumkit.util.files import read_json

_HINT = "restore the node from a backup"


def members_known_to(node: Path, plan: Network) -> tuple[Member, ...]:
    """Returns all members by ordinal; `plan` is that of the node's directory. A node whose keys were generated together
    with the others' knows only its peers, and not their accounts.

    Raises:
        CorruptFileError: the node's list of members is damaged.
    """
    own, store = plan.nodes[0], ExchangeStore(node)
    identities = {peer.ordinal: peer.identity for peer in plan.peers_of(own)}
    documents = _documents(store)
    identities |= {document.ordinal: document.identity for document in documents} | {own.ordinal: own.identity}
    denied = store.read_denied()
    return tuple(
        Member(ordinal, identity, plan.aliases.get(node_name(ordinal)), ordinal == own.ordinal, ordinal in denied)
        for ordinal, identity in sorted(identities.items())
    )


def _documents(store: ExchangeStore) -> Sequence[Document]:
    """Returns the members' current documents. The node checked their signatures before it stored them."""
    for path in (store.members_path, store.lock_path):
        try:
            with contextlib.suppress(FileNotFoundError):
                stored = read_json(path, what="list of members", hint=_HINT)
                return [Document.model_validate_json(signed["text"]) for signed in stored["documents"]]
        except (LookupError, TypeError, ValueError):
            raise CorruptFileError(f"{path}: not a list of members", hint=_HINT) from None
    return []

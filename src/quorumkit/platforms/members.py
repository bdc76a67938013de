"""Reads what one node knows about the other members, from its directory."""

from __future__ import annotations

from pathlib import Path

from quorumkit.bootstrap.store import ExchangeStore
from quorumkit.model.members import Member
from quorumkit.model.network import Network, node_name


def members_known_to(node: Path, plan: Network) -> tuple[Member, ...]:
    """Returns all members by ordinal; `plan` is that of the node's directory. A node whose keys were generated together
    with the others' knows only its peers, and not their accounts.

    Raises:
        CorruptFileError: the node's list of members is damaged.
    """
    own, store = plan.nodes[0], ExchangeStore(node)
    identities = {peer.ordinal: peer.identity for peer in plan.peers_of(own)}
    documents = store.read_documents()
    identities |= {document.ordinal: document.identity for document in documents} | {own.ordinal: own.identity}
    denied = store.read_denied() | store.read_expelled()
    return tuple(
        Member(ordinal, identity, plan.aliases.get(node_name(ordinal)), ordinal == own.ordinal, ordinal in denied)
        for ordinal, identity in sorted(identities.items())
    )

"""Reads the members for commands from the facts that a node has stored, so that it need not run."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path

from quorumkit.errors import CorruptFileError
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import Member
from quorumkit.model.network import Network, node_name
from quorumkit.model.node_record import read_record
from quorumkit.util.addresses import Endpoint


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
    published = {document.ordinal: Endpoint(document.host, document.p2p_port) for document in documents}
    denied, former, expelled = store.read_denied(), store.read_former(), store.read_expelled()
    return tuple(
        Member(
            ordinal,
            identity,
            plan.aliases.get(node_name(ordinal)),
            ordinal == own.ordinal,
            ordinal in denied or ordinal in expelled,
            former.get(ordinal, ()),
            ordinal in expelled,
            published=published.get(ordinal),
        )
        for ordinal, identity in sorted(identities.items())
    )


def invited_by(directory: NetworkDirectory, plan: Network) -> list[Member]:
    """Returns the members that have joined a whole directory's network by invitation, as its first readable node knows
    them. Only they have names."""
    for node in (directory.node(each.name) for each in plan.nodes):
        with contextlib.suppress(CorruptFileError, OSError):
            if not (aliases := read_record(node).aliases):
                return []
            own = {each.ordinal for each in plan.nodes}
            return [
                each
                for each in members_known_to(node, replace(plan, aliases=aliases))
                if each.alias and each.ordinal not in own
            ]
    return []

"""Issues, lists and revokes invitations: `quorumkit members invite`, `invitations` and `revoke`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from quorumkit.errors import NodeError, UsageError
from quorumkit.model.membership_spec import checked_member_name
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import OpenNetwork

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod

Facts = dict[str, Any]
"""An invitation as its node describes it: `id`, `name`, `state` and `expires`."""


async def issue_invitation(
    nodes: Nodes, name: str, seconds: float, *, replaces: bool = False, returns: bool = False
) -> Facts:
    """Has one of this operator's validators issue an invitation. Returns its facts, with its text as `invitation`.

    Raises:
        UsageError: the name is not valid, or the network takes no invitations.
        QuorumkitError: the node does not run, or refuses.
    """
    _check_network(nodes)
    try:
        checked_member_name(name)
    except ValueError as error:
        raise UsageError(f"the member's name {error}", hint="use a name such as insurer or bank-2") from None
    validators = [status.name for status in await nodes.status() if status.role == "validator" and status.started]
    issuer = nodes.at((validators or nodes.chosen([]))[0])
    issued: Facts = await (
        issuer.ask("node_invite_back", name, seconds) if returns else issuer.ask("node_invite", name, seconds, replaces)
    )
    return issued


async def list_invitations(nodes: Nodes) -> list[Facts]:
    """Returns the invitations of this operator's nodes. Raises the errors of `issue_invitation`."""
    return await _ask_all(nodes, "node_invitations")


async def revoke_invitations(nodes: Nodes, which: str) -> list[Facts]:
    """Revokes the invitation with this id, or all for this name, and returns them.

    Raises:
        UsageError: there is no such invitation.
        NodeError: it was used already, and a node of an earlier release issued it.
        QuorumkitError: see `issue_invitation`.
    """
    matching = await _ask_all(nodes, "node_revoke", which)
    if not matching:
        raise UsageError(
            f"no invitation {which!r} was issued here",
            hint="only its issuer can revoke it; yours are in `quorumkit members invitations`",
        )
    if revoked := [each for each in matching if each["state"] == "revoked" or each.get("revoked")]:
        return revoked
    name = matching[0]["name"]
    raise NodeError(
        f"{name} has used its invitation already",
        hint=f"the validators can shut it out: quorumkit members expel {name}",
    )


async def _ask_all(nodes: Nodes, method: ControlMethod, *params: str) -> list[Facts]:
    """Asks all of this operator's nodes. Fails if one does not answer, as it may hold an open invitation."""
    _check_network(nodes)
    found = await nodes.each(lambda name: nodes.at(name).ask(method, *params), nodes.chosen([]))
    if found.failures:
        raise next(iter(found.failures.values()))
    return [each for answer in found.answers.values() for each in answer]


def _check_network(nodes: Nodes) -> None:
    if nodes.spec.identities != "exchanged":
        raise UsageError(
            f"{nodes.spec.name}: one command has created all its keys, so other organisations cannot join it",
            hint="found a network for several organisations: quorumkit up -d DIR --member NAME --host ADDRESS",
        )


async def admission_of(nodes: OpenNetwork) -> str | None:
    """Returns the setting `admission`. A node's own directory, as in a pod, has no spec, so there the node is asked;
    None if it cannot tell."""
    if not isinstance(nodes.directory, NodeDirectory):
        return nodes.spec.admission
    found = await nodes.each(lambda name: nodes.at(name).ask("node_admission"))
    return next(iter(found.answers.values()), None)

"""Chooses a newcomer's link, and checks a link's settings before a command uses an invitation or stops a node."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorumkit.errors import NodeError, PortError, RpcError, is_unknown_method
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.link_access import read_access
from quorumkit.model.link_spec import LISTEN_HINT, LinkSpec
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.compose.member import check_link_in_container
from quorumkit.platforms.member_ports import bind_address
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.ports import can_listen, first_free_port

_USUAL_PORT = 8443


def newcomer_fields(invitation: Invitation, own: NetworkSpec) -> Mapping[str, Any]:
    """Returns the field that gives a newcomer a link if the issuer has one, unless its `own` settings decide that. It
    takes the issuer's port if it can, as the members' firewalls already let them dial that."""
    if not invitation.link or own.link.port is not None:
        return {}
    try:
        check_link(own, LinkSpec(port=invitation.port))
    except PortError:
        return {"member.link.port": first_free_port(bind_address(own), _USUAL_PORT, without=())}
    return {"member.link.port": invitation.port}


def check_link(spec: NetworkSpec, link: LinkSpec, *, has_port: bool = False) -> None:
    """Checks that a member's node could start with this link. `has_port` says that the node itself listens there now.

    Raises:
        UsageError: a file is unusable.
        PortError: the port is not available.
    """
    read_access(link)
    if spec.runtime == "compose":
        check_link_in_container(link)
    if link.listens_on and not has_port and not can_listen(bind_address(spec), link.listens_on):
        raise PortError(f"the link's port {link.listens_on} is in use, or only for root", hint=LISTEN_HINT)


async def check_restart(network: OpenNetwork) -> None:
    """Checks that a member's running node can restart with the link in its spec.

    Raises:
        NodeError: that would cut off another member.
        QuorumkitError: see `check_link`.
    """
    link, ports = network.spec.link, []
    if link.port:
        try:
            ports = await network.at(network.own[0]).ask("node_check_link")
        except RpcError as error:
            if not is_unknown_method(error):  # else this restart also upgrades the node, which checks at its start
                raise NodeError(f"the node was not restarted: {error.message}", hint=error.hint) from None
    check_link(network.spec, link, has_port=link.listens_on in ports)

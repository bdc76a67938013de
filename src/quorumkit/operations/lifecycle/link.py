"""Chooses a newcomer's link, and checks a link's settings before a command uses an invitation or stops a node."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.errors import NodeError, PortError, RpcError, is_unknown_method
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.link_access import missing_name, read_access
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.link_spec import LISTEN_HINT, LinkSpec
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.compose.member import check_link_in_container
from quorumkit.platforms.member_ports import address_for, bind_address, member_ports
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.ports import can_listen, first_free_port, why_not_free
from quorumkit.util.systems import is_linux, require_linux_for_link

_USUAL_PORT = 8443
_ALL_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104


def newcomer_fields(invitation: Invitation, own: NetworkSpec) -> Mapping[str, Any]:
    """Returns the field that gives a newcomer a link if the issuer has one, unless its `own` settings decide that. It
    takes the issuer's port if it can, as the members' firewalls already let them dial that."""
    if invitation.link:
        require_linux_for_link()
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
    if link.port:
        require_linux_for_link()
    access, host = read_access(link), spec.member and spec.member.host
    if link.port and host and not access.names(host):
        raise missing_name(host)
    if spec.runtime == "compose":
        check_link_in_container(link)
    if link.listens_on and not has_port and not can_listen(bind_address(spec), link.listens_on):
        what, _ = why_not_free(bind_address(spec), link.listens_on)
        raise PortError(f"the link's port {link.listens_on} {what}", hint=LISTEN_HINT)


def check_founder(spec: NetworkSpec) -> None:
    """Is `check_link` for a founder, before the spec is written, which a command with another port would contradict."""
    try:
        check_link(spec, spec.link)
    except PortError as error:
        raise PortError(error.message, hint=f"repeat the command with another --link-port; or {error.hint}") from None


async def check_restart(network: OpenNetwork) -> None:
    """Checks that a member's running node can restart with the link and the host in its spec.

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
    _check_address(network.spec, network.directory.node(network.own[0]))


def _check_address(spec: NetworkSpec, node: Path) -> None:
    """Checks that no other program has the node's ports at the address of a changed `member.host`. They cannot simply
    be tried, as the node itself has them until it stops."""
    import psutil

    if spec.member is None or spec.member.host is None or not is_linux():  # macOS shows all sockets only to root
        return
    own = [each for each in ExchangeStore(node).read_documents() if each.ordinal == spec.member.ordinal]
    if not own or (before := address_for(own[-1].host)) in (after := bind_address(spec), *_ALL_ADDRESSES):
        return
    ports = [spec.link.listens_on] if spec.link.port else member_ports(spec, node).for_members
    for taken in (each.laddr for each in psutil.net_connections("tcp") if each.status == "LISTEN" and each.laddr):
        if taken.port in ports and taken.ip != before and (after in _ALL_ADDRESSES or taken.ip == after):
            where = "all addresses" if after in _ALL_ADDRESSES else after
            field = "member.link.listen_port or port" if spec.link.port else "`ports`"
            raise PortError(
                f"the node was not restarted: with member.host {spec.member.host} it listens on {where}, and another "
                f"program has port {taken.port} on {taken.ip}",
                hint=f"stop that program, choose a free port with {field}, or keep the former member.host",
            )

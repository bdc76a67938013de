"""The spec's section `member`, for an organisation that runs one node of a shared network, and members' names."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated

from pydantic import AfterValidator, Field

from quorumkit.model.link_spec import LinkSpec
from quorumkit.model.values import Part
from quorumkit.util.addresses import is_literal_address

_NAME = re.compile(r"[a-z]([-a-z0-9]{0,28}[a-z0-9])?")
"""At most 30 characters, so that a name is shorter than any address or key."""
_RESERVED = re.compile(r"node-?\d*|all|none|self")
_HOST = re.compile(r"[0-9A-Za-z]([-0-9A-Za-z_.]{0,251}[0-9A-Za-z])?|[0-9A-Fa-f:.]{2,45}")


def checked_member_name(value: str) -> str:
    """Refuses a name that could be mistaken for a node's number, a key or an address."""
    if not _NAME.fullmatch(value):
        raise ValueError(
            f"{value!r} must be 1 to 30 lower-case letters, digits or '-', begin with a letter, and not end with '-'"
        )
    if _RESERVED.fullmatch(value):
        raise ValueError(f"{value!r} is reserved: commands would read it as a node's number or as a choice of nodes")
    return value


def _node_or_member(value: str) -> str:
    return value if re.fullmatch(r"node[1-9]\d{0,3}", value) else checked_member_name(value)


def checked_host(value: str) -> str:
    """Refuses text that is neither a host name nor an IP address."""
    if not _HOST.fullmatch(value) or ".." in value or (":" in value and not is_literal_address(value)):
        raise ValueError("not a host name or address")
    return value


def _reachable(value: str) -> str:
    if is_literal_address(value) and ipaddress.ip_address(value).is_unspecified:
        raise ValueError(f"other members cannot connect to {value}; give this machine's address or name")
    return value


def _literal(value: str) -> str:
    if not is_literal_address(value):
        raise ValueError(f"{value!r} is not an IP address")
    return value


MemberName = Annotated[str, AfterValidator(checked_member_name)]
NodeOrMember = Annotated[str, Field(pattern=f"^{_NAME.pattern}$"), AfterValidator(_node_or_member)]
Host = Annotated[str, AfterValidator(checked_host)]


class MemberSpec(Part):
    """The one node that this directory runs, in a network whose other nodes belong to other organisations.
    `quorumkit up --member` and `quorumkit join` write this section."""

    name: MemberName | None = None
    """The member's name, which works wherever `node2` does. It cannot change once the other members know it."""
    ordinal: int = Field(default=1, ge=1, le=2000)
    """The number of the member's node. The network assigns it when the member joins."""
    host: Annotated[str, AfterValidator(checked_host), AfterValidator(_reachable)] | None = None
    """The host name or IP address at which the other members reach this node. The node listens for them on this
    address if the machine has it, and otherwise on all addresses."""
    rpc_address: Annotated[str, AfterValidator(_literal)] | None = None
    """The IP address on which JSON-RPC listens; `0.0.0.0` for all. Any other address than loopback needs
    `rpc.api_keys`. Default: loopback."""
    health_address: Annotated[str, AfterValidator(_literal)] | None = None
    """The IP address on which `ports.health` listens, for a load balancer or Prometheus on another machine; `0.0.0.0`
    for all. Everybody who reaches it can read the node's status and metrics. Default: loopback."""
    link: LinkSpec | None = None
    """One port with TLS for all traffic with the other members; see docs/how-to/one-port.md."""

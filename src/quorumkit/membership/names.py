"""The nodes' host names and their addresses."""

from __future__ import annotations

import asyncio
import re
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.model.network import node_name
from quorumkit.util.addresses import Endpoint, is_literal_address
from quorumkit.util.text import UnreadableTextError, read_text

_SEPARATE_THREADS = 4
_NO_SUCH_NAME = {socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)}


@dataclass(frozen=True)
class Names:
    """Hosts and exchange ports of all nodes by ordinal, from a list, or from a prefix and a number."""

    port: int
    """Port for names with a prefix, and for list entries without a port."""
    hosts: tuple[Endpoint, ...] = ()
    prefix: str | None = None
    suffix: str = ""
    first: int = 1
    """Number in the name of the node with ordinal 1; 0 for the pods of a StatefulSet."""

    def endpoint(self, ordinal: int) -> Endpoint | None:
        """Returns a node's endpoint; None if neither list nor prefix give it, as for an observer that joined later."""
        if ordinal <= len(self.hosts):
            return self.hosts[ordinal - 1]
        if self.prefix is not None:
            return Endpoint(f"{self.prefix}{ordinal - 1 + self.first}{self.suffix}", self.port)
        return None

    def ordinal(self, name: str) -> int:
        """Returns the ordinal of the node with this name. The name must be in the list, or be the prefix and a number.
        Any text may follow the number, so that a pod's short host name matches a prefix with a suffix.

        Raises:
            UsageError: the name does not match.
        """
        matches = [n for n, host in enumerate(self.hosts, start=1) if name in (host.host, str(host))]
        if len(matches) == 1:
            return matches[0]
        if self.prefix is not None:
            match = re.fullmatch(re.escape(self.prefix) + r"(\d{1,4})(\..*)?", name)
            if match and (ordinal := int(match[1]) + 1 - self.first) >= 1:
                return ordinal
        expected = (
            f"{self.prefix}{self.first}{self.suffix}, {self.prefix}{self.first + 1}{self.suffix}, …"
            if self.prefix is not None
            else ", ".join(map(str, self.hosts))
        )
        raise UsageError(
            f"{name!r} does not match exactly one node's name ({expected})",
            hint="set --ordinal (QUORUMKIT_ORDINAL), or --node-name (QUORUMKIT_NODE_NAME) to the name that the other "
            "nodes use",
        )

    @property
    def is_empty(self) -> bool:
        return not self.hosts and self.prefix is None

    def check(self, total: int) -> None:
        """Raises:
        UsageError: some of the first `total` nodes have no name.
        """
        if self.prefix is None and len(self.hosts) < total:
            raise UsageError(
                f"the peer list has {len(self.hosts)} nodes, but the network has {total}",
                hint="list all nodes, including this one, in the order of their ordinals; or set --peer-prefix",
            )
        if len(set(self.hosts)) != len(self.hosts):
            raise UsageError("the peer list has a node twice", hint="list each node once, by ordinal")


def parse_peers(text: str, port: int) -> tuple[Endpoint, ...]:
    """Parses a peer list: hosts with or without a port, separated by commas or white space, in order of ordinal.

    Raises:
        UsageError: an entry is not HOST or HOST:PORT.
    """
    return tuple(parse_endpoint(part, default_port=port) for part in re.split(r"[,\s]+", text.strip()) if part)


def parse_endpoint(text: str, *, default_port: int | None = None) -> Endpoint:
    """Parses `HOST:PORT` or `[IPV6]:PORT`, and `HOST` alone if there is a default port.

    Raises:
        UsageError: the text has another form.
    """
    try:
        return Endpoint.parse(text, default_port=default_port)
    except ValueError as error:
        raise UsageError(str(error), hint="for example node2:9546, 10.0.0.2:9546 or [fd00::2]:9546") from None


class Resolver:
    """Resolves names to literal addresses. Results are not cached, so that neither we nor the client use an old
    address."""

    def __init__(self, hosts_file: Path | None = None) -> None:
        """`hosts_file` is searched before DNS. Its format is hosts(5): each line has an address and its names."""
        self._hosts_file = hosts_file
        self._missing: set[str] = set()
        self._separate_threads = ThreadPoolExecutor(_SEPARATE_THREADS, thread_name_prefix="names of later nodes")

    async def addresses(self, host: str, *, separately: bool = False) -> list[str]:
        """Returns all addresses of a name, in the order received; an empty list if the name has none now. Lookups with
        `separately` use a few threads of their own, because a name that gets no answer blocks a thread until the
        system's timeout."""
        self._missing.discard(host)
        if is_literal_address(host):
            return [host]
        if found := self.from_file(host):
            return found
        loop = asyncio.get_running_loop()
        try:
            if separately:
                look_up = partial(socket.getaddrinfo, host, None, type=socket.SOCK_STREAM)
                answers = await loop.run_in_executor(self._separate_threads, look_up)
            else:
                answers = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            return list(dict.fromkeys(str(answer[4][0]) for answer in answers))
        except socket.gaierror as error:
            if error.errno in _NO_SUCH_NAME:
                self._missing.add(host)
        except (OSError, UnicodeError):
            pass
        return []

    def is_missing(self, host: str) -> bool:
        """Whether the last lookup found that the name does not exist. False if no name server could be reached."""
        return host in self._missing

    def from_file(self, host: str) -> list[str]:
        """Returns a name's addresses in the hosts file. Other programs do not read this file."""
        if self._hosts_file is None:
            return []
        try:
            lines = read_text(self._hosts_file).splitlines()
        except (OSError, UnreadableTextError):
            return []
        words = [line.partition("#")[0].split() for line in lines]
        return [line[0] for line in words if host in line[1:] and is_literal_address(line[0])]


def format_nodes(ordinals: Sequence[int]) -> str:
    """Formats ordinals for messages, as `node1, node3`. Lists at most ten nodes."""
    names = [node_name(ordinal) for ordinal in ordinals]
    return ", ".join(names[:10]) + (f" and {len(names) - 10} more" if len(names) > 10 else "")

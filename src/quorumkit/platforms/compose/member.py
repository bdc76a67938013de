"""Runs a member's one node with Docker Compose."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from quorumkit.errors import PortError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.link_spec import LISTEN_HINT, LinkSpec
from quorumkit.model.network import Network, NodeEndpoints
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.compose.platform import ComposePlatform
from quorumkit.platforms.compose.project import Container
from quorumkit.platforms.compose.render import chown_tree, container_user, render_member_compose, write_project
from quorumkit.platforms.founder import prepare_founding_mark
from quorumkit.platforms.identities import ensure_join_secret
from quorumkit.platforms.member_ports import member_ports
from quorumkit.util.files import private_directory
from quorumkit.util.reporting import Progress

_FIRST_OPEN_PORT = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")


def check_link_in_container(link: LinkSpec) -> None:
    """Checks a link's settings for a container that has this machine's network, and the folders of the link's files.

    Raises:
        PortError: only root can listen on the port.
        UsageError: a folder would hide one of the image.
    """
    first = int(_FIRST_OPEN_PORT.read_bytes()) if _FIRST_OPEN_PORT.exists() else 1024
    if link.listens_on and link.listens_on < first:
        raise PortError(
            f"only root can listen on port {link.listens_on}, and the container has no root", hint=LISTEN_HINT
        )
    for folder in link.folders:
        if len(folder.parents) < 2 or not folder.is_dir():
            raise UsageError(
                f"member.link: the container cannot get {folder}",
                hint="put the link's files into a folder of their own, such as /etc/quorumkit",
            )


class MemberComposePlatform(ComposePlatform):
    """The node creates its own keys and writes its own files, but in a mapped directory and not on a volume: the member
    has only this node, so its commands and backups may read them. See `Platform`."""

    def __init__(self, directory: NetworkDirectory, spec: NetworkSpec, *, binary: Path | None = None) -> None:
        super().__init__(directory, spec, binary=binary)
        self._exchanged = False
        self.terms = replace(self.terms, node_path=None)  # a missing record is normal before the first start
        self._node = directory.node(self._names[0])

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        return [member_ports(self._spec, self._node).endpoints]

    def needs_first_format(self) -> bool:
        return False

    def _write(self, network: Network | None, images: Mapping[str, str]) -> None:
        name, secret = self._names[0], ensure_join_secret(self._directory.path)
        check_link_in_container(self._spec.link)
        uid, gid = container_user(secret)
        private_directory(self._directory.nodes)
        private_directory(self._node)
        mark = prepare_founding_mark(self._directory, self._spec)
        if os.geteuid() == 0:
            os.chown(secret, uid, gid)
            chown_tree(self._node, uid, gid)
            if mark:
                chown_tree(mark.parent, uid, gid)
        ports, image = member_ports(self._spec, self._node).arguments, images.get(name, self._image)
        user, selinux = self._container_engine.user_for((uid, gid)), self._container_engine.needs_labels
        files = render_member_compose(
            self._spec, name, ports, image=image, user=user, secret=secret.name, selinux=selinux
        )
        write_project(self._directory.path, files, (uid, gid))

    def _write_build(self, names: Sequence[str], build: ClientBuild, images: Mapping[str, str]) -> None:
        self._write(None, images)

    async def _prepare_network(self, before: Mapping[str, Container], progress: Progress) -> None:
        """Does nothing, as the container has no network of its own."""

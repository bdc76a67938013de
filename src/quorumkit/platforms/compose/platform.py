"""Platform that runs nodes with Docker Compose."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path

from quorumkit.engines.base import engine_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import NodeError, NotRunningError, PortError, RpcError, RuntimeUnavailableError
from quorumkit.model.api_keys import new_secret
from quorumkit.model.consensus import consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network, NodeEndpoints, node_name, node_names
from quorumkit.model.network_id import ensure_network_id, read_network_id
from quorumkit.model.node_record import ClientBuild, record_build
from quorumkit.model.rpc_access import OPERATOR_KEY_VARIABLE
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.node.control import SOCKET_NAME
from quorumkit.node.sealing import SERVICE_FAILS, TOKEN_EXPIRES, WAITING
from quorumkit.platforms.base import CONTAINERS_POLL, Command, PlatformTerms, Route, Storage, Unit
from quorumkit.platforms.compose.project import Container, Project, ProjectSubnet, is_running, project_lock, unit_of
from quorumkit.platforms.compose.render import (
    OPERATOR_KEY_FILE,
    chown_tree,
    container_user,
    needs_operator_key,
    render_compose,
    render_exchanged_compose,
    services_of,
    write_project,
)
from quorumkit.platforms.compose.volumes import (
    Volumes,
    find_volumes,
    former_volumes,
    make_volume,
    rendered_unlabelled,
    volume_command,
)
from quorumkit.platforms.container_engine import NO_LIMITS, ContainerEngine, ask_engine, expected_engine
from quorumkit.platforms.copies import check_no_copy_uses
from quorumkit.platforms.identities import ensure_join_secret, has_node_records
from quorumkit.platforms.image import build_image, find_image, image_tag, is_of_first_release
from quorumkit.platforms.image_target import image_machine, install_clients
from quorumkit.platforms.nodes import call_program
from quorumkit.platforms.ports import choose_each, container_endpoints, held_ports, lost_records
from quorumkit.platforms.reservations import open_reservations
from quorumkit.platforms.storage import Inventory, find_lost_storage, restored_nodes
from quorumkit.platforms.subnets import address, manager_address
from quorumkit.util.addresses import HttpUrl
from quorumkit.util.commands import compose_command, docker, ensure_image, inspect_image
from quorumkit.util.files import SECRET_MODE, write_atomic
from quorumkit.util.reporting import Progress

_STARTED = re.compile(r"Container (\S+) +(?:Started|Running)|(?:Creating|Recreating|Starting) (\S+) +\.\.\. .*done")
"""Line in which Compose (either version) reports that a container runs."""


class ComposePlatform:
    """Runs nodes as containers of one Docker Compose project. See `Platform`.

    The node directories are mapped into the containers. If the nodes create their own keys, they share no files: each
    has a volume, and they agree over HTTP, by host name.
    """

    def __init__(self, directory: NetworkDirectory, spec: NetworkSpec, *, binary: Path | None = None) -> None:
        """`binary` replaces the spec's client in the image."""
        self._directory = directory
        self._spec = spec
        self._exchanged = spec.identities == "exchanged"
        self._names = node_names(spec)
        self._engine = engine_of(spec)
        self._binary = binary or directory.engine_override(spec)
        self._image = spec.compose.image or image_tag(self._engine.kind, spec.engine.version, spec.engine.cometbft)
        self._project = Project(directory, spec)
        self._subnet = ProjectSubnet(self._project, spec)
        self._inventory: Inventory | None = None
        """Result of `check`, if it was called."""
        node_path = None if self._exchanged else "/node"
        self.terms = PlatformTerms("container", "`quorumkit logs NODE`", CONTAINERS_POLL, node_path)

    @cached_property
    def _container_engine(self) -> ContainerEngine:
        return expected_engine()

    # Prepare.

    def install(self, progress: Progress | None) -> ClientBuild:
        if progress:
            self._install(progress)
        image = find_image(self._image)
        if image is None:
            raise NotRunningError(f"{self._image}: not built yet", hint="`quorumkit up` builds it")
        return ClientBuild(image.engine_version or self._spec.engine.version, image=self._image, digest=image.id)

    def _install(self, progress: Progress) -> None:
        compose_command()
        self._container_engine = ask_engine()
        self._container_engine.check(self._spec)
        manager = self._spec.transaction_manager
        if image := manager_of(manager.kind).image(manager) if manager else None:
            ensure_image(
                image,
                progress,
                called=f"the image {image}",
                missing=f"the image {image} is missing",
                hint="load it with `docker load`, or set transaction_manager.image to another image",
            )
        if not self._spec.compose.image:
            machine = image_machine(self._container_engine)
            binary = install_clients(self._spec, machine, self._binary, progress)
            build_image(self._image, self._engine, binary, progress, machine=machine)
        elif find_image(self._image) is None:
            raise RuntimeUnavailableError(
                f"compose.image: {self._image} is missing",
                hint=f"docker pull {self._image}, or remove compose.image to have an image built",
            )

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        """Nodes with their own volumes have host names, as a container may have another address after a restart."""
        spec, total = self._spec, self._spec.nodes.total
        if self._exchanged:
            held = self._project.published_ports(self._names)
            with open_reservations(self._directory.path) as reservations:
                running = frozenset(held if held and self._project.containers_if_any() else ())
                rpc = choose_each(reservations, "rpc", spec.ports.rpc, total, held=held, running=running)
            return [
                container_endpoints(spec, name, rpc_url=spec.rpc_url(ordinal, port), rpc_names=("localhost", name))
                for ordinal, (name, port) in enumerate(zip(self._names, rpc, strict=True), start=1)
            ]
        subnet = self._subnet.choose()
        held = held_ports(present, lambda node: HttpUrl.parse(node.rpc_url).endpoint.port)
        with open_reservations(self._directory.path) as reservations:
            running = self._published(held) if held else frozenset[int]()
            rpc = choose_each(
                reservations,
                "rpc",
                spec.ports.rpc,
                total,
                held=held,
                running=running,
                # With a new `ports.rpc` the containers are recreated, so the ports can change.
                fixed=bool(running) and spec.ports.rpc is None,
                gone=spec.nodes.removed,
                lost=lost_records(present),
            )
            reservations.mine.subnet = subnet
        if present and (first := present[0]):
            self._check_address(spec, first.p2p.host, address(subnet, 1, spec.containers))
        return [
            container_endpoints(
                spec,
                address(subnet, ordinal, spec.containers),
                tm_host=manager_address(subnet, ordinal) if spec.manager_apart else None,
                rpc_url=spec.rpc_url(ordinal, rpc[ordinal - 1]),
                rpc_names=("localhost", node_name(ordinal)),
            )
            for ordinal in range(1, total + 1)
        ]

    def _check_address(self, spec: NetworkSpec, host: str, chosen: str) -> None:
        """Checks that a node keeps its address, if the other nodes cannot learn a new one.

        Raises:
            PortError: the node's address would change.
        """
        started = self._engine.has_chain(self._directory.node(node_name(1)))
        if chosen != host and started and consensus_of(spec.consensus.kind).has_fixed_addresses:
            raise PortError(
                f"compose.subnet: with {spec.consensus.kind} nodes cannot change their address, and node1 would change "
                f"from {host} to {chosen}",
                hint=f"free the subnet that contains {host}, and set compose.subnet in {SPEC_NAME} to it",
            )

    def _published(self, held: Sequence[int]) -> frozenset[int]:
        """Returns those of the nodes' ports that this project's own containers use now."""
        containers = self._project.containers_if_any()
        names = {node_name(ordinal): port for ordinal, port in enumerate(held, start=1)}
        return frozenset(port for name, port in names.items() if is_running(containers.get(name)))

    def needs_first_format(self) -> bool:
        """Containers keep their image when they restart, also with `docker restart`."""
        if self._exchanged:
            return False  # each node writes its own record
        containers = self._project.containers_if_any().values()
        return any(
            map(is_of_first_release, [self._labels_of_spec_image(), *(each["Config"]["Labels"] for each in containers)])
        )

    def _labels_of_spec_image(self) -> Mapping[str, str] | None:
        """Returns the labels of the spec's image; None if the spec has no image, or the image is missing."""
        with contextlib.suppress(RuntimeUnavailableError):
            found = inspect_image(self._spec.compose.image) if self._spec.compose.image else None
            return found["Config"].get("Labels") if found else None
        return None

    def write_files(self, network: Network | None) -> None:
        """Writes the Compose project, and makes the nodes' files or the join secret readable for the containers'
        user."""
        self._write(network, {})

    def _write(self, network: Network | None, images: Mapping[str, str]) -> None:
        """`images` are the images of nodes that do not run the spec's image, by node."""
        owned = self._directory.nodes if network else ensure_join_secret(self._directory.path)
        uid, gid = container_user(owned)
        user, selinux = self._container_engine.user_for((uid, gid)), self._container_engine.needs_labels
        if network:
            if os.geteuid() == 0 and self._directory.nodes.stat().st_uid == 0:
                for node in network.nodes:
                    chown_tree(self._directory.node(node.name), uid, gid)
            files = render_compose(
                network, image=self._image, user=user, subnet=self._subnet.choose(), images=images, selinux=selinux
            )
        else:
            if os.geteuid() == 0:
                os.chown(owned, uid, gid)
            found = self._inventory
            files = render_exchanged_compose(
                self._spec,
                self._names,
                self.endpoints([]),
                image=self._image,
                user=user,
                secret=owned.name,
                network_id=ensure_network_id(self._directory.path),
                unlabelled=found.unlabelled if found else rendered_unlabelled(self._directory.compose),
                images=images,
                agreed=self._agreed(is_running=found is not None and found.running),
                selinux=selinux,
            )
        if needs_operator_key(self._spec) and not (path := self._directory.path / OPERATOR_KEY_FILE).exists():
            write_atomic(path, f"{OPERATOR_KEY_VARIABLE}={new_secret()[0]}\n".encode(), mode=SECRET_MODE)
        write_project(self._directory.path, files, (uid, gid))

    def _agreed(self, *, is_running: bool) -> int | None:
        """Returns the number of nodes that agreed on the genesis; None if there are no nodes yet. Reads it from
        restored nodes, or else from the existing project. Nodes may run without a record here, if the user started them
        with `docker compose`."""
        from quorumkit.membership.store import ExchangeStore  # `status` starts faster without it

        for name in restored_nodes(self._directory):
            return ExchangeStore(self._directory.node(name)).locked_nodes()
        return self._project.agreed_nodes() if is_running or has_node_records(self._directory) else None

    # Look.

    async def check(self) -> Inventory:
        containers = await asyncio.to_thread(self._project.containers)
        if self._exchanged:
            volumes = await asyncio.to_thread(self._find_volumes, containers)
            lost = find_lost_storage(
                self._directory, self._names, volumes.by_node, what="volumes", unknown=volumes.unknown
            )
            self._inventory = Inventory(lost, running=bool(containers), unlabelled=frozenset(volumes.unlabelled))
            return self._inventory
        return Inventory(running=bool(containers))

    def _find_volumes(self, containers: Mapping[str, Container]) -> Volumes:
        """Returns the volumes that belong to the network. `containers` are its containers, by service."""
        network_id = read_network_id(self._directory.path)
        return find_volumes(self._directory, self._project.name, network_id, self._names, containers, image=self._image)

    async def units(self) -> dict[str, Unit]:
        containers = await asyncio.to_thread(self._project.containers)
        nodes = [name for name in containers if re.fullmatch(r"node\d+", name)]
        units = {name: await asyncio.to_thread(unit_of, containers[name]) for name in nodes}
        if self._exchanged:  # the nodes know only the URL that other containers use
            ports = dict(zip(self._names, self._project.published_ports(self._names), strict=False))
            return {
                name: replace(unit, rpc_url=self._spec.rpc_url(int(name.removeprefix("node")), ports[name]))
                for name, unit in units.items()
                if name in ports
            }
        return units

    # Run.

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        if names is not None:
            await self.check()
            await self._project.up(services=services_of(self._spec, names), renew=await self._needing_credentials())
            return False
        async with project_lock(self._spec.name):
            return await self._start(progress)

    async def _start(self, progress: Progress) -> bool:
        before = await asyncio.to_thread(self._project.containers)
        if not self._exchanged:
            await self._prepare_network(before, progress)
        started: set[str] = set()
        total = self._spec.containers
        progress("starting containers", 0, total)

        def on_line(line: str) -> None:
            if match := _STARTED.search(line):
                started.add(match[1] or match[2])
                progress("starting containers", len(started), total)

        try:
            renew = await self._needing_credentials()
            # Compose would recreate all containers at once for a new image. `upgrade` does so one at a time.
            keep = ["--no-recreate"] if len(before) > 1 and await self.with_other_image() else []
            await self._project.up("--remove-orphans", *keep, renew=renew, on_line=on_line)
            if keep and renew:
                await self._project.up("--no-deps", services=renew, renew=renew)
        except asyncio.CancelledError:  # Ctrl-C
            if not before:
                progress("interrupted: stopping what was started")
                await self.stop(None, progress)
            raise
        return not before

    def ignored_limits(self) -> list[str]:
        """Returns a message if the user has chosen limits that the container engine ignores."""
        chosen = self._spec.compose.model_dump(include={"memory", "pids"}, exclude_defaults=True)
        return [": ".join(NO_LIMITS)] if chosen and not self._container_engine.enforces_limits else []

    async def with_other_image(self) -> list[str]:
        """Returns the working nodes that keep another image than the spec's. A single node does not keep it."""
        units = await self.units()
        running = {name: unit.build.digest for name, unit in units.items() if unit.build and unit.state == "starting"}
        image = await asyncio.to_thread(find_image, self._image) if len(running) > 1 else None
        return [name for name, digest in running.items() if image and digest != image.id]

    async def _needing_credentials(self, *, also_running: bool = False) -> list[str]:
        """Returns the nodes that wait for their key service, if this command has other credentials for them. With
        `also_running`, includes those that report a problem with the service."""

        async def needs(name: str) -> bool:
            with contextlib.suppress(NotRunningError, RpcError):
                (status,) = await call_program(self, name, "node_status")
                codes = {problem["code"] for problem in status.get("problems") or ()} if also_running else set()
                return (status.get("error") or "").startswith(WAITING) or bool(codes & {SERVICE_FAILS, TOKEN_EXPIRES})
            return False

        names = [*await asyncio.to_thread(self._project.changed_credentials)]
        return [name for name, found in zip(names, await asyncio.gather(*map(needs, names)), strict=True) if found]

    async def _prepare_network(self, before: Mapping[str, Container], progress: Progress) -> None:
        """Checks the subnet of a new network. Updates the peer lists of running nodes before new nodes dial in, and so
        that removed nodes are rejected."""
        if not before:
            await asyncio.to_thread(self._subnet.check)
        elif not before.keys() >= {*self._names} or any(
            node.is_dir() for node in self._directory.removed.glob("node*")
        ):
            progress("updating the running nodes' peer lists")
            reloading = (call_program(self, name, "node_reload", [name]) for name in self._names if name in before)
            await asyncio.gather(*reloading, return_exceptions=True)  # a stopped node reads its files when it starts

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        if names is not None:
            await self._project.check_up()
            await self._project.run("stop", *services_of(self._spec, names))
            return True
        containers = await asyncio.to_thread(self._project.containers)
        progress("stopping containers")
        if containers or self._project.is_written():
            await self._project.run("down", "--remove-orphans")
        if delete_storage and self._exchanged:
            progress("removing volumes")
            await asyncio.to_thread(self._delete_volumes, containers)
        return bool(containers)

    def _delete_volumes(self, containers: Mapping[str, Container]) -> None:
        """Deletes the network's own volumes, and with them the keys and the chain. Includes the volumes of nodes that
        were removed from the spec. `containers` are the network's containers before it was stopped."""
        volumes, network_id = self._find_volumes(containers), read_network_id(self._directory.path)
        former = former_volumes(self._spec.name, network_id) if network_id else []
        if names := [*dict.fromkeys([*volumes.by_node.values(), *former])]:
            check_no_copy_uses(self._directory, "volumes", names)
            docker("volume", "rm", *names)

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        if build is None:
            await self._project.check_up()
            needing = await self._needing_credentials(also_running=True)
            if renew := [name for name in names if name in needing]:
                await self._project.up("--no-deps", services=renew, renew=renew)
            if others := [name for name in services_of(self._spec, names) if name not in renew]:
                await self._project.run("restart", *others)
            return
        requested, units = await asyncio.to_thread(self.install, None), await self.units()
        # Nodes that are not upgraded yet keep their image.
        digests = {name: unit.build.digest for name, unit in units.items() if unit.build}
        # An upgrade changes only the client. A restart with the same image applies this command's credentials.
        renew = [name for name in names if digests.get(name) == build.digest]
        digests |= dict.fromkeys(names, build.digest)
        images = {name: digest for name, digest in digests.items() if digest != requested.digest}
        await asyncio.to_thread(self._write_build, names, build, images)
        await self._project.up("--no-deps", "--force-recreate", services=names, renew=renew)

    def _write_build(self, names: Sequence[str], build: ClientBuild, images: Mapping[str, str]) -> None:
        if self._exchanged:
            return self._write(None, images)
        for name in names:
            # `build.image` is the node image; the record has the image from which the client binary was copied.
            record_build(self._directory.node(name), replace(build, image=self._spec.engine.image))
        return self._write(self._directory.load_available(), images)

    # Reach.

    def command(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool = False
    ) -> Command:
        options = [] if terminal else ["-T"]
        options += [word for key, value in environment.items() for word in ("--env", f"{key}={value}")]
        return self._command("exec", *options, name, *arguments)

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        services = services_of(self._spec, names)
        prefix = ["--no-log-prefix"] if len(services) == 1 else []
        return self._command("logs", *prefix, "--tail", str(lines), *(["--follow"] if follow else []), *services)

    def _command(self, *arguments: str) -> Command:
        return Command([*self._project.command(), *arguments], self._directory.path.absolute())

    def route(self, name: str) -> Route:
        if self._exchanged:
            return Route()
        return Route(control_socket=self._directory.node(name).absolute() / ".state" / SOCKET_NAME)

    @contextlib.asynccontextmanager
    async def storage(self, names: Sequence[str], *, create: bool = False) -> AsyncGenerator[dict[str, Storage]]:
        """Opens mapped directories without following links: a container may have written them, and the link's target
        would be read with our rights."""
        yield await asyncio.to_thread(self._storage, names, create=create)

    def _storage(self, names: Sequence[str], *, create: bool) -> dict[str, Storage]:
        if not self._exchanged:
            return {name: Storage(self._directory.node(name)) for name in names}
        if create:
            user = self._container_engine.user_for(container_user(ensure_join_secret(self._directory.path)))
            network_id = ensure_network_id(self._directory.path)
            volumes = {name: make_volume(self._project.name, name, network_id) for name in names}
        else:
            user, volumes = None, self._find_volumes(self._project.containers()).by_node
        if missing := [name for name in names if name not in volumes]:
            raise NodeError(f"{missing[0]} has no volume", hint="start the network: quorumkit up")
        return {
            name: Storage(
                run=partial(volume_command, volumes[name], self._image, user=user), name=f"the volume {volumes[name]}"
            )
            for name in names
        }

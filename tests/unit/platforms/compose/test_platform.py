"""The Compose platform, with a fake container engine."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
from collections.abc import Callable, Sequence
from datetime import datetime
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from quorumkit.errors import NodeError, NotRunningError, PortError, RpcError, RuntimeUnavailableError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network_id import DOCKER_LABEL, read_network_id
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.operations.bootstrap import start_exchange
from quorumkit.operations.lifecycle.create import generate, write_before_start, write_network
from quorumkit.platforms import nodes
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.compose import platform as platform_module
from quorumkit.platforms.compose import project as compose_project
from quorumkit.platforms.compose import volumes
from quorumkit.platforms.image import Image
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.samples import fixed_addresses, identity_number, spec_of

pytestmark = pytest.mark.virtual_time

NODES = 3


class Engine:
    """Fakes Docker and Compose."""

    def __init__(self, directory: NetworkDirectory) -> None:
        self.directory = directory
        self.commands: list[tuple[str, ...]] = []
        self.containers: dict[str, dict[str, Any]] = {}
        self.volumes: dict[str, dict[str, str]] = {}
        self.created = "2026-12-01T12:00:00Z"
        """The creation time of volumes."""
        self.log = ""
        self.agreed = True
        self.first = 0
        """The nodes have the identities from number `first` + 1 on."""
        self.keys: dict[str, str] = {}
        """The keys on the volumes, by node."""
        self.on_up: Callable[[], None] = lambda: None
        self.images = {"quorumkit/node:mine": "sha256:new"}
        """Image ids by name."""

    def docker(self, *words: str, **options: Any) -> str:
        self.commands.append(words)
        match words:
            case ["ps", *_]:
                return "\n".join(self.containers)
            case ["inspect", *services]:
                return json.dumps([self.containers[service] for service in services])
            case ["volume", "ls", "--quiet"]:
                return "\n".join(self.volumes)
            case ["volume", "ls", *_, label]:
                key, _, value = label.removeprefix("label=").partition("=")
                return "\n".join(volume for volume, labels in self.volumes.items() if labels.get(key) == value)
            case ["volume", "inspect", *names]:
                return json.dumps(
                    [{"Name": name, "Labels": self.volumes[name], "CreatedAt": self.created} for name in names]
                )
            case ["volume", "rm", *names]:
                for name in names:
                    del self.volumes[name]
            case ["run", *_]:
                return json.dumps(self.keys)
            case ["network", *_]:
                return ""
            case _:
                raise AssertionError(words)
        return ""

    def find_image(self, name: str) -> Image | None:
        return Image(name, self.images[name], "", "", 1) if name in self.images else None

    def run(self, command: Sequence[str], **_: Any) -> str:
        """Fakes `docker logs`, and the status query that one container sends to all."""
        if "logs" in command:
            return self.log
        return "\n".join(json.dumps([self._status(number).to_json()]) for number in range(1, NODES + 1))

    async def compose(
        self, project: compose_project.Project, *words: str, on_line: Callable[[str], None] = print
    ) -> None:
        self.commands.append(words)
        if words[0] == "up":
            self.on_up()
            content = project.read()
            for settings in content.get("volumes", {}).values():
                if settings:
                    self.volumes.setdefault(settings["name"], dict(settings["labels"]))
            for service, settings in content["services"].items():
                if service in words or "--no-deps" not in words:
                    self.put(service, image=settings["image"])
                on_line(f" Container {service}  Started")
        elif words[0] == "down":
            self.containers.clear()

    def put(self, service: str, *, image: str = "", **state: Any) -> None:
        self.containers[service] = {
            "Id": service,
            "Image": self.images.get(image, image),
            "Config": {
                "Image": image,
                "Labels": {
                    "com.docker.compose.project.working_dir": str(self.directory.path),
                    "com.docker.compose.service": service,
                },
            },
            "State": {"Status": "running", "Running": True} | state,
            "RestartCount": 0,
        }

    def did(self, *words: str) -> bool:
        return any(command[: len(words)] == words for command in self.commands)

    def _status(self, number: int) -> NodeStatus:
        status = NodeStatus(f"node{number}", number, "validator", state="exchanging", error="waits for node2")
        if self.agreed:
            identity = identity_number(self.first + number)
            status.state, status.error, status.account = "running", None, identity.account
            status.enode = f"enode://{identity.enode_key}@node{number}:30303?discport=0"
        return status


@pytest.fixture
def directory(tmp_path: Path) -> NetworkDirectory:
    return NetworkDirectory(tmp_path / "bank")


@pytest.fixture
def engine(directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Engine:
    made = Engine(directory)
    for module in (compose_project, platform_module, volumes):
        monkeypatch.setattr(module, "docker", made.docker)
    monkeypatch.setattr(compose_project, "run", made.run)
    monkeypatch.setattr(platform_module, "find_image", made.find_image)

    async def output_of(command: Sequence[str], **_: Any) -> str:
        return made.run(command)

    monkeypatch.setattr(nodes, "output_of", output_of)
    monkeypatch.setattr(compose_project, "compose_command", lambda: ("docker", "compose"))

    async def compose(project: compose_project.Project, *words: str, **options: Any) -> None:
        await made.compose(project, *words, **options)

    monkeypatch.setattr(compose_project.Project, "run", compose)
    monkeypatch.setattr(platform_module, "CONTAINERS_POLL", 0.001)
    monkeypatch.setattr(nodes, "RECONNECT", 0.001)
    return made


APART = spec_of(NODES, runtime="compose", identities="exchanged")
MAPPED = spec_of(NODES, runtime="compose")
ACCOUNTS = [identity_number(number).account for number in (1, 2, 3)]


def form(directory: NetworkDirectory, spec: NetworkSpec = APART) -> list[str]:
    network = OpenNetwork(directory, spec)
    asyncio.run(start_exchange(network, silent, 10))
    return [node.identity.account for node in network.plan.nodes]


def test_agreed_containers_are_recorded_with_their_host_ports(directory: NetworkDirectory, engine: Engine) -> None:
    assert form(directory) == ACCOUNTS
    network_id = read_network_id(directory.path)
    assert {*engine.volumes} == {f"bank_node{number}_{network_id}" for number in (1, 2, 3)}
    network = OpenNetwork(directory, APART)
    statuses = asyncio.run(network.status())
    assert [status.rpc_url for status in statuses] == [node.endpoints.rpc_url for node in network.plan.nodes]
    assert {status.rpc_url.rpartition(":")[0] for status in statuses} == {"http://127.0.0.1"}
    assert (directory.path / "join-secret").stat().st_mode & 0o777 == 0o600
    urls = [node.endpoints.rpc_url for node in network.plan.nodes]
    assert form(directory) == ACCOUNTS and [node.endpoints.rpc_url for node in directory.load().nodes] == urls


def test_late_container_is_given_the_number_of_founders(directory: NetworkDirectory, engine: Engine) -> None:
    form(directory)
    before = YAML(typ="safe").load(directory.compose)["services"]
    for observers in (1, 2, 0, 1):
        grown = spec_of(NODES, observers, runtime="compose", identities="exchanged")
        open_platform(directory, grown).write_files(None)
        services = YAML(typ="safe").load(directory.compose)["services"]
        assert {name: services[name] for name in before} == before, "running containers are not recreated"
        reported = {name: service["environment"].get("QUORUMKIT_AGREED_NODES") for name, service in services.items()}
        assert [*reported.values()] == [None] * NODES + [str(NODES)] * observers


async def test_manually_started_containers_count_as_founders(directory: NetworkDirectory, engine: Engine) -> None:
    write_before_start(OpenNetwork(directory, APART), silent)
    engine.put("node1")
    platform = open_platform(directory, spec_of(NODES, 1, runtime="compose", identities="exchanged"))
    await platform.check()
    platform.write_files(None)
    services = YAML(typ="safe").load(directory.compose)["services"]
    assert services["node4"]["environment"]["QUORUMKIT_AGREED_NODES"] == str(NODES)


def test_destroy_removes_only_its_own_volumes(directory: NetworkDirectory, engine: Engine) -> None:
    form(directory)
    network_id = str(read_network_id(directory.path))
    others = {
        "bank_node1_" + "b" * 16: {DOCKER_LABEL: "b" * 16},
        "bank_node1": {},
        "mine": {DOCKER_LABEL: network_id},
        f"bank_node1_{network_id}_copy": {DOCKER_LABEL: network_id},
    }
    engine.volumes |= others | {f"bank_node7_{network_id}": {DOCKER_LABEL: network_id}}  # a former observer
    engine.keys = {"node1": "f" * 128}
    platform = open_platform(directory, APART)
    assert asyncio.run(platform.stop(None, silent, delete_storage=True)) is True
    assert engine.volumes == others


def test_lost_volume_is_reported_and_nothing_starts_if_all_are_lost(
    directory: NetworkDirectory, engine: Engine
) -> None:
    form(directory)
    network_id = read_network_id(directory.path)
    del engine.volumes[f"bank_node2_{network_id}"]
    with pytest.raises(NodeError, match="node2: lost its disk"):
        form(directory)
    engine.volumes.clear()
    engine.commands.clear()
    for attempt in (
        lambda: form(directory),
        lambda: asyncio.run(open_platform(directory, APART).start(["node1"], silent)),
    ):
        with pytest.raises(NodeError, match="volumes are gone"):
            attempt()
    assert not engine.did("up")


PLAIN = {f"bank_node{number}": dict[str, str]() for number in (1, 2, 3)}
"""Volumes that `docker compose up` made from a project that Quorumkit 0.1.0 wrote."""


def written_by_first_release(directory: NetworkDirectory, at: str) -> None:
    """Writes the volume settings that `init --no-shared-data` of Quorumkit 0.1.0 left at that time."""
    directory.path.mkdir()
    directory.spec.write_bytes(spec_to_yaml(APART))
    services = {f"node{n}": {"ports": [f"127.0.0.1:{8544 + n}:8545"], "volumes": [f"node{n}:/node"]} for n in (1, 2, 3)}
    directory.compose.write_text(json.dumps({"services": services, "volumes": {name: {} for name in services}}))
    secret = directory.path / "join-secret"
    secret.write_text("secret")
    os.utime(secret, (datetime.fromisoformat(at).timestamp(),) * 2)


def test_volumes_that_compose_made_by_itself_are_used(directory: NetworkDirectory, engine: Engine) -> None:
    written_by_first_release(directory, "2026-12-01T11:59:00Z")
    engine.volumes |= PLAIN
    write_before_start(OpenNetwork(directory, APART), silent)
    assert form(directory) == ACCOUNTS
    assert engine.volumes == PLAIN, "no new ones, on which a new chain would begin"


def test_possibly_foreign_volumes_are_not_used(directory: NetworkDirectory, engine: Engine) -> None:
    written_by_first_release(directory, "2026-12-01T12:01:00Z")
    engine.volumes |= PLAIN
    with pytest.raises(RuntimeUnavailableError, match="bank_node1 is older than this directory"):
        form(directory)
    assert not engine.did("up")


def test_foreign_nodes_on_the_volumes_are_stopped(directory: NetworkDirectory, engine: Engine) -> None:
    form(directory)
    asyncio.run(open_platform(directory, APART).stop(None, silent))
    engine.first = 10
    with pytest.raises(NodeError, match="belong to another network"):
        form(directory)
    assert engine.containers == {}


def test_projects_with_the_same_name_do_not_interfere(directory: NetworkDirectory, engine: Engine) -> None:
    form(directory)
    engine.directory = NetworkDirectory(directory.path.parent / "other")
    engine.put("node1")
    engine.commands.clear()
    network = OpenNetwork(directory, APART)
    for attempt in (
        lambda: asyncio.run(network.platform.stop(None, silent)),
        lambda: asyncio.run(network.look()),
        lambda: asyncio.run(network.platform.start(["node1"], silent)),
        lambda: network.logs(["node1"], follow=False, lines=1),
        lambda: network.execute(network.plan.node(1), ["id"]),
        lambda: form(directory),
    ):
        with pytest.raises(RuntimeUnavailableError, match="another Compose project is named bank"):
            attempt()
    assert not engine.did("up") and not engine.did("down")


def test_container_state_is_the_fallback_for_node_status(directory: NetworkDirectory, engine: Engine) -> None:
    form(directory)
    network = OpenNetwork(directory, APART)
    engine.log = "starting\nerror: no space left on the disk\n"
    engine.put("node1", Status="exited", Running=False, ExitCode=1)
    engine.put("node2", Status="exited", Running=False, ExitCode=0)
    engine.put("node3", Status="restarting", Running=False)
    engine.containers["node3"]["RestartCount"] = 1
    statuses = asyncio.run(network.look())
    assert [(status.state, status.error) for status in statuses] == [
        ("failed", "no space left on the disk"),
        ("stopped", None),
        ("restarting", "no space left on the disk"),
    ]
    engine.containers["node3"]["RestartCount"] = 100
    assert asyncio.run(network.look())[2].state == "failed"
    engine.log = ""
    assert asyncio.run(network.look())[2].error == "its container exited 100 times without an error message"
    engine.put("node2", Status="created", Running=False, Error="port taken", ExitCode=0)
    assert asyncio.run(network.look())[1].error == "port taken"


@pytest.fixture
def mapped(directory: NetworkDirectory, engine: Engine, monkeypatch: pytest.MonkeyPatch) -> NetworkDirectory:
    """A network with files on the host, whose node programs do not answer."""
    open_platform(directory, MAPPED).write_files(generate(directory, MAPPED, fixed_addresses, silent))

    async def connect(path: Path, *, where: str = "") -> None:
        raise RpcError(f"{where}: cannot be reached")

    monkeypatch.setattr(IpcRpc, "connect", connect)
    return directory


async def test_mapped_containers_are_started_and_watched_by_their_state(
    mapped: NetworkDirectory, engine: Engine
) -> None:
    network = OpenNetwork(mapped, MAPPED)
    platform = network.platform
    with pytest.raises(NotRunningError):
        await platform.stop(["node1"], silent)
    messages: list[str] = []

    def progress(text: str, done: int | None = None, total: int | None = None) -> None:
        messages.append(f"{text} {done}")

    assert await platform.start(None, progress) is True
    assert messages[-1] == "starting containers 3"
    assert await platform.start(None, silent) is False

    """The initial states, and then the states until a node has failed."""
    seen: list[str] = []
    async with asyncio.timeout(10), contextlib.aclosing(network.watch()) as changes:
        async for statuses in changes:
            seen.append(" ".join(status.state for status in statuses))
            if "failed" in seen[-1]:
                break
            engine.log = "error: /node is full\n"
            engine.put("node2", Status="exited", Running=False, ExitCode=1)
    assert seen[0] == "starting starting starting" and seen[-1] == "starting failed starting"
    status = (await network.look())[1]
    assert status.error == f"{mapped.node('node2')} is full", "the message has the host path"


async def test_interrupt_stops_only_the_containers_it_started(mapped: NetworkDirectory, engine: Engine) -> None:
    platform = open_platform(mapped, MAPPED)

    def interrupt() -> None:
        engine.put("node1")
        raise asyncio.CancelledError

    engine.on_up = interrupt
    with pytest.raises(asyncio.CancelledError):
        await platform.start(None, silent)
    assert engine.containers == {}
    engine.put("node1")
    with pytest.raises(asyncio.CancelledError):
        await platform.start(None, silent)
    assert [*engine.containers] == ["node1"]


def test_commands_run_compose_on_this_project(mapped: NetworkDirectory, engine: Engine) -> None:
    network = OpenNetwork(mapped, MAPPED)
    project = ["docker", "compose", "--project-name", "bank", "--file", "compose.yaml"]
    command = network.logs(["node2"], follow=True, lines=5)
    assert command.arguments == [*project, "logs", "--no-log-prefix", "--tail", "5", "--follow", "node2"]
    words = network.console(network.plan.node(2), execute="1").arguments
    assert words[:7] == [*project, "exec"] and words[-5:] == ["node2", "quorumkit", "console", "--exec", "1"]
    assert f"QUORUMKIT_ENODE={network.plan.node(2).enode}" in words


@pytest.mark.parametrize("spec", [MAPPED, APART])
def test_one_container_can_get_another_image(
    directory: NetworkDirectory, engine: Engine, monkeypatch: pytest.MonkeyPatch, spec: NetworkSpec
) -> None:
    """Once all have the image, the project names it for all, so that the next `up` recreates no container."""
    tag = "quorumkit/node:mine"
    spec = spec.model_copy(update={"compose": spec.compose.model_copy(update={"image": tag})})
    image = Image(tag, "sha256:new", "", "", 0, "1.13.15")
    monkeypatch.setattr(platform_module, "find_image", lambda name: image)
    if spec.identities == "generated":
        open_platform(directory, spec).write_files(generate(directory, spec, fixed_addresses, silent))
    else:
        form(directory, spec)
    network, names = OpenNetwork(directory, spec), ["node1", "node2", "node3"]
    platform = network.platform
    for name in names:
        engine.put(name, image="sha256:old")
    before = asyncio.run(network.builds())
    assert {build.digest for build in before.values()} == {"sha256:old"}
    wanted = platform.install(None)
    assert (wanted.version, wanted.image) == ("1.13.15", tag)

    def images() -> list[str | None]:
        services = compose_project.Project(directory, spec).read()["services"]
        return [services[name].get("image") for name in names]

    asyncio.run(platform.restart(["node3"], wanted))
    assert engine.commands[-1] == ("up", "--detach", "--no-build", "--no-deps", "--force-recreate", "node3")
    assert images() == ["sha256:old", "sha256:old", tag]
    assert asyncio.run(network.builds())["node3"].digest == wanted.digest
    asyncio.run(platform.restart(["node3"], before["node3"]))
    assert images() == ["sha256:old"] * 3
    for name in names:
        asyncio.run(platform.restart([name], wanted))
    assert images() == [tag] * 3
    monkeypatch.setattr(platform_module, "find_image", lambda name: None)
    with pytest.raises(NotRunningError, match="not built yet"):
        platform.install(None)


def written(directory: NetworkDirectory, subnet: str = "10.77.0.0/24", **fields: Any) -> OpenNetwork:
    """Writes the files of a network whose nodes' directories are on this machine."""
    spec = spec_of(NODES, runtime="compose", compose={"subnet": subnet}, **fields)
    network = OpenNetwork(directory, spec)
    write_network(network, silent)
    return network


def test_running_containers_keep_their_addresses_and_ports(directory: NetworkDirectory, engine: Engine) -> None:
    before = [node.endpoints for node in written(directory).plan.nodes]
    assert {ip_address(each.p2p.host) in ip_network("10.77.0.0/24") for each in before} == {True}
    assert len({each.p2p.host for each in before}) == len({each.rpc_url for each in before}) == NODES
    for name in ("node1", "node2", "node3"):
        engine.put(name)
    assert [node.endpoints for node in written(directory).plan.nodes] == before


def test_raft_members_cannot_move_to_another_subnet(directory: NetworkDirectory, engine: Engine) -> None:
    network = written(directory, engine={"kind": "goquorum"}, consensus={"kind": "raft"})
    present = [node.endpoints for node in network.plan.nodes]
    moved = network.spec.model_copy(
        update={"compose": network.spec.compose.model_copy(update={"subnet": "10.78.0.0/24"})}
    )
    assert open_platform(directory, moved).endpoints(present)[0].p2p.host.startswith("10.78.")
    (directory.node("node1") / "data/geth/chaindata").mkdir(parents=True)
    (directory.node("node1") / "data/geth/chaindata/CURRENT").write_text("MANIFEST-000001\n")
    with pytest.raises(PortError, match="with raft nodes cannot change their address"):
        open_platform(directory, moved).endpoints(present)


def test_users_image_that_is_missing_is_not_built(directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform_module, "compose_command", lambda: ("docker", "compose"))
    monkeypatch.setattr(platform_module, "find_image", lambda name: None)
    monkeypatch.setattr(platform_module, "ask_engine", platform_module.ContainerEngine)
    platform = open_platform(directory, spec_of(NODES, runtime="compose", compose={"image": "bank:1"}))
    with pytest.raises(RuntimeUnavailableError, match=r"compose\.image: bank:1 is missing"):
        platform.install(silent)


def test_container_whose_files_are_gone_has_failed(directory: NetworkDirectory, engine: Engine) -> None:
    network = written(directory)
    engine.put("node2")
    shutil.rmtree(directory.node("node2"))
    status = asyncio.run(network.status())[1]
    assert (status.state, "the node's files are gone" in str(status.error)) == ("failed", True)

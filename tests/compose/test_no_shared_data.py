"""`init --no-shared-data`: containers that make their own keys and agree over HTTP."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.commands import COMMAND
from support.compose_projects import Project, docker, eventually, quorumkit
from support.node_files import read_node_file

pytestmark = pytest.mark.compose


@pytest.fixture(scope="module")
def project(new_project: Callable[[str], Project]) -> Project:
    project = new_project("apart")
    project.init(4, "--no-shared-data")
    made = {str(path.relative_to(project.path)) for path in project.path.rglob("*") if path.is_file()}
    assert {name for name in made if not name.startswith(".state/")} == {
        *("quorumkit.yaml", "compose.yaml", ".env", "join-secret", "network-id")
    }, "no key is made outside its container"
    project.compose("docker compose", "up", "-d", "node1")
    waiting = project.until(lambda nodes: nodes["node1"]["state"] == "exchanging", "node1 waits for the others")
    assert "node2" in waiting["node1"]["error"]
    assert [waiting[f"node{number}"]["state"] for number in (2, 3, 4)] == ["stopped"] * 3
    project.compose("docker compose", "up", "-d")  # by hand, as anybody would
    return project


def test_manually_started_network_is_verified(project: Project) -> None:
    statuses = project.until_complete()
    assert {node["rpc_url"].rpartition(":")[0] for node in statuses.values()} == {"http://127.0.0.1"}
    assert not (project.path / "genesis.json").exists()
    assert project.verify()["ok"] is True
    project.up()
    assert [project.record(number).endpoints.rpc_url for number in (1, 4)] == [
        statuses[n]["rpc_url"] for n in ("node1", "node4")
    ]


def test_no_volume_is_shared_and_no_key_is_on_the_host(project: Project) -> None:
    mounts = [
        mount["Name"]
        for number in range(1, 5)
        for mount in project.container(number)["Mounts"]
        if mount["Type"] == "volume"
    ]
    assert len(mounts) == len(set(mounts)) == 4
    for secret in ("nodekey", "password", "UTC--*"):
        assert not list(project.path.rglob(secret))


def test_join_secret_is_in_no_environment_and_no_argument(project: Project) -> None:
    secret = (project.path / "join-secret").read_text().strip()
    assert secret
    for number in range(1, 5):
        assert secret not in json.dumps(project.container(number)["Config"])


@pytest.fixture(scope="module")
def recorded(project: Project) -> None:
    """Lets `up` wait for the nodes and record them, as a share of the slow tests runs without the tests above."""
    project.up()


@pytest.mark.slow
@pytest.mark.usefixtures("recorded")
def test_container_that_comes_back_with_another_address_is_found_again(project: Project) -> None:
    with project.moved(2):
        project.verify()


@pytest.mark.slow
@pytest.mark.usefixtures("recorded")
def test_node_restarts_with_all_others_down(project: Project) -> None:
    key = read_node_file(project.path, "node3", "data/geth/nodekey")
    project.compose("docker compose", "stop")
    assert read_node_file(project.path, "node3", "data/geth/nodekey") == key and len(key) == 64, "read from its volume"
    project.compose("docker compose", "start", "node3")
    eventually(lambda: "IPC endpoint opened" in docker("logs", "--tail", "200", project.container(3)["Id"]), "node3 up")
    project.compose("docker compose", "start")
    project.until_complete()


@pytest.mark.slow
@pytest.mark.usefixtures("recorded")
def test_node_is_added_denied_and_removed_without_restarts(project: Project) -> None:
    before = [project.container(number)["State"]["Pid"] for number in range(1, 5)]
    assert project.on_node("node add", "--json").json["added"] == ["node5"]
    assert project.on_node("members deny", "node5", "--json").json["changed"] is True
    peers = {name: node["peers"] for name, node in project.status().items()}
    assert peers == {"node1": 3, "node2": 3, "node3": 3, "node4": 3, "node5": 0}
    assert "node5: removed" in project.on_node("node remove", "node5").out
    assert [project.container(number)["State"]["Pid"] for number in range(1, 5)] == before
    project.until_complete()
    project.compose("docker compose", "restart", "node1")  # with a spec that was changed meanwhile
    assert len(project.until_complete()) == 4


@pytest.mark.slow
@pytest.mark.usefixtures("recorded")
def test_node_with_a_lost_disk_is_reported_and_replaced(project: Project) -> None:
    genesis, key = (project.path / "genesis.json").read_bytes(), project.record(4).identity.enode_key
    [volume] = [mount["Name"] for mount in project.container(4)["Mounts"] if mount["Type"] == "volume"]
    docker("rm", "--force", project.container(4)["Id"])
    docker("volume", "rm", volume)
    stderr = project.up(code=1).err
    assert "node4: lost its disk, so it has new keys, which the others refuse" in stderr
    assert "quorumkit node replace node4" in stderr
    project.until(lambda nodes: nodes["node4"]["state"] == "exchanging", "node4 waits")
    assert project.on_node("node replace", "node4", "--json").json["validates"] is True
    project.until_complete()
    assert project.record(4).identity.enode_key != key
    project.up("--verify")
    assert (project.path / "genesis.json").read_bytes() == genesis


def check_image_upgrade_and_rollback(project: Project, folder: Path) -> None:
    """The second upgrade is killed half-way and repeated."""

    def image(name: str, line: str) -> str:
        (folder / "Dockerfile").write_text(f"FROM {before}\n{line}\n")
        docker("build", "--tag", f"{project.name}:{name}", folder)
        return f"{project.name}:{name}"

    def present() -> str:
        return str(project.container(1)["Config"]["Image"])

    before = present()
    broken, newer = image("broken", 'ENTRYPOINT ["false"]'), image("newer", "LABEL is=newer")
    refused = quorumkit("upgrade", project.path, "--image", broken, code=1).err
    assert "node1 did not start" in refused and "nothing else was changed" in refused
    with subprocess.Popen([*COMMAND, "upgrade", project.path, "--image", newer]) as upgrade:
        eventually(lambda: present() == newer, "its container is recreated")
        upgrade.kill()
    assert quorumkit("upgrade", project.path, "--json").json["resumed"] is True
    assert present() == newer


@pytest.mark.slow
def test_destroy_removes_the_volumes_and_a_backup_brings_them_back(
    new_project: Callable[[str], Project], tmp_path: Path
) -> None:
    project = new_project("gone")
    project.up(*CLIQUE, "-n", "1", "--runtime", "compose", "--no-shared-data", "--name", project.name)
    check_image_upgrade_and_rollback(project, tmp_path)
    # The volume of a node that was removed from the spec; its keys belong to the network too.
    [volume] = [name for name in docker("volume", "ls", "--format", "{{.Name}}").split() if project.name in name]
    network_id = volume.rpartition("_")[2]
    docker("volume", "create", "--label", f"org.quorumkit.network={network_id}", volume.replace("node1", "node2"))
    before, file = project.status()["node1"], project.path.parent / "gone.backup"
    secret = {"QUORUMKIT_PASSPHRASE": "correct horse"}
    quorumkit("backup", project.path, "--to", file, env=secret)
    quorumkit("destroy", project.path, "--yes")
    assert f"{project.name}_node" not in docker("volume", "ls", "--format", "{{.Name}}")
    quorumkit("restore", file, project.path, env=secret)
    [back] = project.up("--json").json["nodes"]
    assert (back["account"], back["block"] >= before["block"]) == (before["account"], True)
    assert not list(project.path.rglob("nodekey"))

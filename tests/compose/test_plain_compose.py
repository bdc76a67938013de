"""`init`, then plain Compose: the generated project runs without Quorumkit."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.compose_projects import OTHER_USER, TIMEOUT, Project, quorumkit, run
from support.earlier import FACTS, unpack
from support.paths import ROOT
from support.ports import free_ports

pytestmark = pytest.mark.compose


@pytest.mark.slow
def test_compose_runs_another_users_project_and_keeps_its_owner(
    new_project: Callable[[str], Project], tmp_path: Path
) -> None:
    project = new_project("own")
    owner = os.geteuid()
    cache = {"QUORUMKIT_CACHE": str(tmp_path / "cache"), "HOME": str(tmp_path)}
    if owner == 0:
        owner = OTHER_USER
        os.chown(tmp_path, owner, owner)
        project.path.mkdir()
        os.chown(project.path, owner, owner)
        project.init(5, other_user=True, env=cache)
    else:
        project.init(5)
    assert f'user: "{owner}:' in (project.path / "compose.yaml").read_text()

    project.compose("docker compose", "up", "-d")
    project.until_complete()
    first = project.verify()
    answer = project.compose(
        "docker compose", "exec", "-T", "node2", "quorumkit", "console", "--exec", "storage.last().get()"
    )
    assert answer.out.strip() == "42"
    kept = project.block_hash(1, first["block"])

    project.compose("docker compose", "down")
    assert project.containers() == []
    project.compose("docker compose", "up", "-d")
    project.until_complete()
    assert project.block_hash(3, first["block"]) == kept
    assert project.height() > first["block"]
    project.verify()

    assert {path.lstat().st_uid for path in [project.path, *project.path.rglob("*")]} == {owner}
    project.compose("docker compose", "down")


@pytest.mark.slow
def test_project_of_release_0_1_0_keeps_working(new_project: Callable[[str], Project]) -> None:
    project = new_project("compose")
    project.name = "compose"
    facts = FACTS["compose"]
    unpack("compose", project.path.parent)
    answer = project.up("--verify", "--json").json
    assert answer["verify"]["ok"] is True
    assert {node["name"]: node["account"] for node in answer["nodes"]} == {
        name: then["account"] for name, then in facts["nodes"].items()
    }
    assert project.block_hash(1, 0) == facts["genesis_hash"]
    assert project.block_hash(2, facts["block"]) == facts["block_hash"]
    assert int(project.ask(2, "eth_getStorageAt", facts["contract"], "0x0", "latest"), 16) == 42


@pytest.mark.slow
def test_docker_compose_1_works_by_hand_and_for_the_commands(
    new_project: Callable[[str], Project], without_plugin: dict[str, str]
) -> None:
    if shutil.which("docker-compose") is None:
        pytest.skip("docker-compose is not on PATH")
    assert run("docker-compose", "version", "--short").out.startswith("1.29")
    project = new_project("old")
    project.init(5)
    project.compose("docker-compose", "up", "-d")
    project.until_complete()
    first = project.verify()
    kept = project.block_hash(1, first["block"])
    project.compose("docker-compose", "down")
    assert project.containers() == []

    # Without the plugin, every command finds the standalone program.
    up = project.up("--verify", env=without_plugin)
    assert "starting containers (" in up.err
    assert "holds 42 on all 5 nodes" in up.out
    assert project.block_hash(2, first["block"]) == kept
    assert project.container(1)["Name"] == f"/{project.name}_node1_1"
    console = project.on_node("console", "node2", "--exec", "storage.last().get()", env=without_plugin)
    assert console.out.strip() == "42"
    project.on_node("node stop", "node2", env=without_plugin)
    assert project.status()["node2"]["state"] == "stopped"
    project.on_node("node start", "node2", env=without_plugin)
    assert quorumkit("down", project.path, "--json", env=without_plugin).json["stopped"] is True
    assert project.containers() == []


@pytest.mark.slow
def test_twenty_nodes_are_verified_stopped_and_destroyed(new_project: Callable[[str], Project]) -> None:
    project = new_project("twenty")
    waited = str(2 * TIMEOUT)
    up = project.up(
        *CLIQUE, "-n", "20", "--runtime", "compose", "--name", project.name, "--verify", "--json", "--timeout", waited
    )
    answer = up.json
    assert {node["state"] for node in answer["nodes"]} == {"running"}
    assert {node["peers"] for node in answer["nodes"]} == {19}
    assert answer["verify"]["ok"] and len(answer["verify"]["reads"]) == 20
    assert len(project.containers()) == 20

    assert quorumkit("down", project.path, "--json").json == {"network": project.name, "stopped": True}
    assert project.containers() == []
    assert run("docker", "network", "inspect", f"{project.name}_quorum", code=1)
    assert {node["state"] for node in project.status().values()} == {"stopped"}
    assert quorumkit("down", project.path, "--json").json["stopped"] is False

    assert quorumkit("destroy", project.path, "--yes", "--json").json["destroyed"] is True
    assert not project.path.exists()


def test_documented_docker_commands_work(engine: None, tmp_path: Path) -> None:
    """Runs the page's commands with unique names and ports."""
    page = (ROOT / "docs/how-to/several-machines.md").read_text()
    [script] = re.findall(r"```bash\n(.*?)```", page, re.DOTALL)
    mine, ports = f"qk{os.getpid()}-own", [str(port) for port in free_ports(3)]
    changes = {
        "quorum-node": f"{mine}-node",
        "--network quorum": f"--network {mine}",
        "network create quorum": f"network create {mine}",
        "$((8544 + n))": f"$(echo {' '.join(ports)} | cut -d ' ' -f $n)",
        "quorumkit image": '"$PYTHON" -P -m quorumkit image',
        "quorumkit verify": '"$PYTHON" -P -m quorumkit verify',
        "sudo ": "",
        **{f"--rpc http://127.0.0.1:{8545 + n}": f"--rpc http://127.0.0.1:{ports[n]}" for n in range(3)},
    }
    for old, new in changes.items():
        assert old in script
        script = script.replace(old, new)
    try:
        result = run("bash", "-euc", script, cwd=tmp_path, env={"PYTHON": sys.executable})
        assert "holds 42 on all 3 nodes" in result.out
    finally:
        nodes = [f"{mine}-node{n}" for n in (1, 2, 3)]
        run("docker", "rm", "--force", *nodes, code=None)
        run("docker", "volume", "rm", *nodes, code=None)
        run("docker", "network", "rm", mine, code=None)


def test_command_that_init_suggests_builds_the_image(new_project: Callable[[str], Project], tmp_path: Path) -> None:
    project = new_project("reason")
    output = project.init(1).out
    command = f"quorumkit image build --dir {project.path}"
    assert f"or with Compose alone: {command}, then docker compose up -d in {project.path}" in output
    tag = quorumkit(*command.split()[1:], "--json").json["tag"]
    assert f"image: {tag}" in (project.path / "compose.yaml").read_text()

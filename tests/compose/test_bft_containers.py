"""BFT consensus in containers without shared data.

Each has two clients and a transaction manager, and is killed as a whole.
"""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Callable

import pytest

from support.compose_projects import TIMEOUT, Project, docker, eventually, quorumkit
from support.ports import free_ports

pytestmark = [pytest.mark.compose, pytest.mark.slow]

NODES = (1, 2, 3, 4)


@pytest.fixture
def project(new_project: Callable[[str], Project]) -> Project:
    project = new_project("bft")
    spec = {
        "name": project.name,
        "runtime": "compose",
        "identities": "exchanged",
        "nodes": {"validators": 4},
        "transaction_manager": {},
        "dashboard": True,
        "ports": {"dashboard": free_ports(1)[0]},
    }
    project.path.mkdir()
    (project.path / "quorumkit.yaml").write_text(json.dumps(spec))
    project.up("--verify")
    return project


def test_one_or_all_killed_containers_come_back(project: Project) -> None:
    for victims in ((2,), NODES):
        known = min(map(project.height, NODES))
        known_hash = project.block_hash(1, known)
        containers = [project.container(number)["Id"] for number in victims]
        docker("kill", *containers)
        docker("start", *containers)
        project.until(
            lambda statuses, known=known: all(  # type: ignore[misc]
                node["state"] == "running" and node["peers"] == 3 and node["block"] > known + 1
                for node in statuses.values()
            ),
            f"{victims} are back, and blocks go on",
        )
        assert {project.block_hash(number, known) for number in NODES} == {known_hash}
    assert project.verify()["private"]["ok"]
    check_dashboard(project)
    check_faults(project)


def check_dashboard(project: Project) -> None:
    url = quorumkit("status", project.path, "--json").json["dashboard"]

    def shown() -> bool:
        with urllib.request.urlopen(f"{url}live", timeout=60) as answer:
            state = next(json.loads(line[6:]) for line in answer if line.startswith(b"data: "))
        running = [node["name"] for node in state["nodes"] if node["state"] == "running"]
        validators = state["votes"] and state["votes"]["validators"]
        return (state["network"]["name"], len(running), validators) == (project.name, 4, 4)

    eventually(shown, "four nodes on the dashboard, and who validates")
    with urllib.request.urlopen(f"{url}api/block/1", timeout=60) as answer:
        assert json.load(answer)["hash"] == project.block_hash(1, 1)


def check_faults(project: Project) -> None:
    """Faults reach the containers' connections too, without extra privileges."""
    project.on_node("fault clock", "node1", "--by", "30")
    project.on_node("fault partition", "node3")
    project.until(lambda statuses: statuses["node1"]["block"] > statuses["node3"]["block"] + 2, "a partitioned node")
    project.on_node("fault pause", "node2")
    project.until(lambda statuses: "pause" in statuses["node2"]["faults"], "a paused node")
    assert "clock" in project.status()["node1"]["faults"]
    project.on_node("fault heal")
    # TCP pauses for up to as long as the partition has lasted, which is a minute on a busy machine.
    checked = project.on_node("check", "--timeout", str(TIMEOUT), "--json", code=None)
    assert (checked.json["breaches"], checked.json["ok"]) == ([], True)

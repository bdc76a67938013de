"""Nodes with missing files report the reason, and recover when the files return."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.compose_projects import Project, Statuses, quorumkit

pytestmark = [pytest.mark.compose, pytest.mark.slow]


@contextmanager
def gone(path: Path) -> Iterator[None]:
    away = path.with_name(f"{path.name}.away")
    path.rename(away)
    try:
        yield
    finally:
        away.rename(path)


@contextmanager
def unreadable(path: Path) -> Iterator[None]:
    mode = path.stat().st_mode
    path.chmod(0)
    try:
        yield
    finally:
        path.chmod(mode)


def wait_for_failure(project: Project, number: int, reason: str) -> Statuses:
    """Waits until the node has failed for that reason, in text and JSON, while the others run."""
    name = f"node{number}"
    statuses = project.until(
        lambda nodes: nodes[name]["state"] == "failed" and reason in (nodes[name]["error"] or ""),
        f"{name} is failed: {reason}",
    )
    assert {status["state"] for status in statuses.values() if status["name"] != name} == {"running"}
    lines = quorumkit("status", project.path).out.splitlines()
    assert any(line.startswith(f"{name}: ") and reason in line for line in lines), lines
    return statuses


@pytest.mark.parametrize("file", ["data/geth/nodekey", "password", "geth.toml"])
def test_missing_file_is_named_by_its_host_path(file: str, bank: Project) -> None:
    path = bank.node(4) / file
    with gone(path):
        bank.on_node("node restart", "node4", code=1)
        # geth names its configuration file itself, by the path it was given.
        wait_for_failure(bank, 4, "geth.toml" if file == "geth.toml" else str(path))
        # The node program keeps running and retries, so the container does not restart in a loop.
        assert bank.container(4)["RestartCount"] == 0
    bank.until_complete()


def test_file_that_cannot_be_read_is_named(bank: Project) -> None:
    with unreadable(bank.node(5) / "data/geth/nodekey"):
        bank.on_node("node restart", "node5", code=1)
        wait_for_failure(bank, 5, "nodekey: Permission denied")
    bank.until_complete()


def test_unreadable_directory_is_reported_from_the_containers_exit(bank: Project) -> None:
    with unreadable(bank.node(5)):
        bank.on_node("node restart", "node5", code=1)
        wait_for_failure(bank, 5, f"'{bank.node(5)}' is not readable")
    bank.until_complete()


def test_missing_record_is_reported_with_the_other_nodes(bank: Project) -> None:
    with gone(bank.node(3) / "node.json"):
        statuses = bank.status()
        assert "node.json" in statuses["node3"]["error"]
        assert str(bank.node(3)) in statuses["node3"]["error"]
        assert statuses["node1"]["state"] == "running"
    bank.until_complete()
    assert bank.status()["node3"]["error"] is None

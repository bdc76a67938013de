"""Size, growth and days left of a node's disk."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorumkit.cli.display import show_statuses
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import DiskUsage, NodeStatus, State
from quorumkit.node.disk import SIZES, follow_disks, measure
from quorumkit.util.tasks import background_tasks
from support.samples import spec_of
from support.waiting import until

DAY, MB = 86_400, 1_000_000


@pytest.fixture(autouse=True)
def small_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=20 * MB))


def node(folder: Path, name: str = "node1", state: State = "running") -> tuple[Path, NodeStatus]:
    (folder / name / "data").mkdir(parents=True)
    return folder / name, NodeStatus(name, state=state)


def grow(directory: Path) -> None:
    with (directory / "data/chain").open("ab") as file:
        file.write(os.urandom(MB))


def test_nodes_on_one_disk_fill_it_together(tmp_path: Path) -> None:
    nodes = [node(tmp_path), node(tmp_path, "node2")]
    measure(nodes, DAY)
    assert nodes[0][1].disk == DiskUsage(0, 20 * MB, None, None)
    for directory, _ in nodes:
        grow(directory)
    measure(nodes, 2 * DAY)
    disk = nodes[0][1].disk
    assert disk is not None
    assert (disk.used_bytes, disk.growth_bytes_per_day, disk.days_left) == pytest.approx((MB, MB, 10), rel=0.05)
    assert NodeStatus.from_json(json.loads(json.dumps(nodes[0][1].to_json()))) == nodes[0][1]


def test_growth_leaves_out_the_first_sync_and_what_is_older_than_a_week(tmp_path: Path) -> None:
    directory, status = one = node(tmp_path, state="syncing")
    measure([one], DAY)
    assert not (directory / SIZES).exists()
    status.state = "running"
    measure([one], 2 * DAY)
    grow(directory)
    for day in range(3, 12):
        measure([one], day * DAY)
    assert status.disk is not None
    assert (status.disk.growth_bytes_per_day, status.disk.days_left) == (0, None)


@pytest.mark.parametrize("content", ["", "{}", "[1]", '[["a", 1]]', "[[99999999999, 1]]"])
async def test_damaged_sizes_are_replaced(tmp_path: Path, content: str) -> None:
    directory, status = one = node(tmp_path)
    (directory / SIZES).write_text(content)
    async with background_tasks(follow_disks(lambda: [one])):
        await until(lambda: status.disk)
    assert len(json.loads(await asyncio.to_thread((directory / SIZES).read_bytes))) == 1


def test_status_warns_two_weeks_ahead(capsys: pytest.CaptureFixture[str]) -> None:
    nodes = [NodeStatus(f"node{days}", disk=DiskUsage(1300 * MB, days * 77 * MB, 77 * MB, days)) for days in (13, 15)]
    show_statuses(spec_of(2), nodes, as_json=False)
    shown = capsys.readouterr().out
    assert "1.3 GB, +77 MB a day, 15 days left" in shown
    assert "node13: its disk is full in 13 days (1.0 GB free)" in shown
    assert "disk" not in [problem.code for problem in problems_of(nodes[1])]

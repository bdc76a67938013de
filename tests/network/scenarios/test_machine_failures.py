"""Four validators in separate network namespaces, with cut links and a full disk.

The tests cut the real links and do not use `quorumkit fault`.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from quorumkit.errors import RpcError
from support.isolated_nodes import IsolatedNetwork, IsolatedNode
from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.slow]

STILL = 4.0
"""Seconds without a block that prove a halt: four periods."""

DISK = "400m"


def ip(*words: str | int) -> None:
    subprocess.run(["ip", *map(str, words)], check=True, capture_output=True)


class Links:
    """The links from each machine to a switch. A second switch is unused at first."""

    def __init__(self, count: int) -> None:
        self._name = f"quorumkit-{os.getpid()}"
        self._machines = [f"{self._name}-{number}" for number in range(1, count + 1)]

    def machine(self, number: int) -> str:
        return self._machines[number - 1]

    def __enter__(self) -> Links:
        for name in (self._name, *self._machines):
            ip("netns", "add", name)
        for switch in ("one", "other"):
            ip("-n", self._name, "link", "add", switch, "type", "bridge")
            ip("-n", self._name, "link", "set", switch, "up")
        for number, name in enumerate(self._machines, start=1):
            ip("-n", self._name, "link", "add", f"to{number}", "type", "veth", "peer", "name", "eth0", "netns", name)
            ip("-n", name, "address", "add", f"10.77.0.{number}/24", "dev", "eth0")
            for device in ("lo", "eth0"):
                ip("-n", name, "link", "set", device, "up")
            ip("-n", self._name, "link", "set", f"to{number}", "up")
        self.lead("one", *range(1, len(self._machines) + 1))
        return self

    def __exit__(self, *exc: object) -> None:
        for name in (*self._machines, self._name):
            with contextlib.suppress(subprocess.CalledProcessError):
                ip("netns", "delete", name)

    def lead(self, switch: str, *numbers: int) -> None:
        """Connects these machines to that switch."""
        for number in numbers:
            ip("-n", self._name, "link", "set", f"to{number}", "master", switch)


@contextlib.contextmanager
def small_disk(path: Path) -> Iterator[None]:
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=0700", "tmpfs", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill(path: Path) -> Path:
    """Fills the disk."""
    filler = path / "filler"
    with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(2**20))
    return filler


def height(node: IsolatedNode) -> int:
    return int(node.ask("eth_blockNumber"), 16)


def answers(node: IsolatedNode) -> bool:
    with contextlib.suppress(RpcError):
        return height(node) >= 0
    return False


def wait_for_blocks(*nodes: IsolatedNode) -> None:
    """Waits until these nodes have three more blocks."""
    until = max(map(height, nodes)) + 3
    eventually(lambda: min(map(height, nodes)) >= until, "blocks continue")


def assert_halted(*nodes: IsolatedNode) -> None:
    """Checks that these nodes get no block beyond those already decided."""

    def none_comes() -> bool:
        before = [*map(height, nodes)]
        time.sleep(STILL)
        return [*map(height, nodes)] == before

    eventually(none_comes, "blocks stop")


def test_cut_links_and_a_full_disk_lose_no_block(bft: Binary, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root makes network namespaces and mounts")
    with contextlib.ExitStack() as stack:
        lines = stack.enter_context(Links(4))
        party = IsolatedNetwork(tmp_path, 4, consensus="bft")
        nodes = one, two, three, four = party.nodes
        for node in nodes:
            node.address = f"10.77.0.{node.ordinal}"
            node.timeout = ["ip", "netns", "exec", lines.machine(node.ordinal)]
            stack.callback(node.stop)
        party.write_hosts(*nodes)
        stack.enter_context(small_disk(four.path))
        for node in nodes:
            node.start()
        eventually(lambda: all(map(answers, nodes)), "all clients answer")
        wait_for_blocks(*nodes)

        # Three and one.
        lines.lead("other", 4)
        wait_for_blocks(one, two, three)
        assert_halted(four)
        lines.lead("one", 4)
        wait_for_blocks(*nodes)

        # Two and two.
        lines.lead("other", 1, 2)
        assert_halted(*nodes)
        lines.lead("one", 1, 2)
        wait_for_blocks(*nodes)

        # One disk fills up and is freed again.
        filler = fill(four.path)
        eventually(lambda: "no space left" in four.log, "the full disk is logged")
        wait_for_blocks(one, two, three)
        filler.unlink()

        def is_back() -> bool:
            with contextlib.suppress(Exception):
                return height(four) >= height(one) - 1
            return False

        eventually(is_back, "the node with the full disk is back")
        last = min(map(height, nodes))
        hashes = {node.ask("eth_getBlockByNumber", hex(last), False)["hash"] for node in nodes}
        assert len(hashes) == 1

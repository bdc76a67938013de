"""A running network whose spec has become invalid can still be stopped and destroyed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from support.clique import CLIQUE
from support.networks import RunningNetwork, processes_of, quorumkit

pytestmark = pytest.mark.network

MISTYPED = "  alloc:\n    '0x529084000985': 1 ether\n"
"""An account that lacks digits."""


def test_down_and_destroy_stop_the_nodes(new_network: Callable[[str], RunningNetwork], tmp_path: Path) -> None:
    network = new_network("bank")
    network.up(*CLIQUE, "-n", "2")
    spec = network.path / "quorumkit.yaml"
    right = spec.read_text()
    spec.write_text(right.replace("genesis:\n", "genesis:\n" + MISTYPED))

    result = quorumkit("down", network.path)
    assert (result.code, result.out) == (0, "bank: stopped\n")
    assert result.err.startswith(f"warning: {spec}: genesis.alloc.0x529084000985: ")
    assert processes_of(network.path) == []

    spec.write_text(right)
    elsewhere = tmp_path / "disk/node2"
    elsewhere.parent.mkdir()
    network.node(2).rename(elsewhere)
    network.node(2).symlink_to(elsewhere)
    network.up()
    spec.write_text("name: bank\nnodes: 2 validators\n")
    result = quorumkit("destroy", network.path, "--yes")
    assert result.code == 0
    assert str(elsewhere) in result.out
    assert (elsewhere / "password").exists()
    assert processes_of(network.path) == []
    assert not network.path.exists()

"""Validators that are killed together and return: up to f, and more."""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import signal
from pathlib import Path

import psutil
import pytest

from quorumkit.engines.base import Binary
from support.clique import CLIQUE
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import RunningNetwork, brought_up, eventually
from support.validator_outages import UP_TO_F_AND_MORE, settled, wait_for_blocks

pytestmark = [pytest.mark.network, pytest.mark.slow]


NODES = (1, 2, 3, 4)

ROUNDS = int(os.environ.get("QUORUMKIT_RESTART_ROUNDS", "10"))
"""Number of rounds that kill two of four validators together: each of the six pairs once, and some again. 50 rounds
find a halt that occurs in one round of ten. More than 60 are slow, because a client that dies over 30 times in 10
minutes backs off."""


def kill_and_wait(network: RunningNetwork, victims: tuple[int, ...]) -> None:
    """Kills these clients together, and waits until all nodes run again."""
    names = [f"node{number}" for number in victims]
    before = network.reported()
    dying = [psutil.Process(before[name]["pid"]) for name in names]
    for client in dying:
        with contextlib.suppress(psutil.Error):
            client.send_signal(signal.SIGKILL)

    def seen() -> bool:
        after = network.reported()
        return all(after[name]["restarts"] > before[name]["restarts"] for name in names)

    eventually(seen, f"the deaths of {victims} are seen")
    eventually(network.complete, f"all run after {victims} were killed")


def reaches(network: RunningNetwork, number: int, height: int) -> None:
    eventually(lambda: network.height(number) >= height, f"block {height}", pause=0.01)


def test_two_of_four_clique_validators_survive_repeated_kills(tmp_path: Path, geth: Binary) -> None:
    with brought_up(tmp_path / "bank", *CLIQUE, "-n", "4") as network:
        pairs = itertools.cycle(itertools.combinations(NODES, 2))
        chance = random.Random(12)
        for number in range(ROUNDS):
            victims = next(pairs)
            survivor = (set(NODES) - set(victims)).pop()
            reaches(network, survivor, network.height(survivor) + chance.choice((0, 1)))
            kill_and_wait(network, victims)
            wait_for_blocks(network.height, NODES, eventually, f"round {number}: blocks go on")


@pytest.mark.parametrize(
    "consensus", ["geth", *(pytest.param(kind, marks=needs_goquorum) for kind in ("clique", "qbft", "ibft", "raft"))]
)
def test_blocks_continue_after_validators_are_killed_together(tmp_path: Path, geth: Binary, consensus: str) -> None:
    arguments = (
        list(CLIQUE)
        if consensus == "geth"
        else [
            "--engine",
            "goquorum",
            "--consensus",
            consensus,
            "--engine-binary",
            str(GOQUORUM),
        ]
    )
    with brought_up(tmp_path / "bank", "-n", "4", *arguments) as network:
        for victims in UP_TO_F_AND_MORE:
            known = settled(map(network.height, NODES))
            known_hash = network.block_hash(1, known)
            kill_and_wait(network, victims)
            assert {network.block_hash(number, known) for number in NODES} == {known_hash}
        assert network.verify()["ok"] is True

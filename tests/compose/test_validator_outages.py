"""Validator containers that stop together and return: up to f, and more.

The GoQuorum cases need a GoQuorum 24.4.1 binary in QUORUMKIT_GOQUORUM.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from support.clique import CLIQUE
from support.compose_projects import Project, docker, eventually
from support.goquorum import GOQUORUM, needs_goquorum
from support.validator_outages import UP_TO_F_AND_MORE, settled, wait_for_blocks

pytestmark = [pytest.mark.compose, pytest.mark.slow]


NODES = (1, 2, 3, 4)


def restart(project: Project, victims: tuple[int, ...]) -> None:
    """Stops and starts the containers."""
    containers = [project.container(number)["Id"] for number in victims]
    docker("stop", *containers)
    docker("start", *containers)
    assert [project.container(number)["Id"] for number in victims] == containers


def create_again(project: Project, victims: tuple[int, ...]) -> None:
    """Kills and removes the containers, and creates them again on their volumes."""
    containers = [project.container(number)["Id"] for number in victims]
    docker("rm", "--force", *containers)
    project.compose("docker compose", "up", "-d", *(f"node{number}" for number in victims))
    assert not {project.container(number)["Id"] for number in victims} & set(containers)


@pytest.mark.parametrize(
    "consensus", ["geth", *(pytest.param(kind, marks=needs_goquorum) for kind in ("clique", "qbft", "ibft", "raft"))]
)
def test_blocks_continue_after_validators_restart_or_are_recreated_together(
    new_project: Callable[[str], Project], consensus: str
) -> None:
    project = new_project(f"away-{consensus}")
    engine = (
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
    project.up("-n", "4", "--runtime", "compose", "--no-shared-data", "--name", project.name, *engine)
    for send_away, rounds in ((restart, UP_TO_F_AND_MORE), (create_again, UP_TO_F_AND_MORE[1::2])):
        for victims in rounds:
            known = settled(map(project.height, NODES))
            known_hash = project.block_hash(1, known)
            send_away(project, victims)
            project.until_complete()
            assert {project.block_hash(number, known) for number in NODES} == {known_hash}
            if consensus != "raft":  # raft makes blocks only for transactions
                wait_for_blocks(project.height, NODES, eventually, f"{send_away.__name__} {victims}: blocks go on")
    project.verify()

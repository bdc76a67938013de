"""Containers continue a chain that has lost too many validators."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from support.compose_projects import Project, docker
from support.recovery import check_recovery

pytestmark = [pytest.mark.compose, pytest.mark.slow]


def test_survivors_continue_the_chain(engine: None, tmp_path: Path) -> None:
    project = Project(tmp_path / "net", f"qk{os.getpid()}-recovered")

    def lose_container() -> None:
        docker("rm", "--force", project.container(3)["Id"])
        shutil.rmtree(project.node(3))

    try:
        project.up("-n", "3", "--runtime", "compose", "--name", project.name, "--timeout", "240")
        check_recovery(project.path, "node3", lose_container)
    finally:
        project.remove()

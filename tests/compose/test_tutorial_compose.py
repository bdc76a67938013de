"""The tutorial's part with Docker Compose: the default consensus kind with private transactions."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from support import tutorial
from support.compose_projects import Project

pytestmark = pytest.mark.compose


def test_tutorial_with_compose(engine: None, tmp_path: Path) -> None:
    name = f"qk{os.getpid()}-tutorial"
    project = Project(tmp_path / name, name)
    try:
        tutorial.follow("Run it with Docker Compose", "Run it with Helm", tmp_path, {"tutorial": name})
        assert project.containers() == []
    finally:
        project.remove()

"""The README's network with Docker Compose."""

from __future__ import annotations

from pathlib import Path

import pytest

from support import tutorial
from support.compose_projects import Project
from support.leftovers import PREFIX

pytestmark = pytest.mark.compose


def test_five_containers_start_and_are_verified(engine: None, tmp_path: Path) -> None:
    section, name = ("With Docker Compose", "With Helm"), f"{PREFIX}readme"
    tutorial.assert_ends_with_42_on_all_nodes(*section)
    project = Project(tmp_path / name, name)
    try:
        tutorial.follow(*section, tmp_path, {"boxnet": name}, tutorial.README)
        assert len(project.containers()) == 5
    finally:
        project.remove()

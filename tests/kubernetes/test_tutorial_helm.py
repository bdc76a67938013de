"""The tutorial's part with Helm."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from support import tutorial
from support.cluster import LOADER, command


def test_tutorial_with_helm(load_image: Callable[[str], None], tmp_path: Path) -> None:
    name = f"qk{os.getpid()}-tutorial"
    replacements = {"tutorial": name, "kind load docker-image": os.environ[LOADER]}
    try:
        tutorial.follow("Run it with Helm", "Next", tmp_path, replacements)
    finally:
        command("kubectl", "delete", "namespace", name, "--ignore-not-found", "--wait=false")

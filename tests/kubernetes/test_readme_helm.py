"""The README's network with Helm."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from support import tutorial
from support.cluster import LOADER, Release, command
from support.leftovers import PREFIX


def test_five_pods_start_and_are_verified(load_image: Callable[[str], None], tmp_path: Path) -> None:
    section, name = ("With Helm", "Share a ledger"), f"{PREFIX}readme"
    tutorial.assert_ends_with_42_on_all_nodes(*section)
    replacements = {"podnet": name, "kind load docker-image": os.environ[LOADER]}
    try:
        tutorial.follow(*section, tmp_path, replacements, tutorial.README)
    finally:
        Release(name, name).abandon()
        command("kubectl", "delete", "namespace", name, "--ignore-not-found", "--wait=false")

"""The README's commands on processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from support import tutorial
from support.networks import destroy
from support.paths import ROOT

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


def test_make_up_starts_and_verifies_five_nodes(tmp_path: Path) -> None:
    section = ("Start five nodes", "With Docker Compose")
    tutorial.assert_ends_with_42_on_all_nodes(*section)
    # .ci/run runs `make test` itself.
    replacements = {"make up": f"make -C {ROOT} up DIR={tmp_path}/mynet", "make test": f"make -C {ROOT} --dry-run test"}
    try:
        tutorial.follow(*section, tmp_path, replacements, tutorial.README)
    finally:
        destroy(tmp_path / "mynet")


def test_two_organisations_share_a_private_contract(tmp_path: Path) -> None:
    section = ("Share a ledger", "Limits and figures")
    *_, last = tutorial.steps(tutorial.README, *section)
    assert (last.who, last.lines) == ("insurer", ["7"])
    try:
        tutorial.follow(*section, tmp_path, {"127.0.0.": f"{tutorial.SUBNET}."}, tutorial.README)
    finally:
        for ledger in tmp_path.glob("*/ledger"):
            destroy(ledger)

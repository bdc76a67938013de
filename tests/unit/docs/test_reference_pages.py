"""The generated reference pages match the code."""

from __future__ import annotations

import importlib.util
from pathlib import Path

import pytest

import surface
from support.paths import ROOT

_SCRIPT = ROOT / "scripts/reference.py"
_module_spec = importlib.util.spec_from_file_location("reference", _SCRIPT)
assert _module_spec and _module_spec.loader
reference = importlib.util.module_from_spec(_module_spec)
_module_spec.loader.exec_module(reference)
PAGES = reference.pages()


@pytest.mark.parametrize("path", sorted(PAGES), ids=lambda path: path.name)
def test_generated_page_is_up_to_date(path: Path) -> None:
    assert path.read_text(encoding="utf-8") == PAGES[path], "run `make docs`"


def test_every_field_of_the_spec_is_explained() -> None:
    rows = [line for line in reference.spec_page().splitlines() if line.startswith("| `")]
    assert [row for row in rows if row.endswith("|  |")] == []


def test_public_interface_loses_nothing() -> None:
    """The file lists what every release since 0.1.0 had."""
    listed = set(surface.PAGE.read_text(encoding="utf-8").splitlines())
    assert {"command quorumkit up", "flag quorumkit tm run --recover", "json block_hash", "route /readyz"} <= listed
    assert {"spec consensus.kind", "chart image.tag", "metric quorumkit_peers", "variable QUORUMKIT_PEERS"} <= listed
    assert {
        "argument quorumkit up 1 may be absent",
        "error UsageError exits with 2",
        "figure pooled_transactions",
    } <= listed
    assert {"spec runtime = compose", "chart spread = soft", "tm.conf url", "route /readyz/"} <= listed
    assert sorted(listed - set(surface.surface())) == []

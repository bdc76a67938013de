"""Benchmarks print tables, which can replace those in their README."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

import measuring
from all import NAMES
from results import EARLIER, blocks, with_results

PAGE = """<!-- machine -->
old machine
<!-- end -->
Text.
<!-- load -->
| 1 |
<!-- end -->
<!-- up -->
| 2 |
<!-- end -->
"""


def test_results_replace_their_tables_and_other_tables_count_as_earlier():
    page = with_results(PAGE, "new machine", {"load": "\n| 3 |\n"})
    assert blocks(page) == {"machine": "new machine", "load": "| 3 |", "up": f"| 2 |\n\n{EARLIER}"}
    assert "\nText.\n" in page
    page = with_results(page, "new machine", {"up": "| 4 |"})
    assert blocks(page) == {"machine": "new machine", "load": "| 3 |", "up": "| 4 |"}


def test_readme_has_a_block_for_each_benchmark():
    folder = measuring.ROOT / "benchmarks"
    assert blocks((folder / "README.md").read_text(encoding="utf-8")).keys() == {"machine", *NAMES}


def test_row_has_median_and_range(capsys):
    measuring.Table("nodes", "ours").row(5, measuring.spread([3.5, 1.0, 2.25], " s"))
    assert capsys.readouterr().out.splitlines()[-1] == "| 5 | 2.25 s (1–3.50) |"


@pytest.mark.parametrize(("name", "tool"), [("compose", "docker"), ("kubernetes", "helm"), ("rpc", "wrk")])
def test_unavailable_benchmark_is_skipped_with_a_message(name: str, tool: str, tmp_path: Path) -> None:
    script = measuring.ROOT / f"benchmarks/{name}.py"
    bare = os.environ | {"PATH": str(tmp_path)}
    done = subprocess.run([sys.executable, script, "--quick"], env=bare, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, f"skipped: {tool} is not on PATH\n")


def test_every_benchmark_has_the_common_options() -> None:
    assert len(NAMES) >= 7
    for name in NAMES:
        text = (measuring.ROOT / f"benchmarks/{name}.py").read_text(encoding="utf-8")
        assert "parser = options(__doc__" in text and "rounds_of(arguments)" in text and "Table(" in text, name

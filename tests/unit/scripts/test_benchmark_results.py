"""Benchmarks print tables, which can replace those in their README."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import measuring
from all import NAMES, README
from results import blocks, with_result

PAGE = """Text.
<!-- load -->
| 1 |
<!-- end -->
<!-- up -->
| 2 |
<!-- end -->
"""


def test_result_replaces_only_its_block_and_names_its_run():
    page = with_result(PAGE, "load", ["--rounds", "3"], "New machine.", "\n| 3 |\n")
    assert blocks(page) == {"load": "| 3 |\n\n`load.py --rounds 3`. New machine.", "up": "| 2 |"}
    assert page.startswith("Text.\n")


def test_readme_names_each_benchmark_and_the_run_of_each_table():
    page = README.read_text(encoding="utf-8")
    assert [name for name in NAMES if f"`{name}.py" not in page] == []
    for name, text in blocks(page).items():
        assert name in NAMES
        assert not text or re.fullmatch(rf"`{name}\.py.*`\. Measured on .* commit \S+", text.splitlines()[-1])


def test_write_refuses_a_benchmark_without_a_block():
    command = [sys.executable, README.with_name("all.py"), "--write", "memory"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (2, "")
    assert "<!-- memory -->" in done.stderr


def test_row_has_median_and_range(capsys):
    measuring.Table("nodes", "ours").row(5, measuring.spread([3.5, 1.0, 2.25], " s"))
    assert capsys.readouterr().out.splitlines()[-1] == "| 5 | 2.25 s (1–3.50) |"


def test_unavailable_benchmark_is_skipped_with_a_message(tmp_path: Path) -> None:
    script = measuring.ROOT / "benchmarks/rpc.py"
    bare = os.environ | {"PATH": str(tmp_path)}
    done = subprocess.run([sys.executable, script, "--quick"], env=bare, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "skipped: wrk is not on PATH\n")


def test_every_benchmark_has_the_common_options() -> None:
    assert len(NAMES) >= 7
    for name in NAMES:
        text = (measuring.ROOT / f"benchmarks/{name}.py").read_text(encoding="utf-8")
        assert "= options(__doc__" in text and "rounds_of(arguments)" in text and "Table(" in text, name

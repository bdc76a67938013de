"""Runs the benchmarks one after the other, and prints their tables.

    make bench                                          # all; use an otherwise idle machine
    make bench BENCH_ARGS="--write load rest"           # some, and update README.md
    .venv/bin/python benchmarks/all.py --write load --options="--rounds 3"
    .venv/bin/python benchmarks/all.py --quick          # one small round of each, to see that they work

A benchmark that cannot run on this machine says so in one line. The exit code is 1 if a benchmark failed.
"""

from __future__ import annotations

import argparse
import shlex
import subprocess
import sys
import time
from pathlib import Path

from measuring import SKIPPED, machine
from results import blocks, with_result

HERE = Path(__file__).resolve().parent
README = HERE / "README.md"
_HELPERS = {"all", "distance", "linked", "measuring", "migrated_history", "results"}
NAMES = sorted({path.stem for path in HERE.glob("*.py")} - _HELPERS)


def run(name: str, options: list[str]) -> tuple[int, str]:
    """Runs a benchmark, and prints its output as it comes. Returns its exit code and output."""
    lines = []
    with subprocess.Popen(
        [sys.executable, HERE / f"{name}.py", *options], stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            print(line, end="", flush=True)
            lines.append(line)
    return process.returncode, "".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--quick", action="store_true", help="one round of the smallest size of each")
    mode.add_argument("--write", action="store_true", help="replace the tables in README.md")
    parser.add_argument("--options", type=shlex.split, default=[], help="options for each benchmark")
    parser.add_argument("names", nargs="*", help=f"only these: {', '.join(NAMES)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(NAMES):
        parser.error(f"there is no benchmark {', '.join(sorted(unknown))}; there are {', '.join(NAMES)}")
    available = [*blocks(README.read_text(encoding="utf-8"))] if arguments.write else NAMES
    if unpublished := set(arguments.names) - set(available):
        parser.error(f"--write: first add the lines <!-- {min(unpublished)} --> and <!-- end --> to {README}")
    print(machine())
    failed = []
    for name in arguments.names or available:
        print(f"\n## {name}", flush=True)
        began = time.monotonic()
        code, output = run(name, [*arguments.options, *(["--quick"] if arguments.quick else [])])
        is_skipped = any(line.startswith(SKIPPED) for line in output.splitlines())
        outcome = f", failed with exit code {code}" if code else ", not run" if is_skipped else ""
        print(f"\n{name}: {time.monotonic() - began:.0f} s{outcome}", flush=True)
        if code:
            failed.append(name)
        elif arguments.write and not is_skipped:
            page = README.read_text(encoding="utf-8")
            README.write_text(with_result(page, name, arguments.options, machine(), output), encoding="utf-8")
    if failed:
        sys.exit(f"error: failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()

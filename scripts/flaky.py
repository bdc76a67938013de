"""Decides whether CI accepts tests and benchmarks that passed only at their second try.

.venv/bin/python scripts/flaky.py build/ci/networks.log  # judges the failures in the log of a first try
.venv/bin/python scripts/flaky.py                        # prints the list in .ci/flaky.txt
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

LIST = Path(__file__).resolve().parent.parent / ".ci/flaky.txt"


def causes_in(text: str) -> dict[str, str]:
    """Returns the causes in the list, by test. A test without a cause does not count as listed."""
    return dict(re.findall(r"^([^#\s]\S*)[ \t]+(\S.*)$", text, re.MULTILINE))


def failures_in(log: str) -> list[str]:
    """Returns what failed in a log of pytest or of benchmarks/all.py. Tests are named without their parameters."""
    tests = re.findall(r"^(?:FAILED|ERROR) (tests/[^\s\[]+)", log, re.MULTILINE)
    benchmarks = re.findall(r"^(\w+): \d+ s, failed with exit code", log, re.MULTILINE)
    return [*dict.fromkeys([*tests, *(f"benchmarks/{name}.py" for name in benchmarks)])]


def main(log: str | None = None) -> int:
    causes = causes_in(LIST.read_text(encoding="utf-8"))
    if log is None:
        print("\n".join(f"{name}: {cause}" for name, cause in causes.items()) or "none")
        return 0
    failed = failures_in(Path(log).read_text(encoding="utf-8", errors="replace"))
    for name in failed:
        verdict = causes.get(name, ".ci/flaky.txt names no cause outside Quorumkit")
        print(f"{name} passed only at its second try: {verdict}")
    return 0 if failed and set(failed) <= set(causes) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

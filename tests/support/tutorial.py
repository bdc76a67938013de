"""Runs the commands of the tutorial or another page, and compares their output with the page."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from support.paths import ROOT
from support.waiting import poll

PAGE = ROOT / "docs/tutorial.md"
README = ROOT / "README.md"
SUBNET = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}"
"""Loopback addresses that no other test process uses."""
_TIMEOUT = 600
_READS = re.compile(r"\.get\(\)|node status|^curl |^quorumkit (votes|status|members list)$")
"""Commands that are repeated until their output is right: a reader types more slowly than a block reaches a node."""
_MORE_VOTES_NEEDED = 3


@dataclass
class Step:
    """A command of the page, with the lines of output that the page shows. `…` stands for any text."""

    command: str
    lines: list[str] = field(default_factory=list)
    who: str = ""
    """The name before the prompt, as in `bank$`. Each name has a folder of its own, in which its commands run."""

    def matches(self, output: str) -> bool:
        patterns = (".*".join(re.escape(part.strip()) for part in line.split("…")) for line in self.lines)
        return all(re.search(rf"(?m)^ *{pattern} *$", output) for pattern in patterns)


def steps(path: Path, first: str, end: str | None) -> Iterator[Step]:
    """Yields the steps from the heading `first` up to the heading `end`, or to the end of the page."""
    page = path.read_text(encoding="utf-8")
    text = page[page.index(f"\n## {first}\n") : page.index(f"\n## {end}\n") if end else None]
    for block in re.findall(r"```console\n(.*?)```", text, re.DOTALL):
        parts = re.split(r"(?m)^([a-z]*)\$ ", block)
        for who, entry in zip(parts[1::2], parts[2::2], strict=True):
            command, *lines = entry.splitlines()
            yield Step(command, lines, who)


def assert_ends_with_42_on_all_nodes(first: str, end: str) -> None:
    """Asserts that a section of the README shows the result of a verified network, which `follow` then compares."""
    *_, shown = (line for step in steps(README, first, end) for line in step.lines)
    assert "holds 42 on all 5 nodes" in shown


def follow(
    first: str,
    end: str,
    folder: Path,
    replacements: Mapping[str, str],
    page: Path = PAGE,
    inside: Callable[[str], list[str]] = lambda who: [],
) -> None:
    """Runs these steps in `folder`, as if in one shell. `replacements` change the commands and their output.
    `inside` returns the words that run a command on somebody's machine."""
    state = folder / "shell"
    state.write_text(f"export PWD={shlex.quote(str(folder))}\n")
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}

    def run(step: Step) -> tuple[bool, str]:
        command = step.command
        if step.who:
            (folder / step.who).mkdir(exist_ok=True)
            command = f"cd {shlex.quote(str(folder / step.who))}; {command}"
        # The command has a line of its own, as it may end with a comment.
        script = f'set -ae; source "$0"; cd "$PWD"; {command}\n{{ export -p; declare -f; }} > "$0"'
        done = subprocess.run(
            [*inside(step.who), "bash", "-c", script, state],
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT,
            check=False,
        )
        output = f"$ {command}\n{done.stdout}{done.stderr}"
        print(output)
        return done.returncode in (0, _MORE_VOTES_NEEDED) and step.matches(done.stdout), output

    def replaced(text: str) -> str:
        for old, new in replacements.items():
            text = text.replace(old, new)
        return text

    for written in steps(page, first, end):
        step = Step(replaced(written.command), [*map(replaced, written.lines)], written.who)
        if _READS.search(step.command):
            poll(lambda step=step: run(step)[0], step.command, timeout=120, pause=1)
        else:
            has_passed, output = run(step)
            assert has_passed, output

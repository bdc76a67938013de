"""Every `quorumkit …` command and option in the documentation exists."""

from __future__ import annotations

import re
from pathlib import Path

import click
import pytest

from quorumkit.cli.main import cli
from support.paths import ROOT

PAGES = [ROOT / "README.md", *sorted([*(ROOT / "charts").rglob("*.md"), *(ROOT / "docs").rglob("*.md")])]

SHOWN = re.compile(r"(?:^|[`$;] ?|&& )quorumkit ([a-z][^`\n]*)", re.MULTILINE)
ENDS = re.compile(r" -- | #|[|;>…]|&&")
"""Matches the end of a command, or the start of another program's command."""

NO_COMMANDS = {"document 1", "further key 1"}
"""The words after `quorumkit` in the exchange's signed texts."""


def wrong_in(shown: str) -> str | None:
    """Returns the first unknown word of a command line."""
    words = ENDS.split(shown)[0].split()
    command: click.Command = cli
    while isinstance(command, click.Group) and words:
        inner = command.get_command(click.Context(command), words[0])
        if inner is None:
            break
        command = inner
        words.pop(0)
    if command is cli:
        return words[0] if words else None
    known = {"--help"} | options(command)
    return next((word for word in words if re.match("--?[a-z]", word) and word.split("=")[0] not in known), None)


def options(command: click.Command) -> set[str]:
    """Returns a command's options, including those of a group's default command."""
    own = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    if isinstance(command, click.Group):
        context = click.Context(command)
        inner = (command.get_command(context, name) for name in command.list_commands(context))
        return own.union(*(options(each) for each in inner if each))
    return own


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_documented_commands_exist(page: Path) -> None:
    text = page.read_text(encoding="utf-8").replace("\\\n", " ")
    shown = set(SHOWN.findall(text)) - NO_COMMANDS
    assert {line: wrong for line in shown if (wrong := wrong_in(line))} == {}


def test_unknown_commands_and_options_are_detected() -> None:
    assert wrong_in("upp -n 5") == "upp"
    assert wrong_in("up mynet --validate") == "--validate"
    assert wrong_in("node call status --jsn") == "--jsn"
    assert wrong_in("exec node3 -- ls --all") is None

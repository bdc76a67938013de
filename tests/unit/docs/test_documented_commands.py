"""Every `quorumkit …` that the documentation shows is a command there is, with options that it has."""

from __future__ import annotations

import re
from pathlib import Path

import click
import pytest

from quorumkit.cli.main import cli
from support.paths import ROOT

PAGES = [ROOT / "README.md", ROOT / "charts/quorumkit/README.md", *sorted((ROOT / "docs").rglob("*.md"))]

SHOWN = re.compile(r"(?:^|[`$;] ?|&& )quorumkit ([a-z][^`\n]*)", re.MULTILINE)
ENDS = re.compile(r" -- | #|[|;>…]|&&")
"""What ends a command, or begins one that is not ours."""

NO_COMMANDS = {"document 1", "further key 1"}
"""What signed texts of the exchange begin with, after `quorumkit`."""


def wrong_in(shown: str) -> str | None:
    """The first word of a command line that means nothing."""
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
    """Its own, and those of what a group does when it is not told what to do."""
    own = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    if isinstance(command, click.Group):
        context = click.Context(command)
        inner = (command.get_command(context, name) for name in command.list_commands(context))
        return own.union(*(options(each) for each in inner if each))
    return own


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_commands_of_a_page_are_there(page: Path) -> None:
    text = page.read_text(encoding="utf-8").replace("\\\n", " ")
    shown = set(SHOWN.findall(text)) - NO_COMMANDS
    assert {line: wrong for line in shown if (wrong := wrong_in(line))} == {}


def test_what_is_not_there_is_found() -> None:
    assert wrong_in("upp -n 5") == "upp"
    assert wrong_in("up mynet --validate") == "--validate"
    assert wrong_in("node call status --jsn") == "--jsn"
    assert wrong_in("exec node3 -- ls --all") is None

"""Every command in a message of the source code, Python or Go, works when it is pasted."""

from __future__ import annotations

import re

import click
import pytest

from quorumkit.model.advice import COMMAND
from support.messages import PACKAGE, messages
from support.pasting import paste
from support.paths import ROOT

NO_MESSAGES = {
    PACKAGE / name
    for name in ("cli/main.py", "model/problems.py", "platforms/addons.py", "platforms/compose/render.py")
}
"""Files whose texts are help, reference pages, or comments of generated files."""

NO_COMMANDS = re.compile(
    r"quorumkit (marker link|light status|further key|tm (envelope|sender)|history $|private group|group after"
    r"|tag key|announced|link credential|verify$)"
)
"""Texts that are signed or hashed."""


def fault_of(command: str) -> str | None:
    try:
        assert "relative/path" not in command, "it has a path without `advice.quoted`"
        paste(f"`{command}`")
    except (click.ClickException, AssertionError, ValueError) as error:
        return error.format_message() if isinstance(error, click.ClickException) else str(error)
    return None


def test_commands_in_messages_work_when_pasted():
    places = {
        command: path.relative_to(ROOT)
        for path, text in messages("quorumkit [a-z{]")
        if path not in NO_MESSAGES and not NO_COMMANDS.match(text)
        for command in COMMAND.findall(text)
    }
    assert {".py", ".go"} == {path.suffix for path in places.values()}
    faults = [f"{path}: `{command}`: {fault}" for command, path in places.items() if (fault := fault_of(command))]
    assert not faults, "\n".join(["complete these, or leave out `quorumkit` if they are not for the reader:", *faults])


@pytest.mark.parametrize(
    "command",
    [
        "quorumkit node replace",
        "quorumkit node repair NODE disk",
        "quorumkit up mynet",
        "quorumkit up -d mynet",
        "quorumkit accounts shows the balances",
        "quorumkit status --verbose",
    ],
)
def test_commands_that_would_fail_are_found(command):
    assert fault_of(command)

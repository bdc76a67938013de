"""Asks the user before a vote."""

from __future__ import annotations

import sys

import click

from quorumkit.cli.output import is_terminal


def asks(*, yes: bool = False, as_json: bool = False) -> bool:
    """Returns whether a command should ask the user. Scripts are never asked."""
    return not yes and not as_json and is_terminal(sys.stdin)


def confirm_final(subject: str) -> None:
    """Asks before a vote that cannot be undone, and ends the command unless the user agrees."""
    click.confirm(f"Vote to {subject}? There is no way back once the vote has passed", abort=True, err=True)

"""Fixtures for migrations between fake nodes."""

from __future__ import annotations

import contextlib
from unittest.mock import AsyncMock

import pytest

from quorumkit.cli.main import run
from quorumkit.migration import network_history
from quorumkit.operations.governance import voting
from quorumkit.operations.privacy import private
from support.commands import Result
from support.fake_migration import HEIGHT, serving


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr(private, "_POLL_INTERVAL", 0.001)
    monkeypatch.setattr(private, "_RETRY_DELAY", 0.001)
    monkeypatch.setattr(voting, "_POLL", 0.001)


@pytest.fixture(autouse=True)
def history(monkeypatch):
    """Stands in for the Go program, whose own tests have real blocks."""
    program = AsyncMock()
    program.export_history.return_value.block = HEIGHT
    for name in ("export_history", "add_history"):
        monkeypatch.setattr(network_history, name, getattr(program, name))
    return program


@pytest.fixture
def serve():
    """Returns `serving` as a function. The servers stop after the test."""
    with contextlib.ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(serving(*arguments, **options))


@pytest.fixture
def command(capsys, monkeypatch, tmp_path):
    """Returns a function that runs a command in this process, in the test's directory."""
    monkeypatch.chdir(tmp_path)
    return lambda *arguments: Result(run([str(each) for each in arguments]), *capsys.readouterr())

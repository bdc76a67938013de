"""A command knows whether systemd has started it, as only then a wrong PIN has its own exit code."""

import os

import pytest

from quorumkit.util.credentials import is_started_by_systemd


@pytest.mark.parametrize(
    ("variables", "parent", "expected"),
    [
        ({"INVOCATION_ID": "a", "SYSTEMD_EXEC_PID": "7"}, 1, True),
        ({"INVOCATION_ID": "a", "SYSTEMD_EXEC_PID": "5"}, 1, False),  # inherited by an orphan
        ({"INVOCATION_ID": "a"}, 1, True),  # systemd before version 248
        ({"INVOCATION_ID": "a"}, 5, False),  # a job of a runner that is a unit
        ({}, 1, False),  # a container
    ],
)
def test_only_the_units_own_command_counts(variables, parent, expected, monkeypatch):
    monkeypatch.setattr(os, "environ", variables)
    monkeypatch.setattr(os, "getpid", lambda: 7)
    monkeypatch.setattr(os, "getppid", lambda: parent)
    found = is_started_by_systemd()
    monkeypatch.undo()
    assert found is expected

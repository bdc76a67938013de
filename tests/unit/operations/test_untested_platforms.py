"""Untested features of a machine are reported."""

from __future__ import annotations

import platform
import sys

import pytest

from quorumkit.operations.checks import doctor as tested


def subjects() -> dict[str, str]:
    return {subject: text for subject, text, _ in tested.untested()}


def test_tested_machine_gets_no_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    monkeypatch.setattr(tested, "NEWEST_PYTHON", sys.version_info[:2])
    assert tested.untested() == []


@pytest.mark.parametrize("machine", ["aarch64", "riscv64"])
def test_untested_machine_is_reported(machine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "machine", lambda: machine)
    assert subjects()["machine"] == f"{machine}: not tested"


def test_newer_python_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tested, "NEWEST_PYTHON", (3, 10))
    assert "newer than the newest tested (3.10)" in subjects()["python"]


@pytest.mark.parametrize(
    ("value", "found"),
    [
        ("http://127.0.0.1:3128", "HTTPS_PROXY"),
        ("localhost:3128", "HTTPS_PROXY"),
        ("http://[::1]:3128", "HTTPS_PROXY"),
        ("http://proxy.example:3128", None),
        ("", None),
    ],
)
def test_proxy_unreachable_from_a_build_is_reported(value: str, found: str | None) -> None:
    assert tested.unreachable_proxy({"HTTPS_PROXY": value}) == found

"""Secrets in environment variables."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from quorumkit.platforms import node_program
from quorumkit.util.commands import MNEMONIC, PASSPHRASE


def test_background_programs_inherit_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    inherited: dict[str, str] = {}

    def start(*_: Any, env: dict[str, str], **__: Any) -> None:
        inherited.update(env)
        raise OSError("not started in this test")

    monkeypatch.setattr(subprocess, "Popen", start)
    for name in (MNEMONIC, PASSPHRASE, "OTHER"):
        monkeypatch.setenv(name, "text")
    with pytest.raises(OSError, match="not started"):
        node_program.NodeProgram(tmp_path, [tmp_path], network=tmp_path).spawn([])
    assert "OTHER" in inherited
    assert {MNEMONIC, PASSPHRASE}.isdisjoint(inherited)

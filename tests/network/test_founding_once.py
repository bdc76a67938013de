"""A founder whose directory is lost. tests/kubernetes has the same for a pod."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Binary
from quorumkit.model.engine import engine_profile
from support.commands import COMMAND
from support.networks import TIMEOUT, eventually, quorumkit
from support.ports import free_ports

pytestmark = pytest.mark.network


@contextlib.contextmanager
def founder(folder: Path, *more: str | Path) -> Iterator[None]:
    """Runs the node program as a systemd unit or a container would."""
    (folder / "ledger.yaml").write_text("name: ledger\nnodes: {validators: 1}\nmember: {name: bank, host: 127.0.0.1}\n")
    (folder / "secret").write_text("correct horse battery staple\n")
    ports = iter(free_ports(6))
    options = ["--exchange", "--spec=ledger.yaml", "--join-secret-file=secret", *more]
    options += [f"--{name}-bind=127.0.0.1:{next(ports)}" for name in ("exchange", "p2p", "rpc")]
    options += [f"--{name}-port={next(ports)}" for name in engine_profile("geth", "bft").ports("bft")]
    with subprocess.Popen([*COMMAND, "node", "run", "node", *options], cwd=folder) as program:
        try:
            yield
        finally:
            program.terminate()
            program.wait(TIMEOUT)


def problem(node: Path, code: str) -> dict[str, Any]:
    def look() -> Any:
        done = quorumkit("node", "status", node, "--json")
        problems = done.json[0].get("problems", []) if done.out.startswith("[") else []
        return next((each for each in problems if each["code"] == code), None)

    return dict(eventually(look, f"the problem {code}", pause=0.5))


def test_founder_with_an_empty_directory_waits_for_its_backup(bft: Binary, tmp_path: Path) -> None:
    node, mark = tmp_path / "node", tmp_path / "founded"
    with founder(tmp_path):
        assert problem(node, "founding_unmarked")["warning"]
        eventually((node / "genesis.json").exists, "the genesis")
    with founder(tmp_path, "--founded", mark):  # a network that is older than its mark
        eventually(mark.exists, "the mark")
    shutil.rmtree(node)

    with founder(tmp_path, "--founded", mark):
        lost = problem(node, "data_lost")

    assert "quorumkit restore" in lost["remedy"]
    assert not lost["warning"]
    assert [path.name for path in node.iterdir() if not path.name.startswith(".")] == []


def test_invited_node_with_an_empty_directory_names_the_loss(tmp_path: Path) -> None:
    done = quorumkit("node", "run", tmp_path / "node", "--invitation-file", tmp_path / "gone", "--host", "127.0.0.1")
    assert done.code == 2
    assert "its data is lost: restore its backup" in " ".join(done.err.split())


@pytest.mark.parametrize("place", ["founded", "false", "{node}/founded"])
def test_mark_must_outlast_the_directory(place: str, tmp_path: Path) -> None:
    node, secret = tmp_path / "node", tmp_path / "secret"
    secret.write_text("correct horse battery staple\n")
    options = ["--validators=1", "--peers=127.0.0.1", "--ordinal=1", f"--founded={place.format(node=node)}"]
    done = quorumkit("node", "run", node, "--exchange", "--join-secret-file", secret, *options)
    assert done.code == 2
    assert "absolute path outside" in " ".join(done.err.split())

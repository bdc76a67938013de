"""Every command, in a network's, a member's and a node's own directory. tests/kubernetes runs them in a pod."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.keys import LAST_HEIGHT
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.model.engine import engine_profile
from support.command_table import check_commands
from support.commands import COMMAND, Result
from support.networks import TIMEOUT, brought_up, eventually, quorumkit
from support.ports import free_ports

pytestmark = pytest.mark.network

PASSPHRASE = {"QUORUMKIT_PASSPHRASE": "these keys guard nothing"}


def done(*words: str | Path) -> Result:
    result = quorumkit(*words, env=PASSPHRASE)
    assert result.code == 0, result.err or result.out
    return result


def check_directory(path: Path, kind: str, node: str, folder: Path) -> None:
    check_commands(lambda words: quorumkit(*words, "-d", path, env=PASSPHRASE), kind, node, str(folder))


@pytest.fixture
def by_hand(bft: Binary, tmp_path: Path) -> Iterator[list[Path]]:
    """The directories of two validators that were started with `node run`, from a spec and a secret beside them."""
    (tmp_path / "ledger.yaml").write_text("name: ledger\nnodes: {validators: 2}\n")
    (tmp_path / "secret").write_text("correct horse battery staple\n")
    ports = iter(free_ports(12))
    exchanges = [f"127.0.0.1:{next(ports)}" for _ in range(2)]
    shared = {"SPEC": "ledger.yaml", "JOIN_SECRET_FILE": "secret", "PEERS": ",".join(exchanges)}
    environment = os.environ | {f"QUORUMKIT_{name}": value for name, value in shared.items()}
    paths, programs = [tmp_path / "bank", tmp_path / "insurer"], []
    for ordinal, (path, exchange) in enumerate(zip(paths, exchanges, strict=True), start=1):
        options = ["--exchange", "--ordinal", str(ordinal), "--exchange-bind", exchange]
        options += [f"--{name}-bind=127.0.0.1:{next(ports)}" for name in ("p2p", "rpc")]
        options += [f"--{name}-port={next(ports)}" for name in engine_profile("geth", "bft").ports("bft")]
        with path.with_suffix(".log").open("wb") as log:
            command = [*COMMAND, "node", "run", path.name, *options]
            programs.append(subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=log, stderr=log))
    try:
        for path in paths:
            eventually(lambda path=path: ": running" in quorumkit("node", "status", path).out, "both", pause=1)  # type: ignore[misc]
        yield paths
    finally:
        for record in tmp_path.glob("*/node.json"):
            quorumkit("down", record.parent)
        for program in programs:
            program.terminate()
            program.wait(TIMEOUT)


def test_commands_in_a_network_directory(bft: Binary, tmp_path: Path) -> None:
    with brought_up(tmp_path / "net", "-n", "1") as network:
        check_directory(network.path, "network", "node1", tmp_path)


def test_commands_in_a_members_directory(bft: Binary, tmp_path: Path) -> None:
    host = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.21"
    with brought_up(tmp_path / "ledger", "-n", "1", "--member", "bank", "--host", host) as network:
        check_directory(network.path, "member", "bank", tmp_path)


def test_commands_in_a_nodes_directory_and_its_return_from_a_backup(by_hand: list[Path], tmp_path: Path) -> None:
    insurer = by_hand[1]
    check_directory(insurer, "node", "node2", tmp_path)

    done("down", insurer)
    voted = last_signed(insurer)
    shutil.rmtree(insurer)
    for name in ("ledger.yaml", "secret"):  # they were on the same disk
        (tmp_path / name).rename(tmp_path / f"lost-{name}")
    done("restore", tmp_path / "node.backup", tmp_path / "back")
    assert last_signed(tmp_path / "back") == LAST_HEIGHT, "it signs nothing until it knows the others' height"

    # Blocks need both validators, so the chain has stopped at a height at which the lost one may have voted.
    assert "validators resume" in quorumkit("up", tmp_path / "back").err
    assert voted is not None
    assert voted <= (last_signed(tmp_path / "back") or 0) < LAST_HEIGHT
    done("validators", "resume", "--force", "-d", tmp_path / "back")
    done("verify", tmp_path / "back")

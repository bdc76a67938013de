"""The systemd units are valid, and their commands start and stop nodes. systemd itself does not run them here."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from support.commands import COMMAND
from support.paths import ROOT
from support.ports import free_ports
from support.waiting import poll

pytestmark = [
    pytest.mark.network,
    pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not on PATH"),
]

PAGE = ROOT / "docs/how-to/start-at-boot.md"


def quorumkit(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*COMMAND, *arguments], capture_output=True, text=True, check=False)


def verify(unit: str, folder: Path) -> None:
    """Fails on warnings too: systemd ignores a setting that it cannot read."""
    path = folder / "quorumkit-test.service"
    path.write_text(unit)
    done = subprocess.run(["systemd-analyze", "verify", path], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if path.name in line]) == (0, []), done.stderr


def words(unit: str, setting: str) -> list[str]:
    lines = re.findall(rf"(?m)^{setting}=(.*)$", unit)
    return [word.replace("%%", "%") for line in lines for word in shlex.split(line)]


def test_network_unit_starts_and_stops_the_network(bft: Binary, tmp_path: Path) -> None:
    directory = tmp_path / "100% my" / "bank"
    assert quorumkit("init", "-n", "1", directory).returncode == 0
    unit = quorumkit("systemd", directory).stdout
    verify(unit, tmp_path)
    environment = dict(word.split("=", 1) for word in words(unit, "Environment"))

    def state_after(setting: str) -> str:
        subprocess.run(words(unit, setting), env=environment, cwd="/", check=True)
        return str(json.loads(quorumkit("status", directory, "--json").stdout)["nodes"][0]["state"])

    try:
        assert state_after("ExecStart") == "running"
    finally:
        assert state_after("ExecStop") == "stopped"


@pytest.mark.parametrize(
    ("folder", "runtime", "message"),
    [("a", "compose", "Docker starts this network"), ("a\nUser=root", "process", "cannot contain the character")],
)
def test_unit_is_refused(folder: str, runtime: str, message: str, tmp_path: Path) -> None:
    (tmp_path / folder).mkdir()
    (tmp_path / folder / "quorumkit.yaml").write_text(f"name: bank\nruntime: {runtime}\n")
    done = quorumkit("systemd", tmp_path / folder)
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


def test_node_unit_of_the_manual_runs_a_node(bft: Binary, tmp_path: Path) -> None:
    """Uses the page's unit and settings, with a network of one node, and with this test's paths and ports."""
    page = PAGE.read_text().replace("/usr/local/bin", str(Path(sys.executable).parent))
    page = re.sub("/var/lib/quorumkit|/etc/quorumkit", str(tmp_path), page)
    [unit], [settings] = (re.findall(rf"```{kind}\n(.*?)```", page, re.DOTALL) for kind in ("systemd", "ini"))
    verify(unit, tmp_path)
    (tmp_path / "join-secret").write_text("a secret that is long enough")
    (tmp_path / "join-secret").chmod(0o600)
    environment = dict(re.findall(r"(?m)^(\w+)=(.*)$", settings)) | {"QUORUMKIT_NODES": "1"}
    exchange, p2p, rpc, consensus, light = free_ports(5)
    options = [f"--exchange-bind=127.0.0.1:{exchange}", f"--p2p-bind=127.0.0.1:{p2p}", f"--rpc-bind=127.0.0.1:{rpc}"]
    options += [f"--bft-port={consensus}", f"--light-port={light}", "--ordinal=1", "--host=127.0.0.1"]
    with subprocess.Popen([*words(unit, "ExecStart"), *options], env=environment | cache_of(bft), cwd="/") as node:

        def is_verified() -> bool:
            assert node.poll() is None
            return quorumkit("verify", "--rpc", f"http://127.0.0.1:{rpc}").returncode == 0

        try:
            poll(is_verified, "the node is verified", timeout=240, pause=2)
        finally:
            node.terminate()
    assert node.returncode == 0


def cache_of(client: Binary) -> dict[str, str]:
    return {"QUORUMKIT_CACHE": str(client.path.parents[2])}

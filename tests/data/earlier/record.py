"""Records what a release writes, so that tests can open it with today's code.

    .venv/bin/python tests/data/earlier/record.py 0.1.0 /path/to/that/release/.venv/bin

The release must be installed there, with its clients built or buildable. The files are written beside this script, and
what was true of the networks into `facts.json`.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import tarfile
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).resolve().parent
PASSPHRASE = "these keys guard nothing"
_LEFT_OUT = (".state", "geth.ipc", "LOCK", "LOG", "directory.lock", "pins.json", ".signed.lock")

_CHART_VALUES = """
import json, sys
from quorumkit.image.build import image_tag
from quorumkit.render.chart import chart_values
from quorumkit.spec import NetworkSpec
spec = NetworkSpec(name="chart")
print(json.dumps(chart_values(spec, image=image_tag(spec.engine.kind, spec.engine.version)), indent=2))
"""


class Recorder:
    """Makes networks with one release, in a folder that is removed afterwards."""

    def __init__(self, programs: Path, folder: Path) -> None:
        self._programs = programs
        self._folder = folder
        self._facts = json.loads((FOLDER / "facts.json").read_bytes())

    def run(self, *words: str) -> str:
        """Runs a command of the release and returns its output."""
        environment = os.environ | {"QUORUMKIT_PASSPHRASE": PASSPHRASE}
        command = [str(self._programs / "quorumkit"), *words]
        return subprocess.run(
            command, cwd=self._folder, env=environment, check=True, stdout=subprocess.PIPE, text=True, timeout=900
        ).stdout

    def python(self, script: str) -> str:
        """Runs a script with the release's Python and returns its output."""
        command = [str(self._programs / "python"), "-P", "-c", script]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout

    def note(self, name: str, told: dict[str, Any]) -> None:
        """Notes what `up --verify --json` printed of a network that runs."""
        fields = ("role", "account", "validator_address", "tm_key", "enode", "rpc_url")
        verified = told["verify"]
        self._facts[name] = {
            "genesis_hash": _genesis_hash(told["nodes"][0]["rpc_url"]),
            "contract": verified["contract"],
            "block": verified["block"],
            "block_hash": verified["block_hash"],
            "nodes": {
                node["name"]: {field: node[field] for field in fields if field in node} for node in told["nodes"]
            },
        }

    def keep(self, name: str) -> None:
        """Packs a network's directory, without what only a running node needs."""

        def wanted(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
            if member.uid == os.getuid():  # a container's user stays
                member.uid = member.gid = 0
            member.uname = member.gname = ""
            parts = Path(member.name).parts
            return None if set(parts) & set(_LEFT_OUT) or not (member.isfile() or member.isdir()) else member

        with tarfile.open(FOLDER / f"{name}.tar.xz", "w:xz", preset=9) as archive:
            archive.add(self._folder / name, name, filter=wanted)

    def keep_file(self, name: str) -> None:
        shutil.copyfile(self._folder / name, FOLDER / name)

    def finish(self) -> None:
        (FOLDER / "facts.json").write_text(json.dumps(self._facts, indent=2) + "\n", encoding="utf-8")


def _genesis_hash(url: str) -> str:
    question = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBlockByNumber", "params": ["0x0", False]}
    request = urllib.request.Request(url, json.dumps(question).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=30) as answer:
        return str(json.load(answer)["result"]["hash"])


def clique(release: Recorder) -> None:
    """Records a network of processes."""
    release.note("clique", json.loads(release.run("up", "clique", "-n", "3", "--observers", "1", "--verify", "--json")))
    release.run("down", "clique")
    release.keep("clique")


def replaced(release: Recorder) -> None:
    """Records nodes that share nothing, of which one lost its disk."""
    release.run("up", "replaced", "--exchange", "-n", "3")
    _lose_disk(release, "replaced", "node3")
    release.note("replaced", json.loads(release.run("up", "replaced", "--verify", "--json")))
    release.run("down", "replaced")
    release.keep("replaced")


def compose(release: Recorder) -> None:
    """Records a Compose project; needs Docker."""
    words = ("--runtime", "compose", "-n", "2", "--verify", "--json")
    release.note("compose", json.loads(release.run("up", "compose", *words)))
    release.run("down", "compose")
    release.keep("compose")


def chart_values(release: Recorder) -> None:
    """Records what `up --runtime kubernetes` gives the chart."""
    (FOLDER / "chart-values.json").write_text(release.python(_CHART_VALUES), encoding="utf-8")


def _lose_disk(release: Recorder, network: str, node: str) -> None:
    release.run("down", network)
    shutil.rmtree(release._folder / network / "nodes" / node)
    starting = subprocess.Popen(
        [release._programs / "quorumkit", "up", network], cwd=release._folder, stderr=subprocess.DEVNULL
    )
    deadline = time.monotonic() + 120
    while True:
        try:
            release.run("node", "replace", node, "-d", network)
            break
        except subprocess.CalledProcessError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)
    starting.wait(300)


def bft(release: Recorder) -> None:
    """Records the default consensus kind as processes, its backup, and its state."""
    release.note("bft", json.loads(release.run("up", "bft", "-n", "3", "--verify", "--json")))
    release.run("export", "state", "bft", "--to", "bft.state")
    release.run("down", "bft")
    release.run("backup", "bft", "--to", "bft.backup")
    release.keep("bft")
    release.keep_file("bft.state")
    release.keep_file("bft.backup")


_PRINTED = """
init NET -n 4
up NET
status NET
verify NET
check NET
connect NET
accounts -d NET
members list -d NET
validators list -d NET
console node1 --exec 1 -d NET
exec node1 -d NET -- true
node stop node4 -d NET
node start node4 -d NET
node restart node4 -d NET
node add -d NET
validators add node5 -d NET
validators remove node5 -d NET
members deny node5 -d NET
members allow node5 -d NET
node remove node5 -d NET
load NET --seconds 2
fault pause node2 --for 1 -d NET
fault kill node2 -d NET
fault list NET
fault heal -d NET
export state NET --to NET.state
backup NET --to NET.backup
backup verify NET.backup
down NET
destroy NET --yes
restore NET.backup NET
"""
"""Commands whose output programs read, in an order in which each succeeds."""

_GROUPS = ("members", "validators", "node", "fault", "export", "backup")


def printed(release: Recorder) -> None:
    """Records what commands print with `--json`, by command."""
    outputs = {}
    for line in _PRINTED.strip().splitlines():
        words = [word.replace("NET", "printed") for word in line.split()]
        name = " ".join(words[: 2 if words[0] in _GROUPS and words[1] != "printed" else 1])
        place = words.index("--") if "--" in words else len(words)
        outputs[name] = json.loads(release.run(*words[:place], "--json", *words[place:]))
    (FOLDER / "printed.json").write_text(json.dumps(outputs, indent=1) + "\n", encoding="utf-8")


RELEASES = {"0.1.0": (clique, replaced, compose, chart_values), "0.2.0": (bft, printed)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", choices=RELEASES)
    parser.add_argument("programs", type=Path, help="the `bin` directory that the release is installed in")
    parser.add_argument("--only", help="one of what is recorded of it, such as clique")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorumkit-record-") as folder:
        release = Recorder(arguments.programs.absolute(), Path(folder))
        for record in RELEASES[arguments.release]:
            if arguments.only in (None, record.__name__):
                record(release)
                release.finish()


if __name__ == "__main__":
    main()

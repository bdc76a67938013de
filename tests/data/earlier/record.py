"""Records what a release writes, so that tests can open it with today's code.

    .venv/bin/python tests/data/earlier/record.py 0.1.0 /path/to/that/release/.venv/bin

The release must be installed there, with its clients built or buildable. The files are written beside this script, and
what was true of the networks into `facts.json`.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

import rlp
from eth_account import Account

FOLDER = Path(__file__).resolve().parent
sys.path.insert(0, str(FOLDER.parent.parent))

from support import cells  # noqa: E402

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

_PINS = """
import pathlib
from quorumkit.pins import Pin, check_pins
check_pins(pathlib.Path({folder!r}), {{"compose.image": Pin("node:1", "sha256:" + "1" * 64, is_image=True)}})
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

    def note(self, name: str, started: dict[str, Any], **more: Any) -> None:
        """Notes what `up --verify --json` printed of a network that runs, and further facts."""
        fields = ("role", "account", "validator_address", "tm_key", "enode", "rpc_url")
        verified = started["verify"]
        self._facts[name] = {
            "genesis_hash": _ask(started["nodes"][-1]["rpc_url"], "eth_getBlockByNumber", "0x0", False)["hash"],
            "contract": verified["contract"],
            "block": verified["block"],
            "block_hash": verified["block_hash"],
            "nodes": {
                node["name"]: {field: node[field] for field in fields if field in node} for node in started["nodes"]
            },
            **more,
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


def _ask(url: str, method: str, *params: Any) -> Any:
    question = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    request = urllib.request.Request(url, json.dumps(question).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=120) as response:
        answer = json.load(response)
    if "error" in answer:
        raise RuntimeError(f"{method}: {answer['error']}")
    return answer["result"]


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


def pins(release: Recorder) -> None:
    """Records the digest of an image."""
    release.python(_PINS.format(folder=str(FOLDER)))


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


class _PrivateContracts:
    """Creates and uses private contracts, and notes their parties and receipts."""

    def __init__(self, nodes: list[dict[str, Any]]) -> None:
        self._nodes = {node["name"]: node for node in nodes}
        self.contracts: dict[str, dict[str, Any]] = {}
        self.receipts: list[dict[str, Any]] = []

    def ask(self, node: str, method: str, *params: Any) -> Any:
        return _ask(self._nodes[node]["rpc_url"], method, *params)

    def fields(self, sender: str, parties: list[str]) -> dict[str, Any]:
        recipients = [self._nodes[name]["tm_key"] for name in parties if name != sender]
        return {"from": self._nodes[sender]["account"], "gas": cells.GAS, "privateFor": recipients}

    def mined(self, sender: str, sent: str) -> dict[str, Any]:
        """Waits until all nodes have a transaction, and returns the sender's receipt."""
        for node in self._nodes:
            while not self.ask(node, "eth_getTransactionReceipt", sent):
                time.sleep(0.1)
        receipt: dict[str, Any] = self.ask(sender, "eth_getTransactionReceipt", sent)
        kept = ("transactionHash", "status", "gasUsed", "contractAddress", "logs")
        self.receipts.append({"node": sender} | {field: receipt[field] for field in kept})
        return receipt

    def create(self, name: str, parties: list[str], code: str = cells.CREATION) -> str:
        sent = self.ask(parties[0], "eth_sendTransaction", self.fields(parties[0], parties) | {"data": code})
        self.contracts[name] = {"address": self.mined(parties[0], sent)["contractAddress"], "parties": parties}
        return str(self.contracts[name]["address"])

    def transaction(self, sender: str, name: str, data: str) -> dict[str, Any]:
        contract = self.contracts[name]
        return self.fields(sender, contract["parties"]) | {"to": contract["address"], "data": data}

    def call(self, sender: str, name: str, *call: Any) -> None:
        self.mined(sender, self.ask(sender, "eth_sendTransaction", self.transaction(sender, name, cells.call(*call))))

    def create_signed(self, name: str, parties: list[str]) -> None:
        """Creates a contract as web3js-quorum does: the transaction is signed with the hash of a stored payload."""
        sender, fields = parties[0], self.fields(parties[0], parties)
        payload = json.dumps({"payload": base64.b64encode(bytes.fromhex(cells.CREATION[2:])).decode()})
        request = urllib.request.Request(_MANAGER + "/storeraw", payload.encode(), {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=120) as response:
            payload_hash = base64.b64decode(json.load(response)["key"])
        unsigned = {"nonce": 0, "gasPrice": 0, "gas": int(cells.GAS, 16), "to": b"", "value": 0, "data": payload_hash}
        signed = rlp.decode(Account.create().sign_transaction(unsigned).raw_transaction)
        signed[6] = bytes([signed[6][0] + 10])  # v is 37 or 38
        raw = "0x" + rlp.encode(signed).hex()
        sent = self.ask(sender, "eth_sendRawPrivateTransaction", raw, {"privateFor": fields["privateFor"]})
        self.contracts[name] = {"address": self.mined(sender, sent)["contractAddress"], "parties": parties}

    def request_extension(self, name: str, party: str) -> str:
        contract, new = self.contracts[name], self._nodes[party]
        sender = contract["parties"][0]
        arguments = (contract["address"], new["tm_key"], new["account"], {"from": self._nodes[sender]["account"]})
        return str(
            self.mined(sender, self.ask(sender, "quorumExtension_extendContract", *arguments))["contractAddress"]
        )

    def extend(self, name: str, party: str) -> None:
        request, parties = self.request_extension(name, party), self.contracts[name]["parties"]
        for voter in (*parties[1:], party):
            vote = (request, True, {"from": self._nodes[voter]["account"]})
            self.mined(voter, self.ask(voter, "quorumExtension_approveExtension", *vote))
        while self.ask(party, "quorumExtension_getExtensionStatus", request) != "DONE":
            time.sleep(0.1)
        self.contracts[name]["parties"] = [*parties, party]

    def note_values(self) -> None:
        for contract in self.contracts.values():
            read = (contract["address"], "0x0", "latest")
            (contract["value"],) = {int(self.ask(node, "eth_getStorageAt", *read), 16) for node in contract["parties"]}


_MANAGER = "http://127.0.0.1:19081"


def private(release: Recorder) -> None:
    """Records private contracts of the first payload version, a transaction in the journal, and a backup."""
    release.run("init", "private", "-n", "1", "--observers", "2", "--private")
    configuration = release._folder / "private/nodes/node1/tm/tm.conf"
    original = configuration.read_text(encoding="utf-8")
    configuration.write_text(f"{original}privateport = {_MANAGER.rpartition(':')[2]}\n", encoding="utf-8")
    try:
        started = json.loads(release.run("up", "private", "--verify", "--timeout", "600", "--json"))
        made = _PrivateContracts(started["nodes"])
        pair = ["node1", "node2"]
        implementation = made.create("pair", pair)
        made.call("node2", "pair", "write", 1)
        triple = made.create("triple", [*pair, "node3"])
        made.call("node3", "triple", "write", 2)
        made.call("node1", "pair", "copy", triple)  # fails: this version cannot read contracts of other parties
        made.call("node1", "pair", "spawn", 1)
        made.contracts["child"] = {"address": cells.child_address(implementation, 1), "parties": pair}
        made.call("node1", "child", "write", 3)
        made.create("extended", pair)
        made.call("node1", "extended", "write", 4)
        made.extend("extended", "node3")
        made.call("node3", "extended", "write", 5)
        made.create("proxy", pair, cells.proxy_creation(implementation))
        made.call("node1", "proxy", "write", 6)
        made.extend("proxy", "node3")
        made.call("node1", "proxy", "write", 7)  # succeeds without a write: the implementation has other parties
        made.create_signed("signed", ["node1", "node3"])
        made.call("node3", "signed", "write", 8)
        made.create("requested", pair)
        request = made.request_extension("requested", "node3")  # nobody approves it
        made.create("journal", ["node2", "node3"])
        made.note_values()
        release.run("node", "stop", "node1", "--yes", "-d", "private")
        waiting = made.ask("node2", "eth_sendTransaction", made.transaction("node2", "journal", cells.call("write", 9)))
        made.contracts["journal"]["value"] = 9
        facts = {"contracts": made.contracts, "receipts": made.receipts, "request": request, "waiting": waiting}
        release.note("private", started, private=facts)
    finally:
        release.run("down", "private")
    configuration.write_text(original, encoding="utf-8")
    release.run("backup", "private", "--to", "private.backup")
    release.keep("private")
    release.keep_file("private.backup")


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


RELEASES = {"0.1.0": (clique, replaced, compose, chart_values), "0.2.0": (bft, printed, pins), "c5d2a8d": (private,)}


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

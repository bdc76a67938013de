"""The story of the guide for several organisations, and its middle part with nodes of an earlier release."""

from __future__ import annotations

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from support import tutorial
from support.commands import Result
from support.company_networks import PASSWORD, PROXY_PORT, Companies, is_tls_1_3, streams_in
from support.networks import TIMEOUT, destroy, eventually, quorumkit
from support.paths import ROOT
from support.releases import release_environment
from support.tutorial import SUBNET

pytestmark = pytest.mark.network

PAGE = ROOT / "docs/how-to/several-organisations.md"
STORY = ("Found the network", "Settings of your own")

EARLIER = "3c8a85f35"
"""The last commit before invitations and expulsions."""


@pytest.fixture
def other_build(bft: Binary, tmp_path: Path) -> Path:
    """A client that works like the installed one, but has another digest."""
    path = Path(shutil.copy(bft.path, tmp_path / "geth"))
    with path.open("ab") as file:
        file.write(b"\0")
    return path


def test_no_step_names_the_folder_of_another_organisation() -> None:
    steps = list(tutorial.steps(PAGE, *STORY))
    assert {step.who for step in steps} == {"bank", "insurer", "port", "customs", "shipper"}
    assert [step.command for step in steps if re.search(r"\.\./(?!mail/)", step.command)] == []


def test_story_behind_firewalls_with_a_balancer_and_a_proxy(other_build: Path, tmp_path: Path) -> None:
    names = ("bank", "insurer", "port", "customs", "shipper")
    (tmp_path / "mail").mkdir()
    (password := tmp_path / "password").write_text(PASSWORD)
    links = {
        "insurer": {"port": 443, "listen_port": 8443},
        "port": {"proxy": f"http://ledger@proxy.example:{PROXY_PORT}", "proxy_password_file": str(password)},
    }
    changes = {"8443": "443", "127.0.0.12:": "127.0.0.1:", "/opt/geth/geth": str(other_build)}
    for number, name in enumerate(names, 11):
        changes[f"127.0.0.{number}"] = f"{name}.example"
    for name, link in links.items():
        # The companies share one cache, so each would leave the usual port to the one before it.
        (tmp_path / f"{name}.yaml").write_text(json.dumps({"member": {"link": link}, "ports": {"rpc": 8545}}))
        changes[f"--host {name}"] = f"--spec ../{name}.yaml --host {name}"
    with Companies(tmp_path, [*names, "proxy"]) as companies:
        companies.connect(behind_proxy="port")
        companies.add_balancer("insurer", 8443)
        capture = companies.capture()
        try:
            tutorial.follow(*STORY, tmp_path, changes, PAGE, companies.inside)
            nodes = {name: quorumkit("status", tmp_path / name / "ledger", "--json").json["nodes"][0] for name in names}
            assert [node["peers"] for node in nodes.values()] == [3, 3, 0, 3, 3]
            assert [each for node in nodes.values() for each in node["problems"] if "127." in each["text"]] == []
            assert [name for name in names if name != "port" and "link_" in str(nodes[name]["problems"])] == []
            secrets = ["-e", PASSWORD, "-e", base64.b64encode(f"ledger:{PASSWORD}".encode())]
            assert not subprocess.run(
                ["grep", "-rlF", *secrets, tmp_path / "port"], capture_output=True, check=False
            ).stdout
        finally:
            for ledger in tmp_path.glob("*/ledger"):
                destroy(ledger)
        assert companies.refused == 0
    assert "CONNECT insurer.example:443" in companies.proxy_log.read_text()
    streams = streams_in(capture)
    assert sum(map(len, streams)) > 1_000_000
    assert [stream[:100] for stream in streams if not is_tls_1_3(stream)] == []


@pytest.mark.slow
@pytest.mark.parametrize("ports", [{}, {" --link-port 8443": "", "port 8443": "ports …"}], ids=["link", "five ports"])
def test_story_of_five_organisations(other_build: Path, tmp_path: Path, ports: dict[str, str]) -> None:
    (tmp_path / "mail").mkdir()
    try:
        tutorial.follow(*STORY, tmp_path, ports | {"127.0.0.": f"{SUBNET}.", "/opt/geth/geth": str(other_build)}, PAGE)
        expelled = quorumkit("status", tmp_path / "port/ledger", "--json").json["nodes"][0]
        newcomer = quorumkit("status", tmp_path / "shipper/ledger", "--json").json["nodes"][0]
        assert (expelled["peers"], newcomer["peers"]) == (0, 3)
        assert expelled["block"] < newcomer["block"]
    finally:
        for ledger in tmp_path.glob("*/ledger"):
            destroy(ledger)


class Organisations:
    """Four organisations that follow the guide of the earlier release: a shared spec, peer list and join secret."""

    names = ("bank", "insurer", "port", "customs")

    def __init__(self, folder: Path, more_spec: str) -> None:
        self.folder = folder
        self._programs: dict[str, subprocess.Popen[bytes]] = {}
        for name in self.names:
            (folder / name).mkdir(mode=0o700)
            (folder / name / "join-secret").write_text("a join secret of some length")
            spec = "name: ledger\nchain_id: 4711\nnodes: {validators: 4}\ntransaction_manager: {}\n"
            (folder / name / "ledger.yaml").write_text(spec + more_spec)

    def start(self, name: str, *, earlier: bool) -> None:
        ordinal = self.names.index(name) + 1
        options = ["--exchange", "--ordinal", str(ordinal), "--spec=ledger.yaml", "--join-secret-file=join-secret"]
        options += ["--peers", ",".join(f"{SUBNET}.{20 + each}" for each in (1, 2, 3, 4))]
        ports = {"exchange": 9546, "p2p": 30303, "tm": 9001, "rpc": 8545}
        options += [f"--{kind}-bind={SUBNET}.{20 + ordinal}:{port}" for kind, port in ports.items()]
        with (self.folder / name / "log").open("ab") as log:
            self._programs[name] = subprocess.Popen(
                [sys.executable, "-P", "-m", "quorumkit", "node", "run", "node", *options],
                cwd=self.folder / name,
                env=os.environ | release_environment(EARLIER if earlier else None),
                stdout=log,
                stderr=log,
            )

    def stop(self, name: str) -> None:
        self.run(name, "down")
        self._programs[name].wait(TIMEOUT)

    def stop_all(self) -> None:
        for node in self.folder.glob("*/node"):
            quorumkit("down", node)
        for program in self._programs.values():
            program.terminate()
            program.wait(TIMEOUT)

    def run(self, name: str, *words: str | Path) -> Result:
        """Runs a command of this release in an organisation's node directory."""
        result = quorumkit(*words, "-d", self.folder / name / "node", env={"QUORUMKIT_PASSPHRASE": "guards nothing"})
        assert result.code in (0, 3), result.err or result.out
        return result

    def wait_for(self, name: str, expected: str, *words: str) -> None:
        node = self.folder / name / "node"
        eventually(lambda: re.search(expected, quorumkit(*words, "-d", node).out), f"{name}: {expected}", pause=1)

    def until_running(self, name: str) -> None:
        self.wait_for(name, '"state": "running"', "status", "--json")

    def upgrade(self, *names: str) -> None:
        """Restarts nodes with this release, one by one."""
        for name in names:
            self.stop(name)
            self.start(name, earlier=False)
            self.until_running(name)

    def until_all_validators_are_seen(self, *names: str) -> None:
        """A node looks at its connections every five seconds, and counts a returned validator as absent until then."""
        for name in names:
            self.wait_for(name, r'"absent_validators": \[\]', "status", "--json")


@pytest.fixture
def earlier_network(bft: Binary, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Organisations]:
    network = Organisations(tmp_path, getattr(request, "param", ""))
    try:
        for name in network.names:
            network.start(name, earlier=True)
        for name in network.names:
            network.until_running(name)
        yield network
    finally:
        network.stop_all()
        destroy(tmp_path / "shipper")


@pytest.mark.slow
def test_middle_of_the_story_with_nodes_of_an_earlier_release(earlier_network: Organisations, tmp_path: Path) -> None:
    network = earlier_network
    contract = network.run("bank", "console", "--exec", "storage.deploy(7, ['node2', 'node3']).address").out.strip()

    def change(value: int, parties: list[str]) -> None:
        network.run("bank", "console", "--exec", f"storage.set(storage.at({contract}), {value}, {parties})")

    def until_insurer_reads(value: int) -> None:
        network.wait_for("insurer", f"^{value}$", "console", "--exec", f"storage.at({contract}).get()")

    # The insurer is restored with this release, so from here on nodes of both releases run together.
    until_insurer_reads(7)
    network.run("insurer", "backup", "--to", tmp_path / "insurer/backup")
    change(8, ["node2", "node3"])
    network.stop("insurer")
    shutil.rmtree(tmp_path / "insurer/node")
    network.run("insurer", "restore", tmp_path / "insurer/backup")
    network.run("insurer", "up")
    until_insurer_reads(8)

    # The earlier nodes accept an invited node for its join secret.
    (tmp_path / "invitation").write_text(network.run("insurer", "members", "invite", "shipper").out)
    shipper = tmp_path / "shipper"
    joined = quorumkit(
        "join", shipper, "--invitation-file", tmp_path / "invitation", "--host", f"{SUBNET}.25", "--json"
    )
    assert (joined.code, joined.json["nodes"][0]["peers"]) == (0, 4), joined.out
    assert [log for log in tmp_path.glob("*/log") if "refused [" in log.read_text()] == []

    network.upgrade("bank", "customs")  # the port has stopped looking after its node
    network.until_all_validators_are_seen("bank", "customs", "insurer")

    for name in ("bank", "customs", "insurer", "bank"):
        network.run(name, "members", "expel", "node3")
    change(9, ["node2"])
    until_insurer_reads(9)
    network.wait_for("port", '"peers": 0', "status", "--json")
    eventually(lambda: quorumkit("status", shipper, "--json").json["nodes"][0]["expected_peers"] == 3, "the shipper")


@pytest.mark.slow
@pytest.mark.parametrize("earlier_network", ["genesis: {node_balance: 0}\n"], indirect=True, ids=["no-ether"])
def test_members_without_ether_expel_one_that_keeps_an_earlier_release(earlier_network: Organisations) -> None:
    network, others = earlier_network, ("insurer", "port", "customs")
    network.upgrade(*others)
    network.until_all_validators_are_seen(*others)

    refused = quorumkit("rules", "set", "--gas-limit", "800000000", "-d", network.folder / "insurer/node")
    assert (refused.code, "node1: the release lacks the grant" in refused.err) == (1, True), refused.err

    for name in others:
        network.run(name, "members", "expel", "node1")
    network.wait_for("port", "node1.*expelled", "members", "list")

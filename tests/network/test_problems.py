"""Real faults of real members, and what each output of the member that can act says about them."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorumkit.dashboard.health import summarize_health
from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.addons import prometheus_config, shared_file
from quorumkit.util.files import cache_directory
from support import cells
from support.members import NAMES, edit_spec, four_members, own_status, send, waiting_for
from support.networks import RunningNetwork, destroy, eventually, kill_all, quorumkit
from support.ports import free_ports

pytestmark = [
    pytest.mark.network,
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus (Debian: prometheus)"),
]

UNRELATED = {"QuorumkitValidatorMissesTurns", "QuorumkitDiskFills"}
"""The first alert remembers for ten minutes that a validator was away. The second is about this machine's disk."""


@dataclass
class Consortium:
    """Four validators, each a member of its own. A Prometheus scrapes only the insurer's node."""

    bank: RunningNetwork
    insurer: RunningNetwork
    carrier: RunningNetwork
    auditor: RunningNetwork
    folder: Path
    metrics_url: str
    prometheus_url: str

    def alerts(self) -> set[str]:
        """Returns the alerts whose conditions hold. They fire once these have lasted."""
        with contextlib.suppress(OSError):
            return {each["labels"]["alertname"] for each in json.loads(get(self.prometheus_url))["data"]["alerts"]}
        return {"Prometheus is starting"}

    def back_up(self, member: RunningNetwork) -> Path:
        backup = self.folder / f"{member.path.parent.name}.backup"
        member.run("backup", "--output", backup, "--passphrase-file", self.folder / "passphrase")
        return backup

    def restore(self, backup: Path, path: Path) -> None:
        done = quorumkit("restore", backup, path, "--passphrase-file", self.folder / "passphrase")
        assert done.code == 0, done.err

    def assert_shown(self, code: str, words: str, alert: str, *, fails: bool = True) -> None:
        """Asserts that all of the insurer's outputs show the problem, within a minute."""
        insurer = self.insurer
        eventually(lambda: code in codes_of(insurer), f"the problem {code}", timeout=60, pause=0.5)
        assert words in insurer.run("status").out
        for command in (("check", "--timeout", "0"), ("doctor",)):
            done = quorumkit(*command, insurer.path)
            assert (done.code, words in done.out) == (int(fails), True), done.out + done.err
        health = summarize_health("bft", [NodeStatus.from_json(own_status(insurer))], unseen=3)
        assert health.level != "good" and any(words in reason.text for reason in health.reasons)
        assert f'code="{code}"' in get(self.metrics_url)
        eventually(lambda: alert in self.alerts(), alert, timeout=30, pause=0.5)

    def assert_healthy(self) -> None:
        for member in (self.bank, self.insurer, self.carrier, self.auditor):
            eventually(lambda member=member: not codes_of(member), f"no problem on {member.path}", pause=0.5)
        checked = self.insurer.run("check", "--json").json
        assert not any("ports" in text for text in checked["others"]["not_checked"])
        eventually(lambda: self.alerts() <= UNRELATED, "no alert", timeout=30, pause=0.5)


def get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10) as answer:
        return answer.read().decode()


def codes_of(member: RunningNetwork) -> set[str]:
    return {problem["code"] for problem in own_status(member)["problems"] or ()}


def vote_in(name: str, voters: list[RunningNetwork]) -> None:
    for number, voter in enumerate(voters, start=1):
        eventually(lambda voter=voter: name in voter.on_node("members list").out, f"{name} is known", pause=0.5)
        voter.on_node("validators add", name, "--force", code=0 if number == len(voters) else 3)


@pytest.fixture
def consortium(bft, tmp_path: Path) -> Iterator[Consortium]:
    with four_members(tmp_path) as members, contextlib.ExitStack() as stack:
        bank, insurer, *_ = members
        health, web = free_ports(2)
        (tmp_path / "passphrase").write_text("a long passphrase for the test")
        found = Consortium(
            *members, tmp_path, f"http://127.0.0.1:{health}/metrics", f"http://127.0.0.1:{web}/api/v1/alerts"
        )
        insurer.down()
        edit_spec(insurer, "ports", health=health)
        insurer.up()
        for name, voters in zip(NAMES[1:], ([bank], [bank, insurer], [bank, insurer]), strict=True):
            vote_in(name, voters)
        config = prometheus_config([f"127.0.0.1:{health}"], "rules.yaml")
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        (tmp_path / "rules.yaml").write_bytes(shared_file("rules.yaml"))
        (tmp_path / "prometheus.yml").write_text(json.dumps(config))
        log = stack.enter_context((tmp_path / "prometheus.log").open("w"))
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=samples"]
        server = stack.enter_context(
            subprocess.Popen([*command, f"--web.listen-address=127.0.0.1:{web}"], cwd=tmp_path, stderr=log)
        )
        stack.callback(server.kill)
        yield found


def validator_is_down(net: Consortium) -> None:
    assert 'quorumkit_quorum{network="ledger",node="node2",role="validator"} 3.0' in get(net.metrics_url)
    kill_all(net.auditor.path)
    net.assert_shown("validator_absent", "the validator auditor is not connected", "QuorumkitValidatorAbsent")
    assert "the validator auditor is not connected" in net.insurer.run("up").out
    assert "4 validators, 3 running" in net.insurer.run("validators").out
    net.auditor.up()


def decision_waits(net: Consortium) -> None:
    net.bank.on_node("rules set", "--gas-limit", "90000000", code=3)
    net.assert_shown("decision_waits", "a decision waits for", "QuorumkitDecisionWaits", fails=False)
    for member in (net.insurer, net.carrier, net.auditor):
        member.on_node("votes decline", waiting_for(member, "gas-limit"))


def old_machine_boots_after_a_move(net: Consortium) -> None:
    old, backup = net.carrier, net.back_up(net.carrier)
    host = own_status(old)["enode"].partition("@")[2].partition(":")[0].removesuffix("13") + "23"
    old.down()
    net.carrier = RunningNetwork(net.folder / "moved")
    net.restore(backup, net.carrier.path)
    edit_spec(net.carrier, "member", host=host)
    edit_spec(net.carrier, "ports", rpc=free_ports(1)[0])
    net.carrier.up()
    # A cache of its own makes it another machine, where `up` does not see the running copy.
    (cache := net.folder / "cache").mkdir()
    (cache / "engines").symlink_to(cache_directory() / "engines")
    done = quorumkit("up", old.path, env={"QUORUMKIT_CACHE": str(cache)})
    assert (done.code, f"its node runs at {host}" in done.err) == (1, True), done.err + done.out
    assert not old.clients()
    contract = send(net.bank, [net.carrier], data=cells.CREATION)["contractAddress"]
    eventually(lambda: net.carrier.ask(3, "eth_getCode", contract, "latest") != "0x", "the contract arrives")
    assert codes_of(net.carrier) == {"older_copy"}
    old.down()
    net.carrier.down()  # ends its warning, which would last two more minutes
    net.carrier.up()


def restored_from_before_a_new_validator_key(net: Consortium) -> None:
    def rotate() -> None:
        net.insurer.on_node("keys rotate --key validator", "--again", code=3)
        for member in (net.bank, net.carrier):
            done = quorumkit("votes", "approve", waiting_for(member, "key-insurer"), "--force", "-d", member.path)
            assert done.code in (0, 3), done.err
        net.insurer.on_node("keys rotate --key validator")

    backup = net.back_up(net.insurer)
    rotate()
    destroy(net.insurer.path)
    net.restore(backup, net.insurer.path)
    done = quorumkit("up", net.insurer.path)
    assert (done.code, "quorumkit keys rotate" in done.err) == (1, True), done.err + done.out
    eventually(lambda: own_status(net.insurer)["state"] == "running", "it has the chain", pause=0.5)
    net.assert_shown("keys_outdated", "the other members refuse its keys", "QuorumkitProblem")
    assert "the validator insurer runs with keys that it has replaced" in net.bank.run("status").out
    rotate()


def validator_starts_alone_after_a_crash(net: Consortium) -> None:
    members = (net.bank, net.insurer, net.carrier, net.auditor)
    send(net.insurer, [], data=cells.CREATION)
    for member in members:
        kill_all(member.path)
    done = quorumkit("up", net.insurer.path, "--timeout", "20")
    assert (done.code != 0, "1 of 4 validators can vote, but blocks need 3" in done.err) == (True, True), done.err
    net.assert_shown("no_quorum", "1 of 4 validators can vote", "QuorumkitTooFewPeers")
    quorumkit("up", net.bank.path, "--timeout", "1")
    for member in (net.carrier, net.auditor):
        member.up()


@pytest.mark.parametrize(
    "faults",
    [
        pytest.param([validator_is_down, decision_waits], id="absence"),
        pytest.param(
            [old_machine_boots_after_a_move, restored_from_before_a_new_validator_key],
            id="copies",
            marks=pytest.mark.slow,
        ),
        pytest.param([validator_starts_alone_after_a_crash], id="crash", marks=pytest.mark.slow),
    ],
)
def test_all_outputs_show_each_fault_and_its_end(consortium: Consortium, faults) -> None:
    try:
        consortium.assert_healthy()
        for fault in faults:
            fault(consortium)
            consortium.assert_healthy()
    finally:
        destroy(consortium.carrier.path)


@pytest.mark.slow
def test_early_backup_finds_the_network_with_an_invitation(bft, tmp_path: Path) -> None:
    with four_members(tmp_path) as (bank, insurer, carrier, auditor), contextlib.ExitStack() as stack:
        net = Consortium(bank, insurer, carrier, auditor, tmp_path, "", "")
        (tmp_path / "passphrase").write_text("a long passphrase for the test")
        contract = send(insurer, [], data=cells.CREATION)["contractAddress"]
        before, backup = own_status(insurer), net.back_up(insurer)
        destroy(insurer.path)
        # The backup knows only the bank as a validator. The heir of its heir becomes the only one, and the rest leave.
        heir = RunningNetwork(tmp_path / "heir")
        stack.callback(destroy, heir.path)
        host = before["enode"].partition("@")[2].partition(":")[0].removesuffix("12") + "25"
        vote_in("carrier", [bank])
        invitation = carrier.on_node("members invite heir", "--json").json["invitation"]
        assert quorumkit("join", heir.path, "--invitation-file", "-", "--host", host, input=invitation).code == 0
        vote_in("heir", [bank, carrier])
        for name in ("bank", "carrier"):
            carrier.on_node("validators remove", name, "--force", code=3)
            heir.on_node("validators remove", name, "--force")
        send(heir, [], data=cells.CREATION)
        for member in (bank, carrier, auditor):
            member.down()

        net.restore(backup, insurer.path)
        assert quorumkit("up", insurer.path, "--timeout", "5").code != 0
        eventually(lambda: "--returning" in insurer.run("status").out, "the way back", timeout=60, pause=1)
        invitation = heir.on_node("members invite insurer --returning", "--json").json["invitation"]
        for _ in range(2):
            done = quorumkit("join", insurer.path, "--invitation-file", "-", input=invitation)
            assert done.code == 0, done.err + done.out
        # A node that is in sync restarts too, and must not be told that its ports are closed meanwhile.
        invitation = heir.on_node("members invite insurer --returning", "--json").json["invitation"]
        done = quorumkit("join", insurer.path, "--invitation-file", "-", input=invitation)
        assert done.code == 0, done.err + done.out
        after = own_status(insurer)
        assert [after[key] for key in ("enode", "tm_key", "state")] == [before["enode"], before["tm_key"], "running"]
        assert insurer.ask(2, "eth_getCode", contract, "latest") != "0x"
        shared = send(heir, [insurer], data=cells.CREATION)["contractAddress"]
        eventually(lambda: insurer.ask(2, "eth_getCode", shared, "latest") != "0x", "a new private contract arrives")

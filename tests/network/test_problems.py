"""Real faults of real members, and what each output of the member that can act says about them."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import psutil
import pytest

from quorumkit.faults.linux import cut, links_of
from quorumkit.util.files import cache_directory
from support import cells
from support.host_names import own_ports, resolve_test_names
from support.members import NAMES, edit_spec, four_members, own_status, running_members, send, waiting_for
from support.monitoring import Monitor, codes_of, monitored, needs_prometheus
from support.networks import RunningNetwork, destroy, eventually, kill_all, processes_of, quorumkit
from support.ports import free_ports

pytestmark = [pytest.mark.network, needs_prometheus]


@dataclass
class Consortium:
    """Four members. A Prometheus scrapes only the insurer's node."""

    bank: RunningNetwork
    insurer: RunningNetwork
    carrier: RunningNetwork
    auditor: RunningNetwork
    folder: Path
    monitor: Monitor

    def back_up(self, member: RunningNetwork) -> Path:
        backup = self.folder / f"{member.path.parent.name}.backup"
        member.run("backup", "--output", backup, "--passphrase-file", self.folder / "passphrase")
        return backup

    def restore(self, backup: Path, path: Path) -> None:
        done = quorumkit("restore", backup, path, "--passphrase-file", self.folder / "passphrase")
        assert done.code == 0, done.err

    def assert_healthy(self) -> None:
        self.monitor.assert_healthy(self.bank, self.carrier, self.auditor)


def vote_in(name: str, voters: list[RunningNetwork]) -> None:
    for number, voter in enumerate(voters, start=1):
        eventually(lambda voter=voter: name in voter.on_node("members list").out, f"{name} is known", pause=0.5)
        voter.on_node("validators add", name, "--force", code=0 if number == len(voters) else 3)


@pytest.fixture
def consortium(bft, tmp_path: Path) -> Iterator[Consortium]:
    (tmp_path / "passphrase").write_text("a long passphrase for the test")
    with four_members(tmp_path) as members, monitored(members[1], tmp_path) as monitor:
        yield Consortium(*members, tmp_path, monitor)


def validator_is_down(net: Consortium) -> None:
    assert 'quorumkit_quorum{network="ledger",node="node2",role="validator"} 3.0' in net.monitor.metrics()
    kill_all(net.auditor.path)
    net.monitor.assert_shown("validator_absent", "the validator auditor is not connected", "QuorumkitValidatorAbsent")
    assert "the validator auditor is not connected" in net.insurer.run("up").out
    assert "4 validators, 3 running" in net.insurer.run("validators").out
    net.auditor.up()


def validator_stays_down(net: Consortium) -> None:
    with net.monitor.raises("QuorumkitValidatorMissesTurns"):
        kill_all(net.auditor.path)
        for _ in range(30):  # an idle chain has few turns
            if not net.monitor.query("quorumkit_missed_turns_total > 3"):
                send(net.bank, [], data=cells.CREATION)
    net.auditor.up()


def incoming_ports_are_closed(net: Consortium) -> None:
    """Packets for new connections are dropped, as by a firewall."""
    processes = processes_of(net.insurer.path)
    listening = [each for one in processes for each in one.net_connections() if each.status == psutil.CONN_LISTEN]
    ports = {each.laddr.port for each in listening if each.laddr.ip != "127.0.0.1"}
    ports.discard(urlsplit(own_status(net.insurer)["rpc_url"]).port)  # not for other members
    links = [link for link in links_of([each.pid for each in processes], ports) if link.remote is None]
    for link in links:
        cut(link)
    net.monitor.assert_shown("port_closed", "cannot connect to this node's port", "QuorumkitProblem")
    checked = quorumkit("check", "--timeout", "0", net.insurer.path).out
    assert f"ports {', '.join(map(str, sorted(ports)))}" in checked, checked
    for link in links:
        cut(link, through=True)


def decision_waits(net: Consortium) -> None:
    net.bank.on_node("rules set", "--gas-limit", "90000000", code=3)
    net.monitor.assert_shown("decision_waits", "a decision waits for", "QuorumkitDecisionWaits", fails=False)
    for member in (net.insurer, net.carrier, net.auditor):
        member.on_node("votes decline", waiting_for(member, "gas-limit"))


def party_has_a_new_key(net: Consortium) -> None:
    send(net.bank, [net.insurer], data=cells.CREATION)
    with net.monitor.raises("QuorumkitDecisionWaits"):
        net.bank.on_node("keys rotate --key tm", code=3)
    net.monitor.assert_shown("contracts_blocked", "private contract", "QuorumkitProblem")
    net.insurer.on_node("votes approve", waiting_for(net.insurer, "parties-"))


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
    net.monitor.assert_shown("keys_outdated", "the other members refuse its keys", "QuorumkitProblem")
    assert "the validator insurer runs with keys that it has replaced" in net.bank.run("status").out
    rotate()


def validator_starts_alone_after_a_crash(net: Consortium) -> None:
    members = (net.bank, net.insurer, net.carrier, net.auditor)
    send(net.insurer, [], data=cells.CREATION)
    for member in members:
        kill_all(member.path)
    done = quorumkit("up", net.insurer.path, "--timeout", "20")
    assert (done.code != 0, "1 of 4 validators can vote, but blocks need 3" in done.err) == (True, True), done.err
    net.monitor.assert_shown("no_quorum", "1 of 4 validators can vote", "QuorumkitTooFewPeers")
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
        pytest.param(
            [party_has_a_new_key, incoming_ports_are_closed, validator_stays_down],
            id="unreachable",
            marks=pytest.mark.slow,
        ),
        pytest.param([validator_starts_alone_after_a_crash], id="crash", marks=pytest.mark.slow),
    ],
)
def test_all_outputs_show_each_fault_and_its_end(consortium: Consortium, faults) -> None:
    bank, insurer = consortium.bank, consortium.insurer
    for name, voters in zip(NAMES[1:], ([bank], [bank, insurer], [bank, insurer]), strict=True):
        vote_in(name, voters)
    try:
        consortium.assert_healthy()
        for fault in faults:
            fault(consortium)
            consortium.assert_healthy()
    finally:
        destroy(consortium.carrier.path)


def test_node_is_not_ready_while_its_json_rpc_server_cannot_start(bft, tmp_path: Path) -> None:
    with running_members(tmp_path, 1) as (bank,), monitored(bank, tmp_path) as monitor:
        before = own_status(bank)
        url, server = urlsplit(before["rpc_url"]), psutil.Process(before["processes"]["rpc"])

        def take_port() -> socket.socket | None:
            with contextlib.suppress(OSError):
                return socket.create_server((url.hostname, url.port))

        program = server.parent()
        program.suspend()  # so that the test gets the port before the next server
        try:
            server.kill()
            taken = eventually(take_port, "the port is free")
        finally:
            program.resume()
        with taken:
            eventually(lambda: "keeps exiting" in bank.run("status").out, "the third crash")
            monitor.assert_shown("process_down", "its JSON-RPC server keeps exiting", "QuorumkitNodeNotReady")
            assert "address already in use" in bank.run("status").out
        monitor.assert_healthy()
        assert own_status(bank)["pid"] == before["pid"]


def test_node_names_its_processes_that_hang(bft, tmp_path: Path) -> None:
    with running_members(tmp_path, 1) as (bank,):
        pids = own_status(bank)["processes"]
        with contextlib.ExitStack() as stack:
            for name in ("rpc", "tm"):
                (process := psutil.Process(pids[name])).suspend()
                stack.callback(process.resume)
            for text in ("its JSON-RPC server does not answer", "its transaction manager does not answer"):
                eventually(lambda text=text: text in bank.run("status").out, text, timeout=60, pause=2)
            assert own_status(bank)["state"] == "syncing"
        eventually(lambda: not codes_of(bank), "the end of the problems", pause=0.5)
        assert own_status(bank)["processes"] == pids


@pytest.mark.slow
def test_validator_stays_a_peer_while_its_name_does_not_resolve(bft, tmp_path: Path, monkeypatch) -> None:
    address = resolve_test_names("127.0.0.1", tmp_path, monkeypatch)
    insurer = RunningNetwork(tmp_path / "insurer")
    with running_members(tmp_path, 1) as (bank,), monitored(bank, tmp_path) as monitor, contextlib.ExitStack() as stack:
        stack.callback(destroy, insurer.path)
        (tmp_path / "own.yaml").write_text(own_ports())
        options = ["--invitation-file", "-", "--host", "insurer.test", "--spec", tmp_path / "own.yaml"]
        joined = quorumkit("join", insurer.path, *options, input=bank.on_node("members invite", "insurer").out)
        assert joined.code == 0, joined.err
        vote_in("insurer", [bank])
        monitor.assert_healthy(insurer)

        address.write_text("")
        monitor.assert_shown("name_unresolved", "insurer.test, cannot be resolved", "QuorumkitProblem")
        for member in (insurer, bank):
            member.down()
            member.up()
            send(bank, [], data=cells.CREATION)  # its block needs both
        eventually(lambda: "name_unresolved" in codes_of(bank), "the problem after the restart", timeout=60, pause=0.5)
        address.write_text("127.0.0.1")
        monitor.assert_healthy(insurer)


@pytest.mark.slow
def test_early_backup_finds_the_network_with_an_invitation(consortium: Consortium, tmp_path: Path) -> None:
    net = consortium
    bank, insurer, carrier, auditor = net.bank, net.insurer, net.carrier, net.auditor
    with contextlib.ExitStack() as stack:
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
        # The problem is a warning, as a stranger can cause it. `check` and the alert go by the missing blocks.
        net.monitor.assert_shown("unknown_member", "--returning", "QuorumkitNodeNotReady")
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
        eventually(lambda: "QuorumkitNodeNotReady" not in net.monitor.alerts(), "the alert's end", pause=0.5)
        assert insurer.ask(2, "eth_getCode", contract, "latest") != "0x"
        shared = send(heir, [insurer], data=cells.CREATION)["contractAddress"]
        eventually(lambda: insurer.ask(2, "eth_getCode", shared, "latest") != "0x", "a new private contract arrives")

"""Real faults, and the alerts of a member that scrapes only its own node. test_problems.py has the other alerts.

The bank is the only validator. The insurer has an observer, and the Prometheus.
"""

from __future__ import annotations

import json
import os
import shutil
import time
from pathlib import Path

import pytest

from quorumkit.faults.linux import shift_clock
from quorumkit.node.disk import SIZES
from support import cells
from support.certificates import authority, certify
from support.members import edit_spec, own_status, running_members, send, waiting_for
from support.monitoring import codes_of, monitored, needs_prometheus
from support.networks import eventually, kill_all, quorumkit, supervisors_of
from support.settings import RECIPIENT

pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.usefixtures("bft"), needs_prometheus]

BUSY = {"empty_block_period": 0}
"""A block in every period."""


def crash(insurer) -> None:
    before = own_status(insurer)["restarts"]
    insurer.on_node("fault kill", "node2", "--process", "cometbft")
    eventually(lambda: own_status(insurer)["restarts"] > before, "the exit", pause=0.2)
    eventually(lambda: own_status(insurer)["state"] == "running", "the restart", pause=0.5)


def copy_of(member) -> Path:
    member.down()
    copy = shutil.copytree(member.path, member.path.with_name("copy"), ignore=shutil.ignore_patterns("*.ipc", "*.sock"))
    member.up()
    return copy


def put_back(member, copy: Path) -> None:
    shutil.rmtree(member.path)
    copy.rename(member.path)


def start(member) -> None:
    """Starts a node that may not get in sync."""
    quorumkit("up", member.path, "--timeout", "5")


def shared_contract(bank, insurer) -> str:
    contract = send(bank, [insurer], data=cells.CREATION)["contractAddress"]
    eventually(lambda: insurer.ask(2, "eth_getCode", contract, "latest") != "0x", "the contract arrives", pause=0.5)
    return contract


def own_clock_is_wrong(bank, insurer, monitor) -> None:
    (program,) = supervisors_of(insurer.path)
    # The node has just started, and goes by its own clock until it has learnt the network's time from a few blocks.
    first = int(insurer.ask(2, "eth_blockNumber"), 16)
    eventually(lambda: int(insurer.ask(2, "eth_blockNumber"), 16) >= first + 3, "three blocks", pause=0.5)
    with monitor.raises("QuorumkitClockOff"):
        shift_clock(program.pid, -120)
    # A node judges proposals by its own clock only after a start. It always accepts a time one second after the
    # parent's, so this needs a longer period.
    with monitor.raises("QuorumkitProposalRejected"):
        crash(insurer)
    shift_clock(program.pid, 0)


def client_keeps_crashing(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitClientRestarts"):
        while own_status(insurer)["restarts"] < 4:
            crash(insurer)


def machine_fails(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitNodeGone"):
        kill_all(insurer.path)
    insurer.up()


def machine_is_neglected(bank, insurer, monitor) -> None:
    """The folder for backups is missing, the certificate ends in two days, and the disk is full in twelve."""
    node, backups = insurer.node(2), insurer.path.with_name("backups")
    backups.mkdir()
    (tls := node / "tls").mkdir()
    ca = authority(insurer.path.with_name("authority"))
    with monitor.raises("QuorumkitBackupMissing", "QuorumkitCertificateEnds", "QuorumkitDiskFills"):
        insurer.down()
        edit_spec(insurer, "backup", to=str(backups / "ledger"), recipients=[RECIPIENT])
        certify(ca, tls, "tls")
        edit_spec(insurer, "rpc", tls={"certificate": "tls/tls.pem"})
        (node / SIZES).write_text(json.dumps([[time.time() - 3600, 0]]))  # growth is known only after an hour
        with (node / "ballast").open("wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(node).free // (12 * 24))
        insurer.up()
    assert codes_of(insurer) >= {"backup_failed", "certificate", "disk"}
    insurer.down()
    (node / "ballast").unlink()
    (node / SIZES).unlink()
    (backups / "ledger").mkdir()
    certify(ca, tls, "tls", days=30)
    insurer.up()


def validators_clock_is_wrong(bank, insurer, monitor) -> None:
    """The node's clock agrees with that of Prometheus, as they share a machine."""
    with monitor.raises("QuorumkitClockOff"):
        bank.on_node("fault clock", "node1", "--offset", "20")
    assert "clock" in codes_of(insurer)
    bank.on_node("fault heal")


def validator_hangs(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitNoBlocks", "QuorumkitNodeNotReady"):
        bank.on_node("fault pause", "node1")
    bank.on_node("fault heal")


def clients_are_cut_off(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitNodeBehind", timeout=90):  # 21 blocks, and a comparison every 30 s
        insurer.on_node("fault loss", "node2", "--percent", "100")
    insurer.on_node("fault heal")


def transaction_manager_hangs(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitPrivateTransactionsBehind", timeout=90):  # 21 blocks, or a request's 60 s
        insurer.on_node("fault pause", "node2", "--process", "tm")
        send(bank, [], data=cells.CREATION)
    assert "private" in codes_of(insurer)
    insurer.on_node("fault heal")


def party_is_away_at_a_start(bank, insurer, monitor) -> None:
    shared_contract(bank, insurer)
    with monitor.raises("QuorumkitPrivateTransactionsIncomplete"):
        insurer.down()
        bank.down()
        start(insurer)
        eventually(lambda: monitor.query("quorumkit_private_not_compared > 0"), "the failed comparison", pause=0.5)
    bank.up()


def lose_only_copy_of_a_payload(bank, insurer, *, with_state: bool) -> None:
    contract = shared_contract(bank, insurer)
    copy = copy_of(insurer)
    send(bank, [insurer], to=contract, data=cells.call("write", 1))
    insurer.down()
    bank.down()
    put_back(insurer, copy)
    for file in bank.node(1).glob("tm/payloads.sqlite*"):
        file.unlink()
    if with_state:
        shutil.rmtree(bank.node(1) / "data/private")
    start(bank)
    insurer.up()


def only_copy_of_a_payload_is_lost(bank, insurer, monitor) -> None:
    with monitor.raises("QuorumkitProblem"):
        lose_only_copy_of_a_payload(bank, insurer, with_state=True)
        eventually(lambda: "group_held" in codes_of(insurer), "the held group", pause=0.5)
    decision = waiting_for(insurer, "void-")
    insurer.on_node("votes approve", decision, code=3)
    bank.on_node("votes approve", waiting_for(bank, decision))


def chain_is_idle(bank, insurer, monitor) -> None:
    """No alert is even pending, during a whole pause between two empty blocks."""
    pause = "quorumkit_clock_seconds - on (instance) quorumkit_block_seen_timestamp_seconds > 3"
    eventually(lambda: monitor.query(pause), "a pause", pause=0.5)
    height = insurer.height(2)
    eventually(lambda: monitor.alerts() or insurer.height(2) > height, "the next block", pause=0.5)
    assert (monitor.alerts(), insurer.height(2) > height) == (set(), True)


@pytest.mark.parametrize(
    ("consensus", "faults"),
    [
        pytest.param(
            BUSY | {"period": 2},
            [own_clock_is_wrong, client_keeps_crashing, machine_fails, machine_is_neglected],
            id="machine",
        ),
        pytest.param(BUSY, [validators_clock_is_wrong, validator_hangs, clients_are_cut_off], id="chain"),
        pytest.param(  # the bank loses its store before it has a contract without another party
            BUSY, [party_is_away_at_a_start, only_copy_of_a_payload_is_lost, transaction_manager_hangs], id="private"
        ),
        pytest.param({"empty_block_period": 20}, [chain_is_idle, transaction_manager_hangs], id="idle"),
    ],
)
def test_each_fault_raises_its_alerts_until_it_ends(tmp_path: Path, consensus, faults) -> None:
    with (
        running_members(tmp_path, 2, **consensus) as (bank, insurer),
        monitored(insurer, tmp_path) as monitor,
    ):
        monitor.assert_healthy(bank)
        for fault in faults:
            fault(bank, insurer, monitor)
            monitor.assert_healthy(bank)


def test_older_copy_of_the_only_validator_raises_the_fork_alert(tmp_path: Path) -> None:
    with running_members(tmp_path, 2, **BUSY) as (bank, insurer), monitored(insurer, tmp_path) as monitor:
        copy = copy_of(bank)
        shared_contract(bank, insurer)
        height = insurer.height(2) + 2
        eventually(lambda: insurer.height(2) >= height, "blocks that the copy lacks", pause=0.5)
        with monitor.raises("QuorumkitFork"):
            insurer.down()
            bank.down()
            put_back(bank, copy)
            start(bank)
            eventually(lambda: (own_status(bank)["block"] or 0) > height + 5, "other blocks", pause=0.5)
            start(insurer)
        monitor.assert_shown("fork", "bank has decided another block", "QuorumkitFork")


def test_lost_payload_stops_a_contract_whose_group_is_not_final(tmp_path: Path) -> None:
    with (
        running_members(tmp_path, 2, earlier={"bank"}, **BUSY) as (bank, insurer),
        monitored(insurer, tmp_path) as monitor,
        monitor.raises("QuorumkitPrivateContractStopped"),
    ):
        lose_only_copy_of_a_payload(bank, insurer, with_state=False)

"""Members take fixes of geth and CometBFT one after the other, with real and different versions of both."""

import contextlib
import itertools
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import psutil
import pytest

from quorumkit.engines.bft.install import GETH, INSTALLER
from quorumkit.engines.bft.versions.switch import SETTLING
from quorumkit.engines.bft.versions.version_files import VERSIONS_FILE
from quorumkit.engines.binaries import go_modules
from quorumkit.errors import RpcError
from quorumkit.util.reporting import silent
from support import cells
from support.members import NAMES, edit_spec, own_status, running_members, send
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.releases import LAST_WITHOUT_TAGS

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

OLD, NEW = "0.40.0", "0.40.1"


def runs(status, process="cometbft"):
    """Returns the version in the file that a node's process was started from, whatever the status says."""
    with contextlib.suppress(KeyError, psutil.Error):
        modules = go_modules(Path(psutil.Process(status["processes"][process]).exe()))
        return status["state"] == "running" and modules[0].version.removeprefix("v")
    return None


def problems(status):
    return {each["code"]: f"{each['text']}: {each['remedy']}" for each in status["problems"] or ()}


@pytest.fixture
def network(tmp_path):
    network = RunningNetwork(tmp_path / "net")
    yield network
    destroy(network.path)


def wait_for(network, *versions):
    eventually(lambda: tuple(map(runs, network.reported().values())) == versions, f"CometBFT {versions}", pause=0.5)


def test_network_switches_together_and_a_node_that_was_away_follows(network):
    network.run("init", "-n", "4")
    edit_spec(network, "engine", cometbft=OLD)
    network.up()
    upgraded = network.run("upgrade", "--cometbft", NEW, "--json").json
    assert (len(upgraded["nodes"]), upgraded["cometbft"]) == (4, OLD)
    wait_for(network, OLD, OLD, OLD, OLD)
    network.on_node("node stop", "node4")
    network.on_node("rules set", "--cometbft", NEW, "--yes")
    network.on_node("node start", "node4")
    wait_for(network, NEW, NEW, NEW, NEW)
    assert "which has switched to 0.40.1" in quorumkit("upgrade", network.path, "--cometbft", OLD).err
    assert f"CometBFT {NEW}" in network.run("status").out
    network.assert_invariants()


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_first_cometbft_is_built_once_a_network_needs_it(tmp_path):
    installed, cache = INSTALLER.install(GETH.version, progress=silent), tmp_path / "cache/engines"
    for each in (installed, installed.cometbft[NEW], installed.helpers["quorumkit-rpc"]):
        shutil.copytree(each.path.parent, cache / each.path.parent.name)
    own, first = {"QUORUMKIT_CACHE": str(cache.parent)}, cache / f"cometbft-{OLD}"
    with running_members(tmp_path, 1, engine={"cometbft": OLD}) as (bank,):
        invitation = bank.on_node("members invite", "insurer", "--json").json["invitation"]
        insurer, host = (
            RunningNetwork(tmp_path / "insurer"),
            f"{own_status(bank)['enode'].split('@')[1].split(':')[0]}0",
        )
        try:
            joined = quorumkit(
                "join", insurer.path, "--invitation-file", "-", "--host", host, input=invitation, env=own
            )
            assert joined.code == 0, joined.err
            assert first.exists() and runs(own_status(insurer)) == OLD
            insurer.down()
            shutil.rmtree(first)
            (insurer.node(2) / VERSIONS_FILE).unlink()  # as after an earlier release
            assert quorumkit("up", insurer.path, env=own).code == 0
            assert first.exists() and runs(own_status(insurer)) == OLD
        finally:
            destroy(insurer.path)


@pytest.mark.slow
def test_later_release_is_taken_alone_or_together(network, tmp_path):
    """No later release exists yet, so these are 0.40.1 with other numbers."""
    shipped = INSTALLER.install(GETH.version, progress=silent).cometbft[NEW].path.read_bytes()
    files = {version: tmp_path / f"comet-{version}" for version in ("0.40.7", "0.40.8", "0.40.9")}
    exits = b"#!/bin/sh\necho 0.39.0; exit\n"
    for version, path in files.items():
        content = shipped.replace(b"cometbft\tv0.40.1", f"cometbft\tv{version}".encode())
        path.write_bytes(exits + content[len(exits) :] if version == "0.40.9" else content)
        path.chmod(0o755)
    network.up("-n", "2", "--exchange")

    def versions():
        return {runs(status) for status in network.status().values()}

    assert versions() == {NEW}
    assert "previous client is running again" in quorumkit("upgrade", network.path, "--cometbft", files["0.40.9"]).err
    assert network.run("upgrade", "--cometbft", files["0.40.7"], "--json").json["cometbft"] == "0.40.7"
    assert network.run("upgrade", "--json").json["nodes"] == []
    eventually(lambda: versions() == {"0.40.7"}, "the nodes run the chosen file", pause=1)

    network.on_node("rules set", "--cometbft", "0.40.8", "--at", str(int(time.time()) + 86400), "--yes")
    eventually(lambda: all("switch_waits" in problems(each) for each in network.status().values()), "the plan")
    assert "name both" in quorumkit("upgrade", network.path, "--cometbft", files["0.40.8"]).err
    network.run("upgrade", "--cometbft", files["0.40.7"], "--cometbft", files["0.40.8"])
    network.down()
    network.up()
    assert versions() == {"0.40.7"}
    network.on_node("rules set", "--cometbft", "0.40.8", "--yes")
    assert versions() == {"0.40.8"}


@pytest.mark.slow
def test_restored_and_new_nodes_find_the_version(network, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "the passphrase of this test")
    network.release = LAST_WITHOUT_TAGS
    network.up("-n", "4")
    network.down()
    network.release = None
    network.up()
    network.on_node("node add")
    wait_for(network, *[OLD] * 5)
    network.on_node("backup", "--output", tmp_path / "before.backup")
    network.on_node("rules set", "--cometbft", NEW, "--yes")
    network.on_node("node stop", "node2", "node5")
    (network.node(5) / VERSIONS_FILE).write_text("{")
    shutil.rmtree(network.node(2))
    network.on_node("restore", tmp_path / "before.backup", "--node", "node2")
    network.up()
    network.on_node("node add")
    wait_for(network, *[NEW] * 6)
    network.assert_invariants()


@pytest.mark.slow
def test_earlier_release_is_told_that_it_cannot_join_a_new_network(tmp_path):
    refusal = pytest.raises(AssertionError, match=r"runs CometBFT 0\.40\.1: install Quorumkit")
    with refusal, running_members(tmp_path, 2, earlier={"insurer"}, engine={"version": "1.17.11"}):
        pass
    (held := tmp_path / "held").mkdir()
    with running_members(held, 2, earlier={"insurer"}) as members:
        assert [runs(own_status(member)) for member in members] == [OLD, OLD]


class Ledger:
    """Four members that are validators, and write to a private contract through each of their nodes."""

    def __init__(self, members):
        self.members = members
        for count, name in enumerate(NAMES[1:], start=1):
            voters = members[: count // 2 + 1]
            for voter in voters:
                voter.on_node("validators add", name, code=0 if voter is voters[-1] else 3)
        self._statuses = [own_status(member) for member in members]
        self.cell = send(members[0], members[1:], data=cells.CREATION)["contractAddress"]

    def heights(self):
        return [member.height(number) for number, member in enumerate(self.members, start=1)]

    def run_together(self, blocks=30):
        """All four must follow and sign, as only an even number of signatures shows the difference of 0.40.1."""
        first = max(self.heights())
        eventually(lambda: min(self.heights()) >= first, "all have the newest block")

        def has_ended():
            heights = self.heights()
            assert max(heights) - min(heights) <= 5, heights
            return min(heights) >= first + blocks

        eventually(has_ended, f"{blocks} blocks", pause=1, timeout=10 * blocks)
        for member in self.members:
            assert not {"blocks_rejected", "validator_absent"} & problems(own_status(member)).keys()

    @contextlib.contextmanager
    def writing(self):
        """Checks at the end that every acknowledged write has run at every party."""
        over, acknowledged = threading.Event(), []

        def write():
            for count in itertools.takewhile(lambda _: not over.wait(0.5), itertools.count()):
                own = self._statuses[count % 4]
                call = {"from": own["account"], "to": self.cell, "gas": cells.GAS, "data": cells.call("write", count)}
                call["privateFor"] = [each["tm_key"] for each in self._statuses if each is not own]
                with contextlib.suppress(RpcError):  # a party restarts
                    acknowledged.append(self.members[count % 4].ask(own["ordinal"], "eth_sendTransaction", call))

        with ThreadPoolExecutor(1) as thread:
            writes = thread.submit(write)
            try:
                yield
            finally:
                over.set()
        writes.result()
        print(f"{len(acknowledged)} acknowledged writes")
        assert len(acknowledged) > 30
        values = set()
        for number, member in enumerate(self.members, start=1):
            for sent in acknowledged:
                receipt = eventually(partial(member.ask, number, "eth_getTransactionReceipt", sent), "the receipt")
                assert (receipt["status"], len(receipt["logs"])) == ("0x1", 1), receipt
            values.add(member.ask(number, "eth_getStorageAt", self.cell, "0x0", "latest"))
        assert len(values) == 1 and int(values.pop(), 16)

    def longest_pause(self, first):
        bank = self.members[0]
        blocks = (bank.ask(1, "eth_getBlockByNumber", hex(number), False) for number in range(first, bank.height() + 1))
        pause = max(int(b["timestamp"], 16) - int(a["timestamp"], 16) for a, b in itertools.pairwise(blocks))
        print(f"longest pause: {pause} s")
        return pause


def install_this_release(member, *options):
    member.release = None
    return member.run("upgrade", *options, "--json").json


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_members_take_a_fix_of_geth_with_private_writes_under_way(tmp_path):
    INSTALLER.install("1.17.11", progress=silent)
    with running_members(tmp_path, 4, engine={"version": "1.17.11"}, empty_block_period=0) as members:
        ledger = Ledger(members)
        with ledger.writing():
            for done, member in enumerate(members, start=1):
                member.run("upgrade", "--engine-version", "1.17.12")
                ledger.run_together()
                expected = ["1.17.12"] * done + ["1.17.11"] * (4 - done)
                assert [runs(own_status(each), "geth") for each in members] == expected
                listed = members[-1].on_node("members list", "--json").json["members"]
                assert [each["versions"]["client"] for each in listed] == [f"geth {each}" for each in expected]


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_members_install_this_release_in_turn_and_switch_by_themselves(tmp_path):
    with running_members(tmp_path, 4, earlier=NAMES, empty_block_period=0) as members:
        ledger = Ledger(members)
        with ledger.writing():
            for done, member in enumerate(members, start=1):
                assert install_this_release(member)["cometbft"] == OLD
                ledger.run_together()
                waiting, _, _remedy = problems(own_status(member))["switch_waits"].partition(": ")
                assert [name for name in NAMES if name in waiting] == [*NAMES[done:]]
                listed = [each["versions"] for each in member.on_node("members list", "--json").json["members"]]
                assert [bool(each["quorumkit"]) for each in listed] == [True] * done + [False] * (4 - done)
                clients = [f"geth {GETH.version}"] * done + ["geth 1.17.11"] * (4 - done)
                assert [(each["client"], each["cometbft"]) for each in listed] == [(each, OLD) for each in clients]
            before = min(ledger.heights())
            for member in members:
                eventually(lambda m=member: runs(own_status(m)) == NEW, "the switch", pause=5, timeout=SETTLING + 90)
            ledger.run_together()
        assert ledger.longest_pause(before) < 15


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_validators_do_not_wait_for_a_member_that_is_away(tmp_path):
    with running_members(tmp_path, 4, earlier=NAMES, empty_block_period=0) as members:
        ledger, (bank, insurer, carrier, auditor) = Ledger(members), members
        with ledger.writing():
            install_this_release(bank)
            install_this_release(insurer)
            assert "blocks need 3 validators" in bank.on_node("rules set", "--cometbft", NEW, "--yes", code=1).err
            install_this_release(carrier)
            install_this_release(auditor, "--cometbft", OLD)
            auditor.down()
            bank.on_node("rules set", "--cometbft", NEW, "--yes", code=3)
            insurer.on_node("votes approve", f"cometbft-{NEW}", "--yes", code=3)
            carrier.on_node("votes approve", f"cometbft-{NEW}", "--yes")

            # It catches up, as three signatures give the same time. Its own signature then strands it.
            quorumkit("up", auditor.path, "--timeout", "20")

            def is_stranded():
                found = problems(own_status(auditor))
                return "rejects the others' blocks" in found.get("blocks_rejected", "") and found

            found = eventually(is_stranded, "the auditor names the reason", pause=2)
            assert "invalid block time" in found["blocks_rejected"]
            assert f"quorumkit upgrade --cometbft {NEW}" in found["wrong_version"]
            eventually(lambda: "auditor" in problems(own_status(bank)).get("member_outdated", ""), "the others know")
            auditor.run("upgrade", "--cometbft", NEW)
            eventually(lambda: runs(own_status(auditor)) == NEW, "the auditor follows", pause=1)
            ledger.run_together(60)

"""Two of four validators are lost for good, and the survivors continue the chain: `quorumkit recover`."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal

import pytest

from quorumkit.errors import RpcError
from support import tutorial
from support.earlier import FACTS, only_copy, unpack
from support.key_services import needs_softhsm, softhsm_token
from support.migration import STORAGE, deploy, send, values
from support.networks import RunningNetwork, begin, brought_up, destroy, eventually, kill_all, quorumkit
from support.paths import ROOT
from support.recovery import check_recovery

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PAGE = ROOT / "docs/how-to/when-things-go-wrong.md"


def figure(network, number, name):
    return network.reported()[f"node{number}"]["figures"].get(name)


def lose(network, *numbers):
    """Stops nodes, and waits until the chain stands still."""
    network.on_node("node stop", *(f"node{number}" for number in numbers))
    account = network.ask(1, "eth_accounts")[0]
    network.ask(1, "eth_sendTransaction", {"from": account, "to": account})  # a sleeping chain waits for nothing
    eventually(lambda: figure(network, 1, "waits_for"), "the chain to stand still")


def signed(network, plan, without):
    network.on_node("recover plan", "--without", without, "--output", plan)
    assert "lacks a valid signature" in network.on_node("recover apply", plan, code=2).err
    network.on_node("recover sign", plan)
    return plan


def reads(network, contract, numbers):
    with contextlib.suppress(RpcError):  # a node is catching up
        return values(network, contract, numbers)


def test_survivors_continue_the_chain(tmp_path, monkeypatch):
    with brought_up(tmp_path / "net", "-n", "4", "--private") as network:
        public, shared = (
            deploy(network, 1, None, STORAGE.deploy_data(1)),
            deploy(network, 1, [2, 3], STORAGE.deploy_data(2)),
        )
        receipt = send(network, 1, to=public, data=STORAGE.set_data(5))
        network.on_node("permissions enable", "--admin", "node3", *(f"--allow=node{number}" for number in (1, 2, 4)))
        alive = network.on_node("recover plan", "--without", "node3,node4", "--output", tmp_path / "early", code=1)
        assert "answers, so it is not lost" in alive.err

        lose(network, 3, 4)
        shutil.rmtree(network.node(4))
        monkeypatch.setenv("QUORUMKIT_NETWORK", str(network.path))
        tutorial.follow("Too many validators are gone", "A key is stolen", tmp_path, {}, PAGE)
        applied = network.on_node("recover apply", tmp_path / "recovery.json", "--json").json
        assert applied["is_new"] is False
        assert [address.lower() for address in applied["waiting_contracts"]["node3"]] == [shared]

        kill_all(network.path)  # geth then has only the states that it had on its disk
        network.up()
        assert network.ask(2, "eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
        assert [*network.status()] == ["node1", "node2"]

        markers = {network.ask(number, "quorumkit_markerAccount")["address"] for number in (1, 2)}

        def roles():
            accounts = network.on_node("permissions", "--json").json["accounts"]
            return {each["node"]: each["roles"] for each in accounts if each["address"].lower() not in markers}

        eventually(lambda: roles().keys() <= {"node1", "node2"}, "the lost validators to lose their roles", pause=0.5)
        assert "deploy" in roles()["node1"] and sum("admin" in each for each in roles().values()) == 1

        network.on_node("private remove-party", "node3", "--all")
        send(network, 1, [2], to=shared, data=STORAGE.set_data(3))
        network.on_node("rules set", "--gas-limit", "800000000")
        network.on_node("node add")
        network.on_node("validators add", "node5")
        assert (reads(network, public, [1, 2, 5]), reads(network, shared, [1, 2, 5])) == ([5, 5, 5], [3, 3, None])
        for number in (1, 5):
            stored = network.ask_old_state(number, "eth_getStorageAt", public, "0x0", receipt["blockNumber"])
            assert stored == f"0x{5:064x}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "spec",
    [
        pytest.param({"consensus": {"kind": "bft", "empty_block_period": 600}}, id="sleeping"),
        pytest.param(
            {"engine": {"state": "pruned"}, "keys": {"seal": "pkcs11:token=nodes;object=quorumkit"}},
            id="pruned-sealed",
            marks=needs_softhsm,
        ),
        pytest.param(
            {"engine": {"state": "archive"}, "consensus": {"kind": "bft", "empty_blocks": False}},
            id="archive-on-demand",
        ),
    ],
)
def test_second_recovery_with_kills_and_an_old_backup(tmp_path, monkeypatch, spec):
    for name, value in (softhsm_token(tmp_path) if "keys" in spec else {}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "a passphrase for the test")
    (tmp_path / "net").mkdir()
    (tmp_path / "net/quorumkit.yaml").write_text(
        json.dumps({"name": "net", "nodes": {"validators": 3, "observers": 1}} | spec)
    )
    with brought_up(tmp_path / "net") as network:
        contract = deploy(network, 1, None, STORAGE.deploy_data(1))
        network.run("backup", "--output", tmp_path / "backup")
        network.on_node("node stop", "node4")
        send(network, 1, to=contract, data=STORAGE.set_data(2))
        lose(network, 3)
        first = signed(network, tmp_path / "first.json", "node3")

        # Killed when only node1 has stored the plan, and has not added its block: geth loses the block before it.
        (network.node(1) / "recoveries.json").write_text(json.dumps({"recoveries": [json.loads(first.read_text())]}))
        kill_all(network.path)
        quorumkit("up", network.path, "--timeout", "1")
        eventually(lambda: network.reported()["node1"]["figures"].get("consensus_height"), "node1 to answer")
        network.on_node("node stop", "node2")
        quorumkit("node", "start", "node2", "--dir", network.path)
        eventually(lambda: "recover apply" in (network.reported()["node2"]["error"] or ""), "node2 to refuse its start")
        assert "recover apply" in eventually(lambda: figure(network, 4, "missed_recovery"), "the observer's advice")
        network.on_node("recover apply", first)
        kill_all(network.path)  # with blocks on demand, the new consensus has decided only a height without a block
        network.up()
        assert reads(network, contract, [1, 2, 4]) == [2, 2, 2]
        send(network, 1, to=contract, data=STORAGE.set_data(3))

        lose(network, 2)
        second = signed(network, tmp_path / "second.json", "node2")
        with begin("recover", "apply", second, "--dir", network.path) as command:
            home = network.node(1) / "cometbft/recovered/config/genesis.json"
            eventually(lambda: "node2" not in home.read_text(), "the second consensus to begin", pause=0.01)
            os.killpg(command.pid, signal.SIGKILL)
        kill_all(network.path)
        shutil.rmtree(network.node(2))
        network.on_node("recover apply", second)
        send(network, 1, to=contract, data=STORAGE.set_data(4))

        network.on_node("node stop", "node4")
        shutil.rmtree(network.node(4))
        assert quorumkit("restore", tmp_path / "backup", network.path, "--node", "node4").code == 0
        network.up()
        eventually(lambda: reads(network, contract, [1, 4]) == [4, 4], "the restored node to follow both recoveries")
        network.assert_invariants()


@pytest.mark.slow
def test_network_of_an_earlier_release_continues_with_one_validator(tmp_path):
    facts = FACTS["bft"]
    with (
        only_copy("bft"),
        brought_up(unpack("bft", tmp_path)) as network,
    ):
        kill_all(network.path)
        for number in (2, 3):
            shutil.rmtree(network.node(number))
        (network.node(1) / "cometbft/data/priv_validator_state.json").unlink()  # nobody can tell it its last vote

        network.on_node("recover apply", signed(network, tmp_path / "recovery.json", "node2,node3"))

        assert network.block_hash(1, facts["block"]) == facts["block_hash"]
        assert reads(network, facts["contract"], [1]) == [42]
        network.on_node("node add")
        network.on_node("validators add", "node4")
        network.on_node("rules set", "--gas-limit", "800000000")
        network.verify()


@pytest.mark.slow
def test_nodes_with_their_own_keys_in_one_directory(tmp_path):
    with brought_up(tmp_path / "net", "-n", "3", "--exchange") as network:

        def lose_disk():
            network.down()
            shutil.rmtree(network.node(1))
            assert quorumkit("up", network.path, "--timeout", "20").code == 1

        check_recovery(network.path, "node1", lose_disk)


@pytest.fixture
def member(tmp_path):
    """Returns a function that founds a network, or joins it with an invitation of another member."""
    hosts = (f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}.{number}" for number in range(21, 30))
    with contextlib.ExitStack() as stack:

        def start(name, invited_by=None):
            path, host = tmp_path / name, ("--host", next(hosts))
            stack.callback(destroy, path)
            if invited_by is None:
                started = quorumkit("up", path, "-n", "1", "--private", "--member", name, *host)
            else:
                invitation = invited_by.on_node("members invite", name, "--json").json["invitation"]
                started = quorumkit("join", path, "--invitation-file", "-", *host, input=invitation)
            assert started.code == 0, started.err + RunningNetwork(path).last_words()
            return RunningNetwork(path)

        yield start


def own_status(member):
    (status,) = json.loads(quorumkit("status", member.path, "--json").out)["nodes"]
    return status


def approve(member, start, code):
    """Waits until a decision whose id has that start waits for the member, and approves it."""

    def look():
        decisions = member.on_node("votes", "--json").json["decisions"]
        return next((each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]), None)

    member.on_node("votes approve", eventually(look, f"the decision {start}", pause=0.5), code=code)


@pytest.mark.slow
def test_members_continue_without_their_founder(member, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "a passphrase for the test")
    bank = member("bank")
    insurer, carrier, auditor = (member(name, bank) for name in ("insurer", "carrier", "auditor"))
    script = "storage.deploy(7, ['bank', 'carrier']).address"
    contract = json.loads(insurer.on_node("console", "--exec", script).out)
    bank.on_node("validators add insurer")
    bank.on_node("validators add carrier", code=3)
    approve(insurer, "add-carrier", 0)
    eventually(lambda: own_status(carrier)["role"] == "validator", "the third validator", pause=0.5)
    auditor.run("backup", "--output", tmp_path / "backup")
    auditor.down()
    bank.down()
    eventually(lambda: own_status(insurer)["figures"].get("waits_for"), "the chain to stand still", pause=0.5)

    plan = tmp_path / "recovery.json"
    assert contract.lower() in insurer.on_node("recover plan", "--without", "bank", "--output", plan).out.lower()
    assert "on to carrier" in insurer.on_node("recover sign", plan, code=3).out
    assert "lacks a valid signature of carrier" in insurer.on_node("recover apply", plan, code=2).err
    carrier.on_node("recover sign", plan)
    assert "blocks continue once" in insurer.on_node("recover apply", plan, "--timeout", "5", code=3).out
    assert "remove-party bank --all" in carrier.on_node("recover apply", plan).out

    for away in (bank, auditor):
        quorumkit("up", away.path, "--timeout", "1")
    approve(insurer, "drop-bank", 3)
    approve(carrier, "parties-", 0)
    insurer.on_node("console", "--exec", f"storage.set(storage.at('{contract}'), 8, ['carrier'])")
    read = ("console", "--exec", f"storage.at('{contract}').get()")
    eventually(lambda: carrier.on_node(*read).out.strip() == "8", "the private contract", pause=0.5)
    eventually(lambda: "recover apply" in quorumkit("status", auditor.path).out, "the observer's advice", pause=1)
    destroy(auditor.path)
    assert quorumkit("restore", tmp_path / "backup", auditor.path).code == 0
    assert "restored from a backup" in quorumkit("up", auditor.path).err
    auditor.on_node("recover apply", carrier.node(3) / "recoveries.json")

    shipper = member("shipper", carrier)
    insurer.on_node("validators add shipper", code=3)
    approve(carrier, "add-shipper", 0)
    eventually(lambda: own_status(shipper)["role"] == "validator", "the new validator", pause=0.5)

    insurer.on_node("rules set", "--gas-limit", "800000000", code=3)
    approve(shipper, "gas", 0)

    assert "continues without" in bank.on_node("recover apply", plan, code=1).err
    assert "is final" in insurer.on_node("members allow bank", code=2).err
    eventually(lambda: own_status(bank)["figures"].get("layer_peers") == {"geth": 0, "cometbft": 0}, "no peers")
    eventually(lambda: "without this one" in quorumkit("status", bank.path).out, "the lost one's advice", pause=1)
    assert own_status(bank)["block"] <= json.loads(plan.read_text())["block"]

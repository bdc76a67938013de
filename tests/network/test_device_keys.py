"""Validators whose keys stay in a real SoftHSM, in a real Vault, or behind a program."""

from __future__ import annotations

import contextlib
import json
import os
import random
import shutil
import signal
import time

import psutil
import pytest

from quorumkit.engines.bft.keys import SIGNED
from quorumkit.engines.bft.recovery.signing_height import last_signed
from support import tutorial
from support.key_services import (
    needs_softhsm,
    needs_vault,
    running_vault,
    signing_program,
    softhsm_token,
    softhsm_validator_key,
)
from support.members import own_status, running_members
from support.migration import send
from support.networks import RunningNetwork, brought_up, destroy, eventually, kill_all, quorumkit
from support.paths import ROOT
from support.required import require

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PAGE = ROOT / "docs/how-to/sign-in-an-hsm.md"


@pytest.fixture
def vault(tmp_path, monkeypatch):
    """Runs Vault, and gives the environment a token of SoftHSM too."""
    for name, value in softhsm_token(tmp_path).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "a passphrase for the test")
    with running_vault(tmp_path) as found:
        yield found


@contextlib.contextmanager
def paused(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def moved_away(path):
    away = path.rename(path.with_name("away"))
    try:
        yield
    finally:
        away.rename(path)


def problems(status):
    return {each["code"]: each["text"] for each in status["problems"] or ()}


def write_spec(path, **fields):
    path.mkdir()
    (path / "quorumkit.yaml").write_text(json.dumps({"name": "ledger", **fields}))
    return path


def make_block(network, number):
    send(network, number, to=network.ask(number, "eth_accounts")[0])


def wait_for_votes(network, *numbers):
    def voted(number):
        return "signature" in (network.node(number) / SIGNED).read_text() and last_signed(network.node(number))

    before = max(voted(number) or 0 for number in numbers)
    eventually(lambda: all(voted(number) > before + 1 for number in numbers), f"votes of {numbers}", pause=0.2)


def assert_no_double_vote(*networks):
    for network in networks:
        assert not [*network.path.glob("nodes/*/data/double-votes.json")]
        assert not [log for log in network.path.glob("**/.state/logs/*.log") if "conflicting vote" in log.read_text()]


def test_only_validator_continues_by_itself_when_its_device_is_back(tmp_path):
    """The chain needs every vote. It is idle at first, and runs the earlier CometBFT until it switches."""
    device, away = signing_program(tmp_path / "node1"), tmp_path / "node1.away"
    keys = {"validator": f"command:{tmp_path}/{{node}}"}
    path = write_spec(tmp_path / "net", nodes={"validators": 1}, keys=keys, engine={"cometbft": "0.40.0"})
    with brought_up(path) as network:
        make_block(network, 1)
        away.touch()
        text = eventually(lambda: problems(network.reported()["node1"]).get("device_fails"), "the problem", pause=0.5)
        assert text == f"its validator key in {device} cannot sign: {tmp_path}/node1 sign failed: away"
        account = network.ask(1, "eth_accounts")[0]
        network.ask(1, "eth_sendTransaction", {"from": account, "to": account})
        eventually(lambda: "does not vote until" in network.last_words(), "a missed vote")
        height = network.reported()["node1"]["block"]
        away.unlink()
        eventually(lambda: (network.reported()["node1"]["block"] or 0) > height, "the next block", pause=0.2)
        network.up()
        network.run("upgrade", "--cometbft", "0.40.1")
        network.on_node("rules set", "--cometbft", "0.40.1", "--yes")
        eventually(lambda: "CometBFT 0.40.1" in network.run("status").out and network.complete(), "the switch", pause=1)
        make_block(network, 1)


@needs_softhsm
@needs_vault
def test_guide_works_as_it_is_printed(tmp_path, monkeypatch, vault):
    """The reader is Vault's administrator, and has four validators and an empty token. The image has its own tests."""
    require("pkcs11-tool")
    monkeypatch.delenv("QUORUMKIT_PKCS11_MODULE")
    (tmp_path / "pin").write_text(os.environ["QUORUMKIT_PKCS11_PIN"])
    monkeypatch.delenv("QUORUMKIT_PKCS11_PIN")
    here = {"vault.example": f"127.0.0.1:{vault.port}", "bank.example": f"{tutorial.SUBNET}.53"}
    with brought_up(tmp_path / "mynet", "-n", "4") as network, contextlib.ExitStack() as stack:
        stack.callback(destroy, tmp_path / "ledger")
        for name, value in vault.shell.items():
            monkeypatch.setenv(name, value)
        tutorial.follow("Create the key", "In containers and pods", tmp_path, here, PAGE)
        make_block(RunningNetwork(tmp_path / "ledger"), 1)
        network.up()  # with the administrator's token, which the node does not take
        assert "key_token_expires" not in problems(network.reported()["node2"])
        tutorial.follow("Go back", "Back up and restore", tmp_path, here, PAGE)


@pytest.mark.slow
def test_member_of_the_previous_release_accepts_the_votes_of_a_device(tmp_path):
    """Also after a repair of the device's node."""
    keys = {"validator": signing_program(tmp_path / "device")}
    with running_members(tmp_path, 2, earlier=["bank"], keys=keys) as (bank, insurer):
        bank.on_node("validators add", "insurer", "--force")
        make_block(bank, 1)  # which needs both validators
        insurer.on_node("node repair", "insurer", "chain", "--yes")
        make_block(bank, 1)
        assert last_signed(insurer.node(2)) >= bank.height(1) - 1


@pytest.mark.slow
@needs_softhsm
@needs_vault
def test_two_of_four_validators_move_into_devices_and_never_vote_twice(tmp_path, monkeypatch, vault):
    path = write_spec(tmp_path / "mynet", nodes={"validators": 4}, consensus={"kind": "bft", "empty_block_period": 1})
    token, here = softhsm_validator_key(), {"vault.example": f"127.0.0.1:{vault.port}"}
    vault.validator_key()
    with brought_up(path) as network:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)  # the running nodes have none
        rotate = ("keys rotate node1", "--key", "validator")
        assert "needs ed25519" in network.on_node(*rotate, "--with", vault.key, code=1).err
        assert not [*network.node(1).glob("**/*.next.*")]
        network.on_node(*rotate, "--with", token)
        assert "is not new" in network.on_node(*rotate, "--again", code=1).err
        tutorial.follow("Move a running validator", "Found or join with the key in a device", tmp_path, here, PAGE)
        wait_for_votes(network, 1, 2)
        assert network.run("backup", "--output", tmp_path / "backup").err.count("lacks the validator key") == 2

        chance = random.Random(80)
        for number in range(6):
            time.sleep(chance.random())  # any moment of a height
            if number % 3 == 2:
                kill_all(path)  # with the signers
                network.up()
            else:
                for name in ("node1", "node2"):
                    psutil.Process(network.reported()[name]["processes"]["cometbft"]).kill()
            wait_for_votes(network, 1, 2)
            eventually(network.complete, "all nodes", pause=0.5)

        for number, lost in ((1, moved_away(tmp_path / "tokens")), (2, paused(vault.pid))):
            with lost:
                name = f"node{number}"
                eventually(lambda name=name: "device_fails" in problems(network.reported()[name]), "it", pause=0.5)
                voted, height = last_signed(network.node(number)), network.height(3)
                eventually(lambda n=number, height=height: network.height(n) > height + 3, "it follows", pause=0.5)
                assert last_signed(network.node(number)) == voted
            wait_for_votes(network, number)

        network.on_node("node stop", "node1")
        shutil.rmtree(network.node(1))
        restored = quorumkit("restore", tmp_path / "backup", path, "--node", "1")
        assert restored.code == 0 and f"its start will use {token!r}" in restored.err, restored.err
        network.up()
        wait_for_votes(network, 1, 2)

        vault.post("transit/keys/validator/rotate")
        wait_for_votes(network, 2)
        network.on_node("keys rotate node2", "--key", "validator", "--again")
        wait_for_votes(network, 2)
        with paused(vault.pid):
            tutorial.follow("Go back", "Back up and restore", tmp_path, here, PAGE)
            wait_for_votes(network, 2)
        network.assert_invariants()
        assert_no_double_vote(network)


@pytest.mark.slow
@needs_softhsm
@needs_vault
def test_members_found_and_join_with_devices_and_one_recovers_alone(tmp_path, monkeypatch, vault):
    hosts = [f"{tutorial.SUBNET}.{number}" for number in (51, 52)]
    keys = {"seal": "pkcs11:token=nodes;object=quorumkit", "validator": softhsm_validator_key()}
    member = {"identities": "exchanged", "nodes": {"validators": 1}, "member": {"name": "bank", "host": hosts[0]}}
    insurer, own = RunningNetwork(tmp_path / "insurer"), tmp_path / "own.yaml"
    with brought_up(write_spec(tmp_path / "bank", keys=keys, **member)) as bank, contextlib.ExitStack() as stack:
        stack.callback(destroy, insurer.path)
        invitation = bank.on_node("members invite", "insurer", "--json").json["invitation"]

        def join(device):
            own.write_text(json.dumps({"keys": {"validator": device}}))
            options = ("--spec", own, "--invitation-file", "-", "--host", hosts[1])
            return quorumkit("join", insurer.path, *options, input=invitation)

        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        assert "needs ed25519" in join(vault.key).err
        monkeypatch.setenv("VAULT_TOKEN", vault.new_token(period="1h"))
        joined = join(vault.validator_key())
        assert joined.code == 0, joined.err
        bank.on_node("validators add", "insurer", "--force")
        make_block(bank, 1)
        checklist = quorumkit("doctor", bank.path).out
        assert f"stays in {keys['validator']}, and these are in memory: peer, node, account" in checklist

        insurer.on_node("keys rotate", "--key", "node")
        insurer.down()
        with paused(vault.pid):  # it starts without its device
            quorumkit("up", insurer.path, "--timeout", "5")
            eventually(lambda: "device_fails" in problems(own_status(insurer)), "the problem", pause=1)
            eventually(lambda: own_status(insurer)["peers"], "its peer", pause=1)
        insurer.up()
        make_block(bank, 1)

        # Each of two validators is needed, so the one without a record waits for its operator.
        bank.down()
        (bank.node(1) / SIGNED).unlink()
        assert "validators resume" in quorumkit("up", bank.path).err
        bank.on_node("validators resume")
        bank.up()
        make_block(bank, 1)
        assert_no_double_vote(bank, insurer)

        insurer.down()
        plan = tmp_path / "plan.json"
        account = bank.ask(1, "eth_accounts")[0]
        bank.ask(1, "eth_sendTransaction", {"from": account, "to": account})
        eventually(lambda: own_status(bank)["figures"].get("waits_for"), "the chain to stand still", pause=1)
        bank.on_node("recover plan", "--without", "insurer", "--output", plan)
        bank.on_node("recover sign", plan)
        bank.on_node("recover apply", plan)
        make_block(bank, 1)

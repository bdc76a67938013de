"""The node program's part of a key rotation, on real key files."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorumkit.engines.bft import rotation as bft
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.keys import KEYS, SIGNED, VALIDATOR, validator_address
from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.ethereum.accounts import FUNDING_GAS
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import NODEKEY, is_sealed, key_files
from quorumkit.model.node_keys import account_of, load_account_keys, load_identity
from quorumkit.model.node_record import read_record
from quorumkit.model.seal import KeysSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.tm_keys import FORMER_KEYS, pair_of_private_key
from quorumkit.node import rotation
from quorumkit.node.rotation import KeyRotation, forget, prepare, read_rotation, switch_files
from quorumkit.node.sealing import seal_node, unseal_node
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from quorumkit.util.tasks import background_tasks, until
from support.fake_rpc import FakeRpc
from support.key_services import program_service
from support.samples import bft_addresses

pytestmark = pytest.mark.virtual_time

KINDS = ["validator", "account", "node", "tm"]


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    spec = parse_spec({"name": "bank", "nodes": {"validators": 1}, "transaction_manager": {}})
    generate(NetworkDirectory(tmp_path / "bank"), spec, bft_addresses(spec), silent)
    return tmp_path / "bank/nodes/node1"


class FakeNode:
    def __init__(self, directory: Path) -> None:
        self.directory, self.status, self.events = directory, SimpleNamespace(name="node1"), []
        self.keys_changed = lambda: None
        self.load()

    def load(self):
        self.record = read_record(self.directory)

    def log(self, level, text):
        pass

    def start(self):
        self.events.append("start")

    async def stop(self):
        self.events.append("stop")


@pytest.mark.parametrize("key", KINDS)
def test_old_key_works_until_the_switch_and_only_that_key_changes(directory, key):
    signed = (directory / SIGNED).read_bytes()
    for _ in range(2):
        prepared = prepare(directory, key, stolen=False)
        assert prepare(directory, key, stolen=False) == prepared
        assert load_identity(directory, KEYS) == prepared.old != prepared.new
        switch_files(directory, prepared)
        assert load_identity(directory, KEYS) == read_record(directory).identity == prepared.new
        forget(directory)
    assert [each for each in KINDS if rotation.just_finished(directory, each)] == [key]
    assert rotation.just_finished(directory, key).new == prepared.new
    old, new = prepared.old, prepared.new
    assert (old.account != new.account, old.enode_key != new.enode_key) == (key == "account", key == "node")
    former = [pair_of_private_key(path).public_base64 for path in directory.glob(f"tm/{FORMER_KEYS}")]
    assert (len(former), old.tm_key in former) == ((2, True) if key == "tm" else (0, False))
    assert old.account.lower() in map(account_of, load_account_keys(directory))
    assert ((directory / SIGNED).read_bytes(), read_rotation(directory)) == (signed, None)


@pytest.mark.parametrize("key", ["account", "node", "tm"])
def test_switch_that_was_killed_is_finished_at_the_next_start(directory, key, monkeypatch):
    prepared, rename, renamed = prepare(directory, key, stolen=False), Path.replace, []

    def killed_at_the_second(source, target):
        if "next" in source.name and renamed.append(source) is None and len(renamed) == 2:
            raise KeyboardInterrupt
        return rename(source, target)

    with monkeypatch.context() as patches, pytest.raises(KeyboardInterrupt):
        patches.setattr(Path, "replace", killed_at_the_second) or switch_files(directory, prepared)
    node = FakeNode(directory)
    KeyRotation().attach(node)
    assert load_identity(directory, KEYS) == node.record.identity == prepared.new


def test_one_key_changes_at_a_time_and_a_cancelled_one_is_deleted(directory):
    before = {*directory.rglob("*")}
    prepare(directory, "node", stolen=False)
    with pytest.raises(NodeError, match="the change of the node key is not finished"):
        prepare(directory, "validator", stolen=False)
    with pytest.raises(NodeError, match="the thief may have its new key too"):
        prepare(directory, "node", stolen=True)
    forget(directory)
    assert {*directory.rglob("*")} == before
    (directory / rotation.STATE).write_text("{}")
    with pytest.raises(CorruptFileError, match="not the state of a key rotation"):
        read_rotation(directory)


@pytest.mark.parametrize("key", KINDS)
def test_new_key_of_a_sealed_node_is_never_in_the_clear(directory, key, tmp_path):
    seal_node(directory, KeysSpec(seal=program_service(tmp_path / "service")))
    (directory / NODEKEY).with_name("sealed-nodekey").unlink()  # an earlier release wrote no such file
    prepared = prepare(directory, key, stolen=False)
    assert all(is_sealed(path) for _, path in key_files(directory))
    switch_files(directory, prepared)
    seal_node(directory, None)  # as at the node's start
    (directory / NODEKEY).write_text("11" * 32)  # as geth does, if it is run by hand
    assert load_identity(directory, KEYS) == prepared.new
    seal_node(directory, None)
    assert b"11" * 32 not in (directory / NODEKEY).read_bytes()
    unseal_node(directory)
    assert load_identity(directory, KEYS) == prepared.new
    assert [path.name for path in (directory / NODEKEY).parent.glob("*nodekey*")] == ["nodekey"]


async def test_node_switches_by_itself_once_consensus_expects_only_the_new_key(directory, monkeypatch):
    node, extension, signers = FakeNode(directory), KeyRotation(), []

    async def validators(self, method, **_):
        node.events.append("look")
        return {"validators": [{"address": validator_address(each[VALIDATOR])} for each in signers]}

    async def tell(*_):
        node.events.append("tell")

    async def has(event):
        return event in node.events

    monkeypatch.setattr(CometRpc, "call", validators)
    monkeypatch.setattr(rotation, "_POLL", 0.001)
    extension.exchange = SimpleNamespace(methods=lambda _: {"node_announce_keys": tell, "node_apply_keys": tell})
    methods = extension.methods(lambda _: node)
    async with asyncio.timeout(10), background_tasks(extension.run()):
        signers.append(node.record.identity.further_keys)
        prepared = await methods["node_prepare_keys"]("node1", "validator", False)
        await until(lambda: has("look"), every=0.001)
        assert "stop" not in node.events
        signers[0] = prepared["new"]["further_keys"]
        await until(lambda: has("start"), every=0.001)
        await methods["node_switch_keys"]("node1")
    assert [event for event in node.events if event != "look"] == ["tell", "stop", "tell", "start"]
    assert (await methods["node_rotation"]("node1"))["stage"] == "switched"
    await methods["node_end_rotation"]("node1")
    assert await methods["node_rotation"]("node1") is None


@pytest.mark.parametrize(("balance", "percent", "moved"), [(0, 100, 0), (5, 100, 0), (100 + 2 * FUNDING_GAS, 99, 99)])
async def test_ether_is_moved_less_the_fee(directory, monkeypatch, balance, percent, moved):
    sent = []

    async def send(rpc, directory, record, call, key):
        sent.append(call)

    monkeypatch.setattr(bft, "send_as_node", send)
    monkeypatch.setattr(bft, "succeeded", lambda *_: asyncio.sleep(0))
    rpc = FakeRpc(eth_getBalance=hex(balance), eth_fillTransaction={"tx": {"maxFeePerGas": "0x1"}})
    assert await bft.ROTATION.move_ether(rpc, directory, read_record(directory), "0x" + "ab" * 20, percent) == moved
    assert [int(call["value"], 16) for call in sent] == [moved] * bool(moved)

"""Private results stay as they were served, and writes go on, while parties are away or lose their data."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.exports.state import addresses_in_blocks
from quorumkit.operations.network import load_network
from quorumkit.util.reporting import silent
from support.members import back_up, edit_spec, own_status, running_members, waiting_for
from support.networks import brought_up, eventually, quorumkit
from support.outages import OUTAGES, write_during
from support.private_client import GAS, STORAGE, Client
from support.private_contracts import problem_of
from support.releases import FIRST_WITH_TAGS

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


def client_of(member, path=""):
    return Client(own_status(member)["rpc_url"] + path)


def test_restored_node_waits_for_its_party_and_a_lost_payload_is_voided(tmp_path):
    with running_members(tmp_path, 3) as (_, insurer, carrier):
        edit_spec(insurer, "transaction_manager", copies=1)
        insurer.up("--restart")
        sender, private = client_of(insurer), {"privateFor": ["carrier"]}
        contract = sender.deploy(42, **private)["contractAddress"]
        other = client_of(carrier).deploy(1, privateFor=["bank"])
        restore_carrier, restore_insurer = back_up(carrier, tmp_path / "c"), back_up(insurer, tmp_path / "i")
        failed = sender.receipt(sender.send(to=contract, data="0xdeadbeef", **private))
        missed = sender.deploy(7, **private)
        assert failed["status"] == "0x0"

        insurer.down()
        carrier.down()
        restore_carrier()
        carrier.up()
        node = client_of(carrier)
        assert "which insurer sent" in problem_of(carrier, "group_held")["text"]
        for request in (
            ("eth_getTransactionReceipt", failed["transactionHash"]),
            ("eth_getCode", missed["contractAddress"], "latest"),
            ("eth_getStorageAt", contract, "0x0", "latest"),
        ):
            with pytest.raises(RpcError, match="is paused"):
                node(*request)
        written = node.receipt(node.send(to=other["contractAddress"], data=STORAGE.set_data(2), privateFor=["bank"]))
        assert node.stored(other["contractAddress"], written) == 2
        assert client_of(carrier, "/public")("eth_getLogs", {"fromBlock": "0x0", "address": contract}) == []
        insurer.up()
        eventually(lambda: not node("quorumkit_privateStatus")["held"], "the payloads")
        assert [node.receipt(each["transactionHash"]) for each in (failed, missed)] == [failed, missed]

        carrier.down()
        lost = sender.receipt(sender.send(to=contract, data=STORAGE.set_data(43), **private))
        insurer.down()
        restore_insurer()
        for member in (insurer, carrier):
            member.up()
        decision = waiting_for(carrier, "void-")
        assert "warning: this undoes no result that your node has served" in carrier.on_node("votes").out
        assert f"{lost['transactionHash']} of insurer" in carrier.on_node("votes approve", decision, code=3).out
        carrier.on_node("votes decline", decision)
        insurer.on_node("votes approve", waiting_for(insurer, decision), code=3)
        assert "passed" in carrier.on_node("votes approve", decision).out
        sender, node = client_of(insurer), client_of(carrier)
        assert node.stored(contract, lost) == 42
        after = node.receipt(node.send(to=contract, data=STORAGE.set_data(44), privateFor=["insurer"]))
        for party in (sender, node):
            assert party.stored(contract, after) == 44
            assert party.receipt(lost["transactionHash"])["status"] == "0x0"
            assert party.receipt(missed["transactionHash"]) == missed
        carrier.assert_invariants()


def test_node_from_before_its_new_tm_key_refuses_what_it_has_lost(tmp_path):
    with running_members(tmp_path, 2) as (bank, insurer):
        first, key = client_of(bank, "/private/insurer"), AccountKey.fresh()
        logging = "0x625f5fa05f526003601df3"  # a contract that emits an empty event at each call
        contract, chain_id = first.receipt(first.send(data=logging))["contractAddress"], int(first("eth_chainId"), 16)
        path = f"/private/group/{chain_id}"

        def write():
            sender = client_of(bank, path)
            signed = sign(
                Transaction(chain_id, sender.nonce(key.account), GAS, bytes.fromhex(contract[2:]), 0, b"1"), key
            )
            receipt = sender.receipt(sender("eth_sendRawTransaction", signed.raw))
            node = client_of(insurer, path)
            eventually(lambda: int(node("eth_blockNumber"), 16) >= int(receipt["blockNumber"], 16), "the block")
            assert node.receipt(signed.hash) == receipt
            return receipt

        before = write()
        restore = back_up(insurer, tmp_path / "backup")
        insurer.on_node("keys rotate --key tm", code=3)
        approved = bank.on_node("votes approve", waiting_for(bank, "parties-"))
        assert f"insurer has the new TM key {own_status(insurer)['tm_key']}" in approved.err
        insurer.on_node("keys rotate --key tm")
        lost = write()

        insurer.down()
        restore()
        refused = quorumkit("up", insurer.path)
        assert (refused.code, "loses their receipts and events" in refused.err) == (1, True), refused
        problem_of(insurer, "results_lost")
        assert "quorumkit votes" not in refused.err + insurer.run("status").out  # it has nothing to offer here
        begun = insurer.on_node("keys rotate --key tm --again", code=3)
        assert "does not bring back the private receipts" in begun.err
        assert "no party can write to 1 private contract" in begun.out
        proposed = bank.on_node("votes approve", waiting_for(bank, "hand-over-insurer"), code=3)
        assert f"insurer has the new TM key {own_status(insurer)['tm_key']}" in proposed.err
        offer = waiting_for(insurer, "parties-")
        assert f"you run: quorumkit votes approve {offer}" in insurer.on_node("keys rotate --key tm", code=3).out
        assert "only bank vouches" in insurer.on_node("votes approve", offer).err
        assert "has a new tm key" in insurer.on_node("keys rotate --key tm").out
        after, node = write(), client_of(insurer, path)

        assert len(client_of(bank, path)("eth_getLogs", {"fromBlock": "0x0", "address": contract})) == 3
        for request in (
            ("eth_getLogs", {"fromBlock": "0x0", "address": contract}),
            ("eth_getLogs", {"fromBlock": "0x0"}),
            ("eth_getTransactionReceipt", lost["transactionHash"]),
            ("eth_getBlockReceipts", lost["blockNumber"]),
            ("eth_getBlockByNumber", lost["blockNumber"], True),
        ):
            with pytest.raises(RpcError, match="has lost the private results of the blocks"):
                node(*request)
        waiting = sign(
            Transaction(chain_id, node.nonce(key.account) + 1, GAS, bytes.fromhex(contract[2:]), 0, b"1"), key
        )
        assert node("eth_getTransactionReceipt", node("eth_sendRawTransaction", waiting.raw)) is None
        [past] = insurer.on_node("private list --json").json["nodes"].values()
        [(start, end)] = past["lost_blocks"]
        assert past["earlier_payloads"] == "never"
        assert node.receipt(before["transactionHash"]) == before
        assert (
            node("eth_getLogs", {"fromBlock": "0x0", "toBlock": hex(start - 1), "address": contract}) == before["logs"]
        )
        assert node("eth_getLogs", {"fromBlock": hex(end + 1), "address": contract}) == after["logs"]

        search = addresses_in_blocks(
            load_network(NetworkDirectory(insurer.path)), "node2", [keccak256_hex(b"")], silent
        )
        assert asyncio.run(search) == frozenset()  # an export looks through all blocks

        checked = quorumkit("check", "--timeout", "0", insurer.path)
        assert (checked.code, "has lost the private receipts" in checked.out) == (1, True), checked
        [incident] = node("quorumkit_privateStatus")["incidents"]
        insurer.on_node("private acknowledge", incident["id"])
        insurer.assert_invariants()


@pytest.mark.slow
def test_party_that_has_only_the_results_of_a_lost_payload_is_led_to_the_vote(tmp_path):
    with running_members(tmp_path, 3) as (_, insurer, carrier):
        edit_spec(insurer, "transaction_manager", copies=1)
        private = {"privateFor": ["carrier"]}
        contract = client_of(insurer).deploy(42, **private)["contractAddress"]
        insurer.down()
        (store,) = insurer.path.glob("nodes/*/tm")
        shutil.copytree(store, tmp_path / "tm", ignore=shutil.ignore_patterns("*.ipc"))
        insurer.up()
        carrier.down()
        sender = client_of(insurer)
        lost = [sender.receipt(sender.send(to=contract, data=STORAGE.set_data(n), **private)) for n in (43, 44)]
        insurer.down()
        shutil.rmtree(store)
        (tmp_path / "tm").rename(store)
        for member in (insurer, carrier):
            member.up()

        decision = waiting_for(carrier, "void-")
        assert lost[1]["transactionHash"] in carrier.on_node("votes approve", decision, code=3).out
        assert "node repair NODE private-state" in problem_of(insurer, "payload_lost")["remedy"]
        assert "is paused" in insurer.on_node("node repair insurer", "private-state").err
        assert "passed" in insurer.on_node("votes approve", waiting_for(insurer, decision)).out
        assert [client_of(member).stored(contract, lost[1]) for member in (insurer, carrier)] == [42, 42]
        insurer.assert_invariants()


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_parties_with_two_releases_void_a_lost_payload(tmp_path):
    with running_members(tmp_path, 3, earlier={"carrier"}, release=FIRST_WITH_TAGS) as (_, insurer, carrier):
        edit_spec(insurer, "transaction_manager", copies=1)
        insurer.up("--restart")
        sender, private = client_of(insurer), {"privateFor": ["carrier"]}
        contract = sender.deploy(42, **private)["contractAddress"]
        for value, (first, last) in enumerate([(insurer, carrier), (carrier, insurer)], 43):
            restore_insurer = back_up(insurer, tmp_path / str(value))
            carrier.down()
            lost = sender.receipt(sender.send(to=contract, data=STORAGE.set_data(1), **private))
            insurer.down()
            restore_insurer()
            for member in (insurer, carrier):
                member.up()
            decision = waiting_for(first, "void-")
            first.on_node("votes approve", decision, code=3)
            first.on_node("votes decline", decision)
            last.on_node("votes approve", waiting_for(last, decision), code=3)
            assert "passed" in first.on_node("votes approve", decision).out
            sender, node = client_of(insurer), client_of(carrier)
            assert [party.stored(contract, lost) for party in (sender, node)] == [value - 1] * 2
            after = sender.receipt(sender.send(to=contract, data=STORAGE.set_data(value), **private))
            for party in (sender, node):
                assert party.stored(contract, after) == value
                assert party.receipt(lost["transactionHash"])["status"] == "0x0"

        carrier.down()
        carrier.release = None
        carrier.up()
        carrier.on_node("node repair carrier", "private-state")
        assert client_of(carrier).stored(contract, after) == 44
        assert client_of(carrier)("quorumkit_privateStatus")["incidents"] == []
        carrier.assert_invariants()


def test_late_joiner_takes_only_tags_although_a_member_is_away(tmp_path):
    def use_and_leave(members):
        client_of(members[0]).deploy(1, privateFor=["insurer"])
        members[1].down()

    with running_members(tmp_path, 3, before_last=use_and_leave) as (bank, _, carrier):
        node = client_of(carrier)
        assert node("quorumkit_privateStatus")["tagsOnly"]
        assert not list(carrier.path.glob("nodes/*/tm/unused"))
        created = client_of(bank).deploy(2, privateFor=["carrier"])
        assert node.stored(created["contractAddress"], created) == 2


def test_repairs_never_go_back_in_time_and_a_removed_party_decides(tmp_path):
    with running_members(tmp_path, 3) as (bank, insurer, carrier):
        sender, node = client_of(bank), client_of(carrier)
        public, private = (
            sender.deploy(1)["contractAddress"],
            sender.deploy(1, privateFor=["carrier"])["contractAddress"],
        )
        sender.receipt(sender.send(to=public, data=STORAGE.set_data(2)))
        last = sender.receipt(sender.send(to=private, data=STORAGE.set_data(2), privateFor=["carrier"]))
        assert node.stored(private, last) == 2
        assert node("quorumkit_privateStatus")["tagsOnly"]

        def values():
            with contextlib.suppress(RpcError):
                return {int(node("eth_getStorageAt", each, "0x0", "latest"), 16) for each in (public, private)}
            return set()

        for stores in (["chain", "consensus"], ["chain", "consensus", "private-state"], ["served-results"]):
            with ThreadPoolExecutor(1) as thread:
                repair, seen = thread.submit(carrier.on_node, "node repair carrier", *stores), set()
                while not repair.done():
                    seen |= values()
                    time.sleep(0.05)
                repair.result()
            assert seen | eventually(values, "the repaired node answers") == {2}
            assert node("quorumkit_privateStatus")["incidents"] == []

        for member in (bank, insurer):
            member.on_node("members deny carrier")
        bank.on_node("private remove-party carrier", private)
        for member in (bank, insurer):
            member.on_node("members allow carrier")
        decision = waiting_for(carrier, "parties-")
        assert "approve if they had denied it" in carrier.on_node("votes").out
        with pytest.raises(RpcError, match="approve or decline the change"):
            node.send(to=private, data=STORAGE.set_data(3), privateFor=["bank"])
        carrier.on_node("votes decline", decision)
        node.receipt(node.send(to=private, data=STORAGE.set_data(3), privateFor=["bank"]))
        (change,) = re.findall(r"quorumkit private approve (\w+)", problem_of(carrier, "removal_disputed")["remedy"])
        carrier.on_node("private approve", change)

        def incidents():
            return node("quorumkit_privateStatus")["incidents"]

        eventually(lambda: {each["kind"] for each in incidents()} == {"rewritten", "differs"}, "the undone write")
        for each in incidents():
            carrier.on_node("private acknowledge", each["id"])
        assert node.stored(private, last) == 2
        assert [each["state"] for each in node("quorumkit_privateContracts") if each["address"] == private] == ["left"]

        carrier.assert_invariants()


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_no_write_is_refused_or_lost_while_a_party_is_away(tmp_path):
    with brought_up(tmp_path / "bank", "-n", "4", "--private") as network:
        for outage in ("restarts", "hangs", "is down"):
            private, _ = write_during(network, outage, OUTAGES[outage])
            assert len(private) > 4 * OUTAGES[outage]
        network.assert_invariants()

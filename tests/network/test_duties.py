"""A node that fails at one of its duties is not green, and a healthy one raises nothing. For files, see test_damage."""

import asyncio
import base64
import json
import signal
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
from nacl.signing import SigningKey

from quorumkit.duties.extension import INTERVAL
from quorumkit.engines.bft.cometbft import comet_session
from quorumkit.engines.bft.keys import SIGNED, VALIDATOR_KEY
from quorumkit.engines.bft.paths import RPC_SOCKET
from support import cells
from support.members import edit_spec, own_status, running_members, send, waiting_for
from support.networks import TIMEOUT, begin, brought_up, destroy, eventually, quorumkit

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


def problems(network, name):
    return " / ".join(f"{each['code']}: {each['text']}" for each in network.reported()[name]["problems"])


def wait_for(network, name, words):
    eventually(lambda: words in problems(network, name), f"{name} says: {words}", pause=0.5)


def ask_cometbft(node, method, **params):
    async def ask():
        async with comet_session(node / RPC_SOCKET, timeout=30) as session:
            return await session.ask(method, **params)

    answer = asyncio.run(ask())
    assert "result" in answer, answer
    return answer["result"]


def vote_twice(node, height):
    """Signs two first votes with the node's key (CometBFT's CanonicalVote), and has its CometBFT spread them."""
    key = json.loads((node / VALIDATOR_KEY).read_text())
    header = ask_cometbft(node, "header", height=str(height))["header"]
    validators = ask_cometbft(node, "validators", height=str(height))["validators"]

    def field(number, content):
        return bytes([number << 3 | 2, len(content)]) + content

    def vote(block):
        block_id = field(1, block) + field(2, b"\x08\x01" + field(2, block))
        message = b"\x08\x01\x11" + struct.pack("<q", height) + field(4, block_id) + field(5, b"")
        message += field(6, header["chain_id"].encode())
        signed = SigningKey(base64.b64decode(key["priv_key"]["value"])[:32]).sign(bytes([len(message)]) + message)
        return {
            "type": 1,
            "height": str(height),
            "block_id": {"hash": block.hex(), "parts": {"total": 1, "hash": block.hex()}},
            "timestamp": "1970-01-01T00:00:00Z",
            "validator_address": key["address"],
            "validator_index": [each["address"] for each in validators].index(key["address"]),
            "signature": base64.b64encode(signed.signature).decode(),
        }

    power = validators[0]["voting_power"]
    value = {"vote_a": vote(b"a" * 32), "vote_b": vote(b"b" * 32), "Timestamp": header["time"]}
    value |= {"ValidatorPower": power, "TotalVotingPower": str(int(power) * len(validators))}
    ask_cometbft(node, "broadcast_evidence", evidence={"type": "tendermint/DuplicateVoteEvidence", "value": value})


def test_validator_that_never_signs_and_one_that_signs_twice(tmp_path):
    with brought_up(tmp_path / "bank", "-n", "4") as network:
        network.on_node("node stop node4")
        (network.node(4) / SIGNED).write_text('{"height": "500000", "round": 0, "step": 3}')
        network.on_node("node start node4")
        wait_for(network, "node4", "quorumkit node repair node4 last-vote")
        wait_for(network, "node1", "validator_absent: the validator node4 is connected, but has signed none")
        assert "so 0 may fail" in quorumkit("doctor", network.path).out
        network.on_node("node repair node4 last-vote")
        network.assert_invariants()

        vote_twice(network.node(2), 3)
        wait_for(network, "node1", "double_vote: the validator node2 has voted twice at consensus height 3")
        network.on_node("keys rotate node2 --key validator")
        network.assert_invariants()


@pytest.mark.slow
def test_idle_node_stays_asleep_and_notices_a_hung_client_and_a_dead_socket(tmp_path):
    with running_members(tmp_path, 2, empty_block_period=600) as (bank, insurer):
        send(insurer, [bank], data=cells.CREATION)
        time.sleep(INTERVAL)  # the founder's first transactions end
        before = own_status(insurer)
        time.sleep(2 * INTERVAL)
        insurer.assert_invariants()
        assert own_status(insurer)["figures"]["consensus_height"] == before["figures"]["consensus_height"]
        assert own_status(insurer)["problems"] == []

        geth = psutil.Process(before["pid"])
        geth.suspend()
        eventually(lambda: own_status(insurer)["error"] == "its client does not answer", "stalled", timeout=45, pause=1)
        geth.resume()
        insurer.assert_invariants()

        (insurer.node(2) / "data/geth.ipc").unlink()
        eventually(lambda: "process_down" in str(own_status(insurer)["problems"]), "process_down", timeout=45, pause=1)
        insurer.on_node("node restart insurer")
        insurer.assert_invariants()


@pytest.mark.slow
def test_probes_find_nothing_under_full_load(tmp_path):
    """The rate is more than a small machine takes, so the load is ended by the clock."""
    with brought_up(tmp_path / "bank", "-n", "4", "--private") as network:
        with begin("load", network.path, "--rate", "3000", "--seconds", "200", "--timeout", "120") as load:
            assert any("sending transfers" in line for line in load.stderr)
            end, seen = time.monotonic() + 100, {}
            while time.monotonic() < end:
                for node in network.reported().values():
                    seen |= {each["code"]: each["text"] for each in node["problems"] if not each["warning"]}
                time.sleep(0.5)
            assert load.poll() is None
            load.send_signal(signal.SIGINT)
            print(*load.communicate(timeout=TIMEOUT))
        network.assert_invariants()
        assert not seen


@pytest.mark.slow
def test_remedies_beside_an_earlier_release_and_an_expelled_validator(tmp_path):
    with running_members(tmp_path, 4, earlier={"bank", "carrier", "auditor"}) as members:
        bank, insurer, carrier, _ = members
        bank.on_node("validators add insurer --force")
        for name in ("carrier", "auditor"):
            bank.on_node("validators add", name, "--force", code=3)
            insurer.on_node("votes approve", waiting_for(insurer, f"add-{name}"), "--force")

        with ThreadPoolExecutor(1) as thread:
            repair = thread.submit(insurer.on_node, "node repair insurer last-vote")
            while not repair.done():  # it skips two heights, which an idle chain would take minutes for
                send(bank, [carrier], data=cells.CREATION)
            repair.result()
        assert (
            "nodes of an earlier release do not sign their height" in insurer.on_node("logs insurer --lines 9999").out
        )

        for voter in members[:3]:
            quorumkit("members", "expel", "auditor", "--force", "--yes", "--dir", voter.path)
        eventually(lambda: own_status(insurer)["expelled"], "the expulsion", pause=1)
        edit_spec(insurer, "engine", cache=300)
        assert "blocks paused during the restart" in insurer.run("up", "--restart").err


@pytest.mark.slow
def test_replaced_node_is_offered_only_what_its_role_allows(tmp_path):
    with running_members(tmp_path, 2) as (bank, insurer):
        contract = send(insurer, [bank], data=cells.CREATION)["contractAddress"]
        eventually(lambda: bank.on_node("permissions", "--json").json["contract"], "the rules contract", pause=0.5)
        bank.on_node("permissions enable --allow bank")
        host = own_status(insurer)["enode"].partition("@")[2].partition(":")[0]
        destroy(insurer.path)
        invitation = bank.on_node("members invite insurer --replace --json").json["invitation"]
        quorumkit("join", insurer.path, "--invitation-file", "-", "--host", host, input=invitation)
        for _ in range(2):
            quorumkit("node", "replace", "insurer", "--dir", bank.path)
            insurer.up()
        [change] = eventually(lambda: insurer.on_node("votes --json").json["decisions"], "a decision", pause=0.5)
        assert not change["waits_for"]
        assert "an admin must first give insurer the role send" in change["subject"]

        bank.on_node("permissions grant insurer --role send")
        insurer.on_node("votes approve", waiting_for(insurer, "parties-"))
        eventually(lambda: insurer.ask(2, "eth_getCode", contract, "latest") != "0x", "the contract", pause=0.5)

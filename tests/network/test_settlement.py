"""examples/settlement on real members, with an absent regulator and with a seller that cheats."""

from __future__ import annotations

import base64
import importlib
import subprocess
import sys

import pytest

from support import cells
from support.members import NAMES, edit_spec, own_status, running_members, send
from support.networks import TIMEOUT, eventually, quorumkit
from support.paths import ROOT
from support.payloads import b64
from support.private_client import Client
from support.private_contracts import ask_manager, problem_of

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

EXAMPLE = ROOT / "examples/settlement"
_, SELLER, BUYER, REGULATOR = NAMES


@pytest.fixture
def example(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLE)
    return importlib.import_module("settle")


def private_urls(seller, buyer):
    return [f"{own_status(node)['rpc_url']}/private/{other}" for node, other in ((seller, BUYER), (buyer, SELLER))]


def plant_transfer(members, seller):
    """Puts the hash of a transfer of all bonds on the chain, through the member that is no party. Returns a function
    that delivers its payload."""
    bank, node = Client(own_status(members[0])["rpc_url"]), members[1].node(2)
    data = bytes.fromhex(seller.bond.encode_abi("transfer", ["0x" + "11" * 20, 100])[2:])
    key = ask_manager(node, "/storeraw", {"payload": b64(data)})["key"]
    fields = {"to": seller.bond.address, "data": base64.b64decode(key), "gas": 500_000, "gasPrice": 0}
    fields |= {"nonce": bank.nonce(seller.address), "chainId": seller.public.eth.chain_id}
    signed = seller.account.sign_transaction(fields)
    bank.receipt(bank("eth_sendRawTransaction", signed.raw_transaction.to_0x_hex()))
    parties = [own_status(each)["tm_key"] for each in members[2:]]
    return lambda: ask_manager(node, "/sendsignedtx", {"hash": key, "to": parties, "transaction": b64(signed.hash)})


def acknowledge(member, code):
    """Runs the command that the problem names, and returns the problem's text."""
    problem = problem_of(member, code)
    assert problem["text"] in str(quorumkit("check", "--timeout", "0", "--json", member.path).json["breaches"])
    member.on_node(problem["remedy"].split("`")[1].removeprefix("quorumkit "))
    eventually(lambda: code not in str(own_status(member)["problems"]), f"the end of {code}", pause=1)
    return problem["text"]


def test_trade_settles_without_the_regulator_and_stays_settled(tmp_path, example):
    with running_members(tmp_path, 4) as members:
        bank, selling, buying, regulator = members
        for member in (selling, buying):
            edit_spec(member, "transaction_manager", always_for=[REGULATOR])
            member.up("--restart")
        urls = private_urls(selling, buying)
        (seller, buyer), trade = map(example.Trader, urls), example.Trade(amount=80, price=800)
        example.issue(seller, buyer)
        deliver = plant_transfer(members, seller)

        regulator.down()
        locked = example.lock(seller, buyer, trade)
        example.check_lock(seller, buyer, trade)
        block = example.pay(seller, buyer, trade)
        settled = [(20, 0), (0, 1000), (20, 800), (80, 200)]
        assert [each.holdings(number) for number in (block - 1, block) for each in (seller, buyer)] == settled
        assert f"{REGULATOR} lacks 1 payload since" in problem_of(selling, "payloads_lacking")["text"]
        assert {each["state"] for each in selling.on_node("private list", "--json").json["contracts"]} == {"active"}
        printed = subprocess.check_output([sys.executable, EXAMPLE / "settle.py", *urls], text=True, timeout=TIMEOUT)
        for line in printed.strip().split("\n"):
            assert line.split(": ")[1] in (EXAMPLE / "README.md").read_text()

        selling.down()
        regulator.up()
        overseer = Client(own_status(regulator)["rpc_url"])
        call = {"to": buyer.bond.address, "data": buyer.bond.encode_abi("balanceOf", [buyer.address])}
        assert int(overseer("eth_call", call, "latest"), 16) == 80
        selling.up()

        deliver()
        later = example.transact(buyer.bond.functions.transfer(seller.address, 1), seller.private)
        assert buyer.holdings(later["blockNumber"]) == (79, 200)
        assert [each.holdings(number) for number in (block - 1, block) for each in (seller, buyer)] == settled
        assert buyer.private.eth.get_transaction_receipt(locked["transactionHash"]) == locked
        assert overseer.receipt(later["transactionHash"].to_0x_hex())["status"] == "0x1"
        assert Client(own_status(bank)["rpc_url"])("eth_getCode", buyer.bond.address, "latest") == "0x"

        send(bank, [buying], data=cells.CREATION)  # its own spec has no `always_for`
        assert f"without {REGULATOR}" in acknowledge(buying, "party_left_out")


@pytest.mark.slow
def test_seller_of_an_earlier_release_is_named_and_its_upgrade_disarms_the_trick(tmp_path, example):
    with running_members(tmp_path, 3, earlier={SELLER}) as members:
        _, selling, buying = members
        trades = []
        for _ in range(2):
            (seller, buyer), trade = map(example.Trader, private_urls(selling, buying)), example.Trade(80, 800)
            example.issue(seller, buyer)
            deliver = plant_transfer(members, seller)
            example.lock(seller, buyer, trade)
            with pytest.raises(SystemExit, match="not final"):
                example.check_lock(seller, buyer, trade)
            trades.append((deliver, buyer, example.pay(seller, buyer, trade)))
        [group] = buying.on_node("private list", "--json").json["not_final"]
        assert [each["alias"] for each in group["outdated"]] == [SELLER]
        assert group["text"] in quorumkit("doctor", buying.path, "--json").out

        deliver, cheated, block = trades[0]
        deliver()
        assert acknowledge(buying, "results_rewritten").startswith(SELLER)
        assert cheated.holdings(block) == (0, 200)

        selling.release = None
        selling.up("--restart")
        eventually(lambda: not buying.on_node("private list", "--json").json["not_final"], "finality", pause=2)
        deliver, buyer, block = trades[1]
        deliver()
        example.transact(buyer.bond.functions.transfer(seller.address, 1), seller.private)
        assert buyer.holdings(block) == (80, 200)
        buying.assert_invariants()

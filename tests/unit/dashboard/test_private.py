"""Private transactions, contracts and groups. node2 and node3 are parties; the dashboard asks node4 first."""

from __future__ import annotations

import re

import pytest

from quorumkit.dashboard import groups, lookup
from quorumkit.dashboard.abis import read_interfaces
from quorumkit.dashboard.lookup import NothingFoundError
from quorumkit.dashboard.view import DirectoryView
from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc
from support.branching_chain import hash_of, refused
from support.dashboard import CONTRACT, SENDER, Fixture, receipt, shown, transaction
from support.waiting import until

MARKER, USER = f"0x{0x7A:040x}", "0x" + "ee" * 20
PAYLOAD, CALL = "0x" + "ab" * 64, storage_contract().set_data(42)
IN_CHAIN, SIGNED = hash_of(1, "d"), hash_of(1, "e")


@pytest.fixture
def fixture(generated, monkeypatch):
    fixture = Fixture(generated, monkeypatch)
    fixture.interfaces, fixture.platform.is_private = read_interfaces([]), True
    fixture.chain.answers |= {"eth_getBalance": "0x0", "eth_getTransactionCount": "0x1", "eth_getCode": "0x"}
    return fixture


@pytest.fixture
def parties(fixture, monkeypatch):
    """The chain of the parties on geth, with a call that a user has signed. node9 is a party that is not in view."""
    monkeypatch.setattr(groups, "_lists_contracts", lambda about: True)
    marker, keys = transaction(1, PAYLOAD, to=MARKER), ["key2", "key3", "key9"]
    fixture.chain.transactions[3], fixture.chain.receipts[IN_CHAIN] = [marker], receipt(1)
    members = [{"key": f"key{n}", "name": f"node{n}", "member": True, "denied": False} for n in (1, 2, 3, 4, 9)]
    fixture.chain.answers |= {
        "eth_getPrivateTransactionByHash": None,
        "quorumkit_privateParties": None,
        "quorumkit_privateMembers": members,
        **dict.fromkeys(["quorumkit_partyChanges", "quorumkit_privateContracts", "quorumkit_privateGroups"], ()),
    }
    inner = marker | {"from": USER, "to": CONTRACT, "parties": keys, "signedHash": SIGNED}
    chain = fixture.own_chain("node2", "node3")
    chain.answers |= {
        "eth_getPrivateTransactionByHash": lambda name: inner if name in (IN_CHAIN, SIGNED) else None,
        "eth_getQuorumPayload": CALL,
        "eth_getPrivateTransactionReceipt": receipt(1, gasUsed="0x7"),
        "eth_getCode": lambda address, _: "0x6001" if address == CONTRACT else "0x",
        "quorumkit_privateParties": lambda address: keys if address == CONTRACT else None,
        "quorumkit_privateContracts": [contract(CONTRACT, keys)],
        "quorumkit_privateGroups": [{"chainId": "0x7", "parties": keys, "sent": 30}],
    }
    return chain


def contract(address, keys, state="active", chain_id=7):
    return {"address": address, "parties": keys, "mandatory": [], "state": state, "chainId": hex(chain_id)}


@pytest.mark.parametrize("name", [SIGNED, IN_CHAIN])
async def test_signed_transaction_is_found_by_both_hashes_with_all_parties(fixture, parties, name):
    async with fixture.watching() as watching:
        await until(lambda: shown(watching)["private"])
        assert await watching.lookup.find(name) == {"kind": "transaction", "id": name}
        found = await watching.lookup.transaction(name)
        assert (found["hash"], found["signed_hash"]) == (IN_CHAIN, SIGNED)
        assert (found["from"], found["carrier"], found["to"], found["gas"]) == (USER, SENDER, CONTRACT, 7)
        assert (found["parties"], found["method"]) == (["node2", "node3", "node9"], "set")


async def test_earlier_release_shows_the_parties_in_view(fixture, parties):
    inner = transaction(1, PAYLOAD)
    parties.answers["eth_getPrivateTransactionByHash"] = inner
    async with fixture.watching() as watching:
        found = await watching.lookup.transaction(SIGNED)
        assert (found["parties"], found["signed_hash"]) == (["node2", "node3"], SIGNED)


async def test_nothing_private_is_shown_while_no_party_runs(fixture, parties):
    async with fixture.watching() as watching:
        fixture.platform.put({"node2": "stopped", "node3": "stopped"})
        await until(lambda: (shown(watching)["private"] or {}).get("count") == 0)
        found = await watching.lookup.transaction(IN_CHAIN)
        assert (found["parties"], found["to"], found["data"], found["ok"]) == ([], None, "0x", None)
        with pytest.raises(NothingFoundError, match="private to a node that is down or catching up: node2, node3"):
            await watching.lookup.find(SIGNED)
        assert (await watching.lookup.address(CONTRACT))["away"] == ["node2", "node3"]


async def test_signature_of_goquorum_on_geth_is_private_only_if_a_party_says_so(fixture, parties):
    own, public = (transaction(number, PAYLOAD) | {"v": "0x1b"} for number in (1, 2))
    fixture.chain.transactions[3] = [own, public]
    async with fixture.watching() as watching:
        rows = (await watching.lookup.block("3"))["rows"]
        assert [(row["parties"] is not None, row["method"]) for row in rows] == [(True, "set"), (False, "0xabababab")]


async def test_goquorums_parties_are_the_nodes_that_have_the_payload(fixture):
    fixture.chain.transactions[3] = [transaction(1, PAYLOAD) | {"v": "0x26"}]
    fixture.chain.answers["eth_getQuorumPayload"] = "0x"
    parties = fixture.own_chain("node2", "node3")
    parties.answers |= {"eth_getQuorumPayload": CALL, "eth_getCode": "0x6001"}
    parties.receipts[IN_CHAIN] = receipt(1, status="0x0", revertReason=f"0x08c379a0{32:064x}{2:064x}{'6e6f':0<64}")
    async with fixture.watching() as watching:
        found = await watching.lookup.transaction(IN_CHAIN)
        assert (found["parties"], found["call"]["signature"]) == (["node2", "node3"], "set(uint256)")
        assert re.fullmatch(r"execution reverted: Error\(.*no.*\)", found["failure"])
        assert (await watching.lookup.address(CONTRACT))["parties"] == ["node2", "node3"]


async def test_account_counts_its_private_transactions_once(fixture, parties):
    async with fixture.watching() as watching:
        await until(lambda: shown(watching)["private"])
        found = await watching.lookup.address(USER)
        assert found["private_sent"] == [{"parties": ["node2", "node3", "node9"], "count": 30}]
        assert [row["hash"] for row in found["rows"]] == [IN_CHAIN]


async def test_blocked_contracts_are_in_the_banner_and_first_in_their_group(fixture, parties, monkeypatch):
    monkeypatch.setattr(lookup, "PAGE", 2)
    keys, addresses = ["key2", "key3"], [f"0x{number:040x}" for number in (1, 2, 3)]
    async with fixture.watching() as watching:
        await until(lambda: shown(watching)["private"])
        assert shown(watching)["wellbeing"]["level"] == "good"
        states = ("active", "blocked", "blocked")
        parties.answers["quorumkit_privateContracts"] += [
            contract(address, keys, state, 8) for address, state in zip(addresses, states, strict=True)
        ]
        fixture.platform.notify()
        await until(lambda: shown(watching)["wellbeing"]["title"] == "2 private contracts are blocked")
        first, _ = shown(watching)["private"]["groups"]
        (reason,) = shown(watching)["wellbeing"]["reasons"]
        assert reason["text"] == "2 private contracts of node2, node3 are blocked: a party is no longer a member"
        assert (reason["link"], await watching.lookup.find("8")) == ("#/group/8", {"kind": "group", "id": "8"})
        assert first["urls"] == [f"{node['rpc_url']}/private/group/8" for node in shown(watching)["nodes"][1:3]]
        pages = [await watching.lookup.group(first["id"], start) for start in (0, 2)]
        assert [row["address"] for page in pages for row in page["rows"]] == [*addresses[1:], addresses[0]]
        assert (await watching.lookup.groups(1))["rows"][0]["parties"] == ["node2", "node3", "node9"]
        with pytest.raises(NothingFoundError, match="no node in view is a party"):
            await watching.lookup.group("1")


async def test_stopped_contract_has_a_page_although_it_cannot_be_read(fixture, parties):
    parties.answers["eth_getCode"] = refused("private contract is stopped", -32000)
    parties.answers["quorumkit_privateContracts"][0]["state"] = "stopped"
    async with fixture.watching() as watching:
        await until(lambda: shown(watching)["wellbeing"]["title"] == "A private contract is stopped")
        found = await watching.lookup.address(CONTRACT)
        assert (found["state"], found["code_size"], len(found["parties"])) == ("stopped", None, 3)


async def test_key_without_the_right_is_named(fixture, parties):
    for chain in (fixture.chain, parties):
        chain.answers["quorumkit_privateMembers"] = refused('the key wall lacks the right "private"', 4100)
    async with fixture.watching() as watching:
        await until(lambda: 'lacks the right "private"' in (shown(watching)["errors"]["private"] or ""))
        with pytest.raises(RpcError, match="lacks the right"):
            await watching.lookup.groups()


@pytest.mark.parametrize(("variable", "query"), [("KEY", ""), ("", "?key=KEY")])
async def test_given_key_replaces_the_operators_access(fixture, monkeypatch, variable, query):
    url = fixture.directory.load().nodes[0].endpoints.rpc_url
    monkeypatch.setenv("QUORUMKIT_API_KEY", "")
    assert not isinstance(await DirectoryView(fixture.directory, {"node1": url}).nodes.client("node1"), HttpRpc)
    monkeypatch.setenv("QUORUMKIT_API_KEY", variable)
    assert isinstance(await DirectoryView(fixture.directory, {"node1": url + query}).nodes.client("node1"), HttpRpc)

"""`export state --url`, against a fake GoQuorum with the state that a real one exported."""

from __future__ import annotations

import json
import ssl
from pathlib import Path
from unittest.mock import Mock

import eth_abi
import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.migration import old_node
from quorumkit.migration.contracts import contracts_in, origin_of, read_private_export
from quorumkit.migration.findings import regulator_findings
from quorumkit.util.reporting import silent
from support.certificates import authority, certify
from support.fake_migration import FakeGoQuorum, accounts_of
from support.migration import EXPORTS
from support.states import Account, address

CONTRACTS = json.loads((EXPORTS / "contracts.json").read_text())
KEYS = [(EXPORTS / f"node{number}.pub").read_text() for number in (2, 3)]
PUBLIC = {address(number): Account(balance=number) for number in range(1, 8)} | {
    address(20): Account(nonce=1, code=b"\x60\x00", storage={key: key + 1 for key in range(10)})
}


@pytest.fixture
def node():
    node = FakeGoQuorum(PUBLIC, accounts_of(EXPORTS / "node3.state"))
    node.deployments = {CONTRACTS["disputed"]: None, CONTRACTS["factory"]: KEYS, CONTRACTS["factory2"]: KEYS}
    return node


@pytest.fixture
def export(command, serve, node, tmp_path):
    url = serve(node, tmp_path / "geth.ipc")
    serve(node, tmp_path / "tm.ipc", manager=True)
    return lambda *options: command("export", "state", "--url", url, *options)


@pytest.mark.parametrize("over_http", [False, True])
def test_private_export_equals_that_of_the_real_node(export, serve, node, monkeypatch, over_http):
    monkeypatch.setattr(old_node, "_CHUNK_SIZE", 7)  # addresses cross the ends of chunks

    result = export("--private", "--tm", "tm.ipc", "--json", *(("--url", serve(node)) if over_http else ()))

    written, real = Path("chain1337-5.private.state"), EXPORTS / "node3.state"
    assert written.read_text().splitlines()[1:] == real.read_text().splitlines()[1:]
    assert result.json["state_root"] == read_private_export(real, silent).state_root
    assert written.stat().st_mode & 0o777 == 0o600


def test_export_asks_for_no_storage_that_it_does_not_need(export, node):
    node.debug_dumpBlock = Mock(return_value=node.debug_dumpBlock("0x5", "private"))
    node.debug_dumpAddress = Mock(wraps=node.debug_dumpAddress)

    assert export("--private", "--tm", "tm.ipc", "--contract", CONTRACTS["child"]).code == 0

    assert (node.debug_dumpBlock.call_count, node.debug_dumpAddress.call_count) == (1, 1)


def test_export_of_a_non_party_says_that_it_has_no_contracts(export, node):
    node.private = {address(1): Account(nonce=1)}  # of a private contract, it has only an empty account
    report = export("--private", "--tm", "tm.ipc").out
    assert ("has no private contracts" in report, " 0 " in report, "accounts" in report) == (True, False, False)


def test_selected_contract_is_exported_alone(export):
    assert export("--private", "--contract", CONTRACTS["child"], "--to", "one").code == 0
    assert contracts_in(Path("one")).keys() == {CONTRACTS["child"]}

    refused = export("--private", "--contract", CONTRACTS["pair"])  # node3 has only an empty account there
    assert (refused.code, "is not a private contract" in refused.err) == (2, True)


def test_public_state_is_exported_in_both_formats(export):
    assert "8 accounts and 10 storage slots after block 5" in export().out
    assert accounts_of(Path("chain1337-5.state")) == PUBLIC

    assert export("--as", "alloc").code == 0
    alloc = json.loads(Path("chain1337-5.alloc.json").read_text())
    assert (alloc.keys(), len(alloc[address(20)]["storage"])) == (PUBLIC.keys(), 10)


def test_later_transactions_are_noticed(export, node):
    node.later_transactions = 2

    assert "2 transaction(s) after block 5 are not in the file" in export("--height", 5).err
    assert "has no block 9 yet" in export("--height", 9).err


@pytest.mark.parametrize(("forgotten", "options"), [(address(3), ()), (address(0xDD), ("--private",))])
def test_missing_preimages_leave_no_file(export, node, forgotten, options):
    node.private[address(0xDD)] = Account(nonce=1, code=b"\0", storage={1: 1})
    node.forgotten = {forgotten}

    result = export("--to", "exported", *options)

    assert (result.code, "lacks preimages" in result.err) == (1, True)
    assert not [*Path().glob("*exported*")]


def test_node_without_the_debug_api_is_reported(export, node):
    node.debug_privateStateRoot = None

    assert "does not serve GoQuorum's debug API" in export("--private").err


@pytest.mark.parametrize("method", ["debug_privateStateRoot", "debug_dumpBlock"])
def test_error_of_the_node_is_not_taken_for_an_empty_state(export, node, method):
    def fail(*_):
        raise RpcError("database closed")

    setattr(node, method, fail)
    result = export("--private")

    assert (result.code, "database closed" in result.err) == (1, True)


@pytest.mark.parametrize("answer", [(500, ""), (200, "no key")])
def test_failure_of_the_manager_is_not_taken_for_unknown_parties(export, node, answer):
    node.manager = lambda path: (200, "") if path == "/upcheck" else answer

    assert "did not name the parties" in export("--private", "--tm", "tm.ipc").err


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("--tm", "tm.ipc"), "only with --private"),
        (("--private", "--as", "alloc"), "cannot be written --format alloc"),
        (("--node", "node1"), "not with --rpc"),
        (("--url", "nothing"), "neither an HTTP URL nor a socket"),
        (("--private", "--contract", "0x12"), "not an account address"),
    ],
)
def test_wrong_options_are_refused(export, options, reason):
    result = export(*options)

    assert (result.code, reason in result.err) == (2, True)


def test_pruned_block_is_reported_with_advice(export, node):
    def fail(*_):
        raise RpcError("missing trie node 6e2f (path )")

    node.debug_privateStateRoot = fail

    assert "--gcmode archive" in export().err


def test_other_server_is_not_taken_for_a_manager(export, node):
    node.manager = lambda _: (404, "")

    assert "no transaction manager answers there" in export("--private", "--tm", "tm.ipc").err


def test_parties_of_children_markers_and_extensions_are_found_over_http(export, serve, node):
    node.marked = {CONTRACTS["factory2"]}
    node.children = {CONTRACTS["child"]: (CONTRACTS["factory"], KEYS[:1])}
    new_party = (EXPORTS / "node1.pub").read_text()
    data = "0x" + eth_abi.encode(["address", "string", "address"], [CONTRACTS["factory2"], new_party, address(1)]).hex()
    events = (b"NewContractExtensionContractCreated(address,string,address)", b"StateShared(address,string,string)")
    node.logs = {
        CONTRACTS["factory"]: [
            {"address": address(9), "topics": [keccak256_hex(each)], "data": data} for each in events
        ]
    }

    assert export("--private", "--tm", serve(node), "--to", "ours").code == 0

    parties = {name: {*contracts_in(Path("ours"))[CONTRACTS[name]].parties} for name in ("child", "child2", "factory2")}
    assert parties == {"child": {KEYS[0]}, "child2": set(), "factory2": {*KEYS, new_party}}

    node.deployments[CONTRACTS["factory2"]] = None  # another node created it
    assert export("--private", "--tm", "tm.ipc", "--to", "theirs").code == 0
    extended = contracts_in(Path("theirs"))[CONTRACTS["factory2"]]
    assert (extended.parties, extended.extended_to) == ((), (new_party,))


def test_managers_other_port_is_noticed(export, node):
    node.manager = lambda path: (200, "I'm up!") if path == "/upcheck" else (404, "")
    refused = export("--private", "--tm", "tm.ipc")
    assert (refused.code, "does not know a payload" in refused.err, "Q2T" in refused.err) == (1, True, True)


def test_forgotten_deployment_has_its_parties_and_a_forgotten_factory_call_is_an_error(export, node):
    created, plain = contract_address(address(1), 7).lower(), node._private
    node.private, node.deployments = {created: PUBLIC[address(20)]}, {created: KEYS}
    node._private = lambda sent: plain(sent) | {"from": address(1), "nonce": "0x7", "blockHash": "0x1"}
    node.eth_getTransactionReceipt, node.eth_getLogs = lambda _: None, lambda _: []
    node.eth_getTransactionByHash = lambda _: None

    assert "1 of 1 contracts have their parties" in export("--private", "--tm", "tm.ipc").out

    node.private[address(21)] = PUBLIC[address(20)]
    refused = export("--private", "--tm", "tm.ipc", "--output", "other")
    assert (refused.code, "--txlookuplimit 0" in refused.err, Path("other").exists()) == (1, True, False)


@pytest.mark.parametrize(("always", "words"), [(KEYS[:1], "added regulator to every"), (None, "had regulator in")])
def test_mandatory_and_constant_recipients_are_exported(export, node, always, words):
    node.always, node.mandatory = always, {CONTRACTS["disputed"]: KEYS[:1]}
    export("--private", "--tm", "tm.ipc", "--output", file := Path("ours"))

    assert contracts_in(file)[CONTRACTS["disputed"]].mandatory == (KEYS[0],)
    [finding] = regulator_findings("bank", origin_of(file), KEYS[1:], {KEYS[0]: "regulator"})
    assert words in finding.message
    assert regulator_findings("bank", origin_of(file), KEYS, {}) == []


def test_manager_can_require_a_client_certificate(export, serve, node, tmp_path):
    certify(authority(tmp_path / "ca"), tmp_path, "both")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca/ca.pem")
    tls.load_cert_chain("both.pem", "both.key")
    tls.verify_mode = ssl.CERT_REQUIRED
    options = ("--private", "--tm", serve(node, tls=tls), "--tm-tls-ca", "ca/ca.pem")

    assert "check --tm-tls-ca and --tm-tls-cert" in export(*options).err
    assert "give PEM files" in export(*options, "--tm-tls-cert", "both.pem").err
    assert "have their parties" in export(*options, "--tm-tls-cert", "both.pem", "--tm-tls-key", "both.key").out

"""Contracts in the genesis: from the spec, and the well-known contracts, whose code is verified here."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quorumkit.engines.node_files import render_genesis
from quorumkit.errors import SpecError
from quorumkit.ethereum import hashing, secp256k1
from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.contracts import NAMES, predeploys
from quorumkit.ethereum.hashing import checksum_address, keccak256
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.drift import drift_of
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.model.values import load_yaml
from quorumkit.platforms.kubernetes.chart import chart_values
from support.evm import Evm
from support.samples import identity_number, planned, spec_of

SOMEBODY = "0x" + "00" * 19 + "aa"
CONTRACT = {"balance": "2 ether", "nonce": "0x1", "code": "0x6001", "storage": {"0x1": 5}}
BFT: dict[str, Any] = {"engine": {"kind": "geth"}, "consensus": {"kind": "bft"}}

# Transactions without a chain id and with an invented signature: nobody has the sender's key, and they create the same
# contract at the same address on every chain (ERC-1820; Arachnid/deterministic-deployment-proxy).
_GAS_PRICE = 100 * 10**9
_COPY = "0x604580600e600039806000f350fe"
"""Creates a contract of the 69 bytes that follow."""


def created_by(creation: str, *, gas: int, signature: str) -> str:
    """The address at which such a transaction creates its contract."""
    digest = keccak256(hashing.rlp_encode([0, _GAS_PRICE, gas, b"", 0, bytes.fromhex(creation[2:])]))
    twice = bytes.fromhex(signature) * 2  # r and s
    key = secp256k1.recover_public_key(digest, twice + b"\0")
    sender = "0x" + keccak256(key)[12:].hex()
    return checksum_address(contract_address(sender, 0)[2:])


def test_deployment_proxy_matches_its_address() -> None:
    proxy = predeploys()["deterministic_deployment_proxy"]
    assert created_by(_COPY + proxy.code[2:], gas=100_000, signature="22" * 32) == proxy.address
    assert predeploys()["safe_singleton_factory"].code == proxy.code


def test_registry_matches_its_address(request: pytest.FixtureRequest) -> None:
    creation = (request.path.parents[2] / "data/erc1820_creation.txt").read_text().strip()
    registry = predeploys()["erc1820_registry"]
    assert created_by(creation, gas=800_000, signature="1820" * 16) == registry.address
    evm = Evm({SOMEBODY: {"code": creation}})
    assert evm.read(SOMEBODY, "0x") == registry.code


def test_multicall3_matches_mainnet() -> None:
    code = bytes.fromhex(predeploys()["multicall3"].code[2:])
    assert keccak256(code).hex() == "d5c15df687b16f2ff992fc8d767b4216323184a2bbc6ee2f9c398c318e770891"


def test_contract_is_created_through_the_proxy() -> None:
    """At keccak256(0xff ++ proxy ++ salt ++ keccak256(creation code))[12:] (EIP-1014)."""
    proxy = predeploys()["deterministic_deployment_proxy"]
    evm = Evm({proxy.address: {"code": proxy.code, "nonce": "0x1"}})
    salt, creation = bytes(31) + b"\7", bytes.fromhex("600180600a5f395ff300")
    created = evm.send(SOMEBODY, proxy.address, "0x" + (salt + creation).hex())
    place = keccak256(b"\xff" + bytes.fromhex(proxy.address[2:]) + salt + keccak256(creation))[12:]
    assert (created.ok, created.output) == (True, "0x" + place.hex())


@pytest.mark.parametrize("fields", [{}, BFT, {"engine": {"kind": "goquorum"}, "consensus": {"kind": "qbft"}}])
def test_genesis_contains_the_predeploys(fields: dict[str, Any]) -> None:
    spec = spec_of(genesis={"predeploys": list(NAMES), "alloc": {SOMEBODY: CONTRACT}}, **fields)
    alloc = json.loads(render_genesis(planned(spec)))["alloc"]
    for contract in predeploys().values():
        entry = alloc[contract.address[2:].lower()]
        assert entry == {"balance": "0x0", "nonce": "0x1", "code": contract.code}
    assert alloc[SOMEBODY[2:]] == {
        "balance": hex(2 * 10**18),
        "nonce": "0x1",
        "code": "0x6001",
        "storage": {f"0x{1:064x}": f"0x{5:064x}"},
    }


def test_written_file_round_trips() -> None:
    spec = spec_of(genesis={"predeploys": ["multicall3"], "alloc": {SOMEBODY: CONTRACT, "0x" + "bb" * 20: 7}})
    written = load_yaml(spec_to_yaml(spec).decode())
    assert written["genesis"]["alloc"]["0x" + "bb" * 20] == 7
    assert parse_spec(written) == spec
    assert spec.genesis.alloc["0x" + "bb" * 20] == AccountSpec(balance=7)


def test_chart_values_contain_the_predeploys() -> None:
    genesis = chart_values(
        spec_of(genesis={"predeploys": ["multicall3"], "alloc": {SOMEBODY: CONTRACT, "0x" + "bb" * 20: 7}}),
        image="a/b:c",
        network_id="",
    )["network"]["genesis"]
    assert genesis["predeploys"] == ["multicall3"]
    assert genesis["alloc"]["0x" + "bb" * 20] == "7"
    assert genesis["alloc"][SOMEBODY]["balance"] == str(2 * 10**18)


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ({"code": 0x6001}, r"code: .*quotes"),
        ({"code": "0x600"}, r"code: .*0x and two"),
        ({"storage": {"1": "0x1"}}, r"storage: '1' is not a storage word"),
        ({"storage": {"0x1": -1}}, r"storage: -1 is not a storage word"),
        ({"storage": {"0x1": 1, "0x01": 1}}, r"storage: a slot is listed twice"),
        ({"storage": 1}, r"storage: "),
        ({"nonce": -1}, r"nonce: "),
        ({"creation": "0x"}, r"creation: unknown field"),
    ],
)
def test_wrong_account_is_refused_by_path(entry: dict[str, Any], problem: str) -> None:
    with pytest.raises(SpecError, match=rf"genesis\.alloc\.{SOMEBODY}\.{problem}"):
        spec_of(genesis={"alloc": {SOMEBODY: entry}})


@pytest.mark.parametrize(
    ("genesis", "what"),
    [
        ({"predeploys": ["multicall3"], "alloc": {"0xca11bde05977b3631167028862be2a173976ca11": 1}}, "multicall3"),
        ({"accounts": {"addresses": [SOMEBODY]}, "alloc": {SOMEBODY: CONTRACT}}, "one of genesis.accounts"),
        ({"alloc": {"0x0000F90827F1C53a10cb7A02335B175320002935": CONTRACT}}, "a system contract of the client"),
    ],
)
def test_duplicate_address_is_refused(genesis: dict[str, Any], what: str) -> None:
    with pytest.raises(SpecError, match=rf"genesis\.alloc\.0x\w{{40}}: .*{what}"):
        spec_of(genesis=genesis, **BFT)


def test_node_account_cannot_be_a_contract() -> None:
    account = identity_number(2).account
    with pytest.raises(SpecError, match=f"alloc.{account}: .* a node's own account"):
        planned(spec_of(genesis={"alloc": {account: CONTRACT}}))


def test_unknown_predeploy_is_refused() -> None:
    with pytest.raises(SpecError, match=r"genesis\.predeploys\.0: .*'multicall3'"):
        spec_of(genesis={"predeploys": ["multicall"]})


@pytest.mark.parametrize("field", [{"predeploys": ["multicall3"]}, {"alloc": {SOMEBODY: CONTRACT}}])
def test_existing_chain_gets_no_predeploys(field: dict[str, Any]) -> None:
    before = spec_of()
    after = spec_of(genesis=field)
    (drift,) = drift_of(after, planned(before).genesis)
    assert drift.field == f"genesis.{next(iter(field))}"
    (back,) = drift_of(before, planned(after).genesis)
    assert back.field.startswith("genesis.alloc")
    assert shared_settings(before) != shared_settings(after)

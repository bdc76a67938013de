"""Numbers, amounts and accounts in the spec: accepted in the usual spellings, refused if ambiguous."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.cli.main import run
from quorumkit.errors import SpecError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import read_spec
from quorumkit.model.values import load_json, parse_integer, parse_wei
from support.earlier import unpack
from support.samples import planned, spec_of

RICH = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"


def read(tmp_path: Path, text: str) -> NetworkSpec:
    (tmp_path / "quorumkit.yaml").write_text("name: bank\n" + text)
    return read_spec(tmp_path / "quorumkit.yaml")


def refusal(tmp_path: Path, text: str) -> str:
    with pytest.raises(SpecError) as caught:
        read(tmp_path, text)
    return caught.value.message


@pytest.mark.parametrize(
    ("text", "path", "value"),
    [
        ("chain_id: 0x539", "chain_id", 1337),
        ("chain_id: '0x539'", "chain_id", 1337),
        ("chain_id: '1337'", "chain_id", 1337),
        ('chain_id: "1_337"', "chain_id", 1337),
        ("nodes: {validators: '4'}", "nodes.validators", 4),
        ("nodes: {removed: ['2']}", "nodes.removed", (2,)),
        ("ports: {rpc: '8545'}", "ports.rpc", 8545),
        ("genesis: {fork_times: {bpo1: '1e10'}}", "genesis.fork_times", {"bpo1": 10**10}),
        ("format: '1'", "format", 1),
        ("chain_id: 4e3", "chain_id", 4000),
        ("chain_id: 1_337", "chain_id", 1337),
        ("chain_id: 1337.0", "chain_id", 1337),
        ("nodes: {validators: 0x3}", "nodes.validators", 3),
        ("genesis: {gas_limit: 3e7}", "genesis.gas_limit", 30_000_000),
        ("genesis: {gas_limit: 0x1C9C380}", "genesis.gas_limit", 30_000_000),
        ("genesis: {node_balance: 1e23}", "genesis.node_balance", 10**23),  # a float would round it
        ("genesis: {node_balance: 1e+21}", "genesis.node_balance", 10**21),  # as Helm writes it
        ("genesis: {node_balance: 1.5E3}", "genesis.node_balance", 1500),
        ("genesis: {node_balance: 0x3635c9adc5dea00000}", "genesis.node_balance", 10**21),
        ("genesis: {node_balance: '1000000000000000000001'}", "genesis.node_balance", 10**21 + 1),
        ("genesis: {node_balance: 1000 ether}", "genesis.node_balance", 10**21),
        ("genesis: {node_balance: 1_000 ETH}", "genesis.node_balance", 10**21),
        ("genesis: {node_balance: 0.1 ether}", "genesis.node_balance", 10**17),
        ("genesis: {node_balance: 20gwei}", "genesis.node_balance", 20 * 10**9),
        ("genesis: {node_balance: 7 wei}", "genesis.node_balance", 7),
        ("ports: {rpc: 0x2161}", "ports.rpc", 8545),
    ],
)
def test_alternative_number_spellings_are_accepted(tmp_path: Path, text: str, path: str, value: object) -> None:
    found: Any = read(tmp_path, text)
    for part in path.split("."):
        found = getattr(found, part)
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(
    "text",
    [
        "chain_id: 1e400",
        "chain_id: .inf",
        "chain_id: .nan",
        "chain_id: 0x",
        "chain_id: '0'",
        "chain_id: '01337'",
        "chain_id: '1,337'",
        "chain_id: '1.337'",
        "chain_id: ''",
        "chain_id: 1000 ether",
        "chain_id: 1e-1",
        "chain_id: -0x5",
        "genesis: {node_balance: 1000 dollars}",
        "genesis: {node_balance: 0.1 wei}",
        "genesis: {node_balance: 1.2.3 ether}",
        "genesis: {node_balance: '-1'}",
        "genesis: {node_balance: '010'}",
        "genesis: {node_balance: ether}",
        "genesis: {node_balance: 1e78}",
        "genesis: {node_balance: yes}",
        "genesis: {node_balance: true}",
    ],
)
def test_invalid_or_ambiguous_number_is_refused_with_its_field(tmp_path: Path, text: str) -> None:
    field = "node_balance" if "node_balance" in text else "chain_id"
    assert field in refusal(tmp_path, text)


@pytest.mark.parametrize("value", [True, None, [], {}, "five", "1,337", "010", "", 2.0**53, -0.5, "1" * 101])
def test_other_values_are_left_to_the_field(value: Any) -> None:
    assert parse_integer(value) is value


@pytest.mark.parametrize(
    ("text", "value"),
    [("1e+21", 10**21), ("1.5E3", 1500), ("1e23", 10**23), ("0.5", 0.5), ("7", 7), ('"7"', "7")],
)
def test_number_in_json_is_exact(text: str, value: object) -> None:
    found = load_json(f'{{"wei": {text}}}')["wei"]
    assert (found, type(found)) == (value, type(value))


@pytest.mark.parametrize("nodes", ["4", "0x4", " 4 "])
def test_options_accept_the_same_numbers(tmp_path: Path, nodes: str) -> None:
    assert run(["init", str(tmp_path / "bank"), "--nodes", nodes, "--chain-id", "1e3", "--accounts", "0x1"]) == 0
    spec = read_spec(tmp_path / "bank/quorumkit.yaml")
    assert (spec.nodes.validators, spec.chain_id) == (4, 1000)
    assert spec.genesis.accounts is not None
    assert len(spec.genesis.accounts.addresses) == 1


@given(st.integers(0, 2**256 - 1))
def test_amount_is_the_same_in_every_spelling(wei: int) -> None:
    for text in (wei, str(wei), hex(wei), f"{wei} wei", f"{wei // 10**18}.{wei % 10**18:018d} ether"):
        assert parse_wei(text) == wei


@pytest.mark.parametrize("key", [RICH, RICH.lower(), RICH[2:], RICH[2:].lower(), f'"{RICH}"', "0x" + RICH[2:].upper()])
def test_account_is_accepted_with_and_without_quotes(tmp_path: Path, key: str) -> None:
    """YAML reads an unquoted account as a number, so the digits are taken as typed."""
    spec = read(tmp_path, f"genesis:\n  alloc:\n    {key}: 1000 ether\n")
    assert {account.lower(): one.balance for account, one in spec.genesis.alloc.items()} == {RICH.lower(): 10**21}


def test_account_that_looks_like_a_number_keeps_its_zeros(tmp_path: Path) -> None:
    for digits in ("00" * 19 + "07", "1" * 38 + "e1", "1" * 40):
        spec = read(tmp_path, f"genesis:\n  alloc:\n    {digits}: 1\n")
        assert list(spec.genesis.alloc) == [f"0x{digits}"]


def test_numeric_account_asks_for_quotes() -> None:
    with pytest.raises(SpecError, match=f"genesis.alloc: put the account in quotes: .*'{RICH.lower()}'"):
        spec_of(genesis={"alloc": {int(RICH, 16): 1}})


@pytest.mark.parametrize(
    ("one", "other"),
    [(RICH, RICH.lower()), (f'"{RICH}"', RICH), (RICH.lower(), f'"{RICH[2:].upper()}"'), (RICH, RICH)],
)
def test_one_account_in_two_spellings_is_refused(tmp_path: Path, one: str, other: str) -> None:
    message = refusal(tmp_path, f"genesis:\n  alloc:\n    {one}: 1\n    {other}: 2\n")
    assert "are the same account" in message or "duplicate key" in message
    assert RICH.lower() in message.lower() or RICH[2:].lower() in message.lower()


def test_bad_checksum_is_refused_in_new_networks_and_a_warning_in_old(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(unpack("clique", tmp_path, chain=False))  # release 0.1.0 accepted any capitalisation
    wrong = RICH.replace("92266", "92267")
    message = f"genesis.alloc.{wrong}: {wrong} has a wrong EIP-55 checksum"
    spec, genesis = Path("quorumkit.yaml"), Path("genesis.json")
    spec.write_text(f"{spec.read_text()}  alloc:\n    '{wrong}': 1\n")
    value = json.loads(genesis.read_bytes())
    value["alloc"][wrong.lower()[2:]] = {"balance": "0x1"}
    genesis.write_text(json.dumps(value))
    assert run(["init", "."]) == 0
    assert f"warning: {message}" in capsys.readouterr().err
    Path("new").mkdir()
    shutil.copy(spec, "new")
    assert run(["init", "new"]) == 2
    assert f"error: {message}" in capsys.readouterr().err


@pytest.mark.parametrize("wrong", ["0x12", "0x" + "g" * 40, "0X" + RICH[2:], "alice", "0x" + "0" * 41])
def test_invalid_account_is_refused(tmp_path: Path, wrong: str) -> None:
    assert "is not an account address" in refusal(tmp_path, f"genesis:\n  alloc:\n    {wrong}: 1\n")


@pytest.mark.parametrize("account", [f"0x{10:040x}", checksum_address(f"{10:040x}"), f"0x{10:040X}"])
def test_spelling_of_an_account_changes_no_genesis(account: str) -> None:
    """Node 10's own account: its allocation overrides the nodes' default balance in any spelling."""
    spec = spec_of(10, genesis={"alloc": {account: 7}})
    alloc = planned(spec).genesis["alloc"]
    assert len(alloc) == 10
    assert alloc[f"{10:040x}"] == {"balance": "0x7"}
    assert shared_settings(spec) == shared_settings(spec_of(10, genesis={"alloc": {f"0x{10:040x}": 7}}))


def test_chart_values_keep_their_types(tmp_path: Path) -> None:
    """The spec does not interpret values for Helm."""
    text = "runtime: kubernetes\nkubernetes:\n  values: {a: 1.0, b: 1, c: '0x5', d: 1.5, 7: x}\n"
    values = read(tmp_path, text).kubernetes.values
    assert values == {"a": 1.0, "b": 1, "c": "0x5", "d": 1.5, "7": "x"}
    assert type(values["a"]) is float


def test_unsupported_setting_names_an_engine_that_supports_it(tmp_path: Path) -> None:
    assert "consensus.kind: geth does not support qbft (it supports bft, clique); use engine.kind goquorum" in refusal(
        tmp_path, "consensus: {kind: qbft}"
    )


@pytest.mark.parametrize("version", ["1.14.0", "1.13.16", "2.0.0", "1.17.10"])
def test_client_version_that_cannot_seal_is_refused(tmp_path: Path, version: str) -> None:
    text = f"engine: {{version: {version}}}\nconsensus: {{kind: clique}}"
    assert f"engine.version: geth {version} cannot seal blocks" in refusal(tmp_path, text)


def test_more_validators_than_the_contract_allows_are_refused(tmp_path: Path) -> None:
    text = "nodes: {validators: 101}\n"
    assert "nodes.validators: bft supports at most 100, not 101" in refusal(tmp_path, text)
    assert "nodes.validators" not in refusal(tmp_path, text + "consensus: {kind: clique}\nchain_id: 0")


def test_chain_id_that_javascript_rounds_is_refused_for_new_networks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["init", "new", "-n", "1", "--chain-id", str(2**53)]) == 2
    assert "JavaScript tools would round it" in capsys.readouterr().err
    assert not Path("new").exists()
    assert run(["init", "bank", "-n", "1", "--chain-id", str(2**53 - 1)]) == 0
    assert "warning" not in capsys.readouterr().err
    written = Path("bank/quorumkit.yaml").read_text()
    for is_made in (False, True):  # a hand-written spec, then a network of an earlier release
        directory = Path("bank" if is_made else "written")
        directory.mkdir(exist_ok=True)
        (directory / "quorumkit.yaml").write_text(written.replace(str(2**53 - 1), str(2**53)))
        if is_made:
            (directory / "genesis.json").unlink()
        assert run(["init", str(directory)]) == (0 if is_made else 2)
        assert ("warning: chain_id" in capsys.readouterr().err) is is_made


@pytest.mark.parametrize(("party", "is_public"), [("node1", False), ("node2", True)])
def test_public_party_of_all_private_contracts_causes_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], party: str, is_public: bool
) -> None:
    spec = "name: bank\nnodes: {validators: 1, observers: 1}\nrpc: {public: true}\n"
    (tmp_path / "quorumkit.yaml").write_text(f"{spec}transaction_manager: {{always_for: [{party}]}}\n")
    assert run(["init", str(tmp_path)]) == 0
    assert (f"warning: {party} is public" in capsys.readouterr().err) is is_public


@pytest.mark.parametrize(
    ("fields", "warns"),
    [
        ("runtime: compose\nrpc: {developer: true}", True),
        ("runtime: compose\nrpc: {developer: true, ws: {enabled: true}}", False),
        ("runtime: compose", False),
        ("rpc: {developer: true}", False),
    ],
)
@pytest.mark.usefixtures("programs")  # a machine without Docker
def test_developer_settings_without_effect_cause_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], fields: str, warns: bool
) -> None:
    (tmp_path / "quorumkit.yaml").write_text(f"name: bank\nnodes: {{validators: 1}}\n{fields}\n")
    assert run(["init", str(tmp_path)]) == 0
    assert ("warning: rpc.developer works only" in capsys.readouterr().err) is warns


@pytest.mark.parametrize(("chain_id", "name"), [("1", "Ethereum"), ("0x89", "Polygon"), ("1337", None)])
def test_public_chain_id_causes_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], chain_id: str, name: str | None
) -> None:
    assert run(["init", str(tmp_path / "bank"), "-n", "1", "--chain-id", chain_id]) == 0
    stderr = capsys.readouterr().err
    assert f"belongs to {name}: " in stderr if name else "warning" not in stderr

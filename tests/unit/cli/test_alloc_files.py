"""Genesis accounts from files of Quorumkit and other clients."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from quorumkit.errors import CorruptFileError, SpecError
from quorumkit.model.genesis_state import accounts_in, rows_in
from quorumkit.model.spec_file import read_spec
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.operations.exports.alloc import alloc_in, is_export
from quorumkit.operations.exports.state import read_rows
from support.states import Account, address, hash_of, state_root, write_export

RICH = "fe3B557E8fB62b89F4916B721be55cEb828dBd73"
CONTRACT = "0x0000000000000000000000000000000000008888"
HISTORY = "0x0000f90827f1c53a10cb7a02335b175320002935"
"""A system contract of Ethereum (EIP-2935)."""

BESU = {
    "config": {"chainId": 1337, "qbft": {"epochlength": 30000}},
    "alloc": {
        RICH.lower(): {"privateKey": "8f2a", "comment": "both are ignored", "balance": "0xad78ebc5ac6200000"},
        CONTRACT: {"comment": "", "balance": "0", "nonce": "0x1", "code": "0x6000", "storage": {"10": "0A"}},
    },
}
FOUND = {
    f"0x{RICH.lower()}": AccountSpec(balance=200 * 10**18),
    CONTRACT: AccountSpec(nonce=1, code="0x6000", storage={f"0x{16:064x}": f"0x{10:064x}"}),
}


def found(path: Path, value: Any) -> dict[str, AccountSpec]:
    path.write_text(value if isinstance(value, str) else json.dumps(value))
    return dict(alloc_in(path))


@pytest.mark.parametrize(
    "value",
    [
        BESU,
        {"genesis": BESU, "blockchain": {"nodes": {"count": 4}}},
        {"genesis": {"difficulty": "0x1"}, "params": {"networkID": "0x7"}, "accounts": BESU["alloc"]},
        BESU["alloc"],
        {"Alloc": BESU["alloc"]},
    ],
    ids=["a genesis", "Besu's configuration", "Nethermind's", "accounts alone", "another letter case"],
)
def test_accounts_are_found_in_each_clients_format(tmp_path: Path, value: Any) -> None:
    assert found(tmp_path / "genesis.json", value) == FOUND


@pytest.mark.parametrize("address", [RICH, RICH.lower(), RICH.upper(), "0x" + RICH, "0X" + RICH.upper()])
@pytest.mark.parametrize(
    "balance",
    ['{"balance": "1000000000000000000000"}', '{"Balance": 1e+21}', "1e21", '"1000 ether"', '"0x3635c9adc5dea00000"'],
)
def test_accounts_and_balances_in_every_spelling(tmp_path: Path, address: str, balance: str) -> None:
    accounts = found(tmp_path / "alloc.json", f'{{"{address}": {balance}}}')
    assert accounts == {f"0x{RICH.lower()}": AccountSpec(balance=10**21)}


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ({"config": {}}, "no accounts found"),
        ([], "no accounts found"),
        ({"alloc": None}, "no accounts found"),
        ({RICH: 1, "0x" + RICH: 2}, "an account appears twice"),
        ({"0x12": 1}, "is not an account address"),
        ({RICH: {"balance": "much"}}, "balance: .*much"),
        ({"accounts": {RICH: {"constructor": "0x6000"}}}, "constructor: unknown field"),
    ],
)
def test_file_without_accounts_is_reported(tmp_path: Path, value: Any, problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        found(tmp_path / "alloc.json", value)


STATE = {address(1): Account(balance=10**21), address(2): Account(nonce=1, code=b"\x60\x00", storage={0: 7, 16: 256})}


def geth_dump() -> dict[str, Any]:
    """Returns `STATE` as `geth dump --iterative=false` prints it."""
    accounts = {
        who: {
            **{"balance": str(one.balance), "nonce": one.nonce, "address": who, "key": hash_of(who)},
            **{"root": f"0x{one.storage_root.hex()}", "codeHash": hash_of(f"0x{one.code.hex()}")},
            **({"code": f"0x{one.code.hex()}"} if one.code else {}),
            "storage": {f"0x{slot:064x}": f"{value:04x}" for slot, value in one.storage.items()},
        }
        for who, one in STATE.items()
    }
    return {"root": state_root(STATE).removeprefix("0x"), "accounts": accounts}


def as_lines(dump: dict[str, Any]) -> str:
    return "".join(json.dumps(line) + "\n" for line in [{"root": f"0x{dump['root']}"}, *dump["accounts"].values()])


DUMP_FORMS = pytest.mark.parametrize(
    "form", [dict, as_lines, lambda dump: {"jsonrpc": "2.0", "id": 1, "result": dump}], ids=["object", "lines", "rpc"]
)


@DUMP_FORMS
def test_whole_dump_of_geth_is_read(tmp_path: Path, form: Any) -> None:
    assert found(tmp_path / "dump.json", form(geth_dump())) == {
        address(1): AccountSpec(balance=10**21),
        address(2): AccountSpec(nonce=1, code="0x6000", storage={"0x0": 7, "0x10": 256}),
    }


@DUMP_FORMS
@pytest.mark.parametrize(
    ("leave_out", "problem"),
    [
        (lambda accounts: accounts[address(2)].pop("code"), f"the code of {address(2)} is missing"),
        (lambda accounts: accounts[address(2)].pop("storage"), f"the storage of {address(2)} is not all there"),
        (lambda accounts: accounts[address(2)]["storage"].popitem(), "the storage of .* is not all there"),
        (lambda accounts: accounts.pop(address(1)), "accounts are missing"),
        (lambda accounts: accounts.clear(), "accounts are missing|no accounts found"),
        (lambda accounts: accounts.update({"pre(0x12)": {"key": "0x12"}}), "addresses of 1 of its accounts"),
    ],
)
def test_incomplete_dump_is_refused(tmp_path: Path, form: Any, leave_out: Any, problem: str) -> None:
    dump = geth_dump()
    leave_out(dump["accounts"])
    with pytest.raises(SpecError, match=problem):
        found(tmp_path / "dump.json", form(dump))


def test_dump_without_its_root_may_be_changed(tmp_path: Path) -> None:
    accounts = geth_dump()["accounts"]
    del accounts[address(2)]["code"]
    assert found(tmp_path / "dump.json", {"accounts": accounts})[address(2)].code == "0x"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r", " \n\t\n"])
def test_export_reads_the_same_however_it_was_saved(tmp_path: Path, encoding: str, line_end: str) -> None:
    clean, saved = tmp_path / "clean.state", tmp_path / "saved.state"
    write_export(clean, STATE)
    saved.write_bytes(f"\n{clean.read_text()}\n\n".replace("\n", line_end).encode(encoding))
    assert is_export(saved)
    for read in (read_rows, rows_in, accounts_in):
        assert list(read(saved)) == list(read(clean)) != []


def test_invalid_json_is_reported(tmp_path: Path) -> None:
    with pytest.raises(CorruptFileError, match="not a valid list of accounts"):
        found(tmp_path / "alloc.json", "name: bank")


def test_network_starts_with_the_accounts_of_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The old genesis has the system contracts of its client and consensus. The new genesis gets its own."""
    monkeypatch.chdir(tmp_path)
    Path("alloc.json").write_text(json.dumps({RICH.lower(): 7, HISTORY: 5}))
    assert run(["init", "old", "-n", "1", "--alloc", "alloc.json"]) == 0
    for _ in range(2):  # the second time the network exists, with these accounts
        assert run(["init", "new", "-n", "1", "--alloc", "old/genesis.json"]) == 0
    alloc = read_spec(Path("new/quorumkit.yaml")).genesis.alloc
    assert ADDRESS.lower() not in alloc
    assert (alloc[f"0x{RICH.lower()}"].balance, alloc[HISTORY]) == (7, AccountSpec(balance=5))
    old, new = (json.loads(Path(name, "genesis.json").read_bytes())["alloc"] for name in ("old", "new"))
    validators = ADDRESS.lower().removeprefix("0x")
    assert new[validators]["code"] == old[validators]["code"]
    assert new[validators]["storage"] != old[validators]["storage"]


def test_overwriting_a_system_contract_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("alloc.json").write_text(json.dumps({HISTORY: {"code": "0x6000"}}))
    assert run(["init", "new", "-n", "1", "--alloc", "alloc.json"]) == 2
    assert f"{HISTORY}: the address is already used by a system contract of the client" in capsys.readouterr().err

"""Developer accounts: keys from a mnemonic, and their place in the directory and the spec."""

from __future__ import annotations

import json
import stat
from pathlib import Path
from typing import Any

import pytest
from eth_account import Account
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumkit.cli.main import run
from quorumkit.errors import CorruptFileError, SpecError, UsageError
from quorumkit.ethereum.keystores import decrypt_key
from quorumkit.ethereum.mnemonics import WELL_KNOWN, checked_mnemonic, derivation_path, derived_keys, new_mnemonic
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import read_spec
from quorumkit.model.spec_sections import AccountSpec
from quorumkit.operations.applications.developer_accounts import (
    AccountOptions,
    add_developer_accounts,
    developer_accounts,
    has_well_known_keys,
)
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.samples import fixed_addresses, spec_of

Capture = pytest.CaptureFixture[str]
ANVILS_FIRST = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
ANVILS_KEY = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
OTHER = "legal winner thank year wave sausage worth useful legal winner thank yellow"


@pytest.fixture
def directory(tmp_path: Path) -> NetworkDirectory:
    return NetworkDirectory(tmp_path / "bank")


def make(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    generate(directory, spec, fixed_addresses, silent)


@settings(max_examples=5, deadline=None)
@given(st.binary(min_size=32, max_size=32))
def test_derived_keys_match_wallets(entropy: bytes) -> None:
    from mnemonic import Mnemonic

    Account.enable_unaudited_hdwallet_features()
    words = Mnemonic("english").to_mnemonic(entropy)
    for index, key in enumerate(derived_keys(words, 2)):
        assert Account.from_mnemonic(words, account_path=derivation_path(index)).key == key


def test_new_mnemonics_are_valid_and_random() -> None:
    words = new_mnemonic()
    assert checked_mnemonic(f"  {words.upper()}\n") == words != new_mnemonic()


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ("test test", "12, 15, 18, 21 or 24 words, not 2"),
        (WELL_KNOWN.replace("junk", "test"), "checksum"),
        (WELL_KNOWN.replace("junk", "jnk"), "word 12 is not in"),
        ("tst " + WELL_KNOWN[5:-4] + "jnk", "words 1, 12 are not in"),
    ],
)
def test_invalid_mnemonic_is_refused_and_not_echoed(words: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem) as refused:
        checked_mnemonic(words)
    assert "jnk" not in str(refused.value)


def test_new_network_gets_ten_accounts_with_a_private_mnemonic(directory: NetworkDirectory) -> None:
    spec = add_developer_accounts(directory, spec_of(), AccountOptions())
    make(directory, spec)
    assert stat.S_IMODE(directory.mnemonic.stat().st_mode) == 0o600
    words = directory.mnemonic.read_text().strip()
    assert words not in directory.spec.read_text()
    accounts = developer_accounts(directory)
    assert len(accounts) == 10
    assert [account.key.secret for account in accounts] == derived_keys(words, 10)
    assert words not in repr(accounts)
    assert accounts[0].private_key not in repr(accounts)
    alloc = json.loads(directory.genesis.read_bytes())["alloc"]
    assert all(alloc[account.address[2:].lower()] == {"balance": hex(10**22)} for account in accounts)


def test_existing_network_keeps_its_accounts(directory: NetworkDirectory) -> None:
    spec = spec_of()
    make(directory, spec)
    genesis = directory.genesis.read_bytes()
    assert add_developer_accounts(directory, read_spec(directory.spec), AccountOptions()).genesis.accounts is None
    make(directory, read_spec(directory.spec))
    assert directory.genesis.read_bytes() == genesis
    assert not directory.mnemonic.exists()
    assert developer_accounts(directory) == ()


@pytest.mark.parametrize("fields", [{"runtime": "compose"}, {"identities": "exchanged"}, {"runtime": "kubernetes"}])
def test_shared_network_gets_accounts_only_on_request(directory: NetworkDirectory, fields: dict[str, Any]) -> None:
    spec = spec_of(**fields)
    assert add_developer_accounts(directory, spec, AccountOptions()) is spec
    assert not directory.path.exists()
    with_two = add_developer_accounts(directory, spec, AccountOptions(count=2)).genesis.accounts
    assert with_two is not None
    assert len(with_two.addresses) == 2
    with_ten = add_developer_accounts(
        NetworkDirectory(directory.path / "b"), spec, AccountOptions(balance=1)
    ).genesis.accounts
    assert with_ten is not None
    assert (len(with_ten.addresses), with_ten.balance) == (10, 1)


def test_mnemonic_of_an_interrupted_command_is_reused(directory: NetworkDirectory) -> None:
    first = add_developer_accounts(directory, spec_of(), AccountOptions())
    assert add_developer_accounts(directory, spec_of(), AccountOptions()) == first
    with pytest.raises(UsageError, match="different mnemonic than the given one"):
        add_developer_accounts(directory, spec_of(), AccountOptions(mnemonic=OTHER))


def test_existing_network_must_have_the_requested_accounts(directory: NetworkDirectory) -> None:
    make(directory, add_developer_accounts(directory, spec_of(), AccountOptions(count=2, balance=5, mnemonic=OTHER)))
    spec = read_spec(directory.spec)
    assert add_developer_accounts(directory, spec, AccountOptions(2, 5, OTHER)) is spec
    for asked, problem in {
        AccountOptions(count=3): "2 developer accounts, not 3",
        AccountOptions(balance=6): "balance: 5, not 6",
        AccountOptions(mnemonic=WELL_KNOWN): "other developer accounts",
    }.items():
        with pytest.raises(UsageError, match=problem):
            add_developer_accounts(directory, spec, asked)


def test_copy_without_the_mnemonic_gets_it_back(directory: NetworkDirectory) -> None:
    make(directory, add_developer_accounts(directory, spec_of(), AccountOptions(mnemonic=OTHER)))
    directory.mnemonic.unlink()
    assert developer_accounts(directory) == ()
    add_developer_accounts(directory, read_spec(directory.spec), AccountOptions(mnemonic=OTHER))
    assert len(developer_accounts(directory)) == 10


def test_well_known_accounts_need_no_file(directory: NetworkDirectory) -> None:
    spec = add_developer_accounts(directory, spec_of(), AccountOptions(mnemonic=WELL_KNOWN))
    assert has_well_known_keys(spec)
    make(directory, spec)
    directory.mnemonic.unlink()
    first = developer_accounts(directory)[0]
    assert (first.address, first.private_key, first.path) == (ANVILS_FIRST, ANVILS_KEY, "m/44'/60'/0'/0/0")


def test_invalid_mnemonic_file_is_reported(directory: NetworkDirectory) -> None:
    make(directory, add_developer_accounts(directory, spec_of(), AccountOptions()))
    directory.mnemonic.write_text("test test")
    with pytest.raises(CorruptFileError, match="mnemonic: a mnemonic has 12"):
        developer_accounts(directory)


def test_mnemonic_from_the_environment_applies_to_new_networks(
    directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORUMKIT_MNEMONIC", "test")
    with pytest.raises(UsageError, match="QUORUMKIT_MNEMONIC: a mnemonic has"):
        add_developer_accounts(directory, spec_of(), AccountOptions())
    monkeypatch.setenv("QUORUMKIT_MNEMONIC", WELL_KNOWN)
    assert has_well_known_keys(add_developer_accounts(directory, spec_of(), AccountOptions()))


@pytest.mark.parametrize(
    ("addresses", "problem"),
    [
        ([ANVILS_FIRST, ANVILS_FIRST.lower()], "listed twice"),
        ([int(ANVILS_FIRST, 16)], "in quotes"),
        (["0x12"], "not an account address"),
        ([ANVILS_FIRST.replace("f39F", "f39f")], "mistyped"),
        ([], "must not be empty"),
    ],
)
def test_wrong_addresses_are_refused_by_path(addresses: list[object], problem: str) -> None:
    with pytest.raises(SpecError, match=rf"genesis\.accounts\.addresses.*{problem}"):
        spec_of(genesis={"accounts": {"addresses": addresses}})


def test_alloc_overrides_a_developer_balance(directory: NetworkDirectory) -> None:
    accounts = {"addresses": [ANVILS_FIRST], "balance": "2 ether"}
    assert spec_of(genesis={"accounts": accounts}).genesis.accounts_beside_nodes == {
        ANVILS_FIRST: AccountSpec(balance=2 * 10**18)
    }
    spec = spec_of(genesis={"accounts": accounts, "alloc": {ANVILS_FIRST.lower(): 7}})
    assert spec.genesis.accounts_beside_nodes == {ANVILS_FIRST.lower(): AccountSpec(balance=7)}


def test_command_lists_the_accounts(
    directory: NetworkDirectory, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(directory, add_developer_accounts(directory, spec_of(), AccountOptions(count=1, mnemonic=WELL_KNOWN)))
    monkeypatch.chdir(directory.path)
    assert run(["accounts"]) == 0
    out = capsys.readouterr().out
    assert [ANVILS_FIRST, "-", "m/44'/60'/0'/0/0"] in [line.split() for line in out.splitlines()]
    assert "not running" in out
    assert ANVILS_KEY not in out
    assert run(["accounts", "--show-keys"]) == 0
    assert ANVILS_KEY in capsys.readouterr().out
    assert run(["accounts", "--json", "--show-keys"]) == 0
    (account,) = json.loads(capsys.readouterr().out)["accounts"]
    assert account == {
        "address": ANVILS_FIRST,
        "balance_wei": None,
        "path": "m/44'/60'/0'/0/0",
        "private_key": ANVILS_KEY,
    }


def test_keystores_are_written_once(
    directory: NetworkDirectory, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    make(directory, add_developer_accounts(directory, spec_of(), AccountOptions(count=1, mnemonic=WELL_KNOWN)))
    monkeypatch.chdir(directory.path)
    assert run(["accounts", "export", "keys"]) == 2
    assert "need a password" in capsys.readouterr().err
    password = directory.path / "password"
    password.write_text("\n")
    export = ["accounts", "export", "--to", "keystore", "keys", "--password-file", str(password)]
    assert run(export) == 2
    password.write_text("correct horse\n")
    assert run(export) == 0
    (keystore,) = (directory.path / "keys").iterdir()
    assert stat.S_IMODE(keystore.stat().st_mode) == 0o600
    written = keystore.read_bytes()
    assert decrypt_key(json.loads(written), b"correct horse") == bytes.fromhex(ANVILS_KEY[2:])
    capsys.readouterr()
    assert run([*export, "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"files": {ANVILS_FIRST: f"keys/{keystore.name}"}}
    assert keystore.read_bytes() == written

    password.write_text("another")
    assert run(export) == 0
    assert decrypt_key(json.loads(keystore.read_bytes()), b"another") == bytes.fromhex(ANVILS_KEY[2:])
    of_a_wallet = json.dumps(json.loads(written) | {"id": "3198bc9c-6672-4ab3-9995-4942343ae5b6"})
    keystore.write_text(of_a_wallet)
    assert run(export) == 2
    assert keystore.read_text() == of_a_wallet


def test_init_accepts_the_mnemonic_from_every_source(
    tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    words = tmp_path / "words"
    words.write_text(OTHER + "\n")
    for number, given_as in enumerate(["test", str(words), OTHER]):
        assert run(["init", "-n", "1", "--accounts", "1", f"net{number}", "--mnemonic", given_as]) == 0
        err = capsys.readouterr().err
        assert ("other users of this machine" in err) is (given_as == OTHER)
        expected = WELL_KNOWN if given_as == "test" else OTHER
        assert (tmp_path / f"net{number}/mnemonic").read_text() == expected + "\n"


def test_init_refuses_invalid_account_options(tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for wrong, problem in {"nothing": "no file nothing", "a b": "12, 15"}.items():
        assert run(["init", "net9", "--mnemonic", wrong]) == 2
        assert problem in capsys.readouterr().err
    assert run(["init", "net9", "--balance", "ten"]) == 2
    assert "not an amount of ether" in capsys.readouterr().err
    assert run(["init", "net9", "--accounts", "0", "--mnemonic", "test"]) == 2
    assert not (tmp_path / "net9").exists()

"""Networks whose first accounts are in the file `genesis.state`."""

from __future__ import annotations

import asyncio
import json
import tracemalloc
from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.base import Binary
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from quorumkit.engines.geth_common.state import _preimages_in
from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.drift import drift_of
from quorumkit.model.genesis_state import write_whole_genesis
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import changed_spec
from quorumkit.node.log import ErrorReporter, StandardOutput
from quorumkit.node.prepare import Preparation, read_genesis
from quorumkit.operations.exports.state import read_rows, write_alloc
from support.fake_migration import accounts_of_genesis
from support.migration import EXPORTS
from support.states import Account, address, hash_of, write_export

MULTICALL = "0xca11bde05977b3631167028862be2a173976ca11"
STATE = {
    address(1): Account(),
    address(2): Account(balance=7, nonce=3),
    address(3): Account(nonce=1, code=b"\x60\x00", storage={0: 1, 1: 256, 2**255: 2**256 - 1}),
    MULTICALL: Account(nonce=1, code=b"\x01"),
}
NEW = NetworkDirectory(Path("new"))


@pytest.fixture(autouse=True)
def export(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_export(Path("old.state"), STATE)


def init(*options, file="old.state"):
    return run(["init", "new", "-n", "1", "--alloc", str(file), *options])


async def created_chain():
    """Prepares node1 with a client that keeps the genesis it is given, and returns the accounts of that genesis."""
    client = Path("client").absolute()
    client.write_text('#!/bin/sh\nfor last; do :; done\ncp "$last" given.json\n')
    client.chmod(0o755)
    node, log = NEW.node("node1").absolute(), StandardOutput()
    preparation = Preparation(node, read_record(node), log, ErrorReporter(log, lambda _: None))
    await preparation._create_chain(Binary(client, "1.17.11", ""), read_genesis(node))
    return accounts_of_genesis(json.loads((node / "given.json").read_bytes())["alloc"])


def test_spec_and_genesis_have_only_the_digest(capsys):
    assert init() == init() == 0

    assert NEW.genesis_state.read_bytes() == Path("old.state").read_bytes()
    assert address(3)[2:] not in NEW.spec.read_text() + NEW.genesis.read_text()
    assert _preimages_in(NEW.genesis.absolute())[hash_of(address(3))] == address(3)

    other = changed_spec(NEW.read_spec(), {"genesis.state_sha256": "a" * 64})
    assert [each.field for each in drift_of(other, json.loads(NEW.genesis.read_bytes()))] == ["genesis.state_sha256"]
    write_export(Path("other.state"), {address(1): Account(balance=1)})
    assert init(file="other.state") == 2
    assert NEW.genesis_state.read_bytes() == Path("old.state").read_bytes()

    assert run(["init", "copy", "--alloc", "new/genesis.json"]) == 2
    assert "most of its accounts are in genesis.state" in capsys.readouterr().err


async def test_client_gets_all_accounts():
    await asyncio.to_thread(init)

    accounts = await created_chain()

    own = accounts_of_genesis(json.loads(NEW.genesis.read_bytes())["alloc"])
    assert (accounts, MULTICALL in own) == (own | STATE, True)
    assert not [*NEW.node("node1").glob("data/*.json")]


async def test_missing_or_changed_file_stops_the_node():
    await asyncio.to_thread(init)

    NEW.genesis_state.write_text(NEW.genesis_state.read_text().replace('"0x7"', '"0x8"'))
    with pytest.raises(CorruptFileError, match="does not have the digest"):
        await created_chain()
    NEW.genesis_state.unlink()
    with pytest.raises(CorruptFileError, match="is missing"):
        await created_chain()

    Path("old.state").rename(NEW.node("node1") / "genesis.state")
    assert (await created_chain())[address(2)] == STATE[address(2)]


@pytest.mark.parametrize(
    ("file", "options", "reason"),
    [
        (EXPORTS / "node1.state", (), "has private contracts, and a genesis is public"),
        ("cut", (), "state root"),
        ("nameless", (), f"the account whose address has the hash {hash_of(address(2))} is missing"),
        ("taken", (), "already used by the validator contract"),
        ("old.state", ("--consensus", "clique"), "only with consensus.kind bft"),
    ],
)
def test_unusable_state_is_refused_before_anything_is_written(capsys, file, options, reason):
    text = Path("old.state").read_text()
    Path("cut").write_text(text[: text.rindex('{"account"')])
    Path("nameless").write_text(text.replace(f'"address": "{address(2)}", ', ""))
    write_export(Path("taken"), {ADDRESS.lower(): Account(code=b"\1")})

    assert init(*options, file=file) != 0
    assert (reason in capsys.readouterr().err, NEW.path.exists()) == (True, False)


def test_memory_does_not_grow_with_the_slots():
    def peak(slots):
        write_export(Path("large"), {address(1): Account(code=b"\0", storage=dict.fromkeys(range(slots), 1))})
        tracemalloc.start()
        try:
            with Path("written").open("wb") as file:
                write_alloc(read_rows(Path("large")), (), file)
                write_whole_genesis({"config": {}, "alloc": {}}, Path("large"), (), file)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak(20) + 20_000 > peak(400)

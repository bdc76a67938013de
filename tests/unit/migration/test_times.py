"""Times in nanoseconds from raft, and block numbers that continue: from the export to the new network's spec."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.exports.state import read_rows
from support.fake_migration import FakeGoQuorum, accounts_of
from support.states import Account, address

SECONDS = 1_790_000_000
TIME = SECONDS * 10**9 + 123
LOCK, PROXY, WALLET, VOTES = (address(number) for number in range(0x101, 0x105))
OWNER = int("12" * 20, 16)
PUBLIC = {
    LOCK: Account(nonce=1, code=b"\x42", storage={0: TIME, 1: TIME << 160 | OWNER, 2: 3600 * 10**9, 3: 7}),
    PROXY: Account(nonce=1, code=b"\xf4", storage={5: TIME, 6: OWNER >> 64 << 64 | TIME}),
    WALLET: Account(nonce=1, code=b"\x00", storage={0: TIME}),  # 1.79 ether
    VOTES: Account(nonce=1, code=b"\x43"),
}


@pytest.fixture
def node():
    node = FakeGoQuorum(PUBLIC, {})
    node.timestamp = TIME
    node.eth_chainId = lambda: hex(4711)
    return node


@pytest.fixture
def export(command, serve, node):
    url = serve(node)
    return lambda *options: command("export", "state", "--url", url, "--to", "public", *options)


def test_candidates_are_named_and_nothing_is_converted_by_guess(export, command):
    found = {each["address"]: sorted(each["slots"]) for each in export("--json").json["findings"]}

    assert found == {LOCK: ["0x0", "0x1@20"], PROXY: ["0x5"]}
    assert accounts_of(Path("public")) == PUBLIC
    refused = command("init", "new", "-n", "1", "--alloc", "public")
    assert (refused.code, "--keep-times" in refused.err, Path("new").exists()) == (2, True, False)


def test_named_times_and_durations_become_seconds(export):
    result = export("--convert-times", f"{LOCK}=ALL, 0x1@20,2", "--keep-times", PROXY)

    assert (result.code, "check the durations" in result.out, "no network can begin" in result.err) == (0, True, False)
    converted = accounts_of(Path("public"))
    assert converted[LOCK].storage == {0: SECONDS, 1: SECONDS << 160 | OWNER, 2: 3600, 3: 7}
    assert converted | {LOCK: PUBLIC[LOCK]} == PUBLIC
    assert len([*read_rows(Path("public"))]) == 11  # the roots fit


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("--convert-times", f"{LOCK}=3"), "no time or duration"),
        (("--convert-times", f"{LOCK}=9"), "no time or duration"),
        (("--convert-times", f"{LOCK}=1"), "no time or duration"),
        (("--convert-times", f"{LOCK}=first"), "is no slot"),
        (("--convert-times", f"{VOTES}=all"), "no whole slot"),
        (("--convert-times", f"{LOCK}=0", "--keep-times", LOCK), "cannot both"),
        (("--keep-times", address(1)), "is not a contract"),
        (("--keep-times", LOCK, "--private"), "only for the public state"),
    ],
)
def test_wrong_choice_is_refused_and_leaves_no_file(export, options, reason):
    result = export(*options)

    assert (result.code, reason in result.err, Path("public").exists()) == (2, True, False)


@pytest.mark.parametrize(("options", "is_named"), [((), True), (("--first-block", "6"), False)])
def test_list_of_accounts_names_the_contracts_that_may_have_stored_a_number(command, options, is_named):
    Path("alloc").write_text(json.dumps({VOTES: {"code": "0x43", "storage": {"0x0": "0x5"}}, LOCK: {"code": "0x43"}}))

    result = command("init", "new", "-n", "1", "--alloc", "alloc", *options)

    assert (result.code, f"read them: {VOTES};" in result.err) == (0, is_named)


@pytest.mark.parametrize(
    ("options", "chain_id", "first_block", "warnings"),
    [
        ((), 4711, 6, []),
        (("--first-block", "1", "--chain-id", "9"), 9, 1, [f"read them: {VOTES};", "is of chain 4711"]),
    ],
)
def test_new_network_takes_chain_id_and_numbers_from_the_export(
    export, node, command, options, chain_id, first_block, warnings
):
    node.timestamp = SECONDS
    assert "block numbers continue with 6: each node first writes filler blocks" in export().out

    result = command("init", "new", "-n", "1", "--runtime", "kubernetes", "--alloc", "public", *options)

    assert result.code == 0, result.err
    spec = NetworkDirectory(Path("new")).read_spec()
    assert (spec.chain_id, spec.genesis.first_block) == (chain_id, first_block)
    assert result.err.count("warning") == len(warnings) and all(each in result.err for each in warnings)

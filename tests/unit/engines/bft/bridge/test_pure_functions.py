"""Small parts of the bridge that need no geth."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumkit.engines.bft.bridge.engine_api import Head
from quorumkit.engines.bft.bridge.execution import kept_blocks, retain_height
from quorumkit.engines.bft.bridge.peer_filter import MIN_CONNECTION_INTERVAL, PeerFilter
from quorumkit.engines.bft.committed import Committed, CommittedFile
from quorumkit.errors import QuorumkitError


def test_cometbft_keeps_the_blocks_that_geth_can_lose() -> None:
    assert kept_blocks(200) == 1000
    assert kept_blocks(5000) == 5000
    assert retain_height(oldest_kept=0, height=50) == 0
    assert retain_height(oldest_kept=1, height=50) == 0
    assert retain_height(oldest_kept=70, height=2000) == 70


def test_head_is_read_from_a_header() -> None:
    header = {"number": "0x5", "hash": "0x01", "timestamp": "0x10", "parentBeaconBlockRoot": "0x07"}
    assert Head.of(header) == Head(number=5, hash="0x01", timestamp=16, height=7)
    # Consensus did not decide the genesis block, whatever that field holds.
    assert Head.of({**header, "number": "0x0", "parentBeaconBlockRoot": None}).height == 0


def test_commit_record_is_written_atomically(tmp_path: Path) -> None:
    path = tmp_path / "committed.json"
    (tmp_path / ".committed.json.killed.partial").write_text("{")
    remembered = CommittedFile(path)
    assert not (tmp_path / ".committed.json.killed.partial").exists()
    assert remembered.is_first
    (tmp_path / "blockstore.db").mkdir()
    remembered.commit(7, "0x" + "12" * 32)
    remembered.drop_below(5)
    remembered.drop_below(3)
    remembered.commit(8, "0x" + "34" * 32)
    repeated = CommittedFile(path)
    assert not repeated.is_first
    assert repeated.last == Committed(8, "0x" + "34" * 32, base=5)


def test_next_block_corrects_a_height_that_damage_has_raised(tmp_path: Path) -> None:
    path, hashes = tmp_path / "committed.json", ["0x" + f"{height:02}" * 32 for height in range(9)]
    CommittedFile(path).commit(900_007, hashes[7])
    CommittedFile(path).commit(7, hashes[7], parent=hashes[6])
    assert CommittedFile(path).last.height == 900_007, "a replay proves nothing"
    CommittedFile(path).commit(8, hashes[8], parent=hashes[7])
    assert CommittedFile(path).last.height == 8


def test_replayed_blocks_do_not_lower_the_commit_record(tmp_path: Path) -> None:
    path = tmp_path / "committed.json"
    CommittedFile(path).commit(21, "0x" + "21" * 32)
    CommittedFile(path).commit(7, "0x" + "07" * 32)
    assert CommittedFile(path).last == Committed(21, "0x" + "21" * 32)
    CommittedFile(path).commit(0, "0x" + "00" * 32, base=1)
    assert CommittedFile(path).last.height == 0, "a new store begins anew"


def test_store_is_empty_until_the_first_commit(tmp_path: Path) -> None:
    path, store = tmp_path / "committed.json", tmp_path / "blockstore.db"
    assert CommittedFile(path).is_empty
    store.mkdir()
    assert not CommittedFile(path).is_empty, "the file was lost, the store was not"
    CommittedFile(path).commit(0, "0x" + "12" * 32)
    assert CommittedFile(path).is_empty, "killed before its first block"
    CommittedFile(path).commit(600, "0x" + "12" * 32, base=601)
    assert CommittedFile(path).is_empty, "killed while it took a snapshot"
    CommittedFile(path).commit(601, "0x" + "34" * 32)
    assert not CommittedFile(path).is_empty
    store.rmdir()
    assert CommittedFile(path).is_empty, "the store was removed, the file was not"
    assert CommittedFile(path).is_first


def test_unwritable_commit_record_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("")
    with pytest.raises(QuorumkitError, match="cannot store"):
        CommittedFile(tmp_path / "data" / "committed.json").commit(1, "0x" + "12" * 32)


def test_one_connection_per_member_is_admitted_at_a_time() -> None:
    now = 100.0
    door = PeerFilter(lambda: frozenset(["aa", "bb"]), lambda: now)
    assert door.refusal("AA") is None
    assert door.refusal("bb") is None
    assert door.refusal("cc") == "not a member"
    now += MIN_CONNECTION_INTERVAL / 2
    assert door.refusal("aa") is not None
    now += MIN_CONNECTION_INTERVAL / 2
    assert door.refusal("aa") is None


def test_denied_member_is_logged_once_per_denial() -> None:
    members = frozenset(["aa"])
    door = PeerFilter(lambda: members)
    assert not door.is_new_stranger("aa")
    for _ in range(2):
        members = frozenset[str]()
        assert [door.is_new_stranger("AA") for _ in range(3)] == [True, False, False]
        members = frozenset(["aa"])
        assert not door.is_new_stranger("aa")

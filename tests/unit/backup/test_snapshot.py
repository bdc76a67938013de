"""A snapshot has a running node's files as they were at one moment."""

from __future__ import annotations

import contextlib
import io
import os
import sqlite3
import subprocess
import sys
from pathlib import PurePosixPath

import pytest

from quorumkit.backup import snapshot
from quorumkit.backup.snapshot import Snapshot
from quorumkit.errors import NodeError
from quorumkit.util.tar import Tree, Writer, entries


def everything(path):
    return True


def saved(held):
    writer = Writer(stream := io.BytesIO(), lambda *_: None)
    held.add_to(writer, PurePosixPath(), everything)
    writer.finish()
    stream.seek(0)
    return {entry.name: b"".join(entry.pieces()) for entry in entries(stream)}


@pytest.fixture
def chain(tmp_path):
    (folder := tmp_path / "data/geth/chaindata").mkdir(parents=True)
    return folder


def test_later_changes_are_not_in_the_snapshot(tmp_path, chain):
    before = {"1.sst": b"table", "2.log": os.urandom(2 << 20), "blocks.cdat": os.urandom(2 << 20), "MANIFEST": b"1"}
    for name, content in before.items():
        (chain / name).write_bytes(content)
    with Snapshot(Tree(tmp_path, follows_links=True), everything) as held:
        (chain / "1.sst").unlink()
        (chain / "2.log").write_bytes(b"used again")
        (chain / "MANIFEST").write_bytes(b"3")
        (chain / "3.sst").write_bytes(b"new")
        with (chain / "blocks.cdat").open("ab") as file:
            file.write(b"more")
        assert saved(held) == {f"data/geth/chaindata/{name}": content for name, content in before.items()}


def test_database_that_changes_during_the_snapshot_is_taken_again(tmp_path, chain, monkeypatch):
    (chain / "MANIFEST").write_text("1")
    (chain / "1.sst").write_text("old")
    copied = snapshot._copied

    def compact_meanwhile(*arguments):
        copy = copied(*arguments)
        if (chain / "1.sst").exists():
            (chain / "1.sst").rename(chain / "22.sst")
            (chain / "MANIFEST").write_text("22")
        return copy

    monkeypatch.setattr(snapshot, "_copied", compact_meanwhile)
    with Snapshot(Tree(tmp_path, follows_links=True), everything) as held:
        assert saved(held) == {"data/geth/chaindata/MANIFEST": b"22", "data/geth/chaindata/22.sst": b"old"}


def test_database_that_never_rests_gives_no_backup(tmp_path, chain, monkeypatch):
    (chain / "1.log").write_text("")
    copied = snapshot._copied

    def write_meanwhile(*arguments):
        with (chain / "1.log").open("a") as file:
            file.write("more")
        return copied(*arguments)

    monkeypatch.setattr(snapshot, "_copied", write_meanwhile)
    monkeypatch.setattr(snapshot, "_TIMEOUT", 0.1)
    with pytest.raises(NodeError, match="changes too fast"), Snapshot(Tree(tmp_path, follows_links=True), everything):
        pass


def test_attempt_does_not_open_the_old_tables_again(tmp_path, chain, monkeypatch):
    """An archive has more tables than fit between two blocks, and than a process may keep open."""
    tables = {f"{number}.ldb": str(number).encode() for number in range(200)}
    for name, content in tables.items():
        (chain / name).write_bytes(content)
    (chain / "1.log").write_text("")
    opened, real_open = [], os.open

    def open_while_blocks_arrive(path, *arguments, **options):
        if str(path).endswith(".ldb"):
            opened.append(path)
            (chain / "1.log").write_text("block" * len(opened))
        return real_open(path, *arguments, **options)

    monkeypatch.setattr(os, "open", open_while_blocks_arrive)
    monkeypatch.setattr(snapshot, "allow_all_descriptors", lambda: 100)
    with Snapshot(Tree(tmp_path, follows_links=True), lambda path: path.parts[0] == "data") as held:
        assert len(opened) == 50
        for name in tables:
            (chain / name).unlink()
        assert tables.items() <= {name.rpartition("/")[2]: content for name, content in saved(held).items()}.items()
    assert [path.name for path in tmp_path.iterdir()] == ["data"]


def test_payloads_stay_whole_when_their_program_restarts(tmp_path):
    (tmp_path / "tm").mkdir()

    def run_store(statements):
        script = "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.executescript(sys.argv[2]); c.close()"
        subprocess.run([sys.executable, "-c", script, tmp_path / "tm/payloads.sqlite", statements], check=True)

    run_store("PRAGMA journal_mode=WAL; CREATE TABLE payloads AS SELECT randomblob(2000000)")
    before = (tmp_path / "tm/payloads.sqlite").read_bytes()
    with Snapshot(Tree(tmp_path, follows_links=True), everything) as held:
        run_store("INSERT INTO payloads VALUES (randomblob(50000))")
        is_unchanged = saved(held)["tm/payloads.sqlite"] == before
    assert is_unchanged


def test_payloads_stay_whole_while_their_store_writes(tmp_path):
    (tmp_path / "node/tm").mkdir(parents=True)
    with contextlib.closing(sqlite3.connect(tmp_path / "node/tm/payloads.sqlite", isolation_level=None)) as store:
        store.executescript("PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; CREATE TABLE payloads (content)")

        def write(count):
            for _ in range(count):
                store.execute("INSERT INTO payloads VALUES (randomblob(50000))")
                store.execute("PRAGMA wal_checkpoint(PASSIVE)")

        write(50)
        with Snapshot(Tree(tmp_path / "node", follows_links=True), everything) as held:
            store.execute("DELETE FROM payloads")
            write(100)
            files = saved(held)
    (tmp_path / "tm").mkdir()
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with contextlib.closing(sqlite3.connect(tmp_path / "tm/payloads.sqlite")) as copy:
        assert copy.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert copy.execute("SELECT count(*) FROM payloads").fetchone() == (50,)

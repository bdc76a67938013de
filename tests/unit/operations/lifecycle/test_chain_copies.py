"""Copies of the public chain for new nodes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from quorumkit.cli.state import export
from quorumkit.engines.bft.catch_up import CATCHING_UP
from quorumkit.engines.bft.committed import COMMITTED_FILE, COPIED_AT, CommittedFile
from quorumkit.errors import NodeError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.chain_copies import check_copy, copy_chain, copy_from_neighbours
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.samples import bft_addresses

CHAIN = "data/geth/chaindata"
PUBLIC = [f"{CHAIN}/{name}" for name in ("000004.sst", "000005.log", "MANIFEST-000001", "ancient/chain/bodies.cidx")]
PUBLIC += ["data/geth/triedb/merkle.journal", "data/fork-times.json", "data/genesis.sha256"]
SPEC = parse_spec({"name": "bank", "nodes": {"validators": 2, "observers": 1}, "transaction_manager": {}})


@pytest.fixture
def bank(tmp_path: Path) -> NetworkDirectory:
    """A network whose node2 has the longest chain, and whose node3 is new."""
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, SPEC, bft_addresses(SPEC), silent)
    for name, height in (("node1", 2000), ("node2", 3000)):
        for file in (*PUBLIC, "data/private/000001.sst", "tm/payloads.sqlite"):
            (directory.node(name) / file).parent.mkdir(parents=True, exist_ok=True)
            (directory.node(name) / file).write_text(name)
        CommittedFile(directory.node(name) / COMMITTED_FILE).commit(height, "0x" + "00" * 32)
    return directory


def files_of(directory: Path) -> dict[str, bytes]:
    return {str(each.relative_to(directory)): each.read_bytes() for each in directory.rglob("*") if each.is_file()}


def test_export_has_the_longest_public_chain_and_nothing_else(bank: NetworkDirectory, tmp_path: Path) -> None:
    arguments = ["chain", str(bank.path), "--to", str(tmp_path / "copy")]
    assert "the public chain of node2" in CliRunner().invoke(export, arguments).output
    assert sorted(files_of(tmp_path / "copy")) == sorted([*PUBLIC, str(COPIED_AT)])
    assert "already exists" in str(CliRunner().invoke(export, arguments).exception)
    check_copy(tmp_path / "copy", "node2")
    with pytest.raises(UsageError, match="another network"):
        check_copy(tmp_path / "copy", "another digest")
    with pytest.raises(UsageError, match="not a copy of a chain"):
        check_copy(tmp_path, "node2")
    copy_chain(SPEC, tmp_path / "copy", bank.node("node3"), silent, move=True)
    assert (bank.node("node3") / COPIED_AT).read_bytes() == (bank.node("node2") / COMMITTED_FILE).read_bytes()


def test_only_new_nodes_get_a_copy_from_a_node_that_has_caught_up(bank: NetworkDirectory) -> None:
    (bank.node("node2") / CATCHING_UP).touch()
    others = files_of(bank.node("node1")), files_of(bank.node("node2"))
    copy_from_neighbours(bank, SPEC, silent)
    assert {(bank.node("node3") / file).read_text() for file in PUBLIC} == {"node1"}
    assert (files_of(bank.node("node1")), files_of(bank.node("node2"))) == others
    shutil.rmtree(bank.node("node3") / CHAIN)  # a lost chain is the node's own matter
    copy_from_neighbours(bank, SPEC, silent)
    assert not (bank.node("node3") / CHAIN).exists()


def test_database_is_copied_again_if_it_changed_meanwhile(bank: NetworkDirectory) -> None:
    source, copy = bank.node("node2") / CHAIN, bank.node("node3") / CHAIN

    def flush_once(*_: object) -> None:
        if any(copy.parent.glob(".chaindata*/000005.log")) and (source / "000005.log").exists():
            (source / "000005.log").rename(source / "000006.log")
            (source / "000004.sst").write_text("the whole table")
            (source / "MANIFEST-000001").write_text("a longer manifest")

    copy_chain(SPEC, bank.node("node2"), bank.node("node3"), flush_once)
    assert files_of(copy) == files_of(source) | {COPIED_AT.name: (bank.node("node2") / COMMITTED_FILE).read_bytes()}


def test_failed_copy_leaves_no_chain(bank: NetworkDirectory) -> None:
    notes = []

    def keep_flushing(text: str, *_: object) -> None:
        notes.append(text)
        (bank.node("node2") / CHAIN / "MANIFEST-000001").write_text("x" * len(notes))

    copy_from_neighbours(bank, SPEC, keep_flushing)
    assert "node3 fetches the chain from its peers, as the copy failed" in notes[-1]
    assert not [*(bank.node("node3") / "data/geth").glob("*chaindata*")]


def test_links_of_a_container_are_not_followed(bank: NetworkDirectory) -> None:
    (bank.node("node2") / CHAIN / "000009.sst").symlink_to(bank.node("node1") / "password")
    with pytest.raises(NodeError, match="a link"):
        copy_chain(SPEC.model_copy(update={"runtime": "compose"}), bank.node("node2"), bank.node("node3"), silent)

"""A damaged database is reported as such, with the way out that fits it."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorumkit.engines.bft.engine import ENGINE, _exit_reason
from quorumkit.engines.bft.storage import storage
from quorumkit.engines.geth_common.log_messages import exit_reason
from quorumkit.engines.node_files import check_state_scheme
from quorumkit.errors import GenesisMismatchError
from quorumkit.node.upkeep import explain_disk_problem


@pytest.fixture
def node(tmp_path):
    """The files of a stopped geth with `engine.state: history`."""
    for folder in ("chaindata/ancient/chain", "chaindata/ancient/state", "triedb"):
        (tmp_path / "data/geth" / folder).mkdir(parents=True)
    (tmp_path / ENGINE.chain / "marker.manifest.000001.MANIFEST-000001").touch()
    return tmp_path


@pytest.mark.parametrize("state", ["history", "archive"])
def test_missing_ancient_folder_is_damage_and_no_other_state_scheme(node, state):
    assert ENGINE.chain_damage(node) is None
    shutil.rmtree(node / ENGINE.chain / "ancient")
    check_state_scheme(ENGINE, state, [node])
    assert "is damaged: its folder ancient is missing" in ENGINE.chain_damage(node)


def test_missing_state_history_is_not_taken_for_an_archive(node):
    shutil.rmtree(node / ENGINE.chain / "ancient/state")
    check_state_scheme(ENGINE, "history", [node])
    shutil.rmtree(node / "data/geth/triedb")
    check_state_scheme(ENGINE, "history", [node])  # as during `geth init`
    (node / "data/genesis.sha256").touch()  # now the files are those of an archive
    with pytest.raises(GenesisMismatchError) as raised:
        check_state_scheme(ENGINE, "history", [node])
    assert "If you did not change it, the database is damaged" in raised.value.hint


def explained(reason):
    return explain_disk_problem(
        reason, Path("/bank/node1"), storage(SimpleNamespace(tm=True)), free=2**30, can_sync=True
    )


@pytest.mark.parametrize(
    "line",
    [
        'CRIT [12-26|04:12:46.039] Failed to repair history err="gap between state [#1] and state history [#0]"',
        'Fatal: Failed to register the Ethereum service: pebble: could not open manifest file "MANIFEST-000006" for DB',
        "Fatal: L6: 000013: file 000013 (type sstable) unknown to the objstorage provider: file does not exist",
        "Fatal: ancient chain segments already extracted, please set --datadir.ancient to the correct path",
    ],
)
def test_missing_files_of_geth_lead_to_its_database(line):
    assert "node repair NODE chain" in explained(exit_reason(line))


@pytest.mark.parametrize(
    "line",
    [
        "panic: StoreBlockHeight (6) > StateBlockHeight + 1 (1)",
        "ERROR: failed to create node: failed to initialize database: database entry point either missing or corrupted",
        "ERROR: failed to create node: failed to initialize database: leveldb: manifest corrupted (field 'comparer')",
    ],
)
def test_damaged_files_of_cometbft_lead_to_its_database(line):
    text = explained(f"its CometBFT: {_exit_reason(line)}")
    assert "node repair NODE consensus" in text
    assert "chaindata" not in text

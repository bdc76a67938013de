"""A node that is killed while geth moves its first blocks into the freezer."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from support.networks import brought_up, eventually

pytestmark = [pytest.mark.network, pytest.mark.slow]


@pytest.mark.parametrize("late", ["hashes", "hashes headers bodies receipts"])
def test_node_starts_although_only_some_tables_were_flushed(bft, tmp_path: Path, late: str) -> None:
    with brought_up(tmp_path / "net", "-n", "1") as network:
        chain, before = network.node(1) / "data/geth/chaindata", tmp_path / "before"
        eventually(lambda: network.height() >= 3, "some blocks")
        network.down()
        shutil.copytree(network.node(1), before)
        hashes = "ancient/chain/hashes.meta"
        unflushed = (chain / hashes).read_bytes()
        network.up()  # geth fills its freezer once a minute
        eventually(lambda: (chain / hashes).read_bytes() != unflushed, "the first blocks are in the freezer")
        network.down()

        # The database is as before the move, and the late tables are not flushed.
        crashed = before / chain.relative_to(network.node(1))
        shutil.rmtree(crashed / "ancient/chain")
        shutil.copytree(chain / "ancient/chain", crashed / "ancient/chain")
        for table in late.split():
            (crashed / f"ancient/chain/{table}.meta").write_bytes(unflushed)
        shutil.rmtree(network.node(1))
        before.rename(network.node(1))

        network.up("--verify")
        assert network.block_hash(1, 1) is not None
        assert network.reported()["node1"]["restarts"] == 0

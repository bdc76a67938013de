"""The probes and the repair on a real node's directory, with a fake JSON-RPC server and no clients."""

import asyncio
import json
import os
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from quorumkit.cli.main import cli
from quorumkit.duties import extension, probes
from quorumkit.duties.extension import Duties
from quorumkit.engines.bft import storage
from quorumkit.errors import CorruptFileError, NodeError, UsageError
from quorumkit.membership.start_check import check_start
from quorumkit.node.node import Node
from support.fake_geth import FakeGeth
from support.logs import Log
from support.problems import assert_ends
from support.waiting import until

pytestmark = pytest.mark.virtual_time

CHAIN = "data/geth/chaindata"


class Probed:
    def __init__(self, directory):
        self.node = Node(directory, override=None, log=Log(), changed=lambda: None)
        self.node.load()
        self.node.start()
        self.node.stop = AsyncMock()
        self.node.status.state, self.node.status.processes = "running", {"geth": os.getpid()}
        self.duties = Duties()
        self.duties.attach(self.node)
        self.repair = self.duties.methods(lambda name: self.node)["node_repair"]

    async def says(self):
        await self.node.probe()
        return "; ".join(f"{each.code}: {each}" for each in self.node.problems.all)


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(extension, "_SOON", 0)
    monkeypatch.setattr(probes, "unix_http_get", AsyncMock(return_value=(200, b'{"damage": null, "failure": null}')))
    assert CliRunner().invoke(cli, ["init", str(tmp_path / "bank"), "-n", "2", "--private"]).exit_code == 0
    (tmp_path / "bank/nodes/node1" / CHAIN).mkdir()
    return tmp_path / "bank/nodes/node1"


@pytest.fixture(autouse=True)
async def server(path):
    fake = FakeGeth(path / "data/geth.ipc")
    fake.instead["quorumkit_checkBlocks"] = lambda *_: {"next": 0, "bytes": 0}
    fake.instead["quorumkit_checkFile"] = lambda *_: ""
    await fake.start()
    yield fake
    await fake.stop()


async def test_lost_key_is_a_problem_until_it_is_back_and_lost_configuration_heals(path):
    node, settings = Probed(path), (path / "geth.toml").read_bytes()
    assert not await node.says()
    (path / "geth.toml").unlink()
    (path / "tm/tm.key").rename(path / "key")
    assert (await node.says()).startswith("cannot_restart")
    during = node.node.problems.all
    (path / "key").rename(path / "tm/tm.key")
    assert not await node.says()
    assert_ends("cannot_restart", during, node.node.problems.all)
    assert (path / "geth.toml").read_bytes() == settings


async def test_damaged_block_stops_backups_and_is_read_first_after_a_restart(path, server):
    asked = []
    verdict = {"next": 70, "bytes": 0, "damage": "block 70 cannot be read"}
    server.instead["quorumkit_checkBlocks"] = lambda block, first: asked.append(block) or verdict
    assert "run `quorumkit node repair node1 chain`" in await Probed(path).says()
    with pytest.raises(CorruptFileError, match="block 70 cannot be read"):
        check_start(path, thorough=True)

    asked, verdict = [], {"next": 0, "bytes": 0}
    assert not await Probed(path).says()
    assert asked == [70, 0]
    check_start(path, thorough=True)


async def test_files_of_a_database_in_use(path, server):
    node, asked = Probed(path), []
    server.instead["quorumkit_checkFile"] = lambda file, size: asked.append((file[-5:], size)) or ""
    (path / CHAIN / "1.sst").write_bytes(b"finished")
    with (path / CHAIN / "2.log").open("wb", buffering=0) as log, (path / CHAIN / "3.sst").open("wb"):
        log.write(b"record")
        assert not await node.says()
        assert asked == [("1.sst", 8), ("2.log", 6)]
        log.truncate(0)
        assert "2.log was cut short" in await node.says()
        (path / CHAIN / "2.log").unlink()
        assert "2.log was deleted" in await node.says()


@pytest.mark.parametrize(("parties", "is_lost"), [(["own"], True), (["own", "other"], False)])
async def test_lost_payload_store_matters_if_nobody_else_has_a_payload(path, server, parties, is_lost):
    node = Probed(path)
    server.instead["quorumkit_privateGroups"] = lambda: [{"parties": parties}]
    (path / "data/private").mkdir()
    node.node.upkeep.note_lost_payloads()
    assert ("restore a backup; or, to go on without it" in await node.says()) == is_lost
    await node.repair("node1", ["payloads"])
    node.node.upkeep.note_lost_payloads()
    assert "store_damaged" not in await node.says()


async def test_probe_without_a_result_is_not_green_for_long(path, monkeypatch):
    node = Probed(path)
    probes.unix_http_get.return_value = 500, b"internal error"
    assert not await node.says()
    monkeypatch.setattr(extension, "_UNPROVEN_AFTER", 0)
    running = asyncio.create_task(node.duties.run())
    await until(lambda: [each.code for each in node.node.problems.all] == ["unproven"])
    during = node.node.problems.all
    probes.unix_http_get.return_value = 200, b'{"damage": null, "failure": null}'
    await until(lambda: not node.node.problems.all)
    assert_ends("unproven", during, node.node.problems.all)
    running.cancel()


async def test_problems_of_a_store_end_when_it_works_again(path):
    node = Probed(path)

    async def found(damage=None, failure=None):
        probes.unix_http_get.return_value = 200, json.dumps({"damage": damage, "failure": failure})
        await node.says()
        return node.node.problems.all

    assert_ends("store_damaged", await found(damage="a page is zeros"), await found())
    assert_ends("store_fails", await found(failure="cannot be written"), await found())


async def test_repair_keeps_the_old_files_and_needs_another_copy_of_the_chain(path, monkeypatch):
    node = Probed(path)
    monkeypatch.setattr(storage, "latest_blocks", AsyncMock(return_value={}))
    monkeypatch.setattr(storage, "lacks_recovery", AsyncMock(return_value=False))
    with pytest.raises(UsageError, match="no store keys"):
        await node.repair("node1", ["keys"])
    with pytest.raises(NodeError, match="no other node has shown"):
        await node.repair("node1", ["chain"])
    node.node.stop.assert_not_called()

    storage.latest_blocks.return_value = {"a member": "its block"}
    [kept] = await node.repair("node1", ["chain"])
    assert ((path / kept / "chaindata").exists(), (path / CHAIN).exists()) == (True, False)


async def test_databases_become_writable_and_keys_stay_as_they_are(path):
    files = [path / "cometbft/data/priv_validator_state.json", path / "tm/tm.key"]
    for file in files:
        file.chmod(0o400)
    Probed(path).node.upkeep.allow_writing()
    assert [file.stat().st_mode & 0o777 for file in files] == [0o600, 0o400]

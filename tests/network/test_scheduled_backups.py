"""Backups that running nodes make by themselves, in a real S3 server."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

import psutil
import pyrage
import pytest

from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED
from quorumkit.errors import RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.engine import engine_profile
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_writing import write_fields
from support.commands import COMMAND
from support.key_services import files_with, program_service, secrets_of
from support.networks import TIMEOUT, brought_up, eventually, quorumkit
from support.object_store import needs_weed, running_store
from support.ports import free_ports
from support.private_client import STORAGE, Client, clients_of, keys_of

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


@pytest.fixture
def key(tmp_path: Path) -> tuple[Path, str]:
    """The file of a private age key, and the public key."""
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(str(identity))
    return tmp_path / "identity", str(identity.to_public())


def done(*words):
    result = quorumkit(*words)
    assert result.code == 0, result.err or result.out
    return result


class OwnNode:
    """A validator with its own program and directory, as in a pod."""

    def __init__(self, folder: Path, ordinal: int, exchanges: list[str]) -> None:
        self.path, self.log = folder / f"volume{ordinal}", folder / f"node{ordinal}.log"
        self.arrived = f"-node{ordinal}-"
        binds = dict(zip(("p2p", "rpc", "tm"), free_ports(3), strict=True))
        self.client = Client(f"http://127.0.0.1:{binds['rpc']}")
        self.command = [
            *(*COMMAND, "node", "run", str(self.path), "--exchange", f"--ordinal={ordinal}"),
            *(f"--spec={folder / 'ledger.yaml'}", f"--join-secret-file={folder / 'secret'}"),
            *(f"--peers={','.join(exchanges)}", f"--exchange-bind={exchanges[ordinal - 1]}"),
            *(f"--{name}-bind=127.0.0.1:{port}" for name, port in binds.items()),
            *(f"--{name}-port={free_ports(1)[0]}" for name in engine_profile("geth", "bft").ports("bft")),
        ]

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.program = subprocess.Popen(self.command, stdout=log, stderr=log)

    def stop(self) -> None:
        self.program.terminate()
        self.program.wait(TIMEOUT)

    def backups(self) -> int:
        assert self.program.poll() is None, self.log.read_text()[-3000:]
        return self.log.read_text().count(".backup has arrived")

    def clients(self) -> set[psutil.Process]:
        found = set()
        for child in psutil.Process(self.program.pid).children():
            with contextlib.suppress(psutil.NoSuchProcess):  # a backup has just ended
                found |= {child} if child.name().startswith(("geth", "cometbft", "quorumkit-rpc")) else set()
        return found


@contextlib.contextmanager
def under_load(nodes: list[OwnNode], parties: list[str]) -> Iterator[None]:
    """Creates public and private contracts through all nodes during the block. None may be refused or lost."""
    over = threading.Event()

    def send() -> list[str]:
        sent = []
        for node, fields in zip(cycle(nodes), cycle([{}, {}, {"privateFor": parties}])):
            if over.wait(0.05):
                break
            sent.append(node.client.send(data=STORAGE.deploy_data(len(sent)), **fields))
        return sent

    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send)
        try:
            yield
        finally:
            over.set()
    assert len(sending.result()) > 20
    assert {nodes[0].client.receipt(each)["status"] for each in sending.result()} == {"0x1"}


@needs_weed
def test_four_validators_back_up_at_the_same_time_and_one_returns(tmp_path, monkeypatch, key):
    with running_store(tmp_path / "store") as store, contextlib.ExitStack() as stack:
        for name, value in store.environment.items():
            monkeypatch.setenv(name, value)
        backup = {"to": f"{store.address}/ledger", "schedule": "*/15 * * * * *", "keep": 1, "recipients": [key[1]]}
        spec = {"name": "ledger", "nodes": {"validators": 4}, "transaction_manager": {}, "backup": backup}
        (tmp_path / "ledger.yaml").write_text(json.dumps(spec))
        (tmp_path / "secret").write_text("correct horse battery staple\n")
        exchanges = [f"127.0.0.1:{port}" for port in free_ports(4)]
        nodes = first, _, lost, _ = [OwnNode(tmp_path, ordinal, exchanges) for ordinal in (1, 2, 3, 4)]
        for node in nodes:
            node.start()
            stack.callback(node.stop)
        eventually(lambda: all(node.backups() for node in nodes), "the first backups", timeout=2 * TIMEOUT)
        parties = [read_record(node.path).identity.tm_key for node in nodes]
        before = first.client.deploy(7, privateFor=parties)
        clients = set().union(*(node.clients() for node in nodes))
        assert len(clients) >= 8
        assert not [client for client in clients if store.secret in client.environ().values()]

        with under_load(nodes, parties):
            # The next backup may have begun before the load.
            for node, count in [(node, node.backups()) for node in nodes]:
                eventually(lambda n=node, c=count: n.backups() >= c + 2, "a backup under load", timeout=2 * TIMEOUT)
        assert set().union(*(node.clients() for node in nodes)) == clients, "no client was stopped"
        assert not [node.log for node in nodes if "the backup failed" in node.log.read_text()]

        lost.stop()
        after = first.client.deploy(8, privateFor=parties[:2] + parties[3:])
        shutil.rmtree(lost.path)
        (lost.path / "lost+found").mkdir(parents=True)
        restore = ("restore", backup["to"], lost.path, "--identity", key[0], "--if-empty")
        assert "several nodes" in quorumkit(*restore).err
        done(*restore, "--node", "node3")
        assert int(json.loads((lost.path / SIGNED).read_text())["height"]) == LAST_HEIGHT
        assert "nothing was restored" in done(*restore).out
        lost.start()
        count = lost.backups()
        eventually(lambda: lost.backups() > count, "the restored node runs", timeout=2 * TIMEOUT)

        assert "/restored-" in lost.log.read_text()
        done("backup", "take-over", lost.path)

        def stored_before():
            with contextlib.suppress(RpcError):  # the node says that its private state is still behind
                return lost.client.stored(before["contractAddress"], after)

        assert eventually(stored_before, "the private state") == 7
        assert lost.client.stored(after["contractAddress"], after) is None
        assert not [node.log for node in nodes if "conflicting vote" in node.log.read_text()]
        for node in nodes:
            node.stop()
        for node in nodes:  # a node may have been stopped between its upload and the deletion
            assert 1 <= sum(node.arrived in name and "/" not in name for name in store.objects("ledger")) <= 2


@pytest.mark.slow
def test_sealed_node_reports_failures_and_backs_up_new_keys(tmp_path, key):
    (path := tmp_path / "bank").mkdir()
    disk = tmp_path / "disk"
    spec = {"name": "ledger", "identities": "exchanged", "nodes": {"validators": 1}, "transaction_manager": {}}
    spec |= {"member": {"name": "bank", "host": f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.53"}}
    spec |= {"keys": {"seal": program_service(tmp_path / "service")}}
    spec |= {"backup": {"to": str(disk), "schedule": "0 2 29 2 *", "keep": 1, "recipients": [key[1]]}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    disk.mkdir()
    with brought_up(path) as network:

        def status():
            return network.status()["node1"]

        made = eventually(lambda: status()["last_backup"], "the first backup")
        [old] = disk.iterdir()
        contract = clients_of(network)[0].deploy(7, privateFor=keys_of(network))

        disk.rename(tmp_path / "away")
        network.on_node("keys rotate node1", "--key", "tm")
        [problem] = eventually(lambda: [p for p in status()["problems"] if p["code"] == "backup_failed"], "a problem")
        assert f"{disk}: no such directory" in problem["text"]
        assert status()["last_backup"] == made
        (tmp_path / "away").rename(disk)
        eventually(lambda: status()["last_backup"] > made and not status()["problems"], "the next attempt")
        [new] = disk.iterdir()
        assert new != old
        assert "is on the node's own disk" in quorumkit("doctor", path).out
        assert "the next is due at" in quorumkit("status", path).out
        secrets, rotated = secrets_of(network.node(1)), keys_of(network)

        (network.node(1) / "cometbft/config/priv_validator_key.json").unlink()
        [problem] = eventually(lambda: [p for p in status()["problems"] if p["code"] == "backup_failed"], "a problem")
        assert "priv_validator_key.json" in problem["text"]
        assert [*disk.iterdir()] == [new]

    done("restore", disk, tmp_path / "restored", "--identity", key[0])
    assert files_with(tmp_path / "restored", secrets) == []
    # The only validator may have voted after its backup, so it waits for its operator.
    assert "validators resume" in quorumkit("up", tmp_path / "restored").err
    resumed = quorumkit("validators", "resume", tmp_path / "restored")
    with brought_up(tmp_path / "restored") as restored:
        assert resumed.code == 0, resumed.err
        assert keys_of(restored) == rotated
        assert clients_of(restored)[0].stored(contract["contractAddress"], contract) == 7


@pytest.mark.slow
def test_each_backup_of_a_busy_network_restores(tmp_path, key):
    """The schedule is added to a network that exists. Its nodes make one backup together, also for a new validator."""
    (disk := tmp_path / "disk").mkdir()
    with brought_up(tmp_path / "bank", "-n", "1", "--observers", "1", "--private") as network:
        contract = clients_of(network)[0].deploy(7, privateFor=keys_of(network))

        def schedule(times):
            backup = {"to": str(disk), "schedule": times, "keep": 2, "recipients": [key[1]]}
            write_fields(NetworkDirectory(network.path), {"backup": backup})
            network.up("--restart")

        schedule("0 2 29 2 *")
        made = eventually(lambda: network.reported()["node2"]["last_backup"], "the first backup")
        network.on_node("validators add", "node2")
        eventually(lambda: network.reported()["node2"]["last_backup"] > made, "a backup for the new validator")
        schedule("*/10 * * * * *")
        network.run("load", "--rate", "150", "--seconds", "30", "--kind", "storage", "--timeout", "120")
        assert "the backup failed" not in "".join(log.read_text() for log in network.path.glob(".state/logs/*.log"))
    backups = sorted(disk.glob("*-all-*.backup"))
    assert len(backups) >= 2
    for file in backups:
        done("restore", file, tmp_path / file.stem, "--identity", key[0])
        with brought_up(tmp_path / file.stem, "--verify") as restored:
            assert clients_of(restored)[1].stored(contract["contractAddress"], contract) == 7
            restored.assert_invariants()


@pytest.mark.slow
def test_restart_during_a_slow_backup_leaves_it_whole(tmp_path, key):
    with brought_up(tmp_path / "bank", "-n", "1", "--private") as network:
        [client], parties = clients_of(network), keys_of(network)

        def store_payloads(count):
            for _ in range(count):
                last = client.send(
                    data=STORAGE.deploy_data(7) + os.urandom(30_000).hex(), gas=hex(3_000_000), privateFor=parties
                )
            return client.receipt(last)

        contract = store_payloads(150)
        assert (network.node(1) / "tm/payloads.sqlite").stat().st_size > 1 << 20, "a small store is copied at once"
        (network.node(1) / "ballast").write_bytes(os.urandom(100 << 20))  # it is sent before the store
        command = [*COMMAND, "backup", network.path, "--output", "-", "--recipient", key[1]]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as backup, (tmp_path / "backup").open("wb") as file:
            file.write(backup.stdout.read(1 << 20))
            store_payloads(50)
            network.on_node("node restart", "node1")
            shutil.copyfileobj(backup.stdout, file)
        assert backup.returncode == 0
    done("backup", "verify", tmp_path / "backup", "--identity", key[0])
    done("restore", tmp_path / "backup", tmp_path / "back", "--identity", key[0])
    with brought_up(tmp_path / "back", "--verify") as restored:
        assert clients_of(restored)[0].stored(contract["contractAddress"], contract) == 7

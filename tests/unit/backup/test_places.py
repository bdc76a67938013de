"""Backups in a real S3 server, in directories and in pipes, and restores into a volume."""

from __future__ import annotations

import http.client
import http.server
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyrage
import pytest

from quorumkit.backup import objects
from quorumkit.backup.choice import Owner, newest_first
from quorumkit.backup.contents import genesis_digest
from quorumkit.backup.file import About, DecryptionKeys, key_for_recipients, write_encrypted
from quorumkit.backup.job import make_scheduled_backup
from quorumkit.backup.objects import Bucket, StoreError
from quorumkit.backup.places import Series, backups_in, delete_old, delete_unfinished
from quorumkit.backup.restore import check_backup
from quorumkit.cli.main import run
from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.commands import COMMAND
from support.object_store import READER, needs_weed, running_store
from support.samples import bft_addresses
from support.waiting import poll

pytestmark = pytest.mark.costly

IDENTITY = pyrage.x25519.Identity.generate()
RECIPIENT = str(IDENTITY.to_public())
TABLE = "data/geth/chaindata/000001.sst"
OURS = Series("ledger", "node1", "0123abcd")
NIGHTS = [datetime(2026, 1, 1, 2, tzinfo=UTC) + timedelta(days=days) for days in range(4)]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    if needs_weed.args[0]:
        pytest.skip(needs_weed.kwargs["reason"])
    with running_store(tmp_path_factory.mktemp("store")) as running:
        yield running


@pytest.fixture
def bucket(store, tmp_path, monkeypatch):
    """An empty folder in the store. Pieces are small, so that each backup has several."""
    for name, value in store.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(objects, "PIECE", 100_000)
    return Bucket(f"{store.address}/{tmp_path.name}")


@pytest.fixture(params=["bucket", "directory"])
def folder(request, tmp_path):
    if request.param == "bucket":
        return request.getfixturevalue("bucket")
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk"


@pytest.fixture
def identity(tmp_path):
    (tmp_path / "identity").write_text(str(IDENTITY))
    return tmp_path / "identity"


def network_in(tmp_path, to="/backups", validators=1):
    directory = NetworkDirectory(tmp_path / "bank")
    backup = {"to": str(to), "recipients": [RECIPIENT]}
    spec = parse_spec({"name": "bank", "nodes": {"validators": validators}, "backup": backup})
    generate(directory, spec, bft_addresses(spec), silent)
    table = directory.node("node1") / TABLE
    table.parent.mkdir(parents=True)
    table.write_bytes(os.urandom(500_000))
    return directory


def node_in(tmp_path, to):
    """Returns a node's directory that stands alone, like a pod's volume."""
    network = network_in(tmp_path, to)
    shutil.copy(network.genesis, network.node("node1"))
    return network.node("node1").rename(tmp_path / "node")


def newest(folder, nodes=()):
    return next(newest_first(folder, Owner(nodes=tuple(nodes)), DecryptionKeys(list), print))


def write(path, size=300_000):
    with write_encrypted(path, key_for_recipients([RECIPIENT]), About("ledger", ""), lambda: size) as stream:
        stream.write(os.urandom(size))


def test_commands_write_list_verify_and_restore(folder, tmp_path, identity, capsys):
    bank = network_in(tmp_path)
    assert run(["backup", str(bank.path), "--output", str(folder), "--recipient", RECIPIENT, "--json"]) == 0
    made = json.loads(capsys.readouterr().out)
    assert run(["backup", "list", str(folder), "--json"]) == 0
    [listed] = json.loads(capsys.readouterr().out)["backups"]
    assert (listed["file"], listed["bytes"]) == (made["file"], made["bytes"])
    assert run(["backup", "verify", made["file"], "--identity", str(identity)]) == 0
    assert run(["restore", str(folder), str(tmp_path / "back"), "--identity", str(identity)]) == 0
    assert (tmp_path / "back/nodes/node1" / TABLE).read_bytes() == (bank.node("node1") / TABLE).read_bytes()


def test_backup_goes_through_pipes_and_a_cut_one_restores_nothing(tmp_path, identity):
    bank = network_in(tmp_path)
    command = [*COMMAND, "backup", bank.path, "--output", "-", "--recipient", RECIPIENT]
    content = subprocess.run(command, capture_output=True, check=True).stdout
    assert not bank.last_backup.exists(), "nobody knows whether it has arrived"
    restore = [*COMMAND, "restore", "-", tmp_path / "back", "--identity", identity]
    cut = subprocess.run(restore, input=content[:-1], capture_output=True, check=False)
    assert b"damaged" in cut.stderr
    assert not (tmp_path / "back").exists()
    subprocess.run(restore, input=content, capture_output=True, check=True)
    assert (tmp_path / "back/nodes/node1" / TABLE).read_bytes() == (bank.node("node1") / TABLE).read_bytes()
    (tmp_path / "saved").write_bytes(content)
    assert check_backup(tmp_path / "saved", DecryptionKeys(list, [identity]), silent).backed_up.network == "bank"


def test_backup_does_not_go_into_the_directory_that_it_saves(tmp_path, capsys):
    bank = network_in(tmp_path)
    assert run(["backup", str(bank.path), "--output", str(bank.node("node1")), "--recipient", RECIPIENT]) == 2
    assert "is in the directory that the backup saves" in capsys.readouterr().err


def test_tmp_of_a_container_takes_only_a_small_backup_that_does_not_count(tmp_path, monkeypatch, capsys):
    (tmp := tmp_path / "tmp").mkdir()
    bank = network_in(tmp_path, tmp)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp))
    monkeypatch.setattr("quorumkit.backup.backup.read_path_variable", lambda name: Path("/node"))
    command = ["backup", str(bank.path), "--recipient", RECIPIENT, "--output"]
    assert run([*command, str(tmp / "small")]) == 0
    assert not bank.last_backup.exists()
    with pytest.raises(UsageError, match="lost with this container"):
        make_scheduled_backup(bank.node("node1"))
    os.truncate(bank.node("node1") / TABLE, 80_000_000)
    assert run([*command, str(tmp / "large")]) == 2
    assert "too little room" in capsys.readouterr().err


def test_only_the_oldest_of_the_own_backups_are_deleted(folder):
    others = [Series("ledger"), Series("ledger", "node2", "0123abcd"), Series("ledger", "node1", "ffffffff")]
    foreign = {series.name_at(NIGHTS[0]) for series in others}
    ours = [OURS.name_at(night) for night in NIGHTS]
    for name in (*foreign, *ours):
        write(folder / name)
    delete_old(folder, OURS, 3, arrived=ours[3])
    assert {each.name for each in backups_in(folder)} == {*foreign, *ours[1:]}
    delete_old(folder, OURS, 1, arrived=ours[1])  # the clock was set back
    assert {each.name for each in backups_in(folder)} == {*foreign, ours[1]}
    assert not isinstance(folder, Bucket) or not folder.parts(ours[0])


def test_newest_backup_is_never_guessed_among_several_nodes(folder):
    with pytest.raises(UsageError, match="has no backup"):
        newest(folder)
    other = Series("ledger", "node2", "0123abcd")
    for name in (OURS.name_at(NIGHTS[0]), OURS.name_at(NIGHTS[1]), other.name_at(NIGHTS[2])):
        write(folder / name, 10)
    assert newest(folder, ["node1"]).name == OURS.name_at(NIGHTS[1])
    with pytest.raises(UsageError, match="several nodes"):
        newest(folder)


def test_interrupted_upload_leaves_nothing(bucket, store, tmp_path):
    def interrupted():
        with (bucket / OURS.name_at(NIGHTS[0])).create() as file:
            for _ in range(9):
                file.write(bytes(objects.PIECE))
            assert store.objects(tmp_path.name)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert store.objects(tmp_path.name) == []


def test_killed_upload_is_no_backup_and_the_next_one_deletes_it(bucket, store, tmp_path):
    program = """if True:
        import sys
        from quorumkit.backup import objects
        with (objects.Bucket(sys.argv[1]) / sys.argv[2]).create() as file:
            file.write(bytes(objects.PIECE))
            file.write(bytes(objects.PIECE))
            sys.stdin.read()"""
    command = [sys.executable, "-c", program, str(bucket), OURS.name_at(NIGHTS[0])]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as upload:
        poll(lambda: store.objects(tmp_path.name), "a part", timeout=60, pause=0.05)
        upload.kill()
    assert backups_in(bucket) == []
    delete_unfinished(bucket, Series("ledger", "node2", "0123abcd"))
    delete_unfinished(bucket, OURS, before=NIGHTS[0])
    assert store.objects(tmp_path.name), "another upload may still be running"
    delete_unfinished(bucket, OURS)
    assert store.objects(tmp_path.name) == []


def test_store_that_refuses_is_named_with_its_reason(bucket, store, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", READER)
    with pytest.raises(StoreError, match=f"{bucket}: cannot write: .*AccessDenied") as caught:
        write(Bucket(str(bucket)) / "a.backup", 2_000_000)
    assert store.secret not in caught.value.message
    monkeypatch.delenv("AWS_ALLOW_HTTP")
    with pytest.raises(StoreError, match="has no TLS"):
        backups_in(Bucket(str(bucket)))


def test_store_that_is_away_is_named_with_its_reason(bucket, monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(StoreError, match="Connection refused"):
            backups_in(Bucket(str(bucket)))


@pytest.fixture
def rules(bucket, store, monkeypatch):
    """A list of functions that give a request's status of refusal, for rules of other stores in front of ours."""
    found = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if status := next(filter(None, (rule(self) for rule in found)), None):
                self.send_error(status)
                return
            connection = http.client.HTTPConnection(store.endpoint.removeprefix("http://"))
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())
            connection.close()

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        yield found
        server.shutdown()


def test_locked_bucket_gets_backups_after_an_interrupted_upload(bucket, rules, tmp_path):
    rules.append(lambda request: request.command in ("DELETE", "POST") and 403)
    rules.append(lambda request: request.command == "PUT" and "x-amz-checksum-sha256" not in request.headers and 400)
    bank = network_in(tmp_path, bucket)
    for series in (Series("bank", "node1", genesis_digest(bank)[:8]), Series("bank")):
        bucket.put(f"{series.name_at(NIGHTS[0])}.parts/000001", b"piece")
    assert "cannot delete" in make_scheduled_backup(bank.node("node1")).not_deleted
    assert run(["backup", str(bank.path), "--output", str(bucket), "--recipient", RECIPIENT]) == 0
    assert len(backups_in(bucket)) == 2


def test_store_that_refuses_checksums_gets_backups(bucket, rules):
    rules.append(lambda request: "x-amz-checksum-sha256" in request.headers and 400)
    write(Bucket(str(bucket)) / OURS.name_at(NIGHTS[0]))
    assert len(backups_in(bucket)) == 1


def test_private_authority_is_asked_for_and_used(bucket, store, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", store.tls_endpoint)
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    with pytest.raises(StoreError, match=r"certificate is not accepted \(UnknownIssuer\); AWS_CA_BUNDLE"):
        backups_in(Bucket(str(bucket)))
    monkeypatch.setenv("AWS_CA_BUNDLE", str(store.authority))
    assert backups_in(Bucket(str(bucket))) == []


def test_variables_are_trimmed_or_refused(bucket, store, monkeypatch):
    for name, value in store.environment.items():
        monkeypatch.setenv(name, f"{value}\r\n")
    assert backups_in(Bucket(str(bucket))) == []
    for name, value in {
        "AWS_ENDPOINT_URL": store.endpoint[7:],
        "AWS_ACCESS_KEY_ID": "a\nb",
        "AWS_CA_BUNDLE": "none",
    }.items():
        with monkeypatch.context() as wrong:
            wrong.setenv(name, value)
            with pytest.raises(UsageError, match=name):
                Bucket(str(bucket))


def test_lost_part_is_noticed(bucket, store, tmp_path, identity):
    make_scheduled_backup(node_in(tmp_path, bucket))
    store.client.delete(f"{tmp_path.name}/{store.objects(tmp_path.name)[2]}")
    with pytest.raises(CorruptFileError, match="cut off"):
        check_backup(newest(bucket), DecryptionKeys(list, [identity]), silent)


def test_empty_volume_is_restored_and_one_with_data_is_not(folder, tmp_path, identity, capsys):
    node, volume = node_in(tmp_path, folder), tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    restore = ["restore", str(folder), str(volume), "--identity", str(identity), "--if-empty"]
    assert run(restore) == 2
    assert "has no backup" in capsys.readouterr().err
    make_scheduled_backup(node)
    assert run(restore) == 0
    assert (volume / TABLE).read_bytes() == (node / TABLE).read_bytes()
    assert [path.name for path in volume.glob(".*")] == []

    # A restore was killed while it moved its files up.
    (volume / ".restored").mkdir()
    (volume / "data").rename(volume / ".restored/data")
    (volume / ".restored" / TABLE).write_text("newer")
    identity.unlink()
    assert run(restore) == 0
    assert (volume / TABLE).read_text() == "newer"


def test_backup_from_a_container_restores_its_node_to_the_network(tmp_path, identity):
    """With Compose each node saves only its own directory."""
    (disk := tmp_path / "disk").mkdir()
    bank = network_in(tmp_path, disk, validators=4)
    shutil.copy(bank.genesis, bank.node("node1"))
    make_scheduled_backup(node := bank.node("node1").rename(tmp_path / "node"))
    assert run(["restore", str(disk), str(bank.path), "--node", "1", "--identity", str(identity)]) == 0
    assert (bank.node("node1") / "password").read_bytes() == (node / "password").read_bytes()

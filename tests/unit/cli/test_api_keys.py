"""`quorumkit api-key` without real nodes, and the spec's settings for keys and TLS."""

from __future__ import annotations

import hashlib
import json
import re
import stat

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import SpecError
from quorumkit.model.api_keys import change_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import parse_spec
from support.fake_platform import FakePlatform

JWT = {"issuer": "https://id.example", "jwks_url": "https://id.example/keys"}


@pytest.fixture
def network(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert run(["init", "-n", "2", "--api-keys", "--private"]) == 0
    capsys.readouterr()
    return tmp_path / "mynet"


def run_json(capsys, *arguments):
    assert run(["api-key", *arguments, "--json"]) == 0
    return json.loads(capsys.readouterr().out)


def test_key_with_only_the_right_private_says_what_it_is_for(network, capsys):
    assert run(["api-key", "add", "balancer", "--node", "1", "--rights", "private"]) == 0
    assert "allows only a load balancer's check of a group" in capsys.readouterr().out


def test_node_stores_only_the_hash(network, capsys):
    added = run_json(capsys, "add", "App", "--node", "2", "--rights", "Private, READ", "--rate", "5")
    path = network / "nodes/node2/api-keys.json"
    assert added["key"] not in path.read_text()
    assert hashlib.sha256(added["key"].encode()).hexdigest() in path.read_text()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    (listed,) = run_json(capsys, "list")["keys"]
    assert (listed["name"], listed["node"], listed["rights"], listed["rate"]) == (
        "app",
        "node2",
        ["read", "private"],
        5,
    )


def test_key_of_one_node_can_be_added_to_another(network, capsys, tmp_path):
    assert run(["api-key", "add", "app", "--node", "1"]) == 0
    (file := tmp_path / "key").write_text(printed := capsys.readouterr().out)
    assert run(["api-key", "add", "app", "--node", "2", "--key-file", str(file)]) == 0
    assert "qk_" not in capsys.readouterr().out
    (key,) = set(re.findall(r"qk_\w+", printed))
    assert hashlib.sha256(key.encode()).hexdigest() in (network / "nodes/node2/api-keys.json").read_text()
    for text, reason in (
        (key, "under the name app"),
        ("password", "exactly one"),
        (f"{key} qk_{'0' * 64}", "exactly one"),
    ):
        file.write_text(text)
        assert run(["api-key", "add", "other", "--node", "2", "--key-file", str(file)]) == 2
        assert reason in capsys.readouterr().err


def test_removing_twice_does_no_harm(network, capsys):
    run_json(capsys, "add", "app", "--node", "1", "--node", "2")
    assert run_json(capsys, "remove", "app")["removed_from"] == ["node1", "node2"]
    assert run_json(capsys, "remove", "app")["removed_from"] == []


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["app", "--node", "1"], "has a key named app"),
        (["other"], "belongs to a node"),
        (["other", "--node", "9"], "no node"),
        (["other", "--node", "1", "--rights", "write"], "not a right"),
        (["other", "--node", "1", "--rights", ","], "allow no request"),
        (["a b", "--node", "1"], "not a name"),
        (["qk_1234", "--node", "1"], "this is a key"),
    ],
)
def test_bad_key_is_refused_without_a_change(network, capsys, arguments, reason):
    run_json(capsys, "add", "app", "--node", "1")
    before = run_json(capsys, "list")
    assert run(["api-key", "add", *arguments]) == 2
    assert reason in capsys.readouterr().err
    assert run_json(capsys, "list") == before


def test_damaged_file_is_not_overwritten(network, capsys):
    path = network / "nodes/node1/api-keys.json"
    path.write_text('{"format": 1, "keys": [{}]}')
    assert run(["api-key", "add", "app", "--node", "1"]) == 1
    assert "not a file of API keys" in capsys.readouterr().err
    assert path.read_text() == '{"format": 1, "keys": [{}]}'


def test_key_is_refused_where_none_is_required(tmp_path, capsys):
    assert run(["init", "-n", "1", str(tmp_path / "open")]) == 0
    assert run(["api-key", "add", "app", "--dir", str(tmp_path / "open")]) == 2
    assert "api_keys: true" in capsys.readouterr().err
    assert "access" not in json.loads((tmp_path / "open/nodes/node1/node.json").read_text())


def test_each_node_requires_its_own_audience(tmp_path):
    spec = {"name": "bank", "nodes": {"validators": 2}, "rpc": {"api_keys": True, "jwt": JWT}}
    (tmp_path / "quorumkit.yaml").write_text(json.dumps(spec))
    assert run(["init", str(tmp_path)]) == 0
    assert read_record(tmp_path / "nodes/node2").access.jwt.audience == "bank/node2"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"rpc": {"jwt": JWT}}, "needs `api_keys: true`"),
        ({"rpc": {"api_keys": True, "jwt": JWT | {"jwks_url": "http://id.example"}}}, "not an https"),
        ({"rpc": {"api_keys": True}, "engine": {"kind": "goquorum"}}, "not with goquorum"),
        ({"rpc": {"tls": True}, "gateway": True}, "no certificate"),
    ],
)
def test_unsupported_settings_are_refused(fields, reason):
    with pytest.raises(SpecError, match=reason):
        parse_spec({"name": "bank", **fields}, source="test")


def test_output_shows_the_key_only_when_it_is_added(network, capsys):
    def printed(*arguments):
        assert run(["api-key", *arguments]) == 0
        return capsys.readouterr().out

    assert printed("list") == "no API keys\n"
    added = printed("add", "app", "--node", "1", "--rate", "5")
    key = re.search(r"key  (qk_\w+)", added)[1]
    assert f"?key={key}" in added
    listed = printed("list")
    assert listed.splitlines()[1].split()[:4] == ["app", "node1", "read", "5"]
    assert key not in listed
    assert "key app removed from node1" in printed("remove", "app")


def test_private_right_needs_private_transactions(tmp_path, capsys):
    assert run(["init", "-n", "1", "--api-keys", str(tmp_path)]) == 0
    assert run(["api-key", "add", "app", "--rights", "read,private", "--dir", str(tmp_path)]) == 2
    assert "no private transactions" in capsys.readouterr().err


@pytest.fixture
def containers(network, monkeypatch):
    """The network with its keys on volumes, where only running nodes can be reached."""
    directory = NetworkDirectory(network)
    platform = FakePlatform(directory.load(), running=True)
    platform.spec = platform.spec.model_copy(update={"runtime": "compose", "identities": "exchanged"})
    platform.answers["node_api_keys"] = lambda name, _, add, remove: change_keys(directory.node(name), add, remove)
    monkeypatch.setattr("quorumkit.operations.network.load_network", lambda _: platform.open())
    return platform


def test_stopped_container_is_named_and_gets_no_key(containers, capsys):
    run_json(capsys, "add", "app", "--node", "1", "--node", "2")
    containers.put({"node2": "stopped"})
    assert run(["api-key", "add", "other", "--node", "1", "--node", "2"]) == 1
    assert "node2 does not run" in capsys.readouterr().err
    assert run(["api-key", "list"]) == 0
    out, err = capsys.readouterr()
    assert ("other" in out, "cannot be read now: node2" in err) == (False, True)


def test_removal_fails_while_a_stopped_container_may_have_the_key(containers, capsys):
    run_json(capsys, "add", "app", "--node", "1", "--node", "2")
    containers.put({"node2": "stopped"})
    assert run(["api-key", "remove", "app"]) == 1
    assert "removed from node1; but these nodes do not run, and may have the key: node2" in capsys.readouterr().err
    containers.put({"node2": "running"})
    assert run_json(capsys, "remove", "app")["removed_from"] == ["node2"]


def test_key_is_added_only_to_the_node_in_the_directory(network, capsys):
    node = network / "nodes/node2"
    assert run(["api-key", "add", "app", "--through", str(node), "--node", "node1"]) == 2
    assert "node1 cannot be reached from here: this command controls only node2" in capsys.readouterr().err
    added = run_json(capsys, "add", "app", "--through", str(node), "--node", "node2")
    assert added["url"] == f"{read_record(node).endpoints.rpc_url}?key={added['key']}"
    assert [key["node"] for key in run_json(capsys, "list")["keys"]] == ["node2"]

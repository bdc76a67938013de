"""A validator key in a device: the spec, the node's files, and changes of the key."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.bft.keys import KEYS, PROOFS, VALIDATOR, VALIDATOR_KEY
from quorumkit.errors import CorruptFileError, KeyServiceError, NodeError, SpecError
from quorumkit.membership.start_check import check_start
from quorumkit.model import device_key
from quorumkit.model.device_key import DeviceKey, device_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import is_sealed, key_files
from quorumkit.model.node_keys import key_message
from quorumkit.model.node_record import RECORD_NAME, read_record
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.seal import KeysSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.node.key_service import _key_outside_device
from quorumkit.node.rotation import forget, prepare, switch_files
from quorumkit.node.sealing import describe_keys, seal_node, unseal_node
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.membership.members import _check_new_device_key
from quorumkit.platforms.compose.render import passed_variables
from quorumkit.util.reporting import silent
from support.key_services import program_service, signing_program
from support.problems import assert_ends
from support.samples import bft_addresses


def spec_with(**keys):
    return parse_spec({"name": "bank", "nodes": {"validators": 1}, **({"keys": keys} if keys else {})})


def created(tmp_path, **keys):
    generate(NetworkDirectory(tmp_path / "bank"), spec := spec_with(**keys), bft_addresses(spec), silent)
    return tmp_path / "bank/nodes/node1"


def rotate(node, key="validator", place=None):
    rotation = switch_files(node, prepare(node, key, stolen=False, place=place))
    forget(node)
    check_start(node, chain=False)
    return rotation


@pytest.fixture
def device(tmp_path):
    return signing_program(tmp_path / "device")


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"keys": {}}, "needs seal or validator"),
        ({"keys": {"validator": "vault://host/transit/key"}}, "put {node} into"),
        ({"keys": {"validator": "kms://{node}"}}, "a key service is"),
        ({"keys": {"validator": "command:a {node}"}, "consensus": {"kind": "clique"}}, "only with bft"),
    ],
)
def test_spec_is_refused(fields, problem):
    with pytest.raises(SpecError, match=problem):
        parse_spec({"name": "bank", **fields})


def test_containers_get_the_credentials_of_the_device():
    assert {"VAULT_TOKEN", "AWS_ACCESS_KEY_ID"} <= {*passed_variables(spec_with(validator="command:kms"))}


def test_record_of_a_sealed_node_has_no_field_that_earlier_releases_refuse(tmp_path):
    assert '"validator": null' not in (created(tmp_path, seal="command:sh -c cat") / RECORD_NAME).read_text()


def test_key_of_another_kind_creates_no_node(tmp_path):
    with pytest.raises(KeyServiceError, match="did not print an ed25519 key"):
        created(tmp_path, validator=signing_program(tmp_path / "device", "ed448"))
    assert not [*tmp_path.glob("bank/nodes/*")]


def test_signature_of_another_key_is_refused(tmp_path, device):
    key = DeviceKey.at(device)
    signing_program(tmp_path / "device")
    with pytest.raises(KeyServiceError, match="does not fit"):
        key.sign(b"vote")


def test_key_knows_how_long_its_device_needs(tmp_path, device):
    (tmp_path / "device.delay").write_text("0.2")
    assert DeviceKey(device, b"").usual_seconds() == 0
    assert DeviceKey.at(device).usual_seconds() >= 0.2


def test_program_that_hangs_once_does_not_block_the_next_signature(tmp_path, device):
    key = DeviceKey.at(device)
    (tmp_path / "device.delay").write_text("15")
    with pytest.raises(KeyServiceError):
        key.sign(b"vote", 0.5)
    (tmp_path / "device.delay").unlink()
    assert key.has_signed(b"vote", key.sign(b"vote", 10))


def test_device_that_hangs_gets_one_request(monkeypatch):
    requests, release = [], threading.Event()
    service = SimpleNamespace(sign=lambda *arguments: requests.append(1) or release.wait())
    monkeypatch.setattr(device_key, "key_service", lambda address: service)
    monkeypatch.setattr(device_key, "_overdue", {})
    for _ in range(3):
        with pytest.raises(KeyServiceError, match="has not answered"):
            DeviceKey("hangs", bytes(32)).sign(b"vote", 0.01)
    release.set()
    device_key._overdue["hangs"].join()
    assert requests == [1]


def test_seal_leaves_the_address_readable(tmp_path, device):
    node = created(tmp_path, validator=device, seal=(service := program_service(tmp_path / "service")))
    seal_node(node, KeysSpec(seal=service))
    assert [kind.name for kind, path in key_files(node) if not is_sealed(path)] == ["validator"]
    assert [key["device"] for key in describe_keys(node)["keys"] if key["device"]] == [device]
    unseal_node(node)
    check_start(node, chain=False)


@pytest.mark.parametrize("damage", [("command:", "comand:"), ("quorumkit-device", "q"), ('"pub_key"', "")])
def test_damaged_file_prevents_a_start(tmp_path, device, damage):
    path = (node := created(tmp_path, validator=device)) / VALIDATOR_KEY
    path.write_text(path.read_text().replace(*damage))
    with pytest.raises(CorruptFileError):
        check_start(node, chain=False)


def test_rotation_stores_the_proof_for_a_start_without_the_device(tmp_path, device):
    rotate(node := created(tmp_path), place=device)
    (tmp_path / "device.away").touch()
    with pytest.raises(KeyServiceError):
        prepare(node, "node", stolen=False)
    assert not [*node.glob("**/*.next*")]
    (tmp_path / "device.away").unlink()
    new = rotate(node, "node").new
    (tmp_path / "device.away").touch()
    message = key_message(new.enode_key)
    assert KEYS.is_proven(new.further_keys[VALIDATOR], message, (proofs := KEYS.prove(node, message))[VALIDATOR])
    (node / PROOFS).write_bytes(b"\xff damaged")
    (tmp_path / "device.away").unlink()
    assert KEYS.prove(node, message) == proofs


@pytest.mark.parametrize("key", ["validator", "account"])
def test_key_leaves_its_device_only_on_request(tmp_path, device, key):
    node = created(tmp_path, validator=device)
    with pytest.raises(NodeError, match="is not new"):
        prepare(node, key, stolen=False)
    prepare(node, key, stolen=False, place=(second := signing_program(tmp_path / "second")))
    with pytest.raises(NodeError, match=f"a key in {second} is not finished"):
        prepare(node, key, stolen=False, place="file")
    assert rotate(node, key).device == second
    with pytest.raises(NodeError, match="is not new"):
        prepare(node, key, stolen=False, place=device)
    assert rotate(node, key, "file").device is None
    assert device_keys(node) == []
    record = read_record(node)
    running = SimpleNamespace(directory=node, record=record, wanted_seal=record.keys, status=NodeStatus("node1"))
    during = [_key_outside_device(running)]
    rotate(node, key, signing_program(tmp_path / "third"))
    assert_ends("key_not_in_device", during, filter(None, [_key_outside_device(running)]))


def test_successor_of_a_lost_node_needs_a_new_key(tmp_path, device):
    lost = read_record(created(tmp_path, validator=device)).identity
    with pytest.raises(NodeError, match="still has the lost node's key"):
        _check_new_device_key(spec_with(validator=device), "node1", [lost])
    _check_new_device_key(spec_with(validator=signing_program(tmp_path / "device")), "node1", [lost])


@pytest.mark.parametrize("options", [("tm", "--with", "file"), ("validator", "--with", "kms://key")])
def test_wrong_place_is_refused(tmp_path, options, capsys):
    assert run(["init", str(tmp_path / "bank"), "-n", "1"]) == 0
    assert run(["keys", "rotate", "-d", str(tmp_path / "bank"), "--key", *options]) == 2
    assert "--with: " in capsys.readouterr().err

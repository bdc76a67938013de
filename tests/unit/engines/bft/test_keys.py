"""A node's two CometBFT keys: generated once, read from their files, never overwritten."""

from __future__ import annotations

import base64
import hashlib
import json
import stat
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.cometbft_config import flush_pause, gossip_pause, listening_pause
from quorumkit.engines.bft.keys import KEYS, NODE_KEY, SIGNED, VALIDATOR_KEY, node_id
from quorumkit.engines.node_files import record_of
from quorumkit.errors import CorruptFileError
from quorumkit.membership.local_node import own_identity
from quorumkit.model.network import plan
from quorumkit.model.node_keys import (
    NODEKEY,
    PublicIdentity,
    check_identity,
    generate_secrets,
    load_identity,
    write_secrets,
)
from quorumkit.model.node_record import read_record
from quorumkit.util.files import to_json
from support.samples import endpoints_number, identity_number, spec_of


@pytest.fixture
def identity(tmp_path: Path) -> PublicIdentity:
    secrets = generate_secrets(further=KEYS)
    write_secrets(tmp_path, secrets)
    return secrets.identity


def content_of(path: Path) -> Any:
    return json.loads(path.read_bytes())


def test_key_files_have_cometbfts_format_and_are_private(tmp_path: Path, identity: PublicIdentity) -> None:
    validator = content_of(tmp_path / VALIDATOR_KEY)
    public = base64.b64decode(validator["pub_key"]["value"])
    assert public.hex() == identity.further_keys["validator"]
    assert validator["address"] == hashlib.sha256(public).hexdigest()[:40].upper()
    assert base64.b64decode(validator["priv_key"]["value"])[32:] == public
    assert content_of(tmp_path / SIGNED) == {"height": "0", "round": 0, "step": 0}
    peer = base64.b64decode(content_of(tmp_path / NODE_KEY)["priv_key"]["value"])[32:]
    assert node_id(identity.further_keys["bft"]) == hashlib.sha256(peer).hexdigest()[:40]
    for path in (NODE_KEY, VALIDATOR_KEY, SIGNED):
        assert stat.S_IMODE((tmp_path / path).stat().st_mode) == 0o600
        assert stat.S_IMODE((tmp_path / path).parent.stat().st_mode) == 0o700


def test_keys_are_read_back_and_differ(tmp_path: Path, identity: PublicIdentity) -> None:
    assert load_identity(tmp_path, KEYS) == identity
    check_identity(tmp_path, identity, KEYS)
    assert len({*identity.further_keys.values(), *generate_secrets(further=KEYS).identity.further_keys.values()}) == 4


def test_another_nodes_key_is_reported(tmp_path: Path, identity: PublicIdentity) -> None:
    (tmp_path / VALIDATOR_KEY).write_bytes(KEYS.make().files[VALIDATOR_KEY])
    with pytest.raises(CorruptFileError, match="its key `validator`"):
        check_identity(tmp_path, identity, KEYS)


@pytest.mark.parametrize("path", [NODE_KEY, VALIDATOR_KEY])
@pytest.mark.parametrize(
    "value",
    [None, [], {"priv_key": 1}, *({"priv_key": {"value": text}} for text in ("", "x", "AAAA", "A" * 86 + "=="))],
)
def test_invalid_key_is_reported_with_its_path(
    tmp_path: Path, identity: PublicIdentity, path: Path, value: Any
) -> None:
    (tmp_path / path).write_text(json.dumps(value))
    for read in (lambda: load_identity(tmp_path, KEYS), lambda: check_identity(tmp_path, identity, KEYS)):
        with pytest.raises(CorruptFileError, match=path.name):
            read()


@pytest.mark.parametrize("path", [NODE_KEY, VALIDATOR_KEY])
def test_missing_key_file_is_reported_and_not_regenerated(tmp_path: Path, identity: PublicIdentity, path: Path) -> None:
    (tmp_path / path).unlink()
    with pytest.raises(CorruptFileError, match=f"{path.name}: .*missing"):
        own_identity(tmp_path, locked=False, further=KEYS)
    assert not (tmp_path / path).exists()


@pytest.mark.parametrize("path", [NODE_KEY, VALIDATOR_KEY, SIGNED])
def test_nothing_is_overwritten(tmp_path: Path, path: Path) -> None:
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text("there")
    with pytest.raises(FileExistsError):
        write_secrets(tmp_path, generate_secrets(further=KEYS))
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [tmp_path / path]


def test_interrupted_key_generation_continues(tmp_path: Path, identity: PublicIdentity) -> None:
    (tmp_path / NODEKEY).unlink()
    again = own_identity(tmp_path, locked=False, further=KEYS)
    assert (again.account, again.further_keys) == (identity.account, identity.further_keys)
    assert load_identity(tmp_path, KEYS) == again


@pytest.mark.parametrize("leak", [repr, str])
def test_secrets_are_never_printed(leak: Callable[[object], str]) -> None:
    secrets = generate_secrets(further=KEYS)
    assert "priv_key" not in leak(secrets) + leak(KEYS.make())


def test_record_without_bft_keys_is_unchanged(tmp_path: Path) -> None:
    """Older versions refuse a record that has the field."""
    identities = [identity_number(1), replace(identity_number(2), further_keys={"bft": "02" * 32})]
    network = plan(spec_of(2), identities, [endpoints_number(n) for n in (1, 2)])
    plain, further = (record_of(network, node) for node in network.nodes)
    assert "further_keys" not in plain.model_dump()["node"]["identity"]
    assert "further_keys" not in further.model_dump()["peers"][0]
    for record in (plain, further):
        (tmp_path / "node.json").write_bytes(to_json(record.model_dump()))
        assert read_record(tmp_path) == record


@pytest.mark.parametrize(("peers", "pause"), [(0, 25), (4, 25), (6, 36), (15, 90), (99, 100)])
def test_gossip_interval_grows_with_the_number_of_peers(peers: int, pause: int) -> None:
    assert gossip_pause(peers) == pause


def test_only_larger_networks_collect_their_messages_for_longer():
    assert [flush_pause(peers) for peers in (0, 4, 12, 99)] == [10, 10, 30, 50]


@pytest.mark.parametrize(("validators", "period", "pause"), [(1, 1.0, 300), (1, 5.0, 1500), (2, 1.0, 0), (4, 1.0, 0)])
def test_sole_proposer_listens_between_blocks(validators: int, period: float, pause: int) -> None:
    assert listening_pause(validators, period) == pause

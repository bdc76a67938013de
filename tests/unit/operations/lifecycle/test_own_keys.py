"""A member brings its keystores and its locked TM key to a new node."""

from __future__ import annotations

import base64
import json

import pytest
from eth_keyfile import create_keyfile_json

from quorumkit.engines.bft.accounts.signer import AccountKey, Requests
from quorumkit.errors import UsageError
from quorumkit.model.node_keys import account_of, complete_secrets, load_account_keys
from quorumkit.model.tm_keys import encode_private_key, generate_key_pair
from quorumkit.operations.lifecycle.own_keys import OwnKeys, read_own_keys
from quorumkit.util.reporting import silent
from support.samples import spec_of

KEYS = [bytes([9]) * 32, bytes([3]) * 32]
PAIR = generate_key_pair()


@pytest.fixture
def old(tmp_path):
    """A keystore folder in which one key has the empty password, and a password file as Windows saves it."""
    (tmp_path / "keystore").mkdir()
    for number, (key, password) in enumerate(zip(KEYS, (b"", b"two words"), strict=True)):
        keystore = create_keyfile_json(key, password, kdf="scrypt", iterations=16)
        (tmp_path / f"keystore/key{number}").write_text(json.dumps(keystore))
    (tmp_path / "tm.key").write_bytes(encode_private_key(PAIR.private))
    (tmp_path / "passwords").write_bytes(b"\xef\xbb\xbfwrong\r\ntwo words\r\n\r\n")
    return tmp_path


def test_node_keeps_the_keys_and_signs_for_all_accounts(old):
    keys, node = read_own_keys([old / "keystore"], old / "tm.key", [old / "passwords"], silent), old / "node"

    keys.install(node)
    identity = complete_secrets(node, transaction_manager=True, further=None)
    keys.install(node)

    assert (identity.account.lower(), identity.tm_key) == (account_of(KEYS[0]), PAIR.public_base64)
    assert {path.stat().st_mode & 0o777 for path in node.rglob("*") if path.is_file()} == {0o600}
    own, *further = map(AccountKey, load_account_keys(node))
    requests = Requests(own, lambda: 1, print, further)

    def ask(method, *params):
        return json.loads(requests.answer(json.dumps({"id": 1, "method": method, "params": params}).encode()))["result"]

    assert ask("account_list") == [*map(account_of, KEYS)]
    assert len({ask("account_signData", "text/plain", account_of(key), "0x01") for key in KEYS}) == 2


@pytest.mark.parametrize("keys", [OwnKeys(KEYS), OwnKeys(tm_key=PAIR)])
def test_keys_of_an_existing_node_are_never_replaced(tmp_path, keys):
    before = complete_secrets(tmp_path, transaction_manager=True, further=None)

    with pytest.raises(UsageError, match="already has other keys"):
        keys.install(tmp_path)

    assert complete_secrets(tmp_path, transaction_manager=True, further=None) == before


@pytest.mark.parametrize(
    ("keystore", "tm_key", "reason"),
    [
        ("keystore", None, "no password opens"),
        ("passwords", None, "not a keystore"),
        (None, "passwords", "not a private"),
    ],
)
def test_unusable_file_is_refused(old, keystore, tm_key, reason):
    with pytest.raises(UsageError, match=reason):
        read_own_keys([old / keystore] if keystore else [], tm_key and old / tm_key, [], silent)


def test_keys_for_a_whole_network_are_refused():
    with pytest.raises(UsageError, match="only for a member's own node"):
        OwnKeys(KEYS).check_fit(spec_of(2))


def test_tm_key_can_come_from_tesseras_configuration(tmp_path):
    file, entry = tmp_path / "config.json", {"privateKey": base64.b64encode(PAIR.private).decode()}
    file.write_text(json.dumps({"keys": {"keyData": [entry | {"publicKey": PAIR.public_base64}]}}))
    assert read_own_keys([], file, [], silent).tm_key == PAIR
    file.write_text(json.dumps(entry | {"publicKey": entry["privateKey"]}))
    with pytest.raises(UsageError, match="is not that of its publicKey"):
        read_own_keys([], file, [], silent)

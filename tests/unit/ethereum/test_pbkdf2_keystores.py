"""Keystores with PBKDF2, as another library writes them."""

from __future__ import annotations

import pytest
from eth_account import Account

from quorumkit.ethereum.keystores import decrypt_key, opens

KEY = bytes(range(1, 33))


@pytest.fixture
def keystore():
    return Account.encrypt(KEY, "password", kdf="pbkdf2", iterations=1000)


def test_only_its_password_opens_the_keystore(keystore):
    assert decrypt_key(keystore, b"password") == KEY
    assert not opens(keystore, "another")


@pytest.mark.parametrize("changed", [{"c": 0}, {"c": 10**12}, {"prf": "hmac-sha1"}])
def test_unusual_parameters_are_refused(keystore, changed):
    keystore["crypto"]["kdfparams"] |= changed
    with pytest.raises(ValueError, match="unsupported KDF"):
        decrypt_key(keystore, b"password")

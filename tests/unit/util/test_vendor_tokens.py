"""Validator keys in tokens that differ from SoftHSM as their vendors describe; see `support/vendor_token.c`."""

from __future__ import annotations

import subprocess
import threading

import pytest

from quorumkit.errors import KeyServiceError
from quorumkit.model.device_key import DeviceKey
from quorumkit.util.key_services import tokens
from support.key_services import PIN, SOFTHSM, needs_softhsm, softhsm_token, softhsm_validator_key
from support.paths import ROOT

pytestmark = [needs_softhsm, pytest.mark.costly, pytest.mark.real_programs("gcc")]


@pytest.fixture
def library(tmp_path, monkeypatch):
    """Gives the environment a new token behind the wrapper, and yields a function that loads the wrapper."""
    import pkcs11

    path, source = str(tmp_path / "vendor.so"), ROOT / "tests/support/vendor_token.c"
    subprocess.run(["gcc", "-shared", "-fPIC", f'-DSOFTHSM="{SOFTHSM}"', "-o", path, source, "-ldl"], check=True)
    for name, value in (softhsm_token(tmp_path) | {"QUORUMKIT_PKCS11_MODULE": path}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(tokens, "_WRONG_PINS", set())
    monkeypatch.setattr(tokens, "unattended", threading.Event())
    yield lambda: pkcs11.lib(path)
    tokens._log_out()
    pkcs11.unload(path)


@pytest.mark.parametrize("vendor", ["yubihsm", "luna", "nshield"])
def test_key_signs(vendor, library, monkeypatch):
    address = softhsm_validator_key(private=vendor != "nshield")
    monkeypatch.setenv("VENDOR_TOKEN", vendor)
    key = DeviceKey.at(address)
    assert key.has_signed(b"vote", key.sign(b"vote"))


def test_token_without_a_login_needs_no_pin(library, monkeypatch):
    address = softhsm_validator_key(private=False)
    monkeypatch.setenv("VENDOR_TOKEN", "nshield")
    monkeypatch.delenv("QUORUMKIT_PKCS11_PIN")
    key = DeviceKey.at(address)
    assert key.has_signed(b"vote", key.sign(b"vote"))


@pytest.mark.parametrize(
    ("vendor", "may_sign", "message", "hint"),
    [
        ("", False, "it may not sign, as its attribute CKA_SIGN is false", "create a key that may sign"),
        ("policy", True, "it may not sign, or not for this user", "the device's own tool"),
        ("fips", True, "does not sign with ed25519", "outside FIPS mode"),
        ("kmsp11", True, "does not sign with ed25519", "command:PROGRAM"),
    ],
)
def test_key_that_cannot_sign_is_explained(vendor, may_sign, message, hint, library, monkeypatch):
    address = softhsm_validator_key(may_sign=may_sign)
    monkeypatch.setenv("VENDOR_TOKEN", vendor)
    with pytest.raises(KeyServiceError, match=message) as raised:
        DeviceKey.at(address)
    assert hint in raised.value.hint


def test_key_of_another_type_may_have_the_same_label(library):
    import pkcs11

    address = softhsm_validator_key()
    with library().get_token(token_label="nodes").open(rw=True, user_pin=PIN) as session:
        for label in ("validator", "other"):
            session.generate_keypair(pkcs11.KeyType.RSA, 1024, label=label, store=True)
    key = DeviceKey.at(address)
    assert key.has_signed(b"vote", key.sign(b"vote"))
    with pytest.raises(KeyServiceError, match="no ed25519 keys match"):
        DeviceKey.at("pkcs11:token=nodes;object=other")


@pytest.mark.parametrize(("vendor", "pin"), [("", "654321"), ("yubihsm", "1234")])
def test_wrong_pin_names_the_place_of_the_right_one(vendor, pin, library, monkeypatch, tmp_path):
    address = softhsm_validator_key()
    monkeypatch.setenv("VENDOR_TOKEN", vendor)
    monkeypatch.setenv("QUORUMKIT_PKCS11_PIN", pin)
    (tmp_path / "pin").write_text(pin)
    for query, place in (("", "QUORUMKIT_PKCS11_PIN"), (f"?pin-source={tmp_path}/pin", tmp_path / "pin")):
        with pytest.raises(KeyServiceError, match="refuses the PIN") as raised:
            DeviceKey.at(address + query)
        assert raised.value.hint.startswith(f"put the right PIN into {place},")


def test_missing_token_is_called_that(library, tmp_path):
    address = softhsm_validator_key()
    (tmp_path / "tokens").rename(tmp_path / "away")  # SoftHSM then fails to start, with CKR_GENERAL_ERROR
    for _ in ("without its folder", "with an empty folder"):
        with pytest.raises(KeyServiceError, match="the token nodes is not available") as raised:
            DeviceKey.at(address)
        assert "check that the device is attached" in raised.value.hint
        (tmp_path / "tokens").mkdir(exist_ok=True)

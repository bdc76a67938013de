"""Fixtures for tests of backups."""

from __future__ import annotations

import hashlib

import pyrage
import pytest


@pytest.fixture
def cheap_passphrases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replaces age's encryption with a passphrase, which takes a second for each use, and refuses on a busy machine."""

    def header(passphrase: str) -> bytes:
        return f"age-encryption.org/v1\n-> scrypt {hashlib.sha256(passphrase.encode()).hexdigest()} 18\n".encode()

    def decrypt(content: bytes, passphrase: str) -> bytes:
        if not content.startswith(header(passphrase)):
            raise pyrage.DecryptError("Decryption failed")
        return content.removeprefix(header(passphrase))

    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda content, passphrase: header(passphrase) + content)
    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)

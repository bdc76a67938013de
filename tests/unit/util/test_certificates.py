"""The system's CA certificates are read only for connections."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from quorumkit.util.certificates import read_certificates_late
from support.certificates import authority


def test_certificates_are_read_at_the_first_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("set_default_verify_paths", "wrap_socket", "wrap_bio"):
        monkeypatch.setattr(ssl.SSLContext, name, getattr(ssl.SSLContext, name))  # so that monkeypatch restores it
    monkeypatch.setenv("SSL_CERT_FILE", str(authority(tmp_path / "ca") / "ca.pem"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    read_certificates_late.__wrapped__()
    context = ssl.create_default_context()
    assert context.cert_store_stats()["x509"] == 0
    context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="bank")
    assert context.cert_store_stats()["x509"] == 1

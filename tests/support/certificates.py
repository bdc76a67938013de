"""Certificates for tests, made by openssl."""

from __future__ import annotations

import subprocess
from pathlib import Path

from support.required import require

_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")


def authority(folder: Path) -> Path:
    """Creates an authority in a new folder: `ca.key` and `ca.pem`."""
    folder.mkdir()
    usage = ("-addext", "keyUsage=critical,keyCertSign,cRLSign")  # Python 3.13 refuses an authority without it
    _openssl(
        folder,
        "req",
        "-x509",
        *_KEY,
        "-days",
        "2",
        *usage,
        "-subj",
        "/CN=authority",
        "-keyout",
        "ca.key",
        "-out",
        "ca.pem",
    )
    return folder


def certify(ca: Path, folder: Path, name: str, *, address: str | None = "127.0.0.1", days: int = 2) -> None:
    """Creates `NAME.key` and `NAME.pem` for an IP address, or with only a common name, signed by the authority."""
    _openssl(folder, "req", *_KEY, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
    (folder / "names").write_text(f"subjectAltName = IP:{address}\n" if address else "basicConstraints = CA:FALSE\n")
    signer = ("-CA", str(ca / "ca.pem"), "-CAkey", str(ca / "ca.key"), "-CAcreateserial", "-days", str(days))
    _openssl(folder, "x509", "-req", *signer, "-extfile", "names", "-in", f"{name}.csr", "-out", f"{name}.pem")


def _openssl(folder: Path, *arguments: str) -> None:
    require("openssl")
    subprocess.run(["openssl", *arguments], cwd=folder, check=True, capture_output=True)

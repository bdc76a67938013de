"""Reads PEM files as people save them, and a certificate's facts for messages. OpenSSL and Go verify certificates."""

from __future__ import annotations

import re
import ssl
import textwrap
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----([\sA-Za-z0-9+/=]*)-----END \1-----")
_FORMATS = {0x17: "%y%m%d%H%M%SZ", 0x18: "%Y%m%d%H%M%SZ"}
"""Date formats in certificates (RFC 5280, 4.1.2.5) by ASN.1 tag: UTCTime and GeneralizedTime."""
_ISSUER, _VALIDITY = 2, 3
"""Positions among a certificate's fields, after its version."""


def read_pem(path: Path, kind: str) -> list[str]:
    """Returns the blocks whose label ends with `kind`, whatever the file's encoding, line ends and indentation.

    Raises:
        OSError: the file cannot be read.
        ValueError: it has no such block, or a damaged one.
    """
    text = path.read_bytes().replace(b"\0", b"").decode("ascii", "ignore")
    if re.search("BEGIN ENCRYPTED|Proc-Type:", text):
        raise ValueError(f"{path}: the key has a password; remove it with `openssl pkey`")
    found = _BLOCK.findall(text)
    blocks = [
        f"-----BEGIN {label}-----\n{textwrap.fill(''.join(body.split()), 64)}\n-----END {label}-----\n"
        for label, body in found
        if label.endswith(kind)
    ]
    if not blocks or len(found) != max(text.count("--BEGIN"), text.count("--END")):
        raise ValueError(f"{path}: not a {kind.lower()} in PEM, or damaged")
    return blocks


def expiry_of(path: Path) -> float:
    """Returns the time at which the first certificate of a PEM file expires, in seconds since 1970. Raises the errors
    of `read_pem`."""
    from Crypto.Util.asn1 import DerObject

    try:
        end = _field(ssl.PEM_cert_to_DER_cert(read_pem(path, "CERTIFICATE")[0]), _VALIDITY)[1]
        moment = datetime.strptime(DerObject().decode(end).payload.decode("ascii"), _FORMATS[end[0]])
    except (LookupError, TypeError) as error:
        raise ValueError(f"{path}: not a certificate") from error
    return moment.replace(tzinfo=UTC).timestamp()


def issuer_of(certificate: bytes) -> str:
    """Returns the names of the issuer of a certificate in DER that OpenSSL has parsed."""
    from Crypto.Util.asn1 import DerObject

    values = (_sequence(DerObject().decode(part).payload)[1] for part in _field(certificate, _ISSUER))
    try:
        return ", ".join(DerObject().decode(value).payload.decode(errors="replace") for value in values)
    except (ValueError, LookupError, TypeError):  # such as a part with several values
        return "an unusual issuer"


def _field(certificate: bytes, position: int) -> Any:
    fields = _sequence(_sequence(certificate)[0])
    has_version = isinstance(fields[0], bytes)
    return _sequence(fields[position + has_version])


def _sequence(content: bytes) -> Any:
    from Crypto.Util.asn1 import DerSequence

    return DerSequence().decode(content)

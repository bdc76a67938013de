"""Limits and helpers that all kinds of key service share."""

from __future__ import annotations

import base64
from pathlib import Path
from urllib.parse import parse_qsl

from quorumkit.errors import KeyServiceError

TIMEOUT = 20.0
"""Seconds for one request to a service."""
ED25519_BYTES = 32


def parse_options(text: str, known: tuple[str, ...], *, separator: str = "&") -> dict[str, str]:
    found = dict(parse_qsl(text.replace("+", "%2B"), separator=separator, keep_blank_values=True))
    if unknown := [name for name in found if name not in known]:
        raise ValueError(f"{unknown[0]} is not allowed in this place of the address, only {', '.join(known)}")
    return found


def file_text(path: str | Path, what: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8-sig").strip()
    except (OSError, UnicodeDecodeError) as error:
        raise KeyServiceError(f"{what} cannot be read from {path}: {getattr(error, 'strerror', error)}") from None


def encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()

"""Public keys of age and SSH, as people paste them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

EXAMPLE = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
"""The key from age's documentation, which earlier guides showed. Stored files may have it, so it stays readable."""
NOT_YOURS = "that is the example from age's documentation, whose private key you do not have"

_BEFORE_KEY = re.compile(r"[\s,;](?=age1[a-z0-9]{50}|(?:ssh|ecdsa|sk)-[\w@.-]{1,60} AAAA)")


def usable_keys(texts: Sequence[str]) -> list[str]:
    """Returns the keys in several texts. Raises ValueError like `keys_in`, and for `EXAMPLE`."""
    keys = [key for text in texts for key in keys_in(text)]
    if EXAMPLE in keys:
        raise ValueError(NOT_YOURS)
    return keys


def keys_in(text: str) -> list[str]:
    """Returns the keys in the text of a recipients file, also if a shell or YAML has joined its lines.

    Raises:
        ValueError: see `recipient_of`.
    """
    lines = [" ".join(line.split()) for line in text.removeprefix("\ufeff").splitlines()]
    keys = [key.strip(" ,;") for line in lines if line and line[0] != "#" for key in _BEFORE_KEY.split(line)]
    for key in keys or [""]:
        recipient_of(key)
    return keys


def recipient_of(key: str) -> Any:
    """Returns pyrage's object for one key.

    Raises:
        ValueError: it is no usable public key. The error does not repeat the text, which may be a private key.
    """
    import pyrage

    if "AGE-SECRET-KEY-" in key or "PRIVATE KEY" in key:
        raise ValueError("that is a private key; `age-keygen -y KEY_FILE` prints the public one")
    try:
        return (pyrage.ssh if key.startswith("ssh-") else pyrage.x25519).Recipient.from_str(key)
    except pyrage.RecipientError:
        raise ValueError(
            "that is not a public key of a kind that works: age1… (not age1pq1… or a plugin's), ssh-ed25519 or ssh-rsa"
        ) from None

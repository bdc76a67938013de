"""Checks the variables of an object store, and derives the settings that its library does not read by itself."""

from __future__ import annotations

import os
import re
from typing import Any

from quorumkit.errors import UsageError
from quorumkit.util.credentials import store_authority

_PREFIXES = {"s3": "AWS_", "gs": "GOOGLE_", "az": "AZURE_"}
_ENDPOINTS = ("AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AZURE_ENDPOINT", "AZURE_STORAGE_ENDPOINT")
_URL = re.compile(r"(?i)https?://([a-z0-9._-]+|\[[0-9a-f:]+\])(:\d{1,5})?(/[a-z0-9._~%/-]*)?")
_WORDS = ("AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION", "AZURE_STORAGE_ACCOUNT_NAME")
_OF_THE_CLIENT = ("allow_http", "timeout", "connect_timeout", "proxy_url", "proxy_ca_certificate", "proxy_excludes")


def prefix_of(address: str) -> str:
    """Returns the beginning of the names of a store's variables."""
    return _PREFIXES[address[:2]]


def check_variables(address: str) -> None:
    """Trims the store's variables in this process, as a Secret that was made from a file ends with a line break.

    Raises:
        UsageError: a value would make the library crash. The message does not repeat it.
    """
    for name in [name for name in os.environ if name.startswith(prefix_of(address))]:
        os.environ[name] = value = os.environ[name].strip()
        if name in _ENDPOINTS and not _URL.fullmatch(value):
            raise UsageError(f"{name}: not an address that begins with https:// or http://")
        if name in _WORDS and not re.fullmatch(r"[!-~]*", value):
            raise UsageError(f"{name}: has a space, a line break or a character outside ASCII")
        if name == "GOOGLE_SERVICE_ACCOUNT_KEY" and not value.startswith("{"):
            raise UsageError(f"{name}: not the JSON text of a key; a path belongs in GOOGLE_SERVICE_ACCOUNT")


def client_options(address: str) -> Any:
    """Returns the options for a store with a private authority; otherwise None. They replace those of the environment.

    Raises:
        UsageError: see `store_authority`.
    """
    if not address.startswith("s3:") or not (authority := store_authority(os.environ)):
        return None
    options = {name: value for name in _OF_THE_CLIENT if (value := os.environ.get(f"AWS_{name.upper()}"))}
    return options | {"root_certificate": authority}

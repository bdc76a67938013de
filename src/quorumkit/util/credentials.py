"""Environment variables with the credentials of key services and clouds, which only the node program may have."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from quorumkit.errors import UsageError

Credentials = Mapping[str, str]
"""An environment, or the part of it that a service reads."""

_PREFIXES = ("VAULT_", "BAO_", "QUORUMKIT_PKCS11_", "QUORUMKIT_SEAL_", "AWS_", "AZURE_", "GOOGLE_", "CLOUDSDK_")

UNIT_MARK = "SYSTEMD_EXEC_PID"
"""systemd sets it to the pid of the process that it starts. Other processes only inherit it."""

WRONG_PIN = 78
"""The exit code of a unit's command if a token refuses the PIN. systemd calls it CONFIG."""

_SUPERSEDED = {"VAULT_TOKEN_FILE": "VAULT_TOKEN", "AWS_ACCESS_KEY_ID": "AWS_SESSION_TOKEN"}
"""For a variable, another one whose earlier value would hide it or spoil it."""

_OF_FILES = (
    *("VAULT_TOKEN_FILE", "VAULT_CACERT", "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"),
    *("AWS_CA_BUNDLE", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    *("GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "AZURE_FEDERATED_TOKEN_FILE"),
    *("SOFTHSM2_CONF", "YUBIHSM_PKCS11_CONF", "KMS_PKCS11_CONFIG", "ChrystokiConfigurationPath"),
)
"""Variables whose value is a path."""

_OF_AWS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_ENDPOINT_URL")

OF_KEY_SERVICES = ("VAULT_TOKEN", "VAULT_NAMESPACE", "VAULT_CACERT_BYTES", "QUORUMKIT_PKCS11_PIN")
"""Variables that a container gets for its key service. None of them names a file."""

OF_PROGRAMS = (
    *(*_OF_AWS, "AWS_DEFAULT_REGION", "AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET"),
    *("GOOGLE_SERVICE_ACCOUNT_KEY", "CLOUDSDK_CORE_PROJECT", "QUORUMKIT_SEAL_SECRET"),
)
"""Further variables that a container gets if its key service is a program."""

AUTHORITY = "AWS_CA_BUNDLE_BYTES"
"""The content of the file that `AWS_CA_BUNDLE` names, for a container."""

OF_OBJECT_STORES = (
    *(*_OF_AWS, "AWS_ALLOW_HTTP", "GOOGLE_SERVICE_ACCOUNT_KEY"),
    *("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_KEY"),
    *(AUTHORITY, "AWS_DEFAULT_REGION", "AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST"),
    *("AWS_TIMEOUT", "AWS_SERVER_SIDE_ENCRYPTION", "AWS_SSE_KMS_KEY_ID", "AWS_DISABLE_BULK_DELETE"),
    *("AZURE_STORAGE_ENDPOINT", "AZURE_ALLOW_HTTP", "AZURE_CREDENTIAL_TYPE"),
)
"""Variables that a container gets for its scheduled backups."""


def is_started_by_systemd() -> bool:
    """Whether this very process is a unit's command."""
    if UNIT_MARK in os.environ:
        return os.environ[UNIT_MARK] == str(os.getpid())
    return "INVOCATION_ID" in os.environ and os.getppid() == 1  # before version 248, as in RHEL 8


def store_authority(environment: Credentials) -> str:
    """Returns the certificates of an S3 server's private authority; empty if the environment names none.

    Raises:
        UsageError: their file cannot be read, or has none.
    """
    if not (path := environment.get("AWS_CA_BUNDLE", "").strip()):
        return environment.get(AUTHORITY, "")
    try:
        text = Path(path).read_text("ascii", "ignore")
    except OSError as error:
        raise UsageError(f"AWS_CA_BUNDLE: {path}: {error.strerror}") from None
    if "-----BEGIN CERTIFICATE-----" not in text:
        raise UsageError(f"AWS_CA_BUNDLE: {path}: has no certificate in the format PEM")
    return text


def with_absolute_paths(environment: Credentials) -> dict[str, str]:
    """Returns an environment that names the same files in every working directory."""
    return {
        name: str(Path(value).absolute()) if value and name in _OF_FILES else value
        for name, value in environment.items()
    }


def without_credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment for a client. Clients face the network, and use neither a key service nor a cloud."""
    return {name: value for name, value in environment.items() if not name.startswith(_PREFIXES)}


def updated(present: Credentials, new: Credentials) -> dict[str, str]:
    """Returns the present credentials with the new ones in their place. An empty value replaces nothing."""
    given = {name: value for name, value in new.items() if value}
    outdated = {other for name, other in _SUPERSEDED.items() if name in given}
    return {name: value for name, value in present.items() if name not in outdated} | given

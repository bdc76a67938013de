"""Environment variables with the credentials of key services and clouds, which only the node program may have."""

from __future__ import annotations

from collections.abc import Mapping

_PREFIXES = ("VAULT_", "BAO_", "QUORUMKIT_PKCS11_", "AWS_", "AZURE_", "GOOGLE_", "CLOUDSDK_")


def without_credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment for a client. Clients face the network, and use neither a key service nor a cloud."""
    return {name: value for name, value in environment.items() if not name.startswith(_PREFIXES)}


OF_OBJECT_STORES = (
    *("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_ENDPOINT_URL"),
    *("AWS_ALLOW_HTTP", "GOOGLE_SERVICE_ACCOUNT_KEY"),
    *("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_KEY"),
)
"""Variables that a container gets for its scheduled backups."""

"""Services that wrap a small secret, or sign, with a key that never leaves them: Vault, a PKCS#11 token, a program."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from quorumkit.util.credentials import OF_KEY_SERVICES, OF_PROGRAMS, Credentials
from quorumkit.util.key_services.common import file_text
from quorumkit.util.key_services.program import Program
from quorumkit.util.key_services.tokens import Token
from quorumkit.util.key_services.vault import Vault


class KeyService(Protocol):
    """A service with one key. All methods block, and raise KeyServiceError."""

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        """Encrypts a secret."""
        ...

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        """Decrypts a result of `wrap`."""
        ...

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        """Returns the public half of an ed25519 key, and its newest version if the service has versions."""
        ...

    def sign(self, message: bytes, version: int | None, credentials: Credentials, timeout: float = ...) -> bytes:
        """Signs with that version of an ed25519 key. Gives up after about `timeout` seconds, if the service can."""
        ...


def key_service(address: str) -> KeyService:
    """Returns the service that an address names. Connects to nothing.

    Raises:
        ValueError: the address is invalid. The message does not quote it, as it may have a credential by mistake.
    """
    kinds: dict[str, Callable[[str], KeyService]] = {"vault": Vault.at, "pkcs11": Token.at, "command": Program.at}
    if (kind := address.partition(":")[0]) not in kinds:
        raise ValueError("a key service is vault://HOST/transit/KEY, pkcs11:token=…;object=… or command:PROGRAM")
    return kinds[kind](address)


def for_container(credentials: Credentials) -> dict[str, str]:
    """Returns credentials with the contents of their files, which a container cannot read. Raises KeyServiceError."""
    found = {name: value for name, value in credentials.items() if value and name in (*OF_KEY_SERVICES, *OF_PROGRAMS)}
    for name, file in (("VAULT_TOKEN", "VAULT_TOKEN_FILE"), ("VAULT_CACERT_BYTES", "VAULT_CACERT")):
        if name not in found and credentials.get(file):
            found[name] = file_text(credentials[file], file)
    return found

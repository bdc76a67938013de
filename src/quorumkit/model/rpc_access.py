"""Settings for authentication and TLS of JSON-RPC: parts of the spec's `rpc`, and their form in a node's record."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import urlsplit

from pydantic import AfterValidator, Field

from quorumkit.model.values import StrictModel

OPERATOR_KEY_VARIABLE = "QUORUMKIT_OPERATOR_API_KEY"
"""Variable with a key that the containers of one deployment share: nodes accept it, and the dashboard sends it."""


def _key_set_url(value: str) -> str:
    url = urlsplit(value)
    is_local = url.scheme == "http" and url.hostname in ("localhost", "127.0.0.1", "::1")
    if not url.hostname or not (url.scheme == "https" or is_local):
        raise ValueError(f"{value!r} is not an https:// URL; http:// is allowed only for this machine")
    return value


class JwtSpec(StrictModel):
    """An identity provider whose tokens (JWT) the nodes accept like API keys. A token has the rights that its scopes
    name: `quorumkit:read`, `quorumkit:send` and so on."""

    issuer: str = Field(min_length=1)
    """The claim `iss` of its tokens."""
    jwks_url: Annotated[str, AfterValidator(_key_set_url)]
    """The URL of its public keys."""
    audience: str = Field(default="{network}/{node}", min_length=1)
    """The claim `aud` that a node requires. `{network}` and `{node}` stand for the names; without `{node}`, a token is
    valid on every node."""


class TlsSpec(StrictModel):
    """The certificate of each node's JSON-RPC. Its files are read again when they change."""

    certificate: str = Field(default="tls/tls.crt", min_length=1)
    """The PEM file of the certificate chain, relative to the node's directory."""
    key: str = Field(default="tls/tls.key", min_length=1)
    """The PEM file of its private key, relative to the node's directory."""


class AccessRecord(StrictModel):
    """Authentication and TLS of one node."""

    api_keys: bool = False
    jwt: JwtSpec | None = None
    """With the node's own audience."""
    tls: TlsSpec | None = None

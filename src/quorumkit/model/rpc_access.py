"""Settings of the JSON-RPC server: parts of the spec's `rpc`, and their form in a node's record."""

from __future__ import annotations

import re
from typing import Annotated, Any
from urllib.parse import urlsplit

from pydantic import AfterValidator, Field, SerializerFunctionWrapHandler, model_serializer

from quorumkit.model.values import StrictModel

OPERATOR_KEY_VARIABLE = "QUORUMKIT_OPERATOR_API_KEY"
"""Variable with a key that the containers of one deployment share: nodes accept it, and the dashboard sends it."""

MAX_LOGS = 50_000
"""Default of `rpc.max_logs`: about 35 MB of JSON."""

_PATH_PREFIX = re.compile(r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+")


def _path_prefix(value: str) -> str:
    path = value.removesuffix("/")
    if not _PATH_PREFIX.fullmatch(path):
        raise ValueError(f"{value!r} is not a path such as /rpc")
    if path.split("/")[1] in ("private", "graphql"):
        raise ValueError(f"{value!r} begins like one of the node's own paths, /private and /graphql")
    return path


PathPrefix = Annotated[str, AfterValidator(_path_prefix)]


class _WithoutDefaults(StrictModel):
    """A part of a node's record that omits its default values, as earlier releases refuse fields that they do not
    know."""

    @model_serializer(mode="wrap")
    def _omit_defaults(self, rest: SerializerFunctionWrapHandler) -> dict[str, Any]:
        known = type(self).model_fields
        return {name: value for name, value in rest(self).items() if getattr(self, name) != known[name].default}


def _key_set_url(value: str) -> str:
    url = urlsplit(value)
    is_local = url.scheme == "http" and url.hostname in ("localhost", "127.0.0.1", "::1")
    if not url.hostname or not (url.scheme == "https" or is_local):
        raise ValueError(f"{value!r} is not an https:// URL; http:// is allowed only for this machine")
    return value


class JwtSpec(_WithoutDefaults):
    """An identity provider whose tokens (JWT) the nodes accept like API keys. A token has the rights that its scopes
    name: `quorumkit:read`, `quorumkit:send` and so on."""

    issuer: str = Field(min_length=1)
    """The claim `iss` of its tokens."""
    jwks_url: Annotated[str, AfterValidator(_key_set_url)]
    """The URL of its public keys."""
    ca: str | None = Field(default=None, min_length=1)
    """The PEM file of the authority that signed the certificate of `jwks_url`, relative to the node's directory.
    Default: the authorities that the system trusts."""
    audience: str = Field(default="{network}/{node}", min_length=1)
    """The audience that a node requires. `{network}` and `{node}` stand for the names, here and in `scope_claims` and
    `scope_prefix`; without `{node}`, a token is valid on every node."""
    audience_claim: str = Field(default="aud", min_length=1)
    """The claim with the audience, such as Cognito's `client_id`."""
    scope_claims: tuple[Annotated[str, Field(min_length=1)], ...] = Field(
        default=("scope", "scp"), min_length=1, strict=False
    )
    """The claims with the scopes, such as Entra's `roles`. Dots lead to a nested claim, such as Keycloak's
    `realm_access.roles`."""
    scope_prefix: str = Field(default="quorumkit:", pattern=r"^\S*$")
    """The text before the name of a right in a scope, such as `quorumkit/` with Cognito."""

    def for_node(self, network: str, node: str) -> JwtSpec:
        """Returns the settings with the names in place of `{network}` and `{node}`."""

        def named(text: str) -> str:
            return text.replace("{network}", network).replace("{node}", node)

        texts = {"audience": named(self.audience), "scope_prefix": named(self.scope_prefix)}
        return self.model_copy(update={**texts, "scope_claims": tuple(map(named, self.scope_claims))})


class TlsSpec(StrictModel):
    """The certificate of each node's JSON-RPC. Its files are read again when they change."""

    certificate: str = Field(default="tls/tls.crt", min_length=1)
    """The PEM file of the certificate chain, relative to the node's directory."""
    key: str = Field(default="tls/tls.key", min_length=1)
    """The PEM file of its private key, relative to the node's directory."""


class ServerRecord(_WithoutDefaults):
    """Paths and limits of one node's JSON-RPC server."""

    path_prefixes: tuple[str, ...] = ()
    max_logs: int = MAX_LOGS
    missing_history: str | None = None


class AccessRecord(StrictModel):
    """Authentication and TLS of one node."""

    api_keys: bool = False
    jwt: JwtSpec | None = None
    """With the node's own audience."""
    tls: TlsSpec | None = None

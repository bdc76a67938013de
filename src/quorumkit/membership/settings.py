"""Settings of a node's exchange, from the command line and the environment."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.membership.names import (
    Names,
)
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.addresses import Endpoint


@dataclass(frozen=True)
class TlsFiles:
    """Certificate, key and authority in PEM files, for mutual TLS: the authority must have signed both certificates."""

    certificate: Path
    key: Path
    authority: Path

    def server(self) -> ssl.SSLContext:
        """Raises:
        UsageError: the files are not certificates and a key.
        """
        return self._load(ssl.Purpose.CLIENT_AUTH)

    def client(self) -> ssl.SSLContext:
        """Raises:
        UsageError: the files are not certificates and a key.
        """
        return self._load(ssl.Purpose.SERVER_AUTH)

    def _load(self, purpose: ssl.Purpose) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(purpose, cafile=self.authority)
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_cert_chain(self.certificate, self.key)
        except (OSError, ssl.SSLError) as error:
            raise UsageError(
                f"exchange TLS: {self.certificate}, {self.key}, {self.authority}: {error}",
                hint="use a PEM certificate, its key, and the authority that signed all nodes' certificates",
            ) from None
        return context


@dataclass(frozen=True)
class ExchangeSettings:
    """Settings of one node's exchange."""

    spec: NetworkSpec
    """Spec of the network. It is equal on all nodes, except for settings that may differ (see `shared_settings`)."""
    ordinal: int
    names: Names
    secret: Path
    """Path of the join secret."""
    host: str
    """Host name or address at which the other nodes reach this node."""
    bind: Endpoint
    """Address on which the exchange listens."""
    p2p_bind: Endpoint
    p2p_port: int
    """Port that the other nodes' clients dial."""
    rpc_bind: Endpoint
    rpc_url: str
    rpc_names: tuple[str, ...] = ("localhost",)
    ports: Mapping[str, int] = field(default_factory=dict, hash=False)
    """Further ports of the client, in addition to those for peers and JSON-RPC, by name."""
    tm_bind: Endpoint | None = None
    """Address on which the node's transaction manager, if any, listens for those of other nodes."""
    hosts_file: Path | None = None
    """File in hosts(5) format that is searched before DNS."""
    tls: TlsFiles | None = None
    link_port: int | None = None
    """The one port that the other nodes dial in place of those above, if the node has a link."""

    def as_agreed(self, nodes: int) -> ExchangeSettings:
        """Returns these settings with the number of nodes that the network was made with. Observers that were added or
        removed later do not change what the nodes agreed on."""
        observers = nodes - self.spec.nodes.validators
        if observers < 0 or observers == self.spec.nodes.observers:
            return self
        agreed = self.spec.nodes.model_copy(update={"observers": observers})
        return replace(self, spec=self.spec.model_copy(update={"nodes": agreed}))

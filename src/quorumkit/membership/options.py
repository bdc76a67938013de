"""Creates the exchange's settings from the options of `quorumkit node run --exchange`."""

from __future__ import annotations

import re
import socket
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import installer_of
from quorumkit.errors import EngineError, UsageError
from quorumkit.membership.names import (
    Names,
    parse_endpoint,
    parse_peers,
)
from quorumkit.membership.settings import ExchangeSettings, TlsFiles
from quorumkit.membership.shared_settings import (
    member_spec,
)
from quorumkit.model.node_record import made_with
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import (
    changed_spec,
    load_spec,
    parse_spec,
    read_spec,
    with_fields,
)
from quorumkit.util.addresses import Endpoint, is_literal_address

if TYPE_CHECKING:
    from quorumkit.membership.store import Joined


_SPEC_FIELDS = {
    "validators": "nodes.validators",
    "observers": "nodes.observers",
    "engine": "engine.kind",
    "consensus": "consensus.kind",
    "chain_id": "chain_id",
    "period": "consensus.period",
    "free_gas": "genesis.free_gas",
    "network_name": "name",
    "admission": "admission",
}
"""Field of the spec that each option sets."""


def settings_of(
    options: Mapping[str, Any], directory: Path, *, binary: Path | None = None, joined: Joined | None = None
) -> ExchangeSettings:
    """Creates the exchange's settings from command-line options. `options` maps option names, with _ for -, to values;
    a value is None if the option was not given. `directory` is the node's directory, and `binary` its client.
    `joined` is what the node got for its invitation, if the spec does not have that already.

    Raises:
        UsageError: an option is missing or wrong.
    """
    bind = parse_endpoint(options["exchange_bind"])
    p2p_bind, rpc_bind = parse_endpoint(options["p2p_bind"]), parse_endpoint(options["rpc_bind"])
    spec = _with_version_of(binary, _spec(options, directory, joined).model_copy(update={"identities": "exchanged"}))
    spec = _with_cometbft(options.get("cometbft"), binary, spec)
    names = Names(
        bind.port,
        parse_peers(options["peers"] or "", bind.port),
        options["peer_prefix"],
        options["peer_suffix"],
        options["first_index"],
    )
    if joined is not None:
        names = Names(bind.port)  # an invited node finds the others by their documents
    if names.is_empty and spec.member is None:
        raise UsageError(
            "--exchange: the nodes' names are missing",
            hint="set --peers (QUORUMKIT_PEERS) or --peer-prefix (QUORUMKIT_PEER_PREFIX)",
        )
    if options["join_secret_file"] is None:
        raise UsageError("--exchange: no join secret", hint="set --join-secret-file (QUORUMKIT_JOIN_SECRET_FILE)")
    if spec.member is not None:
        ordinal = spec.member.ordinal
    else:
        ordinal = options["ordinal"] or names.ordinal(options["node_name"] or socket.gethostname())
    host = options["host"] or (spec.member and spec.member.host) or _host(names, ordinal)
    local = rpc_bind.is_loopback
    settings = ExchangeSettings(
        spec=spec,
        ordinal=ordinal,
        names=names,
        secret=options["join_secret_file"],
        host=host,
        bind=bind,
        p2p_bind=_literal(p2p_bind),
        p2p_port=options["p2p_port"] or p2p_bind.port,
        rpc_bind=_literal(rpc_bind),
        rpc_url=options["rpc_url"] or f"http://{rpc_bind if local else Endpoint(host, rpc_bind.port)}",
        rpc_names=tuple(
            dict.fromkeys(
                [
                    "localhost",
                    *([] if local or is_literal_address(host) else [host]),
                    *(name for name in re.split(r"[,\s]+", options["rpc_names"]) if name),
                ]
            )
        ),
        ports={name: options[f"{name}_port"] for name in spec.engine_profile.ports(spec.consensus.kind)},
        tm_bind=_literal(parse_endpoint(options["tm_bind"])) if spec.transaction_manager else None,
        hosts_file=options["hosts_file"],
        tls=tls_of(options),
        # A newcomer's link takes the exchange's port, which its Service or firewall has open in any case.
        link_port=bind.port if joined and joined.link and spec.link.port is None else spec.link.port or None,
    )
    if settings.tls and (settings.link_port or (spec.member and spec.member.link)):
        raise UsageError("--tls-cert: not with a link", hint="set member.link.certificate, key and authority instead")
    return settings.as_agreed(options["agreed_nodes"]) if options["agreed_nodes"] and not joined else settings


def _spec(options: Mapping[str, Any], directory: Path, joined: Joined | None) -> NetworkSpec:
    """Returns the network's spec. A node of an existing network keeps the defaults that the network was made with."""
    made = partial(made_with, directory)
    if joined is not None:
        own = load_spec(options["spec"]) if options["spec"] else {}
        return member_spec(joined, own, {}, source=str(options["spec"] or "the network's settings"), made=made)
    fields = {path: options[option] for option, path in _SPEC_FIELDS.items() if options[option] is not None}
    if options["spec"] is not None:
        if fields:
            raise UsageError(
                f"--spec cannot be combined with {', '.join(fields)}",
                hint="write the values into the spec file, or omit --spec",
            )
        return read_spec(options["spec"], made)
    return parse_spec(
        with_fields({"name": "quorum", "identities": "exchanged"}, fields), source="the options", made_with=made
    )


def _with_version_of(binary: Path | None, spec: NetworkSpec) -> NetworkSpec:
    """Sets the spec's client version to the version of `binary`. Nodes with the same spec can have different client
    versions, for example during an upgrade of the network.

    Raises:
        SpecError: this client version cannot run the network.
    """
    if binary is None:
        return spec
    try:
        version = installer_of(spec.engine.kind, spec.consensus.kind).version_of(binary)
    except EngineError:
        return spec  # the node's status reports the error
    return spec if version == spec.engine.version else changed_spec(spec, {"engine.version": version})


def _with_cometbft(option: str | None, binary: Path | None, spec: NetworkSpec) -> NetworkSpec:
    """Whoever names the client, such as an image or an upgrade, also chooses CometBFT in place of the spec."""
    chosen = option.split(",") if option else [] if binary else [*spec.engine.cometbft]
    return spec if chosen == [*spec.engine.cometbft] else changed_spec(spec, {"engine.cometbft": chosen})


def _host(names: Names, ordinal: int) -> str:
    endpoint = names.endpoint(ordinal)
    if endpoint is None:
        raise UsageError(
            "this node's host is missing" if names.is_empty else f"ordinal {ordinal} is not in the peer list",
            hint="set --host (QUORUMKIT_HOST) to the name or address at which the other nodes reach this node",
        )
    return endpoint.host


def _literal(bind: Endpoint) -> Endpoint:
    if not is_literal_address(bind.host):
        raise UsageError(f"{bind}: a client listens on an address, not a name", hint="for example 0.0.0.0:30303")
    return bind


def tls_of(options: Mapping[str, Any]) -> TlsFiles | None:
    """Returns the files that the options name for the exchange's TLS."""
    files = [options[name] for name in ("tls_cert", "tls_key", "tls_ca")]
    if not any(files):
        return None
    if not all(files):
        raise UsageError("TLS needs all of --tls-cert, --tls-key and --tls-ca", hint="set the missing ones, or none")
    return TlsFiles(*files)

"""Settings of a valid spec that have no effect, or that open more than the user may expect. Pure.

`NetworkSpec` does not refuse them itself, as existing networks that have them must keep working.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator

from quorumkit.model.consensus import consensus_of
from quorumkit.model.engine import consensus_kinds, named_ports
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_sections import ComposeSpec, KubernetesSpec, PortsSpec

_GRAPHQL = re.compile(r"--graphql(=(1|t|true))?", re.IGNORECASE)


def ignored_fields(spec: NetworkSpec) -> list[str]:
    """Returns a message for each field that differs from its default, but has no effect on this network."""
    found: dict[str, str] = {}
    for path, has_effect, needs in _conditions(spec):
        if not has_effect and _is_changed(spec, path):
            found.setdefault(path, f"{path}: has an effect only with {needs}; remove it")
    return [*found.values()]


def _conditions(spec: NetworkSpec) -> Iterator[tuple[str, bool, str]]:
    """Yields fields that depend on others: the path, whether it has an effect, and what it needs for that."""
    kinds = {kind: consensus_of(kind).spec_fields for kind in consensus_kinds()}
    for field in dict.fromkeys(field for fields in kinds.values() for field in fields):
        able = [kind for kind, fields in kinds.items() if field in fields]
        yield f"consensus.{field}", spec.consensus.kind in able, f"consensus.kind {' or '.join(able)}"
    for runtime, section in (("compose", ComposeSpec), ("kubernetes", KubernetesSpec)):
        for field in section.model_fields:
            yield f"{runtime}.{field}", spec.runtime == runtime, f"runtime {runtime}"
    yield "compose.gateway_image", spec.gateway, "`gateway: true`"
    for field in ("prometheus_image", "grafana_image"):
        yield f"compose.{field}", spec.monitoring, "`monitoring: true`"
    for field in ("modules", "origins"):
        yield f"rpc.ws.{field}", spec.serves_websocket(spec.nodes.total), "`rpc.ws.enabled: true`"
    if manager := spec.transaction_manager:
        yield "transaction_manager.image", spec.manager_apart, "runtime compose"
        yield "transaction_manager.version", spec.manager_apart and not manager.image, "Tessera's own image"
    yield from _port_conditions(spec)


def _port_conditions(spec: NetworkSpec) -> Iterator[tuple[str, bool, str]]:
    on_this_machine = spec.runtime == "process" or spec.member is not None
    for field in PortsSpec.model_fields:
        yield f"ports.{field}", spec.runtime != "kubernetes", "runtime process or compose"
        if field not in ("rpc", "gateway", "dashboard"):
            yield f"ports.{field}", on_this_machine, "runtime process, or a member's node"
    own = spec.engine_profile.ports(spec.consensus.kind)
    for name in named_ports():
        yield f"ports.{name}", name in own, f"another consensus kind than {spec.consensus.kind}"
    yield "ports.tm", spec.transaction_manager is not None, "a transaction manager"
    yield "ports.exchange", spec.identities == "exchanged", "`identities: exchanged`"
    has_one_program = spec.runtime == "process" and (spec.identities == "generated" or spec.member is not None)
    yield "ports.health", has_one_program, "runtime process, and generated keys or a member's node"


def _is_changed(spec: NetworkSpec, path: str) -> bool:
    *sections, field = path.split(".")
    section = spec
    for name in sections:
        section = getattr(section, name)
    return bool(getattr(section, field) != type(section).model_fields[field].get_default(call_default_factory=True))


def cautions(spec: NetworkSpec) -> Iterator[str]:
    """Yields warnings about settings that are allowed, but easily misunderstood."""
    rpc = spec.rpc
    if rpc.public and not rpc.api_keys and not ipaddress.ip_address(rpc.address).is_loopback:
        yield (
            f"the observers' JSON-RPC listens on {rpc.address} without authentication; to require keys, "
            "set rpc.api_keys"
        )
    if rpc.developer and not spec.serves_developer and rpc.ws.enabled is None:
        yield (
            "rpc.developer works only with runtime process and generated keys; for WebSocket set rpc.ws.enabled, and "
            "for web pages rpc.http.origins"
        )
    for name in () if rpc.api_keys else spec.public_parties:
        yield (
            f"{name} is public (rpc.public) and a party of every private contract, so all its callers can read "
            "them; name a validator in transaction_manager.always_for"
        )
    if rpc.api_keys and any(_GRAPHQL.fullmatch(argument) for argument in spec.engine.client_arguments):
        place = {"process": "machine", "compose": "container", "kubernetes": "pod"}[spec.runtime]
        yield (
            f"with --graphql, geth opens a loopback port of its own, where every program in a node's {place} can read "
            "the public chain and send signed transactions without an API key; see SECURITY.md"
        )

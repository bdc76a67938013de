"""Settings that must be equal on all nodes of a network. Pure."""

from __future__ import annotations

import copy
import hashlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from quorumkit.errors import SpecError
from quorumkit.membership.messages import canonical
from quorumkit.model.large_alloc import load_spec_text
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import (
    MadeWith,
    parse_spec,
    set_fields,
    spec_to_yaml,
    with_fields,
)
from quorumkit.model.spec_input import expand

if TYPE_CHECKING:
    from quorumkit.membership.store import Joined


def shared_settings(spec: NetworkSpec) -> dict[str, int | str]:
    """Returns the settings that must be equal on all nodes: those that affect the genesis and the peers. Settings of
    the node's own client (ports, cache, version) may differ."""
    accounts = spec.genesis.accounts_beside_nodes
    alloc = {account.lower(): entry.model_dump() for account, entry in accounts.items()}
    # Engines without private transactions by default can get them later, on one node after the other.
    manager = spec.transaction_manager if "transaction_manager" in spec.engine_profile.spec_defaults else None
    is_free_anyway = spec.engine_profile.gas_is_always_free
    return {
        "name": spec.name,
        "chain_id": spec.chain_id,
        "nodes.validators": spec.nodes.validators,
        "nodes.observers": spec.nodes.observers,
        "consensus": canonical(spec.consensus.own_fields),
        "engine.kind": spec.engine.kind,
        # Left out if there is no transaction manager, so that networks older than this setting keep working.
        **({"transaction_manager.kind": manager.kind} if manager else {}),
        "genesis.gas_limit": spec.genesis.gas_limit,
        # Left out for the same reason, and also if gas is free anyway: then the setting has no effect.
        **({"genesis.free_gas": True} if spec.genesis.free_gas and not is_free_anyway else {}),
        **_further_terms(spec),
        "genesis.node_balance": str(spec.genesis.node_balance),
        "genesis.alloc": hashlib.sha256(canonical(alloc).encode()).hexdigest()[:16],
    }


SHARED_FIELDS = (
    "name",
    "chain_id",
    "admission",
    "nodes.validators",
    "nodes.observers",
    "consensus",
    "engine.kind",
    "genesis",
    "transaction_manager.kind",
    "transaction_manager.always_for",
)
"""The fields of the spec that an invited node gets from the network. All other fields are the member's own."""

_SECTIONS = ("member", "nodes", "engine", "transaction_manager", "rpc")
"""The sections in which `member_spec` sets fields."""


def shared_fields(value: Any) -> dict[str, Any]:
    """Returns those of `SHARED_FIELDS` that a spec's mapping has, by dotted path."""
    found = {}
    for path in SHARED_FIELDS:
        part = value
        for name in path.split("."):
            part = part.get(name) if isinstance(part, Mapping) else None
        if part is not None:
            found[path] = part
    return found


def shared_spec(spec: NetworkSpec) -> str:
    """Returns a spec with only the shared fields as YAML, for an invited node."""
    written = load_spec_text(spec_to_yaml(spec).decode())
    value = with_fields({"identities": "exchanged", "member": {}}, shared_fields(written))
    return spec_to_yaml(parse_spec(value)).decode()


def member_spec(
    joined: Joined, own: Any, fields: Mapping[str, Any], *, source: str, made: MadeWith | None = None
) -> NetworkSpec:
    """Returns the spec of an invited node: the network's shared fields, and the other fields of the mapping `own` and
    of `fields` (by dotted path). The validator that sent the shared fields cannot set any other, such as a program to
    run.

    Raises:
        SpecError: the result is not valid.
    """
    value = _own_settings(own, source)
    set_fields(value, dict.fromkeys(SHARED_FIELDS))
    shared = shared_fields(load_spec_text(joined.spec))
    if "transaction_manager.kind" not in shared:
        value.pop("transaction_manager", None)
    member = {"identities": "exchanged", "member.name": joined.name, "member.ordinal": joined.ordinal}
    return parse_spec(with_fields(value, {**fields, **shared, **member}), source=source, made_with=made)


def spec_before_joining(own: Any, fields: Mapping[str, Any], *, source: str) -> NetworkSpec:
    """Returns a spec with only those of an invited node's own settings that it needs to reach the network. The
    arguments and errors are those of `member_spec`."""
    value = {name: part for name, part in _own_settings(own, source).items() if name in ("member", "runtime")}
    if not isinstance((value.get("member") or {}).get("link") or {}, dict):
        raise SpecError(f"{source}: member.link: must be a mapping of fields")
    chosen = {path: each for path, each in fields.items() if path.partition(".")[0] in ("member", "runtime")}
    value = with_fields(value, {**chosen, "name": "joining"})
    set_fields(value, {"member.rpc_address": None, "member.health_address": None})  # they depend on `rpc` and `ports`
    return parse_spec(value, source=source)


def _own_settings(own: Any, source: str) -> dict[str, Any]:
    if not isinstance(own, dict):
        raise SpecError(f"{source}: must be a mapping of fields, such as `rpc: {{api_keys: true}}`")
    value: dict[str, Any] = expand(copy.deepcopy(own))
    if wrong := [name for name in _SECTIONS if not isinstance(value.get(name) or {}, dict)]:
        raise SpecError(f"{source}: {wrong[0]}: must be a mapping of fields")
    return value


def _further_terms(spec: NetworkSpec) -> dict[str, int | str]:
    """Returns the less common settings, only if they are not at their defaults. So networks that are older than these
    settings keep working."""
    genesis = spec.genesis
    prices = {f"genesis.{name}": str(getattr(genesis, name)) for name in ("base_fee", "gas_price")}
    changed: dict[str, int | str] = {name: value for name, value in prices.items() if value != "0"}
    if genesis.first_block > 1:
        changed["genesis.first_block"] = genesis.first_block
    if genesis.previous_hash:
        changed["genesis.previous_hash"] = genesis.previous_hash
    if genesis.fork == "amsterdam":
        changed["genesis.fork"] = genesis.fork
    return changed | ({"genesis.fork_times": canonical(genesis.fork_times)} if genesis.fork_times else {})

"""Finds changes of the spec that would need a new genesis.

A chain cannot change its genesis. To find the spec field behind a difference, the genesis is planned again with another
value of each field: the parts that then change depend on that field. So this module does not need to know the genesis
formats of engines and consensus kinds.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal, get_args, get_origin

from quorumkit.errors import GenesisMismatchError, SpecError
from quorumkit.model.engine import kinds
from quorumkit.model.network import NodeEndpoints, plan
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.spec_sections import GenesisSpec
from quorumkit.model.values import OneOf
from quorumkit.util.addresses import Endpoint

_ALLOC = "alloc"
_ANYWHERE = Endpoint("0.0.0.0", 1)  # noqa: S104 - only a placeholder: the genesis has no addresses of nodes
_ENDPOINTS = NodeEndpoints(p2p=_ANYWHERE, p2p_bind=_ANYWHERE, rpc_bind=_ANYWHERE, rpc_url="")


@dataclass(frozen=True)
class Drift:
    """A spec field whose change does not fit the genesis."""

    field: str
    """Path of the field in the spec, such as `consensus.period`."""
    value: Any
    """Current value of the field."""
    paths: tuple[str, ...]
    """Parts of the genesis that differ because of the field, such as `config.clique.period`."""

    def __str__(self) -> str:
        value = "" if isinstance(self.value, dict) else f" {self.value}"
        where = f"; they differ in {', '.join(self.paths)}" if self.paths else ""
        return f"{self.field}:{value} does not match the genesis that the chain was started with{where}"


def drift_of(spec: NetworkSpec, genesis: Mapping[str, Any], *, validators: int | None = None) -> list[Drift]:
    """The fields of the spec that do not match the genesis. Keys are not compared.

    `validators` is the number of validators in the genesis, if it is known.
    """
    if validators is not None and validators != spec.nodes.validators:
        return [Drift("nodes.validators", spec.nodes.validators, _identity_paths(spec))]
    expected = _genesis(spec)
    ours = set(_identity_paths(spec))
    paths = [path for path in differences(expected, dict(genesis)) if path not in ours and not _is_alloc(path)]
    found: list[Drift] = []
    if paths:
        for field, value, other in _variations(spec):
            decided = set(differences(expected, _genesis(other)))
            mine = tuple(path for path in paths if path in decided)
            paths = [path for path in paths if path not in mine]
            if mine and found and found[-1].field == field:
                found[-1] = Drift(field, value, (*found[-1].paths, *mine))
            elif mine:
                found.append(Drift(field, value, mine))
    found += [Drift("the rules of this version", "", tuple(paths))] if paths else []
    return found + _alloc_drift(spec, genesis)


def check_drift(spec: NetworkSpec, genesis: Mapping[str, Any], *, validators: int | None = None) -> None:
    """Raises GenesisMismatchError if the spec does not match the genesis. See `drift_of`."""
    if found := drift_of(spec, genesis, validators=validators):
        if found[0].field == "nodes.validators":
            raise GenesisMismatchError(
                f"nodes.validators: {spec.nodes.validators} does not match the genesis that the chain was started "
                f"with, which has {validators}",
                hint=f"set it to {validators} again: a chain cannot change its genesis. To change the validators of a "
                "running network, use `quorumkit node add` and `quorumkit validators add NODE`, or `validators remove`",
            )
        raise GenesisMismatchError(
            "; ".join(map(str, found)),
            hint="undo the change, or create a new network: a chain cannot change its genesis",
        )


def differences(one: Any, other: Any, path: str = "") -> list[str]:
    """The paths at which two JSON values differ, such as `config.clique.period`."""
    if isinstance(one, dict) and isinstance(other, dict):
        found = []
        for key in sorted(one.keys() | other.keys()):
            found += differences(one.get(key), other.get(key), f"{path}.{key}" if path else key)
        return found
    return [] if one == other else [path]


def _genesis(spec: NetworkSpec, *, first: int = 1) -> dict[str, Any]:
    """The genesis of the spec with dummy keys, numbered from `first`."""
    numbers = range(first, first + spec.nodes.validators)
    names = further.names if (further := spec.engine_profile.further_keys) else ()
    identities = [  # dummy keys
        PublicIdentity(f"{n:0128x}", f"0x{n:040x}", further_keys=dict.fromkeys(names, f"{n:064x}")) for n in numbers
    ]
    validators_only = spec.model_copy(
        update={"nodes": spec.nodes.model_copy(update={"observers": 0, "removed": (), "denied": ()})}
    )
    return plan(validators_only, identities, [_ENDPOINTS] * len(identities)).genesis


def _identity_paths(spec: NetworkSpec) -> tuple[str, ...]:
    """The parts of the genesis that depend on the nodes' keys, except balances."""
    far = 2**32
    changed = differences(_genesis(spec), _genesis(spec, first=far))
    return tuple(path for path in changed if not _is_alloc(path))


def _is_alloc(path: str) -> bool:
    return path.partition(".")[0] == _ALLOC


def _alloc_drift(spec: NetworkSpec, genesis: Mapping[str, Any]) -> list[Drift]:
    """Compares the accounts in the genesis. Accounts that are not in the spec must be the validators'."""
    # Both are in the engine's own format.
    expected, actual = _genesis(spec).get(_ALLOC, {}), genesis.get(_ALLOC, {})
    if not isinstance(expected, dict) or not isinstance(actual, dict):
        return []
    in_spec = {account.lower().removeprefix("0x") for account in spec.genesis.accounts_beside_nodes}
    actual = {str(account).lower().removeprefix("0x"): entry for account, entry in actual.items()}
    expected = {str(account).lower().removeprefix("0x"): entry for account, entry in expected.items()}
    found = []
    if wrong := sorted(account for account in in_spec if actual.get(account) != expected.get(account)):
        fields = {account: _field_of(spec, account) for account in wrong}
        for field in dict.fromkeys(fields.values()):
            paths = tuple(f"{_ALLOC}.{account}" for account in wrong if fields[account] == field)
            found.append(Drift(field, {}, paths))
    own = [entry for account, entry in expected.items() if account not in in_spec]
    others = {account: entry for account, entry in actual.items() if account not in in_spec}
    accounts = sorted(others)
    if len(others) in (0, spec.nodes.validators) and own[:1] != [*others.values()][:1]:
        paths = tuple(f"{_ALLOC}.{account}" for account in accounts[:3]) or (_ALLOC,)
        found.append(Drift("genesis.node_balance", spec.genesis.node_balance, paths))
    elif len(others) != len(own):
        extra = [account for account in accounts if others[account] not in own] or accounts
        paths = tuple(f"{_ALLOC}.{account}" for account in extra) or (_ALLOC,)
        gone = len(extra) > 1 and spec.genesis.accounts is None
        found.append(Drift("genesis.accounts or genesis.alloc" if gone else "genesis.alloc", {}, paths))
    return found


def _field_of(spec: NetworkSpec, account: str) -> str:
    """The field that puts an account into the genesis. `account`: lower-case digits without 0x."""
    if f"0x{account}" in (named.lower() for named in spec.genesis.alloc):
        return "genesis.alloc"
    developers = spec.genesis.accounts
    is_one = developers is not None and f"0x{account}" in (address.lower() for address in developers.addresses)
    return "genesis.accounts" if is_one else "genesis.predeploys"


def _variations(spec: NetworkSpec) -> Iterator[tuple[str, Any, NetworkSpec]]:
    """For each field that may affect the genesis: its path, its value, and copies of the spec in which only this field
    differs."""
    yield from _varied(spec, ("chain_id",), [spec.chain_id + 1, spec.chain_id - 1])
    for field, value in spec.consensus.own_fields.items():
        if field != "kind":
            yield from _varied(spec, ("consensus", field), _other_values(spec.consensus, field, value))
    for field in GenesisSpec.model_fields:
        if field not in ("accounts", "alloc", "node_balance", "predeploys"):
            value = getattr(spec.genesis, field)
            others = _other_values(spec.genesis, field, value)
            if field == "fork":
                others = [None, "amsterdam"]
            if field == "fork_times":
                others = [{}, dict.fromkeys(spec.engine_profile.timed_forks, 1)]
            elif field == "state_sha256":
                others = ["0" * 64, "1" * 64]
            elif field == "previous_hash":
                others = [None, "0x" + "1" * 64]
            yield from _varied(spec, ("genesis", field), others)
    yield from _varied(spec, ("consensus", "kind"), _other_values(spec.consensus, "kind", spec.consensus.kind))
    yield from _varied(spec, ("engine", "kind"), [kind for kind in kinds() if kind != spec.engine.kind])


def _varied(spec: NetworkSpec, path: tuple[str, ...], values: list[Any]) -> Iterator[tuple[str, Any, NetworkSpec]]:
    for other in values:
        written = spec.model_dump(exclude_unset=True)
        part = written
        for step in path[:-1]:
            part = part.setdefault(step, {})
        current: Any = spec
        for step in path:
            current = getattr(current, step)
        part[path[-1]] = other
        if path == ("engine", "kind"):  # defaults that depend on the kind must be derived again
            written = {key: written[key] for key in ("name", "nodes", "chain_id", "genesis") if key in written}
            written["engine"] = {"kind": other}
        try:
            yield ".".join(path), current, parse_spec(written)
        except SpecError:
            continue


def _other_values(model: Any, field: str, value: Any) -> list[Any]:
    described = type(model).model_fields[field]
    if get_origin(described.annotation) is Literal:
        return [other for other in get_args(described.annotation) if other != value]
    for registry in described.metadata:
        if isinstance(registry, OneOf):
            return [other for other in registry.values() if other != value]
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int):
        return [value + 1, value - 1, value + 1000]
    return [1, "1", True]

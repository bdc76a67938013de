"""Changes the spec's fields one at a time, and returns what the nodes' programs then get."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Literal, get_args, get_origin

from pydantic import BaseModel, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from quorumkit.engines.base import Binary, engine_of
from quorumkit.engines.node_files import record_of, render_genesis, render_node
from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.errors import NewerFormatError, SpecError
from quorumkit.model.engine import all_engine_profiles
from quorumkit.model.network import Network, plan
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec, set_fields
from quorumkit.model.spec_warnings import ignored_fields
from quorumkit.platforms.ports import container_endpoints
from support.samples import identity_number

ENGINES = [(profile.kind, consensus) for profile in all_engine_profiles() for consensus in profile.consensus]

ACCOUNT = "0x" + "aa" * 20
JWT = {"issuer": "https://id.example", "jwks_url": "https://id.example/keys"}
RECIPIENT = "age1xwxvnc3ulzty5haccsdpd673ertkdwykyyng3ventlgy34caugys2j6c56"

SAMPLES: dict[str, Any] = {
    "engine.cometbft": ["0.40.2"],
    "backup": {"to": "s3://backups", "recipients": [RECIPIENT]},
    "backup.to": "s3://other",
    "backup.schedule": "0 3 * * *",
    "backup.recipients": [RECIPIENT, RECIPIENT],
    "consensus.empty_block_period": 60,
    "engine.version": "1.13.14",
    "member.link.proxy": "http://user@other:3128",
    **{f"member.link.{file}": "/other" for file in ("proxy_password_file", "certificate", "key", "authority")},
    "genesis.accounts": {"addresses": [ACCOUNT]},
    "genesis.accounts.addresses": ["0x" + "bb" * 20],
    "genesis.alloc": {ACCOUNT: 5},
    "genesis.fork": "amsterdam",
    "genesis.fork_times": {"bpo1": 2_000_000_000},
    "genesis.predeploys": ["multicall3"],
    "genesis.previous_hash": "0x" + "a" * 64,
    "rpc.missing_history": "refuse",
    "genesis.state_sha256": "a" * 64,
    "compose.subnet": "172.28.0.0/24",
    "kubernetes.values": {"spread": "hard"},
    "keys": {"seal": "command:true"},
    "keys.seal": "command:false",
    "keys.validator": "command:true {node}",
    "keys.offline": RECIPIENT,
    "member": {"name": "bank"},
    "rpc.dangerous_modules": ["debug"],
    "rpc.http.modules": ["eth"],
    "rpc.jwt": JWT,
    "rpc.ws.modules": ["eth"],
}
"""Other values for fields that none of `_GUESSES` suits."""

_GUESSES: list[Any] = [
    *(7001, 4, True, False, "other", "1.2.3", "20Gi", "2g", "10.0.0.1", "https://other.example", {}),
    *([value] for value in ("node2", 2, "/other", "--other", "https://other.example")),
]


def fields_of(section: type[BaseModel] = NetworkSpec, prefix: str = "") -> dict[str, FieldInfo]:
    """Returns all fields of the spec by path. A section that can be left out counts as a field too."""
    found: dict[str, FieldInfo] = {}
    for name, field in section.model_fields.items():
        kinds = [field.annotation] if get_origin(field.annotation) in (dict, tuple) else get_args(field.annotation)
        inner = [kind for kind in (field.annotation, *kinds) if isinstance(kind, type) and issubclass(kind, BaseModel)]
        if inner != [field.annotation]:
            found[prefix + name] = field
        if inner:
            found |= fields_of(inner[0], f"{prefix}{name}.")
    return found


FIELDS = fields_of()


@cache
def _adapter(path: str) -> TypeAdapter[Any]:
    field = FIELDS[path]
    return TypeAdapter(Annotated[field.annotation, field])


def other_values(path: str, present: Any) -> Iterator[Any]:
    """Yields values that are valid for the field by itself, and differ from the present one."""
    annotation = FIELDS[path].annotation
    candidates = [SAMPLES[path]] if path in SAMPLES else []
    candidates += get_args(annotation) if get_origin(annotation) is Literal else []
    candidates += [each[path == "consensus.kind"] for each in ENGINES] if path.endswith(".kind") else []
    candidates += [present + 1] if type(present) is int else []
    for candidate in candidates or _GUESSES:
        try:
            if _adapter(path).validate_python(candidate) != present:
                yield candidate
                if not candidates:
                    return
        except ValidationError:
            continue


def new_spec(*changes: dict[str, Any]) -> NetworkSpec | None:
    """Returns the spec with these fields, by path; None if `quorumkit init` would refuse it."""
    value: dict[str, Any] = {"name": "bank", "nodes": {"validators": 2, "observers": 1}}
    for fields in changes:
        set_fields(value, copy.deepcopy(fields))
    try:
        spec = parse_spec(value)
    except (SpecError, NewerFormatError):
        return None
    return None if ignored_fields(spec) else spec


def changed_specs(base: dict[str, Any], prefixes: tuple[str, ...]) -> Iterator[tuple[str, NetworkSpec]]:
    """Yields the specs that differ from `base` in one field with one of the prefixes, and are not refused."""
    spec = new_spec(base)
    for path in FIELDS:
        *sections, name = path.split(".")
        section: Any = spec
        for part in sections:
            section = getattr(section, part, None)
        if section is not None and path.startswith(prefixes):
            specs = (new_spec(base, {path: value}) for value in other_values(path, getattr(section, name)))
            yield from ((path, changed) for changed in specs if changed)


def planned_in_containers(spec: NetworkSpec) -> Network:
    numbers = spec.nodes.ordinals
    names = further.names if (further := spec.engine_profile.further_keys) else ()
    identities = [
        replace(
            identity_number(number),
            further_keys=dict.fromkeys(names, f"{number:064x}"),
            tm_key=f"{number:042d}A=" if spec.transaction_manager else None,
        )
        for number in numbers
    ]
    places = [container_endpoints(spec, f"10.0.0.{n}", rpc_url=f"http://node{n}:8545", rpc_names=()) for n in numbers]
    return plan(spec, identities, places)


def given_to_nodes(spec: NetworkSpec) -> list[Any]:
    """Returns the genesis, and each node's files and command lines. The parts of a record that are meant for a command
    line count only if they arrive there."""
    network = planned_in_containers(spec)
    binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
    found: list[Any] = [render_genesis(network)]
    for node in network.nodes:
        record = record_of(network, node)
        found += [
            render_node(network, node) | {RECORD_NAME: record.model_dump(exclude={"engine", "access", "server"})},
            [part.argv for part in engine_of(spec).processes(binary, record) if isinstance(part, ProcessSpec)],
        ]
    return found

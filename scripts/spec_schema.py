"""Generates the JSON Schema of `quorumkit.yaml` from the spec's models. Uses draft 7, which editors support.

The schema accepts everything that the spec accepts, so that editors mark no valid file. It rejects values that are
wrong by themselves or for the engine's kind. Only the spec checks rules that need arithmetic, such as blocks of ports.
"""

from __future__ import annotations

import inspect
import itertools
import json
import types
import typing
from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from field_comments import comments_of
from quorumkit.errors import SpecError
from quorumkit.ethereum.contracts import NAMES
from quorumkit.model.engine import consensus_kinds, kinds
from quorumkit.model.spec import SPEC_FORMAT, NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.spec_input import TIME_UNITS
from quorumkit.model.values import WEI_PER

_Schema = dict[str, Any]

_UNITS = "|".join("".join(f"[{letter}{letter.upper()}]" for letter in unit) for unit in WEI_PER)
_NUMBER = r"0x[0-9a-fA-F]+|[0-9]+(\.[0-9]+)?[eE]\+?[0-9]{1,3}"
_AMOUNT = rf"{_NUMBER}|[1-9][0-9]*(_[0-9]+)*|0|[0-9][0-9_.]*\s*({_UNITS})"
_WORD = "^((0x)?[0-9a-fA-F]{64}|0x[0-9a-fA-F]{1,64})$"
_DEFINITIONS: dict[str, _Schema] = {
    "number": {
        "description": "A whole number, as YAML takes it for text.",
        "type": "string",
        "pattern": rf"^\s*({_NUMBER})\s*$",
    },
    "amount": {
        "description": "Ether: in wei, or with its unit.",
        "anyOf": [
            {"type": "integer", "minimum": 0, "maximum": 2**256 - 1},
            {"type": "string", "pattern": rf"^\s*({_AMOUNT})\s*$"},
        ],
    },
    "account": {
        "description": "An account of the first block, with the fields that geth's genesis has.",
        "type": "object",
        "additionalProperties": False,
        "properties": {
            "balance": {"$ref": "#/definitions/amount"},
            "nonce": {"anyOf": [{"type": "integer", "minimum": 0}, {"$ref": "#/definitions/number"}]},
            "code": {"type": "string", "pattern": "^(0x)?([0-9a-fA-F]{2})*$"},
            "storage": {
                "type": "object",
                "propertyNames": {"pattern": _WORD},
                "additionalProperties": {"anyOf": [{"type": "integer"}, {"type": "string", "pattern": _WORD}]},
            },
        },
    },
}
_WEI: _Schema = {"allOf": [{"$ref": "#/definitions/amount"}]}  # draft 7 ignores all other keywords next to a reference
_DURATION = {"type": "string", "pattern": r"^([0-9]*\.?[0-9]+ ?(ms|s|sec|m|min|h|d) ?)+$"}
_SUBNET = r"^([0-9]{1,3}\.){3}[0-9]{1,3}/([0-9]|[12][0-9])$"
_ORIGIN = {"type": "string", "pattern": r"^(\*|[a-z][a-z0-9+.-]*://[a-z0-9._-]+(:[0-9]{1,5})?)$"}

_SHARPENED: dict[str, _Schema] = {
    "transaction_manager.copies": {"anyOf": [{"type": "integer", "minimum": 1}, {"const": "all"}]},
    "format": {"const": SPEC_FORMAT},
    "name": {"type": "string", "pattern": "^[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?$"},
    "compose.subnet": {"type": ["string", "null"], "pattern": _SUBNET},
    "compose.memory": {"type": "string", "pattern": "^[1-9][0-9]*[kmg]$"},
    "consensus.kind": {"enum": list(consensus_kinds())},
    "engine.kind": {"enum": list(kinds())},
    "engine.client_arguments": {
        "type": "array",
        "items": {"type": "string", "pattern": r"^--[a-z][A-Za-z0-9.-]*(=[^\n]*)?$"},
    },
    "genesis.base_fee": _WEI,
    "genesis.fork_times": {
        "type": "object",
        "additionalProperties": {"anyOf": [{"type": "integer"}, {"$ref": "#/definitions/number"}]},
    },
    "genesis.gas_price": _WEI,
    "genesis.node_balance": _WEI,
    "genesis.accounts.addresses": {
        "type": "array",
        "minItems": 1,
        "maxItems": 1000,
        "items": {"type": "string", "pattern": "^(0x)?[0-9a-fA-F]{40}$"},
    },
    "genesis.accounts.balance": _WEI,
    "genesis.alloc": {
        "type": "object",
        "propertyNames": {"pattern": "^(0x)?[0-9a-fA-F]{40}$"},
        "additionalProperties": {"anyOf": [{"$ref": "#/definitions/amount"}, {"$ref": "#/definitions/account"}]},
    },
    "genesis.predeploys": {"type": "array", "items": {"enum": list(NAMES)}},
    "rpc.http.origins": {"type": "array", "items": _ORIGIN},
    "rpc.ws.origins": {"type": "array", "items": _ORIGIN},
}
"""Schemas for values that the models check with functions, which pydantic cannot describe."""

_DEPENDS = ("identities", "consensus.kind", "engine.version", "transaction_manager")
"""Fields with a default that depends on other fields, so that editors must not fill it in."""


def schema() -> _Schema:
    """Returns the schema of a spec."""
    whole = _model(NetworkSpec, "")
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A Quorumkit network",
        **whole,
        "definitions": _DEFINITIONS,
        "allOf": [*_by_engine(), *_by_manager(), _on_kubernetes()],
    }


def schema_text() -> str:
    """Returns the schema's published text."""
    return json.dumps(schema(), indent=2) + "\n"


def _model(model: type[BaseModel], path: str) -> _Schema:
    comments = comments_of(model)
    written = model.model_json_schema()["properties"]
    properties: _Schema = {}
    required = []
    for name, field in model.model_fields.items():
        full = f"{path}.{name}" if path else name
        parts = [kind for kind in _members(field.annotation) if isinstance(kind, type) and issubclass(kind, BaseModel)]
        if parts:
            properties[name] = _model(parts[0], full)
            properties[name]["type"] = ["object", "null", *(["boolean"] if name == "transaction_manager" else [])]
            continue
        if field.is_required():
            required.append(name)
        found = _with_short_forms(name, _SHARPENED.get(full) or _field(written[name]))
        default = {"default": written[name]["default"]} if _has_default(written[name], full) else {}
        properties[name] = {"description": comments[name], **found, **default}
    description = {"description": " ".join((inspect.getdoc(model) or "").split())}
    return {
        **description,
        "type": "object",
        "properties": properties,
        **({"required": required} if required else {}),
        "additionalProperties": False,
    }


def _with_short_forms(name: str, field: _Schema) -> _Schema:
    """Adds the short forms that `spec_input.expand` accepts to a field's schema."""
    if name in TIME_UNITS:
        return {"anyOf": [*field["anyOf"], _DURATION]}
    if "items" in field:
        return {"anyOf": [field, field["items"], {"type": "null"}]}
    return field


def _has_default(written: _Schema, path: str) -> bool:
    return written.get("default") is not None and path not in _DEPENDS


def _field(written: _Schema) -> _Schema:
    """Returns pydantic's schema of a field, with `null` as an additional type, and all accepted spellings of
    numbers."""
    kept = {name: value for name, value in written.items() if name not in ("title", "default", "description")}
    alternatives = kept.pop("anyOf", [kept])
    null = [one for one in alternatives if one.get("type") == "null"]
    (own,) = [one for one in alternatives if one not in null]
    if "enum" in own or "const" in own:
        values = own.get("enum", [own.get("const")])
        return {"enum": [*values, None] if null else values}
    if own.get("type") == "integer":
        return {"anyOf": [own, {"$ref": "#/definitions/number"}, *null]}
    return {**own, "type": [own["type"], "null"]} if null else own


def _members(annotation: Any) -> list[Any]:
    if typing.get_origin(annotation) in (typing.Union, types.UnionType):
        return [member for part in typing.get_args(annotation) for member in _members(part)]
    return [annotation]


def _by_engine() -> Iterator[_Schema]:
    """Returns an engine's accepted values for fields that differ between engines, by trying them in a spec."""
    consensus = consensus_kinds()
    for kind in kinds():
        engine = {"kind": kind}
        able = [each for each in consensus if _holds(engine=engine, consensus={"kind": each})]
        then: _Schema = {"consensus": {"properties": {"kind": {"enum": able}}}}
        every = _values("transaction_manager.kind")
        managers = [each for each in every if _holds(engine=engine, transaction_manager={"kind": each})]
        if managers != every:
            then["transaction_manager"] = {"properties": {"kind": {"enum": managers}}} if managers else {"type": "null"}
        if not _holds(engine=engine | {"image": "some/image"}):
            then["engine"] = {"properties": {"image": {"type": "null"}}}
        if not _holds(engine=engine, genesis={"free_gas": False}):
            then["genesis"] = {"properties": {"free_gas": {"const": True}}}
        condition: _Schema = {"properties": {"engine": {"properties": {"kind": {"const": kind}}}}}
        if kind != kinds()[0]:
            condition = {
                "required": ["engine"],
                "properties": {
                    "engine": {"type": "object", "required": ["kind"], "properties": {"kind": {"const": kind}}}
                },
            }
        yield {"if": condition, "then": {"properties": then}}


def _by_manager() -> Iterator[_Schema]:
    """Returns the fields of a transaction manager."""
    samples = {"version": "1.2.3", "binary": "some/program", "image": "some/image"}
    for kind in _values("transaction_manager.kind"):
        manager = {"kind": kind}
        engine = {"kind": next(each for each in kinds() if _holds(engine={"kind": each}, transaction_manager=manager))}
        refused = [
            field
            for field, value in samples.items()
            if not _holds(engine=engine, transaction_manager={**manager, field: value})
        ]
        if refused:
            chosen = {"type": "object", "properties": {"kind": {"const": kind}}}
            without = {"not": {"anyOf": [{"required": [field]} for field in refused]}}
            yield {
                "if": {"required": ["transaction_manager"], "properties": {"transaction_manager": chosen}},
                "then": {"properties": {"transaction_manager": without}},
            }


def _on_kubernetes() -> _Schema:
    return {
        "if": {"required": ["runtime"], "properties": {"runtime": {"const": "kubernetes"}}},
        "then": {"properties": {"identities": {"const": "exchanged"}, "name": {"pattern": "^[a-z]"}}},
    }


def _values(path: str) -> list[str]:
    """Returns the accepted values of a field with few values."""
    model: Any = NetworkSpec
    *parents, last = path.split(".")
    for parent in parents:
        model = next(part for part in _members(model.model_fields[parent].annotation) if part is not type(None))
    return list(itertools.chain(*(typing.get_args(one) for one in _members(model.model_fields[last].annotation))))


def _holds(**fields: Any) -> bool:
    """Returns whether a spec with these fields is valid."""
    try:
        parse_spec({"name": "mynet", **fields})
    except SpecError:
        return False
    return True

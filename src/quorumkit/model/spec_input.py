"""Reads a spec as people write it: expands short forms, and explains errors with what to write instead."""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Sequence
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from quorumkit.model.spec import NetworkSpec
from quorumkit.model.values import parse_duration

TIME_UNITS = {
    **dict.fromkeys(["period", "empty_block_period", "request_timeout", "max_request_timeout"], "s"),
    "raft_block_time": "ms",
}
"""Units of the fields that are durations."""


def expand(fields: dict[str, Any], model: type[BaseModel] = NetworkSpec) -> dict[str, Any]:
    """Returns a copy of a spec's mapping without short forms. These are a section or list without a value, one item in
    place of a list, a duration with its unit, and `transaction_manager: true` or `false`."""
    expanded = dict(fields)
    for name in fields.keys() & model.model_fields.keys():
        value, types = fields[name], _types(model.model_fields[name].annotation)
        section, is_list = _section(model, name), get_origin(types[0]) is tuple
        if name == "transaction_manager" and isinstance(value, bool):
            expanded[name] = {} if value else None
        elif value is None and NoneType not in types and (section or is_list):
            del expanded[name]
        elif section and isinstance(value, dict):
            expanded[name] = expand(value, section)
        elif is_list and isinstance(value, str | int) and len(_items(value)) == 1:
            expanded[name] = [value]
        elif name in TIME_UNITS:
            expanded[name] = parse_duration(value, TIME_UNITS[name])
    return expanded


def _types(annotation: Any) -> tuple[Any, ...]:
    """Returns the types that an annotation allows."""
    if get_origin(annotation) is Annotated:
        return _types(get_args(annotation)[0])
    if get_origin(annotation) in (Union, UnionType):
        return tuple(each for member in get_args(annotation) for each in _types(member))
    return (annotation,)


def _section(model: type[BaseModel], name: str) -> type[BaseModel] | None:
    """Returns the model of a field; None if the field is not a section."""
    first = _types(model.model_fields[name].annotation)[0]
    return first if get_origin(first) is None and isinstance(first, type) and issubclass(first, BaseModel) else None


def _items(value: object) -> list[str]:
    return str(value).replace(",", " ").split()


_REQUIREMENTS = {
    "int_type": "must be a whole number",
    "bool_type": "must be true or false",
    "string_type": "must be text (put it in quotes)",
    "dict_type": "must be a mapping, with a `key: value` on each line",
    "literal_error": "must be {expected}",
    "greater_than_equal": "must be at least {ge}",
    "less_than_equal": "must be at most {le}",
    "too_short": "must not be empty",
    "string_too_short": "must not be empty",
    "too_long": "must have at most {max_length} items",
    "string_pattern_mismatch": "must match {pattern}",
}
"""Texts by pydantic's type of error."""

_IMAGE = "the name of an image, such as registry.example/name:1.0"
_FORMS = {
    "version": "three numbers, such as 1.17.11",
    **dict.fromkeys(("always_for", "auto_approve"), "the name of a member or of a node, such as node4"),
    "namespace": "lower-case letters, digits and '-', such as my-chain",
    "storage": "a size such as 10Gi",
    **dict.fromkeys(("image", "gateway_image", "prometheus_image", "grafana_image"), _IMAGE),
}
"""Descriptions of the text fields that must match a pattern."""

_SYNONYMS = {"private": "transaction_manager", "private_transactions": "transaction_manager", "exchange": "identities"}
"""Top-level fields by the names that options and chart values have for them."""

_MAX_LISTED_FIELDS = 8


def explain(error: ValidationError, source: str, *, below: str | None = None) -> str:
    """Returns one line that names each wrong field. `below` is the section that was validated, if not the spec."""
    lines = []
    for problem in error.errors():
        location = [part for part in problem["loc"] if part != "[key]"]
        message = _message(problem, [below, *location] if below else location)
        lines.append(f"{'.'.join(map(str, location))}: {message}" if location else message)
    return f"{source}: " + "; ".join(lines)


def _message(problem: ErrorDetails, location: Sequence[int | str]) -> str:
    kind, value = problem["type"], problem["input"]
    name = next((part for part in reversed(location) if isinstance(part, str)), "")
    if kind == "extra_forbidden":
        return _unknown_field(str(location[-1]), _model_at(location[:-1]))
    if kind == "missing":
        return "is missing"
    if kind == "tuple_type":
        return "must be a list" + (f": write `{name}: [{', '.join(_items(value))}]`" if isinstance(value, str) else "")
    if kind == "model_type" and (model := _model_at(location)):
        first = next(iter(model.model_fields))
        return f"must be a section, such as `{name}: {{{first}: {value if isinstance(value, str | int) else '...'}}}`"
    if kind in ("string_type", "string_pattern_mismatch") and name in _FORMS:
        requirement = f"must be {_FORMS[name]}"
    elif kind in _REQUIREMENTS:
        requirement = _REQUIREMENTS[kind].format(**problem.get("ctx", {}))
    else:
        return problem["msg"].removeprefix("Value error, ")
    return f"{requirement}, " + ("but has no value" if value is None else f"not {value!r}")


def _model_at(location: Sequence[int | str]) -> type[BaseModel] | None:
    """Returns the model of the section at a path of the spec."""
    current: Any = NetworkSpec
    for part in location:
        if get_origin(current) is dict:
            current = get_args(current)[1]
        elif field := getattr(current, "model_fields", {}).get(part):
            current = _types(field.annotation)[0]
        else:
            return None
    return current if hasattr(current, "model_fields") else None


def _unknown_field(name: str, section: type[BaseModel] | None) -> str:
    """Suggests a similar field of the section, or a field of that name in another section."""
    known = list(section.model_fields) if section else []
    wanted = name.lower().replace("-", "_")
    if section is NetworkSpec:
        wanted = _SYNONYMS.get(wanted, wanted)
    meant = (
        difflib.get_close_matches(wanted, known, 1, cutoff=0.8)
        or [path for path in _paths(NetworkSpec) if path == wanted or path.endswith(f".{wanted}")]
        or difflib.get_close_matches(wanted, known, 1)
    )
    if meant:
        return f"unknown field (did you mean {' or '.join(meant)}?)"
    if 0 < len(known) <= _MAX_LISTED_FIELDS:
        return f"unknown field (known here: {', '.join(known)})"
    return "unknown field (docs/reference/spec.md lists the fields)"


def _paths(model: type[BaseModel]) -> Iterator[str]:
    for name in model.model_fields:
        yield name
        if section := _section(model, name):
            yield from (f"{name}.{path}" for path in _paths(section))

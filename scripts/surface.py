"""Lists what users build on: commands, their arguments, flags and exit codes, environment variables, fields of specs
and of tm.conf, chart values, routes, metrics, codes of problems, fields of `--json`, the Python API and options of the
pytest plugin.

`figure` lines are in `figures` of `status --json`; if they are numbers, they are metrics too, as `quorumkit_…`.

    python scripts/surface.py             # prints the list for the Quorumkit that this Python has installed
    python scripts/surface.py --update    # adds what is new to docs/reference/surface.txt

The file has everything that any release had. A test fails if something in it is missing from the code.
"""

from __future__ import annotations

import ast
import dataclasses
import importlib
import inspect
import json
import pkgutil
import re
import sys
import types
import typing
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import click
from pydantic import BaseModel
from ruamel.yaml import YAML

import quorumkit
from quorumkit import errors
from quorumkit.cli.main import cli
from quorumkit.model.problems import KINDS
from quorumkit.model.spec import NetworkSpec
from quorumkit.pytest_plugin import OPTIONS
from quorumkit.tm.config import FIELDS, OLD_NAMES

PAGE = Path(__file__).resolve().parent.parent / "docs/reference/surface.txt"
_PACKAGE = Path(quorumkit.__file__).parent
_ROUTE = re.compile(r"/[a-zA-Z][\w*.-]*(?:/[\w*{}.-]+)*/?")
_MODULES = [
    module.name
    for module in pkgutil.walk_packages([str(_PACKAGE)], "quorumkit.")
    if "__main__" not in module.name and ".context" not in module.name
]


def surface() -> list[str]:
    """Returns one line for each thing that users build on, sorted."""
    found = {*_commands(cli, "quorumkit"), *(f"spec {path}" for path in _spec_fields(NetworkSpec, ""))}
    values = YAML(typ="safe", pure=True).load((_PACKAGE / "platforms/chart/values.yaml").read_text(encoding="utf-8"))
    found |= {f"chart {path}" for path in _paths(values, "")}
    schema = json.loads((_PACKAGE / "platforms/chart/values.schema.json").read_bytes())
    found |= {f"chart {path} = {choice}" for path, choice in _chart_choices(schema, "")}
    found |= {f"json {name}" for name in _json_classes()} | {*_python()} | {*_exit_codes()}
    found |= {f"problem {code}" for code in KINDS}
    found |= {f"tm.conf {name}" for name in (*FIELDS, *OLD_NAMES)}
    for name in _MODULES:
        module = importlib.import_module(name)
        found |= set(_in_source(ast.parse(inspect.getsource(module) or "pass"), vars(module)))
    for path in _PACKAGE.joinpath("platforms/chart/templates").rglob("*.*"):
        found |= {f"variable {name}" for name in re.findall(r"\bQUORUMKIT_[A-Z_]+\b", path.read_text(encoding="utf-8"))}
    return sorted(found)


def _python() -> Iterator[str]:
    """Public names, with the members of classes and the parameters of functions."""
    for name in quorumkit.__all__:
        value = getattr(quorumkit, name)
        yield f"python {name}"
        if isinstance(value, types.FunctionType):
            yield from (f"python {name} {parameter}" for parameter in inspect.signature(value).parameters)
        elif not issubclass(value, Exception):
            members = {**vars(value).get("__annotations__", {}), **vars(value)}
            yield from (f"python {name}.{member}" for member in members if not member.startswith("_"))
    yield from (f"pytest --quorum-{option}" for option in OPTIONS)
    yield "pytest quorum_network"


def _exit_codes() -> Iterator[str]:
    """Types of errors, as `--json` names them, with their exit codes."""
    for name, value in vars(errors).items():
        if isinstance(value, type) and issubclass(value, errors.QuorumkitError):
            yield f"error {name} exits with {value.exit_code}"


def _commands(command: click.Command, name: str) -> Iterator[str]:
    yield f"command {name}"
    context = click.Context(command, info_name=name)
    for place, argument in enumerate((each for each in command.params if isinstance(each, click.Argument)), start=1):
        yield f"argument {name} {place}"
        yield from [f"argument {name} {place} may be absent"] * (not argument.required)
        yield from [f"argument {name} {place} may be several"] * (argument.nargs != 1)
    for parameter in command.get_params(context):
        for flag in (*parameter.opts, *parameter.secondary_opts) if isinstance(parameter, click.Option) else ():
            yield f"flag {name} {flag}"
            if isinstance(parameter.type, click.Choice):
                yield from (f"flag {name} {flag} {choice}" for choice in parameter.type.choices)
        if isinstance(parameter, click.Option) and isinstance(parameter.envvar, str):
            yield f"variable {parameter.envvar}"
    if isinstance(command, click.Group):
        for child in command.list_commands(context):
            found = command.get_command(context, child)
            assert found is not None
            yield from _commands(found, f"{name} {child}")


def _spec_fields(model: type[BaseModel], below: str) -> Iterator[str]:
    for name, field in model.model_fields.items():
        yield f"{below}{name}"
        for inner in _types_in(field.annotation):
            if issubclass(inner, BaseModel):
                yield from _spec_fields(inner, f"{below}{name}.")
        yield from (f"{below}{name} = {choice}" for choice in _choices_in(field.annotation))


def _types_in(annotation: Any) -> Iterator[type]:
    if isinstance(annotation, type) and not isinstance(annotation, types.GenericAlias):
        yield annotation
    for inner in typing.get_args(annotation):
        yield from _types_in(inner)


def _choices_in(annotation: Any) -> Iterator[str]:
    if typing.get_origin(annotation) is typing.Literal:
        yield from map(str, typing.get_args(annotation))
    else:
        for inner in typing.get_args(annotation):
            yield from _choices_in(inner)


def _paths(value: Any, below: str) -> Iterator[str]:
    for name, inner in value.items() if isinstance(value, dict) else ():
        yield f"{below}{name}"
        yield from _paths(inner, f"{below}{name}.")


def _chart_choices(schema: Mapping[str, Any], path: str) -> Iterator[tuple[str, Any]]:
    yield from ((path, choice) for choice in schema.get("enum", ()) if choice)
    for name, inner in schema.get("properties", {}).items():
        yield from _chart_choices(inner, f"{path}.{name}".lstrip("."))
    for inner in (schema.get("items"), *schema.get("anyOf", ())):
        yield from _chart_choices(inner, path) if inner else ()


def _json_classes() -> Iterator[str]:
    """Fields of data classes that are printed as JSON, and of those within them."""
    for name in _MODULES:
        module = importlib.import_module(name)
        for each in vars(module).values():
            if isinstance(each, type) and hasattr(each, "to_json") and dataclasses.is_dataclass(each):
                yield from _fields_of(each, {each})


def _fields_of(model: type, seen: set[type]) -> Iterator[str]:
    hints = typing.get_type_hints(model, vars(sys.modules[model.__module__]) | {"Mapping": typing.Mapping})
    for field in dataclasses.fields(model):
        yield field.name
        for inner in _types_in(hints[field.name]):
            if dataclasses.is_dataclass(inner) and inner not in seen:
                yield from _fields_of(inner, seen | {inner})


def _in_source(tree: ast.Module, names: Mapping[str, Any]) -> Iterator[str]:
    """Reads variables, metrics, routes, and keys of printed JSON out of a module, whose global names are `names`."""
    for node in ast.walk(tree):
        match node:
            case ast.Constant(value=str(text)):
                if re.fullmatch(r"QUORUMKIT_[A-Z_]*[A-Z]", text):
                    yield f"variable {text}"
                elif re.fullmatch(r"quorumkit_(?!clients$|outbox$)[a-z_]*[a-z]", text):  # a package, and a method
                    yield f"metric {text}"
            case ast.FunctionDef(name="as_mapping"):
                yield from (key.replace("json", "figure", 1) for key in _keys(node))
            case ast.Call(func=ast.Attribute(attr="publish") | ast.Name(id="publish"), args=[first, *_]):
                figure: Any = first.value if isinstance(first, ast.Constant) else names.get(getattr(first, "id", ""))
                yield from [f"figure {figure}"] * isinstance(figure, str)
            case ast.FunctionDef(name=name) if name.endswith("_json") or name == "_described" or _prints_json(node):
                yield from _keys(node)
            case ast.Call(func=ast.Attribute(attr="route" | "removeprefix"), args=arguments):
                yield from _routes(arguments)
            case ast.Dict(keys=keys):
                yield from _routes([key for key in keys if key is not None])
            case ast.Compare(left=ast.Attribute(attr="path"), comparators=others):
                yield from _routes(others)
            case ast.Assign(targets=[ast.Name(id=name)], value=value) if name.endswith("_PATH"):
                yield from _routes([value])


def _prints_json(function: ast.FunctionDef) -> bool:
    return any(isinstance(node, ast.Name) and node.id == "print_json" for node in ast.walk(function))


def _keys(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        for key in node.keys if isinstance(node, ast.Dict) else ():
            if isinstance(key, ast.Constant) and isinstance(key.value, str):
                yield f"json {key.value}"


def _routes(values: list[ast.expr]) -> Iterator[str]:
    for value in values:
        if isinstance(value, ast.Constant) and isinstance(value.value, str) and _ROUTE.fullmatch(value.value):
            yield f"route {value.value}"


def main() -> None:
    if "--update" in sys.argv:
        listed = set(PAGE.read_text(encoding="utf-8").splitlines()) if PAGE.exists() else set()
        PAGE.write_text("\n".join(sorted(listed | set(surface()))) + "\n", encoding="utf-8")
    else:
        print("\n".join(surface()))


if __name__ == "__main__":
    main()

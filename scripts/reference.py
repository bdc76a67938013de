"""Generates the reference pages of the command line and the spec, and the spec's JSON Schema, from the code.

    make docs

A test checks that the pages are up to date.
"""

from __future__ import annotations

import inspect
import re
import types
import typing
from pathlib import Path
from typing import Any, get_args

import click
from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import PydanticUndefined

from field_comments import comments_of
from quorumkit.cli.main import cli
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.contracts import USUAL
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.ethereum.mnemonics import WELL_KNOWN, derived_keys
from quorumkit.model.control_methods import ControlMethod
from quorumkit.model.engine import all_engine_profiles, engine_profile, kinds
from quorumkit.model.problems import OF_MEMBERS, OF_THE_CHAIN, OF_THE_NODE
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.model.values import OneOf
from quorumkit.operations.applications.connect import TOOLS, connection_to, snippet
from spec_schema import schema_text

DOCS = Path(__file__).resolve().parent.parent / "docs"
PAGES = DOCS / "reference"
TOOLS_PAGE = DOCS / "how-to/connect-your-tools.md"
PROBLEMS_PAGE = PAGES / "problems.md"
_NOTE = "<!-- Written by scripts/reference.py; run `make docs` after a change. -->"
_WIDE = 10_000  # columns: no wrapping, as Markdown viewers wrap lines themselves
_COMMON_OPTIONS = {
    "-d, --dir DIR": ("The same as DIR.  [", "The directory of a network, of a member, or of a node.  ["),
    "--through DIRECTORY": ("Use only the node in this directory.  [",),
    "--json": ("Print the result as JSON.",),
}
"""Options that the page explains once, with the start of their usual help. A command has them in its usage line."""


def pages() -> dict[Path, str]:
    """Returns the text of each generated page, by path."""
    return {
        PAGES / "cli.md": cli_page(),
        PAGES / "spec.md": spec_page(),
        PAGES / "quorumkit.schema.json": schema_text(),
        PAGES / "control-methods.md": control_page(),
        PROBLEMS_PAGE: problems_page(),
        TOOLS_PAGE: tools_page(),
    }


def control_page() -> str:
    """Returns the table of the control socket's methods."""
    rows = [
        f"| `{get_args(name)[0]}` | {parameters} | {effect} |"
        for name, parameters, effect in map(get_args, get_args(ControlMethod))
    ]
    intro = "The methods of [a node program's control socket](nodes.md#control-socket). Parameters are given in a list."
    table = ["| method | parameters | effect |", "| --- | --- | --- |", *rows]
    return "\n".join([_NOTE, "", "# Control methods", "", intro, "", *table, ""])


def problems_page() -> str:
    """Returns the page of problems with current tables of codes. The text between those tables is written by hand."""
    tables = (
        _table(
            ["code", "in `check`", "meaning"],
            [
                [f"`{code}`", "warning" if kind.warning else f"`{kind.invariant}`", kind.meaning]
                for code, kind in group.items()
            ],
        )
        for group in (OF_THE_NODE, OF_THE_CHAIN, OF_MEMBERS)
    )
    return re.sub(r"\| code \|.*(\n\|.*)+", lambda _: next(tables), PROBLEMS_PAGE.read_text(encoding="utf-8"))


_LANGUAGES = {
    **dict.fromkeys(("env", "curl", "foundry"), "sh"),
    **dict.fromkeys(("viem", "ethers", "web3js"), "js"),
    **dict.fromkeys(("hardhat", "ponder"), "ts"),
    "web3j": "java",
    "firefly": "yaml",
    "web3py": "python",
    "metamask": "text",
}


def tools_page() -> str:
    """Returns the page about tools, with the snippets of `quorumkit connect`."""
    text = TOOLS_PAGE.with_name(f"{TOOLS_PAGE.name}.in").read_text(encoding="utf-8")
    secrets = derived_keys(WELL_KNOWN, 10)
    account = checksum_address(AccountKey(secrets[0]).address.hex())
    spec = NetworkSpec.model_validate({"name": "mynet", "genesis": {"predeploys": USUAL}})
    keys = [f"0x{secret.hex()}" for secret in secrets]
    example = connection_to(spec, "http://127.0.0.1:8545", account=account, private_keys=keys)
    for tool in TOOLS:
        place = f"<!-- {tool} -->"
        assert place in text, f"{TOOLS_PAGE.name}.in: {place} is missing"
        text = text.replace(place, f"```{_LANGUAGES[tool]}\n{snippet(tool, example)}```")
    return text


def cli_page() -> str:
    parts = [
        "# Command line",
        _NOTE,
        "Results go to standard output, progress and errors to standard error. `--json` prints the result for "
        'machines; an error then is `{"error": {"kind", "message", "hint"}}`. Exit codes: 0 done, 1 failed, '
        "2 misuse, 3 incomplete, 130 interrupted. `--help` after any command shows the same text.",
        "`-d` or `--dir` names the directory of a network, of a member, or of a node, as `[DIR]` does. `--through` "
        "uses only the node in a directory; its default is `$QUORUMKIT_NODE_DIR`, which a node's container sets.",
        "Without `[DIR]` or `--dir`, a command uses `$QUORUMKIT_NETWORK`, else the current "
        "directory if it is a network, else `./mynet` if it exists, else the nearest network above the current "
        "directory. `$QUORUMKIT_CACHE` sets the cache directory, which has the "
        "built clients.",
    ]
    with click.Context(cli, info_name="quorumkit") as context:
        for name in cli.list_commands(context):
            command = cli.get_command(context, name)
            assert command is not None
            parts += _command(command, context, name)
    return "\n\n".join(parts) + "\n"


def _command(command: click.Command, parent: click.Context, name: str) -> list[str]:
    if command.hidden:
        return []
    with click.Context(command, parent=parent, info_name=name, max_content_width=_WIDE) as context:
        options, common = [], []
        for parameter in command.get_params(context):
            record = parameter.get_help_record(context)
            if record and "--help" not in parameter.opts and isinstance(parameter, click.Option):
                flags, meaning = record
                if meaning.startswith(_COMMON_OPTIONS.get(flags, ())):
                    common.append(f"[{flags.replace(', --dir', '')}]")
                else:
                    options.append([f"`{flags}`", meaning])
        pieces = [each for each in command.collect_usage_pieces(context) if options or each != "[OPTIONS]"]
        usage = " ".join([context.command_path, *common, *pieces])
        parts = [f"## {context.command_path}", f"```\n{usage}\n```", *_help(command.help or "")]
        if options:
            parts.append(_table(["option", "meaning"], options))
        if isinstance(command, click.Group):
            for child in command.list_commands(context):
                found = command.get_command(context, child)
                assert found is not None
                parts += _command(found, context, child)
    return parts


def _help(text: str) -> list[str]:
    """Returns the paragraphs of a help text. Paragraphs that click must not wrap are examples."""
    parts = []
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        lines = paragraph.splitlines()
        if lines and lines[0] == "\b":
            parts.append("\n".join(["```console", *(f"$ {line}" for line in lines[1:]), "```"]))
        elif lines:
            parts.append(" ".join(lines))
    return parts


def spec_page() -> str:
    example = spec_to_yaml(NetworkSpec(name="mynet")).decode()
    return (
        "\n\n".join(
            [
                "# quorumkit.yaml",
                _NOTE,
                "The spec of a network: the one file that you edit. `quorumkit init` and `up` write it; after "
                "a change, `quorumkit up` updates the files of the nodes. Missing fields have their defaults. "
                "Unknown fields and wrong values are refused with the field's path. Its JSON Schema, for "
                "editors: [quorumkit.schema.json](quorumkit.schema.json).",
                "Numbers may be written in any unambiguous way: `1337`, `0x539`, `3e7`. "
                "Balances are in wei, or have a unit: `1000 ether`, `20 gwei`. Accounts need no quotes. An account "
                "that is listed twice, in any spelling, or has a wrong EIP-55 checksum is refused.",
                "Settings that affect the chain (sizes, consensus, genesis, client version) are always in the file, "
                "also "
                "with default values, so that later versions of Quorumkit create the same network. An existing "
                "chain cannot change its genesis: `quorumkit up` refuses such an edit and names the fields.",
                f"```yaml\n{example}```",
                *_model(NetworkSpec, ""),
                *_later_forks(),
            ]
        )
        + "\n"
    )


def _later_forks() -> list[str]:
    parts = ["## Forks that come later"]
    for profile in all_engine_profiles():
        if profile.timed_forks:
            names = ", ".join(f"`{fork}`" for fork in profile.timed_forks)
            parts += [
                f"`genesis.fork_times` sets when the rules of a later fork begin, in seconds since 1970. "
                f"With {' and '.join(profile.consensus)} on {profile.kind} {profile.default_version} these are "
                "supported: "
                f"{names}, in this order. Forks without a time never begin.",
                "```yaml\ngenesis:\n  fork_times:\n    bpo1: 1798761600   # 2027-01-01 00:00:00 UTC\n```",
            ]
    parts += [
        "`bpo` forks change the maximum number of blobs in a block (EIP-7892). These networks have no blobs, so "
        "nothing "
        "changes for contracts and tools. Nodes with different times refuse each other once a fork has begun "
        "(EIP-2124). "
        "The times are part of the genesis: they are the same on all nodes, and existing networks cannot change them.",
    ]
    return parts


def _model(model: type[BaseModel], path: str) -> list[str]:
    comments = comments_of(model)
    rows, sections = [], []
    for name, field in model.model_fields.items():
        full = f"{path}.{name}" if path else name
        parts = [kind for kind in _members(field.annotation) if isinstance(kind, type) and issubclass(kind, BaseModel)]
        if parts:
            sections += _model(parts[0], full)
            continue
        rows.append([f"`{full}`", _values(field), _default(field, full), comments.get(name, "")])
    heading = [f"## {path}", " ".join(inspect.getdoc(model).split())] if path else ["## Top level"]  # type: ignore[union-attr]
    return [*heading, _table(["field", "values", "default", "meaning"], rows), *sections]


def _values(field: FieldInfo) -> str:
    """Describes the values that a field accepts."""
    choices = [kind for kind in _members(field.annotation) if kind is not type(None)]
    choices = next(
        (list(constraint.values()) for constraint in field.metadata if isinstance(constraint, OneOf)), choices
    )
    if all(isinstance(kind, str) for kind in choices):
        return " or ".join(f"`{kind}`" for kind in choices)
    bounds = {
        name: getattr(constraint, name)
        for constraint in field.metadata
        for name in ("ge", "le")
        if hasattr(constraint, name)
    }
    words = {int: "integer", str: "text", bool: "true or false", dict: "mapping", tuple: "list"}
    text = ", ".join(words.get(typing.get_origin(kind) or kind, str(kind)) for kind in choices)
    if "le" in bounds:
        return f"{text}, {_number(bounds['ge'])} to {_number(bounds['le'])}"
    return f"{text}, {_number(bounds['ge'])} or more" if "ge" in bounds else text


def _members(annotation: Any) -> list[Any]:
    """Returns the alternatives of a union, the values of a literal, or the type inside an annotation."""
    origin = typing.get_origin(annotation)
    if origin in (typing.Union, types.UnionType):
        return [member for part in typing.get_args(annotation) for member in _members(part)]
    if origin is typing.Literal:
        return list(typing.get_args(annotation))
    if origin is typing.Annotated:
        return _members(typing.get_args(annotation)[0])
    return [annotation]


def _number(value: int) -> str:
    """Large bounds as powers, which is what they are."""
    for power in (63, 64, 256):
        if value == 2**power - 1:
            return f"2^{power} - 1"
    return str(value)


def _default(field: FieldInfo, path: str) -> str:
    """Describes a field's default on the default engine."""
    if field.is_required():
        return "required"
    section, _, name = path.rpartition(".")
    value = field.default if field.default is not PydanticUndefined else {}
    value = engine_profile(kinds()[0], None).spec_defaults.get(section, {}).get(name, value)
    if value in (None, {}, ()):
        return "none"
    return f"`{list(value) if isinstance(value, tuple) else str(value).lower() if isinstance(value, bool) else value}`"


def _table(columns: list[str], rows: list[list[str]]) -> str:
    lines = [columns, ["---"] * len(columns), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)


if __name__ == "__main__":
    for page, text in pages().items():
        page.write_text(text, encoding="utf-8")

"""Every command in a message of the source code, Python or Go, works when it is pasted."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from quorumkit.model.advice import COMMAND
from support.pasting import paste
from support.paths import ROOT

NO_MESSAGES = {"cli/main.py", "model/problems.py", "platforms/addons.py", "platforms/compose/render.py"}
"""Files whose texts are help, reference pages, or comments of generated files."""

NO_COMMANDS = re.compile(
    r"quorumkit (marker link|light status|further key|tm (envelope|sender)|history $|private group|group after"
    r"|tag key|announced|link credential|verify$)"
)
"""Texts that are signed or hashed."""

EXAMPLES = {
    "change": "start",
    "command": "logs NODE",
    "way": "node stop NODE",
    "options": "--cometbft 0.40.1",
    "option": "",
    "lost_id": "",
    "_option_for(plan, old)": " --engine-version 1.17.12",
    "_cometbft_option(old, wanted)": "",
    "'' if returning else ' --host ITS_ADDRESS'": " --host ITS_ADDRESS",
}
"""Values for the expressions in f-strings that are more than one argument."""


def python_texts(path: Path) -> Iterator[str]:
    def texts(node: ast.AST) -> Iterator[str]:
        if isinstance(node, ast.JoinedStr):
            yield "".join(map(filled, node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        elif not is_documentation(node):
            for child in ast.iter_child_nodes(node):
                yield from texts(child)

    return texts(ast.parse(path.read_text(encoding="utf-8")))


def is_documentation(node: ast.AST) -> bool:
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return is_docstring or (isinstance(node, ast.keyword) and node.arg == "help")


def filled(part: ast.expr) -> str:
    if isinstance(part, ast.Constant):
        return part.value
    source = ast.unparse(part.value)
    is_relative = re.search(r"\bpath\b", source) and not source.startswith("quoted(")
    return EXAMPLES.get(source, "relative/path" if is_relative else "VALUE")


def go_texts(path: Path) -> Iterator[str]:
    code = re.sub(r'"\s*\+\s*"', "", re.sub(r"(?m)^\s*//.*", "", path.read_text(encoding="utf-8")))
    for text in re.findall(r'"((?:[^"\\\n]|\\.)*)"', code):
        yield re.sub(r"%(\[\d])?[vsd]", "VALUE", text.replace('\\"', '"'))


def all_texts() -> Iterator[tuple[Path, str]]:
    package = ROOT / "src" / "quorumkit"
    for path in [*package.rglob("*.py"), *(ROOT / "rpc").rglob("*.go")]:
        if not re.search("quorumkit [a-z{]", path.read_text(encoding="utf-8")) or path.name.endswith("_test.go"):
            continue
        if path.suffix == ".go":
            yield from ((path, text) for text in go_texts(path))
        elif str(path.relative_to(package)) not in NO_MESSAGES:
            yield from ((path, text) for text in python_texts(path))


def fault_of(command: str) -> str | None:
    try:
        assert "relative/path" not in command, "it has a path without `advice.quoted`"
        paste(f"`{command}`")
    except (click.ClickException, AssertionError, ValueError) as error:
        return error.format_message() if isinstance(error, click.ClickException) else str(error)
    return None


def test_commands_in_messages_work_when_pasted():
    places = {
        command: path.relative_to(ROOT)
        for path, text in all_texts()
        if not NO_COMMANDS.match(text)
        for command in COMMAND.findall(text)
    }
    assert {".py", ".go"} == {path.suffix for path in places.values()}
    faults = [f"{path}: `{command}`: {fault}" for command, path in places.items() if (fault := fault_of(command))]
    assert not faults, "\n".join(["complete these, or leave out `quorumkit` if they are not for the reader:", *faults])


@pytest.mark.parametrize(
    "command",
    [
        "quorumkit node replace",
        "quorumkit node repair NODE disk",
        "quorumkit up mynet",
        "quorumkit up -d mynet",
        "quorumkit accounts shows the balances",
        "quorumkit status --verbose",
    ],
)
def test_commands_that_would_fail_are_found(command):
    assert fault_of(command)

"""Finds the texts of messages in Python and Go sources."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from support.paths import ROOT

PACKAGE = ROOT / "src" / "quorumkit"

_EXAMPLES = {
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


def messages(pattern: str) -> Iterator[tuple[Path, str]]:
    """Yields the texts, without help and docstrings, of the files in which a regular expression matches."""
    for path in [*PACKAGE.rglob("*.py"), *(ROOT / "rpc").rglob("*.go")]:
        if not path.name.endswith("_test.go") and re.search(pattern, path.read_text(encoding="utf-8")):
            yield from ((path, text) for text in (_go_texts if path.suffix == ".go" else _python_texts)(path))


def _python_texts(path: Path) -> Iterator[str]:
    def texts(node: ast.AST) -> Iterator[str]:
        if isinstance(node, ast.JoinedStr):
            yield "".join(map(_filled, node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        elif not _is_documentation(node):
            for child in ast.iter_child_nodes(node):
                yield from texts(child)

    return texts(ast.parse(path.read_text(encoding="utf-8")))


def _is_documentation(node: ast.AST) -> bool:
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return is_docstring or (isinstance(node, ast.keyword) and node.arg == "help")


def _filled(part: ast.expr) -> str:
    if isinstance(part, ast.Constant):
        return part.value
    source = ast.unparse(part.value)
    is_relative = re.search(r"\bpath\b", source) and not source.startswith("quoted(")
    return _EXAMPLES.get(source, "relative/path" if is_relative else "VALUE")


def _go_texts(path: Path) -> Iterator[str]:
    code = re.sub(r'"\s*\+\s*"', "", re.sub(r"(?m)^\s*//.*", "", path.read_text(encoding="utf-8")))
    for text in re.findall(r'"((?:[^"\\\n]|\\.)*)"', code):
        yield re.sub(r"%(\[\d])?[vsd]", "VALUE", text.replace('\\"', '"'))

"""Generates the chart's guides/values.md from the comments in values.yaml. The same comments become the
descriptions in values.schema.json, which editors show. Also writes the chart's data about the engines
(`chart_engines.py`).

    make docs

A comment that begins with `# --` describes the value below it, or all values of the map below it. A test checks that
the files are up to date.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from chart_engines import put_into_schema, template

CHART = Path(__file__).resolve().parent.parent / "charts/quorumkit"
PAGE = CHART / "guides/values.md"
SCHEMA = CHART / "values.schema.json"
ENGINES = CHART / "templates/_engines.tpl"
_HEAD = "<!-- Written by scripts/chart_readme.py from values.yaml; run `make docs` after a change. -->\n\n# Values\n\n"


@dataclass(frozen=True)
class Value:
    """A row of the table."""

    path: str
    default: Any
    text: str


def page() -> str:
    """Returns the text of the page."""
    rows = "".join(f"| `{value.path}` | {_cell(value.default)} | {value.text} |\n" for value in documented_values())
    return f"{_HEAD}| Value | Default | What it does |\n| --- | --- | --- |\n{rows}"


def schema() -> str:
    """Returns the text of the schema, with descriptions and the engines' kinds."""
    whole = json.loads(SCHEMA.read_text(encoding="utf-8"))
    put_into_schema(whole)
    for value in documented_values():
        at = whole
        for part in value.path.split("."):
            at = at["properties"][part]
        rest = {key: inner for key, inner in at.items() if key != "description"}
        at.clear()
        at.update({"description": value.text, **rest})
    return json.dumps(whole, indent=2, ensure_ascii=False) + "\n"


def documented_values() -> list[Value]:
    """Returns the values with a `# --` comment, in the order of the file.

    Raises:
        ValueError: a value has none, and no map above it has one either.
    """
    text = (CHART / "values.yaml").read_text(encoding="utf-8")
    defaults = YAML(typ="safe", pure=True).load(text)
    found = [Value(path, _at(defaults, path), comment) for path, comment in _comments(text)]
    covered = {value.path for value in found}
    for path in _leaves(defaults):
        parts = path.split(".")
        if not any(".".join(parts[:end]) in covered for end in range(1, len(parts) + 1)):
            raise ValueError(f"values.yaml: {path} has no `# --` comment")
    return found


def _comments(text: str) -> Iterator[tuple[str, str]]:
    """Yields paths with their descriptions."""
    path: list[tuple[int, str]] = []
    comment: list[str] = []
    for line in text.splitlines():
        stripped = line.strip()
        if stripped.startswith("# -- "):
            comment = [stripped.removeprefix("# -- ")]
        elif stripped.startswith("#") and comment:
            comment.append(stripped.removeprefix("#").strip())
        elif match := re.match(r"( *)([A-Za-z]\w*):", line):
            indent = len(match[1])
            path = [(depth, name) for depth, name in path if depth < indent] + [(indent, match[2])]
            if comment:
                yield ".".join(name for _, name in path), " ".join(comment)
            comment = []
        else:
            comment = []


def _at(values: Any, path: str) -> Any:
    for part in path.split("."):
        values = values[part]
    return values


def _leaves(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from _leaves(inner, f"{path}.{name}" if path else name)
    else:
        yield path


def _cell(default: Any) -> str:
    if isinstance(default, dict) and default:
        return "see values.yaml"
    return f"`{json.dumps(default)}`"


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
    SCHEMA.write_text(schema(), encoding="utf-8")
    ENGINES.write_text(template(), encoding="utf-8")

"""Results of commands, and the fields that programs of users read in them."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

COMMAND = [sys.executable, "-P", "-m", "quorumkit"]


@dataclass
class Result:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


_PRINTED = json.loads((Path(__file__).parent.parent / "data/earlier/printed.json").read_bytes())
"""Output of release 0.2.0 with `--json`, by command."""

_DIFFERS = {"figures", "processes", "memory", "further_keys"}
"""Fields whose own fields depend on the client and the moment."""


def check_fields(arguments: Sequence[str | Path], result: Result) -> None:
    """Fails if a command's JSON output lacks a field that release 0.2.0 printed."""
    words = [str(argument) for argument in arguments]
    then = _PRINTED.get(" ".join(words[:2]), _PRINTED.get(words[0]))
    if "--json" in words and "--dry-run" not in words and result.code == 0 and then is not None:
        assert [*lost_fields(then, result.json)] == [], f"programs of users read these fields of {words[0]}"


def lost_fields(then: Any, now: Any, path: str = "") -> Iterator[str]:
    """Returns the paths of the fields that `then` has and `now` lacks."""
    if isinstance(then, list) and isinstance(now, list) and then:
        for item in now:
            yield from lost_fields(then[0], item, f"{path}[]")
    elif isinstance(then, dict) and isinstance(now, dict):
        for name, value in then.items():
            if re.fullmatch(r"node\d+", name):  # by node
                for item in now.values():
                    yield from lost_fields(value, item, f"{path}.*")
            elif name not in now:
                yield f"{path}.{name}"
            elif name not in _DIFFERS:
                yield from lost_fields(value, now[name], f"{path}.{name}")

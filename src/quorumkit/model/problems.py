"""Problems of a node, as `status`, `check`, `doctor`, `up`, the dashboard and the metrics show them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields
from typing import Any


@dataclass(frozen=True)
class Problem:
    """One thing that is wrong, as one node sees it."""

    code: str
    """The kind of problem, such as `validator_absent`. Programs and alerts rely on it, so it never changes."""
    text: str
    """What is wrong, as a sentence that can follow the node's name."""
    remedy: str
    """What the operator can do; empty if the text says it."""
    member: str | None = None
    """The name of the other member that the problem concerns, if any."""
    warning: bool = False
    """Whether all still works. `check` shows a warning, but passes."""

    @property
    def names_an_absent_member(self) -> bool:
        return self.member is not None and self.code.endswith("_absent")

    def __str__(self) -> str:
        return f"{self.text}: {self.remedy}" if self.remedy else self.text

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Problem:
        return cls(**{each.name: value[each.name] for each in fields(cls) if each.name in value})


class ProblemList:
    """Collects the problems that the parts of one node report."""

    def __init__(self, changed: Callable[[], None] = lambda: None) -> None:
        self._changed = changed
        self._by_source: dict[str, tuple[Problem, ...]] = {}

    def set(self, source: str, problems: Iterable[Problem]) -> None:
        """Replaces all problems of one source; none means that they are solved."""
        found = tuple(problems)
        if found != self._by_source.get(source, ()):
            self._by_source[source] = found
            self._changed()

    @property
    def all(self) -> list[Problem]:
        return [*dict.fromkeys(problem for found in self._by_source.values() for problem in found)]

"""The versions that a node runs, and the rule by which it chooses its CometBFT. Pure.

A patch release of CometBFT may make blocks that the release before it rejects. The nodes of a network switch to such a
release together. Until then, a node that has installed it keeps running an earlier one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

from quorumkit.model.values import version_numbers

VERSION = r"(?:0|[1-9][0-9]{0,3})(?:\.(?:0|[1-9][0-9]{0,3})){2}"
"""Pattern of a client's version."""

FIRST_COMETBFT = "0.40.0"
"""The version of all networks from before nodes agreed on one."""

SWITCHES = ("0.40.1",)
"""The known releases that nodes switch to together; validators name further ones by vote. With an even number of
signatures, 0.40.1 gives a block the later of the two middle times, and 0.40.0 accepts only the earlier."""


def is_at_least(version: str, other: str) -> bool:
    return version_numbers(version) >= version_numbers(other)


def newest_of(versions: Iterable[str]) -> str:
    return max(versions, key=version_numbers)


@dataclass(frozen=True)
class Versions:
    """The versions of one node. The defaults describe a node of a release that does not report its versions."""

    quorumkit: str | None = None
    geth: str | None = None
    cometbft: str = FIRST_COMETBFT
    installed: tuple[str, ...] = (FIRST_COMETBFT,)
    """The versions of CometBFT that the node has."""
    agreed: str = FIRST_COMETBFT
    """The version of the network's last switch."""
    planned: tuple[str, ...] = ()
    """Versions for which the validators have voted a time that has not come yet."""

    def has(self, version: str) -> bool:
        """Returns whether the node can follow a switch to that version."""
        return is_at_least(newest_of(self.installed), version)

    @property
    def next_switch(self) -> str | None:
        """The first version that the node must not run yet."""
        later = (each for each in (*SWITCHES, *self.planned) if not is_at_least(self.agreed, each))
        return min(later, key=version_numbers, default=None)

    @property
    def fitting(self) -> list[str]:
        """The installed versions that work together with the network's."""
        return [
            each
            for each in self.installed
            if is_at_least(each, self.agreed) and not (self.next_switch and is_at_least(each, self.next_switch))
        ]

    @property
    def to_run(self) -> str:
        """The version to start. If none fits, a later one is better, as it usually accepts the others' blocks."""
        return newest_of(self.fitting or self.installed)

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Versions:
        """Checks all texts, as they may come from another member.

        Raises:
            ValueError, KeyError, TypeError: `value` is something else.
        """
        return cls(
            None if value["quorumkit"] is None else _checked(value["quorumkit"], "[0-9][0-9A-Za-z.+-]{0,47}"),
            None if value["geth"] is None else _checked(value["geth"]),
            _checked(value["cometbft"]),
            tuple(map(_checked, value["installed"][-16:] or [value["cometbft"]])),
            _checked(value["agreed"]),
            tuple(map(_checked, value["planned"][:16])),
        )


def _checked(text: str, pattern: str = VERSION) -> str:
    if not re.fullmatch(pattern, text):
        raise ValueError("not a version")
    return text

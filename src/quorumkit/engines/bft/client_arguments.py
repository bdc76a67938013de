"""Reads the user's own flags for geth (`engine.client_arguments`) that other parts of a node must follow. Pure."""

from __future__ import annotations

from collections.abc import Sequence

_FALSE = ("0", "f", "F", "false", "FALSE", "False")  # Go's strconv.ParseBool


def _value(arguments: Sequence[str], flag: str) -> str | None:
    """Returns the last value of a flag; an empty text if it has none, and None if the flag is missing."""
    values = [value for name, _, value in (each.partition("=") for each in arguments) if name == f"--{flag}"]
    return values[-1] if values else None


def pool_limit(arguments: Sequence[str], name: str, default: int) -> int:
    """Returns the value of the flag `--txpool.NAME`, or `default`."""
    value = _value(arguments, f"txpool.{name}") or ""
    return int(value) if value.isascii() and value.isdecimal() and int(value) else default


def uses_geth_log_index(arguments: Sequence[str]) -> bool:
    """Returns whether geth keeps its own log index: for its GraphQL, or because the user has set flags of the index."""
    if (disable := _value(arguments, "history.logs.disable")) is not None:
        return disable in _FALSE
    graphql = _value(arguments, "graphql")
    has_flags = any(_value(arguments, flag) is not None for flag in ("history.logs", "history.logs.export"))
    return has_flags or (graphql is not None and graphql not in _FALSE)

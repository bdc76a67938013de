"""A log that tests can read."""

from __future__ import annotations


class Log:
    """A `LogSink` that keeps the lines."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def line(self, text: str) -> None:
        self.lines.append(text)

    def close(self) -> None:
        pass

    def __contains__(self, text: str) -> bool:
        """Returns whether any line contains that text."""
        return any(text in line for line in self.lines)

"""Rough durations and sizes in words."""

from __future__ import annotations


def duration_words(seconds: float) -> str:
    """Returns a rough duration, such as `40 seconds` or `3 days`."""
    units = ((86_400, "days"), (3600, "hours"), (60, "minutes"))
    size, unit = next((each for each in units if seconds >= 2 * each[0]), (1, "seconds"))
    return f"{max(seconds / size, 2):,.0f} {unit}"


def size_words(size: float) -> str:
    """Returns a number of bytes, such as `77 MB` or `1.3 GB`."""
    units = ((1e12, "TB"), (1e9, "GB"), (1e6, "MB"))
    factor, unit = next((each for each in units if size >= each[0]), (1e3, "KB"))
    return f"{size / factor:,.{1 if size < 10 * factor else 0}f} {unit}"

"""The spec's section `backup`, and the addresses of the places that keep backups."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Annotated

from pydantic import AfterValidator, Field

from quorumkit.model.recipients import keys_in, recipient_of
from quorumkit.model.values import Part

_ADDRESS = re.compile(r"(s3|gs|az)://[a-z0-9][a-z0-9._-]*(/[A-Za-z0-9_=-][A-Za-z0-9._=-]*)*/?")
_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_NAMED = {
    "@hourly": "0 * * * *",
    **dict.fromkeys(["@daily", "@midnight"], "0 0 * * *"),
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    **dict.fromkeys(["@yearly", "@annually"], "0 0 1 1 *"),
}


def is_address(text: str) -> bool:
    """Returns whether a text is meant as the address of an object store, and not as a path."""
    return _SCHEME.match(text) is not None


def checked_address(text: str) -> str:
    """Raises ValueError unless the text is an address in an object store. The error does not repeat the text, which may
    contain a password."""
    if not _ADDRESS.fullmatch(text):
        raise ValueError(
            "not an address such as s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER, whose folders "
            "have only letters, digits and . _ = -"
        )
    return text


def _place(text: str) -> str:
    if is_address(text):
        return checked_address(text)
    if not text.startswith("/") or "\0" in text:
        raise ValueError(f"{text!r} is neither an absolute path nor an address such as s3://BUCKET/FOLDER")
    return text


def _next_time(schedule: str, after: float) -> float:
    from cronsim import CronSim

    return next(CronSim(schedule, datetime.fromtimestamp(after, UTC))).timestamp()


def _schedule(text: str) -> str:
    from cronsim import CronSimError

    text = _NAMED.get(text.strip().lower(), text)
    try:
        _next_time(text, 0)
    except (CronSimError, StopIteration) as error:
        raise ValueError(
            f"{text!r} is not a schedule of cron, such as '0 2 * * *' ({str(error) or 'that time never comes'})"
        ) from None
    return text


def _recipient(text: str) -> str:
    try:
        keys_in(text)
    except ValueError as error:
        try:  # earlier releases stored values of which they read only the first key; a backup reports the others
            recipient_of(text)
        except ValueError:
            raise error from None
    return text


class BackupSpec(Part):
    """Scheduled backups, which the node program makes while the node runs. Only with bft. See docs/how-to/backup.md."""

    to: Annotated[str, AfterValidator(_place)]
    """Where the backups go: `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER`, `az://CONTAINER/FOLDER`, or the absolute path
    of a directory that exists. The credentials are the store's usual environment variables."""
    schedule: Annotated[str, AfterValidator(_schedule)] = "0 2 * * *"
    """When to make a backup, in UTC: five fields as in a crontab, or a name such as `@daily`. Of six fields, the first
    is the second. A change of keys or validators is followed by a backup too."""
    keep: int = Field(default=14, ge=1)
    """How many scheduled backups to keep. Older ones are deleted after a new one has arrived."""
    recipients: tuple[Annotated[str, AfterValidator(_recipient)], ...] = Field(min_length=1, strict=False)
    """Public keys of age (`age1…`) or SSH. Each of their private keys opens the backups; keep those elsewhere."""

    def next_time(self, after: float) -> float:
        """Returns the schedule's first time after `after`, both in seconds since 1970."""
        return _next_time(self.schedule, after)

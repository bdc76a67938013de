"""Log messages of geth and its forks."""

from __future__ import annotations

import re

from quorumkit.engines.process_spec import RepeatedLine

_FATAL = re.compile(
    r"^Fatal: (?P<fatal>.*)|^CRIT .*?\] (?P<critical>.*)|^panic: (?P<panic>.*)|^(?P<usage>flag provided but .*)"
)
_LOW_DISK = re.compile(r"^ERROR\s*\[[^]]*\] Low disk space\. .*?available=(\S+ ?[KMG]?i?B?)")
"""At this limit, a client exits with code 0 (cmd/utils/cmd.go, monitorFreeDiskSpace)."""
_CANNOT_WRITE = re.compile(r"^panic: \(\*withstack\.withStack\) 0x")
"""The database makes the client exit like this if a write fails. It prints the memory address of the error in place of
its text (pebble, db.go, rotateWAL)."""
_DATABASE_FAILED = re.compile(r"^ERROR\s*\[[^]]*\] RPC method engine_\w+ crashed: (.*)")
"""geth logs this if its database fails to write, for example to a full disk, during a call from consensus
(rpc/service.go). geth continues to run and answer, but the database stays locked, so it accepts no more blocks."""

SIGNED_RECENTLY = RepeatedLine(
    # Clique's validators take turns, and geth warns whenever this node had a recent turn.
    re.compile(
        r'^WARN \[[^]]*\] Block sealing failed\s+err="signed recently, must wait for others"\s*$'
        r"|^INFO \[[^]]*\] Signed recently, must wait for others\s*$"
    ),
    "signed recently, must wait for others",
)


def is_hang_message(line: str) -> bool:
    """Returns whether a line of the client's log says that it permanently stopped accepting blocks, although it still
    runs."""
    return _DATABASE_FAILED.match(line) is not None


def exit_reason(line: str) -> str | None:
    """Returns the reason for the client's exit, if a line of its log has it."""
    if low := _LOW_DISK.match(line):
        return f"low disk space: the client stops itself when only {low[1].strip()} are left"
    if _CANNOT_WRITE.match(line):
        return "the database cannot be written: no space left on device, or a disk error"
    if crashed := _DATABASE_FAILED.match(line):
        return crashed[1].strip()
    match = _FATAL.match(line)
    return next(filter(None, match.groups())).strip() if match else None

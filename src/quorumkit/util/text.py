"""Reads text from users: files, standard input and environment variables.

Programs save the same text in different ways: Notepad may add a byte-order mark, PowerShell writes UTF-16, and a
variable that is set from a file often ends with a line end. Encodings with a byte-order mark are decoded; other
encodings than UTF-8 are refused, not guessed.
"""

from __future__ import annotations

import codecs
import io
import os
import string
import sys
from pathlib import Path
from typing import BinaryIO

from quorumkit.errors import UsageError

_PIECE_SIZE = 2**20

MAX_TEXT_SIZE = 2**20
"""Maximum bytes of a text that a user types, such as a passphrase or a list of words."""
MAX_DATA_SIZE = 2**30
"""Maximum bytes of a text that programs write, such as the accounts of a chain."""


class UnreadableTextError(UsageError):
    """The content is not text in a known encoding, or is too long."""


def decode_text(content: bytes, source: object) -> str:
    """Decodes UTF-8 with or without a byte-order mark, or UTF-16 with one. Line ends become line feeds.

    Raises:
        UnreadableTextError: the content has another encoding; the message begins with `source`.
    """
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise UnreadableTextError(f"{source}: line {line} is not UTF-8 text", hint="save it as UTF-8") from None
    if "\0" * 4 in text:
        raise UnreadableTextError(f"{source}: not text, or damaged", hint="check the path, or restore it from a backup")
    if "\0" in text:
        raise UnreadableTextError(f"{source}: not text, or UTF-16 without a byte-order mark", hint="save it as UTF-8")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def read_text(path: Path, *, max_size: int = MAX_TEXT_SIZE) -> str:
    """Reads a text file: see `decode_text`.

    Raises:
        UnreadableTextError: the file is not text, or has more than `max_size` bytes.
        OSError: the file cannot be read.
    """
    with path.open("rb") as file:
        return read_stream(file, path, max_size=max_size)


def read_stdin() -> str:
    """Reads text from standard input, like `read_text`."""
    return read_stream(sys.stdin.buffer, "standard input")


def read_stream(stream: BinaryIO, source: object, *, max_size: int = MAX_TEXT_SIZE) -> str:
    """Reads the rest of a stream as text, like `read_text`."""
    content = io.BytesIO()
    # In pieces, as `read` reserves the memory for all that it is asked for.
    while piece := stream.read(size := min(_PIECE_SIZE, max_size + 1 - content.tell())):
        content.write(piece)
        if len(piece) < size:  # a terminal would wait for a second Ctrl-D
            break
    if content.tell() > max_size:
        raise UnreadableTextError(f"{source}: more than {max_size:,} bytes", hint="check that it is the right file")
    return decode_text(content.getvalue(), source)


def read_variable(name: str) -> str | None:
    """The value of an environment variable, without line ends at its end; None if the variable is not set.

    Raises:
        UnreadableTextError: the value is not UTF-8.
    """
    value = os.environb.get(name.encode())
    return None if value is None else decode_text(value, name).rstrip("\n")


def read_path_variable(name: str) -> Path | None:
    """The path in an environment variable, without line ends at its end; None if the variable is empty or not set."""
    value = os.environ.get(name, "").rstrip("\r\n")
    return Path(value) if value else None


def trim_variables() -> None:
    """Removes line ends at the end of Quorumkit's environment variables, for the options that they set."""
    for name, value in [*os.environ.items()]:
        if name.startswith("QUORUMKIT_") and value.endswith(("\r", "\n")):
            os.environ[name] = value.rstrip("\r\n")


def secret_bytes(content: bytes) -> bytes:
    """A secret from a file's content, without surrounding white space. Text gives the same secret in every encoding;
    content that is not text is used as it is."""
    try:
        return decode_text(content, "secret").strip(string.whitespace).encode()
    except UnreadableTextError:
        return content.strip()

"""Format and encryption of backup files.

A backup is a plain tar file with a public description, the encrypted key if a passphrase is used, and the encrypted
contents. It can be opened without Quorumkit, with `tar`, `age` and `zstd`.

    backup.json            format, network, time; for information only
    identity.age           only with a passphrase (see `Lock`)
    contents.tar.zst.age   all files

A tar header needs the size of the contents, which a pipe cannot add afterwards. So in a backup that was written to a
pipe (format 2) the tar file ends after the key, and the contents follow from byte 4096 on.
"""

from __future__ import annotations

import contextlib
import functools
import io
import json
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from io import BufferedIOBase
from pathlib import Path
from typing import IO, Any, cast

from quorumkit.backup.objects import StoredBackup
from quorumkit.errors import CorruptFileError, NewerFormatError, QuorumkitError, UsageError
from quorumkit.model.recipients import recipient_of, usable_keys
from quorumkit.util.files import new_file
from quorumkit.util.tar import BLOCK, END, NoHeader, header, padding, read_header
from quorumkit.util.text import UnreadableTextError, read_text

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd


FORMAT, _PIPED_FORMAT = 1, 2
_PIPED_BEGIN = 4096  # bytes
_ABOUT, _IDENTITY, _CONTENTS = "backup.json", "identity.age", "contents.tar.zst.age"
_ABOUT_SIZE = 1024  # bytes; fixed, as it is written again at the end
_MAX_IDENTITY_SIZE = 65536  # bytes
_BUFFER = 1 << 20
_LEVEL = 3
_MAX_WORKERS = 4
_JOB_SIZE = 4 << 20  # bytes; half of zstd's own choice, which saves memory in each worker

_COPY_AGAIN = "copy it again, or take another backup"


@dataclass(frozen=True)
class About:
    """Public description of a backup, readable without its key."""

    network: str
    made: str
    """Start time of the backup (ISO 8601, UTC)."""
    size: int = 0
    """Total size of the files in the backup, in bytes."""
    format: int = FORMAT

    def to_bytes(self) -> bytes:
        return json.dumps(asdict(self)).encode().ljust(_ABOUT_SIZE - 1) + b"\n"


class Pipe:
    """Standard input or output as the place of one backup."""

    written = 0
    """Bytes that were written so far."""

    def __str__(self) -> str:
        return "-"

    def exists(self) -> bool:
        return True

    def write(self, data: bytes) -> int:
        self.written += len(data)
        return sys.stdout.buffer.write(data)

    def flush(self) -> None:
        sys.stdout.buffer.flush()

    @functools.cached_property
    def beginning(self) -> bytes:
        """The first bytes of the input, which have the whole header."""
        return sys.stdin.buffer.read(_PIPED_BEGIN)


Location = Path | StoredBackup | Pipe
"""The place of one backup."""


@dataclass(frozen=True)
class BackupFile:
    """Backup whose header was read, but not its encrypted contents."""

    path: Location
    about: About
    identity: bytes | None
    begin: int
    """Offset of the encrypted contents in the file."""
    size: int | None
    """Their size; None if they reach to the end."""


@contextlib.contextmanager
def write_encrypted(path: Location, lock: Lock, about: About, size: Callable[[], int]) -> Iterator[BufferedIOBase]:
    """Opens a stream for the contents of a new backup. The file, which only its owner can read, appears when the `with`
    block has succeeded and all data is on disk; after an error nothing remains. `size` returns the final `About.size`.

    Raises:
        UsageError: the file already exists.
        OSError: the file cannot be written.
    """
    identity = b"" if lock.identity is None else _entry(_IDENTITY, lock.identity)
    if isinstance(path, Pipe):
        path.write(
            (_entry(_ABOUT, replace(about, format=_PIPED_FORMAT).to_bytes()) + identity).ljust(_PIPED_BEGIN, b"\0")
        )
        with _encrypted(cast("IO[bytes]", path), lock) as stream:
            yield stream
        path.flush()
        return
    with new_file(path) if isinstance(path, Path) else path.create() as file:
        file.write(_entry(_ABOUT, about.to_bytes()) + identity)
        file.write(header(_CONTENTS, 0))
        begin = file.tell()
        with _encrypted(file, lock) as stream:
            yield stream
        length = file.tell() - begin
        file.write(padding(length) + END)
        file.seek(begin - BLOCK)
        file.write(header(_CONTENTS, length))
        file.seek(0)
        file.write(_entry(_ABOUT, About(about.network, about.made, size()).to_bytes()))


def read_backup_header(path: Location) -> BackupFile:
    """Reads a backup's header, which needs no key.

    Raises:
        CorruptFileError: the file is not a backup, or incomplete.
        NewerFormatError: a newer Quorumkit created the backup.
    """
    with io.BytesIO(path.beginning) if isinstance(path, Pipe) else path.open("rb") as file:
        entries: dict[str, bytes] = {}
        while True:
            try:
                head = read_header(cast("BufferedIOBase", file))
            except NoHeader:
                head = None
            if head is None and _ABOUT in entries and (about := _read_about(entries[_ABOUT], path)).format > FORMAT:
                return BackupFile(path, about, entries.get(_IDENTITY), _PIPED_BEGIN, None)
            if head is None or (head.name != _CONTENTS and head.size > _MAX_IDENTITY_SIZE) or head.name in entries:
                raise _not_a_backup(path)
            if head.name == _CONTENTS:
                break
            entries[head.name] = file.read(head.size)
            file.seek(len(padding(head.size)), os.SEEK_CUR)
        begin, whole = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(begin + head.size)
        rest = file.read(2 * len(END))
    about = _read_about(entries.get(_ABOUT, b""), path)
    if isinstance(path, Pipe):  # its end is not known yet; age notices if it is cut off
        return BackupFile(path, about, entries.get(_IDENTITY), begin, head.size)
    if head.size == 0 or whole < begin + head.size:
        raise CorruptFileError(f"{path}: cut off after {whole} bytes", hint=_COPY_AGAIN)
    if rest != padding(head.size) + END:
        raise CorruptFileError(f"{path}: damaged at its end", hint=_COPY_AGAIN)
    return BackupFile(path, about, entries.get(_IDENTITY), begin, head.size)


@contextlib.contextmanager
def open_encrypted(backup: BackupFile, opening: DecryptionKeys) -> Iterator[BufferedIOBase]:
    """Opens the stream of a backup's contents. If the file is damaged, reports that in place of the reader's error.

    Raises:
        UsageError: the key is wrong.
        CorruptFileError: the file is damaged.
    """
    import pyrage

    identities = identities_of(opening, backup.identity)
    failure: list[BaseException] = []
    reading, writing = os.pipe()

    def decrypt() -> None:
        try:
            with os.fdopen(writing, "wb", _BUFFER) as pipe, _contents(backup) as contents:
                try:
                    pyrage.decrypt_io(contents, pipe, identities)
                finally:
                    failure.extend(contents.failures)
        except BrokenPipeError:
            pass  # the reader has finished early
        except BaseException as error:
            failure.append(error)

    thread = threading.Thread(target=decrypt, name="decrypt")
    thread.start()
    broken: Exception | None = None
    try:
        with os.fdopen(reading, "rb", _BUFFER) as pipe, zstd.ZstdFile(pipe) as stream:
            yield stream
    except Exception as error:
        broken = error
    finally:
        thread.join()
    if failure:
        raise _why_not_decrypted(failure[0], backup) from None
    if isinstance(broken, zstd.ZstdError | EOFError):
        raise CorruptFileError(f"{backup.path}: its contents are not a backup's ({broken})") from None
    if broken is not None:
        raise broken


@contextlib.contextmanager
def _contents(backup: BackupFile) -> Iterator[_Part]:
    if isinstance(backup.path, Pipe):
        yield _Part(sys.stdin.buffer, backup.size, backup.path.beginning[backup.begin :])
        return
    with backup.path.open("rb") as file:
        file.seek(backup.begin)
        yield _Part(file, backup.size)


class _Part:
    """File object for a part of a file, of which `first` has been read already."""

    def __init__(self, file: IO[bytes], size: int | None, first: bytes = b"") -> None:
        self._file, self._first = file, io.BytesIO(first)
        self._left = sys.maxsize if size is None else size
        self.failures: list[QuorumkitError] = []
        """Errors of the store, which age would report as damage."""

    def read(self, size: int = -1) -> bytes:
        size = self._left if size < 0 else min(size, self._left)
        try:
            data = self._first.read(size) or self._file.read(size)
        except QuorumkitError as error:
            self.failures.append(error)
            raise
        self._left -= len(data)
        return data


def _why_not_decrypted(error: BaseException, backup: BackupFile) -> BaseException:
    import pyrage

    if isinstance(error, pyrage.DecryptError) and backup.identity is None:
        return UsageError(f"{backup.path}: none of the given keys opens it", hint="give another key: --identity FILE")
    # age reports damaged data as an OSError without a number.
    if isinstance(error, pyrage.DecryptError) or (isinstance(error, OSError) and error.errno is None):
        return CorruptFileError(f"{backup.path}: damaged", hint=_COPY_AGAIN)
    return error


@contextlib.contextmanager
def _encrypted(file: IO[bytes], lock: Lock) -> Iterator[BufferedIOBase]:
    """Opens a stream that compresses and encrypts into the file, in separate threads."""
    import pyrage

    failure: list[BaseException] = []
    reading, writing = os.pipe()

    def encrypt() -> None:
        try:
            with os.fdopen(reading, "rb", _BUFFER) as pipe:
                pyrage.encrypt_io(pipe, file, lock.recipients)
        except BaseException as error:
            failure.append(error)

    thread = threading.Thread(target=encrypt, name="encrypt")
    thread.start()
    options: dict[int, int] = {
        zstd.CompressionParameter.compression_level: _LEVEL,
        zstd.CompressionParameter.checksum_flag: 1,
        zstd.CompressionParameter.nb_workers: min(os.cpu_count() or 1, _MAX_WORKERS),
        zstd.CompressionParameter.job_size: _JOB_SIZE,
    }
    broken: BrokenPipeError | None = None
    try:
        with os.fdopen(writing, "wb", _BUFFER) as pipe, zstd.ZstdFile(pipe, "w", options=options) as stream:
            yield stream
    except BrokenPipeError as error:  # the other thread has failed, and has the reason
        broken = error
    finally:
        thread.join()
    if failure:
        raise getattr(file, "failure", None) or failure[0]
    if broken is not None:
        raise broken


def _entry(name: str, content: bytes) -> bytes:
    return header(name, len(content)) + content + padding(len(content))


def _read_about(content: bytes, path: Location) -> About:
    try:
        value: dict[str, Any] = json.loads(content)
        written = value["format"]
        if isinstance(written, int) and written > _PIPED_FORMAT:
            raise NewerFormatError(
                f"{path}: created by a newer Quorumkit (format {written})",
                hint="install the newer version: pip install --upgrade quorumkit",
            )
        about = About(str(value["network"]), str(value["made"]), int(value["size"]))
        about = replace(about, format=_PIPED_FORMAT) if written == _PIPED_FORMAT and not about.size else about
    except (ValueError, KeyError, TypeError):
        raise _not_a_backup(path) from None
    if about.to_bytes() != content:
        raise CorruptFileError(f"{path}: damaged at its beginning", hint=_COPY_AGAIN)
    return about


def _not_a_backup(path: Location) -> CorruptFileError:
    return CorruptFileError(f"{path}: not a Quorumkit backup, or cut off near its beginning")


# Encrypts and decrypts backups with age's keys (https://age-encryption.org/v1).
#
# age can stream with public keys, but with a passphrase it needs all data in memory. So a backup with a passphrase has
# its own age key, which is stored next to the contents and encrypted with the passphrase. age calls this an encrypted
# identity file (`age --decrypt --identity`).


_LEAST_WORK = 15
"""Minimum work factor of scrypt, as a power of two: 32 MiB of memory for each guess."""
_TRIES = 5
"""Attempts to let age measure the machine's speed before giving up."""


@dataclass(frozen=True)
class Lock:
    """Keys that encrypt a backup."""

    recipients: Sequence[Any]
    """age's public keys."""
    identity: bytes | None = None
    """Matching private key, encrypted with a passphrase; None if users have their own keys."""


@dataclass(frozen=True)
class DecryptionKeys:
    """Passphrases and private keys that may decrypt a backup."""

    passphrases: Callable[[], Sequence[str]]
    """Returns the passphrases to try, the most likely first. Called only if the backup needs a passphrase. Raises
    UsageError if there is none."""
    identities: Sequence[Path] = ()
    """Files with private keys of age or SSH."""


def key_from_passphrase(passphrase: str) -> Lock:
    """Creates a key that a passphrase protects. Takes about a second, like each guess of an attacker. age measures this
    time, which gives a weak protection on a busy machine, so weak results are discarded."""
    import pyrage

    identity = pyrage.x25519.Identity.generate()
    tries = (pyrage.passphrase.encrypt(f"{identity}\n".encode(), passphrase) for _ in range(_TRIES))
    encrypted = next((each for each in tries if _work_of(each) >= _LEAST_WORK), None)
    if encrypted is None:
        raise QuorumkitError("this machine is too busy to protect the passphrase well", hint="try again in a while")
    return Lock([identity.to_public()], encrypted)


def key_for_recipients(recipients: Sequence[str], source: str = "--recipient") -> Lock:
    """Creates a lock for the owners of public keys: `age1…`, `ssh-ed25519 …` or `ssh-rsa …`.

    Raises:
        UsageError: a text is not a public key.
    """
    try:
        return Lock([*map(recipient_of, usable_keys(recipients))])
    except ValueError as error:
        raise UsageError(f"{source}: {error}", hint="create a key pair with age-keygen") from None


def identities_of(opening: DecryptionKeys, encrypted: bytes | None) -> list[Any]:
    """Returns the private keys that decrypt a backup; `encrypted` is `Lock.identity`.

    Raises:
        UsageError: there are no keys, or the passphrase is wrong.
    """
    if encrypted is None:
        if not opening.identities:
            raise UsageError("the backup is encrypted to a public key", hint="give the private key: --identity FILE")
        return [identity for path in opening.identities for identity in _read(path)]
    for passphrase in opening.passphrases():
        if identity := _decrypted(encrypted, passphrase):
            return [identity]
    raise UsageError("wrong passphrase", hint="use the passphrase that was given when the backup was created")


def _decrypted(encrypted: bytes, passphrase: str) -> Any:
    """Decrypts the private key; returns None if the passphrase is wrong."""
    import pyrage

    for _ in range(_TRIES):
        try:
            text = pyrage.passphrase.decrypt(encrypted, passphrase)
            return pyrage.x25519.Identity.from_str(text.decode().strip())
        except (pyrage.DecryptError, pyrage.IdentityError, UnicodeDecodeError) as error:
            if "xcessive work" not in str(error):
                return None
    raise QuorumkitError(
        "this machine is too slow or too busy to check the passphrase", hint="try again, or use another machine"
    )


def _work_of(encrypted: bytes) -> int:
    """Reads the work factor from the header's second line: `-> scrypt SALT WORK` (age-encryption.org/v1)."""
    return int(encrypted.split(b"\n", 2)[1].split()[-1])


def _read(path: Path) -> list[Any]:
    """Reads private keys from a file: an SSH key, or age keys, one per line with comments."""
    import pyrage

    lines: list[str] = []
    with contextlib.suppress(UnreadableTextError):
        lines = [line.strip() for line in read_text(path).strip().splitlines()]
    found: list[Any] = []
    hint = "give a key of age-keygen, but no post-quantum one; if the file has a passphrase, run age --decrypt first"
    if lines and lines[0].endswith("PRIVATE KEY-----"):
        hint = "only Ed25519 and RSA work; `ssh-keygen -p -N '' -f COPY` removes a passphrase, and converts PKCS#8"
        with contextlib.suppress(pyrage.IdentityError, ValueError):
            found.append(pyrage.ssh.Identity.from_buffer("\n".join([*lines, ""]).encode()))
    for line in lines:
        with contextlib.suppress(pyrage.IdentityError):  # a comment, or a key of another kind
            found.append(pyrage.x25519.Identity.from_str(line))
    if not found:
        raise UsageError(f"{path}: no usable private key", hint=hint)
    return found

"""Seals, unseals and lists the keys in a node's directory, and hands sealed keys to the node's processes."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorumkit.engines.process_spec import KeyFile
from quorumkit.errors import KeyServiceError, NodeError, UsageError
from quorumkit.ethereum.keystores import opens
from quorumkit.model.device_key import device_key
from quorumkit.model.key_files import (
    INHERITED,
    PAYLOADS_KEY,
    PRIVATE_STATE_KEY,
    guard_nodekey,
    is_sealed,
    key_files,
    read_key,
    write_key,
)
from quorumkit.model.node_keys import PASSWORD
from quorumkit.model.seal import (
    SEAL_NAME,
    KeysSpec,
    data_key,
    if_sealing,
    open_offline,
    own_credentials,
    read_seal,
    using_credentials,
    write_seal,
)
from quorumkit.model.stores import PRIVATE_HISTORY
from quorumkit.util.credentials import updated, without_credentials
from quorumkit.util.files import SECRET_MODE, private_directory, remove_abandoned, sync_directory, write_atomic
from quorumkit.util.memory_files import memory_file
from quorumkit.util.tasks import Backoff

WAITING = "waiting for its key service"
"""The start of the reason in such a node's status."""

SERVICE_FAILS, TOKEN_EXPIRES = "key_service_fails", "key_token_expires"
"""Codes of the problems of a running node whose next start would fail."""

_FIRST_RETRY, _LAST_RETRY = 0.5, 10.0
"""Seconds between two attempts to reach the key service."""


def seal_node(directory: Path, wanted: KeysSpec | None, *, rewrap: bool = False) -> None:
    """Opens a node's seal, and seals every key that is still in the clear. Creates the seal if `wanted` asks for one,
    and changes it if `wanted` differs; with `rewrap` it wraps the data key anew in any case. Does nothing for a node
    that neither has nor wants a seal.

    Raises:
        KeyServiceError: the service fails; no key was lost.
        CorruptFileError: the seal is damaged.
        NodeError: this machine cannot start a sealed node; nothing has changed.
    """
    wanted = if_sealing(wanted)
    if wanted is None and not (directory / SEAL_NAME).exists():
        return
    with _alone_in(private_directory(directory)):
        guard_nodekey(directory)
        seal = read_seal(directory)
        if seal is None:
            for _, path in key_files(directory):
                read_key(path)  # fails if the node has lost its seal, which a new one must not replace
        if wanted and (rewrap or not seal or not _has_settings(seal.service, seal.offline, wanted)):
            _try_handover()
            seal = write_seal(directory, wanted)
        if seal is None:
            return
        data_key(seal)
        for kind, path in key_files(directory):
            remove_abandoned(path)  # a killed write may have left the key in the clear
            if device_key(path):
                continue
            if not is_sealed(path) and (kind.name != "account" or _is_own_keystore(directory, path)):
                _replace(path, write_key)
        if (directory / PAYLOADS_KEY.parent).is_dir():
            for path in (directory / PAYLOADS_KEY, directory / PRIVATE_STATE_KEY):
                if not path.exists():
                    write_key(private_directory(path.parent) / path.name, os.urandom(32).hex().encode())
                    sync_directory(path.parent)


def unseal_node(directory: Path) -> None:
    """Writes a node's keys in the clear again, and removes its seal. Its stores stay encrypted with their own keys.

    Raises:
        KeyServiceError, CorruptFileError: see `read_key`.
    """
    with _alone_in(directory):
        for _, path in reversed([*key_files(directory)]):
            if is_sealed(path):
                _replace(path, lambda path, content: write_atomic(path, content, mode=SECRET_MODE))
        (directory / SEAL_NAME).unlink(missing_ok=True)
        guard_nodekey(directory)


def _has_settings(service: str | None, offline: str | None, wanted: KeysSpec) -> bool:
    return service == wanted.seal and wanted.offline in (None, offline)


def _replace(path: Path, write: Callable[[Path, bytes], None]) -> None:
    """Writes a key again, and keeps the time of its file, which is the key's age."""
    before = path.stat()
    write(path, read_key(path))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    with contextlib.suppress(PermissionError):
        os.chown(path, before.st_uid, before.st_gid)
    sync_directory(path.parent)


def _is_own_keystore(directory: Path, path: Path) -> bool:
    """Whether the node's password opens the file. Any other file in the folder is the user's, and stays as it is."""
    with contextlib.suppress(OSError, ValueError, TypeError, RecursionError):
        return opens(json.loads(path.read_bytes()), read_key(directory / PASSWORD).strip().decode())
    return False


@contextlib.contextmanager
def _alone_in(directory: Path) -> Iterator[None]:
    """Serialises changes of a seal: two that began at once would create two data keys."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


async def wait_for_seal(
    directory: Path,
    wanted: KeysSpec | None,
    report: Callable[[str], None],
    pause: Callable[[float], Awaitable[bool | None]] = asyncio.sleep,
) -> bool:
    """Repeats `seal_node` until the key service answers, and reports each new reason why it does not. Returns False if
    `pause` does so."""
    if if_sealing(wanted) or (directory / SEAL_NAME).exists():
        return await wait_for_service(lambda: seal_node(directory, wanted), report, pause)
    return True


async def wait_for_service(
    work: Callable[[], object],
    report: Callable[[str], None],
    pause: Callable[[float], Awaitable[bool | None]] = asyncio.sleep,
) -> bool:
    """Repeats work in a thread until it raises no KeyServiceError. See `wait_for_seal`."""
    backoff, reported = Backoff(_FIRST_RETRY, _LAST_RETRY), ""
    while True:
        try:
            await asyncio.to_thread(work)
            return True
        except KeyServiceError as error:
            text = f"{WAITING}: {error.message}{f' ({error.hint})' if error.hint else ''}"
            if text != reported:
                report(reported := text)
        if await pause(backoff.next()) is False:
            return False


# What `quorumkit keys` asks of a node: in its node program, or in the command's own process if that does not run.


_STATE, _STATE_MARK = Path("data/private"), "ENCRYPTED"
_ENCRYPTED_FILE = b"QKcrypt1"  # see rpc/internal/cryptfs
_PAYLOADS = Path("tm/payloads.sqlite")
_SQLITE_VERSION, _ENCRYPTED_PAYLOADS = slice(60, 64), 2


def manage_keys(directory: Path, configured: KeysSpec | None, request: Mapping[str, Any]) -> dict[str, Any]:
    """Carries out the `action` of a request (`list`, `seal` or `unseal`), and returns `describe_keys`. `seal` has the
    fields of `KeysSpec` in `wanted`. `credentials` are for the key service, and `identity` is an offline key's file.
    `configured` is the spec's section `keys`.

    Raises:
        UsageError: the request contradicts the spec, or the offline key does not fit.
        KeyServiceError, CorruptFileError: see `seal_node`.
    """
    with using_credentials(updated(own_credentials(), request.get("credentials") or {})):
        _carry_out(directory, if_sealing(configured), request)
    return describe_keys(directory)


def _carry_out(directory: Path, configured: KeysSpec | None, request: Mapping[str, Any]) -> None:
    if request.get("identity") and (seal := read_seal(directory)):
        open_offline(seal, request["identity"])
    if request["action"] == "seal":
        wanted = KeysSpec.model_validate(request["wanted"])
        if configured and not _has_settings(wanted.seal, wanted.offline or configured.offline, configured):
            raise _contradicts_spec()
        seal_node(directory, wanted, rewrap=True)
    elif request["action"] == "unseal":
        if configured:
            raise _contradicts_spec()
        unseal_node(directory)


def _contradicts_spec() -> UsageError:
    return UsageError(
        "the node's spec has other settings in `keys`, which its next start would apply again",
        hint="change or remove them there, and restart the node",
    )


def describe_keys(directory: Path) -> dict[str, Any]:
    """Returns a node's seal and keys without any secret, and its stores that are still to be encrypted."""
    seal = read_seal(directory)
    keys = [
        {
            "key": kind.name,
            "file": str(path.relative_to(directory)),
            "purpose": kind.purpose,
            "created": path.stat().st_mtime,
            "sealed": is_sealed(path),
            "device": device.address if (device := device_key(path)) else None,
        }
        for kind, path in key_files(directory)
    ]
    return {
        "service": seal.service if seal else None,
        "offline": seal.offline if seal else None,
        "key_version": seal.key_version if seal else None,
        "keys": keys,
        "stores_in_clear": [str(path) for path in stores_in_clear(directory)] if seal else [],
    }


def stores_in_clear(directory: Path) -> Iterator[Path]:
    """Yields the stores that their programs have not encrypted yet; they do so when they start."""
    if (directory / _STATE).is_dir() and not (directory / _STATE / _STATE_MARK).exists():
        yield _STATE
    with contextlib.suppress(FileNotFoundError), (directory / PRIVATE_HISTORY.paths[0]).open("rb") as file:
        if file.read(len(_ENCRYPTED_FILE)) != _ENCRYPTED_FILE:
            yield PRIVATE_HISTORY.paths[0]
    with contextlib.suppress(FileNotFoundError), (directory / _PAYLOADS).open("rb") as file:
        if int.from_bytes(file.read(100)[_SQLITE_VERSION]) < _ENCRYPTED_PAYLOADS:
            yield _PAYLOADS


# Keys for a child process.


@dataclass
class Handover:
    """The arguments, variables and file descriptors that let a process read its sealed keys."""

    arguments: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)
    descriptors: list[int] = field(default_factory=list)

    def environment(self, inherited: Mapping[str, str]) -> dict[str, str]:
        """Returns the process's environment, which has no credentials, whether the node is sealed or not."""
        return without_credentials(inherited) | self.variables


@contextlib.contextmanager
def handed_over(directory: Path, keys: Sequence[KeyFile]) -> Iterator[Handover]:
    """Puts those of the keys that are sealed into files in memory, for a process that starts inside the block.

    Raises:
        KeyServiceError, CorruptFileError: see `read_key`.
    """
    handover, by_path = Handover(), {}
    with contextlib.ExitStack() as stack:
        for key, path in [(each, path) for each in keys for path in sorted(directory.glob(each.pattern))]:
            if is_sealed(path):
                descriptor, readable = stack.enter_context(memory_file(read_key(path)))
                handover.descriptors.append(descriptor)
                by_path[os.path.realpath(path)] = readable
                handover.variables[key.variable or INHERITED] = readable if key.variable else json.dumps(by_path)
                handover.arguments += [f"{key.flag}={readable}"] if key.flag else []
        yield handover


def _try_handover() -> None:
    """Has a child process read a file in memory, as the processes of a sealed node do at each start.

    Raises:
        NodeError: it cannot.
    """
    script = "import sys; sys.exit(open(sys.argv[1]).read() != 'trial')"
    try:
        with memory_file(b"trial") as (descriptor, path):
            command = [sys.executable, "-I", "-S", "-c", script, path]
            if subprocess.run(command, pass_fds=[descriptor], capture_output=True, check=False).returncode == 0:
                return
        reason = f"a child process cannot read {path}"
    except OSError as error:
        reason = error.strerror or str(error)
    raise NodeError(
        f"the keys stay as they are, because this machine cannot pass sealed keys to a node's processes: {reason}",
        hint="a sealed node needs Linux with /proc, glibc 2.27 or newer, and the system call memfd_create",
    )

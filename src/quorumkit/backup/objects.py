"""Backups in an object store: S3, Google Cloud Storage or Azure.

A backup is cut into pieces. The first is the object `NAME`, and any others are `NAME.parts/000001` and so on. The first
piece is written last and deleted first, so a backup is complete if it has its name. The stores' own uploads in parts
are not used: the library cannot find the parts of a killed upload, which would stay for ever.
"""

from __future__ import annotations

import bisect
import contextlib
import io
import itertools
import os
import re
from collections import Counter, deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from typing import IO, TYPE_CHECKING, Any, cast

from quorumkit.backup.store_settings import check_variables, client_options, prefix_of
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from obstore.store import ObjectStore

PIECE = 8 << 20  # bytes
_PARTS = ".parts"
_AT_ONCE = 3
"""Pieces that are on their way at the same time."""
_HINT = "check the address, the store, and its credentials in the environment: docs/how-to/backup.md"


class StoreError(QuorumkitError):
    """The object store is away, full, or refuses."""


class Bucket:
    """A folder in an object store. The credentials come from the environment. All methods raise StoreError."""

    def __init__(self, address: str) -> None:
        self._address = address.rstrip("/")
        check_variables(address)
        self._store = self._connect({})
        # A bucket with Amazon's Object Lock refuses every upload without a checksum.
        self._for_uploads = self._connect({"checksum_algorithm": "SHA256"}) if address[:2] == "s3" else self._store

    def _connect(self, config: Any) -> ObjectStore:
        from obstore.store import from_url

        with self._explained("connect"):
            store: ObjectStore = from_url(
                self._address,
                config=config,
                client_options=client_options(self._address),
                retry_config={"max_retries": 5, "retry_timeout": timedelta(minutes=3)},
            )
        return store

    def __str__(self) -> str:
        return self._address

    def __truediv__(self, name: str) -> StoredBackup:
        return StoredBackup(self, name)

    def folders(self) -> list[str]:
        """Returns the names of the folders in this one."""
        with self._explained("list"):
            return [*self._store.list_with_delimiter()["common_prefixes"]]

    def sizes(self) -> dict[str, int]:
        """Returns the bytes of all complete files, by name."""
        total: Counter[str] = Counter()
        with self._explained("list"):
            listed = self._store.list_with_delimiter()
        names = {each["path"]: each["size"] for each in listed["objects"]}
        for folder in listed["common_prefixes"]:
            if folder.endswith(_PARTS) and (name := folder.removesuffix(_PARTS)) in names:
                total[name] = sum(self.parts(name).values())
        return {name: size + total[name] for name, size in names.items()}

    def unfinished(self) -> list[str]:
        """Returns the names of uploads without a first piece. Some stores also list folders that were emptied."""
        with self._explained("list"):
            listed = self._store.list_with_delimiter()
        begun = {folder.removesuffix(_PARTS) for folder in listed["common_prefixes"] if folder.endswith(_PARTS)}
        return sorted(begun - {each["path"] for each in listed["objects"]})

    def parts(self, name: str) -> dict[str, int]:
        """Returns the sizes of a backup's pieces after the first, in their order."""
        with self._explained("list"):
            return dict(sorted((each["path"], each["size"]) for each in self._store.list(name + _PARTS).collect()))

    def size(self, name: str) -> int | None:
        """Returns the bytes of one object; None if it does not exist."""
        with self._explained("read"), contextlib.suppress(FileNotFoundError):
            return self._store.head(name)["size"]
        return None

    def get(self, name: str) -> memoryview:
        with self._explained("read"):
            return memoryview(self._store.get(name).bytes())

    def put(self, name: str, content: bytes) -> None:
        store = self._for_uploads
        try:
            with self._explained("write"):
                store.put(name, content, use_multipart=False)
        except StoreError as error:
            if store is self._store or not re.search(r"answers (400|501)", error.message):
                raise
            with self._explained("write"):  # some other stores refuse the checksum
                self._store.put(name, content, use_multipart=False)
            self._for_uploads = self._store

    def delete(self, name: str) -> None:
        """Deletes a backup, or what has arrived of it."""
        for key in (name, *self.parts(name)):
            with self._explained("delete"), contextlib.suppress(FileNotFoundError):
                self._store.delete(key)

    @contextlib.contextmanager
    def _explained(self, action: str) -> Iterator[None]:
        from obstore.exceptions import BaseError

        try:
            yield
        except (BaseError, OSError, ValueError) as error:
            reason = _reason_in(str(error), prefix_of(self._address))
            raise StoreError(f"{self._address}: cannot {action}: {reason}", hint=_HINT) from None


def _reason_in(text: str, prefix: str) -> str:
    """Returns the cause from an error of the library, which buries it under the request and a dump of structures."""
    said, _, dump = text.partition("\n\nDebug source")
    if "builder error" in said and " http://" in said:
        return f"the store's endpoint has no TLS; use https://, or set {prefix}ALLOW_HTTP=true"
    if refused := re.search(r"InvalidCertificate\(\s*(?:Other\w*\(\s*)*(\w+)", dump):
        setting = "AWS_CA_BUNDLE, or the chart's backup.ca," if prefix == "AWS_" else "SSL_CERT_FILE"
        return f"the store's certificate is not accepted ({refused[1]}); {setting} names a private authority"
    if status := re.search(r"status code: (\d+ [A-Za-z ]+)", said):
        details = re.findall(r"<(?:Code|Message)>([^<]+)<", said)
        return one_line(": ".join([f"the store answers {status[1]}", *details]))
    cause = re.search(r'message: "([^"]+)"', dump)
    # The query of an address may be a credential.
    return one_line((f"{cause[1]}: " if cause else "") + re.sub(r"\?\S+", "", said))


@dataclass(frozen=True)
class StoredBackup:
    """One backup in an object store, with the methods of a path that backups need."""

    parent: Bucket
    name: str

    def __str__(self) -> str:
        return f"{self.parent}/{self.name}"

    def exists(self) -> bool:
        return self.parent.size(self.name) is not None

    def size(self) -> int:
        return (self.parent.size(self.name) or 0) + sum(self.parent.parts(self.name).values())

    def unlink(self) -> None:
        self.parent.delete(self.name)

    def open(self, mode: str) -> IO[bytes]:
        """Opens the backup for reading."""
        if (size := self.parent.size(self.name)) is None:
            raise UsageError(f"{self}: no such backup", hint=f"see quorumkit backup list {self.parent}")
        return io.BufferedReader(_Download(self.parent, {self.name: size, **self.parent.parts(self.name)}))

    @contextlib.contextmanager
    def create(self) -> Iterator[IO[bytes]]:
        """Opens a new backup for writing. After an error its parts are deleted, if the store still answers."""
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            upload = _Upload(self, pool)
            try:
                yield cast("IO[bytes]", upload)
                upload.finish()
            except BaseException:
                pool.shutdown(cancel_futures=True)
                with contextlib.suppress(StoreError):
                    self.unlink()
                raise


class _Upload:
    """File object that sends its pieces as they fill. The first piece stays in memory, and can be written again."""

    def __init__(self, backup: StoredBackup, pool: ThreadPoolExecutor) -> None:
        self._backup, self._pool = backup, pool
        self._first, self._piece = bytearray(), bytearray()
        self._sent: deque[Future[None]] = deque()
        self._count = self._position = 0
        self.failure: StoreError | None = None
        """The reason of a failed `write`, which age reports only as an OSError."""

    def tell(self) -> int:
        return self._position

    def seek(self, position: int) -> None:
        assert position < len(self._first)
        self._position = position

    def flush(self) -> None:
        """Does nothing, as only whole pieces are sent."""

    def write(self, data: bytes) -> int:
        if self._position < PIECE:
            self._first[self._position : self._position + len(data)] = data
        else:
            self._piece += data
            if len(self._piece) >= PIECE:
                self._send()
        self._position += len(data)
        return len(data)

    def finish(self) -> None:
        if self._piece:
            self._send()
        self._wait(0)
        self._backup.parent.put(self._backup.name, bytes(self._first))

    def _send(self) -> None:
        self._wait(_AT_ONCE - 1)
        self._count += 1
        name = f"{self._backup.name}{_PARTS}/{self._count:06}"
        self._sent.append(self._pool.submit(self._backup.parent.put, name, bytes(self._piece)))
        self._piece.clear()

    def _wait(self, left: int) -> None:
        try:
            while len(self._sent) > left:
                self._sent.popleft().result()
        except StoreError as error:
            self.failure = error
            raise


class _Download(io.RawIOBase):
    """File object for the pieces of a backup, of which it holds one at a time."""

    def __init__(self, bucket: Bucket, sizes: dict[str, int]) -> None:
        self._bucket, self._names = bucket, [*sizes]
        self._starts = [0, *itertools.accumulate(sizes.values())]
        self._position, self._index, self._piece = 0, -1, memoryview(b"")

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._position = offset + (0, self._position, self._starts[-1])[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        index = bisect.bisect_right(self._starts, self._position) - 1
        if index >= len(self._names):
            return 0
        if index != self._index:
            self._index, self._piece = index, self._bucket.get(self._names[index])
        data = self._piece[self._position - self._starts[index] :][: len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

"""Latency, packet loss and clock shifts without root rights.

The node program is the parent of its clients, so it may duplicate their sockets (pidfd_getfd(2)). If a container
forbids that, the node program makes the client itself call setsockopt(2) (`set_socket_option`).

A connection is cut by raising the minimum TTL of incoming packets (ip(7), `IP_MINTTL`; RFC 5082). Packets start with a
TTL of 64, so with a minimum of 255 the kernel drops every packet for that socket. The client sees neither a reset nor
an end of the connection, as with an unplugged cable.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import functools
import os
import platform
import signal
import socket
import struct
import termios
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol

import psutil

from quorumkit.errors import NodeError

_PIDFD_OPEN, _PIDFD_GETFD = 434, 438
"""System call numbers of pidfd_open(2) and pidfd_getfd(2), since Linux 5.6; the same on nearly all architectures.
Pythons that were built for old systems, such as conda-forge's, lack `os.pidfd_open`."""

_IP_MINTTL = 21
_IPV6_MINHOPCOUNT = 73
_ALL, _NOTHING = 0, 255
"""Minimum TTL of incoming packets: 0 accepts all packets, 255 drops them."""


class ClientSocket(Protocol):
    """Operations on a client's socket."""

    def setsockopt(self, level: int, option: int, value: int, /) -> None: ...

    def unread(self) -> int:
        """Returns the number of bytes received that the client has not read yet."""
        ...


def cut(link: Link, *, through: bool = False) -> None:
    """Makes the kernel drop all incoming packets of the socket or, with `through`, accept them again.

    Connections inherit the setting of the listening socket that accepts them.

    Raises:
        NodeError: this system does not let the node program change its client's sockets.
    """
    with reached(link) as connection:
        if connection is not None:
            fewest = _ALL if through else _NOTHING
            connection.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, fewest)
            connection.setsockopt(socket.IPPROTO_IPV6, _IPV6_MINHOPCOUNT, fewest)  # fails on IPv4 sockets


@contextlib.contextmanager
def reached(link: Link) -> Iterator[ClientSocket | None]:
    """Yields the client's socket, or None if the client has closed it.

    Keep the block short: while a copy of the socket is open, the peer does not notice that the client closes the
    connection. A connection that ends within the block is no error.

    Raises:
        NodeError: this system does not let the node program change its client's sockets.
    """
    connection = _connection(link)
    if connection is None:
        yield None
        return
    with contextlib.closing(connection):
        is_there = False  # the client may have reused the descriptor
        with contextlib.suppress(OSError):
            is_there = connection.is_at(link.local)
        with contextlib.suppress(OSError):
            yield connection if is_there else None


class _Copy(socket.socket):
    def is_at(self, local: str) -> bool:
        return place(self.getsockname()[:2]) == local

    def unread(self) -> int:
        (count,) = struct.unpack("i", fcntl.ioctl(self, termios.FIONREAD, bytes(4)))
        return int(count)


class _Lent:
    """A client's socket that cannot be duplicated: the client makes the calls itself."""

    def __init__(self, link: Link, why: OSError) -> None:
        """`why` is the error that prevented a copy."""
        self._link = link
        self._why = why

    def setsockopt(self, level: int, option: int, value: int, /) -> None:
        try:
            set_socket_option(self._link.pid, self._link.descriptor, level, option, value)
        except PermissionError as error:
            raise NodeError(
                "connections cannot be cut or delayed here: this system does not let the node program reach its "
                f"client's sockets (pidfd_getfd: {self._why.strerror}; ptrace: {error.strerror}). To containers it can "
                "be done from outside: by `docker network disconnect`, a NetworkPolicy, or `tc` in their network"
            ) from None

    def is_at(self, local: str) -> bool:
        row = self._row()
        return bool(row) and int(row[1].rpartition(":")[2], 16) == int(local.rpartition(":")[2])

    def unread(self) -> int:
        row = self._row()
        return int(row[4].partition(":")[2], 16) if row else 0

    def close(self) -> None:
        """Does nothing, as there is no copy to close."""

    def _row(self) -> list[str]:
        """Returns the socket's row in /proc/net/tcp or tcp6 (proc(5)), empty if there is none."""
        process = Path(f"/proc/{self._link.pid}")
        inode = str((process / "fd" / str(self._link.descriptor)).readlink()).strip("socket:[]")
        for table in ("tcp", "tcp6"):
            for line in (process / "net" / table).read_text(encoding="ascii").splitlines()[1:]:
                if (row := line.split())[9] == inode:
                    return row
        return []


def _connection(link: Link) -> _Copy | _Lent | None:
    """Returns the client's socket, or None if it is closed."""
    if (process := _libc().syscall(_PIDFD_OPEN, link.pid, 0)) < 0:
        number = ctypes.get_errno()
        return None if number == errno.ESRCH else _Lent(link, PermissionError(number, os.strerror(number)))
    try:
        return _copied(process, link.descriptor)
    except PermissionError as error:
        return _Lent(link, error)
    finally:
        os.close(process)


@functools.cache
def _libc() -> ctypes.CDLL:
    """Loads the C library once, as a delay calls it for each connection, up to 200 times a second."""
    return ctypes.CDLL(None, use_errno=True)


def _copied(process: int, descriptor: int) -> _Copy | None:
    """Returns a copy of the socket, or None if it is closed.

    Raises:
        PermissionError: this system does not allow it.
    """
    copy = _libc().syscall(_PIDFD_GETFD, process, descriptor, 0)
    if copy >= 0:
        try:
            return _Copy(fileno=copy)
        except OSError:  # no longer a socket
            os.close(copy)
            return None
    number = ctypes.get_errno()
    if number in (errno.EPERM, errno.ENOSYS):
        raise PermissionError(number, os.strerror(number))
    return None


# Latency: delays the data that a client receives.
#
# The kernel wakes a process that waits for data once the socket has received `SO_RCVLOWAT` bytes (socket(7)), and
# checks again whenever that option is set. A high value therefore keeps received data in the kernel until the delay is
# over. No data is lost or reordered, and the sender sees it acknowledged.


_MORE_THAN_COMES = 2**30
"""Bytes. The kernel lowers the value to what its buffer can hold; a client that receives more at once gets it early."""

_READS_WITHIN = 0.002  # seconds


class Delay:
    """Delays the data that one node receives from other nodes."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._waiting: dict[Link, float] = {}
        """Connections with delayed data, and the time since when it waits."""
        self._held: set[Link] = set()
        """Connections whose `SO_RCVLOWAT` is raised."""
        self._looked = time.monotonic()

    @property
    def poll_interval(self) -> float:
        """Seconds between two calls of `look`, and so the largest error of a delay."""
        return max(0.005, self._seconds / 10)

    def look(self, links: Iterable[Link]) -> None:
        """Delivers the data whose delay is over, and holds back the rest.

        Raises:
            NodeError: this system does not let the node program change its client's sockets.
        """
        before, self._looked = self._looked, time.monotonic()
        links = [*links]
        self._held.intersection_update(links)
        for link in links:
            since = self._waiting.pop(link, None)
            with reached(link) as connection:
                if connection is None:
                    continue
                if since is not None and self._looked - since >= self._seconds:
                    self._held.discard(link)
                    if not _hands_over(connection):
                        self._waiting[link] = since
                        continue
                    since = None
                if link not in self._held:
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, _MORE_THAN_COMES)
                    self._held.add(link)
                if connection.unread():
                    self._waiting[link] = before if since is None else since


def let_through(connection: ClientSocket) -> None:
    """Ends the delay: the client gets the data received so far, and new data at once."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)


def _hands_over(connection: ClientSocket) -> bool:
    """Delivers the received data and returns True once the client has read it.

    The caller can then delay the connection again, so that the reply to the client's next message is late, too. Returns
    False if the client is too busy to read in time; it then gets all data without delay until the next `look`.
    """
    until = time.monotonic() + _READS_WITHIN
    let_through(connection)
    while is_there := connection.unread():
        if time.monotonic() > until:
            break
        time.sleep(0)
    return not is_there


# Makes a running client execute a system call (ptrace(2)).
#
# The node program stops one of the client's threads, sets its registers for the call, lets it execute the call, and
# restores the registers. This takes a third of a millisecond. A parent process needs no further rights for it, even in
# containers.


_CONT, _SINGLESTEP, _GETREGS, _SETREGS, _DETACH = 7, 9, 12, 13, 17
_SEIZE, _INTERRUPT, _GETSIGMASK, _SETSIGMASK = 0x4206, 0x4207, 0x420A, 0x420B
_STOPPED_BY_US = 128  # PTRACE_EVENT_STOP
_ANY_THREAD = 0x40000000  # __WALL
_STEPPED = 1 << (signal.SIGTRAP - 1)

_REGISTERS = ctypes.c_ulonglong * 27
_RESULT, _CALLED, _NEXT = 10, 15, 16
"""rax, orig_rax and rip in `struct user_regs_struct` (sys/user.h)."""
_ARGUMENTS = (14, 13, 12, 7, 9)  # rdi, rsi, rdx, r10, r8
_NO_CALL = 2**64 - 1

_SYSCALL = b"\x0f\x05"
_SETSOCKOPT = 54
_AT_ONCE = threading.Lock()
"""Lock: only one thread of the node program at a time can stop a client's thread."""

_UNUSED = 12
"""Offset of the unused bytes in an ELF header (elf(5), EI_PAD). In the vDSO, the library that the kernel maps into each
process, they hold the argument of a call."""


def set_socket_option(pid: int, descriptor: int, level: int, option: int, value: int) -> None:
    """Makes a child process call setsockopt(2).

    Raises:
        PermissionError: this system does not allow it.
        ProcessLookupError: the process has exited.
        OSError: the socket refuses the option.
    """
    if platform.machine() != "x86_64":
        raise PermissionError(errno.EPERM, f"written for x86_64, not {platform.machine()}")
    library = library_of(pid)
    argument = library.start + _UNUSED
    with _AT_ONCE, Path(f"/proc/{pid}/mem").open("r+b", buffering=0) as memory:
        memory.seek(library.start)
        instruction = library.start + memory.read(len(library)).rindex(_SYSCALL)
        memory.seek(argument)
        memory.write(struct.pack("<i", value))
        result = _call(_thread_of(pid), instruction, _SETSOCKOPT, descriptor, level, option, argument, 4)
    if result < 0:
        raise OSError(-result, os.strerror(-result))


def _thread_of(pid: int) -> int:
    """Returns the process's newest thread: the main thread only if there is no other.

    The node program waits on the main thread to see the process exit, and would be notified of each stop.
    """
    return max(int(thread.name) for thread in Path(f"/proc/{pid}/task").iterdir())


def _call(thread: int, instruction: int, number: int, *arguments: int) -> int:
    """Makes the thread execute a system call; returns its result, which is a negative errno if the call fails."""
    with _stopped(thread):
        before, mask = _REGISTERS(), ctypes.c_ulonglong()
        _ptrace(_GETREGS, thread, 0, ctypes.addressof(before))
        _ptrace(_GETSIGMASK, thread, ctypes.sizeof(mask), ctypes.addressof(mask))
        registers = _REGISTERS(*before)
        registers[_RESULT], registers[_CALLED], registers[_NEXT] = number, _NO_CALL, instruction
        for place, argument in zip(_ARGUMENTS, arguments, strict=True):
            registers[place] = argument
        only_ours = ctypes.c_ulonglong(_NO_CALL & ~_STEPPED)  # keep signal handlers from running meanwhile
        _ptrace(_SETSIGMASK, thread, ctypes.sizeof(mask), ctypes.addressof(only_ours))
        try:
            _ptrace(_SETREGS, thread, 0, ctypes.addressof(registers))
            _ptrace(_SINGLESTEP, thread)
            _wait(thread)
            _ptrace(_GETREGS, thread, 0, ctypes.addressof(registers))
        finally:
            # If the stop interrupted a system call, the kernel restarts that call, as after any stop.
            _ptrace(_SETREGS, thread, 0, ctypes.addressof(before))
            _ptrace(_SETSIGMASK, thread, ctypes.sizeof(mask), ctypes.addressof(mask))
        return ctypes.c_longlong(registers[_RESULT]).value


@contextlib.contextmanager
def _stopped(thread: int) -> Iterator[None]:
    _ptrace(_SEIZE, thread)
    try:
        _ptrace(_INTERRUPT, thread)
        while (status := _wait(thread)) >> 16 != _STOPPED_BY_US:
            _ptrace(_CONT, thread, 0, os.WSTOPSIG(status))  # deliver a signal that arrived first
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            _ptrace(_DETACH, thread)


def _wait(thread: int) -> int:
    """Waits until the thread stops; returns its wait status.

    Raises:
        ProcessLookupError: the thread has exited.
    """
    try:
        _, status = os.waitpid(thread, _ANY_THREAD)
    except ChildProcessError:
        raise ProcessLookupError(errno.ESRCH, "it has ended") from None
    if not os.WIFSTOPPED(status):
        raise ProcessLookupError(errno.ESRCH, "it has ended")
    return status


def _ptrace(request: int, thread: int, address: int = 0, data: int = 0) -> None:
    library = _libc()
    words = (ctypes.c_long(each) for each in (request, thread, address, data))
    if library.ptrace(*words) == -1:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


# Clock shifts: changes the wall clock of one running client, without root rights.
#
# Programs read the time through the vDSO, code that the kernel maps into each process (vdso(7)). The node program is
# the parent of its clients, so it may overwrite that code in their memory. The new function reads the time by a system
# call and adds some seconds to the wall clock. Monotonic clocks stay unchanged, as when an administrator sets a
# machine's clock. Only the client's own copy of the code changes.


_FUNCTION = b"__vdso_clock_gettime"
_CODE = bytes.fromhex(
    "b8 e4 00 00 00"  # mov eax, 228: clock_gettime(2), with its arguments as they came
    "0f 05"  # syscall
    "85 ff"  # test edi, edi: CLOCK_REALTIME is 0
    "75 07"  # jne to the end
    "48 81 06"  # add qword [rsi], and here follow the seconds
)
_END = b"\xc3"  # ret
_SIZE = len(_CODE) + 4 + len(_END)

_DYNAMIC, _SYMBOLS, _NAMES = 2, 6, 5  # PT_DYNAMIC, DT_SYMTAB, DT_STRTAB (elf(5))
_STOP_TIMEOUT = 1.0


def shift_clock(pid: int, seconds: int) -> None:
    """Sets the wall clock of the process ahead by `seconds`; 0 restores the correct time.

    Raises:
        NodeError: this system does not let the node program change its client's clock, or the client never stopped
            outside the code that reads the clock. Its clock is unchanged then.
    """
    if platform.machine() != "x86_64":
        raise NodeError(f"cannot shift the clock: this needs x86_64, not {platform.machine()}")
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
        try:
            code = _CODE + struct.pack("<i", seconds) + _END if seconds else _own_code()
            library = library_of(pid)
            with _standing_still(pid, library), Path(f"/proc/{pid}/mem").open("r+b", buffering=0) as memory:
                memory.seek(_place_in(library, memory))
                memory.write(code)
        except (PermissionError, OSError) as error:
            if isinstance(error, FileNotFoundError | ProcessLookupError):
                raise
            raise NodeError(
                "cannot shift the clock: this system does not let the node program write to its "
                f"client's memory ({error.strerror})"
            ) from None


def _own_code() -> bytes:
    """Returns the original code, read from this process: the kernel maps the same code into every process."""
    with Path("/proc/self/mem").open("rb", buffering=0) as memory:
        memory.seek(_place_in(library_of(os.getpid()), memory))
        return memory.read(_SIZE)


def library_of(pid: int) -> range:
    """Returns the address range of the vDSO in the process."""
    with Path(f"/proc/{pid}/maps").open(encoding="utf-8") as maps:
        line = next((line for line in maps if line.rstrip().endswith("[vdso]")), None)
    if line is None:
        raise NodeError("cannot shift the clock: the process has no vDSO")
    first, last = (int(address, 16) for address in line.split()[0].split("-"))
    return range(first, last)


def _place_in(library: range, memory: BinaryIO) -> int:
    """Returns the address of `__vdso_clock_gettime` in the process."""
    memory.seek(library.start)
    return library.start + function_in(memory.read(len(library)))


def function_in(image: bytes) -> int:
    """Returns the offset of `__vdso_clock_gettime` in the vDSO, a 64-bit ELF file (elf(5)). Pure.

    Raises:
        NodeError: the vDSO has no such function.
    """
    (headers,), (count,) = struct.unpack_from("<Q", image, 32), struct.unpack_from("<H", image, 56)
    tags: dict[int, int] = {}
    for header in range(headers, headers + 56 * count, 56):
        kind, _, place = struct.unpack_from("<IIQ", image, header)
        while kind == _DYNAMIC:
            tag, value = struct.unpack_from("<qQ", image, place)
            if tag == 0:
                break
            tags[tag], place = value, place + 16
    symbol = tags.get(_SYMBOLS, len(image))
    while symbol + 24 <= len(image):
        name, _, _, _, value, _ = struct.unpack_from("<IBBHQQ", image, symbol)
        start = tags[_NAMES] + name
        if image[start : start + len(_FUNCTION) + 1] == _FUNCTION + b"\0":
            return int(value)
        symbol += 24
    raise NodeError("cannot shift the clock: this kernel's vDSO is not supported")


@contextlib.contextmanager
def _standing_still(pid: int, library: range) -> Iterator[None]:
    """Stops the process while its vDSO is overwritten, and resumes it afterwards.

    A thread that was stopped within the old code would resume in the middle of the new code and crash. So the process
    is resumed briefly and stopped again, for up to `_STOP_TIMEOUT` seconds, until no thread is within the vDSO.
    A process that is already stopped stays stopped.

    Raises:
        NodeError: a thread is still within the vDSO, or still runs.
    """
    if _stands_still(pid):
        if _is_within(pid, library):
            raise NodeError(
                "cannot shift the clock now: the client is paused while it reads the time",
                hint="let it continue first: quorumkit fault heal",
            )
        yield
        return
    os.kill(pid, signal.SIGSTOP)
    try:
        until = time.monotonic() + _STOP_TIMEOUT
        while not (stopped := _stands_still(pid)) or _is_within(pid, library):
            if time.monotonic() > until:
                raise NodeError(
                    f"cannot shift the clock now: for {_STOP_TIMEOUT:g} s the client was reading the time "
                    "whenever it was stopped",
                    hint="try again",
                )
            if stopped:
                os.kill(pid, signal.SIGCONT)
                time.sleep(0.0001)
                os.kill(pid, signal.SIGSTOP)
            else:
                time.sleep(0.001)
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


def _stands_still(pid: int) -> bool:
    """Whether all threads of the process are stopped."""
    return all(
        stat.read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()[0] == "T"
        for stat in Path(f"/proc/{pid}/task").glob("*/stat")
    )


def _is_within(pid: int, addresses: range) -> bool:
    """Whether a thread of the stopped process will resume within `addresses`.

    The last field of /proc/pid/syscall is the thread's program counter, or `running` before the thread has quite
    stopped (proc(5)).
    """
    places = (path.read_text(encoding="ascii").split()[-1] for path in Path(f"/proc/{pid}/task").glob("*/syscall"))
    return any(place == "running" or int(place, 16) in addresses for place in places)


# A running client's TCP connections to other nodes.


@dataclass(frozen=True)
class Link:
    """A client's TCP socket for other nodes: a connection, or a listening socket."""

    pid: int
    descriptor: int
    """File descriptor in the process `pid`."""
    local: str
    """Host and port."""
    remote: str | None
    """Host and port; None for a listening socket."""

    @property
    def ends(self) -> tuple[str, str | None]:
        return self.local, self.remote


def links_of(pids: Iterable[int], ports: Collection[int]) -> list[Link]:
    """Returns the processes' sockets for other nodes; `ports` are the ports on which other nodes reach them.

    Clients open connections to other nodes only, so all outgoing connections count. Their other listening ports serve
    users, and are left out.
    """
    found: list[Link] = []
    for pid in pids:
        with contextlib.suppress(psutil.Error):  # the process has exited
            found += _of_process(pid, ports)
    return found


def _of_process(pid: int, ports: Collection[int]) -> Iterator[Link]:
    connections = psutil.Process(pid).net_connections("tcp")
    listening = {each.laddr.port for each in connections if each.status == psutil.CONN_LISTEN}
    for each in connections:
        if each.laddr.port in ports or each.laddr.port not in listening:
            yield Link(pid, each.fd, place(each.laddr), place(each.raddr) if each.raddr else None)


def place(address: tuple[str, int]) -> str:
    """Formats host and port; an IPv4 address on an IPv6 socket is written as plain IPv4."""
    host, port = address
    return f"{host.removeprefix('::ffff:')}:{port}"

"""Delays each packet between the nodes of one machine by the same time, as distance does.

`quorumkit fault delay` can only hold back all data of a connection, so later messages pass with the first one, and it
does not delay handshakes. Here the benchmark gets a network namespace, whose routes send the nodes' packets through a
TUN device. That works without the kernel's netem module, and changes nothing outside the namespace.
"""

from __future__ import annotations

import contextlib
import fcntl
import multiprocessing
import os
import select
import shutil
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterable, Iterator
from ctypes import c_double
from pathlib import Path

import psutil

from measuring import run, skip

_DEVICE, _TABLE = "distance", 7
_UNSHARE = ("unshare", "--map-root-user", "--net")
_NEW_DEVICE = ("ip", "tuntap", "add", _DEVICE, "mode", "tun")
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000  # linux/if_tun.h
_MTU = 1500


def enter_namespace() -> None:
    """Starts this program again in a network namespace of its own, unless it has one."""
    if _DEVICE in dict(socket.if_nameindex()).values():
        return
    if not shutil.which("unshare") or subprocess.run([*_UNSHARE, *_NEW_DEVICE], check=False).returncode:
        skip("this system does not let `unshare` and `ip` create a network namespace with a TUN device")
    script = f'{" ".join(_NEW_DEVICE)} && exec "$@"'
    os.execvp(_UNSHARE[0], [*_UNSHARE, "sh", "-c", script, "sh", sys.executable, *sys.argv])


class Distance:
    """The line between all nodes. Create one, after `enter_namespace`."""

    def __init__(self) -> None:
        for device in ("all", _DEVICE):  # the kernel otherwise drops loopback addresses on another device
            for name, value in (("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0")):
                Path("/proc/sys/net/ipv4/conf", device, name).write_text(value, encoding="ascii")
        _ip(
            "link set lo up",
            f"link set {_DEVICE} mtu {_MTU} txqueuelen 10000 up",
            f"route add default dev {_DEVICE} src 127.0.0.1 table {_TABLE}",
            f"rule add priority 1 iif {_DEVICE} table local",
            "rule add priority 3 table local",
            "rule delete priority 0",
        )
        self._delay = multiprocessing.RawValue(c_double)
        multiprocessing.Process(target=_forward, args=(self._delay,), daemon=True).start()

    @contextlib.contextmanager
    def between(self, ports: Iterable[int]) -> Iterator[None]:
        """Sends the packets from and to these ports over the line."""
        rules = [f"priority 2 {side} {port} table {_TABLE}" for port in ports for side in ("sport", "dport")]
        _ip(*(f"rule add {rule}" for rule in rules))
        try:
            yield
        finally:
            _ip(*(f"rule delete {rule}" for rule in rules))

    def set_round_trip(self, milliseconds: int) -> None:
        self._delay.value = milliseconds / 2000

    @property
    def bytes_sent(self) -> int:
        return int(psutil.net_io_counters(pernic=True)[_DEVICE].bytes_sent)


def _ip(*commands: str) -> None:
    run("ip", "-batch", "-", input="\n".join(commands) + "\n")


def _forward(delay: c_double) -> None:
    """Gives each packet back to the kernel after the delay, in seconds."""
    os.setsid()  # Linux shares the processors among sessions, and this work must not wait behind the load's sender
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
    parent = os.pidfd_open(os.getppid())
    packets: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0.001, packets[0][0] - time.monotonic()) if packets else None
        if parent in select.select([device, parent], [], [], timeout)[0]:
            return
        with contextlib.suppress(BlockingIOError):
            while True:
                packets.append((time.monotonic() + delay.value, os.read(device, _MTU)))
        while packets and packets[0][0] <= time.monotonic():
            os.write(device, packets.popleft()[1])

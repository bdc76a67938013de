"""Makes a Python on Linux look like one on macOS, if this folder is on PYTHONPATH. The Go programs do not notice."""

import asyncio  # noqa: F401 - like ctypes, psutil and sysconfig, it must find the real system when it is loaded
import ctypes
import errno
import io
import os
import resource
import socket
import sys
import sysconfig
import time
import urllib.request  # noqa: F401 - likewise

import psutil

sysconfig.get_config_vars()
sys.platform = "darwin"

for module, names in {
    os: "O_PATH memfd_create pidfd_open sched_getaffinity fdatasync posix_fadvise pipe2 eventfd",
    resource: "prlimit",
    socket: "SO_PEERCRED TCP_KEEPIDLE",
    time: "CLOCK_BOOTTIME",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
ctypes.CDLL.memfd_create = ctypes.CDLL.adjtimex = None
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))


def _refuse_linux_path(path):
    if str(path).startswith(("/proc", "/sys/", "/dev/shm", "\0")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))


def _without_linux_paths(function):
    def call(path=".", *arguments, **options):
        if not sys._getframe(1).f_globals["__name__"].startswith("psutil"):  # on a Mac it has other sources
            _refuse_linux_path(path)
        return function(path, *arguments, **options)

    return staticmethod(call)  # so that it stays a plain function in a class, as a built-in one does


def _check_socket(event, arguments):
    if event in ("socket.bind", "socket.connect") and isinstance(arguments[1], str):
        _refuse_linux_path(arguments[1])
        if len(os.fsencode(arguments[1])) > 103:
            raise OSError("AF_UNIX path too long")


def _only_for_root(*_):
    raise psutil.AccessDenied


io.open, os.stat, os.readlink, os.scandir = map(_without_linux_paths, (io.open, os.stat, os.readlink, os.scandir))
psutil.net_connections = _only_for_root
sys.addaudithook(_check_socket)

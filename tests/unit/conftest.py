"""Shared fixtures of the unit tests, which never touch the user's cache."""

from __future__ import annotations

import contextlib
import copy
import errno
import fcntl
import ipaddress
import os
import shutil
import socket
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import pytest

from quorumkit.ethereum.keystores import encrypt_key
from quorumkit.model import large_alloc, node_keys, spec_writing, tm_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.operations.applications import developer_accounts
from quorumkit.operations.lifecycle import url_changes  # noqa: F401 - see `isolated_ports`
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms import ports, processes  # noqa: F401 - see `isolated_ports`
from quorumkit.util.addresses import is_literal_address
from quorumkit.util.commands import compose_command
from quorumkit.util.reporting import silent
from support.fake_platform import FakeSocket
from support.ports import free_ports
from support.required import require
from support.samples import fixed_addresses, spec_of
from support.stand_ins import StandIns
from support.virtual_time import VirtualClock


@pytest.fixture(autouse=True)
def cache(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A separate cache for each test."""
    # `mktemp` would list the directories of all earlier tests.
    path = Path(tempfile.mkdtemp(prefix="cache", dir=tmp_path_factory.getbasetemp()))
    monkeypatch.setenv("QUORUMKIT_CACHE", str(path))
    monkeypatch.delenv("QUORUMKIT_NETWORK", raising=False)
    monkeypatch.delenv("QUORUMKIT_MNEMONIC", raising=False)
    return path


@pytest.fixture(autouse=True)
def no_downloads(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a test fail at once if it builds a real client, which would otherwise just take minutes."""
    monkeypatch.setenv("GOMODCACHE", f"{cache}-modules")
    monkeypatch.setenv("GOPROXY", "off")
    monkeypatch.setenv("PIP_NO_INDEX", "1")


@pytest.fixture(autouse=True)
def roomy_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reports enough free space for a build. The fake builds need none, and must pass on a nearly full disk."""
    real = shutil.disk_usage
    monkeypatch.setattr(shutil, "disk_usage", lambda path: real(path)._replace(free=50 * 10**9))


@pytest.fixture(autouse=True)
def isolated_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets networks get the default ports, whatever else runs on this machine. Unit tests never listen on them.

    Other modules that use `port_is_free` are imported above, or they would keep the fake of the first test to use them.
    """
    monkeypatch.setattr(ports, "port_is_free", lambda port: True)
    monkeypatch.setattr(ports, "_CLAIM", f"\0quorumkit-test-{os.getpid()}-port-{{}}")


@pytest.fixture(autouse=True)
def only_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps tests from asking a name server or connecting to another host, which could also take seconds."""
    look_up, connect = socket.getaddrinfo, socket.socket.connect

    def look_up_locally(host: Any, *arguments: Any, **options: Any) -> Any:
        if host and host != "localhost" and not is_literal_address(host):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return look_up(host, *arguments, **options)

    def connect_locally(self: socket.socket, address: Any) -> None:
        if self.family in (socket.AF_INET, socket.AF_INET6):
            ip = ipaddress.ip_address(look_up_locally(*address[:2], self.family)[0][4][0])
            if not ip.is_loopback and not ip.is_unspecified:
                raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))
        connect(self, address)

    monkeypatch.setattr(socket, "getaddrinfo", look_up_locally)
    monkeypatch.setattr(socket.socket, "connect", connect_locally)


@pytest.fixture(autouse=True)
def fake_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets the handle connect to the nodes of a `FakePlatform`, as well as to real sockets."""
    monkeypatch.setattr("quorumkit.platforms.nodes.IpcRpc", FakeSocket)


@pytest.fixture(autouse=True)
def virtual_time(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Runs a test with the marker `virtual_time` on a `VirtualClock`. Use it wherever a result depends on a time limit
    or a pause."""
    clock = VirtualClock()
    if request.node.get_closest_marker("virtual_time"):
        clock.install(monkeypatch)
    yield
    assert not clock.misuses, f"the marker `virtual_time` does not suit a test that {' and '.join(clock.misuses)}"


@pytest.fixture
def owner_after_chown(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], int | None]:
    """Records changes of owner in place of making them, which only root may. Returns a function that finds the user to
    whom a file or a link was given."""
    owners: dict[int, int] = {}

    def chown(file: Any, uid: int, gid: int, **options: Any) -> None:
        owners[os.stat(file, **options).st_ino] = uid  # noqa: PTH116 - also takes descriptors

    monkeypatch.setattr(os, "chown", chown)
    monkeypatch.setattr(os, "fchown", chown)
    return lambda path: owners.get(path.lstat().st_ino)


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def closed_port() -> int:
    """A reserved port on 127.0.0.1 on which nothing listens."""
    return free_ports(1)[0]


@pytest.fixture(autouse=True)
def cheap_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Encrypts keys at the lowest cost, which otherwise is most of the work of creating a network or of exporting
    accounts. A test of the real cost overrides this fixture."""
    monkeypatch.setattr(developer_accounts, "STANDARD_SCRYPT_N", 2)
    monkeypatch.setattr(node_keys, "encrypt_key", partial(encrypt_key, scrypt_n=2))
    monkeypatch.setattr(tm_keys, "_ARGON2", tm_keys._ARGON2 | {"memory": 32, "iterations": 1})


_parsed = lru_cache(maxsize=256)(large_alloc.load_yaml)
_written: dict[tuple[str, str], bytes] = {}


def _spec_to_yaml(spec: NetworkSpec) -> bytes:
    key = spec.model_dump_json(), spec.model_dump_json(exclude_unset=True)
    if key not in _written:
        _written[key] = spec_to_yaml(spec)
    return _written[key]


@pytest.fixture(autouse=True)
def specs_converted_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parses and writes the YAML of equal specs only once. The YAML library is slow."""
    monkeypatch.setattr(spec_writing, "spec_to_yaml", _spec_to_yaml)
    monkeypatch.setattr(large_alloc, "load_yaml", lambda text: copy.deepcopy(_parsed(text)))


@pytest.fixture(autouse=True)
def no_flushing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Does not wait for the disk: only a loss of power could show the difference."""
    monkeypatch.setattr(os, "fsync", os.fstat)


@pytest.fixture
def generated(tmp_path: Path) -> NetworkDirectory:
    """A network directory with three validators and an observer."""
    directory = NetworkDirectory(tmp_path / "bank")
    generate(directory, spec_of(3, 1), fixed_addresses, silent)
    return directory


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str, str], None]]:
    """Returns a function that puts a shell script on an otherwise empty PATH."""
    monkeypatch.setenv("PATH", str(tmp_path))
    compose_command.cache_clear()

    def put(name: str, script: str) -> None:
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    yield put
    compose_command.cache_clear()


@contextlib.contextmanager
def _one_worker_at_a_time(path: Path) -> Iterator[None]:
    """Locks a file, so that only the first of xdist's workers fills a cache, and the others read it. In a new checkout,
    each worker would otherwise spend two thirds of its collection on the same work."""
    with path.open("rb") as file:
        with contextlib.suppress(OSError):  # some network file systems refuse this lock
            fcntl.flock(file, fcntl.LOCK_EX)
        yield


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Python compiles a test file and its libraries during this hook."""
    with _one_worker_at_a_time(collector.path) if isinstance(collector, pytest.Module) else contextlib.nullcontext():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems():
    """Hypothesis searches all source files for constants during this hook."""
    with _one_worker_at_a_time(Path(__file__)):
        return (yield)


# Tests run with stand-ins for Docker, Helm, Node.js and the like, and fail if they call one. These are hooks, because a
# fixture would miss the calls of a module's fixtures.

_STAND_INS = pytest.StashKey[StandIns]()
_PATH = pytest.StashKey[pytest.MonkeyPatch]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "real_programs(*names): a costly unit test that runs programs such as Docker, Helm or Node.js"
    )
    config.addinivalue_line("markers", "virtual_time: a unit test whose clock moves only while its event loop waits")


def _stand_ins(config: pytest.Config) -> StandIns:
    if _STAND_INS not in config.stash:
        config.stash[_STAND_INS] = StandIns(config._tmp_path_factory.mktemp("stand-ins"))
    return config.stash[_STAND_INS]


@contextlib.contextmanager
def _refusing_calls(item: pytest.Item) -> Iterator[None]:
    try:
        yield
    finally:
        if calls := _stand_ins(item.config).take_calls():
            pytest.fail(
                f"this unit test ran `{'`, `'.join(calls)}`, which `make test` must not need. "
                "Fake the program, or give the test the markers `real_programs(NAME, …)` and `costly`.",
                pytrace=False,
            )


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_setup(item: pytest.Item):
    # py-evm raises the limit on import, and deeply nested input would then overflow the stack in later tests.
    sys.setrecursionlimit(1000)
    patch = item.stash[_PATH] = pytest.MonkeyPatch()
    wanted = [name for marker in item.iter_markers("real_programs") for name in marker.args]
    patch.setenv("PATH", str(_stand_ins(item.config).folder_without(wanted)), prepend=os.pathsep)
    if wanted and not item.get_closest_marker("costly"):
        pytest.fail("a test with the marker `real_programs` must be `costly` too", pytrace=False)
    require(*wanted)
    with _refusing_calls(item):
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item):
    with _refusing_calls(item):
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item):
    try:
        with _refusing_calls(item):
            return (yield)
    finally:
        item.stash[_PATH].undo()

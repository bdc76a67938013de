"""The flags and the environment with which Go compiles all programs. They keep the first build short."""

from __future__ import annotations

import json
import os
import subprocess
from importlib.resources import files
from pathlib import Path

import psutil

from quorumkit.engines.go_program import GO_ARCHITECTURES, GoProfile, GoProgram
from quorumkit.engines.go_toolchain import GoToolchain
from quorumkit.util.control_groups import process_limit
from quorumkit.util.systems import is_linux

_NO_DEBUG_INFO = "-dwarf=false"
"""The linker would drop that information anyway (`-w`)."""

_UNUSED_PACKAGES = (
    # CometBFT: other peer protocols, databases and indexers than those in its default configuration and in ours.
    "github.com/libp2p/go-libp2p",
    "github.com/multiformats",
    "github.com/miekg/dns",
    "go.uber.org/dig",
    "go.uber.org/fx",
    "go.uber.org/zap",
    "github.com/dgraph-io",
    "go.opencensus.io",
    "github.com/lib/pq",
    # geth: the beacon chain's light client, and exporters of metrics and traces.
    "github.com/attestantio",
    "github.com/pk910/dynamic-ssz",
    "github.com/goccy/go-yaml",
    "github.com/influxdata",
    "github.com/grpc-ecosystem",
    # Both: peers connect over TCP, the bridge does not use gRPC, and nothing reports to Sentry.
    "github.com/pion",
    "github.com/quic-go",
    "google.golang.org/grpc",
    "github.com/getsentry",
)
"""Libraries of features that nodes do not use. They work without optimisation too, and compile faster."""

_UNUSED_ZSTD = ("GREEDY", "LAZY", "LAZY2", "BTLAZY2", "BTOPT", "BTULTRA")
"""zstd's compressors for the levels above 4, which take longest to compile. The clients' databases use Snappy, and the
history files level 3 (rpc/internal/history/writer.go). zstd replaces an excluded compressor by the next one below."""

_C_FLAGS = " ".join(["-O2", *(f"-DZSTD_EXCLUDE_{each}_BLOCK_COMPRESSOR" for each in _UNUSED_ZSTD)])
"""Go's default is `-O2 -g`."""

_LEAST_HEAP, _MOST_HEAP = 768 * 2**20, 1536 * 2**20
"""Range of the memory limit for each of Go's tools, in bytes. With less, geth's linker would collect garbage all the
time. More saves nothing."""


def c_compiler(machine: str | None) -> str:
    """Returns the C compiler for this machine, or the cross-compiler for Linux on another processor."""
    return f"{machine}-linux-gnu-gcc" if machine else os.environ.get("CC") or "cc"


def links_statically(machine: str | None) -> bool:
    """Returns whether a program contains the C library, so that it runs in any image. macOS has no static one."""
    return bool(machine) or is_linux()


def links_c(folder: Path, machine: str | None = None) -> bool:
    """Returns whether the C compiler can link programs, which on Linux needs the C library's static version too."""
    static = ["-static"] if links_statically(machine) else []
    command = [c_compiler(machine), *static, "-x", "c", "-", "-o", str(folder / "tried")]
    source = b"int main(void) { return 0; }"
    try:
        done = subprocess.run(command, input=source, capture_output=True, timeout=60, check=False)
    except (OSError, subprocess.SubprocessError):
        return False
    return done.returncode == 0


def flags_for(program: GoProgram, toolchain: GoToolchain, folder: Path, *, c: bool) -> tuple[list[str], dict[str, str]]:
    """Returns the flags and the environment for building or testing a program. Go compiles a package again for other
    ones, so all programs have the same."""
    # Ignore the user's flags, so that the same source gives the same binary.
    environment = toolchain.environment | {"CGO_ENABLED": str(int(c)), "GOFLAGS": "-mod=readonly", "GOWORK": "off"}
    environment["CGO_CFLAGS"] = _C_FLAGS
    if memory := memory_for_each_tool():
        # The tools collect garbage only at this limit, which most never reach. It does not change what they compile.
        environment |= {"GOGC": "off", "GOMEMLIMIT": str(memory)}
    if machine := program.machine:
        environment |= {"GOOS": "linux", "GOARCH": GO_ARCHITECTURES.get(machine, machine), "CC": c_compiler(machine)}
    # Go itself looks up names and users: the C library cannot do that in a static binary.
    flags = ["-trimpath", "-buildvcs=false", "-tags=netgo,osusergo", f"-gcflags=all={_NO_DEBUG_INFO}"]
    flags += [f"-gcflags={each}/...={_NO_DEBUG_INFO} -N -l" for each in _UNUSED_PACKAGES]
    if program.profile and (profile := _find_profile(program.profile, toolchain, environment, folder)):
        flags.append(f"-pgo={profile}")
    return flags, environment


def processors() -> int:
    """Returns the number of processors that this process may use. Go runs at most that many compilers at once."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def memory_for_each_tool() -> int | None:
    """Returns the bytes that each of Go's tools may take if two builds run at once; None if memory is too scarce to
    trade it for time."""
    available = psutil.virtual_memory().available
    share = min(available, process_limit() or available) // (2 * (processors() + 1))  # the compilers, and `go` itself
    return min(share, _MOST_HEAP) if share >= _LEAST_HEAP else None


def _find_profile(profile: GoProfile, toolchain: GoToolchain, environment: dict[str, str], folder: Path) -> Path | None:
    """Returns the profile's path in Go's module cache, fetching the module if it is missing. None if it is not
    available, as programs can be built without it."""
    pins = folder / "profile"
    pins.mkdir(exist_ok=True)
    for name in ("go.mod", "go.sum"):
        (pins / name).write_bytes(files(profile.pins).joinpath(name).read_bytes())
    command = [toolchain.command, "mod", "download", "-json", profile.module]
    done = subprocess.run(
        command, cwd=pins, env=environment, capture_output=True, stdin=subprocess.DEVNULL, check=False
    )
    try:
        path = Path(json.loads(done.stdout)["Dir"]) / profile.file
    except (ValueError, KeyError, TypeError):
        return None
    return path if path.is_file() else None

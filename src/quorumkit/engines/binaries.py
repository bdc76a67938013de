"""Finds a client's binary: selected by the user, packaged, cached, built, or copied from an image."""

from __future__ import annotations

import copy
import hashlib
import importlib.util
import json
import mmap
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from quorumkit import __version__
from quorumkit.engines.base import Binary, Installer, installer_of
from quorumkit.engines.go_build import build
from quorumkit.engines.go_cache import find_built, keep, lacks_c, read_kept, remove_unused
from quorumkit.engines.go_program import GoProgram, program_path
from quorumkit.engines.go_toolchain import go_on_path, supported, wheel_digest
from quorumkit.errors import EngineError, RuntimeUnavailableError
from quorumkit.model.engine import EngineProfile
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.values import minor_line
from quorumkit.util.files import cache_directory, sha256_of, to_json, write_atomic
from quorumkit.util.reporting import Finding, Progress
from quorumkit.util.systems import require_linux

CLIENTS_PACKAGE = "quorumkit_clients"
CLIENTS_LIST = "programs.json"
"""File in the package with the digest of each program, by file name."""


def check_binary(
    path: Path, version: str | None, *, name: str, version_line: re.Pattern[str], fallback: str | None = None
) -> Binary:
    """Checks a binary that the user selected: `PATH version` must print a line with the client's name and `version`, or
    any version if that is None.

    Raises:
        EngineError: it is another program or version, or cannot be run.
    """
    hint = f"select a {name}{f' {version}' if version else ''}" + (f", {fallback}" if fallback else "")
    if not path.is_file():
        raise EngineError(f"{path}: no such file", hint=hint)
    if not os.access(path, os.X_OK):
        raise EngineError(f"{path}: not executable", hint=f"chmod +x {path}")
    try:
        answer = subprocess.run(
            [path.absolute(), "version"],
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=30,
            check=False,
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise EngineError(f"{path}: cannot be run ({error})", hint=hint) from None
    match = version_line.search(answer.stdout)
    if match is None:
        raise EngineError(f"{path}: not {name}", hint=hint)
    if version is not None and match["version"] != version:
        raise EngineError(f"{path}: {name} {match['version']}, but the spec requests {version}", hint=hint)
    return Binary(path.absolute(), match["version"], sha256_of(path))


@dataclass(frozen=True)
class PackagedProgram:
    """The place of a program in the installed package quorumkit-clients."""

    path: Path
    sha256: str | None
    """None if the package does not have the program in this version."""
    package: str
    """Name and version of the package, for messages."""

    def is_intact(self) -> bool:
        """Whether the file is the one that the package was made with."""
        try:
            return sha256_of(self.path) == self.sha256
        except OSError:
            return False


def packaged_name(name: str, version: str) -> str:
    """Returns the file name of a program in the package, which has one geth for each consensus kind."""
    return f"{name}-{version}"


def find_packaged(name: str, version: str) -> PackagedProgram | None:
    """Looks for a program in the package quorumkit-clients. None if that is not installed."""
    file = packaged_name(name, version)
    package = importlib.util.find_spec(CLIENTS_PACKAGE)
    for folder in (package and package.submodule_search_locations) or ():
        try:
            content = json.loads((Path(folder) / CLIENTS_LIST).read_bytes())
            label = f"quorumkit-clients {content['version']}"
            return PackagedProgram(Path(folder) / "bin" / file, content["programs"].get(file), label)
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            continue
    return None


def take_packaged(program: GoProgram, version: str) -> Binary | None:
    """Returns the program of the installed package if that has this version, and the file is intact.

    Nodes run it from the cache, where it stays when the package is upgraded or removed: a running network may have to
    start it again.
    """
    packaged = find_packaged(program.name, version)
    if packaged is None or packaged.sha256 is None:
        return None
    path = program_path(program.name, version, packaged.sha256)
    if (kept := read_kept(path)) or not packaged.is_intact():
        return kept
    from filelock import FileLock

    path.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(path.with_suffix(".lock")):
        if read_kept(path) is None:
            record = {"version": version, "sha256": packaged.sha256, "package": packaged.package, "c": True}
            keep(path, packaged.path, record, link=True)
            remove_unused(program)
    return read_kept(path)


def find_kept(profile: EngineProfile, version: str, image: str) -> Binary | None:
    """Returns the binary that was copied from that image before, if it exists and is unchanged."""
    path = _copy_path(profile, version, image)
    try:
        recorded = json.loads(path.with_suffix(".json").read_bytes())
        now = path.stat()
        if now.st_size != recorded["size"]:
            return None
        # Hash the file only if its time has changed, as every command runs this.
        if now.st_mtime_ns != recorded.get("mtime_ns") and sha256_of(path) != recorded["sha256"]:
            return None
        return Binary(path, str(recorded["version"]), str(recorded["sha256"]))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def take_from_image(
    image: str,
    inside: str,
    profile: EngineProfile,
    version: str,
    *,
    name: str,
    version_line: re.Pattern[str],
    progress: Progress,
) -> Binary:
    """Copies a client out of an image into the user's cache, with the installed container engine.

    Raises:
        EngineError: there is no container engine, the image is not available, or it now contains another client than
            the first time.
    """
    from quorumkit.util.commands import docker

    require_linux(f"{name} from {image}", otherwise="select a binary for this system with --engine-binary")
    progress(f"copying {name} from {image} (once)")
    path = _copy_path(profile, version, image)
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        # The container never starts; `docker create` needs a command if the image has none.
        container = docker("create", image, inside, timeout=600).split()[-1]
        try:
            with tempfile.TemporaryDirectory(dir=path.parent) as folder:
                copied = Path(folder) / "client"
                docker("cp", f"{container}:{inside}", str(copied))
                _check_unchanged(path.with_suffix(".json"), sha256_of(copied), image, name)  # before running it
                copied.chmod(0o755)
                binary = check_binary(copied, version, name=name, version_line=version_line)
                copied.replace(path)
        finally:
            docker("rm", container)
    except RuntimeUnavailableError as error:
        raise EngineError(
            f"{name} {version} is not installed, and could not be copied from {image}: {error.message}",
            hint="select a binary with --engine-binary, or engine.binary in the spec",
        ) from None
    now = path.stat()
    record = {
        **{"version": version, "sha256": binary.sha256, "image": image},
        **{"size": now.st_size, "mtime_ns": now.st_mtime_ns},
    }
    write_atomic(path.with_suffix(".json"), to_json(record))
    return Binary(path, version, binary.sha256)


def _check_unchanged(record: Path, digest: str, image: str, name: str) -> None:
    try:
        before = str(json.loads(record.read_bytes())["sha256"])
    except (OSError, ValueError, KeyError, TypeError):
        return
    if before != digest:
        raise EngineError(
            f"{image} contains another {name} than the first time: SHA-256 {digest} now, {before} before",
            hint=f"to accept it, remove {record}; to avoid changes, refer to the image by its digest",
        )


def _copy_path(profile: EngineProfile, version: str, image: str) -> Path:
    """Returns the path of a client that was copied from an image. It depends on the image, as another image may have
    another build of the same version."""
    name = hashlib.sha256(image.encode()).hexdigest()[:12]
    return cache_directory() / "engines" / f"{profile.kind}-{version}-{name}" / profile.program


# Installs Go programs: selected by the user, from an installed package, from the cache, or built from source.


Helper = GoProgram | Binary
"""A helper program that Quorumkit installs, or one that the user selected."""


class GoInstaller:
    """Installs a client and its helper programs. See `Installer`.

    Uses the user's selection, the installed package quorumkit-clients, or the cache, in this order. Builds missing
    programs from source, once, into the cache.
    """

    def __init__(
        self,
        client: GoProgram,
        helpers: Sequence[GoProgram],
        check_named: Callable[[Path, str | None], Binary],
        check_beside: Callable[[Path, GoProgram], Binary] | None = None,
        *,
        what_for: str,
    ) -> None:
        """`what_for` names the networks that use the programs. `check_named` and `check_beside` check binaries that the
        user selected."""
        self._client = client
        self._helpers = helpers
        self._check_named = check_named
        self._what_for = what_for
        self.cometbft: Sequence[str] = ()
        """See `EngineSpec.cometbft`."""
        self.nodes: Sequence[Path] | None = None
        """See `only_for`. None stands for any network."""
        self._check_helper = check_beside
        self.build_room: int | None = client.room + sum(program.room for program in helpers)

    def for_linux(self, machine: str) -> GoInstaller:
        """Returns an installer of the same programs for Linux on that processor."""
        other = copy.copy(self)
        other._client = self._client.for_linux(machine)
        return other

    def choosing(self, cometbft: Sequence[str]) -> GoInstaller:
        """Returns an installer of these versions or files of CometBFT."""
        other = copy.copy(self)
        other.cometbft = cometbft
        return other

    def findings(self) -> list[Finding]:
        programs = [self._client, *self._helpers]
        return [*(_state_of(program, self._what_for) for program in programs), _go(programs)]

    def find(
        self, version: str, *, override: Path | None = None, image: str | None = None, alone: bool = False
    ) -> Binary | None:
        client = self._check_named(override, version) if override else find_installed(self._client, version)
        helpers = {
            name: each if isinstance(each, Binary) else find_installed(self._for_machine(each), each.version)
            for name, each in self.helpers_for(override).items()
        }
        lacks_helper = any(found is None and not self.is_optional(name) for name, found in helpers.items())
        if client is None or (lacks_helper and not alone):
            return None
        return replace(client, helpers={name: binary for name, binary in helpers.items() if binary})

    def version_of(self, binary: Path) -> str:
        return self._check_named(binary, None).version

    def source_image(self, version: str, named: str | None) -> str | None:
        return None

    def install(
        self, version: str, *, override: Path | None = None, image: str | None = None, progress: Progress
    ) -> Binary:
        found = self.find(version, override=override)
        missing = self.missing_helpers(override)
        if found and not missing:
            return found
        if override is None and find_installed(self._client, version) is None:
            if minor_line(version) != (line := minor_line(self._client.version)):
                raise EngineError(
                    f"engine.version: only releases of {self._client.name} {line} can be built, not {version}",
                    hint="select a binary with --engine-binary or engine.binary; "
                    "a network with an older version can switch with `quorumkit upgrade`",
                )
            missing.insert(0, replace(self._client, version=version))
        build(missing, progress)
        if found := self.find(version, override=override):
            return found
        raise EngineError("the built programs were deleted from the cache in the meantime", hint="try again")

    def missing_helpers(self, client: Path | None) -> list[GoProgram]:
        """Returns the helper programs that `install` would build. `client` is the user's own."""
        wanted = [self._for_machine(each) for each in self.helpers_for(client).values() if isinstance(each, GoProgram)]
        return [program for program in wanted if find_installed(program, program.version) is None]

    def helpers_for(self, client: Path | None) -> dict[str, Helper]:
        """Returns the helper programs by name. `client` is the user's own."""
        return {program.name: self.helper_for(program, client) for program in self._helpers}

    def is_optional(self, name: str) -> bool:
        """Returns whether `find` does without that helper program, as only some networks need it."""
        return False

    def helper_for(self, program: GoProgram, client: Path | None) -> Helper:
        """Returns a helper program: next to the user's client, or else the installed one, or from PATH."""
        if client is None or self._check_helper is None:
            return program
        if (named := client.absolute().with_name(program.name)).is_file():
            return self._check_helper(named, program)
        on_path = None if find_installed(program, program.version) else shutil.which(program.name)
        return self._check_helper(Path(on_path), program) if on_path else program

    def _for_machine(self, program: GoProgram) -> GoProgram:
        return replace(program, machine=self._client.machine)


def installer_for(network: NetworkSpec | NodeRecord, cometbft: Sequence[str] | None = None) -> Installer:
    """Returns the installer of the programs that a spec or a record chooses. `cometbft` replaces their choice."""
    installer = installer_of(network.engine.kind, network.consensus.kind)
    chosen = network.engine.cometbft if cometbft is None else cometbft
    return installer.choosing(chosen) if chosen and isinstance(installer, GoInstaller) else installer


def only_for(nodes: Iterable[Path], installer: Installer) -> Installer:
    """Returns an installer that leaves out the optional programs which the nodes in these directories do not need."""
    if not isinstance(installer, GoInstaller):
        return installer
    other = copy.copy(installer)
    other.nodes = [*nodes]
    return other


def find_installed(program: GoProgram, version: str) -> Binary | None:
    """Looks in the installed package first, then in the cache. The package has programs only for this machine."""
    packaged = None if program.machine else take_packaged(program, version)
    return packaged or find_built(program, version)


def _state_of(program: GoProgram, what_for: str) -> Finding:
    """Says which file of a program is used, and why the installed package's is not."""
    packaged = find_packaged(program.name, program.version)
    if packaged is None:
        return _state_in_cache(program, what_for)
    if packaged.sha256 is None:
        problem = f"{packaged.package} is not used: it does not have this version"
    elif not packaged.is_intact():
        problem = f"{packaged.package} is not used: {packaged.path} was changed or is missing"
    else:
        text = f"from the package {packaged.package}, SHA-256 {packaged.sha256[:16]}…; for {what_for}"
        return Finding(f"{program.title} {program.version}", "ok", text)
    cached = _state_in_cache(program, what_for)
    advice = f"install the package again: quorumkit-clients=={__version__.partition('+')[0]}"
    return Finding(cached.subject, "note", f"{cached.text}; {problem}", advice)


def _state_in_cache(program: GoProgram, what_for: str) -> Finding:
    subject = f"{program.title} {program.version}"
    if binary := find_built(program, program.version):
        if lacks_c(program, binary):
            text = f"built without a C compiler, so it checks signatures at a quarter of the speed; for {what_for}"
            advice = f"install gcc and libc6-dev, and remove {binary.path.parent}: it is built again then"
            return Finding(subject, "note", text, advice)
        return Finding(subject, "ok", f"built, SHA-256 {binary.sha256[:16]}…; for {what_for}")
    text = f"not built yet; for {what_for}"
    return Finding(subject, "note", text, "the first `up` that needs it builds it, in 1 to 5 minutes")


def _go(programs: Sequence[GoProgram]) -> Finding:
    client, first = programs[0], max(program.oldest_go for program in programs)
    toolchain = go_on_path(first)
    if toolchain and toolchain.has_known_fixes:
        return Finding("go", "ok", f"{toolchain.version} at {toolchain.command}")
    text = f"{toolchain.version} lacks security fixes" if toolchain else f"no {supported(first)} on PATH"
    if wheel_digest():
        return Finding("go", "note", text, "a compiler is downloaded when needed")
    instead = f"install the latest {supported(first)}, or select a {client.name} {client.version} with --engine-binary"
    return Finding("go", "note" if toolchain else "missing", text, instead)


# Reads the Go modules that a binary was built from, which the Go linker writes into it. Pure, and needs no Go
# toolchain.
#
# Format: see the comments in Go's debug/buildinfo/buildinfo.go and runtime/debug/mod.go (ParseBuildInfo), for Go 1.18
# and later.


_MAGIC = b"\xff Go buildinf:"
_ALIGNED = 16
_HEADER = 32
_INLINE = 2
"""Flag: the strings follow the header (since Go 1.18)."""
_SENTINEL = 16
"""Number of bytes before and after the module text, which mark it for the runtime."""
_MAX_LENGTH = 1 << 20


@dataclass(frozen=True)
class GoModule:
    """A Go module in a compiled program."""

    path: str
    version: str
    """Version with its `v`; `(devel)` if the module was built from a directory."""


def go_modules(binary: Path) -> list[GoModule]:
    """Returns all modules in a binary: its main module first, then Go's standard library as `stdlib`. Empty if the
    binary is not a Go program, or was built with Go before 1.18."""
    if binary.stat().st_size == 0:
        return []
    with binary.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        offset = content.find(_MAGIC)
        while offset >= 0:
            if found := _read(content, offset):
                return found
            offset = content.find(_MAGIC, offset + 1)
    return []


def _read(content: mmap.mmap, offset: int) -> list[GoModule]:
    if offset % _ALIGNED or offset + _HEADER > len(content) or not content[offset + len(_MAGIC) + 1] & _INLINE:
        return []
    version, after = _text(content, offset + _HEADER)
    modules, _ = _text(content, after)
    if not version.startswith(b"go") or len(modules) < 2 * _SENTINEL:
        return []
    text = modules[_SENTINEL:-_SENTINEL].decode("utf-8", "replace")
    library = GoModule("stdlib", version.decode("ascii", "replace").removeprefix("go").split(" ")[0])
    found = parse_modules(text)
    return [*found[:1], library, *found[1:]]


def _text(content: mmap.mmap, offset: int) -> tuple[bytes, int]:
    """Reads a string with its length (a varint) in front. Returns the string and the offset of its end."""
    length, shift = 0, 0
    while offset < len(content) and shift < 63:
        byte = content[offset]
        offset, length, shift = offset + 1, length | (byte & 0x7F) << shift, shift + 7
        if byte < 0x80:
            break
    if length > _MAX_LENGTH or offset + length > len(content):
        return b"", offset
    return content[offset : offset + length], offset + length


def parse_modules(text: str) -> list[GoModule]:
    """Parses the linker's module text. Replaced modules appear as their replacements."""
    found: list[GoModule] = []
    for line in text.splitlines():
        kind, *fields = line.split("\t")
        if kind in ("mod", "dep") and len(fields) >= 2:
            found.append(GoModule(fields[0], fields[1]))
        elif kind == "=>" and len(fields) >= 2 and found:
            found[-1] = GoModule(fields[0], fields[1])
    return found

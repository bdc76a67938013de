"""Builds the node image.

The image has this package, its locked Python packages, and the static binaries of the client and its helper programs.
The build uses the network only for the base image and Debian packages.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from importlib import metadata
from importlib.resources import as_file, files
from pathlib import Path
from typing import TYPE_CHECKING, Any

from filelock import FileLock

from quorumkit import __version__
from quorumkit.engines.base import Binary
from quorumkit.engines.binaries import GoModule, go_modules
from quorumkit.errors import RuntimeUnavailableError
from quorumkit.model.engine import EngineProfile
from quorumkit.platforms.container_engine import ask_engine
from quorumkit.util.commands import docker, ensure_image, inspect_image, not_on_path, refusal
from quorumkit.util.commit import COMMIT_NAME, find_commit
from quorumkit.util.files import cache_directory, remove_tree, to_json, write_atomic
from quorumkit.util.reporting import Progress

if TYPE_CHECKING:
    from packaging.requirements import Requirement


BASE = "debian:bookworm-slim"
PYTHON = "3.11"
"""Python version of the base image's Debian release."""

INPUTS_LABEL = "org.quorumkit.inputs"
_PROXIES = [name for proxy in ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY") for name in (proxy, proxy.lower())]
"""Proxy variables for apt during the build. Docker keeps them out of the image (predefined ARGs)."""
_ENGINE_LABEL = "org.quorumkit.engine"
_BASE_LABEL = "org.quorumkit.base"
_BASE_NAME = "org.opencontainers.image.base.name"
_VERSION_LABEL = "org.opencontainers.image.version"
_IMAGE_PYTHON = {"python_version": PYTHON, "python_full_version": f"{PYTHON}.0", "sys_platform": "linux"}
"""Environment for markers: the image's Python, not the Python that runs this code."""
_LEFT_OUT = {"pip", "pygments"}
"""pip is not needed, as the packages are installed already; pygments only colours source code for rich."""
_REPOSITORY = "quorumkit/node"
_REPLACED = "quorumkit/replaced"
_NOT_IN_IMAGE = shutil.ignore_patterns("__pycache__", "*.pyc", "*_test.go", "testdata", "chart", COMMIT_NAME)
_NEWEST_GLIBC = 36  # Debian 12's is 2.36


@dataclass(frozen=True)
class Image:
    """An image in the container engine's store."""

    tag: str
    id: str
    inputs: str
    """Digest of everything the image was built from."""
    base: str
    size: int
    """Size in bytes."""
    engine_version: str | None = None
    """Version of the client."""
    also: str | None = None
    """Second name of the image, for a Compose project."""
    chart_tag: str | None = None
    """Name by which the Helm chart's default values find the image; None if the image does not have that name."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def image_tag(engine: str, engine_version: str, cometbft: Sequence[str] = ()) -> str:
    """Returns the tag for `image build` and for rendered files."""
    return f"{_REPOSITORY}:{__version__.replace('+', '-')}-{engine}{engine_version}{_suffix(cometbft)}"


def chart_image_tag(engine: str, engine_version: str, cometbft: Sequence[str] = ()) -> str:
    """Returns the tag that the Helm chart uses by default. It lacks the commit, which the chart cannot know."""
    return f"{_REPOSITORY}:{__version__.partition('+')[0]}-{engine}{engine_version}{_suffix(cometbft)}"


def _suffix(cometbft: Sequence[str]) -> str:
    """Keeps an image with a chosen CometBFT from replacing the image of other networks."""
    names = (hashlib.sha256(each.encode()).hexdigest()[:8] if "/" in each else each for each in cometbft)
    return "".join(f"-cometbft{name}" for name in names)


def engine_version(labels: Mapping[str, str] | None) -> str | None:
    """Returns the client's version from the labels of an image or container; None if they do not have it."""
    match = re.match(r"\S+ (\d+\.\d+\.\d+)\b", (labels or {}).get(_ENGINE_LABEL, ""))
    return match[1] if match else None


def is_of_first_release(labels: Mapping[str, str] | None) -> bool:
    """Returns whether an image or container with these labels has the node program of Quorumkit 0.1.0. The next release
    also labelled itself 0.1.0, but it also has a label for the base image."""
    labels = labels or {}
    return labels.get(_VERSION_LABEL) == "0.1.0" and INPUTS_LABEL in labels and _BASE_NAME not in labels


def find_image(tag: str) -> Image | None:
    """Returns the image with that tag in the local store.

    Raises:
        RuntimeUnavailableError: the container engine does not answer.
    """
    found = inspect_image(tag)
    if found is None:
        return None
    labels = found["Config"].get("Labels") or {}
    return Image(
        tag,
        found["Id"],
        labels.get(INPUTS_LABEL, ""),
        labels.get(_BASE_LABEL, BASE),
        int(found["Size"]),
        engine_version(labels),
    )


def build_image(
    tag: str,
    engine: EngineProfile,
    binary: Binary,
    progress: Progress,
    *,
    base: str | None = None,
    again: bool = False,
    machine: str = platform.machine(),
) -> Image:
    """Returns the image with that tag. Builds it if it is missing, outdated, or with `again`. Without `base`, uses the
    existing image's base, so that a mirror needs to be given only once. `machine` is the processor that Docker builds
    for, and `binary` must be a program for it.

    Raises:
        RuntimeUnavailableError: a package could not be downloaded, or the build failed.
    """
    present = find_image(tag)
    is_named = base is not None
    base = base or (present.base if present else BASE)
    inputs = inputs_digest(binary, base)
    if present and present.inputs == inputs and not again:
        return present
    settled = resolve_base_image(base, progress, accept=is_named)
    site = _locked_packages(progress, machine)
    with tempfile.TemporaryDirectory(prefix="quorumkit-image-") as folder:
        context = Path(folder)
        shutil.copytree(site, context / "site")
        _copy_own_package(context / "site")
        (context / "programs").mkdir()
        for name, program in {engine.program: binary, **binary.helpers}.items():
            shutil.copyfile(program.path, context / "programs" / name)
        for name in ("Dockerfile", "assemble.py"):
            (context / name).write_bytes(files(__package__).joinpath("image_context", name).read_bytes())
        (context / "sbom.json").write_bytes(to_json(_bill_of_materials(context / "site", engine, binary)))
        labels = {
            INPUTS_LABEL: inputs,
            "org.opencontainers.image.title": "Quorumkit node",
            _VERSION_LABEL: __version__,
            "org.opencontainers.image.licenses": "MIT AND Apache-2.0 AND GPL-3.0-only AND LGPL-3.0-only",
            _ENGINE_LABEL: _programs(engine, binary),
            _BASE_LABEL: base,
            _BASE_NAME: base,
            "org.opencontainers.image.base.digest": settled.digest or settled.id,
        }
        arguments = {"BASE": base, "CLIENT": engine.program}
        _build(context, tag, arguments, labels, progress, again=again)
    image = find_image(tag)
    if image is None:
        raise RuntimeUnavailableError(
            f"{tag}: the image was built, but Docker does not list it", hint="see `docker images`"
        )
    return image


@contextlib.contextmanager
def _keeping_while_in_use(replaced: Image | None) -> Iterator[None]:
    """Gives an image a second name before a build takes its tag. Docker's containerd store would drop it, although a
    failed upgrade goes back to it. Afterwards, removes all such names whose images have no containers."""
    if replaced:
        docker("tag", replaced.id, f"{_REPLACED}:{replaced.id.removeprefix('sha256:')[:12]}")
    try:
        yield
    finally:
        with contextlib.suppress(RuntimeUnavailableError):  # the next build tries again
            names = docker("image", "ls", "--format={{.Repository}}:{{.Tag}}", _REPLACED).split()
            for name in (name for name in names if f"{_REPLACED}:" in name):  # Podman lists an image's other names too
                if not docker("ps", "--all", "--quiet", f"--filter=ancestor={name.rpartition(':')[2]}").strip():
                    docker("image", "rm", name)


def inputs_digest(binary: Binary, base: str) -> str:
    """Returns a digest of everything that determines the image's content."""
    digest = hashlib.sha256(f"{base}\n{binary.sha256}\n{__version__}\n".encode())
    for name, program in sorted(binary.helpers.items()):
        digest.update(f"{name} {program.sha256}\n".encode())
    for path in sorted(_own_files(), key=str):
        content = hashlib.sha256((_package_root() / path).read_bytes()).hexdigest()
        digest.update(f"{path} {content}\n".encode())
    return digest.hexdigest()


def _programs(engine: EngineProfile, binary: Binary) -> str:
    """Returns the names and versions of all programs in the image, the client first."""
    helpers = [
        f"{name.removesuffix(f'-{program.version}')} {program.version}"
        for name, program in sorted(binary.helpers.items())
    ]
    return " and ".join([f"{engine.kind} {binary.version}", *helpers])


def _build(
    context: Path, tag: str, arguments: dict[str, str], labels: dict[str, str], progress: Progress, *, again: bool
) -> None:
    command = ["docker", "build", "--tag", tag]
    command += [each for name, value in arguments.items() for each in ("--build-arg", f"{name}={value}")]
    command += [argument for name, value in labels.items() for argument in ("--label", f"{name}={value}")]
    command += [argument for name in _PROXIES if os.environ.get(name) for argument in ("--build-arg", name)]
    command += ["--no-cache"] if again else []
    # On Podman, Docker's buildx would build in a container, which neither sees local images nor stores the new one.
    builder = {"DOCKER_BUILDKIT": "0"} if ask_engine().is_podman else {"BUILDKIT_PROGRESS": "plain"}
    task = f"building the image {tag}"
    progress(task)
    output: list[str] = []
    try:
        with (
            _keeping_while_in_use(find_image(tag)),
            subprocess.Popen(
                [*command, str(context)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                encoding="utf-8",
                errors="replace",
                env=os.environ | builder,
            ) as process,
        ):
            assert process.stdout is not None
            try:
                for line in process.stdout:
                    output = [*output[-40:], line]
                    # "Step 3/9 : RUN …" of the classic builder, "#7 [assemble 2/4] RUN …" of BuildKit,
                    # "[1/2] STEP 2/4: RUN …" of Podman
                    if step := re.match(r"(?:Step |#\d+ \[[a-z]* *|\[\d/\d\] STEP )(\d+)/(\d+)", line):
                        progress(task, int(step[1]), int(step[2]))
            except BaseException:
                process.terminate()
                raise
    except FileNotFoundError:
        raise not_on_path(command[0]) from None
    if process.returncode != 0:
        raise refusal(command, "".join(output))


def _locked_packages(progress: Progress, machine: str) -> Path:
    """Returns a directory with the packages of requirements.lock that a node needs, unpacked for the image's Python
    and processor. Cached in the user's cache.

    Raises:
        RuntimeUnavailableError: the packages cannot be downloaded.
    """
    lock = files(__package__).joinpath("requirements.lock").read_text(encoding="utf-8")
    needed = needed_requirements(lock)
    digest = hashlib.sha256(f"{PYTHON} {machine}\n{needed}".encode()).hexdigest()[:16]
    site = cache_directory() / "image" / f"site-{digest}"
    if site.is_dir():
        return site
    progress("downloading the image's Python packages (once)")
    partial = site.with_name(f"{site.name}.{os.getpid()}.partial")
    partial.mkdir(parents=True)
    requirements = partial / "requirements.txt"
    requirements.write_text(needed, encoding="utf-8")
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
    command += ["--require-hashes", "--only-binary", ":all:", "--no-compile", "--target", str(partial)]
    command += ["--python-version", PYTHON, "--implementation", "cp", "--requirement", str(requirements)]
    command += [argument for abi in ("cp311", "abi3", "none") for argument in ("--abi", abi)]
    tags = [f"manylinux_2_{minor}_{machine}" for minor in range(_NEWEST_GLIBC, 4, -1)]
    command += [argument for tag in [*tags, f"manylinux2014_{machine}"] for argument in ("--platform", tag)]
    fetched = subprocess.run(
        command, capture_output=True, encoding="utf-8", errors="replace", check=False, stdin=subprocess.DEVNULL
    )
    if fetched.returncode != 0:
        remove_tree(partial)
        reason = (fetched.stderr.strip().splitlines() or ["pip failed"])[-1]
        raise RuntimeUnavailableError(
            f"the image's Python packages could not be downloaded: {reason}", hint="check that pip can reach its index"
        )
    requirements.unlink()
    try:
        partial.replace(site)
    except OSError:
        remove_tree(partial)
        if not site.is_dir():  # otherwise another build has just stored the same packages
            raise
    return site


def needed_requirements(lock: str) -> str:
    """Returns the entries of a lock file that a node needs, without packages that only build or install Quorumkit."""
    from packaging.utils import NormalizedName, canonicalize_name

    entries = {
        canonicalize_name(match[1]): match[0]
        for match in re.finditer(r"^([A-Za-z0-9._-]+)==(?:.*\\\n)*.*\n", lock, re.MULTILINE)
    }
    needed: set[NormalizedName] = set()
    queue: list[tuple[str, set[str]]] = [("quorumkit", set())]
    while queue:
        distribution, extras = queue.pop()
        for requirement in _requirements_of(distribution):
            name = canonicalize_name(requirement.name)
            marker = requirement.marker
            if name in needed or name in _LEFT_OUT:
                continue
            if marker and not any(marker.evaluate(_IMAGE_PYTHON | {"extra": extra}) for extra in ("", *extras)):
                continue
            needed.add(name)
            queue.append((name, requirement.extras))
    # Drop the markers, which pip would evaluate for the Python that runs it, and not for the image's.
    return "".join(re.sub(r" ; [^\\\n]*", " ", entries[name]) for name in sorted(needed) if name in entries)


def _requirements_of(distribution: str) -> list[Requirement]:
    """Returns the requirements of an installed package; none if it is not installed, as some packages are only for
    another Python."""
    from packaging.requirements import Requirement

    try:
        return [Requirement(text) for text in metadata.requires(distribution) or []]
    except metadata.PackageNotFoundError:
        return []


def _package_root() -> Path:
    with as_file(files("quorumkit")) as root:
        return root


def _own_files() -> list[Path]:
    """Returns the files of this package that go into the image. Follows links, as the Go module is a link in a
    checkout."""
    root = _package_root()
    found: list[Path] = []
    for folder, folders, names in os.walk(root, followlinks=True):
        ignored = _NOT_IN_IMAGE(folder, [*folders, *names])
        folders[:] = [name for name in folders if name not in ignored]
        found += [Path(folder, name).relative_to(root) for name in names if name not in ignored]
    # A checkout may have compiled programs in the Go module.
    return [path for path in found if "rpc_module" not in path.parts or path.suffix in (".go", ".mod", ".sum")]


def _copy_own_package(site: Path) -> None:
    """Copies this package as it is now, with metadata for its version."""
    root = _package_root()
    for path in _own_files():
        target = site / "quorumkit" / path
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(root / path, target)
    if commit := find_commit(root):
        (site / "quorumkit" / COMMIT_NAME).write_text(commit, encoding="ascii")
    description = site / f"quorumkit-{__version__}.dist-info"
    description.mkdir()
    (description / "METADATA").write_text(
        f"Metadata-Version: 2.1\nName: quorumkit\nVersion: {__version__}\n", encoding="utf-8"
    )


def _bill_of_materials(site: Path, engine: EngineProfile, binary: Binary) -> dict[str, Any]:
    """Returns a CycloneDX 1.5 document of all that this code puts into the image. The build adds the Debian
    packages."""
    client = _application(engine.package.rpartition("/")[2], f"{engine.package}@v{binary.version}", binary)
    components = [client]
    # The first module of a program is its main module.
    modules = {(each.path, each.version): each for each in go_modules(binary.path)[1:]}
    for name, program in sorted(binary.helpers.items()):
        main, *others = go_modules(program.path) or [GoModule(name, f"v{program.version}")]
        components.append(_application(name, f"pkg:golang/{main.path}@v{program.version}", program))
        modules |= {(each.path, each.version): each for each in others}
    components += [_module(module) for module in modules.values()]
    for distribution in sorted(metadata.distributions(path=[str(site)]), key=lambda found: found.name.lower()):
        name = distribution.name.lower()
        components.append(
            {
                "type": "library",
                "name": name,
                "version": distribution.version,
                "purl": f"pkg:pypi/{name}@{distribution.version}",
            }
        )
    return {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "components": components}


def _application(name: str, package: str, binary: Binary) -> dict[str, Any]:
    return {
        "type": "application",
        "name": name,
        "version": binary.version,
        "purl": package,
        "hashes": [{"alg": "SHA-256", "content": binary.sha256}],
    }


def _module(module: GoModule) -> dict[str, Any]:
    return {
        "type": "library",
        "name": module.path,
        "version": module.version,
        "purl": f"pkg:golang/{module.path}@{module.version}",
    }


# The base image. Its digest is kept in the user's cache.
#
# The publisher of a tag such as `bookworm-slim` may move it. A base image with another digest is refused until the user
# names the base again.


@dataclass(frozen=True)
class Base:
    """A base image in the local store."""

    name: str
    id: str
    """Digest of the image's configuration, which identifies the image."""
    digest: str | None
    """Digest of the manifest in a registry; None if the image came from no registry."""


def resolve_base_image(name: str, progress: Progress, *, accept: bool) -> Base:
    """Returns the base image, and pulls it if it is missing. `accept` allows an image that differs from the one used
    before.

    Raises:
        RuntimeUnavailableError: the image is not available, or differs from the one used before.
    """
    found = ensure_image(
        name,
        progress,
        called=f"the base image {name}",
        missing=f"the base image {name} is missing",
        hint="load it with `docker load`, or use a mirror: quorumkit image build --base IMAGE",
    )
    base = Base(name, str(found["Id"]), registry_digest(found, name))
    path = cache_directory() / "image" / "bases.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    with FileLock(path.with_suffix(".lock")):
        known = _read(path)
        before = known.get(name)
        if before is not None and before != base.id and not accept:
            raise RuntimeUnavailableError(
                f"the base image {name} has changed: it is {base.id} now, and was {before}",
                hint=f"to accept it: quorumkit image build --base {name}",
            )
        if before != base.id:
            write_atomic(path, to_json({**known, name: base.id}))
    return base


def registry_digest(inspected: dict[str, Any], name: str) -> str | None:
    """Returns the digest of the manifest in a registry, from the output of `docker image inspect`."""
    repository = name.partition("@")[0]
    head, colon, tag = repository.rpartition(":")
    if colon and "/" not in tag:
        repository = head
    for found in inspected.get("RepoDigests") or []:
        place, _, digest = str(found).partition("@")
        if place in (repository, f"docker.io/library/{repository}", f"docker.io/{repository}"):
            return digest
    return None


def _read(path: Path) -> dict[str, str]:
    try:
        return {str(name): str(digest) for name, digest in json.loads(path.read_bytes()).items()}
    except (OSError, ValueError, AttributeError):
        return {}

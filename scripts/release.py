"""Checks that all versions of a release agree, and that its packages install and run.

    .venv/bin/python scripts/release.py                # before you set the tag
    .venv/bin/python scripts/release.py --tag v0.3.0   # after you have set the tag

The version of the package, of the chart and of the changelog, the tag, and the client in the chart's appVersion must
agree, and nothing may be left under *Unreleased*. Builds a wheel and a source distribution in `dist/`, installs each in
a clean environment, and starts a network there. Also compiles the clients again for the wheel quorumkit-clients, and
starts a network with it. Nothing is published. Needs a package index, Go and a C compiler.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from collections.abc import Sequence
from datetime import date
from pathlib import Path
from unittest.mock import patch

from ruamel.yaml import YAML

import outdated
from clients_wheel import PROGRAMS, build_clients
from quorumkit import __version__
from quorumkit.errors import EngineError
from quorumkit.model.engine import engine_profile

ROOT = Path(__file__).resolve().parent.parent
DIST = ROOT / "dist"
VERSION = __version__.partition("+")[0]
"""Version without the commit, as packages are named."""

_HEADING = re.compile(r"^## \[(?P<version>[^\]]+)\](?: - (?P<date>.*))?$", re.MULTILINE)


def disagreements(
    version: str,
    *,
    chart_version: str,
    app_version: str,
    clients_extra: Sequence[str],
    changelog: str,
    tags: Sequence[str],
    client: str = engine_profile("geth").default_version,
) -> list[str]:
    """Returns a line for each disagreement. `tags` are the tags of the commit; it may have none."""
    found = []
    if chart_version != (semantic := version.replace(".dev", "-dev")):
        found.append(f"charts/quorumkit/Chart.yaml: version is {chart_version}, and should be {semantic}")
    if app_version != (expected := f"{version}-geth{client}"):
        found.append(f"charts/quorumkit/Chart.yaml: appVersion is {app_version}, and should be {expected}")
    if list(clients_extra) != [wanted := f"quorumkit-clients=={version}"]:
        found.append(
            f"pyproject.toml: the extra `clients` requires {', '.join(clients_extra)}, but should require {wanted}"
        )
    if ".dev" in version:
        return [*found, f"{version} is a development version: set the release's in src/quorumkit/__init__.py"]
    found += _of_changelog(version, changelog)
    wrong = [tag for tag in tags if tag.startswith("v") and tag != f"v{version}"]
    found += [f"the tag {tag} is not v{version}" for tag in wrong]
    return found


def _of_changelog(version: str, text: str) -> list[str]:
    headings = list(_HEADING.finditer(text))
    sections = {
        heading["version"]: text[heading.end() : after.start() if after else None]
        for heading, after in zip(headings, [*headings[1:], None], strict=True)
    }
    dates = {heading["version"]: heading["date"] for heading in headings}
    found = []
    if re.search(r"^- ", sections.get("Unreleased", ""), re.MULTILINE):
        found.append("CHANGELOG.md: there are entries under Unreleased")
    if version not in sections:
        return [*found, f"CHANGELOG.md: there is no section [{version}]"]
    if not re.search(r"^- ", sections[version], re.MULTILINE):
        found.append(f"CHANGELOG.md: the section [{version}] is empty")
    try:
        date.fromisoformat(dates[version] or "")
    except ValueError:
        found.append(f"CHANGELOG.md: the section [{version}] has no date, as in `## [{version}] - 2025-01-31`")
    return found


def build(folder: Path) -> tuple[Path, Path]:
    """Builds a wheel and a source distribution of this checkout.

    Raises:
        subprocess.CalledProcessError: it cannot be built.
    """
    command = [sys.executable, "-m", "hatchling", "build", "-d", str(folder.absolute())]
    subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.DEVNULL, timeout=600)
    (wheel,), (source,) = folder.glob(f"quorumkit-{VERSION}-*.whl"), folder.glob(f"*-{VERSION}.tar.gz")
    return wheel, source


def compile_clients(folder: Path) -> Path:
    """Builds the wheel quorumkit-clients with an empty cache. The programs in the user's cache may be from an earlier
    Go than the one on PATH, and lack its fixes."""
    with tempfile.TemporaryDirectory(prefix="qk") as cache, patch.dict(os.environ, QUORUMKIT_CACHE=cache):
        return build_clients(folder)


def wheel_of(source: Path, folder: Path) -> Path:
    """Builds the wheel of a source distribution.

    Raises:
        subprocess.CalledProcessError: it cannot be built.
    """
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation"]
    subprocess.run([*command, "--wheel-dir", folder, source], check=True, timeout=600)
    (wheel,) = folder.glob("*.whl")
    return wheel


def contents(wheel: Path) -> dict[str, int]:
    """Returns the files of the package with their checksums, without the files that pip adds."""
    with zipfile.ZipFile(wheel) as archive:
        return {entry.filename: entry.CRC for entry in archive.infolist() if ".dist-info/" not in entry.filename}


def check_installed(package: Path, folder: Path) -> None:
    """Installs a wheel or a source distribution into a clean environment below `folder`, and starts a network with it.

    Raises:
        subprocess.CalledProcessError: a command failed; `stderr` has its output. RuntimeError: a command said something
        else than it should.
    """
    _run([sys.executable, "-m", "venv", str(folder / "venv")], folder)
    bin_ = folder / "venv/bin"
    _run([str(bin_ / "python"), "-m", "pip", "install", "--quiet", "--disable-pip-version-check", str(package)], folder)
    program = str(bin_ / "quorumkit")
    script = "from quorumkit.ethereum.contracts import console_script, storage_contract as s; print(s().bytecode[:2])"
    for command, part in (
        ([program, "--version"], f"quorumkit {__version__}"),
        ([program, "init", "-n", "2", "--observers", "1", "bank"], "node3  observer"),
        ([program, "doctor", "--json"], '"ok"'),
        ([str(bin_ / "python"), "-P", "-c", script], "0x"),
    ):
        output = _run(command, folder)
        if part not in output:
            raise RuntimeError(f"{' '.join(command)}: its output has no {part!r}:\n{output}")


def check_clients(clients: Path, folder: Path) -> None:
    """Installs the wheel quorumkit-clients next to the package that `check_installed` installed below `folder`, and
    runs a network of each kind with an empty cache and no Go.

    Raises:
        subprocess.CalledProcessError: a command failed; `stderr` has its output. RuntimeError: a client does not come
        from the wheel.
    """
    bin_ = folder / "venv/bin"
    program = str(bin_ / "quorumkit")
    _run([str(bin_ / "python"), "-m", "pip", "install", "--quiet", "--no-deps", "--no-index", str(clients)], folder)
    without_go = {"PATH": f"{bin_}:/usr/bin:/bin", "QUORUMKIT_CACHE": str(folder / "cache")}
    for consensus in ("bft", "clique"):
        try:
            _run([program, "up", "-n", "2", "--consensus", consensus, "--verify", "clients"], folder, **without_go)
        finally:
            _run([program, "destroy", "--yes", "clients"], folder, **without_go)
    output = _run([program, "doctor", "--json"], folder, **without_go)
    if output.count("from the package quorumkit-clients") != len(PROGRAMS):
        raise RuntimeError(f"doctor: a program does not come from the wheel:\n{output}")


def _run(command: Sequence[str], folder: Path, **variables: str) -> str:
    """Runs a command without the variables that lead to the source tree, and returns its output."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")} | variables
    try:
        done = subprocess.run(
            command, check=True, capture_output=True, text=True, cwd=folder, env=environment, timeout=600
        )
    except subprocess.CalledProcessError as error:
        error.add_note(error.stderr)
        raise
    return done.stdout


def _tags() -> list[str]:
    done = subprocess.run(["git", "tag", "--points-at", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout.split()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tag", help="the tag that is to be of this version; those of the commit are looked at anyway")
    parser.add_argument("--allow-outdated", action="store_true", help="go on although a client or Go has a newer patch")
    arguments = parser.parse_args()
    if not arguments.allow_outdated and (newer := outdated.findings()):
        lines = [f"error: {line}" for line in newer]
        sys.exit("\n".join([*lines, "update them (CONTRIBUTING.md), or run: make release ALLOW_OUTDATED=1"]))
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    chart = YAML(typ="safe", pure=True).load((ROOT / "charts/quorumkit/Chart.yaml").read_text(encoding="utf-8"))
    found = disagreements(
        VERSION,
        chart_version=str(chart["version"]),
        app_version=str(chart["appVersion"]),
        clients_extra=project["optional-dependencies"]["clients"],
        changelog=(ROOT / "CHANGELOG.md").read_text(encoding="utf-8"),
        tags=[*_tags(), *([arguments.tag] if arguments.tag else [])],
    )
    if found:
        sys.exit("\n".join(f"error: {line}" for line in found))
    print(f"{VERSION}: package, chart, changelog and tag agree", flush=True)
    for old in [*DIST.glob(f"quorumkit-{VERSION}*"), *DIST.glob(f"quorumkit_clients-{VERSION}*")]:
        old.unlink()
    try:
        wheel, source = build(DIST)
        print("compiling the clients, which can take ten minutes", flush=True)
        clients = compile_clients(DIST)
        for packages in ([wheel, clients], [source]):
            with tempfile.TemporaryDirectory(prefix="qk") as folder:
                check_installed(packages[0], Path(folder))
                if clients in packages:
                    check_clients(clients, Path(folder))
            for package in packages:
                print(f"{package.relative_to(ROOT)} installs and runs", flush=True)
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: {' '.join(map(str, error.cmd))}: exit code {error.returncode}\n{error.stderr or ''}")
    except EngineError as error:
        sys.exit(f"error: {error.message}\n{error.hint or ''}")
    except RuntimeError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()

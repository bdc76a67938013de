"""Checks that the locked packages install without a compiler on each supported system. Asks the package index.

.venv/bin/python scripts/wheels.py
"""

from __future__ import annotations

import subprocess
import sys
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from pathlib import Path
from typing import Any

from packaging.markers import Marker
from packaging.tags import Tag, compatible_tags, cpython_tags, mac_platforms
from packaging.utils import parse_wheel_filename

from setup import DEV_LOCK, LOCK, PYTHONS


def _linux(machine: str) -> list[str]:
    """Returns the platforms of glibc 2.28, which RHEL 8 has."""
    versions = ["1", "2010", "2014", *(f"_2_{minor}" for minor in range(5, 29))]
    return [f"manylinux{version}_{machine}" for version in versions]


SYSTEMS = {
    **{("linux", machine): _linux(machine) for machine in ("x86_64", "aarch64")},
    **{("darwin", machine): [*mac_platforms((15, 0), machine)] for machine in ("x86_64", "arm64")},
}
_COMPILED = {("ckzg", "darwin", "x86_64")}
"""Only the tests need it, through eth-account. A Mac that has `make` has a compiler too."""


def packages_of(lock: Path) -> list[dict[str, Any]]:
    """Returns the locked packages with their wheels, as in a pylock.toml (PEP 751)."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "--quiet", "--universal", "--no-deps", str(lock)]
    command += ["--format=pylock.toml", f"--python-version=3.{PYTHONS[0]}"]
    return tomllib.loads(subprocess.check_output(command, text=True))["packages"]


def missing_wheels(packages: Sequence[dict[str, Any]], lock_text: str, minors: Iterable[int]) -> Iterator[str]:
    """Yields a line for each package that pip would have to compile somewhere."""
    hashes = {word.rpartition(":")[2] for word in lock_text.split()}
    offered = [(package, {*_tags_of(package, hashes)}) for package in packages]
    for minor, ((system, machine), platforms) in product(minors, SYSTEMS.items()):
        python, name = (3, minor), f"cp3{minor}"
        usable = {*cpython_tags(python, [name], platforms), *compatible_tags(python, name, platforms)}
        environment = {"python_full_version": f"3.{minor}.0", "sys_platform": system, "platform_machine": machine}
        for package, tags in offered:
            is_needed = "marker" not in package or Marker(package["marker"]).evaluate(environment)
            if is_needed and not tags & usable and (package["name"], system, machine) not in _COMPILED:
                yield f"{package['name']} {package['version']} has no wheel for Python 3.{minor} on {system} {machine}"


def _tags_of(package: dict[str, Any], hashes: set[str]) -> Iterator[Tag]:
    for wheel in package.get("wheels", ()):
        if wheel["hashes"]["sha256"] in hashes:  # pip refuses a wheel that was uploaded after the lock was made
            yield from parse_wheel_filename(wheel.get("name") or wheel["url"].rpartition("/")[2])[3]


def main() -> str | None:
    lines = [
        f"{lock.name}: {line}"
        for lock in (LOCK, DEV_LOCK)
        for line in missing_wheels(packages_of(lock), lock.read_text(), PYTHONS)
    ]
    return "\n".join(lines) or None


if __name__ == "__main__":
    sys.exit(main())

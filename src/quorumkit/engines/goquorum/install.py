"""Installs GoQuorum."""

from __future__ import annotations

import re
from pathlib import Path

from quorumkit.engines.base import Binary, Installer
from quorumkit.engines.binaries import check_binary, find_kept, take_from_image
from quorumkit.engines.goquorum.engine import ENGINE
from quorumkit.errors import RuntimeUnavailableError
from quorumkit.util.reporting import Finding, Progress

_VERSION_LINE = re.compile(r"^Quorum Version: (?P<version>\d+\.\d+\.\d+)", re.MULTILINE)


def official_image(version: str) -> str:
    """Returns the official image of that version."""
    return f"quorumengineering/quorum:{version}"


class GoQuorumInstaller:
    """Copies GoQuorum from an image once, into the user's cache."""

    build_room: int | None = None

    def findings(self) -> list[Finding]:
        """Returns one finding, which is never an error, as only GoQuorum networks need the client."""
        from quorumkit.util.commands import QUICK_TIMEOUT, docker

        version = ENGINE.default_version
        image = official_image(version)
        if binary := self.find(version):
            text = f"{version} copied from {image}, SHA-256 {binary.sha256[:16]}…"
            return [Finding("goquorum", "ok", text)]
        fallback = (
            "only `--engine goquorum` needs one: select it with --engine-binary, or another image with engine.image"
        )
        try:
            docker("image", "inspect", "--format", "{{.Id}}", image, timeout=QUICK_TIMEOUT)
        except RuntimeUnavailableError:
            return [
                Finding(
                    "goquorum", "note", f"{version} is not installed, and {image} is not in the local store", fallback
                )
            ]
        return [
            Finding("goquorum", "note", f"{version} will be copied from {image}, which is in the local store", fallback)
        ]

    def find(
        self, version: str, *, override: Path | None = None, image: str | None = None, alone: bool = False
    ) -> Binary | None:
        if override is not None:
            return check_binary(override, version, name="GoQuorum", version_line=_VERSION_LINE)
        return find_kept(ENGINE, version, image or official_image(version))

    def version_of(self, binary: Path) -> str:
        return check_binary(binary, None, name="GoQuorum", version_line=_VERSION_LINE).version

    def source_image(self, version: str, named: str | None) -> str | None:
        return named or official_image(version)

    def install(
        self, version: str, *, override: Path | None = None, image: str | None = None, progress: Progress
    ) -> Binary:
        return self.find(version, override=override, image=image) or take_from_image(
            image or official_image(version),
            "/usr/local/bin/geth",
            ENGINE,
            version,
            name="GoQuorum",
            version_line=_VERSION_LINE,
            progress=progress,
        )


INSTALLER: Installer = GoQuorumInstaller()

"""Stand-ins for the programs that `make test` must not need."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

PROGRAMS = (
    *("docker", "docker-compose", "podman", "podman-compose", "nerdctl"),
    *("kubectl", "helm", "kind", "k3s", "k3d", "minikube"),
    *("node", "npm", "npx"),
)

_OPTIONAL = "docker version --format={{json .}}"
"""Code that writes a Compose project asks this, and assumes the usual engine if the question fails."""


class StandIns:
    """Scripts that record their call and fail.

    With their folder first on PATH, code finds the same programs on every machine, also if it only looks for them. The
    record is a file, so it has the calls of child processes, and those whose error was ignored.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._record = root / "calls.txt"
        self._folders: dict[frozenset[str], Path] = {}

    def folder_without(self, real: Iterable[str]) -> Path:
        """Returns a folder with a stand-in for each program except the `real` programs."""
        names = frozenset(PROGRAMS).difference(real)
        if names not in self._folders:
            folder = self._folders[names] = self._root / str(len(self._folders))
            folder.mkdir()
            for name in names:
                (folder / name).write_text(
                    "#!/bin/sh\n"
                    f'echo "{name} $*" >>{shlex.quote(str(self._record))}\n'
                    f"echo 'a unit test must not run {name}' >&2\n"
                    "exit 1\n"
                )
                (folder / name).chmod(0o755)
        return self._folders[names]

    def take_calls(self) -> list[str]:
        """Returns the command lines that were run since the last call of this method."""
        if not self._record.exists():
            return []
        calls = self._record.read_text(errors="replace").splitlines()
        self._record.unlink()
        return [call for call in calls if call != _OPTIONAL]

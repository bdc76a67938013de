"""Keeps the logs and statuses of a failed test's nodes in build/ci/failures, before they are removed.

It copies only logs and the output of commands, so that no key gets there.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support.commands import COMMAND
from support.leftovers import PREFIX, output_lines, own_containers
from support.paths import ROOT

FAILURES = ROOT / "build/ci/failures"

_REMOVES = {"destroy", "down", "uninstall", "delete", "rm"}
"""Words of the commands with which tests clean up."""

_LOG = re.compile(r"(?!\d+\.log).*\.log(\.1)?")
"""Databases call their journals 000001.log."""

_SKIPPED = {"data", "node_modules", "site-packages"}

_namespaces: set[str] = set()
"""The namespaces in which this process has run commands."""

current: Evidence | None = None
"""The evidence of the running test, if it has real nodes. tests/conftest.py sets it."""


def before(words) -> None:
    """Prepares for a command. A test's `finally` block removes its nodes before pytest learns of the failure, so the
    evidence is kept here if such a command runs while an exception is on its way up."""
    words = [*map(str, words)]
    _namespaces.update(value for option, value in itertools.pairwise(words) if option == "--namespace")
    if _REMOVES.intersection(words):
        keep_if_failing()


def keep_if_failing() -> None:
    if current and (error := sys.exception()):
        current.keep(error)


class Evidence:
    """The logs and statuses of one test's nodes. They are found by the folder with this process's temporary files."""

    def __init__(self, test: str, temporary: Path) -> None:
        self._name = re.sub(r"[^\w.-]+", "-", test.removeprefix("tests/")).strip("-")[:200]
        self._temporary = temporary
        self._began = time.time()
        self._kept: dict[BaseException, Path] = {}

    def keep(self, error: BaseException) -> Path:
        """Keeps the evidence once for each error, and returns its folder."""
        if error not in self._kept:
            self._kept[error] = folder = self._new_folder()
            commands = {**self._copy_logs(folder), **self._of_containers(), **_of_pods()}
            with ThreadPoolExecutor(4) as threads:
                for name, output in zip(commands, threads.map(_output, commands.values()), strict=True):
                    (folder / name).parent.mkdir(parents=True, exist_ok=True)
                    (folder / name).write_text(output)
        return self._kept[error]

    def folders(self) -> list[Path]:
        return [*self._kept.values()]

    def discard(self) -> None:
        """Removes what was kept for errors that the test expected."""
        while self._kept:
            shutil.rmtree(self._kept.popitem()[1])

    def _new_folder(self) -> Path:
        names = (f"{self._name}.{number}" for number in itertools.count(1))
        folder = next(FAILURES / name for name in names if not (FAILURES / name).exists())
        folder.mkdir(parents=True)
        return folder

    def _copy_logs(self, folder: Path) -> dict[str, list[str]]:
        """Copies the logs of all networks, and other logs that changed during the test. Returns the commands that print
        the networks' statuses, by file name."""
        commands = {}
        for parent, folders, files in os.walk(self._temporary):
            folders[:] = set(folders) - _SKIPPED
            parts = Path(parent).relative_to(self._temporary).parts
            shown = Path(*(part for part in parts if part != ".state"))  # uploads leave out hidden folders
            if ".state" in folders and {"quorumkit.yaml", "node.json"}.intersection(files):
                commands[f"{shown}/status.json"] = [*COMMAND, "status", parent, "--json"]
            for log in (Path(parent, name) for name in files if _LOG.fullmatch(name)):
                with contextlib.suppress(OSError):  # it was rotated or removed meanwhile
                    if log.is_file() and (".state" in parts or log.stat().st_mtime >= self._began - 1):
                        (folder / shown).mkdir(parents=True, exist_ok=True)
                        shutil.copyfile(log, folder / shown / log.name)
        return commands

    def _of_containers(self) -> dict[str, list[str]]:
        """Returns the commands that print the log and the state of each of this process's containers."""
        commands = {}
        for name in own_containers(PREFIX, self._temporary):
            commands[f"containers/{name}.log"] = ["docker", "logs", name]
            # The rest of `inspect` has the environment, with tokens.
            commands[f"containers/{name}.json"] = ["docker", "inspect", "--format", "{{json .State}}", name]
        return commands


def _of_pods() -> dict[str, list[str]]:
    """Returns the commands that print the events, logs and statuses of the pods in this process's namespaces."""
    commands = {}
    for namespace in sorted(_namespaces):
        kubectl, folder = ["kubectl", "--namespace", namespace, "--request-timeout=20s"], f"pods/{namespace}"
        for line in output_lines([*kubectl, "get", "pods", "--output=name"]):
            pod = line.removeprefix("pod/")
            status = ["wget", "-q", "-O", "-", "http://127.0.0.1:9545/status"]
            commands |= {
                f"{folder}/events.txt": [*kubectl, "get", "pods,persistentvolumeclaims,events", "--output=wide"],
                f"{folder}/{pod}.log": [*kubectl, "logs", pod, "--all-containers"],
                f"{folder}/{pod}.previous.log": [*kubectl, "logs", pod, "--previous"],
                f"{folder}/{pod}.json": [*kubectl, "exec", pod, "--", *status],
            }
    return commands


def _output(command: list[str]) -> str:
    """Returns all that a command prints, or the reason why it did not end."""
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    try:
        return subprocess.run(command, text=True, errors="replace", timeout=60, check=False, **options).stdout
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{error}\n"

"""Removes the nodes that a pytest leaves behind, however it ends.

Nodes run in sessions of their own, in containers and in pods, so neither Ctrl-C nor the death of pytest reaches them.
Each pytest therefore starts a watcher, which waits until the pipe between them closes. It then kills the processes that
have inherited that pytest's variable, and removes the containers and namespaces with its prefix.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import uuid
from pathlib import Path

import psutil

PREFIX = f"qk{os.getpid()}-"
"""Names of this process's Compose projects and namespaces begin with it."""


class Watcher:
    """The process that cleans up after this one."""

    def __init__(self) -> None:
        # A pytest that a test starts has a variable of its own, besides this one.
        variable = f"TEST_RUN_{uuid.uuid4().hex}"
        self._process = subprocess.Popen(
            [sys.executable, "-P", __file__, variable, PREFIX],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            bufsize=0,
            start_new_session=True,
        )
        os.environ[variable] = "1"

    def expect_containers(self, temporary: Path) -> None:
        """Has the watcher ask Docker too. `temporary` is the folder with this process's Compose projects."""
        self._process.stdin.write(f"containers {temporary}\n".encode())

    def expect_pods(self) -> None:
        self._process.stdin.write(b"pods\n")

    def finish(self) -> None:
        """Has the watcher clean up now, and waits for it."""
        self._process.stdin.write(b"end\n")  # a forked child may still have the pipe open
        self._process.communicate()


def own_containers(prefix: str, temporary: Path) -> list[str]:
    """Returns the names of the containers with this prefix, and of those whose project is in this folder."""
    columns = '{{.Names}} {{.Label "com.docker.compose.project.working_dir"}}'
    rows = (line.partition(" ") for line in output_lines(["docker", "ps", "--all", "--format", columns]))
    return [name for name, _, folder in rows if name.startswith(prefix) or Path(folder).is_relative_to(temporary)]


def output_lines(command: list[str]) -> list[str]:
    """Returns the lines that a command prints; none if the machine lacks the program."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return []
    return done.stdout.decode(errors="replace").splitlines()


def _processes_with(variable: str) -> list[psutil.Process]:
    found = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error, OSError):
            if variable in process.environ():
                found += [process, *process.children(recursive=True)]
    return found


def _kill_processes(variable: str) -> None:
    while processes := _processes_with(variable):  # a node program may have started another process meanwhile
        for process in processes:
            with contextlib.suppress(psutil.Error):
                process.kill()


def _remove_containers(prefix: str, temporary: Path) -> None:
    if containers := own_containers(prefix, temporary):
        output_lines(["docker", "rm", "--force", "--volumes", *containers])
    for kind in ("network", "volume"):
        names = output_lines(["docker", kind, "ls", "--format", "{{.Name}}"])
        if own := [name for name in names if name.startswith(prefix)]:
            output_lines(["docker", kind, "rm", *own])


def _remove_pods(prefix: str) -> None:
    kubectl = ["kubectl", "--request-timeout=20s"]
    for name in output_lines([*kubectl, "get", "namespaces", "--output=name"]):
        if name.startswith(f"namespace/{prefix}"):
            output_lines([*kubectl, "delete", name, "--wait=false"])


def _watch(variable: str, prefix: str) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # an interrupted .ci/run sends it to all its descendants
    expected = {}
    for line in sys.stdin:
        if line == "end\n":
            break
        kind, _, detail = line.rstrip("\n").partition(" ")
        expected[kind] = detail
    _kill_processes(variable)
    if "containers" in expected:
        _remove_containers(prefix, Path(expected["containers"]))
    if "pods" in expected:
        _remove_pods(prefix)


if __name__ == "__main__":
    _watch(*sys.argv[1:])

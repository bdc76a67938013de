"""An ordinary user with a container engine of their own.

The user exists only in a mount namespace, so the machine's accounts and devices stay as they are. The engine and its
containers run in a process namespace, and all end with its first process.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumkit.platforms.image import BASE
from quorumkit.util.files import cache_directory
from support.commands import COMMAND, Result
from support.compose_projects import OTHER_USER, as_other_user, docker, eventually, quorumkit, run
from support.required import require

ENGINES = ("docker", "podman", "podman-docker")
UP = ("--runtime", "compose", "--private", "--verify", "--json")

HOME = "/mnt"
"""The user's home, as the user sees it. Only root can enter pytest's folders, whose paths are too long for sockets."""

_SOCKET = f"unix://{HOME}/run/engine.sock"
_DEBIAN_SCRIPTS = "/usr/share/docker.io/contrib"

_PREPARE = f"""
mount --bind "$1" {HOME}
mount -t tmpfs none {HOME}/system
cd {HOME}/system
{{ cat /etc/passwd; echo tester:x:{OTHER_USER}:{OTHER_USER}::{HOME}:/bin/sh; }} >passwd
echo tester:4000000:65536 | tee subuid >subgid
for file in passwd subuid subgid; do mount --bind $file /etc/$file; done
# Distributions let every user open these two devices, but a machine without udev does not.
mknod -m 666 tun c 10 200
mount --bind tun /dev/net/tun
mknod -m 666 fuse c 10 229
mount --bind fuse /dev/fuse
mount -t tmpfs none /dev/shm  # for Podman's locks
mount -t tmpfs -o mode=700,uid={OTHER_USER},gid={OTHER_USER} none {HOME}/run
mount --make-rshared /
echo ready
cat  # while the shell waits for it, it reaps the namespace's orphans
exit
"""


class User:
    """Runs commands as the user, in the user's home."""

    def __init__(self, engine: str, home: Path) -> None:
        """`home` is the user's home, as the tests see it."""
        self.engine, self.home = engine, home
        self._running = contextlib.ExitStack()

    def command(self, *words: str | Path, reads_checkout: bool = False) -> list[str]:
        spaces = f"/proc/{self._holder.pid}/ns"
        variables = {
            "HOME": HOME,
            "PATH": f"{HOME}/bin:/usr/local/bin:/usr/bin:/usr/sbin:{_DEBIAN_SCRIPTS}",
            "XDG_RUNTIME_DIR": f"{HOME}/run",
            "XDG_DATA_HOME": f"{HOME}/data",
            "QUORUMKIT_CACHE": f"{HOME}/data/cache",
            "DOCKER_HOST": _SOCKET,
            "STORAGE_DRIVER": "overlay",  # Debian's Podman would copy every layer
        }
        return [
            *("nsenter", f"--mount={spaces}/mnt", f"--pid={spaces}/pid_for_children"),
            *as_other_user(reads_all=reads_checkout),
            *("env", "--ignore-environment", f"--chdir={HOME}", *map("=".join, variables.items())),
            *map(str, words),
        ]

    def docker(self, *words: str, code: int | None = 0) -> Result:
        return run(*self.command("docker", *words), code=code)

    def quorumkit(self, *words: str, code: int | None = 0) -> Result:
        result = run(*self.command(*COMMAND, *words, reads_checkout=True), code=None)
        assert code in (None, result.code), f"{words}: {result.code}\n{result.out}{result.err}{self._logs()}"
        assert "Traceback" not in result.err, result.err
        return result

    def _logs(self) -> str:
        logs = [self.docker("logs", "--tail=60", each) for each in self.docker("ps", "--all", "--quiet").out.split()]
        return "\n".join(each.out + each.err for each in logs)

    def boot(self) -> None:
        """Creates the namespaces, and starts the engine."""
        enter, log = self._running.enter_context, self.home / "engine.log"
        unshare = ["unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", _PREPARE, "sh"]
        self._holder = enter(subprocess.Popen([*unshare, self.home], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert self._holder.stdout.readline() == b"ready\n"
        server = "dockerd-rootless.sh --host" if self.engine == "docker" else "podman system service --time=0"
        with log.open("ab") as output:
            serving = enter(subprocess.Popen(self.command(*server.split(), _SOCKET), stdout=output, stderr=output))
        self._running.callback(self._holder.stdin.close)

        def answers() -> bool:
            assert serving.poll() is None, log.read_text()
            return run(*self.command("docker-compose", "ls"), code=None).code == 0

        eventually(answers, f"{self.engine} answers")

    def power_off(self) -> None:
        """Kills the engine and its containers, and drops their runtime files."""
        self._running.close()

    def reboot(self) -> None:
        self.power_off()
        self.boot()


@contextlib.contextmanager
def user_with_engine(engine: str, home: Path) -> Iterator[User]:
    """Starts an engine for a new user, who gets this machine's base image and clients. With `docker` and `podman` the
    user has Docker's command, and with `podman-docker` the script of that package in its place."""
    if os.geteuid() != 0:
        pytest.skip("only root can create a user")
    require("newuidmap", "slirp4netns", "fuse-overlayfs", "rootlesskit" if engine == "docker" else "podman")
    _fill_home(home)
    if engine == "podman-docker":
        (home / "bin/docker").write_text('#!/bin/sh\necho "Emulate Docker CLI using podman." >&2\nexec podman "$@"\n')
        (home / "bin/docker").chmod(0o755)
    user = User(engine, home)
    try:
        user.boot()
        user.docker("load", "--input", "data/base.tar")
        yield user
    finally:
        user.power_off()
        for folder in ("data", "bin"):  # they take over a gigabyte
            shutil.rmtree(home / folder)


def _fill_home(home: Path) -> None:
    for folder in ("system", "run", "bin", "data", ".docker/cli-plugins"):
        (home / folder).mkdir(mode=0o700, parents=True)
    plugins = json.loads(docker("info", "--format", "{{json .ClientInfo.Plugins}}"))
    shutil.copy(next(each["Path"] for each in plugins if each["Name"] == "compose"), home / "bin/docker-compose")
    (home / ".docker/cli-plugins/docker-compose").symlink_to(f"{HOME}/bin/docker-compose")
    quorumkit("image", "build")  # fills the cache; the user's first `up` builds an image of its own
    left_out = shutil.ignore_patterns("bases.json*", "*.partial")
    for folder in ("engines", "image"):
        shutil.copytree(cache_directory() / folder, home / "data/cache" / folder, ignore=left_out)
    docker("save", "--output", home / "data/base.tar", BASE)
    run("chown", "--recursive", "--no-dereference", f"{OTHER_USER}:{OTHER_USER}", home)

"""Creates .venv, and installs the locked dependencies and this package. Safe to repeat.

    python3 scripts/setup.py           to run Quorumkit
    python3 scripts/setup.py --dev     to work on it: linters and tests too
    --venv DIR                         another directory than .venv
    --fetch-go-modules                 download geth's source meanwhile, for the first `quorumkit up`

Needs only Python's standard library.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "requirements.lock"
DEV_LOCK = ROOT / "requirements-dev.lock"
PYTHONS = range(11, 15)
"""The minor versions of Python 3 for which all locked packages have wheels. scripts/wheels.py checks that."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dev", action="store_true")
    parser.add_argument("--venv", type=Path, default=ROOT / ".venv")
    parser.add_argument("--fetch-go-modules", action="store_true")
    arguments = parser.parse_args()
    lock = DEV_LOCK if arguments.dev else LOCK
    venv = arguments.venv.absolute()
    stamp = venv / "installed"
    if stamp.exists() and stamp.read_text() in {_state(LOCK) if lock == LOCK else "", _state(DEV_LOCK)}:
        return
    with _fetching_go_modules() if arguments.fetch_go_modules and shutil.which("go") else nullcontext():
        _install(venv, lock)
    stamp.write_text(_state(lock))


@contextmanager
def _fetching_go_modules() -> Iterator[None]:
    """Downloads geth's modules in the background, as installing uses only one processor. Ignores errors, and does not
    wait for the end: the build fetches what is missing."""
    with subprocess.Popen(
        ["go", "list", "-deps", "tool"],
        cwd=ROOT / "rpc",
        env=os.environ | {"GOFLAGS": "-mod=readonly", "GOWORK": "off", "GOTOOLCHAIN": "local"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            yield
        finally:
            process.terminate()


def _install(venv: Path, lock: Path) -> None:
    python = venv / "bin/python"
    if not _runs(python, "import pip"):
        with _progress(f"making {venv.name}") as show:
            if venv.exists():
                shutil.rmtree(venv)
            _run([sys.executable, "-m", "venv", str(venv)], show)
    packages = sum("==" in line for line in lock.read_text().splitlines())
    pip = [str(python), "-m", "pip", "install", "--disable-pip-version-check", "--no-input", "--progress-bar", "off"]
    with _progress(f"installing {packages} packages") as show:
        if not _installed_with_uv(python, pip, lock):
            _run([*pip, "--require-hashes", "-r", str(lock)], show)
    with _progress("installing quorumkit") as show:
        _run([*pip, "--no-deps", "--no-build-isolation", "--no-index", "-e", str(ROOT)], show)


def _installed_with_uv(python: Path, pip: list[str], lock: Path) -> bool:
    """Installs the packages with uv, which needs a sixth of pip's time. Returns False if that failed, for example
    because only pip knows the package index."""
    lines = DEV_LOCK.read_text().splitlines()
    start = next(number for number, line in enumerate(lines) if line.startswith("uv=="))
    end = next(number for number in range(start, len(lines)) if not lines[number].endswith("\\"))
    with tempfile.TemporaryDirectory() as folder:
        only_uv = Path(folder, "uv.lock")
        only_uv.write_text("\n".join(lines[start : end + 1]) + "\n")
        command = [str(python), "-m", "uv", "pip", "install", "--python", str(python), "--require-hashes", "-r"]
        return all(
            subprocess.run(each, capture_output=True, check=False).returncode == 0
            for each in ([*pip, "--require-hashes", "-r", str(only_uv)], [*command, str(lock)])
        )


def _state(lock: Path) -> str:
    """Returns a digest of an installation's inputs."""
    digest = hashlib.sha256()
    for path in (lock, ROOT / "pyproject.toml"):
        digest.update(path.read_bytes())
    return digest.hexdigest()


def _runs(python: Path, code: str) -> bool:
    try:
        return subprocess.run([python, "-c", code], capture_output=True, check=False).returncode == 0
    except OSError:
        return False


class _Line:
    """Shows the current step in one line, which is redrawn on a terminal."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._began = time.monotonic()
        self._live = sys.stderr.isatty()
        self._done = threading.Event()
        self.detail = ""
        if not self._live:
            print(text, file=sys.stderr, flush=True)
        self._drawing = threading.Thread(target=self._draw, daemon=True)
        self._drawing.start()

    def _draw(self) -> None:
        while not self._done.wait(0.1 if self._live else 5):
            text = f"{self._text}: {self.detail}" if self.detail else self._text
            text = f"{text[:100]} ({time.monotonic() - self._began:.0f} s)"
            sys.stderr.write(f"\r\033[K{text}" if self._live else f"{text}\n")
            sys.stderr.flush()

    def end(self) -> None:
        self._done.set()
        self._drawing.join()
        if self._live:
            sys.stderr.write("\r\033[K")
            sys.stderr.flush()


@contextmanager
def _progress(text: str) -> Iterator[_Line]:
    line = _Line(text)
    try:
        yield line
    finally:
        line.end()


def _run(command: list[str], show: _Line) -> None:
    """Runs a command, and prints its output only if it fails."""
    output = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            output.append(line)
            if line.startswith("Collecting "):
                show.detail = line.split()[1].split("==")[0]
            elif line.startswith("Installing "):
                show.detail = "unpacking"
    if process.returncode != 0:
        show.end()
        sys.stderr.write("".join(output[-20:]))
        cause, way_out = _explain(command, "".join(output))
        sys.exit(f"error: {cause}\n  try: {way_out}")


def _explain(command: list[str], output: str) -> tuple[str, str]:
    """Returns why venv or pip has failed, and the way out."""
    oldest, *_, newest = PYTHONS
    other_python = (
        f"use Python 3.{oldest} to 3.{newest} on x86-64 or ARM64: "
        f"run `rm -r .venv`, and then make again with PYTHON=python3.{newest}"
    )
    if "No space left on device" in output:
        return "the disk is full", "free 1 GB, and run make again"
    if "ensurepip" in output:
        return "this Python cannot make a virtual environment", "on Debian and Ubuntu, install python3-venv"
    if "Retry(total=0" in output:
        return "the package index cannot be reached", "check the network, or set HTTPS_PROXY or PIP_INDEX_URL"
    sources = re.findall(r"(?:Downloading|Using cached) \S*?([\w.-]+)-\d[\w.]*\.tar\.gz", output)
    if sources and "subprocess-exited-with-error" in output:
        names = ", ".join(dict.fromkeys(sources))
        return f"there is no wheel of {names} for this Python and machine, and compiling failed", other_python
    if missing := re.search(r"No matching distribution found for (\S+)", output):
        return f"the package index offers no {missing[1]} for this Python and machine", other_python
    return f"{' '.join(command[:4])} … failed", "correct the error above, run `rm -r .venv`, and then make again"


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)

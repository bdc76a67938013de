"""Installs current geth and CometBFT."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from quorumkit.engines.base import Binary, Installer
from quorumkit.engines.bft.engine import COMETBFT
from quorumkit.engines.bft.versions.version_files import may_run_first
from quorumkit.engines.binaries import GoInstaller, Helper, check_binary, find_installed, go_modules
from quorumkit.engines.geth_common.install import PROFILE, RPC_MODULE, SERVER, check_named, check_server
from quorumkit.engines.go_program import GoProgram
from quorumkit.errors import EngineError
from quorumkit.model.values import minor_line, version_numbers
from quorumkit.model.versions import FIRST_COMETBFT, VERSION, is_at_least, newest_of
from quorumkit.util.files import sha256_of
from quorumkit.util.reporting import Progress

GETH = GoProgram(
    name="geth",
    title="geth",
    version="1.17.12",
    package="github.com/ethereum/go-ethereum/cmd/geth",
    module=RPC_MODULE,
    packages=1027,
    room=1_700_000_000,
    oldest_go=(1, 25),
    # a dependency links to internals of the runtime, which Go 1.23 and later reject by default
    ldflags="-s -w -checklinkname=0",
    faster_with_c=True,  # recovers the senders of transactions
    profile=PROFILE,
)
COMET = GoProgram(
    name=COMETBFT,
    title="CometBFT",
    version="0.40.1",
    package="github.com/cometbft/cometbft/cmd/cometbft",
    module=f"{__package__}.module_cometbft",
    packages=891,
    packages_after_client=614,
    profile=PROFILE,
    room=1_000_000_000,
    oldest_go=(1, 25),
)


def _comet(version: str) -> GoProgram:
    """Returns another patch release, which shares all packages but CometBFT's own with `COMET`."""
    return COMET if version == COMET.version else replace(COMET, version=version, packages_after_client=50, room=10**8)


COMETS = (COMET, _comet(FIRST_COMETBFT))
"""The shipped versions: the newest, and the last one before each of `SWITCHES`. `EARLIER_SUMS` pins the latter."""

_UNRELIABLE = "0.39.0"
"""The version that CometBFT 0.40 prints, unless its build has set another."""
_SINCE_0_40_1 = b"types/time.WeightedMedianLegacy"


def check_comet(path: Path) -> Binary:
    """Checks a CometBFT that the user selected. Uses the version that the Go linker wrote to the file.

    Raises:
        EngineError: the file is missing, not executable, another program, or of another minor line.
    """
    hint = "select another file, or name a version and Quorumkit builds it"
    if not path.is_file():
        raise EngineError(f"{path}: no such file", hint=hint)
    if not os.access(path, os.X_OK):
        raise EngineError(f"{path}: not executable", hint=f"chmod +x {path}")
    linked = next((each.version for each in go_modules(path) if each.path == COMET.go_module), None)
    if linked is None:
        raise EngineError(f"{path}: not CometBFT", hint=hint)
    release = re.fullmatch(rf"v({VERSION})(\+dirty)?", linked)
    version = release[1] if release else _version_of_own_build(path)
    return Binary(path.absolute(), _of_this_line(version, f"{path}: "), sha256_of(path))


def _version_of_own_build(path: Path) -> str:
    """Returns the version of a build from a source folder, whose module has none. If it prints none either, returns
    the last switch whose code it has."""
    if (printed := _printed_version(path)) != _UNRELIABLE:
        return printed
    return "0.40.1" if _SINCE_0_40_1 in path.read_bytes() else FIRST_COMETBFT


def _printed_version(path: Path) -> str:
    return check_binary(path, None, name=COMET.title, version_line=re.compile(f"(?P<version>{VERSION})")).version


def _of_this_line(version: str, where: str = "") -> str:
    if minor_line(version) != (line := minor_line(COMET.version)):
        raise EngineError(
            f"{where}CometBFT {version} is not a patch release of {line}, and may have other databases and protocols",
            hint=f"use {line}.x, or a Quorumkit that was made for {minor_line(version)}",
        )
    return version


class BftInstaller(GoInstaller):
    """Installs the chosen versions of CometBFT, and the shipped ones before them, which the network may still run.

    Given the nodes (`only_for`), it installs the first version only if a node's files call for it. A new node learns
    its network's version from its peers, and then does not start without that version (`versions/choice.py`).
    """

    def install(
        self, version: str, *, override: Path | None = None, image: str | None = None, progress: Progress
    ) -> Binary:
        """Also runs each selected file, as one that waits for a switch would otherwise fail on all nodes at once."""
        for name, helper in self.helpers_for(override).items():
            if name != SERVER.name and isinstance(helper, Binary):
                _printed_version(helper.path)
        return super().install(version, override=override, image=image, progress=progress)

    def helpers_for(self, client: Path | None) -> dict[str, Helper]:
        """The newest CometBFT is called `cometbft`, and the others have their version in their name."""
        chosen = [
            _comet(_of_this_line(each)) if re.fullmatch(VERSION, each) else check_comet(Path(each).expanduser())
            for each in self.cometbft
        ] or [*map(check_comet, _comets_with(client) if client else ())]
        last = newest_of(each.version for each in chosen or [COMET])
        comets: dict[str, Helper] = {each.version: each for each in COMETS if is_at_least(last, each.version)}
        if self.nodes is not None and not any(map(may_run_first, self.nodes)):
            comets.pop(FIRST_COMETBFT)
        comets |= {each.version: each for each in chosen}
        versions = sorted(comets, key=version_numbers, reverse=True)
        named = {COMETBFT if each == last else f"{COMETBFT}-{each}": comets[each] for each in versions}
        return {**named, SERVER.name: self.helper_for(SERVER, client)}

    def is_optional(self, name: str) -> bool:
        return name == f"{COMETBFT}-{FIRST_COMETBFT}"


def _comets_with(geth: Path) -> Sequence[Path]:
    """Returns the programs beside a selected geth, as in the node image; or else the one on PATH, if none is built."""
    beside = geth.absolute().with_name(COMETBFT)
    if beside.is_file():
        others = beside.parent.glob(f"{COMETBFT}-*")
        return [
            *(each for each in others if re.fullmatch(f"{COMETBFT}-{VERSION}", each.name) and each.is_file()),
            beside,
        ]
    on_path = None if any(find_installed(each, each.version) for each in COMETS) else shutil.which(COMETBFT)
    return [Path(on_path)] if on_path else []


INSTALLER: Installer = BftInstaller(GETH, [*COMETS, SERVER], check_named, check_server, what_for="consensus kind bft")

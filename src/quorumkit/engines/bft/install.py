"""Installs current geth and CometBFT."""

from __future__ import annotations

import os
from pathlib import Path

from quorumkit.engines.base import Binary, Installer
from quorumkit.engines.bft.engine import COMETBFT
from quorumkit.engines.binaries import GoInstaller, go_modules
from quorumkit.engines.geth_common.install import PROFILE, RPC_MODULE, SERVER, check_named, check_server
from quorumkit.engines.go_build import GoProgram
from quorumkit.errors import EngineError
from quorumkit.util.files import sha256_of

GETH = GoProgram(
    name="geth",
    title="geth",
    version="1.17.11",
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
    version="0.40.0",
    package="github.com/cometbft/cometbft/cmd/cometbft",
    module=f"{__package__}.module_cometbft",
    packages=891,
    packages_after_client=614,
    profile=PROFILE,
    room=1_000_000_000,
    oldest_go=(1, 25),
)


def check_comet(path: Path, program: GoProgram) -> Binary:
    """Checks a CometBFT that the user put next to the selected geth. Uses the version that the Go linker wrote to the
    file, because the program itself prints a wrong one (0.39.0).

    Raises:
        EngineError: the file is not executable, or another program or version.
    """
    hint = f"put a {program.title} {program.version} there, or remove the file and Quorumkit builds one"
    if not os.access(path, os.X_OK):
        raise EngineError(f"{path}: not executable", hint=f"chmod +x {path}")
    module = "github.com/cometbft/cometbft"
    version = next((each.version for each in go_modules(path) if each.path == module), None)
    if version is None:
        raise EngineError(f"{path}: not CometBFT", hint=hint)
    if version not in (f"v{program.version}", "(devel)"):
        raise EngineError(f"{path}: CometBFT {version}, but {program.version} is required", hint=hint)
    return Binary(path.absolute(), program.version, sha256_of(path))


def _check_helper(path: Path, program: GoProgram) -> Binary:
    return check_server(path, program) if program == SERVER else check_comet(path, program)


INSTALLER: Installer = GoInstaller(GETH, [COMET, SERVER], check_named, _check_helper, what_for="consensus kind bft")

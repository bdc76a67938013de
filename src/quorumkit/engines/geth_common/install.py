"""Checks a geth that the user selected, and builds the JSON-RPC server."""

from __future__ import annotations

import hashlib
import os
import re
from dataclasses import replace
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.binaries import check_binary, go_modules
from quorumkit.engines.geth_common.json_rpc import RPC_SERVER
from quorumkit.engines.go_program import GoProfile, GoProgram, source_of
from quorumkit.errors import EngineError
from quorumkit.util.files import sha256_of

VERSION_LINE = re.compile(r"^Geth\nVersion: (?P<version>\d+\.\d+\.\d+)", re.MULTILINE)

RPC_MODULE = "quorumkit.engines.rpc_module"
"""The Go module in the folder `rpc`: the JSON-RPC server's source, and the version of the current geth."""
PROFILE = GoProfile("github.com/ethereum/go-ethereum", "cmd/geth/default.pgo", pins=RPC_MODULE)
"""The current geth's own."""


def _own_program() -> GoProgram:
    """Returns the JSON-RPC server. Its version is a digest of its source, so that it is rebuilt after changes."""
    program = GoProgram(
        name=RPC_SERVER,
        title="JSON-RPC server",
        version="",
        package=".",
        module=RPC_MODULE,
        source=RPC_MODULE,
        packages=765,
        packages_after_client=41,
        faster_with_c=True,  # so that it shares geth's compiled packages
        profile=PROFILE,
        room=300_000_000,
        oldest_go=(1, 25),
    )
    digest = hashlib.sha256()
    for name, content in sorted(source_of(program).items()):
        if not name.endswith("_test.go"):
            digest.update(f"{name} {len(content)}\n".encode() + content)
    return replace(program, version=digest.hexdigest()[:12])


SERVER = _own_program()
_SERVER_MODULES = ("quorumkit.invalid/rpc", "quorumkit.invalid/geth")
"""Names of the server's Go module: the present name, and the name in earlier images."""


def check_server(path: Path, program: GoProgram) -> Binary:
    """Checks a JSON-RPC server that is in the same folder as a geth selected by the user, as in the node image.

    Raises:
        EngineError: the file is not executable, or another program.
    """
    if not os.access(path, os.X_OK):
        raise EngineError(f"{path}: not executable", hint=f"chmod +x {path}")
    if not any(each.path in _SERVER_MODULES for each in go_modules(path)[:1]):
        raise EngineError(
            f"{path}: not Quorumkit's {program.title}", hint="remove the file, and Quorumkit builds the program"
        )
    return Binary(path.absolute(), program.version, sha256_of(path))


def check_named(path: Path, version: str | None) -> Binary:
    """Checks a geth that the user selected. Accepts any version if `version` is None.

    Raises:
        EngineError: the file is missing, not executable, or another program or version.
    """
    fallback = "or remove the setting, and Quorumkit builds one"
    return check_binary(path, version, name="geth", version_line=VERSION_LINE, fallback=fallback)

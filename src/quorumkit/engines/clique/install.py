"""Installs geth 1.13."""

from __future__ import annotations

from dataclasses import replace

from quorumkit.engines.base import Installer
from quorumkit.engines.binaries import GoInstaller
from quorumkit.engines.geth_common.install import PROFILE, SERVER, check_named, check_server
from quorumkit.engines.go_program import GoProgram

GETH = GoProgram(
    name="geth",
    title="geth",
    version="1.13.15",
    package="github.com/ethereum/go-ethereum/cmd/geth",
    module=f"{__package__}.module",
    packages=666,
    room=1_500_000_000,
    oldest_go=(1, 23),
    ldflags="-s -w -checklinkname=0",  # a dependency links to the runtime's internals, refused from Go 1.23 on
    profile=PROFILE,
)


_SERVER_AFTER_GETH = replace(SERVER, packages_after_client=449, room=700_000_000)
"""The JSON-RPC server has the current geth's packages, which a build of geth 1.13 does not compile."""

INSTALLER: Installer = GoInstaller(
    GETH, [_SERVER_AFTER_GETH], check_named, check_server, what_for="consensus kind clique"
)

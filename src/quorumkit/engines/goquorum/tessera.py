"""Configures and runs Tessera, GoQuorum's own transaction manager.

Fields and behaviour follow Tessera's sources (com.quorum.tessera.config, 24.4) and the sample configuration in its
documentation.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.transaction_managers import TM_SOCKET, manager_process, tm_url
from quorumkit.errors import EngineError, NodeError, UsageError
from quorumkit.util.files import to_json

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.spec_sections import TransactionManagerSpec


_IMAGE = "quorumengineering/tessera"
_INSIDE = "/tessera/bin/tessera"
"""Path of the program in the image."""
_MAX_SOCKET_LENGTH = 107
"""Maximum length of a unix socket's path, in bytes (unix(7), sun_path)."""
_UNUSABLE = re.compile(r"""[\s"#$%<>?\[\\\]^`{|}]""")
"""Characters that Tessera does not support in the path of its working directory: it puts the path of its socket
unescaped into a URI (com.quorum.tessera.nio.unix.UnixSocketFileSystemProvider)."""

_JVM = "-Xms64m -Xmx256m -XX:+UseSerialGC"
"""Memory for one transaction manager in a small network; by default, a JVM takes a quarter of the machine's. JAVA_OPTS
overrides these options."""

_LOGGING = "tm/logback.xml"
_LOGBACK = b"""\
<configuration>
  <!-- At the level INFO it tells of every request in four lines. -->
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%-5level %logger{20}: %replace(%msg){'[\\r\\n]', ' '}%n</pattern></encoder>
  </appender>
  <logger name="com.quorum.tessera.server" level="INFO"/>
  <logger name="com.quorum.tessera.server.jaxrs" level="WARN"/>
  <root level="WARN"><appender-ref ref="out"/></root>
</configuration>
"""

_DATABASE = ";".join(
    (
        "jdbc:h2:./tm/payloads",
        "MODE=Oracle",
        "TRACE_LEVEL_FILE=0",
        "TRACE_LEVEL_SYSTEM_OUT=0",
        # By default, H2 writes commits to disk half a second later, after other nodes were told that the payload is
        # stored.
        "WRITE_DELAY=0",
    )
)

_HEALTH = f"printf 'GET /upcheck HTTP/1.0\\r\\n\\r\\n' | nc -U {TM_SOCKET} | grep -q 'up!'"
"""Asks over the socket, as the port only answers other transaction managers."""


class Tessera:
    """Configures and runs Tessera; see `Manager`. Tessera learns keys only from the listed peers, at their own URLs,
    and verifies that the peers own them (`enableRemoteKeyValidation`)."""

    kind = "tessera"
    config = "tm/tessera.json"
    ready_timeout = 120.0
    recover: Path | None = None

    def find(self, *, override: Path | None) -> Path | None:
        if override is None:
            found = shutil.which("tessera")
            if found is None:
                raise EngineError(
                    "Tessera is not installed: no `tessera` on PATH",
                    hint="unpack its distribution (it needs Java 17) and select its bin/tessera with --tm-binary, or "
                    "transaction_manager.binary in the spec",
                )
            override = Path(found)
        if not override.is_file():
            raise EngineError(f"{override}: no such file", hint="select bin/tessera of a distribution, or a .jar")
        if override.suffix != ".jar" and not os.access(override, os.X_OK):
            raise EngineError(f"{override}: not executable", hint=f"chmod +x {override}")
        if shutil.which(_java()) is None:
            raise EngineError(f"Tessera needs Java, and {_java()} is missing", hint="install a Java 17 runtime")
        return override.absolute()

    def check_place(self, directory: Path) -> None:
        socket = directory.resolve() / TM_SOCKET
        length = len(os.fsencode(socket))
        if length > _MAX_SOCKET_LENGTH:
            raise NodeError(
                f"{socket}: {length} bytes, but the path of Tessera's unix socket must not exceed {_MAX_SOCKET_LENGTH}",
                hint="create the network in a directory with a shorter path",
            )
        if unusable := _UNUSABLE.search(str(socket)):
            raise NodeError(
                f"{socket}: Tessera cannot run in a directory with {unusable[0]!r} in its path",
                hint="create the network in another directory",
            )

    def files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns the configuration. Tessera communicates only with the network's other transaction managers: without
        peer discovery it accepts no keys from unknown peers, and with the white list of addresses no payloads
        either."""
        own, bind = node.endpoints.tm, node.endpoints.tm_bind
        if own is None or bind is None:
            raise ValueError(f"{node.name} has a transaction manager and no endpoint for it")
        peers = [other.endpoints.tm for other in network.members if other is not node]
        config = {
            "useWhiteList": True,
            "disablePeerDiscovery": True,
            "jdbc": {"username": "sa", "password": "", "url": _DATABASE, "autoCreateTables": True},
            "serverConfigs": [
                {"app": "Q2T", "serverAddress": f"unix:{TM_SOCKET}", "communicationType": "REST"},
                {
                    "app": "P2P",
                    "serverAddress": tm_url(own).rstrip("/"),
                    "bindingAddress": tm_url(bind).rstrip("/"),
                    "sslConfig": {"tls": "OFF"},
                    "communicationType": "REST",
                },
            ],
            "peer": [{"url": tm_url(peer)} for peer in peers if peer],
            "keys": {"keyData": [{"privateKeyPath": "tm/tm.key", "publicKeyPath": "tm/tm.pub"}]},
            "alwaysSendTo": [],
            "features": {"enableRemoteKeyValidation": True},
        }
        return {self.config: to_json(config), _LOGGING: _LOGBACK}

    def keep(self, existing: bytes, rendered: bytes, *, source: Path) -> bytes:
        """Keeps additional fields (also in `features`), additional servers such as third-party and admin APIs, and the
        recipients of every payload (`alwaysSendTo`)."""
        try:
            before = json.loads(existing)
            if not isinstance(before, dict):
                raise ValueError("not an object")
        except ValueError as error:
            raise UsageError(
                f"{source}: not JSON: {error}",
                hint="correct it; or remove it, and it is created again without your additions",
            ) from error
        document = json.loads(rendered)
        merged = before | document
        merged["alwaysSendTo"] = before.get("alwaysSendTo", [])
        if isinstance(before.get("features"), dict):
            merged["features"] = before["features"] | document["features"]
        servers = before.get("serverConfigs")
        ours = [server["app"] for server in document["serverConfigs"]]
        merged["serverConfigs"] = document["serverConfigs"] + [
            server
            for server in (servers if isinstance(servers, list) else [])
            if isinstance(server, dict) and server.get("app") not in ours
        ]
        return rendered if merged == document else to_json({name: merged[name] for name in (*document, *merged)})

    def process(self, program: Path | None, *, apart: bool = False) -> ProcessSpec:
        """Returns the process. Tessera's start script reads the JVM's options from JAVA_OPTS; a .jar gets them on its
        command line."""
        options = _java_options(os.environ.get("JAVA_OPTS"))
        run = [str(program)]
        if program is not None and program.suffix == ".jar":
            run = [_java(), *shlex.split(options), "-jar", str(program)]
        return manager_process(
            [*run, "-configfile", self.config],
            environment={"JAVA_OPTS": options},
            ready_timeout=self.ready_timeout,
            apart=apart,
        )

    def image(self, spec: TransactionManagerSpec) -> str | None:
        return spec.image or f"{_IMAGE}:{spec.version}"

    def container(self) -> dict[str, Any]:
        """Returns fields for the official image (docker/tessera.Dockerfile: Ubuntu with Java 17 and nc)."""
        return {
            # A socket left by a killed process would prevent Tessera from listening.
            "entrypoint": [
                "/bin/sh",
                "-c",
                f"rm -f {TM_SOCKET} && exec {_INSIDE} -configfile {self.config}",
            ],
            "environment": {"JAVA_OPTS": _java_options(None)},
            # Tessera unpacks its native library for unix sockets to /tmp, and loads it from there.
            "tmpfs": ["/tmp:exec"],  # noqa: S108
            "healthcheck": {
                "test": ["CMD-SHELL", _HEALTH],
                "interval": "10s",
                "timeout": "5s",
                "retries": 3,
                "start_period": "120s",
            },
        }


def _java() -> str:
    """Returns the Java that Tessera's start script uses: from JAVA_HOME, or else from PATH."""
    home = os.environ.get("JAVA_HOME")
    return str(Path(home) / "bin" / "java") if home else "java"


def _java_options(requested: str | None) -> str:
    return f"{requested or _JVM} -Dlogback.configurationFile={_LOGGING}"

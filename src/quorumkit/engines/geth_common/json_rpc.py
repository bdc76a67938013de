"""JSON-RPC of a node that runs geth or a fork: the settings in geth's configuration file, and the program that serves
it. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import Binary, Engine
from quorumkit.engines.geth_common.log_messages import exit_reason
from quorumkit.engines.transaction_managers import TM_SOCKET
from quorumkit.model.api_keys import API_KEYS_NAME
from quorumkit.model.key_files import PRIVATE_STATE_KEY

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec, TaskContext, TaskSpec
    from quorumkit.model.network import Node
    from quorumkit.model.node_record import NodeRecord, TmRecord
    from quorumkit.model.rpc_access import AccessRecord
    from quorumkit.model.spec import NetworkSpec


RPC_SERVER = "quorumkit-rpc"
"""File name of the program that serves JSON-RPC in place of geth, because geth would publish transactions that are
meant to be private. Its source is in the folder `rpc` of the repository."""

PRIVATE_STATE = Path("data/private")
"""The state of private contracts. The node builds it again from the chain and the payloads if it is missing."""

SERVED_RESULTS = PRIVATE_STATE.with_suffix(".served")
"""Digests of the private results that the node has served, which outlast a repair of that state."""

NO_PORTS = ("--http", "--http.addr=", "--ws", "--ws.addr=")
"""Flags that close geth's own HTTP and WebSocket ports, regardless of the configuration file and environment
(cmd/utils/flags.go, setHTTP). The settings in the file are for the JSON-RPC server."""

_RPC_SERVER_FLAGS = re.compile(
    r"--((graphql|rpc\.allow-unprotected-txs)(=.*)?"
    r"|rpc\.(batch-request-limit|batch-response-max-size|http-body-limit|rangelimit)=.*"
    r"|(rpc\.txsync\.(default|max)timeout|txpool\.lifetime)=.*)"
)
"""Flags of geth that the JSON-RPC server supports."""

_ANY_PORT = ":*"
_ANY = ("*",)
_NO_ORIGIN = "https://none.invalid"
"""An origin that no page has (RFC 2606). With an empty list, the client would allow pages from localhost."""


def rpc_settings(node: Node, spec: NetworkSpec) -> dict[str, Any]:
    """Returns the settings for JSON-RPC over HTTP and WebSocket."""
    rpc, bind, names = spec.rpc, node.endpoints.rpc_bind, [*node.endpoints.rpc_names, *spec.rpc.host_names]
    public = spec.is_public(node.ordinal)
    pages, socket_pages = (
        _ANY if public else each.pages(developer=spec.serves_developer) for each in (rpc.http, rpc.ws)
    )
    settings: dict[str, Any] = {
        "HTTPHost": bind.host,
        "HTTPPort": bind.port,
        "HTTPModules": list(rpc.http.modules),
        # Compared with the Host header, so that a web page cannot reach the port through DNS rebinding.
        "HTTPVirtualHosts": list(_ANY if public else dict.fromkeys(names)),
    }
    if pages:
        settings["HTTPCors"] = _cors_patterns(pages)
    if spec.serves_websocket(node.ordinal):
        # With the same address and port as HTTP, one server handles both (node/node.go, wsServerForPort). It rejects
        # pages from unlisted origins, whatever host name they use.
        settings |= {"WSHost": bind.host, "WSPort": bind.port, "WSModules": list(rpc.ws.modules)}
        settings["WSOrigins"] = _websocket_rules(socket_pages) or [_NO_ORIGIN]
    return settings


def _cors_patterns(origins: Sequence[str]) -> list[str]:
    """Converts origins to the patterns of geth's HTTP server (rs/cors). There `*` matches any text, so
    `http://localhost*` would allow `http://localhost.example`; and `:*` does not match an origin without a port, which
    is an origin at its scheme's default port."""
    return [each for origin in origins for each in dict.fromkeys([origin.removesuffix(_ANY_PORT), origin])]


def _websocket_rules(origins: Sequence[str]) -> list[str]:
    """Converts origins to the rules of geth's WebSocket server (rpc/websocket.go, ruleAllowsOrigin), where a rule
    without a port applies to all ports."""
    return [origin.removesuffix(_ANY_PORT) for origin in origins]


def json_rpc_server(
    binary: Binary, record: NodeRecord, engine: Engine, *, open_once: Path | None = None, signer: Path | None = None
) -> ProcessSpec:
    """Returns the process that serves a node's JSON-RPC. It starts together with geth, to bind the port before another
    program does, and answers HTTP and WebSocket with status 503 until geth runs. With `open_once`, it does so until
    that file below the node's directory exists too. `signer` is the socket of geth's signer, if it has one."""
    # Only needed to run nodes; every command imports this module.
    from quorumkit.engines.process_spec import KeyFile, LivenessProbe, LogReadinessProbe, ProcessSpec

    program = binary.helpers.get(RPC_SERVER)
    return ProcessSpec(
        name="rpc",
        title="JSON-RPC server",
        argv=(
            str(program.path) if program else RPC_SERVER,
            *("--config", "geth.toml", "--geth", str(engine.client_ipc)),
            *("--socket", str(engine.ipc), "--modules", ",".join(engine.api_modules)),
            *(("--open-once", str(open_once)) if open_once else ()),
            *(("--signer", str(signer)) if signer else ()),
            "--free-gas" if record.free_gas else f"--min-tip={record.gas_price or 1}",
            *(_private_flags(record.tm) if record.tm else ()),
            *(_access_flags(record.access) if record.access else ()),
            *(f"--path-prefix={path}" for path in record.server.path_prefixes),
            f"--max-logs={record.server.max_logs}",
            *(["--refuse-missing-history"] if record.server.missing_history == "refuse" else []),
            *filter(_RPC_SERVER_FLAGS.fullmatch, record.engine.client_arguments),
        ),
        ready=LogReadinessProbe(lambda line: line.startswith("INFO ready")),
        liveness=LivenessProbe(engine.ipc, "rpc_modules"),  # the JSON-RPC server answers this without geth
        keys=(KeyFile(str(PRIVATE_STATE_KEY), flag="--private-state-key"),),
        restarts_alone=True,
        serves_json_rpc=True,
        log_prefix="JSON-RPC: ",
        exit_reason=exit_reason,
        unlink_first=(engine.ipc,),
        stop_timeout=5.0,
    )


def json_rpc_tasks(record: NodeRecord) -> list[TaskSpec]:
    """Returns the tasks that accompany the JSON-RPC server."""
    if record.access is None or record.access.tls is None:
        return []
    from quorumkit.engines.process_spec import TaskSpec

    return [TaskSpec(name="certificate", run=_watch_certificate, title="watch of the certificate", after=("rpc",))]


async def _watch_certificate(context: TaskContext) -> None:
    """Imports the task by name, like the tasks of `bft`: only the node program needs it."""
    await import_module(".certificate", __package__).watch_certificate(context)


def _access_flags(access: AccessRecord) -> list[str]:
    """Returns the flags for API keys, tokens and TLS."""
    flags = [f"--api-keys={API_KEYS_NAME}"] if access.api_keys else []
    if jwt := access.jwt:
        flags += [f"--jwt-issuer={jwt.issuer}", f"--jwt-audience={jwt.audience}", f"--jwks-url={jwt.jwks_url}"]
        flags += [f"--jwt-audience-claim={jwt.audience_claim}", f"--jwt-scope-prefix={jwt.scope_prefix}"]
        flags += [f"--jwt-scope-claim={claim}" for claim in jwt.scope_claims]
        flags += [f"--jwks-ca={jwt.ca}"] if jwt.ca else []
    if tls := access.tls:
        flags += [f"--tls-cert={tls.certificate}", f"--tls-key={tls.key}"]
    return flags


def _private_flags(manager: TmRecord) -> list[str]:
    """Returns the flags that make the JSON-RPC server run private transactions."""
    flags = ["--tm", str(TM_SOCKET), "--private-state", str(PRIVATE_STATE)]
    if manager.auto_approve:
        flags.append("--auto-approve")
    if manager.callback_hosts:
        flags += ["--callback-hosts", ",".join(manager.callback_hosts)]
    return [*flags, "--always-for", ",".join(manager.always_for)] if manager.always_for else flags

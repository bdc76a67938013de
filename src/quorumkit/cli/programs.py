"""Commands that run until SIGTERM: node run, tm run; and tm keygen."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import (
    CONSENSUS,
    DEFAULT_CONSENSUS,
    DEFAULT_ENGINE,
    ENGINE,
    WHOLE_NUMBER,
    Renamed,
    WholeDuration,
    WholeRange,
    refuse_unused,
)
from quorumkit.cli.output import warn
from quorumkit.errors import UsageError
from quorumkit.model.engine import named_ports

if TYPE_CHECKING:
    from quorumkit.node.remote_control import Remote


# Options of `quorumkit node run --exchange`. Each can also be set by an environment variable.


def _file(**more: Any) -> click.Path:
    return click.Path(dir_okay=False, path_type=Path, **more)


def exchange_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options; `membership.options.settings_of` turns their values into settings."""
    from quorumkit.platforms.ports import EXCHANGE_PORT, P2P_PORT, RPC_PORT, TM_PORT

    options: list[tuple[str, dict[str, Any], str]] = [
        ("--exchange", {"is_flag": True}, "Agree on the genesis over HTTP: the nodes share only a secret."),
        ("--join-secret-file", {"type": _file()}, "File with the join secret, which is the same on all nodes."),
        (
            "--invitation-file",
            {"type": _file()},
            "Instead of the join secret and the other nodes' names: a file with an invitation. Needs --host. Only the "
            "first start reads it; --spec then gives only the node's own settings.",
        ),
        (
            "--founded",
            {"metavar": "FILE|true"},
            "For a node that founds a network alone: a file outside NODE_DIR in which it marks that it has done so. "
            "If the file exists, or with true, an empty NODE_DIR waits for its backup and founds no second network.",
        ),
        ("--peers", {"metavar": "LIST"}, "All nodes in order, including this one: HOST[:PORT],HOST[:PORT],…"),
        (
            "--peer-prefix",
            {"metavar": "TEXT"},
            "Instead of --peers: the start of all nodes' host names, before their number.",
        ),
        ("--peer-suffix", {"metavar": "TEXT", "default": ""}, "The end of the host names, such as a domain."),
        (
            "--first-index",
            {"type": WholeRange(0, 1), "default": 1, "show_default": True},
            "The number in the first node's name: 0 for the pods of a StatefulSet.",
        ),
        ("--ordinal", {"type": WholeRange(1, 2000)}, "The number of this node, from 1."),
        (
            "--node-name",
            {"metavar": "NAME"},
            "Instead of --ordinal: the name, as in --peers or with the prefix.  [default: this machine's host name]",
        ),
        (
            "--host",
            {"metavar": "HOST"},
            "The host name or address of this node for the others.  [default: from --peers or the prefix]",
        ),
        ("--spec", {"type": _file(exists=True)}, "The network's quorumkit.yaml; or these options:"),
        ("--nodes", {"type": WholeRange(1, 1000), "metavar": "N"}, "How many validators.  [default: 5]"),
        ("--observers", {"type": WholeRange(0, 1000), "metavar": "M"}, "How many observers."),
        (
            "--agreed-nodes",
            {"type": WholeRange(1, 2000), "metavar": "N"},
            "For a node that joins later: how many nodes the network was created with, if --spec now has more.",
        ),
        ("--engine", {"type": ENGINE}, f"The client.  [default: {DEFAULT_ENGINE}]"),
        ("--consensus", {"type": CONSENSUS}, f"Consensus kind.  [default: {DEFAULT_CONSENSUS}]"),
        (
            "--cometbft",
            {"metavar": "LIST"},
            "Versions or files of CometBFT, with commas.  [default: those beside --engine-binary, or the spec's]",
        ),
        ("--chain-id", {"type": WHOLE_NUMBER, "metavar": "ID"}, "Chain id.  [default: 1337]"),
        ("--free-gas", {"is_flag": True, "default": None}, "Make gas free."),
        ("--period", {"type": WholeDuration("s"), "metavar": "SECONDS"}, "Seconds between blocks.  [default: 1]"),
        ("--network-name", {"metavar": "NAME"}, "Name of the network.  [default: quorum]"),
        (
            "--admission",
            {"type": click.Choice(["secret", "invitation"])},
            "What a new node needs before this node accepts it.  [default: secret]",
        ),
        (
            "--exchange-bind",
            {"metavar": "HOST:PORT", "default": f"0.0.0.0:{EXCHANGE_PORT}", "show_default": True},
            "Where to serve the exchange. The port is also the default for nodes in --peers.",
        ),
        (
            "--p2p-bind",
            {"metavar": "HOST:PORT", "default": f"0.0.0.0:{P2P_PORT}", "show_default": True},
            "Where the client listens for peers.",
        ),
        ("--p2p-port", {"type": WholeRange(1, 65535)}, "The port for others to dial.  [default: that of --p2p-bind]"),
        *(
            (f"--{name}-port", {"type": WholeRange(1, 65535), "default": port.number, "show_default": True}, port.about)
            for name, port in named_ports().items()
        ),
        (
            "--tm-bind",
            {"metavar": "HOST:PORT", "default": f"0.0.0.0:{TM_PORT}", "show_default": True},
            "Where the transaction manager listens for its peers, if there is one.",
        ),
        (
            "--rpc-bind",
            {"metavar": "HOST:PORT", "default": f"127.0.0.1:{RPC_PORT}", "show_default": True},
            "Where the client serves JSON-RPC.",
        ),
        ("--rpc-url", {"metavar": "URL"}, "The JSON-RPC URL for users."),
        (
            "--rpc-names",
            {"metavar": "LIST", "default": ""},
            "Additional host names to accept for JSON-RPC, separated by commas.  [default: localhost and --host]",
        ),
        ("--hosts-file", {"type": _file()}, "A hosts(5) file to look up names in first. Read at each look-up."),
        ("--tls-cert", {"type": _file()}, "TLS for the exchange: this node's certificate (PEM)."),
        ("--tls-key", {"type": _file()}, "The certificate's key (PEM)."),
        ("--tls-ca", {"type": _file()}, "The authority that signed all nodes' certificates (PEM)."),
    ]
    for name, more, text in reversed(options):
        variable = "QUORUMKIT_" + name.removeprefix("--").upper().replace("-", "_")
        names, kind = (["--validators", name], Renamed) if name == "--nodes" else ([name], click.Option)
        command = click.option(*names, cls=kind, envvar=variable, show_envvar=True, help=text, **more)(command)
    return command


@click.command("run")
@click.argument("nodes", metavar="NODE_DIR...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option(
    "--state", type=click.Path(path_type=Path), help="Where the control socket is.  [default: NODE_DIR/.state]"
)
@click.option("--logs", type=click.Path(path_type=Path), help="Write rotated logs here, not to standard output.")
@click.option(
    "--health", metavar="HOST:PORT", envvar="QUORUMKIT_HEALTH", help="Serve /healthz, /readyz and /metrics there."
)
@click.option(
    "--health-names",
    metavar="LIST",
    default="",
    envvar="QUORUMKIT_HEALTH_NAMES",
    help="Additional host names to accept, separated by commas; * accepts any.  [default: those of the nodes]",
)
@click.option(
    "--remote",
    metavar="HOST:PORT",
    envvar="QUORUMKIT_REMOTE",
    help="Accept votes about validators at this address, from clients with the key in --remote-key-file.",
)
@click.option(
    "--remote-key-file",
    type=click.Path(path_type=Path),
    envvar="QUORUMKIT_REMOTE_KEY_FILE",
    metavar="FILE",
    help="File with a secret that only this node and its operator know.",
)
@click.option(
    "--gateway",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Also run HAProxy with this configuration file; needs --health.",
)
@click.option(
    "--engine-binary", type=click.Path(path_type=Path), envvar="QUORUMKIT_ENGINE_BINARY", help="The client to run."
)
@click.option(
    "--tm-binary",
    type=click.Path(path_type=Path),
    envvar="QUORUMKIT_TM_BINARY",
    help="The transaction manager to run, if it is not Quorumkit's own.",
)
@exchange_options
@click.option("--ready-descriptor", type=int, hidden=True)
def run_(
    nodes: tuple[Path, ...],
    state: Path | None,
    logs: Path | None,
    health: str | None,
    health_names: str,
    remote: str | None,
    remote_key_file: Path | None,
    gateway: Path | None,
    engine_binary: Path | None,
    tm_binary: Path | None,
    ready_descriptor: int | None,
    exchange: bool,
    **given: Any,
) -> None:
    """Run the nodes in these directories until SIGTERM, and restart them after failures.

    With --exchange the directory may be empty: the node creates its keys there, and agrees on the genesis with the
    others. It needs only their names and the join secret.

    \b
    quorumkit node run mynet/nodes/node1 --health 127.0.0.1:9100
    quorumkit node run /node --exchange --validators 5 --peer-prefix node --join-secret-file /run/secrets/join
    """
    from quorumkit.backup.schedule import ScheduledBackups
    from quorumkit.duties.extension import Duties
    from quorumkit.faults.effects import FaultInjection
    from quorumkit.node.admission import Admissions
    from quorumkit.node.key_service import KeyServiceWatch
    from quorumkit.node.owner import OwnerWatch, read_owner
    from quorumkit.node.program import Extension, Options, run
    from quorumkit.node.rotation import KeyRotation

    if not (exchange or given["invitation_file"]):
        refuse_unused("without --exchange", *given)
    if remote is None:
        refuse_unused("without --remote", "remote_key_file")
    if health is None:
        refuse_unused("without --health", "health_names", "gateway")
    state = state or nodes[0] / ".state"
    admissions, rotation = Admissions(), KeyRotation()
    extensions: list[Extension] = [admissions, FaultInjection(), rotation, ScheduledBackups(), KeyServiceWatch()]
    extensions.append(Duties())
    if owner := read_owner(state):
        extensions.append(OwnerWatch(owner))
    if exchange or given["invitation_file"]:
        from quorumkit.membership.exchange import IdentityExchange
        from quorumkit.membership.founding import FoundOnce, suspecting_loss
        from quorumkit.membership.joining import invited_settings
        from quorumkit.membership.options import settings_of

        if len(nodes) != 1:
            raise UsageError("--exchange runs one node", hint="start one node program for each node")
        if given["invitation_file"]:
            with suspecting_loss(nodes[0]):
                settings = invited_settings(given, nodes[0], binary=engine_binary, log=warn)
        else:
            settings = settings_of(given, nodes[0], binary=engine_binary)
        rotation.exchange = IdentityExchange(settings, admissions.of, given["invitation_file"])
        extensions.append(FoundOnce(rotation.exchange, given["founded"]))

    try:
        run(
            Options(
                nodes=nodes,
                state=state,
                binary=engine_binary,
                tm_binary=tm_binary,
                logs=logs,
                health=_host_and_port(health) if health else None,
                health_names=frozenset(health_names.replace(",", " ").split()),
                remote=_remote(remote, remote_key_file),
                gateway=gateway,
                extensions=extensions,
                ready_descriptor=ready_descriptor,
            )
        )
    finally:
        if owner:
            owner.remove_temporary()


def _remote(bind: str | None, key: Path | None) -> Remote | None:
    if bind is None:
        return None
    from quorumkit.membership.names import parse_endpoint
    from quorumkit.node.remote_control import Remote

    if key is None:
        raise UsageError("--remote needs a key", hint="give --remote-key-file (QUORUMKIT_REMOTE_KEY_FILE)")
    return Remote(parse_endpoint(bind), key)


def _host_and_port(value: str) -> tuple[str, int]:
    host, _, port = value.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise UsageError(f"--health: {value!r} is not HOST:PORT", hint="for example 127.0.0.1:9100")
    return host.strip("[]"), int(port)


# `quorumkit tm`: the builtin transaction manager and its keys.


@click.group()
def tm() -> None:
    """The transaction manager, which stores and distributes private transactions.

    \b
    quorumkit tm run mynet/nodes/node1/tm/tm.conf
    """


@tm.command("run")
@click.argument("conf", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--recover", is_flag=True, help="Ask all other parties to resend this node's payloads.")
def run_tm(conf: Path, recover: bool) -> None:
    """Run a transaction manager with the tm.conf CONF until SIGTERM or SIGINT.

    \b
    quorumkit tm run mynet/nodes/node1/tm/tm.conf
    """
    from quorumkit.tm.config import read_config
    from quorumkit.tm.server import run as run_manager

    run_manager(read_config(conf), recover=recover)


@tm.command()
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path), default=".")
@click.option("--name", default="tm", show_default=True, help="Writes NAME.key and NAME.pub.")
@click.option(
    "--password-file",
    type=click.Path(dir_okay=False, exists=True, path_type=Path),
    help="Encrypt the private key with the first line of this file.",
)
def keygen(directory: Path, name: str, password_file: Path | None) -> None:
    """Create a transaction manager key pair in DIRECTORY and print the public key.

    \b
    quorumkit tm keygen keys --name tm
    """
    from quorumkit.model.tm_keys import generate_key_pair, password_lines, write_key_files
    from quorumkit.util.files import private_directory

    password = None
    if password_file is not None:
        password = (password_lines(password_file.read_bytes()) or [b""])[0]
        if not password:
            raise UsageError(f"{password_file}: the first line is empty")
    private_directory(directory)
    for path in (directory / f"{name}.key", directory / f"{name}.pub"):
        if path.exists():
            raise UsageError(f"{path} already exists", hint="give another --name, or move the old key away")
    pair = generate_key_pair()
    write_key_files(pair, directory, name=name, password=password)
    click.echo(pair.public_base64)

"""Commands: connect, console, exec, logs, dashboard."""

from __future__ import annotations

import asyncio
import json
import secrets
import shlex
import signal
import subprocess
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import (
    Renamed,
    WholeRange,
    directory_argument,
    directory_option,
    json_option,
    nodes_option,
    refuse_unused,
)
from quorumkit.cli.output import print_json, print_line, replace_by, run_and_pass_on, run_for_output, warn
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.applications.connect import TOOLS
from quorumkit.util.addresses import LOOPBACK

if TYPE_CHECKING:
    from quorumkit.operations.applications.connect import Connecting
    from quorumkit.platforms.nodes import OpenNetwork


@click.command()
@directory_argument
@click.option(
    "--port",
    type=WholeRange(0, 65535),
    metavar="N",
    help="The port of the page; 0 is any free port.  [default: the first free port from 4545 on]",
)
@click.option("--open", "open_it", is_flag=True, help="Open the page in the browser.")
@click.option(
    "--abi",
    "abis",
    type=click.Path(path_type=Path),
    metavar="PATH",
    multiple=True,
    help="Decode calls, events and errors of contracts: an ABI, an artifact, or a directory of them (Hardhat's "
    "artifacts, Foundry's out). Can be repeated.",
)
@click.option(
    "--allow-actions",
    is_flag=True,
    help="Stop, start, restart and pause nodes and vote on validators from the page, for users with the printed token.",
)
@click.option(
    "--rpc",
    "urls",
    metavar="URL",
    multiple=True,
    help="Instead of DIR: a node's JSON-RPC URL. Repeat it for each node.",
)
@click.option(
    "--health",
    "health_urls",
    metavar="URL",
    multiple=True,
    help="With --rpc, in the same order: each node program's --health URL, for the node's status. "
    "Not needed for your own networks on this machine.",
)
@click.option(
    "--address",
    default=LOOPBACK,
    metavar="IP",
    show_default=True,
    help="The address to listen on, such as 0.0.0.0 in a container. Anybody who can reach it can view the page.",
)
@click.option(
    "--names",
    default="",
    metavar="LIST",
    help="Additional host names to accept, separated by commas. Localhost and IP addresses always work.",
)
@json_option
def dashboard(
    directory: NetworkDirectory,
    port: int | None,
    open_it: bool,
    abis: tuple[Path, ...],
    allow_actions: bool,
    urls: tuple[str, ...],
    health_urls: tuple[str, ...],
    address: str,
    names: str,
    as_json: bool,
) -> None:
    """Show a network in the browser: its nodes, decisions, transactions, private contracts and events, live.

    The page is read-only without --allow-actions, and served to this machine only. Everybody who can open it sees the
    nodes' private contracts; with --rpc and QUORUMKIT_API_KEY, it shows only what that key allows. Ctrl-C stops the
    page, not the network.

    \b
    quorumkit dashboard --open
    quorumkit dashboard --abi out/
    quorumkit dashboard --allow-actions
    quorumkit dashboard --rpc http://127.0.0.1:8546
    quorumkit dashboard --rpc http://node1:8545 --health http://node1:9545
    """
    from quorumkit.dashboard.abis import read_interfaces
    from quorumkit.dashboard.server import serve_dashboard, watching_at, watching_here

    by_url = bool(urls or health_urls)
    if by_url:
        refuse_unused("with --rpc, which names the nodes", "directory")
    if allow_actions and (by_url or address != LOOPBACK):
        raise UsageError(
            f"--allow-actions: not with {'--rpc' if by_url else '--address'}",
            hint="actions need the network directory, and a page that only this machine can reach",
        )
    token = secrets.token_urlsafe(24) if allow_actions else None
    interfaces = read_interfaces(abis)
    watching = watching_at(urls, health_urls, interfaces) if by_url else watching_here(directory, interfaces, token)
    name = "dashboard" if by_url else directory.read_spec().name

    def serving(url: str) -> None:
        if as_json:
            more = {"token": token} if token else {}
            print_json({**({} if by_url else {"network": name}), "url": url, **more}, one_line=True)
        else:
            print_line(f"{name}: {url}  (Ctrl-C ends)")
            if token:
                # Browsers do not send the part after # to the server.
                print_line(f"with actions: {url}#token={token}")
        if open_it:
            click.launch(url)  # without the token: other users of this machine can see the browser's arguments

    try:
        called = names.replace(",", " ").split()
        asyncio.run(serve_dashboard(watching, port=port, address=address, names=called, serving=serving))
    except KeyboardInterrupt:  # the normal end; the exit code still reports the signal
        raise click.exceptions.Exit(128 + signal.SIGINT) from None


# `quorumkit connect`.


@click.command()
@directory_argument
@click.option(
    "--node", "name", metavar="NODE", help="The node to connect to.  [default: the gateway, or the first running node]"
)
@click.option(
    "--tool", "--to", cls=Renamed, type=click.Choice(list(TOOLS)), help="Print the configuration for this tool."
)
@click.option(
    "--private-for",
    metavar="NODES",
    help="Print a URL where every transaction is private to the node (default: node1) and these nodes, separated by "
    "commas.",
)
@click.option(
    "--api-key",
    metavar="KEY",
    envvar="QUORUMKIT_API_KEY",
    help="The key for the URLs, if the network requires API keys. The node must know it.",
)
@json_option
def connect(
    directory: NetworkDirectory,
    name: str | None,
    tool: str | None,
    private_for: str | None,
    api_key: str | None,
    as_json: bool,
) -> None:
    """Show how to connect your tools: URLs, chain id, a developer account with ether.

    With --tool, print only the snippet to paste into that tool, including the account's private key.

    \b
    quorumkit connect
    quorumkit connect --tool viem > connect.mjs
    quorumkit connect --private-for node2,node4 --tool hardhat
    eval "$(quorumkit connect --tool env)"
    """
    from quorumkit.operations.applications.connect import NO_API_KEY, NO_KEY, how_to_connect, snippet
    from quorumkit.operations.applications.developer_accounts import has_well_known_keys
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    if not network.spec.rpc.api_keys:
        refuse_unused("here, as the network does not require API keys", "api_key")
    parties = None if private_for is None else private_for.replace(",", " ").split()
    way = asyncio.run(how_to_connect(network, name=name, private_for=parties, api_key=api_key and api_key.strip()))
    if as_json:
        print_json(_as_json(way, tool), as_it_is=True)
    elif tool is None:
        _show(way, has_public_key=has_well_known_keys(network.spec))
    else:
        click.echo(snippet(tool, way.connection), nl=False)
    if not way.node.started:
        warn(f"{way.node.name} is {way.node.state}; start the network: quorumkit up")
    elif way.tunnel:
        warn(f"the URL works while this command runs: {shlex.join(way.tunnel.command)}")
    if way.connection.url.endswith(NO_API_KEY):
        warn(f"{way.connection.name} requires API keys: pass --api-key KEY; `quorumkit api-key add NAME` makes one")
    elif network.spec.rpc.api_keys and way.key is None:
        warn("the API key was not checked: it is a token, or the node cannot be asked")
    elif way.key and way.connection.parties and "private" not in way.key.rights:
        warn(f"the key {way.key.name} lacks the right `private`, which this URL needs")
    if tool and not way.connection.private_keys and NO_KEY in snippet(tool, way.connection):
        warn(
            f"{way.connection.name} has no developer accounts: replace {NO_KEY} by the key of an account of yours; "
            f"send it ether with quorumkit faucet ADDRESS '10 ether'"
        )


def _show(way: Connecting, *, has_public_key: bool) -> None:
    to = way.connection
    print_line(f"{to.name}, through {'its gateway' if way.by_gateway else way.node.name}")
    lines = {"RPC URL": to.url, "WebSocket": to.ws_url, "chain id": str(to.chain_id)}
    if to.group_url:
        lines |= {
            "RPC URL": f"{to.group_url}  (follows the group when its parties change)",
            "WebSocket": to.group_ws_url,
            "fixed URL": f"{to.url}  (only ever for these parties)",
        }
    if to.account:
        key = "its key is public" if has_public_key else "its key is in the network directory"
        lines["account"] = f"{to.account}  (developer account, for tests only: {key})"
    if way.key:
        lines["API key"] = f"{way.key.name}, with the rights {', '.join(way.key.rights)}"
    lines |= {"private to": ", ".join(to.parties), "TM key": None if way.by_gateway else way.node.tm_key}
    for name, value in lines.items():
        if value:
            click.echo(f"  {name:<10} {value}")  # `print_line` would hide the API key
    print_line(f"configuration for a tool: quorumkit connect --tool {'|'.join(TOOLS)}")


def _as_json(way: Connecting, tool: str | None) -> dict[str, Any]:
    """The connection for `--json`. The private key appears only in the snippet, if `--tool` requests one."""
    from quorumkit.operations.applications.connect import snippet

    to = asdict(way.connection)
    shown = {field: to[field] for field in ("chain_id", "url", "ws_url", "account", "evm_version")}
    node = None if way.by_gateway else way.node.name
    shown = {"network": way.connection.name, "node": node, "state": way.node.state, **shown}
    if way.node.tm_key and not way.by_gateway:
        shown["tm_key"] = way.node.tm_key
    if way.connection.parties:
        shown |= {"parties": list(way.connection.parties)} | {name: to[name] for name in ("group_url", "group_ws_url")}
    if way.connection.account:
        shown["account_kind"] = "developer"
    if way.key:
        shown["api_key"] = {"name": way.key.name, "rights": list(way.key.rights)}
    if way.tunnel:
        shown["tunnel"] = list(way.tunnel.command)
    return shown | ({"snippet": snippet(tool, way.connection)} if tool else {})


# `quorumkit console`.


@click.command()
@click.argument("name", metavar="NODE", required=False)
@nodes_option
@click.option(
    "--exec", "execute", metavar="JAVASCRIPT", help="Evaluate this JavaScript and print the result, without a prompt."
)
@json_option
def console(name: str | None, nodes: OpenNetwork, execute: str | None, as_json: bool) -> None:
    """Open the client's JavaScript console on a running node. Inside a node's container, NODE is that node.

    The console has an object `storage`: storage.last().get() reads the newest storage contract on the chain. With
    --exec the exit code is 1 if the JavaScript fails.

    \b
    quorumkit console node2
    quorumkit console node2 --exec 'storage.last().get()'
    """
    from quorumkit.operations.applications.connect import console_command

    if name is None and nodes.controls_all and len(nodes.plan.nodes) > 1:
        raise UsageError("which node?", hint="quorumkit console node1")
    command = console_command(nodes, nodes.node(name) if name else nodes.plan.nodes[0], execute=execute)
    if not as_json and command.failure is None:
        replace_by(command)
    if execute is None:
        raise UsageError("--json needs --exec", hint="quorumkit console node1 --exec eth.blockNumber --json")
    if not as_json:
        raise click.exceptions.Exit(run_and_pass_on(command))
    answer = run_for_output(command)
    lines = answer.stdout.splitlines()
    text = "\n".join(line for line in lines if line != command.failure).strip()
    if command.failure in lines:
        raise QuorumkitError(text)
    if answer.returncode != 0:
        raise QuorumkitError(answer.stderr.strip() or text or f"exit code {answer.returncode}")
    print_json({"node": name or "", "result": text}, as_it_is=True)


# `quorumkit exec`.


@click.command("exec", context_settings={"ignore_unknown_options": True})
@click.argument("name", metavar="NODE")
@click.argument("arguments", metavar="COMMAND...", nargs=-1, required=True, type=click.UNPROCESSED)
@nodes_option
@json_option
def exec_(name: str, arguments: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Run a command where a node runs: in its directory or container.

    The environment variables QUORUMKIT_NODE, _ENODE, _ACCOUNT, _RPC_URL and _IPC describe that node.

    \b
    quorumkit exec node1 -- sh -c 'echo $QUORUMKIT_RPC_URL'
    """
    command = nodes.execute(nodes.node(name), arguments)
    if not as_json:
        replace_by(command)
    answer = run_for_output(command)
    result = {"node": name, "exit_code": answer.returncode, "stdout": answer.stdout, "stderr": answer.stderr}
    print_json(result, as_it_is=True)
    raise click.exceptions.Exit(answer.returncode)


# `quorumkit logs`.


@click.command()
@click.argument("names", metavar="NODE...", nargs=-1)
@directory_option
@click.option("-f", "--follow", is_flag=True, help="Print new lines as they appear, until Ctrl-C.")
@click.option("--lines", type=WholeRange(min=0), default=100, show_default=True, help="How many past lines to print.")
@json_option
def logs(names: tuple[str, ...], directory: NetworkDirectory, follow: bool, lines: int, as_json: bool) -> None:
    """Show the log of a node's client, or of all nodes' clients if none is named.

    \b
    quorumkit logs node2 -f
    """
    from quorumkit.operations.network import open_for_logs

    nodes, chosen = open_for_logs(directory, names)
    command = nodes.logs(chosen, follow=follow, lines=lines)
    if not as_json:
        replace_by(command)
    if len(chosen) != 1:
        raise UsageError("--json needs exactly one node", hint="quorumkit logs node1 --json")
    with subprocess.Popen(
        command.arguments, cwd=command.directory, stdout=subprocess.PIPE, encoding="utf-8", errors="replace"
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            click.echo(json.dumps({"node": chosen[0], "line": line.rstrip("\n")}))

"""Commands: keys."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import ListByDefault, json_option, nodes_argument
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.cli.rotation import rotate
from quorumkit.errors import UsageError

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork

_node_option = click.option("--node", "named", metavar="NODE", multiple=True, help="Only this node; can be repeated.")
_identity_option = click.option(
    "--identity",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="The offline age key, if the key service can no longer open the keys; - for standard input.",
)


@click.group("keys", cls=ListByDefault)
def keys() -> None:
    """Show the private keys of your nodes, and seal them with a key service.

    \b
    quorumkit keys list
    quorumkit keys seal --with vault://vault.example/transit/quorumkit
    """


@keys.command("list")
@_node_option
@nodes_argument
@json_option
def list_(named: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Show each key with its purpose, its age and its protection.

    \b
    quorumkit keys list
    """
    from quorumkit.operations.keys.sealing import list_keys
    from quorumkit.util.amounts import duration_words

    found = asyncio.run(list_keys(nodes, nodes.chosen(named)))
    if as_json:
        print_json({"nodes": found.answers, "unreachable": found.reasons})
        return
    rows = [
        [
            *(nodes.label(name), key["key"], key["purpose"], duration_words(max(0, time.time() - key["created"]))),
            *("device" if key.get("device") else "sealed" if key["sealed"] else "none", key["file"]),
        ]
        for name, node in found.answers.items()
        for key in node["keys"]
    ]
    print_table(["NODE", "KEY", "PURPOSE", "AGE", "PROTECTION", "FILE"], rows)
    for name, node in found.answers.items():
        for device in filter(None, (key.get("device") for key in node["keys"])):
            print_line(f"{nodes.label(name)}: a validator key stays in {device}; its file only says so")
        if node["service"]:
            version = f"; version of Vault's key: {node['key_version']}" if node.get("key_version") else ""
            offline = node["offline"] or "none"
            print_line(f"{nodes.label(name)}: sealed with {node['service']}; offline key: {offline}{version}")
    _warn_of_stores(nodes, found.answers)
    for name, reason in found.reasons.items():
        warn(f"the keys of {nodes.label(name)} cannot be read now: {reason}")


@keys.command()
@click.option(
    "--with",
    "service",
    required=True,
    metavar="SERVICE",
    help="vault://HOST/transit/KEY, 'pkcs11:token=…;object=…' or command:PROGRAM.",
)
@click.option("--offline", metavar="AGE_KEY", help="A public age key (age1…) whose private half opens the keys too.")
@_identity_option
@_node_option
@nodes_argument
@json_option
def seal(
    service: str, offline: str | None, identity: Path | None, named: tuple[str, ...], nodes: OpenNetwork, as_json: bool
) -> None:
    """Encrypt the nodes' private keys with a key service, or move them to another service.

    A node then needs the service each time it starts. Blocks continue. On a node with private transactions, JSON-RPC
    pauses while the node encrypts its stores.

    \b
    quorumkit keys seal --with vault://vault.example/transit/quorumkit --offline age1…
    quorumkit keys seal --with 'pkcs11:token=nodes;object=quorumkit'
    """
    from quorumkit.model.seal import KeysSpec, checked_recipient, checked_service
    from quorumkit.operations.keys.sealing import seal_keys

    for option, value, check in (("--with", service, checked_service), ("--offline", offline, checked_recipient)):
        try:
            if value is not None:
                check(value)
        except ValueError as error:
            raise UsageError(f"{option}: {error}") from None
    wanted = KeysSpec(seal=service, offline=offline)
    with ProgressLine(quiet=as_json) as progress:
        found = asyncio.run(seal_keys(nodes, nodes.chosen(named), wanted, _text_of(identity), progress))
    if as_json:
        print_json({"nodes": found})
        return
    print_done(f"the keys of {', '.join(map(nodes.label, found))} are sealed with {service}")
    _warn_of_stores(nodes, found)
    if not all(node["offline"] for node in found.values()):
        warn("if the service loses its key, these nodes and their backups are lost too: add an age key with --offline")


@keys.command()
@_identity_option
@_node_option
@nodes_argument
@json_option
def unseal(identity: Path | None, named: tuple[str, ...], nodes: OpenNetwork, as_json: bool) -> None:
    """Write the nodes' private keys to their disks in the clear again, so that they need no key service.

    \b
    quorumkit keys unseal
    quorumkit keys unseal --identity offline.key
    """
    from quorumkit.operations.keys.sealing import unseal_keys

    with ProgressLine(quiet=as_json) as progress:
        progress("unsealing the keys")
        found = asyncio.run(unseal_keys(nodes, nodes.chosen(named), _text_of(identity)))
    if as_json:
        print_json({"nodes": found})
    else:
        print_done(f"the keys of {', '.join(map(nodes.label, found))} are in the clear, and need no key service")


def _text_of(identity: Path | None) -> str | None:
    from quorumkit.util.text import read_stdin, read_text

    return None if identity is None else read_stdin() if str(identity) == "-" else read_text(identity)


def _warn_of_stores(nodes: OpenNetwork, found: Mapping[str, Mapping[str, Any]]) -> None:
    for name, node in found.items():
        if stores := node["stores_in_clear"]:
            warn(f"{nodes.label(name)} encrypts {' and '.join(stores)} only at its next start")


keys.add_command(rotate)

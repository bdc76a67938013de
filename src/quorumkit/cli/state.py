"""Commands: export, diff."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumkit.cli.history import datadir_option, export_history
from quorumkit.cli.migrate import filler_words, parse_address, print_findings, time_choices, time_options
from quorumkit.cli.options import Renamed, WholeRange, directory_argument, json_option, refuse_unused
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, warn
from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import directory_at
from quorumkit.model.values import format_ether

if TYPE_CHECKING:
    from quorumkit.migration.old_manager import OldManager
    from quorumkit.migration.report import Finding
    from quorumkit.migration.times import TimeChoices
    from quorumkit.operations.exports.state import AccountDifference, Form


@click.command()
@click.argument("first", type=click.Path(path_type=Path, exists=True))
@click.argument("second", type=click.Path(path_type=Path, exists=True))
@click.option(
    "--all", "everything", is_flag=True, help="Include the clients' system contracts, which change with each block."
)
@json_option
def diff(first: Path, second: Path, *, everything: bool, as_json: bool) -> None:
    """Compare two exported states, account by account.

    They can come from one network at two blocks, or from two networks with different clients. For a network directory,
    its current state is compared. Exits with 0 if all accounts are the same, with 1 if some differ, and with 2 if a
    file is not a complete export.

    \b
    quorumkit diff before.state after.state
    quorumkit diff oldnet newnet
    """
    from quorumkit.operations.exports.state import built_in_addresses, compare_states

    without = frozenset[str]() if everything else built_in_addresses()
    try:
        with ProgressLine(quiet=as_json) as progress, tempfile.TemporaryDirectory(prefix="quorumkit-") as folder:
            files = [
                _export(path, Path(folder) / str(place), progress) if path.is_dir() else path
                for place, path in enumerate((first, second))
            ]
            found = compare_states(files[0], files[1], progress, without=without)
    except CorruptFileError as error:
        raise UsageError(error.message, hint=error.hint) from None
    if as_json:
        print_json(found.to_json())
    elif not found.different:
        print_done(
            f"all {found.accounts - found.left_out} accounts are the same in {first} (block {found.first.block}) and "
            f"{second} (block {found.second.block})"
        )
    else:
        print_line(
            f"{found.different} of {found.accounts - found.left_out} accounts differ between {first} "
            f"(block {found.first.block}) and {second} (block {found.second.block})"
        )
        names = {"first": first, "second": second}
        for each in found.differences:
            print_line(f"  {each.account}: {'; '.join(_words(each, names))}")
        if more := found.different - len(found.differences):
            print_line(f"  and {more} more")
    if found.different:
        raise click.exceptions.Exit(1)


def _export(directory: Path, to: Path, progress: ProgressLine) -> Path:
    """Exports the current state of the network in the directory."""
    from quorumkit.operations.exports.state import export_state
    from quorumkit.operations.network import load_network

    network = load_network(directory_at(directory))
    asyncio.run(export_state(network, to, progress))
    return to


def _words(found: AccountDifference, names: dict[str, Path]) -> list[str]:
    if found.only_in:
        side = 0 if found.only_in == "first" else 1
        has = [format_ether(int((found.balance or ("0x0", "0x0"))[side] or "0x0", 16))]
        nonce = int((found.nonce or ("0x0", "0x0"))[side] or "0x0", 16)
        has += [f"nonce {nonce}"] if nonce else []
        has += ["code"] if found.code else []
        has += [f"{found.slots} storage slot{'s' if found.slots > 1 else ''}"] if found.slots else []
        return [f"only in {names[found.only_in]}, with {', '.join(has)}"]
    words = []
    if found.balance:
        words.append("balance " + " → ".join(format_ether(int(balance or "0x0", 16)) for balance in found.balance))
    if found.nonce:
        words.append("nonce " + " → ".join(str(int(nonce or "0x0", 16)) for nonce in found.nonce))
    if found.code:
        words.append("different code")
    if found.slots:
        key, values = next(iter(found.some_slots.items()))
        more = f", and {found.slots - 1} more" if found.slots > 1 else ""
        words.append(f"storage {_short(key)}: {' → '.join(value or 'nothing' for value in values)}{more}")
    return words


def _short(word: str) -> str:
    """Shortens a small slot number, such as 0x0; leaves a hash unchanged."""
    return hex(int(word, 16)) if int(word, 16) < 2**64 else word


# `quorumkit export`.


@click.group()
def export() -> None:
    """Write the state of a network to a file: balances, code and storage of all accounts.

    \b
    quorumkit export state
    quorumkit export chain --output ledger-chain
    """


export.add_command(export_history)
_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)


@export.command()
@directory_argument
@click.option(
    "--output",
    "--to",
    "to",
    cls=Renamed,
    type=click.Path(path_type=Path),
    required=True,
    metavar="DIR",
    help="The directory to create.",
)
@json_option
def chain(directory: NetworkDirectory, *, to: Path, as_json: bool) -> None:
    """Copy the public chain to a directory, from which a new member starts with `quorumkit join --chain`.

    The copy has no keys and no private data, and the nodes keep running. Only with bft.

    \b
    quorumkit export chain --output ledger-chain
    """
    from quorumkit.operations.lifecycle.chain_copies import export_chain

    spec = directory.read_spec()
    with ProgressLine(quiet=as_json) as progress:
        node = export_chain(directory, spec, to, progress)
    if as_json:
        print_json({"network": spec.name, "node": node, "directory": str(to.absolute())})
    else:
        print_done(f"{spec.name}: the public chain of {node} is in {to}")


@export.command()
@directory_argument
@click.option(
    "--output",
    "--to",
    "to",
    cls=Renamed,
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="The new file.  [default: NETWORK-BLOCK.state, here]",
)
@click.option(
    "--height", type=WholeRange(min=0), metavar="BLOCK", help="The state after this block.  [default: the newest]"
)
@click.option(
    "--node", metavar="NODE", help="Read the state from this node.  [default: the first node that has all of it]"
)
@click.option(
    "--format",
    "--as",
    "form",
    cls=Renamed,
    type=click.Choice(["state", "alloc"]),
    default="state",
    show_default=True,
    help="The format. `alloc`: accounts for the first block of another network, `genesis.alloc` in its spec.",
)
@click.option(
    "--rpc",
    "--url",
    "url",
    cls=Renamed,
    metavar="URL",
    help="Read from this GoQuorum node instead: an HTTP URL, or the path of geth.ipc.",
)
@click.option(
    "--private", is_flag=True, help="With --rpc: export the node's private contracts, for `quorumkit migrate`."
)
@click.option(
    "--tm",
    metavar="URL",
    help="With --private: the socket or HTTP URL of the node's transaction manager, which knows the parties.",
)
@click.option("--tm-tls-ca", type=_FILE, metavar="FILE", help="With --tm https://…: the authority of its certificate.")
@click.option("--tm-tls-cert", type=_FILE, metavar="FILE", help="With --tm https://…: GoQuorum's client certificate.")
@click.option("--tm-tls-key", type=_FILE, metavar="FILE", help="The key of that certificate.")
@click.option(
    "--history", type=_FILE, metavar="FILE", help="With --tm: the node's private history, to read only later blocks."
)
@datadir_option
@click.option("--contract", "contracts", multiple=True, metavar="ADDRESS", help="With --private: only this contract.")
@time_options
@json_option
def state(
    directory: NetworkDirectory,
    *,
    to: Path | None,
    height: int | None,
    node: str | None,
    form: Form,
    url: str | None,
    private: bool,
    tm: str | None,
    tm_tls_ca: Path | None,
    tm_tls_cert: Path | None,
    tm_tls_key: Path | None,
    history: Path | None,
    datadir: Path | None,
    contracts: Sequence[str],
    convert_times: Sequence[str],
    keep_times: Sequence[str],
    as_json: bool,
) -> None:
    """Write balances, nonces, code and storage of all accounts to one file.

    The file does not depend on the client, and appears only after its state root has been checked against the block's.
    `quorumkit diff` compares two files. The network continues meanwhile.

    \b
    quorumkit export state
    quorumkit export state mynet --height 1200 --output before.state
    quorumkit export state --rpc data/geth.ipc --private --tm tm.ipc --height 1200
    """
    from quorumkit.operations.exports.state import export_state
    from quorumkit.operations.network import load_network

    if (tm or contracts) and not private:
        raise UsageError("--tm and --contract: only with --private")
    if private and (url is None or form != "state"):
        raise UsageError("--private needs --rpc, and cannot be written --format alloc")
    manager = _old_manager(tm, tm_tls_ca, tm_tls_cert, tm_tls_key)
    times = time_choices(convert_times, keep_times)
    if times.decided and (private or url is None):
        raise UsageError(
            "--convert-times and --keep-times: only for the public state with --url",
            hint="give the choices for private contracts to `migrate`",
        )
    if url is not None:
        refuse_unused("with --rpc, which names the node", "directory")
        if node:
            raise UsageError("--node: not with --rpc, which names the node")
        asyncio.run(
            _export_url(
                url,
                to,
                height,
                form,
                private=private,
                manager=manager,
                history=history,
                datadir=datadir,
                contracts=contracts,
                times=times,
                as_json=as_json,
            )
        )
        return
    network = load_network(directory)
    name = network.node(node).name if node else None
    with ProgressLine(quiet=as_json) as progress:
        exported = asyncio.run(export_state(network, to, progress, height=height, node=name, form=form))
    if as_json:
        print_json({"network": network.spec.name, **exported.to_json()})
    else:
        print_done(
            f"{network.spec.name}: {exported.accounts} accounts and {exported.slots} storage slots after block "
            f"{exported.block}, verified by its state root, in {exported.file}"
        )


def _old_manager(tm: str | None, *tls_files: Path | None) -> OldManager | None:
    from quorumkit.migration.old_manager import OldManager, client_tls
    from quorumkit.migration.old_node import parse_endpoint

    if not (tm or "").strip().lower().startswith("https://"):
        refuse_unused("without --tm https://…", "tm_tls_ca", "tm_tls_cert", "tm_tls_key")
    if not tm:
        refuse_unused("without --tm", "history", "datadir")
        return None
    return OldManager(parse_endpoint(tm, "tm.ipc"), client_tls(*tls_files) if any(tls_files) else None)


async def _export_url(
    url: str,
    to: Path | None,
    height: int | None,
    form: Form,
    *,
    private: bool,
    manager: OldManager | None,
    history: Path | None,
    datadir: Path | None,
    contracts: Sequence[str],
    times: TimeChoices,
    as_json: bool,
) -> None:
    """Exports from a GoQuorum node that has no network directory, and prints the result."""
    from quorumkit.migration.contracts import each_contract
    from quorumkit.migration.export import export_private, export_public
    from quorumkit.migration.old_node import connect, parse_endpoint
    from quorumkit.migration.times import undecided_words
    from quorumkit.util.addresses import shown_urls

    endpoint, only = parse_endpoint(url), {parse_address(text) for text in contracts}
    name = shown_urls([endpoint])[endpoint] if isinstance(endpoint, str) else str(endpoint)
    findings: list[Finding] = []
    with ProgressLine(quiet=as_json) as progress:
        async with connect(endpoint, name, datadir) as node:
            if private:
                exported = await export_private(node, to, height, progress, manager=manager, history=history, only=only)
            else:
                exported, findings = await export_public(node, to, height, progress, form=form, times=times)
            later = await node.transactions_after(exported.block)
    known = [bool(each.parties) for each in each_contract(Path(exported.file))] if private else []
    if as_json:
        counts = {"contracts": len(known), "contracts_with_parties": sum(known)} if private else {}
        print_json({**exported.to_json(), **counts, "later_transactions": later, "findings": [*map(asdict, findings)]})
        return
    print_findings(findings)
    if undecided := sum(bool(finding.slots) for finding in findings):
        warn(f"no network can begin with this file yet, as {undecided_words(undecided)}")
    if not private and form == "state":
        print_line(filler_words(exported.block + 1))
    if known and not manager and not contracts:
        warn("without --tm the file has no parties, so `migrate` needs --parties for your contracts")
    if manager and known:
        print_line(
            f"{sum(known)} of {len(known)} contracts have their parties: a node knows those of the contracts it created"
        )
    if later:
        warn(f"{later} transaction(s) after block {exported.block} are not in the file")
    if private and not known:
        print_done(
            f"{name} has no private contracts after block {exported.block}, so {exported.file} has none to import"
        )
        return
    # A private state also has accounts without code, which do not move.
    what = f"{len(known)} private contract(s)" if private else f"{exported.accounts} accounts"
    print_done(
        f"{what} and {exported.slots} storage slots after block {exported.block}, verified by their root, "
        f"in {exported.file}"
    )

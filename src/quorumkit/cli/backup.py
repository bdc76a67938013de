"""Commands: backup, restore."""

from __future__ import annotations

import re
import signal
import sys
import unicodedata
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from quorumkit.cli.display import shown
from quorumkit.cli.options import Renamed, directory_argument, json_option
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, warn
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.util.commands import PASSPHRASE
from quorumkit.util.text import read_text, read_variable

if TYPE_CHECKING:
    from quorumkit.backup.file import DecryptionKeys, Location, Lock
    from quorumkit.backup.restore import RestoreResult
    from quorumkit.util.reporting import Progress


# Passphrases and keys of backups, from options, the environment or a prompt. A passphrase is never a command-line
# argument, as other users of the machine could read it.


_HINT = f"--passphrase-file FILE, or {PASSPHRASE} in the environment"


def passphrase_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the option --passphrase-file."""
    return click.option(
        "--passphrase-file",
        type=click.Path(path_type=Path, exists=True, dir_okay=False),
        metavar="FILE",
        help=f"File whose first line is the passphrase.  [default: ${PASSPHRASE}, or you are asked]",
    )(command)


def decryption_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options for decrypting a backup."""
    identity = click.option(
        "--identity",
        "identities",
        type=click.Path(path_type=Path, dir_okay=False),  # `--if-empty` may not need it
        multiple=True,
        metavar="FILE",
        help="A private key (age's or SSH's) that the backup is encrypted to.",
    )
    return passphrase_option(identity(command))


def encryption_key(recipients: Sequence[str], passphrase_file: Path | None) -> Lock:
    """Returns the key that encrypts a new backup.

    Raises:
        UsageError: neither a public key nor a passphrase was given, or both were.
    """
    from quorumkit.backup.file import key_for_recipients, key_from_passphrase

    if recipients and passphrase_file:
        raise UsageError("--recipient and --passphrase-file exclude each other", hint="give one of them")
    if recipients:
        return key_for_recipients(recipients)
    return key_from_passphrase(_as_seen(_passphrase(passphrase_file, new=True)))


def decryption_keys(identities: Sequence[Path], passphrase_file: Path | None) -> DecryptionKeys:
    """Returns the keys that decrypt a backup. Asks for a passphrase only when it is needed."""
    from quorumkit.backup.file import DecryptionKeys

    if missing := [path for path in identities if not path.exists()]:
        raise UsageError(f"--identity: {missing[0]} does not exist", hint="name the file with the private key")
    if identities and passphrase_file:
        raise UsageError(
            "--identity and --passphrase-file exclude each other", hint="give the one that fits the backup"
        )
    return DecryptionKeys(cache(lambda: _possible_passphrases(_passphrase(passphrase_file, new=False))), identities)


def _passphrase(file: Path | None, *, new: bool) -> str:
    if file is not None:
        text = read_text(file).partition("\n")[0]
    elif (value := read_variable(PASSPHRASE)) is not None:
        text = value
    elif is_terminal(sys.stdin):
        text = click.prompt("Passphrase", hide_input=True, confirmation_prompt=new, err=True)
    else:
        raise UsageError(
            "a backup contains private keys and needs a passphrase",
            hint=f"{_HINT}; or --recipient KEY" if new else _HINT,
        )
    if not _as_seen(text):
        raise UsageError("the passphrase is empty", hint=_HINT)
    return text


def _possible_passphrases(passphrase: str) -> list[str]:
    """Returns the passphrase, and the forms in which releases up to 0.2.0 may have used it: as it was written, and with
    a file's byte-order mark or a variable's line end."""
    earlier = [passphrase, f"\ufeff{passphrase}", f"{passphrase}\n", f"{passphrase}\r\n", f"{passphrase}\r"]
    return [*dict.fromkeys([_as_seen(passphrase), *earlier])]


def _as_seen(passphrase: str) -> str:
    """Returns the passphrase without differences that nobody sees: white space at its ends, no-break spaces, and
    accents as characters of their own, as macOS may write them."""
    return re.sub(r"\s", " ", unicodedata.normalize("NFC", passphrase)).strip()


class _Backup(click.Group):
    """A command that also has subcommands: the first argument is a subcommand's name or DIR."""

    allow_extra_args = False
    allow_interspersed_args = True

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Hides the parameters from subcommands, whose usage lines would show `[DIR]`."""
        return super().get_params(ctx) if ctx.command is self else []

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args and args[0] in self.commands:
            return self.commands[args[0]].make_context(f"{info_name} {args[0]}", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.group(cls=_Backup, invoke_without_command=True, subcommand_metavar="")
@directory_argument
@click.option(
    "--output",
    "--to",
    "to",
    cls=Renamed,
    type=click.Path(),
    metavar="FILE",
    required=True,
    help="The new file; a directory or an address (s3://, gs://, az://) for a file named after the network and time; "
    "or - for standard output.",
)
@click.option("--node", "names", multiple=True, metavar="NODE", help="Back up only this node; can be repeated.")
@click.option("--online", is_flag=True, help="Refuse if blocks would stop during the backup.")
@click.option(
    "--recipient",
    "recipients",
    multiple=True,
    metavar="KEY",
    help="Encrypt to this public key (age1…, ssh-ed25519 …) instead of with a passphrase.",
)
@passphrase_option
@json_option
def backup(
    directory: NetworkDirectory,
    as_json: bool,
    to: str,
    names: tuple[str, ...],
    online: bool,
    recipients: tuple[str, ...],
    passphrase_file: Path | None,
) -> None:
    """Back up a network to one encrypted file: keys, chain and settings.

    The file contains keys, spec, genesis, chain and private payloads, with a digest of each file. The network may be
    running: with bft no node stops, and other nodes are stopped and copied one at a time. The command fails if a node
    could not start from the backup. `quorumkit restore` restores it.

    \b
    quorumkit backup mynet --output /backups
    quorumkit backup verify /backups/mynet-20260131T040000Z.backup
    """
    from quorumkit.backup.backup import back_up
    from quorumkit.backup.places import place_at
    from quorumkit.operations.network import load_network

    if to == "-" and (as_json or is_terminal(sys.stdout)):
        raise UsageError("--output -: the backup needs standard output", hint="redirect it, and leave --json out")
    network = load_network(directory)
    chosen = network.chosen(names)
    lock = encryption_key(recipients, passphrase_file)
    # On SIGTERM too, such as from a timer or a shutdown, start the node again that was stopped for its copy.
    signal.signal(signal.SIGTERM, _interrupt)
    with ProgressLine(quiet=as_json) as progress:
        made = back_up(network, place_at(to), lock, progress, names=chosen, online=online)
    if made.warning:
        warn(made.warning)
    for device in made.devices:
        warn(f"the backup lacks the validator key, which stays in {device}: back that up with the device's own tools")
    if to == "-":
        return
    if as_json:
        print_json(
            {
                "network": network.spec.name,
                "file": str(made.path.absolute() if isinstance(made.path, Path) else made.path),
                "bytes": made.size,
                "content_bytes": made.content,
                "seconds": round(made.seconds, 1),
                "nodes": made.backed_up.nodes,
                "chain_of": made.backed_up.chain_of,
                "stopped": made.stopped,
                "stood_still": made.stood_still,
                "warning": made.warning,
                **({"keys_in_devices": made.devices} if made.devices else {}),
            }
        )
        return
    count = len(made.backed_up.nodes)
    print_done(
        f"{network.spec.name}: {count} node{'s' if count > 1 else ''} in {made.path}, {_size(made.size)} "
        f"of {_size(made.content)}, in {made.seconds:.0f} s"
    )
    if made.stopped:
        meanwhile = "no blocks were made during the backup" if made.stood_still else "blocks continued"
        verb = "were" if len(made.stopped) > 1 else "was"
        print_line(f"{shown(network.spec, made.stopped)} {verb} stopped for the copy; {meanwhile}")


def _interrupt(number: int, frame: object) -> NoReturn:
    raise KeyboardInterrupt


def _size(size: int) -> str:
    return f"{size / 1e6:.1f} MB" if size < 1e9 else f"{size / 1e9:.2f} GB"


@backup.command("list")
@click.argument("place", type=click.Path())
@json_option
def list_(place: str, as_json: bool) -> None:
    """List the complete backups in a directory or at an address, the oldest first.

    \b
    quorumkit backup list s3://ledger-backups/insurer
    """
    from quorumkit.backup.places import as_folder, backups_in, folders_of_copies, place_at

    if (folder := as_folder(place_at(place))) is None:
        raise UsageError(
            f"{place}: no such folder of backups", hint="name a directory, or an address: s3://BUCKET/FOLDER"
        )
    found = backups_in(folder)
    if as_json:
        entries = [
            {
                "file": str(folder / each.name),
                "made": each.made.isoformat(),
                "node": each.series.node,
                "bytes": each.size,
            }
            for each in found
        ]
        print_json({"backups": entries})
        return
    for each in found:
        print_line(f"{each.made:%Y-%m-%d %H:%M} UTC  {_size(each.size):>9}  {folder / each.name}")
    if not found:
        print_line(f"{folder}: no backups")
    for apart in filter(backups_in, folders_of_copies(folder)):
        warn(f"a restored copy has further backups, in {apart}")


@backup.command()
@click.argument("file", type=click.Path())
@decryption_options
@json_option
def verify(file: str, identities: tuple[Path, ...], passphrase_file: Path | None, as_json: bool) -> None:
    """Check every file in a backup, and that its nodes could start from it. Restores nothing.

    \b
    quorumkit backup verify mynet.backup
    """
    from quorumkit.backup.choice import Owner, newest_first
    from quorumkit.backup.places import place_at
    from quorumkit.backup.restore import check_backup

    with ProgressLine(quiet=as_json) as progress:
        keys = decryption_keys(identities, passphrase_file)
        path = next(newest_first(place_at(file), Owner(), keys, warn))
        checked = check_backup(path, keys, progress)
    checked.require_start(path)
    backed_up = checked.backed_up
    if as_json:
        print_json({**backed_up.model_dump(), "files": checked.files, "content_bytes": checked.content, "ok": True})
    else:
        print_done(
            f"{path}: complete; {backed_up.network} with {', '.join(backed_up.nodes)} as of {backed_up.made}, "
            f"{checked.files} files, {_size(checked.content)}"
        )


@backup.command("take-over")
@directory_argument
@json_option
def take_over(directory: NetworkDirectory, as_json: bool) -> None:
    """Let a restored node continue the scheduled backups of the original.

    Until then it keeps its backups in a folder of their own, so that a drill neither deletes nor displaces any. Run
    this only if the original is gone for good.

    \b
    quorumkit backup take-over ledger
    """
    import asyncio

    from quorumkit.backup import restore
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    asyncio.run(restore.take_over(network))
    if as_json:
        print_json({"network": network.spec.name, "nodes": [node.name for node in network.plan.nodes]})
    else:
        print_done(f"{network.spec.name}: its scheduled backups now continue those of the original")


# `quorumkit restore`.


@click.command()
@click.argument("file", type=click.Path())
@directory_argument
@click.option(
    "--node",
    "names",
    multiple=True,
    metavar="NODE",
    help="Restore only this lost node to the network in DIR; can be repeated.",
)
@click.option(
    "--runtime",
    type=click.Choice(["process", "compose", "kubernetes"]),
    help="Where the restored nodes run.  [default: as before]",
)
@click.option(
    "--if-empty",
    is_flag=True,
    help="DIR is a node's volume: restore the node into it, or do nothing if it has data. For a pod's init container.",
)
@click.option(
    "--allow",
    "allowed",
    multiple=True,
    metavar="PROGRAM",
    help="With --if-empty: a program or key service that the backup may name, although $QUORUMKIT_SPEC does not.  "
    "[default: the lines of $QUORUMKIT_RESTORE_ALLOW]",
)
@decryption_options
@json_option
def restore(
    directory: NetworkDirectory,
    file: str,
    if_empty: bool,
    allowed: tuple[str, ...],
    names: tuple[str, ...],
    runtime: str | None,
    identities: tuple[Path, ...],
    passphrase_file: Path | None,
    as_json: bool,
) -> None:
    """Restore a network from a backup to a new directory. Starts nothing.

    Every file is checked against its digest before the directory appears, and existing files are never overwritten. The
    network continues from the last block in the backup. FILE may be - for standard input, an address, or a folder of
    backups, of which it takes the newest from which the nodes could start.

    \b
    quorumkit restore mynet.backup mynet
    quorumkit restore mynet.backup mynet --node node3
    """
    from quorumkit.backup.volume import is_empty

    if (names or if_empty) and runtime:
        raise UsageError("--runtime: a single node runs where its network does", hint="leave --runtime out")
    if allowed and not if_empty:
        raise UsageError("--allow: only with --if-empty", hint="leave it out: other restores name the programs")
    if if_empty and not is_empty(directory.path):
        if as_json:
            print_json({"directory": str(directory.path.absolute()), "nodes": []})
        else:
            print_done(f"{directory.path} has data, so nothing was restored")
        return
    keys = decryption_keys(identities, passphrase_file)
    with ProgressLine(quiet=as_json) as progress:
        if if_empty:
            restored = _restore_volume(file, keys, directory.path, names, allowed, progress)
        else:
            restored = _restore_directory(file, keys, directory, names, runtime, progress)
    _show_restored(
        restored, directory, as_json=as_json, starts_itself=if_empty, several=len(restored.nodes) > 1 and bool(names)
    )


def _show_restored(
    restored: RestoreResult, directory: NetworkDirectory, *, as_json: bool, starts_itself: bool, several: bool
) -> None:
    from quorumkit.backup.surprises import notes_on
    from quorumkit.model.node_directory import directory_at
    from quorumkit.platforms.launch import COPIES, read_launch

    notes = notes_on(directory_at(directory.path), restored.nodes)
    if restored.spec.transaction_manager is not None:
        notes.append(
            "private transactions since the backup come back only from other parties that still have them, and not at "
            "all if the node has got a new TM key since; use the newest backup"
        )
    backed_up = restored.checked.backed_up
    if restored.checked.fault:
        warn(f"a node cannot start from this backup as it is: {restored.checked.fault}")
    if as_json:
        print_json(
            {
                "network": restored.spec.name,
                "directory": str(directory.path.absolute()),
                "nodes": restored.nodes,
                "made": backed_up.made,
                "copies": [str(copy) for copy in restored.copies],
                "notes": notes,
                "fault": restored.checked.fault,
            }
        )
        return
    nodes = shown(restored.spec, restored.nodes)
    print_done(f"{restored.spec.name}: {nodes} restored to {directory.path}, as of {backed_up.made}")
    for note in notes:
        warn(note)
    if starts_itself:
        return
    for copy in restored.copies:
        warn(f"{copy} has the same network with the same keys: run only one of the two, and destroy the other first")
    if backed_up.node_directory and read_launch(directory.path) is None:
        files = directory.path / COPIES
        kept = f"; its spec and join secret are in {files}" if files.is_dir() else ""
        print_line(f"copy it to the node's volume, or start it with its `node run` command{kept}")
        return
    print_line(f"start {'them' if several else 'it'}: quorumkit up")


def _restore_volume(
    file: str, keys: DecryptionKeys, volume: Path, names: Sequence[str], allowed: Sequence[str], progress: Progress
) -> RestoreResult:
    from quorumkit.backup.choice import newest_first
    from quorumkit.backup.places import place_at
    from quorumkit.backup.restore import restore_first
    from quorumkit.backup.volume import Expected, restore_to_volume

    allowed = allowed or (read_variable("QUORUMKIT_RESTORE_ALLOW") or "").splitlines()
    expected = Expected.from_environment(volume, names, allowed)
    backups = newest_first(place_at(file), expected.owner, keys, warn)
    return restore_first(backups, lambda path: restore_to_volume(path, keys, volume, expected, progress), warn)


def _restore_directory(
    file: str,
    keys: DecryptionKeys,
    directory: NetworkDirectory,
    names: Sequence[str],
    runtime: str | None,
    progress: Progress,
) -> RestoreResult:
    from quorumkit.backup.choice import newest_first
    from quorumkit.backup.places import as_folder, place_at
    from quorumkit.backup.restore import owner_in, restore_first, restore_network, restore_nodes

    place = place_at(file)
    must_count = as_folder(place) is not None  # a backup that the user names may be the last one with a key

    def restore_from(path: Location) -> RestoreResult:
        if names:
            return restore_nodes(path, keys, directory, names, progress, must_count=must_count)
        return restore_network(path, keys, directory, progress, runtime=runtime, must_count=must_count)

    return restore_first(newest_first(place, owner_in(directory, names), keys, warn), restore_from, warn)

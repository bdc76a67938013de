"""Restores a node into its volume, from which it starts without anybody looking.

Anybody who knows a recipient can write a backup. So this restore compares it with the node's own settings, which the
environment names as it does for `quorumkit node run`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from quorumkit.backup.choice import Owner
from quorumkit.backup.contents import (
    LOST_AND_FOUND,
)
from quorumkit.backup.file import DecryptionKeys, Location
from quorumkit.backup.restore import RestoreResult, restore_network, staged
from quorumkit.backup.surprises import as_used_by, field_of, programs_in, programs_of
from quorumkit.errors import UsageError
from quorumkit.membership.founding_marks import mark_of
from quorumkit.membership.joining import read_invitation
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.device_key import device_keys
from quorumkit.model.directory import (
    NetworkDirectory,
)
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import load_spec
from quorumkit.node.prepare import read_genesis
from quorumkit.util.files import (
    private_directory,
    sync_directory,
)
from quorumkit.util.reporting import Progress
from quorumkit.util.text import read_path_variable, read_variable

_RESTORED = ".restored"
"""Folder on a volume with a complete restore, whose files have yet to move up."""


@dataclass(frozen=True)
class Expected:
    """What the operator's settings say about the node of a volume. None stands for unknown."""

    owner: Owner
    chain_id: int | None
    member: str | None
    is_invited: bool
    programs: frozenset[str]
    """The programs and key services that the operator has named."""
    has_spec: bool

    @classmethod
    def from_environment(cls, volume: Path, names: Sequence[str], allowed: Sequence[str]) -> Expected:
        """Raises:
        QuorumkitError: the spec, the invitation or the founder's mark cannot be read.
        """
        # The chart of an earlier release sets the variables for this container, but does not mount their files.
        spec_file, invited = map(read_path_variable, ("QUORUMKIT_SPEC", "QUORUMKIT_INVITATION_FILE"))
        has_spec = spec_file is not None and spec_file.is_file()
        spec = load_spec(spec_file) if spec_file and has_spec else {}
        binaries = filter(None, map(read_variable, ("QUORUMKIT_ENGINE_BINARY", "QUORUMKIT_TM_BINARY")))
        programs = frozenset([*allowed, *binaries, *programs_of(spec)])
        if invited:  # its spec does not describe the network
            invitation = read_invitation(invited) if invited.is_file() else None
            genesis, member = (invitation.genesis, invitation.name) if invitation else ("", None)
            return cls(Owner("", genesis, tuple(names)), None, member, True, programs, has_spec)
        founded = read_variable("QUORUMKIT_FOUNDED") if has_spec or not spec_file else None
        genesis = asyncio.run(mark_of(founded, volume).genesis()) if founded else ""
        network = read_variable("QUORUMKIT_NETWORK_NAME") or field_of(spec, "name") or ""
        chain_id = None if read_variable("QUORUMKIT_CHAIN_ID") else field_of(spec, "chain_id")
        owner = Owner(str(network), genesis, tuple(names))
        return cls(owner, chain_id, field_of(spec, "member.name"), False, programs, has_spec)

    def check(self, node: Path, path: Location) -> None:
        """Raises:
        UsageError: the restored node is another one, or would use a program that the operator has not named.
        """
        record, joined = read_record(node), ExchangeStore(node).read_joined()
        owner = Owner(record.network, read_genesis(node).digest, (record.name,))
        member = joined.name if joined else record.aliases.get(record.name)
        differences = {
            f"{owner}, not {self.owner}": not owner.fits(self.owner),
            f"the chain {record.chain_id}, not {self.chain_id}": isinstance(self.chain_id, int)
            and self.chain_id != record.chain_id,
            f"the member {member}, not {self.member}": len({member, self.member} - {None}) > 1,
            f"{member or record.name}, which has not joined by invitation": self.is_invited and not joined,
        }
        if other := next((text for text, differs in differences.items() if differs), None):
            raise UsageError(f"{path}: a backup of {other}", hint="name this node's own folder, or one of its backups")
        for program in sorted(as_used_by(record.name, programs_in(node)) - as_used_by(record.name, self.programs)):
            # Vault is no program, but gets the node's token. Without a spec, there is nothing to compare it with.
            if self.has_spec or not program.startswith("vault:"):
                field = "keys.validator" if program in (key.address for key in device_keys(node)) else "keys.seal"
                raise UsageError(
                    f"{path}: the node would use {program!r}, which its settings do not name",
                    hint=f"if that is yours, name it in {field}, or with --allow (QUORUMKIT_RESTORE_ALLOW)",
                )


def is_empty(volume: Path) -> bool:
    """Returns whether a node's volume has no data. First finishes a restore that was killed in its last step."""
    if (restored := volume / _RESTORED).is_dir():
        for path in [*restored.iterdir()]:
            path.rename(volume / path.name)
        restored.rmdir()
        sync_directory(volume)
    return not volume.exists() or all(
        path.name.startswith(".") or path.name == LOST_AND_FOUND for path in volume.iterdir()
    )


def restore_to_volume(
    path: Location, opening: DecryptionKeys, volume: Path, expected: Expected, progress: Progress
) -> RestoreResult:
    """Restores the backup of a node's directory into a directory that `is_empty`. That may be a mount point, which
    cannot be replaced, so the files are collected inside it.

    Raises:
        UsageError: the backup is that of a network's directory, or not as `expected`.
        CorruptFileError, NewerFormatError: see `check_backup`.
    """
    with staged(private_directory(volume) / _RESTORED) as stage:
        restored = restore_network(path, opening, NetworkDirectory(stage / "node"), progress, must_count=True)
        if not restored.checked.backed_up.node_directory:
            raise UsageError(f"{path}: the backup of a network's directory", hint="restore it without --if-empty")
        expected.check(stage / "node", path)
        for file in [*(stage / "node").iterdir()]:
            file.rename(stage / file.name)
        (stage / "node").rmdir()
    NodeDirectory(volume).last_check.unlink(missing_ok=True)
    is_empty(volume)
    return restored

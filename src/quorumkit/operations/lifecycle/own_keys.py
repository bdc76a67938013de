"""Gives a member's new node the keys that the member had on another network: its accounts and its TM key."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.ethereum.keystores import decrypt_key, keystore_files
from quorumkit.model.node_keys import NODEKEY, PASSWORD, TM_KEY, account_of, load_account_keys, write_own_keys
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.tm_keys import KeyPair, TmKeyError, pair_of_private_key, parse_public_key
from quorumkit.util.reporting import Progress
from quorumkit.util.text import read_text

_ADVICE = "give --password-file with its password; a file may have several, one a line"


@dataclass(frozen=True)
class OwnKeys:
    """Decrypted keys of a member."""

    accounts: Sequence[bytes] = field(default=(), repr=False)
    """The first one becomes the node's own account."""
    tm_key: KeyPair | None = field(default=None, repr=False)

    def __bool__(self) -> bool:
        return bool(self.accounts or self.tm_key)

    def check_fit(self, spec: NetworkSpec) -> None:
        """Raises UsageError if a node with this spec would not use the keys."""
        if spec.member is None or (len(self.accounts) > 1 and spec.consensus.kind != "bft"):
            raise UsageError(
                "--keystore and --tm-key: only for a member's own node on bft",
                hint="give --member and --host; `quorumkit migrate OLD NEW` moves the keys of a whole network",
            )
        if self.tm_key and spec.transaction_manager is None:
            raise UsageError("--tm-key: the network has no private transactions", hint="found it with --private")

    def install(self, node: Path) -> None:
        """Writes the keys into the directory of a node that has not started yet. Checks a node that has its keys.

        Raises:
            UsageError: the node has other keys.
        """
        has_accounts = (node / PASSWORD).exists() or (node / NODEKEY).exists()
        has_tm_key = (node / TM_KEY).exists()
        if self.accounts and has_accounts and not {*self.accounts} <= {*load_account_keys(node)}:
            raise _has_other_keys(node, "--keystore")
        if self.tm_key and (
            pair_of_private_key(node / TM_KEY) != self.tm_key if has_tm_key else (node / NODEKEY).exists()
        ):
            raise _has_other_keys(node, "--tm-key")
        write_own_keys(node, () if has_accounts else self.accounts, None if has_tm_key else self.tm_key)


def _has_other_keys(node: Path, option: str) -> UsageError:
    return UsageError(
        f"{option}: the node in {node} already has other keys",
        hint="a node gets its keys before its first start: name a new directory",
    )


def read_own_keys(
    keystores: Sequence[Path], tm_key: Path | None, password_files: Sequence[Path], progress: Progress
) -> OwnKeys:
    """Decrypts keystore files, or folders of them, and a private key file of Tessera. Each line of the password files
    is tried on each key, and so is the empty password, which GoQuorum's example networks use.

    Raises:
        UsageError: a file is no key, or no password opens it.
    """
    if password_files and not (keystores or tm_key):
        raise UsageError("--password-file: only with --keystore or --tm-key")
    lines = [line for path in password_files for line in read_text(path).splitlines()]
    passwords = [each.encode() for each in dict.fromkeys([*lines, *map(str.strip, lines), ""])]
    files = [*_files(keystores)]
    accounts = {}
    for done, path in enumerate(files):
        progress("decrypting the keystores", done, len(files))
        key = _open_keystore(path, [*passwords[done : done + 1], *passwords])  # geth's files have one line for each
        accounts[account_of(key)] = key
    return OwnKeys([*accounts.values()], _open_tm_key(tm_key, passwords) if tm_key else None)


def _files(paths: Sequence[Path]) -> Iterator[Path]:
    for path in paths:
        if path.is_dir() and not keystore_files(path):
            raise UsageError(f"--keystore: {path} has no keystore files")
        yield from keystore_files(path) if path.is_dir() else [path]


def _open_keystore(path: Path, passwords: Sequence[bytes]) -> bytes:
    try:
        keystore = {name.lower(): value for name, value in json.loads(read_text(path)).items()}  # some write `Crypto`
    except (ValueError, AttributeError, RecursionError):
        raise UsageError(f"{path}: not a keystore (Web3 Secret Storage v3)") from None
    for password in dict.fromkeys(passwords):
        try:
            return decrypt_key(keystore, password)
        except ValueError as error:
            if "password" not in str(error):
                raise UsageError(f"{path}: {error}") from None
    raise UsageError(f"{path}: no password opens this keystore", hint=_ADVICE)


def _inline_tm_key(path: Path) -> KeyPair | None:
    """Reads an entry of Tessera's `keyData` with both keys in base64, as a vault has them too. A single text is not
    enough, as the public key would pass for a private one."""
    from nacl.bindings import crypto_scalarmult_base

    try:
        entry = json.loads(path.read_bytes())
        [entry] = entry["keys"]["keyData"] if "keys" in entry else [entry]
        public, private = (parse_public_key(entry[name]) for name in ("publicKey", "privateKey"))
    except (OSError, ValueError, LookupError, TypeError, AttributeError, TmKeyError):
        return None
    if crypto_scalarmult_base(private) != public:
        raise UsageError(f"{path}: its privateKey is not that of its publicKey")
    return KeyPair(public, private)


def _open_tm_key(path: Path, passwords: Sequence[bytes]) -> KeyPair:
    if inline := _inline_tm_key(path):
        return inline
    for password in passwords:
        try:
            return pair_of_private_key(path, password)
        except TmKeyError as error:
            if "password" not in error.message.removeprefix(str(path)):
                raise UsageError(
                    error.message,
                    hint="give the private key's file, such as tm.key, or JSON with privateKey and publicKey",
                ) from None
    raise UsageError(f"{path}: no password opens this locked key", hint=_ADVICE)

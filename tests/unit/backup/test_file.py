"""The backup file: it needs its key, every change is detected, and a hostile file does no harm."""

from __future__ import annotations

import errno
import io
import json
import os
import stat
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path, PurePosixPath
from typing import Any

import pyrage
import pytest

from quorumkit.backup import file
from quorumkit.backup.file import (
    About,
    DecryptionKeys,
    Lock,
    identities_of,
    key_for_recipients,
    key_from_passphrase,
    open_encrypted,
    read_backup_header,
    write_encrypted,
)
from quorumkit.errors import CorruptFileError, NewerFormatError, NodeError, QuorumkitError, UsageError
from quorumkit.util.tar import Tree, Writer, entries, files_in, header
from support.required import require

FILES = {"first": b"1" * 3000, "second": os.urandom(200_000), "empty": b""}
ABOUT = About("bank", "2026-01-31T04:00:00+00:00")


@pytest.fixture
def key(tmp_path: Path) -> Path:
    """A private key's file, as age-keygen writes it."""
    identity = pyrage.x25519.Identity.generate()
    path = tmp_path / "key"
    path.write_text(f"# public key: {identity.to_public()}\n{identity}\n")
    return path


def public(key: Path) -> str:
    return key.read_text().splitlines()[0].removeprefix("# public key: ")


def with_key(*keys: Path) -> DecryptionKeys:
    def nobody() -> str:
        raise AssertionError("nobody is asked")

    return DecryptionKeys(nobody, keys)


def write(path: Path, lock: Lock) -> None:
    with write_encrypted(path, lock, ABOUT, lambda: writer.size) as stream:
        writer = Writer(stream)
        for name, content in FILES.items():
            writer.add(name, content)
        writer.finish()


def read(path: Path, opening: DecryptionKeys) -> dict[str, bytes]:
    with open_encrypted(read_backup_header(path), opening) as stream:
        return {entry.name: entry.content() for entry in entries(stream)}


@pytest.fixture
def backup(tmp_path: Path, key: Path) -> Path:
    path = tmp_path / "bank.backup"
    write(path, key_for_recipients([public(key)]))
    return path


def test_file_round_trips_and_is_private(backup: Path, key: Path) -> None:
    assert read(backup, with_key(key)) == FILES
    assert stat.S_IMODE(backup.stat().st_mode) == 0o600
    assert read_backup_header(backup).about == About(ABOUT.network, ABOUT.made, sum(map(len, FILES.values())))
    assert [path.name for path in backup.parent.iterdir() if path.name.startswith(".")] == []


def test_file_opens_with_a_passphrase_and_with_age(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.backup.file._LEAST_WORK", 1)  # other tests keep the machine busy
    path = tmp_path / "bank.backup"
    write(path, key_from_passphrase("correct horse"))
    assert read(path, DecryptionKeys(lambda: ["correct horse"])) == FILES
    with pytest.raises(UsageError, match="wrong passphrase"):
        read(path, DecryptionKeys(lambda: ["battery staple"]))
    # By hand, as docs/reference/backups.md says.
    with tarfile.open(path) as outer:
        parts = {member.name: outer.extractfile(member) for member in outer}
    assert [*parts] == ["backup.json", "identity.age", "contents.tar.zst.age"]


def test_wrong_key_does_not_open_the_file(backup: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    other.write_text(str(pyrage.x25519.Identity.generate()))
    with pytest.raises(UsageError, match="none of the given keys opens it"):
        read(backup, with_key(other))
    with pytest.raises(UsageError, match="encrypted to a public key"):
        read(backup, with_key())
    (tmp_path / "none").write_text("hello")
    with pytest.raises(UsageError, match="no usable private key"):
        read(backup, with_key(tmp_path / "none"))


def test_ssh_keys_are_accepted(tmp_path: Path) -> None:
    require("ssh-keygen")
    key = tmp_path / "id"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    path = tmp_path / "bank.backup"
    write(path, key_for_recipients([key.with_suffix(".pub").read_text().strip()]))
    assert read(path, with_key(key)) == FILES


@pytest.mark.parametrize("between", ["\n", " \r\n# the deputy\r\n\r\n", " ", ", "])
def test_each_key_of_one_value_opens_the_backup(tmp_path: Path, between: str) -> None:
    require("ssh-keygen")
    keys = [tmp_path / "one", tmp_path / "two"]
    for key in keys:
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
        key.write_text(key.read_text().replace("\n", " \n"))
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "age").write_text(f"AGE-SECRET-KEY-PQ-1QQQ\n{identity}\n")
    value = between.join([*(key.with_suffix(".pub").read_text().strip() for key in keys), str(identity.to_public())])
    write(tmp_path / "backup", key_for_recipients([f"\ufeff{value}\n"]))
    for key in (*keys, tmp_path / "age"):
        assert read(tmp_path / "backup", with_key(key)) == FILES
    with pytest.raises(UsageError, match="of a kind that works"):
        key_for_recipients([f"{value}{between}ecdsa-sha2-nistp256 AAAAE2VjZHNh"])


@pytest.mark.parametrize("text", ["age1foo", "ssh-ed25519 hello", "hello"])
def test_invalid_public_key_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="is not a public key"):
        key_for_recipients([text])


def test_private_key_given_as_public_key_is_not_echoed() -> None:
    private = str(pyrage.x25519.Identity.generate())
    with pytest.raises(UsageError, match="that is a private key") as refused:
        key_for_recipients([private])
    assert private not in refused.value.message


def test_every_changed_byte_is_detected(backup: Path, key: Path) -> None:
    whole = backup.read_bytes()
    contents = read_backup_header(backup).begin
    places = [*range(0, contents, 97), *range(contents, len(whole), len(whole) // 60), len(whole) - 1]
    for place in places:
        changed = bytearray(whole)
        changed[place] ^= 1
        backup.write_bytes(changed)
        try:
            assert read(backup, with_key(key)) == FILES
            assert place < contents  # a space in a tar header carries no data
            assert tarfile.TarInfo.frombuf(whole[:512], "utf-8", "strict").name == "backup.json"
            assert whole[place : place + 1] in (b"\0", b" ", b"0")
        except QuorumkitError as error:
            assert str(backup) in error.message or "the backup" in error.message


def test_truncation_is_detected_at_any_offset(backup: Path, key: Path) -> None:
    whole = backup.read_bytes()
    for size in [0, 1, 511, 512, 1000, 2047, 2048, 3000, len(whole) // 2, len(whole) - 1024, len(whole) - 1]:
        backup.write_bytes(whole[:size])
        with pytest.raises(CorruptFileError, match=r"cut off|damaged"):
            read(backup, with_key(key))
    backup.write_bytes(whole + b"x")
    with pytest.raises(CorruptFileError, match="damaged at its end"):
        read(backup, with_key(key))


def test_foreign_file_and_newer_format_are_reported(tmp_path: Path, backup: Path) -> None:
    (tmp_path / "picture").write_bytes(os.urandom(5000))
    with pytest.raises(CorruptFileError, match="not a Quorumkit backup"):
        read_backup_header(tmp_path / "picture")
    newer = json.dumps({"format": 3}).encode()
    (tmp_path / "newer").write_bytes(header("backup.json", 512) + newer.ljust(512) + backup.read_bytes()[1536:])
    with pytest.raises(NewerFormatError, match=r"created by a newer Quorumkit \(format 3\)"):
        read_backup_header(tmp_path / "newer")


def test_no_file_is_overwritten_or_left_incomplete(backup: Path, key: Path, tmp_path: Path) -> None:
    before = backup.read_bytes()
    with pytest.raises(UsageError, match="already exists"):
        write(backup, key_for_recipients([public(key)]))
    assert backup.read_bytes() == before
    with (
        pytest.raises(KeyboardInterrupt),
        write_encrypted(tmp_path / "new", key_for_recipients([public(key)]), ABOUT, lambda: 0) as stream,
    ):
        stream.write(os.urandom(1 << 20))
        raise KeyboardInterrupt
    assert {path.name for path in tmp_path.iterdir()} == {"bank.backup", "key"}


def test_full_disk_is_reported(tmp_path: Path, key: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(reader: Any, writer: Any, recipients: Any) -> None:
        reader.read(10)
        raise OSError(errno.ENOSPC, "no space")

    lock = key_for_recipients([public(key)])
    monkeypatch.setattr(pyrage, "encrypt_io", full)
    with pytest.raises(OSError, match="no space"), write_encrypted(tmp_path / "new", lock, ABOUT, lambda: 0) as stream:
        for _ in range(20):
            stream.write(os.urandom(1 << 20))
    assert {path.name for path in tmp_path.iterdir()} == {"key"}


def test_stale_temporary_files_are_removed_and_active_ones_kept(tmp_path: Path, key: Path) -> None:
    (tmp_path / ".new.dead.partial").write_bytes(b"half")
    lock = key_for_recipients([public(key)])
    with write_encrypted(tmp_path / "new", lock, ABOUT, lambda: 0) as stream:
        stream.write(b"x")
        write(tmp_path / "other", lock)
        assert len([*tmp_path.glob(".new.*")]) == 1
        # the second writer to finish finds the first writer's file
        with pytest.raises(UsageError, match="already exists"):
            write(tmp_path / "other", lock)


def test_file_system_without_hard_links_works(tmp_path: Path, key: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def none(*arguments: Any) -> None:
        raise OSError(errno.EPERM, "not permitted")

    monkeypatch.setattr(os, "link", none)
    write(tmp_path / "new", key_for_recipients([public(key)]))
    assert read(tmp_path / "new", with_key(key)) == FILES
    with pytest.raises(UsageError, match="already exists"):
        write(tmp_path / "new", key_for_recipients([public(key)]))


def tar_of(*members: tarfile.TarInfo) -> io.BytesIO:
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for member in members:
            tar.addfile(member, io.BytesIO(bytes(member.size)))
    stream.seek(0)
    return stream


def member(name: str, kind: bytes = tarfile.REGTYPE, size: int = 0) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.size, info.linkname = kind, size, "/etc/passwd"
    return info


@pytest.mark.parametrize(
    ("made", "why"),
    [
        (member("../out"), "leads out of"),
        (member("/etc/passwd"), "leads out of"),
        (member("a/./b"), "leads out of"),
        (member("link", tarfile.SYMTYPE), "'link' is not a regular file"),
        (member("link", tarfile.LNKTYPE), "'link' is not a regular file"),
        (member("disk", tarfile.BLKTYPE), "'disk' is not a regular file"),
        (member("folder", tarfile.DIRTYPE), "is not a regular file"),
        (member("x" * 300), "is not a regular file"),  # GNU tar's header for long names, which can be of any size
    ],
)
def test_only_regular_files_are_accepted(made: tarfile.TarInfo, why: str) -> None:
    with pytest.raises(CorruptFileError, match=why):
        [*entries(tar_of(made))]


@pytest.mark.parametrize(
    ("stream", "why"),
    [
        (lambda: tar_of(member("a"), member("a")), "has a twice"),
        (lambda: tar_of(member("a")), "has no digests"),
        (lambda: tar_of(member("a"), member("SHA256SUMS", size=3)), "backup's a .* digest"),
        (lambda: io.BytesIO(header("a", 1 << 40) + b"x"), "in the middle of a"),
        (lambda: io.BytesIO(header("SHA256SUMS", 1 << 40)), "SHA256SUMS is larger"),
        (lambda: io.BytesIO(b"x" * 512), "never writes"),
    ],
)
def test_incomplete_archive_is_refused(stream: Callable[[], io.BytesIO], why: str) -> None:
    with pytest.raises(CorruptFileError, match=why):
        [*entries(stream())]


def test_trailing_data_is_refused() -> None:
    stream = io.BytesIO()
    writer = Writer(stream)
    writer.add("a", b"1")
    writer.finish()
    stream.write(b"more")
    stream.seek(0)
    with pytest.raises(CorruptFileError, match="after its end"):
        [*entries(stream)]


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    root = tmp_path / "tree"
    (root / "data/deep").mkdir(parents=True)
    (root / "data/deep/file").write_bytes(b"1")
    (root / "skipped").mkdir()
    (root / "skipped/file").write_bytes(b"2")
    os.mkfifo(root / "pipe")
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/block").write_bytes(b"3")
    return root


def names(tree: Tree) -> list[str]:
    return [str(path) for path, _ in files_in(tree, lambda path: path != PurePosixPath("skipped"))]


def test_tree_skips_excluded_and_special_files(tree: Path) -> None:
    assert names(Tree(tree, follows_links=False)) == ["data/deep/file"]


def test_links_are_followed_only_in_private_directories(tree: Path) -> None:
    (tree / "data/other").symlink_to(tree.parent / "disk")
    (tree / "data/back").symlink_to(tree)
    assert "data/other/block" in names(Tree(tree, follows_links=True))
    with pytest.raises(NodeError, match="a link"):
        names(Tree(tree, follows_links=False))


def test_target_of_two_links_is_stored_twice(tree: Path) -> None:
    for name in ("ancient", "other"):
        (tree / "data" / name).symlink_to(tree.parent / "disk")
    assert names(Tree(tree, follows_links=True)) == ["data/ancient/block", "data/deep/file", "data/other/block"]


def test_link_to_a_missing_disk_is_reported(tree: Path) -> None:
    (tree / "data/ancient").symlink_to(tree.parent / "unplugged")
    with pytest.raises(NodeError, match="data/ancient: a link"):
        names(Tree(tree, follows_links=True))


def test_shrinking_file_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").write_bytes(b"123")
    descriptor = os.open(tmp_path / "file", os.O_RDONLY)
    monkeypatch.setattr(os, "read", lambda *arguments: b"")
    with pytest.raises(NodeError, match="became shorter"):
        Writer(io.BytesIO()).add_file("file", descriptor)
    with pytest.raises(NodeError, match="name is too long"):
        Writer(io.BytesIO()).add_file("x" * 300, descriptor)
    os.close(descriptor)


def test_large_file_has_its_size_in_one_header() -> None:
    info = tarfile.TarInfo.frombuf(header("big", 20 << 30), "utf-8", "strict")
    assert (info.name, info.size, file.FORMAT) == ("big", 20 << 30, 1)


@pytest.mark.usefixtures("cheap_passphrases")
def test_passphrase_strength_does_not_depend_on_machine_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """age calibrates its work factor by the machine's speed, for writing and for reading."""
    encrypt, decrypt = pyrage.passphrase.encrypt, pyrage.passphrase.decrypt
    made = encrypt(str(pyrage.x25519.Identity.generate()).encode(), "x")
    weak = b"age-encryption.org/v1\n-> scrypt salt 11\n"
    answers = [weak, weak, made]
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda *arguments: answers.pop(0))
    assert key_from_passphrase("x").identity == made
    answers += [weak] * 5
    with pytest.raises(QuorumkitError, match="too busy to protect the passphrase"):
        key_from_passphrase("x")

    failures = [pyrage.DecryptError("Excessive work parameter for passphrase.")]

    def busy(*arguments: Any) -> Any:
        if failures:
            raise failures.pop()
        return decrypt(*arguments)

    monkeypatch.setattr(pyrage.passphrase, "decrypt", busy)
    assert identities_of(DecryptionKeys(lambda: ["x"]), made)
    failures += [pyrage.DecryptError("Excessive work parameter for passphrase.")] * 5
    with pytest.raises(QuorumkitError, match="too slow or too busy"):
        identities_of(DecryptionKeys(lambda: ["x"]), made)

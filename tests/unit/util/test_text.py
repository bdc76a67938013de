"""Text from users is read the same in any encoding and with any line ends."""

from __future__ import annotations

import codecs
import io
import json
import os
import sys
from collections.abc import Callable
from pathlib import Path

import pyrage
import pytest

from quorumkit.backup.file import identities_of, key_for_recipients
from quorumkit.cli.backup import decryption_keys, encryption_key
from quorumkit.cli.main import run
from quorumkit.ethereum.keystores import opens
from quorumkit.ethereum.mnemonics import WELL_KNOWN
from quorumkit.model.directory import default_directory
from quorumkit.model.spec_file import read_spec
from quorumkit.model.tm_keys import TmKeyError, decode_private_key, encode_private_key, password_lines
from quorumkit.tm.config import read_config
from quorumkit.util.files import cache_directory
from quorumkit.util.sealed_http import read_join_secret
from quorumkit.util.text import UnreadableTextError, decode_text, read_stream, read_text, read_variable, secret_bytes

Save = Callable[[str], bytes]

SAVED: dict[str, Save] = {
    "UTF-8": str.encode,
    "UTF-8 with a byte-order mark": lambda text: text.encode("utf-8-sig"),
    "UTF-16 as Windows writes it": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "UTF-16, big end first": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "CR LF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "Notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
}
saved = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED.keys())


@saved
def test_text_is_the_same_in_any_encoding(tmp_path: Path, save: Save) -> None:
    text = "Grüße an 東京\nzwei\n"
    (tmp_path / "text").write_bytes(save(text))
    assert read_text(tmp_path / "text") == text


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("one\nGrüße".encode("cp1252"), "words: line 2 is not UTF-8 text"),
        ("words".encode("utf-16-le"), "words: not text, or UTF-16 without a byte-order mark"),
        (b"wo\0\0\0\0s", "words: not text, or damaged"),
        (codecs.BOM_UTF16_LE + b"abc", "words: line 1 is not UTF-8 text"),
        (b"x" * 11, "words: more than 10 bytes"),
    ],
)
def test_ambiguous_encoding_is_refused(content: bytes, problem: str) -> None:
    with pytest.raises(UnreadableTextError) as caught:
        read_stream(io.BytesIO(content), "words", max_size=10 if len(content) == 11 else 100)
    assert caught.value.message == problem
    assert caught.value.hint


@pytest.mark.parametrize("value", ["correct horse", "correct horse\n", "correct horse\r\n", "\ufeffcorrect horse\n\n"])
def test_variable_loses_its_trailing_newline(monkeypatch: pytest.MonkeyPatch, value: str) -> None:
    monkeypatch.setenv("WORDS", value)
    assert read_variable("WORDS") == "correct horse"
    monkeypatch.delenv("WORDS")
    assert read_variable("WORDS") is None


def test_path_variable_loses_its_trailing_newline(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name, value in (("NETWORK", "net\n"), ("CACHE", f"{tmp_path}\r\n"), ("NODE_DIR", f"{tmp_path}/none\n")):
        monkeypatch.setenv(f"QUORUMKIT_{name}", value)
    assert default_directory() == Path("net")
    assert cache_directory() == tmp_path
    run(["status"])
    assert os.environ["QUORUMKIT_NODE_DIR"] == f"{tmp_path}/none", "options are set by it"


@saved
def test_spec_and_a_managers_configuration_are_read(tmp_path: Path, save: Save) -> None:
    (tmp_path / "quorumkit.yaml").write_bytes(save("name: bank\nchain_id: 7\n"))
    assert read_spec(tmp_path / "quorumkit.yaml").chain_id == 7
    conf = 'url = "http://127.0.0.1:9/"\nport = 9\npublickeys = ["a"]\nprivatekeys = ["b"]\n'
    (tmp_path / "tm.conf").write_bytes(save(conf))
    assert read_config(tmp_path / "tm.conf").port == 9


@saved
def test_join_secret_is_the_same_on_every_node(tmp_path: Path, save: Save) -> None:
    secret, other = tmp_path / "secret", tmp_path / "other"
    for path, content in ((secret, b"correct horse battery staple"), (other, save("correct horse battery staple\n"))):
        path.write_bytes(content)
        path.chmod(0o600)
    keys = read_join_secret(other)
    assert read_join_secret(secret) == (keys.as_text or keys)


def test_join_secret_of_random_bytes_stays_as_it_is() -> None:
    content = bytes(range(256))
    assert secret_bytes(content) == content


@saved
def test_passphrase_opens_a_backup_however_it_was_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, save: Save
) -> None:
    (tmp_path / "passphrase").write_bytes(save("correct horse\nnotes\n"))
    assert _tried(monkeypatch, tmp_path / "passphrase", "correct horse") == ["correct horse"]


@pytest.mark.parametrize("locked_with", ["\ufeffcorrect horse", "correct horse\n", "correct horse\r\n"])
def test_backup_locked_with_a_bom_or_line_end_still_opens(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, locked_with: str
) -> None:
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", locked_with)
    assert _tried(monkeypatch, None, locked_with)[0] == "correct horse"
    (tmp_path / "passphrase").write_text("correct horse")
    assert _tried(monkeypatch, tmp_path / "passphrase", locked_with)[-1] == locked_with


@pytest.mark.parametrize("typed", ["Grüße 東京", " Gru\u0308ße\u00a0東京 ", "Grüße\t東京\r\n"])
def test_passphrases_that_look_the_same_are_equal(monkeypatch: pytest.MonkeyPatch, typed: str) -> None:
    used: list[str] = []
    monkeypatch.setattr("quorumkit.backup.file.key_from_passphrase", used.append)
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", typed)
    encryption_key([], None)
    assert used == _tried(monkeypatch, None, "Grüße 東京") == ["Grüße 東京"]


def test_backup_that_was_locked_with_invisible_spaces_still_opens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUMKIT_PASSPHRASE", "correct horse ")
    assert _tried(monkeypatch, None, "correct horse ") == ["correct horse", "correct horse "]


def _tried(monkeypatch: pytest.MonkeyPatch, file: Path | None, locked_with: str) -> list[str]:
    """The passphrases that are tried until the backup opens."""
    tried: list[str] = []

    def decrypt(encrypted: bytes, passphrase: str) -> bytes:
        tried.append(passphrase)
        if passphrase != locked_with:
            raise pyrage.DecryptError("Decryption failed")
        return encrypted

    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)
    identity = pyrage.x25519.Identity.generate()
    (opened,) = identities_of(decryption_keys([], file), f"{identity}\n".encode())
    assert str(opened) == str(identity)
    return tried


@saved
def test_private_key_for_backups_is_read(tmp_path: Path, save: Save) -> None:
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_bytes(save(f"# public key: {identity.to_public()}\n{identity}\n"))
    (opened,) = identities_of(
        decryption_keys([tmp_path / "key"], None), key_for_recipients([str(identity.to_public())]).identity
    )
    assert str(opened) == str(identity)


def test_manager_keys_open_with_a_password_file_that_has_a_bom() -> None:
    content = "correct horse\nsecond\n".encode("utf-8-sig")
    assert password_lines(content) == [b"correct horse", b"second"]
    for locked_with in (b"correct horse", codecs.BOM_UTF8 + b"correct horse"):
        assert decode_private_key(encode_private_key(b"k" * 32, locked_with), b"correct horse") == b"k" * 32
    with pytest.raises(TmKeyError, match="does not open"):
        decode_private_key(encode_private_key(b"k" * 32, b"another"), b"correct horse")


@saved
def test_mnemonic_is_read_from_files_and_stdin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, save: Save) -> None:
    monkeypatch.chdir(tmp_path)
    Path("my words").write_bytes(save(WELL_KNOWN + "\n"))
    assert run(["init", "-n", "1", "--accounts", "1", "one", "--mnemonic", "my words"]) == 0
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(save(WELL_KNOWN + "\n"))))
    assert run(["init", "-n", "1", "--accounts", "1", "two", "--mnemonic", "-"]) == 0
    assert Path("one/mnemonic").read_bytes() == Path("two/mnemonic").read_bytes() == f"{WELL_KNOWN}\n".encode()


def test_quoted_mnemonic_may_be_longer_than_a_file_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["init", "-n", "1", "--accounts", "1", "one", "--mnemonic", WELL_KNOWN.replace(" ", " " * 30)]) == 0


def test_accounts_that_are_exported_again_get_the_new_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["init", "-n", "1", "--accounts", "1", "bank", "--mnemonic", "test"]) == 0
    for password, content in (("old", b"old"), ("new", SAVED["Notepad"]("new\n"))):
        Path("password").write_bytes(content)
        assert run(["accounts", "-d", "bank", "export", "keys", "--password-file", "password"]) == 0
        (keystore,) = Path("keys").iterdir()
        assert opens(json.loads(keystore.read_bytes()), password)


def test_decoded_text_names_its_source() -> None:
    with pytest.raises(UnreadableTextError, match="standard input: line 1"):
        decode_text(b"\xff", "standard input")


@pytest.mark.parametrize("size", [2, 2**20, 2**21 + 1])
def test_memory_depends_on_the_file_and_not_on_the_limit(tmp_path: Path, size: int) -> None:
    (path := tmp_path / "file").write_text("a" * size)
    assert len(read_text(path, max_size=2**60)) == len(read_text(path, max_size=size)) == size
    with pytest.raises(UnreadableTextError, match="more than"):
        read_text(path, max_size=size - 1)

"""Reads and checks tm.conf.

The parser knows all fields of Constellation 0.3.2, also under their names in version 0.0.1, and four new fields:
`otherkeys`, `networkinterface`, `privateport` and `classicresend`. Fields for features that only Constellation has
raise an error that names the field; they are not ignored.
"""

from __future__ import annotations

import difflib
import ipaddress
import os
import tomllib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from quorumkit.model.tm_keys import (
    FORMER_KEYS,
    KeyPair,
    TmKeyError,
    load_key_pair,
    load_public_key,
    pair_of_private_key,
    parse_public_key,
    password_lines,
)
from quorumkit.tm.errors import TmConfigError
from quorumkit.util.addresses import normalise_url
from quorumkit.util.text import UnreadableTextError, read_text

MAX_SOCKET_NAME = 80
"""Bytes of the socket's file name. The directory's path may be longer: this process reaches the socket through the
directory's descriptor (see `util.unix_sockets`), and a client that runs in the directory uses a relative path."""

DATABASE = "payloads.sqlite"

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


@dataclass(frozen=True)
class TlsConfig:
    """PEM files for mutual TLS between transaction managers."""

    server_cert: Path
    server_key: Path
    client_cert: Path
    client_key: Path
    ca: Path | None
    """CA that signs the other nodes' certificates; None for the CAs that the system trusts."""


@dataclass(frozen=True)
class TmConfig:
    """Content of a valid tm.conf, with absolute paths and normalised URLs."""

    source: Path
    url: str
    port: int
    interface: str
    """Address on which the public API listens."""
    socket: Path | None
    """Unix socket of the private API, which GoQuorum calls."""
    private_port: int | None
    """Port of the private API on the loopback interface."""
    other_nodes: tuple[str, ...]
    """URLs of the network's other transaction managers. Requests go to these URLs only."""
    other_keys: Mapping[bytes, str]
    """TM public keys of the other transaction managers, with their URLs. If not empty, no other keys are accepted."""
    public_keys: tuple[Path, ...]
    private_keys: tuple[Path, ...]
    always_send_to: tuple[Path, ...]
    passwords: Path | None
    database: Path
    ip_whitelist: frozenset[IpAddress]
    """Addresses that may connect to the public API; empty to allow all."""
    classic_resend: frozenset[bytes]
    """Other nodes' TM public keys whose payloads are resent without a proof, as their managers cannot give one."""
    tls: TlsConfig | None
    verbosity: int

    def load_keys(self) -> list[KeyPair]:
        """Loads the node's TM key pairs. Raises TmConfigError (passwords), TmKeyError naming the fields and file."""
        passwords: Sequence[bytes | None] = [None] * len(self.private_keys)
        if self.passwords is not None:
            passwords = self._read_passwords(self.passwords)
        triples = zip(self.public_keys, self.private_keys, passwords, strict=True)
        try:
            return [load_key_pair(public, private, password) for public, private, password in triples]
        except TmKeyError as error:
            raise self._about("publickeys, privatekeys", error) from error

    def load_former_keys(self) -> list[KeyPair]:
        """Loads the key pairs that the node has replaced. Raises TmKeyError naming the file."""
        return [*map(pair_of_private_key, sorted(self.private_keys[0].parent.glob(FORMER_KEYS)))]

    def load_always_send_to(self) -> tuple[bytes, ...]:
        """Loads the TM public keys that get a copy of every payload. Raises TmKeyError naming the field and file."""
        try:
            return tuple(load_public_key(path) for path in self.always_send_to)
        except TmKeyError as error:
            raise self._about("alwayssendto", error) from error

    def _about(self, fields: str, error: TmKeyError) -> TmKeyError:
        return TmKeyError(f"{self.source}: {fields}: {error.message}", hint=error.hint)

    def _read_passwords(self, path: Path) -> Sequence[bytes]:
        try:
            lines = password_lines(path.read_bytes())
        except OSError as error:
            raise TmConfigError(f"{self.source}: passwords: {path} cannot be read: {error.strerror}") from error
        if len(lines) != len(self.private_keys):
            raise TmConfigError(
                f"{self.source}: passwords: {path} has {len(lines)} lines for {len(self.private_keys)} private keys",
                hint="one line for every key, an empty one for a key that is not locked",
            )
        return lines


def read_config(path: Path) -> TmConfig:
    """Reads a tm.conf. Raises TmConfigError naming the file and the field."""
    try:
        content = read_text(path)
    except OSError as error:
        raise TmConfigError(f"{path}: cannot be read: {error.strerror or error}") from error
    except UnreadableTextError as error:
        raise TmConfigError(error.message, hint=error.hint) from error
    return parse_config(content, path)


def parse_config(content: str, source: Path) -> TmConfig:
    """Parses the content of a tm.conf.

    Relative paths start from `workdir`. A relative `workdir` starts from the directory of `source`.
    Raises TmConfigError naming the file and the field.
    """
    try:
        document = tomllib.loads(content)
    except tomllib.TOMLDecodeError as error:
        raise TmConfigError(f"{source}: not TOML: {error}") from error
    return _config(Fields(document, source))


def _config(fields: Fields) -> TmConfig:
    url = fields.url("url", fields.required("url"))
    other_nodes = tuple(fields.url("othernodes", other) for other in fields.texts("othernodes"))
    public_keys = fields.paths("publickeys")
    private_keys = fields.paths("privatekeys")
    if not public_keys:
        raise fields.wrong("publickeys", "at least one is needed", hint="make one with: quorumkit tm keygen")
    if len(public_keys) != len(private_keys):
        raise fields.wrong("privatekeys", f"{len(private_keys)} private keys for {len(public_keys)} public keys")
    return TmConfig(
        source=fields.source,
        url=url,
        port=fields.port("port", fields.required("port")),
        interface=_interface(fields),
        socket=_socket(fields),
        private_port=fields.port("privateport", fields.document["privateport"])
        if "privateport" in fields.document
        else None,
        other_nodes=tuple(dict.fromkeys(other for other in other_nodes if other != url)),
        other_keys=_other_keys(fields, other_nodes, url),
        public_keys=public_keys,
        private_keys=private_keys,
        always_send_to=fields.paths("alwayssendto"),
        passwords=fields.path("passwords"),
        database=_database(fields),
        ip_whitelist=frozenset(
            fields.parsed("ipwhitelist", ipaddress.ip_address, text) for text in fields.texts("ipwhitelist")
        ),
        classic_resend=frozenset(fields.key("classicresend", text) for text in fields.texts("classicresend")),
        tls=_tls(fields, url, other_nodes),
        verbosity=_verbosity(fields),
    )


def _interface(fields: Fields) -> str:
    text = fields.text("networkinterface", "0.0.0.0")  # noqa: S104  Constellation's default, and containers need it
    if text == "localhost":
        return "127.0.0.1"
    return str(fields.parsed("networkinterface", ipaddress.ip_address, text))


def _verbosity(fields: Fields) -> int:
    value = int(fields.document.get("verbosity", 1))
    if value < 0:
        raise fields.wrong("verbosity", f"must be from 0 (errors) to 3 (everything), not {value}")
    return value


def _socket(fields: Fields) -> Path | None:
    path = fields.path("socket")
    if path is not None and (length := len(os.fsencode(path.name))) > MAX_SOCKET_NAME:
        raise fields.wrong(
            "socket",
            f"{path.name} has {length} bytes; the name of a unix socket may have {MAX_SOCKET_NAME} here",
            hint="give it a shorter name",
        )
    return path


def _other_keys(fields: Fields, other_nodes: tuple[str, ...], url: str) -> dict[bytes, str]:
    texts = fields.texts("otherkeys")
    if texts and len(texts) != len(other_nodes):
        raise fields.wrong("otherkeys", f"{len(texts)} keys for {len(other_nodes)} URLs in othernodes")
    keys: dict[bytes, str] = {}
    for text, other in zip(texts, other_nodes, strict=False):
        key = fields.key("otherkeys", text)
        if keys.get(key, other) != other:
            raise fields.wrong("otherkeys", f"{text} stands for both {keys[key]} and {other}")
        if other != url:
            keys[key] = other
    return keys


def _database(fields: Fields) -> Path:
    text = fields.text("storage", "dir:storage")
    if text == "memory" and not (fields.workdir / text / DATABASE).exists():  # release 0.1.0 created that directory
        raise fields.wrong(
            "storage",
            "'memory' is not supported: acknowledged payloads must be on disk",
            hint="write dir:memory for a directory of that name",
        )
    kind, colon, rest = text.partition(":")
    if not colon:
        kind, rest = "dir", text
    if kind not in ("dir", "sqlite") or not rest:
        raise fields.wrong(
            "storage",
            f"{text!r}: payloads are kept in SQLite only",
            hint="sqlite:FILE, or dir:DIRECTORY (payloads.sqlite is made in it)",
        )
    return fields.workdir / rest if kind == "sqlite" else fields.workdir / rest / DATABASE


def _tls(fields: Fields, url: str, other_nodes: tuple[str, ...]) -> TlsConfig | None:
    mode = fields.text("tls", "strict" if url.startswith("https:") else "off")
    if mode not in ("strict", "off"):
        raise fields.wrong("tls", f"must be strict or off, not {mode!r}")
    if mode == "off":
        return None
    for name, checked in (("url", url), *(("othernodes", other) for other in other_nodes)):
        if not checked.startswith("https:"):
            raise fields.wrong(name, f"{checked}: with tls = strict it must start with https://")
    for name in ("tlsservertrust", "tlsclienttrust"):
        if fields.text(name, "ca") != "ca":
            raise fields.wrong(
                name,
                f"{fields.text(name, '')!r} is not supported",
                hint="ca: certificates signed by an authority, which tlsca can name",
            )
    for name in ("tlsserverchain", "tlsclientchain"):
        if fields.texts(name):
            raise fields.wrong(name, "is not supported", hint="append the chain to the certificate's own file")
    files = {}
    for name in ("tlsservercert", "tlsserverkey", "tlsclientcert", "tlsclientkey"):
        files[name] = fields.workdir / str(fields.required(name))
        if not files[name].is_file():
            raise fields.wrong(name, f"{files[name]} does not exist")
    ca = fields.path("tlsca")
    if ca is not None and not ca.is_file():
        raise fields.wrong("tlsca", f"{ca} does not exist")
    return TlsConfig(files["tlsservercert"], files["tlsserverkey"], files["tlsclientcert"], files["tlsclientkey"], ca)


# Names and types of the fields in tm.conf. Every error names the file and the field.


_T = TypeVar("_T")

OLD_NAMES = {
    "socketPath": "socket",
    "otherNodeUrls": "othernodes",
    "publicKeyPath": "publickeys",
    "privateKeyPath": "privatekeys",
    "archivalPublicKeyPath": "alwayssendto",
    "archivalPrivateKeyPath": "",
    "storagePath": "storage",
    "ipWhitelist": "ipwhitelist",
}
"""Field names of Constellation 0.0.1 and their present names. `_modernise` also adds the archival keys to `publickeys`
and `privatekeys`."""

FIELDS = {
    **dict.fromkeys(
        (
            *("url", "networkinterface", "socket", "workdir", "passwords", "storage", "tls", "tlsca"),
            *("tlsservercert", "tlsserverkey", "tlsservertrust", "tlsknownclients"),
            *("tlsclientcert", "tlsclientkey", "tlsclienttrust", "tlsknownservers"),
        ),
        "a string",
    ),
    **dict.fromkeys(("port", "privateport", "verbosity"), "a number"),
    **dict.fromkeys(
        (
            *("othernodes", "otherkeys", "publickeys", "privatekeys", "alwayssendto", "ipwhitelist", "classicresend"),
            *("tlsserverchain", "tlsclientchain"),
        ),
        "a list of strings",
    ),
}
"""Names of the fields, with their types as messages describe them."""


class Fields:
    """Fields of one tm.conf. All methods raise TmConfigError, whose message starts with the file and the field."""

    def __init__(self, document: dict[str, Any], source: Path) -> None:
        self.document = _modernise(document, source)
        self.source = source
        self._check_names_and_types()
        base = source.absolute().parent
        self.workdir = base / self.text("workdir", "")

    def _check_names_and_types(self) -> None:
        for name, value in self.document.items():
            if name not in FIELDS:
                close = difflib.get_close_matches(name, FIELDS, n=1)
                hint = f"did you mean {close[0]}?" if close else None
                raise self.wrong(name, "there is no such field", hint=hint)
            right = {
                "a string": isinstance(value, str),
                "a number": isinstance(value, int) and not isinstance(value, bool),
                "a list of strings": isinstance(value, list) and all(isinstance(item, str) for item in value),
            }[FIELDS[name]]
            if not right:
                raise self.wrong(name, f"must be {FIELDS[name]}, not {value!r}")

    def required(self, name: str) -> Any:
        """Returns the value of a required field."""
        if name not in self.document:
            raise self.wrong(name, "is missing")
        return self.document[name]

    def text(self, name: str, default: str) -> str:
        """Returns the value of a string field."""
        return str(self.document.get(name, default))

    def texts(self, name: str) -> list[str]:
        """Returns a list of strings, empty if the field is missing."""
        return list(self.document.get(name, []))

    def path(self, name: str) -> Path | None:
        """Returns the path of a file, or None if the field is missing or empty."""
        text = self.text(name, "")
        return self.workdir / text if text else None

    def paths(self, name: str) -> tuple[Path, ...]:
        """Returns the paths of several files."""
        texts = self.texts(name)
        if "" in texts:
            raise self.wrong(name, f"item {texts.index('') + 1} is empty; each names a file")
        return tuple(self.workdir / text for text in texts)

    def port(self, name: str, value: int) -> int:
        """Returns `value`, from the field `name`, if it is a valid port number."""
        if not 1 <= value <= 65535:
            raise self.wrong(name, f"must be from 1 to 65535, not {value}")
        return value

    def url(self, name: str, text: str) -> str:
        """Returns the URL in `text`, from the field `name`, normalised for comparison."""
        return self.parsed(name, normalise_url, text)

    def parsed(self, name: str, parse: Callable[[str], _T], text: str) -> _T:
        """Parses `text`, from the field `name`, and turns a ValueError of `parse` into TmConfigError."""
        try:
            return parse(text)
        except ValueError as error:
            raise self.wrong(name, f"{text!r}: {error}") from error

    def key(self, name: str, text: str) -> bytes:
        """Returns the TM public key in `text`, from the field `name`."""
        try:
            return parse_public_key(text)
        except TmKeyError as error:
            raise self.wrong(name, error.message) from error

    def wrong(self, name: str, what: str, *, hint: str | None = None) -> TmConfigError:
        """Returns the error for an invalid field."""
        return TmConfigError(f"{self.source}: {name}: {what}", hint=hint)


def _modernise(document: dict[str, Any], source: Path) -> dict[str, Any]:
    """Renames the fields of a tm.conf for Constellation 0.0.1 to the names of 0.3.2.

    Recognises an old file by `privateKeyPath`, as Constellation 0.3.2 did. Raises TmConfigError if a field is present
    under both names, as one value would be ignored.
    """
    if "privateKeyPath" not in document:
        return document
    modern = {name: value for name, value in document.items() if name not in OLD_NAMES}
    for old, name in OLD_NAMES.items():
        if name and old in document:
            if name != old and name in document:
                raise TmConfigError(f"{source}: {old}: is also set as {name}", hint=f"keep only {name}")
            value = document[old]
            modern[name] = [value] if old.endswith("KeyPath") else f"dir:{value}" if old == "storagePath" else value
    if "archivalPublicKeyPath" in document:
        modern["publickeys"] = [*modern.get("publickeys", []), document["archivalPublicKeyPath"]]
    if "archivalPrivateKeyPath" in document:
        modern["privatekeys"] = [*modern["privatekeys"], document["archivalPrivateKeyPath"]]
    return modern

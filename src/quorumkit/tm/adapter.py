"""Runs Quorumkit's own transaction manager beside a client, and writes its tm.conf."""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.transaction_managers import TM_SOCKET, manager_process, tm_url
from quorumkit.tm.config import DATABASE, OLD_NAMES
from quorumkit.tm.errors import TmConfigError
from quorumkit.tm.members import DEFAULT_COPIES, MEMBERS_FILE, keep_former, render_members

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.spec_sections import TransactionManagerSpec


def render_tm_conf(
    *,
    url: str,
    port: int,
    socket: str | None = "tm.ipc",
    private_port: int | None = None,
    other_nodes: Sequence[str] = (),
    other_keys: Sequence[str] = (),
    public_keys: Sequence[str] = ("tm.pub",),
    private_keys: Sequence[str] = ("tm.key",),
    always_send_to: Sequence[str] = (),
    passwords: str | None = None,
    storage: str = f"sqlite:{DATABASE}",
    workdir: str | None = None,
    interface: str | None = None,
    ip_whitelist: Sequence[str] = (),
    classic_resend: Sequence[str] = (),
    tls: Mapping[str, str] | None = None,
    verbosity: int = 1,
) -> bytes:
    """Returns the content of a tm.conf; the same arguments give the same bytes.

    `other_keys` are TM public keys in base64, one for each of `other_nodes` in the same order.
    `tls` holds the names of PEM files under `tlsservercert`, `tlsserverkey`, `tlsclientcert`, `tlsclientkey`
    and, unless a CA that the system trusts signs the certificates, `tlsca`. Paths are relative to the file's directory.
    """
    import tomli_w

    document: dict[str, Any] = {
        "url": url,
        "port": port,
        "networkinterface": interface,
        "socket": socket,
        "privateport": private_port,
        "workdir": workdir,
        "othernodes": list(other_nodes),
        "otherkeys": list(other_keys) or None,
        "publickeys": list(public_keys),
        "privatekeys": list(private_keys),
        "alwayssendto": list(always_send_to) or None,
        "passwords": passwords,
        "storage": storage,
        "ipwhitelist": list(ip_whitelist) or None,
        "classicresend": list(classic_resend) or None,
        "tls": "strict" if tls else "off",
        **(tls or {}),
        "verbosity": verbosity,
    }
    written = {name: value for name, value in document.items() if value is not None}
    return tomli_w.dumps(written).encode()


RENDERED = frozenset(
    {
        *("url", "port", "networkinterface", "socket", "workdir", "othernodes", "otherkeys"),
        *("publickeys", "privatekeys", "storage", "tls"),
        *OLD_NAMES,
    }
)
"""Fields that Quorumkit derives from the network. It updates or removes them whenever it rewrites the file."""


def keep_fields(present: bytes, rendered: bytes, *, source: Path) -> bytes:
    """Returns `rendered` with the user's own fields from `present`, the file it replaces: all fields not in `RENDERED`.
    If the user has switched TLS on, it stays on, and the URLs get the scheme for it.

    Raises TmConfigError if the present file cannot be parsed, as its fields would be lost.
    """
    import tomli_w

    try:
        before = tomllib.loads(present.decode())
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise TmConfigError(
            f"{source}: not TOML: {error}", hint="correct it, or remove it: it is written again, without what was added"
        ) from error
    document = tomllib.loads(rendered.decode())
    merged = document | {name: value for name, value in before.items() if name not in RENDERED}
    tls = before.get("tls", "strict" if str(before.get("url")).startswith("https:") else "off")
    if tls != "off" and document:  # the transaction manager refuses a wrong value
        url, *others = (each.replace("http:", "https:", 1) for each in (document["url"], *document["othernodes"]))
        merged |= {"tls": tls, "url": url, "othernodes": others}
    return rendered if merged == document else tomli_w.dumps(merged).encode()


# Adapter that lets a node run `quorumkit.tm` as its transaction manager.


class Builtin:
    """See `Manager`."""

    kind = "builtin"
    config = "tm/tm.conf"
    ready_timeout = 30.0
    recover: Path | None = Path("tm/recover")

    def find(self, *, override: Path | None) -> Path | None:
        return None

    def check_place(self, directory: Path) -> None:
        """Accepts any directory: the socket has a short name even in a deep directory."""

    def files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns tm.conf, in Constellation's format, and then members.json.

        tm.conf lists the key of every other transaction manager, so that no other node can claim one of these keys.
        """

        own, bind = node.endpoints.tm, node.endpoints.tm_bind
        if own is None or bind is None:
            raise ValueError(f"{node.name} has a transaction manager and no endpoint for it")
        others = [
            (other.endpoints.tm, other.identity.tm_key)
            for other in network.members
            if other is not node and other.endpoints.tm and other.identity.tm_key
        ]
        content = render_tm_conf(
            url=tm_url(own),
            port=bind.port,
            interface=bind.host,
            socket=TM_SOCKET.name,
            # Nodes without a URL or without a key are left out of both lists, so that each key stays with its URL.
            other_nodes=[tm_url(endpoint) for endpoint, _ in others],
            other_keys=[key for _, key in others],
        )
        members = {each.name for each in network.members}
        named = [
            (each.name, each.identity.tm_key, each.name not in members)
            for each in network.all_nodes
            if each.identity.tm_key
        ]
        accounts = {each.name: each.identity.account for each in network.members}
        spec = network.spec
        settings = spec.transaction_manager
        always_for, copies = (settings.always_for, settings.copies) if settings else ((), DEFAULT_COPIES)
        # A spec describes only its own nodes. The other members' transaction managers say whether theirs are public.
        described = [node] if spec.member else [each for each in network.members if each.ordinal in spec.nodes.ordinals]
        public = [each.name for each in described if spec.is_public(each.ordinal)]
        listed = render_members(
            named, always_for, network.aliases, accounts, copies=copies if isinstance(copies, int) else 0, public=public
        )
        return {self.config: content, f"tm/{MEMBERS_FILE}": listed}

    def keep(self, present: bytes, rendered: bytes, *, source: Path) -> bytes:
        if source.name == MEMBERS_FILE:
            return keep_former(present, rendered)
        return keep_fields(present, rendered, source=source)

    def process(self, program: Path | None, *, apart: bool = False) -> ProcessSpec:
        command = [sys.executable, "-P", "-m", "quorumkit.tm", self.config]
        return manager_process(command, ready_timeout=self.ready_timeout, apart=apart, probed=True)

    def image(self, spec: TransactionManagerSpec) -> str | None:
        return None

    def container(self) -> dict[str, Any]:
        return {}

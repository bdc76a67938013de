"""The spec's section `member.link`: one port with TLS for all traffic between members."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated
from urllib.parse import unquote, urlsplit

from pydantic import AfterValidator, Field, model_validator

from quorumkit.model.values import Part
from quorumkit.util.addresses import Endpoint

LOCAL_PORTS = {"exchange": 9551, "p2p": 9552, "bft": 9553, "light": 9554, "tm": 9555}
"""The ports of a member's services on the loopback address that stands for it. They differ from the usual ports, which
a node without a link may have on all addresses."""


LISTEN_HINT = (
    "set member.link.listen_port to a free port from 1024 up, and lead member.link.port to it; or, for a lower port, "
    "run `sysctl net.ipv4.ip_unprivileged_port_start=443`"
)


def _proxy(value: str) -> str:
    """Its messages never repeat the value, which may have a password."""
    url = value if "://" in value else f"http://{value}"
    if ":" in url.partition("://")[2].rpartition("@")[0]:
        raise ValueError("must not have a password, as the spec is no secret; put it into `proxy_password_file`")
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme == "http" and parts.hostname and parts.port and not any(parts[3:])
    except ValueError:
        is_valid = False
    if not is_valid or parts.path not in ("", "/") or url.split() != [url]:
        raise ValueError("must be http://HOST:PORT or http://USER@HOST:PORT")
    if ":" in unquote(parts.username or ""):
        raise ValueError("the user must not have a colon, which Basic authentication cannot send")
    return url


def _absolute(value: str) -> str:
    if not Path(value).is_absolute():
        raise ValueError(f"{value!r} must be an absolute path")
    return value


_File = Annotated[str, AfterValidator(_absolute)]


class LinkSpec(Part):
    """One port with TLS 1.3 for all traffic between this member and the others, in place of five. Only with `bft`. The
    files have absolute paths, and are read again when they change."""

    port: int | None = Field(default=None, ge=0, le=65535)
    """The port that the other members dial; 0 for five ports. Without a port, the other fields still apply to
    connections to the links of others. A newcomer gets a port if the validator that invites it has one."""
    listen_port: int | None = Field(default=None, ge=1, le=65535)
    """The port on which the node listens, if a balancer or a NAT leads `port` to another. Default: `port`."""
    proxy: Annotated[str, AfterValidator(_proxy)] | None = None
    """An HTTP proxy for connections to the other members' links: `http://HOST:PORT` or `http://USER@HOST:PORT`."""
    proxy_password_file: _File | None = None
    """A file with the password of the proxy's user."""
    certificate: _File | None = None
    """A PEM file with your certificate for `member.host`, and its issuers. Default: the link makes its own."""
    key: _File | None = None
    """A PEM file with the certificate's key."""
    authority: _File | None = None
    """A PEM file with authorities, one of which must have issued the certificate of every other member and newcomer."""

    @model_validator(mode="after")
    def _check(self) -> LinkSpec:
        if bool(self.certificate) != bool(self.key):
            raise ValueError("`certificate` and `key` are needed together")
        if bool(self.proxy_user) != bool(self.proxy_password_file):
            raise ValueError("`proxy_password_file` and a user in `proxy` (http://USER@HOST:PORT) are needed together")
        if self.listen_port and self.port is None:
            raise ValueError("`listen_port` needs `port`, which the other members dial")
        if self.listens_on in LOCAL_PORTS.values():
            raise ValueError(f"the link uses port {self.listens_on} itself, on loopback; choose another")
        return self

    @property
    def listens_on(self) -> int | None:
        return self.listen_port or self.port if self.port else None

    @property
    def proxy_address(self) -> Endpoint | None:
        parts = urlsplit(self.proxy or "")
        return Endpoint(parts.hostname, parts.port) if parts.hostname and parts.port else None

    @property
    def proxy_user(self) -> str:
        return unquote(urlsplit(self.proxy or "").username or "")

    @property
    def folders(self) -> list[Path]:
        """The folders of the files. A container gets these, as a renewal replaces the files themselves."""
        files = (self.proxy_password_file, self.certificate, self.key, self.authority)
        return sorted({Path(file).parent for file in files if file})

"""The certificates and the proxy with which a member reaches the links of others.

A link's port also serves the exchange as HTTPS, for nodes that its roster does not have yet: newcomers, and members
with a new node key. So `join` needs no running link. The exchange authenticates and encrypts its own messages.
"""

from __future__ import annotations

import base64
import contextlib
import ssl
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.model.link_spec import LinkSpec
from quorumkit.util.addresses import Endpoint
from quorumkit.util.certificates import expiry_of, issuer_of, read_pem
from quorumkit.util.memory_files import memory_file
from quorumkit.util.text import read_text

_PROTOCOL = "quorumkit-exchange/1"
"""HTTP/1.1, under a name that only a link chooses in the handshake (ALPN)."""

_OTHER_NAME = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""

INSPECTED = "an inspecting proxy or another server answers"


@dataclass(frozen=True)
class LinkAccess:
    """The content of the files that `member.link` names."""

    certificate: str = field(default="", repr=False)
    """The chain and its key, as PEM."""
    expires: float | None = None
    """The end of that certificate, in seconds since 1970."""
    authority: str = ""
    proxy: Endpoint | None = None
    proxy_authorization: str = field(default="", repr=False)

    @cached_property
    def tls(self) -> ssl.SSLContext:
        """The settings for requests to the exchange at a link's port."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version, context.sslobject_class = ssl.TLSVersion.TLSv1_3, _LinkConnection
        context.set_alpn_protocols([_PROTOCOL, "http/1.1"])
        if self.authority:
            context.load_verify_locations(cadata=self.authority)
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Go, the authority need not be a root
            context.hostname_checks_common_name = False  # the link reads only the subject alternative names
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if self.certificate:
            _load_certificate(context, self.certificate)
        return context

    def names(self, host: str) -> bool:
        """Returns whether the certificate, if there is one, has this host among its subject alternative names."""
        return not self.certificate or _has_name(self.certificate, host)


def _load_certificate(context: ssl.SSLContext, certificate: str) -> None:
    with memory_file(certificate.encode()) as (_, path):  # Python takes keys only from files
        context.load_cert_chain(path)


@lru_cache(maxsize=1)
def _has_name(certificate: str, host: str) -> bool:
    """Has OpenSSL compare the names, which Python offers only as a part of a handshake."""
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _load_certificate(server, certificate)
    client.load_verify_locations(cadata=certificate)
    client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    client.hostname_checks_common_name = False
    sent, received = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(received, sent, server_hostname=host), server.wrap_bio(sent, received, server_side=True)
    try:
        for end in ends * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        return getattr(error, "verify_code", None) not in _OTHER_NAME
    return True


def missing_name(host: str) -> UsageError:
    """Returns the error for a certificate that does not name the member's host."""
    return UsageError(
        f"member.link.certificate does not have {host} as a subject alternative name, so members that require an "
        "authority refuse it",
        hint="get a certificate with that name or address; its common name does not count",
    )


class _LinkConnection(ssl.SSLObject):
    """Refuses a server that is no link, so that `join` fails before it has used its invitation."""

    def do_handshake(self) -> None:
        super().do_handshake()
        if self.selected_alpn_protocol() != _PROTOCOL:
            issuer = issuer_of(self.getpeercert(binary_form=True) or b"")
            raise ssl.SSLCertVerificationError(1, f'{INSPECTED}, with a certificate from "{issuer:.200}"')


def read_access(link: LinkSpec, before: LinkAccess | None = None) -> LinkAccess:
    """Reads and checks the files. Returns `before` if they have the same content.

    Raises:
        UsageError: a file is missing or unusable.
    """
    certificate, authority, authorization, expires = [], [], "", None
    try:
        if link.certificate and link.key:
            certificate = read_pem(Path(link.certificate), "CERTIFICATE") + read_pem(Path(link.key), "PRIVATE KEY")
            expires = expiry_of(Path(link.certificate))
        if link.authority:
            authority = read_pem(Path(link.authority), "CERTIFICATE")
        if link.proxy_password_file:
            if not (password := read_text(Path(link.proxy_password_file)).strip()):
                raise ValueError(f"{link.proxy_password_file}: the file is empty")
            authorization = "Basic " + base64.b64encode(f"{link.proxy_user}:{password}".encode()).decode()
        access = LinkAccess("".join(certificate), expires, "".join(authority), link.proxy_address, authorization)
        if access == before:
            return before
        _ = access.tls
    except ssl.SSLError as error:
        is_mismatch = error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
        reason = (
            f"{link.key} is not the key of {link.certificate}" if is_mismatch else f"a PEM file is unusable: {error}"
        )
    except OSError as error:
        reason = f"{error.filename}: {error.strerror or error}"
    except ValueError as error:
        reason = str(error)
    else:
        return access
    raise UsageError(f"member.link: {reason}", hint="put the right file there, where the node's user can read it")

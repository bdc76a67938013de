"""POST requests to other transaction managers, with limits on time and size. Every failure counts as the peer's."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Mapping

import aiohttp

from quorumkit.tm.enclave import SCHEME
from quorumkit.tm.errors import (
    RefusedError,
    TmError,
    WireError,
    kind_and_place,
)
from quorumkit.tm.parties import Peer
from quorumkit.util.reporting import one_line

_REASON = 200
"""Bytes of a peer's error response that are quoted in our error message."""
_MAX_ERROR_LENGTH = 2000
"""Characters. The limit is high because one message may name several parties."""

_UNAVAILABLE = (408, 429, 502, 503, 504)

_OCTETS = {"Content-Type": "application/octet-stream"}

log = logging.getLogger(__name__)


class PeerHttp:
    """HTTP session for the connections to all peers."""

    def __init__(self, tls: ssl.SSLContext | None, *, timeout: float) -> None:
        """Requires a running event loop.

        `tls` presents this node's certificate and trusts the network's CA. `timeout` is the default in seconds.
        """
        self._session = aiohttp.ClientSession(
            # No DNS cache, so that the next connection finds a party whose address has changed. The connection limit is
            # per peer: with a common limit, a few slow peers would block all others.
            connector=aiohttp.TCPConnector(
                ssl=tls if tls is not None else True, use_dns_cache=False, limit=0, limit_per_host=32
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
            timeout=aiohttp.ClientTimeout(total=timeout),
        )

    async def close(self) -> None:
        await self._session.close()

    async def post(
        self,
        peer: Peer,
        path: str,
        body: bytes,
        *,
        limit: int,
        timeout: float,
        headers: Mapping[str, str] = _OCTETS,
    ) -> tuple[int, bytes]:
        """Sends a POST request; returns the status and the body of the response, at most `limit` bytes.

        Raises RefusedError if a retry cannot help, WireError if the response exceeds the limit, and otherwise aiohttp's
        errors, OSError, TimeoutError. An unexpected exception in a library, caused by the peer's response, becomes
        FailedError.
        """
        try:
            return await self._posted(peer, path, body, limit, timeout, headers)
        except (aiohttp.ClientError, OSError, TimeoutError, TmError):
            raise
        except Exception as error:
            log.error("%s: %s", peer.url, kind_and_place(error))
            raise FailedError(f"an answer that cannot be read ({type(error).__name__})") from error

    async def _posted(
        self, peer: Peer, path: str, body: bytes, limit: int, timeout: float, headers: Mapping[str, str]
    ) -> tuple[int, bytes]:
        async with self._session.post(
            peer.url + path,
            data=body,
            headers=headers,
            allow_redirects=False,  # connect only to URLs in the network's list
            timeout=aiohttp.ClientTimeout(total=timeout),
        ) as response:
            answer = bytearray()
            async for chunk in response.content.iter_any():
                answer += chunk
                if len(answer) > limit:
                    raise WireError(f"{peer.url}: an answer of more than {limit} bytes")
            if response.status in (200, 201):
                return response.status, bytes(answer)
            text = bytes(answer[:_REASON]).decode(errors="replace")
            # A link answers with a whole sentence, and with no type of content.
            is_link = response.status == 502 and bool(text) and "Content-Type" not in response.headers
            reason = one_line(text if is_link else f"{response.status} {text}")
            challenge = response.headers.get("WWW-Authenticate", "")
            if response.status == 401 and challenge.startswith(SCHEME):
                raise ChallengedError(reason, challenge)
            if response.status == 404:
                raise NoSuchEndpointError(reason)
            if response.status < 500 and response.status not in (408, 429):
                raise RefusedError(reason)
            raise (UnavailableError if response.status in _UNAVAILABLE else FailedError)(reason)


class NoSuchEndpointError(RefusedError):
    """The peer answers 404, as an earlier release does to a newer request."""


class ChallengedError(RefusedError):
    """The peer demands a proof that this node holds the key, or rejects the proof it got."""

    def __init__(self, message: str, challenge: str) -> None:
        super().__init__(message)
        self.challenge = challenge


class FailedError(aiohttp.ClientError):
    """An error response after which a retry may succeed."""


class UnavailableError(aiohttp.ClientError):
    """The peer or a proxy before it is busy or starting. Unlike FailedError, this is no sign of another program."""


def describe(error: BaseException) -> str:
    """Formats an error as one printable line for a log or a response, as aiohttp's errors quote the peer's data. Leaves
    out the message of an unexpected error, which may quote a payload."""
    if isinstance(error, TmError):
        return one_line(error.message, max_length=_MAX_ERROR_LENGTH)
    if isinstance(error, aiohttp.ClientConnectorError):
        return one_line(f"no connection ({error.os_error.strerror or error.os_error})")
    if isinstance(error, aiohttp.ClientError | OSError):
        return one_line(error) or type(error).__name__
    return type(error).__name__

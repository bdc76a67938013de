"""Asks the transaction manager of a GoQuorum node about its payloads."""

from __future__ import annotations

import base64
import contextlib
import json
import ssl
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from quorumkit.errors import RpcError, UsageError
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.util.addresses import shown_urls
from quorumkit.util.unix_sockets import CALL_TIMEOUT, unix_http_get

RIGHT_PORT = "give the socket or URL at which this GoQuorum reaches its manager: Tessera's Q2T server"


def key_in(text: str) -> str:
    return format_public_key(parse_public_key(text))


def client_tls(authority: Path | None, certificate: Path | None, key: Path | None) -> ssl.SSLContext:
    """Takes the PEM files of GoQuorum's `--ptm.tls.*` flags. Raises UsageError."""
    try:
        context = ssl.create_default_context(cafile=authority)
        if file := certificate or key:
            context.load_cert_chain(file, key, password="")
    except OSError as error:
        hint = "give PEM files, and a key without a password"
        raise UsageError(f"the TLS files for --tm cannot be used ({error.strerror})", hint=hint) from None
    return context


@dataclass(frozen=True)
class OldManager:
    """A transaction manager at a socket or URL. Methods raise RpcError if it does not answer as one."""

    endpoint: str | Path
    tls: ssl.SSLContext | None = None

    def __str__(self) -> str:
        return str(self.endpoint) if isinstance(self.endpoint, Path) else shown_urls([self.endpoint])[self.endpoint]

    async def check(self) -> None:
        status, _ = await self._get("/upcheck")
        if status != 200:
            raise RpcError(f"{self}: no transaction manager answers there (HTTP status {status})", hint=RIGHT_PORT)

    async def participants(self, payload_hash: bytes) -> list[str] | None:
        """Returns the keys of a payload's sender and recipients; empty if another manager sent it, and None if the
        payload is unknown. A manager's other ports know no payload."""
        path = "/transaction/" + quote(base64.b64encode(payload_hash), safe="")
        status, body = await self._get(f"{path}/isSender")
        if status == 404:
            return None
        if (status, body.strip()) == (200, b"false"):
            return []
        if status == 200:
            status, body = await self._get(f"{path}/participants")
        with contextlib.suppress(TmKeyError, UnicodeDecodeError):
            if status == 200:
                return sorted({key_in(key) for key in body.decode().split(",")})
        text = f"{self}: the transaction manager did not name the parties of a payload (HTTP status {status})"
        raise RpcError(text, hint=RIGHT_PORT)

    async def always_sends_to(self) -> list[str] | None:
        """Returns the keys that get every payload; None from Tessera, which does not tell."""
        _, body = await self._get("/parties")
        with contextlib.suppress(ValueError, LookupError, TypeError, TmKeyError):
            return sorted(map(key_in, json.loads(body)["always"]))
        return None

    async def _get(self, path: str) -> tuple[int, bytes]:
        if isinstance(self.endpoint, Path):
            return await unix_http_get(self.endpoint, path)
        import aiohttp
        from yarl import URL

        try:
            url = URL(self.endpoint.rstrip("/") + path, encoded=True)
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=CALL_TIMEOUT)) as session,
                session.get(url, allow_redirects=False, ssl=self.tls or True) as response,
            ):
                return response.status, await response.read()
        except (aiohttp.ClientError, TimeoutError, ValueError) as error:
            hint = "check --tm-tls-ca and --tm-tls-cert" if self.endpoint.lower().startswith("https") else None
            raise RpcError(f"{self}: not reachable ({type(error).__name__})", hint=hint) from None

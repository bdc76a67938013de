"""Recognises errors of TLS, which look like those of the system: OpenSSL's number 1 is also that of EPERM."""

from __future__ import annotations

import ssl


def tls_failure(error: BaseException | None) -> str | None:
    """Returns OpenSSL's reason if TLS has caused an error; None otherwise. aiohttp copies the number of an `SSLError`
    into an error of its own, so this follows the causes."""
    while error is not None:
        if isinstance(error, ssl.SSLError):
            reason = getattr(error, "reason", None)
            return reason.replace("_", " ").lower() if reason else error.strerror or str(error)
        error = getattr(error, "os_error", None) or error.__cause__
    return None

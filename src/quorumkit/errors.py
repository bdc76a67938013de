"""Exceptions with hints for the user, and a filter that hides secrets in URLs.

Every error has a message that names the cause and, if there is a way out, a hint that describes it. The exit code
depends on the type: 2 if the request itself was wrong, 1 if a correct request failed.
"""

from __future__ import annotations

import re
from typing import ClassVar

METHOD_NOT_FOUND = -32601  # JSON-RPC 2.0, section 5.1


class QuorumkitError(Exception):
    """Base class of all errors: a correct request failed. `hint` describes the way out."""

    exit_code: ClassVar[int] = 1
    restarts_at_once: ClassVar[bool] = False
    """Whether the error requests an immediate restart of the node's processes instead of reporting a failure."""

    def __init__(self, message: str, *, hint: str | None = None) -> None:
        # Messages may quote URLs, and appear in terminals, logs, node statuses and other programs.
        self.message = hide_secrets(message)
        self.hint = hide_secrets(hint) if hint else hint
        super().__init__(self.message)

    @property
    def kind(self) -> str:
        """The stable name of the error type in `--json` output."""
        return type(self).__name__


class UsageError(QuorumkitError):
    """The request itself was wrong: an argument, an option or their combination."""

    exit_code = 2


class SpecError(UsageError):
    """The spec (quorumkit.yaml) is invalid; the message starts with the path of the field."""


class NotANetworkError(UsageError):
    """The given directory is not a network directory."""


class NewerFormatError(UsageError):
    """The directory was written by a newer version of Quorumkit."""


class CorruptFileError(QuorumkitError):
    """A file of the network directory is missing or damaged."""


class GenesisMismatchError(QuorumkitError):
    """An existing chain was started from another genesis."""


class PortError(QuorumkitError):
    """A requested port is in use, or no free block of ports was found."""


class EngineError(QuorumkitError):
    """A client binary is not available, or is not the expected one."""


class NodeError(QuorumkitError):
    """A node failed, or is not in the state that the request needs."""


class KeyServiceError(NodeError):
    """The service that seals a node's keys, or signs for it, does not answer, or refuses."""


class RestartNeededError(NodeError):
    """A running node can only continue after all its processes have been restarted."""

    restarts_at_once = True


class NotRunningError(QuorumkitError):
    """The request needs a running network, but the network is stopped."""


class RuntimeUnavailableError(QuorumkitError):
    """The container engine or cluster that runs the nodes is missing or unusable."""


class RpcError(QuorumkitError):
    """A client answered a JSON-RPC request with an error, or did not answer."""

    code: int | None = None
    """The error's code (JSON-RPC 2.0, section 5.1); None if the client did not answer with a JSON-RPC error."""
    data: str | None = None
    """The error's data, if it is text: for a reverted call, the encoded error of the contract (contract ABI
    specification)."""


def is_unknown_method(error: BaseException | None) -> bool:
    """Returns whether a node lacks the method that was called. No other error shows that it runs an earlier release."""
    return isinstance(error, RpcError) and error.code == METHOD_NOT_FOUND


class WaitTimeoutError(QuorumkitError):
    """An expected event did not happen in time."""


# Secrets in URLs: passwords and tokens.


HIDDEN = "***"

_USER = re.compile(
    r"(?P<scheme>\b(?!enode\b)[A-Za-z][A-Za-z0-9+.-]*://)(?!USER@HOST\b)(?P<user>[^\s:/@\"'<>]*)(?P<rest>[^\s\"'<>]*)@"
)
"""Matches everything before the last @ of a URL, as a password may contain characters with a special meaning. Does not
match enode URLs, which have a public key there, nor the placeholders in our own messages."""

_PARAMETER = re.compile(
    r"(?P<name>[?&](?:[a-z_-]*(?:key|token|secret|passw(?:or)?d|auth|signature|sig)[a-z_-]*)=)[^&\s\"'<>#]+",
    re.IGNORECASE,
)
_SEGMENT = re.compile(r"(?<=/)(?=[^/?#]*[0-9])[A-Za-z0-9_-]{20,}(?=[/?#]|$)")
"""A path segment that is probably a token and not a name."""


def hide_secrets(text: str) -> str:
    """Hides secrets in a text's URLs: passwords, user names without a password (which are often tokens), and parameters
    with names like key, token or secret."""
    if "://" not in text:
        return text
    return _PARAMETER.sub(lambda match: match["name"] + HIDDEN, _USER.sub(_shown_user, text))


def _shown_user(match: re.Match[str]) -> str:
    user = f"{match['user']}:{HIDDEN}" if match["rest"].startswith(":") and match["user"] else HIDDEN
    return f"{match['scheme']}{user}@"

"""Quorumkit builds permissioned Ethereum networks of N nodes and keeps them running."""

from importlib import import_module as _import_module
from pathlib import Path as _Path

from quorumkit.util.commit import find_commit as _find_commit

TYPE_CHECKING = False  # type checkers take it for true; importing typing takes time
if TYPE_CHECKING:
    from quorumkit.api import Account, Network, Node, open_network, start_network
    from quorumkit.errors import (
        EngineError,
        NodeError,
        NotANetworkError,
        NotRunningError,
        PortError,
        QuorumkitError,
        SpecError,
        UsageError,
        WaitTimeoutError,
    )

__all__ = [
    "Account",
    "EngineError",
    "Network",
    "Node",
    "NodeError",
    "NotANetworkError",
    "NotRunningError",
    "PortError",
    "QuorumkitError",
    "SpecError",
    "UsageError",
    "WaitTimeoutError",
    "open_network",
    "start_network",
]

__version__ = "0.4.0.dev0"
if "dev" in __version__ and (_commit := _find_commit(_Path(__file__).parent)):
    __version__ += f"+g{_commit}"


def __getattr__(name: str) -> object:
    """Imports a public name when it is first used, so that commands start fast."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module = _import_module("quorumkit.errors" if name.endswith("Error") else "quorumkit.api")
    return globals().setdefault(name, getattr(module, name))


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})

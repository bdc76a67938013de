"""Decodes calls and events: those of the network's own contracts with their meaning, the others by the user's ABIs."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from quorumkit.dashboard.tokens import transfer_in
from quorumkit.dashboard.view import About, View
from quorumkit.engines.base import NetworkContract, RulesKeeper, driver_of
from quorumkit.ethereum.abi import Decoded, Interfaces

MAX_DATA_LENGTH = 8_192
"""Characters of data that a page shows."""


def rules_keeper(about: About) -> RulesKeeper | None:
    """Returns the driver of a network whose rules change by vote; None for other networks."""
    with contextlib.suppress(KeyError):  # no node has named a known engine yet
        driver = driver_of(about.kind, about.consensus)
        if isinstance(driver, RulesKeeper):
            return driver
    return None


@lru_cache(maxsize=1)
def network_contracts(about: About) -> Mapping[str, tuple[NetworkContract, Interfaces]]:
    """Returns the network's own contracts, by address."""
    keeper = rules_keeper(about)
    contracts = keeper.contracts(about.chain_id) if keeper else []
    return {contract.address: (contract, Interfaces([contract.abi])) for contract in contracts}


class Decoder:
    """Decodes calls and events into the page's format."""

    def __init__(self, view: View, interfaces: Interfaces) -> None:
        self._view = view
        self._interfaces = interfaces

    def call(self, to: str | None, data: str) -> dict[str, Any] | None:
        """Decodes a transaction's data; None if it creates a contract, or no ABI has the function."""
        return self._decode(to, lambda interfaces: interfaces.call(data)) if to else None

    def event(self, log: Mapping[str, Any]) -> dict[str, Any] | None:
        """Decodes a log of JSON-RPC; None if no ABI has the event."""
        return self._decode(log["address"], lambda interfaces: interfaces.event(topics_of(log), log["data"]))

    def log(self, log: Mapping[str, Any]) -> dict[str, Any]:
        """Returns a log of JSON-RPC with its decoded event, and the transfer of a token that it reports."""
        shown = {"address": log["address"], "topics": topics_of(log), "data": cut(log["data"])}
        return shown | {"event": self.event(log), "transfer": transfer_in(log)}

    def error(self, to: str | None, data: str) -> Decoded | None:
        """Decodes the revert data of a call; None if no ABI has the error."""
        return self._at(to or "")[1].error(data)

    def most_arguments(self, address: str) -> int:
        """Returns the number of arguments that a decoded event of a contract has at most."""
        return self._at(address)[1].most_event_arguments

    def _at(self, address: str) -> tuple[NetworkContract | None, Interfaces]:
        return network_contracts(self._view.about).get(address.lower(), (None, self._interfaces))

    def _decode(self, address: str, decode: Callable[[Interfaces], Decoded | None]) -> dict[str, Any] | None:
        contract, interfaces = self._at(address)
        decoded = decode(interfaces)
        if decoded is None:
            return None
        return decoded.to_json() | {"meaning": contract.describe(decoded) if contract else None}


def topics_of(log: Mapping[str, Any]) -> list[str]:
    """Returns the topics of a log of JSON-RPC."""
    return [str(topic) for topic in log["topics"][:4]]


def cut(data: str) -> str:
    """Shortens data for a page."""
    return data if len(data) <= MAX_DATA_LENGTH else data[:MAX_DATA_LENGTH] + "…"

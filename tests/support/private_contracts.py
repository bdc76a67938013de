"""Creating and reading private contracts as an application does, and comparing their state digests."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import aiohttp

from quorumkit.ethereum.contracts import storage_contract
from quorumkit.model.node_record import read_record
from quorumkit.util.unix_sockets import short_socket_path
from support.networks import RunningNetwork, eventually


def private_to(network: RunningNetwork, sender: int, party: int) -> tuple[str, str]:
    """Creates a private contract that holds 42, and returns its address and block."""
    account = network.ask(sender, "eth_accounts")[0]
    keys = [read_record(network.node(n)).identity.tm_key for n in (sender, party)]
    transaction = {
        "from": account,
        "gas": hex(300_000),
        "data": storage_contract().deploy_data(42),
        "privateFrom": keys[0],
        "privateFor": [keys[1]],
    }
    sent = network.ask(sender, "eth_sendTransaction", transaction)
    receipt = eventually(lambda: network.ask(sender, "eth_getTransactionReceipt", sent), "the receipt")
    return receipt["contractAddress"], receipt["blockNumber"]


def read(network: RunningNetwork, number: int, contract: str, block: str) -> int | None:
    eventually(lambda: network.height(number) >= int(block, 16), f"the block on node{number}")
    call = {"to": contract, "data": storage_contract().get_data()}
    value = network.ask(number, "eth_call", call, "latest")
    return None if value == "0x" else int(value, 16)


def all_parties_agree(network: RunningNetwork) -> int:
    """Waits until the parties of each private contract have exchanged equal digests at the same block.

    Returns the number of contracts.
    """
    reported: dict[str, list[Any]] = {}

    def agree() -> bool:
        reported.clear()
        try:
            for node in network.path.glob("nodes/node*"):
                for each in ask_manager(node, "/digests?after=0")["digests"]:
                    reported.setdefault(each["contract"], []).append((each["block"], each["digest"]))
        except aiohttp.ClientConnectionError:
            return False  # a transaction manager is still starting
        return all(len(digests) > 1 and len(set(digests)) == 1 for digests in reported.values())

    eventually(agree, "equal digests", pause=1)
    return len(reported)


def ask_manager(node: Path, path: str, document: object = None) -> Any:
    """Calls the private API of a node's transaction manager; with a document, by POST."""

    async def call() -> Any:
        with short_socket_path(node / "tm/tm.ipc") as socket:
            session = aiohttp.ClientSession(connector=aiohttp.UnixConnector(socket))
            async with (
                session,
                session.request("POST" if document else "GET", f"http://tm{path}", json=document) as answer,
            ):
                assert answer.status == 200, await answer.text()
                return await answer.json()

    return asyncio.run(call())


def problem_of(network: RunningNetwork, code: str) -> dict[str, Any]:
    """Waits until `status` shows a problem with that code."""

    def look() -> dict[str, Any] | None:
        problems = (each for node in network.status().values() for each in node["problems"])
        return next((each for each in problems if each["code"] == code), None)

    return eventually(look, f"the problem {code}", pause=1)

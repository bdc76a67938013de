"""Keeps the accounts with which nodes sign the markers of users' private transactions able to send.

To consensus a marker account is like any other. So its node pays it ether, and the admins' nodes give it the role
`send` for as long as the node's account has that role.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.accounts.marker_links import (
    LINKS_METHOD,
    Link,
    may_send,
    parse_links,
    role_change,
    store_links,
    stored_links,
    with_offered,
)
from quorumkit.engines.bft.accounts.own_transactions import account_key, send_as_node
from quorumkit.engines.bft.accounts.signer import marker_key
from quorumkit.engines.bft.bridge.permissions import read_roles
from quorumkit.engines.bft.governance.rules_client import change_rules
from quorumkit.engines.bft.light.light_client import ask_by_http
from quorumkit.engines.bft.peers import light_urls
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.errors import QuorumkitError, RpcError
from quorumkit.ethereum.accounts import FUNDING_GAS
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.problems import Problem
from quorumkit.util.tasks import Backoff

_POLL = 3.0  # seconds
_LAST_PAUSE = 60.0  # seconds between requests for links
_PEERS_ASKED = 3
_TURN = 10.0  # seconds that each admin leaves to those before it
_BATCH_SIZE = 20  # accounts in one transaction
_LOW_GAS, _PAID_GAS = 20_000_000, 1_000_000_000
"""A marker account that cannot pay for the first amount of gas gets ether for the second: some 40,000 markers."""
_MAX_SHARE = 10  # a payment takes at most a tenth of the node's ether


class MarkerAccounts:
    """Looks after one node's marker account, and after those of all members if the node is an admin."""

    def __init__(self, directory: Path, record: Callable[[], NodeRecord], report: ClientEvents) -> None:
        self._directory, self._record, self._report = directory, record, report
        self._own = record().identity.account.lower()
        self._links = parse_links(stored_links(directory))
        self._pauses, self._ask_at = Backoff(1.0, _LAST_PAUSE), 0.0
        self._asked_for: tuple[Collection[str], bool] | None = None
        """The members at the last request for links, and whether roles were enforced."""
        self._due_since: float | None = None
        self._failure = ""

    async def follow(self, geth: Rpc) -> None:
        """Runs until it is cancelled."""
        socket = self._directory / self._record().engine_profile.ipc
        while True:
            with contextlib.suppress(RpcError), expecting("the JSON-RPC server"):  # it may be starting
                async with await IpcRpc.connect(socket, where="the JSON-RPC server") as server:
                    await self._look(geth, server)
            await asyncio.sleep(_POLL)

    async def _look(self, geth: Rpc, server: Rpc) -> None:
        if account := await server.call("quorumkit_markerAccount"):
            self._report.publish("marker_account", account["address"])
            self._report.on_problems("marker account", [_warning(account)] if account["wasMissed"] else [])
        members = {each["account"] for each in await server.call("quorumkit_privateMembers") if each["account"]}
        try:
            if account and all(link.marker != account["address"] for link in self._links):
                key = await account_key(self._directory, self._record())
                self._keep([Link.signed_by(marker_key(key), key), *self._links])
            roles = await self._update_links(geth, members)
            sync = await geth.call("eth_syncing")  # also set while geth only builds its indexes
            if self._record().public or (sync and int(sync["currentBlock"], 16) < int(sync["highestBlock"], 16)):
                return
            await self._change_roles(geth, members, roles)
            if account and not self._record().free_gas and account.get("lacks") != "role":
                await self._pay(geth, account["address"])
        except (QuorumkitError, OSError) as error:
            if str(error) != self._failure:
                self._report.log("INFO", f"cannot look after the marker accounts yet: {error}")
            self._failure = str(error)

    def _keep(self, links: list[Link]) -> None:
        if links != self._links:
            store_links(self._directory, links)
            self._links = links

    async def _roles(self, geth: Rpc, links: Iterable[Link]) -> dict[str, int]:
        """Returns nothing while roles are not enforced."""
        accounts = {self._own, *(account for link in links for account in (link.marker, link.owner))}
        return await read_roles(geth, rules_contract.address(self._record().chain_id), accounts, "latest") or {}

    async def _update_links(self, geth: Rpc, members: Collection[str]) -> dict[str, int]:
        """Asks some peers for their links, ever more rarely. Returns the roles of all linked accounts."""
        links, roles = self._links, await self._roles(geth, self._links)
        if self._asked_for != (members, bool(roles)):
            self._asked_for, self._ask_at = (members, bool(roles)), 0.0
            self._pauses.start_over()
        if time.monotonic() >= self._ask_at:
            self._ask_at, urls = time.monotonic() + self._pauses.next(), light_urls(self._record())
            requests = (ask_by_http(url, LINKS_METHOD, {}) for url in random.sample(urls, min(len(urls), _PEERS_ASKED)))
            answers = await asyncio.gather(*requests, return_exceptions=True)  # away, or of an earlier release
            offered = [link for answer in answers for link in parse_links(answer)]
            roles = await self._roles(geth, [*links, *offered])
            links = with_offered(links, offered, members, roles)
        self._keep([replace(link, follows=link.follows or may_send(link.owner, roles)) for link in links])
        return roles

    async def _change_roles(self, geth: Rpc, members: Collection[str], roles: Mapping[str, int]) -> None:
        admins = sorted(account for account in {*members, self._own} if roles.get(account, 0) & rules_contract.ADMIN)
        change = role_change(self._links, members, roles) if self._own in admins else None
        if change is None:
            self._due_since = None
            return
        self._due_since = self._due_since or time.monotonic()
        has_turn = time.monotonic() >= self._due_since + _TURN * admins.index(self._own)
        if has_turn and not await self._is_sending_to(geth, rules_contract.address(self._record().chain_id)):
            action, accounts = change
            await change_rules(geth, self._directory, self._record(), action, [accounts[:_BATCH_SIZE], ["send"]])

    async def _pay(self, geth: Rpc, marker: str) -> None:
        async def balance(account: str) -> int:
            return int(await geth.call("eth_getBalance", account, "latest"), 16)

        price = int(await geth.call("eth_gasPrice"), 16)
        low, amount = price * _LOW_GAS, min(price * _PAID_GAS, await balance(self._own) // _MAX_SHARE)
        if amount < low or await balance(marker) >= low or await self._is_sending_to(geth, marker):
            return
        if await balance(marker) < low:  # the last payment may have left the pool just now
            payment = {"from": self._own, "to": marker, "value": hex(amount), "gas": hex(FUNDING_GAS), "data": "0x"}
            await send_as_node(geth, self._directory, self._record(), payment)

    async def _is_sending_to(self, geth: Rpc, to: str) -> bool:
        """Returns whether the node's account has a pending transaction to an address, as on a chain without blocks."""
        pending = (await geth.call("txpool_contentFrom", self._own))["pending"]
        return any(each["to"] == to.lower() for each in pending.values())


def _warning(account: Mapping[str, Any]) -> Problem:
    address = account["address"]
    cause, command = {
        "role": ("has no role", f"quorumkit permissions grant {address} --role send"),
        "ether": ("has too little ether", f"quorumkit faucet {address} 1 ether"),
    }[account["lacks"]]
    text = f"its marker account {cause}, so users' private transactions take nonces of the node's account"
    return Problem("marker_account", text, f"run `{command}`")

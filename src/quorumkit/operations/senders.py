"""Chooses the accounts that send and pay for Quorumkit's own transactions."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Protocol

from quorumkit.errors import RpcError, is_unknown_method
from quorumkit.ethereum.accounts import FUNDING_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.client_errors import NO_FUNDS, NONCE_TAKEN, NOT_READY, is_one_of
from quorumkit.ethereum.rpc import Rpc, expecting, found_at_head, quantity
from quorumkit.util.tasks import retry

_SHORT_DELAY = 0.02  # seconds
_RECENT = 3
"""Number of recent blocks in which an idle account has sent nothing."""
DEPLOY_GAS = 1_000_000
"""Gas for deploying `storage`, which uses about 650,000 from the Amsterdam fork on."""
PRICE_MARGIN = 2
"""Factor on the gas price, as the base fee may rise. Clients use the same factor for default prices."""


class Sender(Protocol):
    """Account that sends a transaction through one client."""

    address: str

    async def send(self, *, to: str | None, data: str, gas: int) -> str:
        """Sends a transaction, and returns its hash.

        Raises:
            RpcError: the client refuses the transaction.
        """
        ...

    async def send_again(self) -> None:
        """Sends the transaction again, as the client may have dropped it."""
        ...


class AccountSender:
    """Sends from the client's own account. The client chooses nonces, so others can use the account too."""

    def __init__(self, rpc: Rpc, address: str, *, node: str) -> None:
        """`node` is the name of the node that owns the account."""
        self.address = address
        self.node = node
        self._rpc = rpc

    async def send(self, *, to: str | None, data: str, gas: int, value: int = 0) -> str:
        """See `Sender.send`. `value` is in wei."""
        transaction = {"from": self.address, "gas": hex(gas), "data": data, "value": hex(value)}
        if to:
            transaction["to"] = to
        send = partial(self._rpc.call, "eth_sendTransaction", transaction)
        return str(await retry(send, every=_SHORT_DELAY, when=lambda error: is_one_of(error, NOT_READY + NONCE_TAKEN)))

    async def send_again(self) -> None:
        pass


class KeySender:
    """Sends one transaction from a new key that no client knows. geth would refuse a second one until the first is in a
    block (see `ONE_AT_A_TIME`)."""

    def __init__(self, rpc: Rpc, key: AccountKey, *, chain_id: int, gas_price: int) -> None:
        self.address = key.account
        self._rpc = rpc
        self._key = key
        self._chain_id = chain_id
        self._gas_price = gas_price
        self._raw = ""

    async def send(self, *, to: str | None, data: str, gas: int) -> str:
        called, input_ = (bytes.fromhex((text or "").removeprefix("0x")) for text in (to, data))
        one = Transaction(self._chain_id, 0, gas, called, 0, input_, gas_price=self._gas_price)
        self._raw = sign(one, self._key).raw
        # The pool reads new balances a moment after a block is announced, so try again.
        send = partial(self._rpc.call, "eth_sendRawTransaction", self._raw)
        passing = NO_FUNDS if self._gas_price else ()
        return str(await retry(send, every=_SHORT_DELAY, when=lambda error: is_one_of(error, passing)))

    async def send_again(self) -> None:
        with contextlib.suppress(RpcError):  # already known, or in a block
            await self._rpc.call("eth_sendRawTransaction", self._raw)


async def choose_sender(connections: Mapping[str, Rpc], first: str) -> Sender:
    """Chooses the account that sends transactions through the node `first`. May wait for a block, so the caller must
    set a time limit.

    Raises:
        RpcError: a client does not answer, or no account can pay for gas.
    """
    rpc = connections[first]
    price = int(await rpc.call("eth_gasPrice"), 16)
    chain_id = int(await rpc.call("eth_chainId"), 16)
    if await _enforces_roles(rpc):  # a new account could not send
        return AccountSender(rpc, await own_account(rpc), node=first)
    if price == 0:
        return KeySender(rpc, AccountKey.fresh(), chain_id=chain_id, gas_price=0)
    price *= PRICE_MARGIN
    needed = price * DEPLOY_GAS
    if sender := await find_payer({first: rpc}, needed, idle=True):
        return sender
    if funder := await find_payer(connections, needed, idle=True):
        key = AccountKey.fresh()
        await funder.send(to=key.account, data="0x", gas=FUNDING_GAS, value=needed)
        await wait_for_balance(rpc, key.account, needed)
        return KeySender(rpc, key, chain_id=chain_id, gas_price=price)
    if sender := await find_payer({first: rpc}, needed):  # the only funded account, even if others use it now
        return sender
    await own_account(rpc)
    raise RpcError(
        f"{first}: no node's account has enough ether to pay for gas",
        hint="send ether to a node's account, or create networks with genesis.free_gas",
    )


async def _enforces_roles(rpc: Rpc) -> bool:
    try:
        return await rpc.call("quorumkit_accountRoles", "0x" + "00" * 20) is not None
    except RpcError as error:
        if not is_unknown_method(error):
            raise
        return False  # another client, or an earlier release


async def find_payer(connections: Mapping[str, Rpc], wei: int, *, idle: bool = False) -> AccountSender | None:
    """Finds the first node whose account holds at least `wei`; with `idle`, only accounts that nobody uses now."""
    for name, rpc in connections.items():
        with contextlib.suppress(RpcError), expecting(name):  # try the next node
            account = await own_account(rpc)
            if await balance_of(rpc, account) >= wei and (not idle or await is_idle(rpc, account)):
                return AccountSender(rpc, account, node=name)
    return None


async def wait_for_balance(rpc: Rpc, account: str, wei: int) -> None:
    """Waits until the account holds at least `wei` in a block."""

    async def has_it(_: int) -> bool:
        return await balance_of(rpc, account) >= wei

    await found_at_head(rpc, has_it)


async def balance_of(rpc: Rpc, account: str) -> int:
    """Returns an account's balance in the newest block, in wei."""
    return quantity(await rpc.call("eth_getBalance", account, "latest"), "eth_getBalance", "the node")


async def first_free(connections: Mapping[str, Rpc]) -> str:
    """Returns the first node whose account has no pending transactions; the first node if all accounts have some."""
    for name, rpc in connections.items():
        with contextlib.suppress(RpcError), expecting(name):
            if not await _has_waiting(rpc, await own_account(rpc)):
                return name
    return next(iter(connections))


async def is_idle(rpc: Rpc, account: str) -> bool:
    """Whether the account has no pending transactions, and sent nothing in the newest blocks.

    Raises:
        RpcError: the client does not answer.
    """
    if await _has_waiting(rpc, account):
        return False
    height = int(await rpc.call("eth_blockNumber"), 16)
    sent = await rpc.call("eth_getTransactionCount", account, hex(height))
    try:
        before = await rpc.call("eth_getTransactionCount", account, hex(max(0, height - _RECENT)))
    except RpcError:  # the client no longer has that state
        return True
    return bool(sent == before)


async def _has_waiting(rpc: Rpc, account: str) -> bool:
    try:
        content = await rpc.call("txpool_contentFrom", account)
        return any(content.get(part) for part in ("pending", "queued"))
    except RpcError:
        pass
    try:  # an older client
        content = await rpc.call("txpool_inspect")
        return any(
            address.lower() == account.lower() for part in ("pending", "queued") for address in content.get(part, {})
        )
    except RpcError:  # the client does not serve the txpool API
        latest = await rpc.call("eth_getTransactionCount", account, "latest")
        return bool(latest != await rpc.call("eth_getTransactionCount", account, "pending"))


async def own_account(rpc: Rpc) -> str:
    """Returns the node's own account: the one that the client can sign with, as other keystores may be in the same
    folder.

    Raises:
        RpcError: the client has no account, or does not answer.
    """
    accounts = await rpc.call("eth_accounts")
    if not isinstance(accounts, list) or not accounts:
        raise RpcError("the sending node has no account", hint="verify through another node")
    for account in accounts[1:] and accounts:
        try:
            await rpc.call("eth_sign", account, "0x00")
        except RpcError:
            continue
        return str(account)
    return str(accounts[0])

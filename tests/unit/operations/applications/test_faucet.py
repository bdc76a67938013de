"""The faucet: the choice of the paying account, and the output."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from eth_account import Account

from quorumkit.cli.main import run
from quorumkit.errors import NodeError, NotRunningError, RpcError, WaitTimeoutError
from quorumkit.ethereum.mnemonics import WELL_KNOWN
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.applications.developer_accounts import (
    AccountOptions,
    add_developer_accounts,
    balances_now,
    developer_accounts,
)
from quorumkit.operations.applications.faucet import FaucetPayment, send_ether
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.fake_storage_node import Chain, FakeNode
from support.samples import fixed_addresses, spec_of

pytestmark = pytest.mark.virtual_time

SOMEBODY = "0x52908400098527886E0F7030069857D2E4169EE7"
ETHER = 10**18


class Bank(FakeNode):
    """A client with given balances."""

    def __init__(self, balances: dict[str, int], *, own: str, **fields: Any) -> None:
        super().__init__(Chain(), accounts=(own,), **fields)
        self.balances = balances
        self.waits = False
        self.raw: list[str] = []

    def eth_getBalance(self, account: str, block: str) -> str:
        return hex(self.balances.get(account.lower(), 0))

    def txpool_contentFrom(self, account: str) -> dict[str, Any]:
        return {"pending": {"1": {}} if self.waits else {}, "queued": {}}

    def eth_estimateGas(self, transfer: dict[str, str]) -> str:
        return hex(21_000)

    def eth_sendRawTransaction(self, raw: str) -> str:
        self.raw.append(raw)
        return "0x" + "aa" * 32


@pytest.fixture
def bank(tmp_path: Path) -> tuple[NetworkDirectory, FakePlatform, dict[str, Bank]]:
    """Three running nodes. The first two hold 5 and 50 ether, the developer accounts 100."""
    directory = NetworkDirectory(tmp_path / "bank")
    spec = add_developer_accounts(directory, spec_of(), AccountOptions(count=2, mnemonic=WELL_KNOWN))
    generate(directory, spec, fixed_addresses, silent)
    platform = FakePlatform(directory.load(), running=True)
    platform.directory = directory
    balances = {
        node.identity.account.lower(): wei
        for node, wei in zip(platform.plan.nodes, [5 * ETHER, 50 * ETHER, 0], strict=True)
    }
    balances |= {account.address.lower(): 100 * ETHER for account in developer_accounts(directory)}
    balances[SOMEBODY.lower()] = 7 * ETHER
    clients = {node.name: Bank(balances, own=node.identity.account) for node in platform.plan.nodes}
    platform.clients = {name: partial(clients.__getitem__, name) for name in clients}
    return directory, platform, clients


async def pay(bank: tuple[NetworkDirectory, FakePlatform, Any], wei: int, **options: Any) -> FaucetPayment:
    _, platform, _ = bank
    return await send_ether(platform.open(), SOMEBODY, wei, **options)


async def test_first_node_with_enough_ether_pays(bank: Any) -> None:
    gift = await pay(bank, 10 * ETHER)
    (sent,) = bank[2]["node2"].chain.sent
    assert (sent["to"], int(sent["value"], 16)) == (SOMEBODY, 10 * ETHER)
    assert (gift.whose, gift.sender, gift.block, gift.balance) == ("node2's account", sent["from"], 5, 7 * ETHER)
    assert all(client.closed for client in bank[2].values())


async def test_developer_account_pays_if_no_node_can(bank: Any) -> None:
    directory, _, clients = bank
    gift = await pay(bank, 60 * ETHER)
    last = developer_accounts(directory)[-1].address
    assert (gift.whose, gift.sender) == ("a developer account", last)
    (raw,) = clients["node1"].raw
    assert Account.recover_transaction(raw) == last


async def test_busy_node_account_is_used_last(bank: Any) -> None:
    directory, _, clients = bank
    clients["node2"].waits = True
    assert (await pay(bank, 10 * ETHER)).whose == "a developer account"
    for developer in developer_accounts(directory):
        clients["node1"].balances[developer.address.lower()] = 0
    assert (await pay(bank, 10 * ETHER)).whose == "node2's account"


async def test_amount_above_every_balance_is_refused(bank: Any) -> None:
    with pytest.raises(NodeError, match="no account of bank has 100 ether"):
        await pay(bank, 100 * ETHER)


async def test_receiver_that_rejects_ether_is_reported(bank: Any) -> None:
    bank[2]["node1"].status = "0x0"
    with pytest.raises(RpcError, match="the receiver does not accept ether"):
        await pay(bank, ETHER)


async def test_missing_blocks_are_reported(bank: Any) -> None:
    bank[2]["node1"].heights = (3,)
    with pytest.raises(WaitTimeoutError, match=r"was sent, but is not in a block after 0\.1 s") as late:
        await pay(bank, ETHER, timeout=0.1)
    assert "Do not send it again" in str(late.value.hint)


async def test_wait_for_an_unready_client_times_out(bank: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(transaction: dict[str, Any]) -> None:
        raise RpcError("node1: eth_sendTransaction: nonce too low: next nonce 2")

    monkeypatch.setattr(bank[2]["node1"], "eth_sendTransaction", refuse)
    with pytest.raises(WaitTimeoutError, match=r"no client has taken the transaction within 0\.1 s"):
        await pay(bank, ETHER, timeout=0.1)


async def test_stopped_or_silent_network_is_reported(bank: Any) -> None:
    _, platform, clients = bank
    for client in clients.values():
        client.broken = "eth_blockNumber"
    with pytest.raises(RpcError, match="no node's client can be reached"):
        await pay(bank, ETHER)
    platform.put(dict.fromkeys(platform.states, "stopped"))
    with pytest.raises(NotRunningError):
        await pay(bank, ETHER)


async def test_balances_are_read_from_any_node(bank: Any) -> None:
    _, platform, clients = bank
    clients["node1"].broken = "eth_blockNumber"
    found = await balances_now(platform.open(), [SOMEBODY])
    assert found == {SOMEBODY: 7 * ETHER}


def test_command_prints_the_payment(
    bank: Any, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, platform, _ = bank
    platform.replace_all(monkeypatch)
    monkeypatch.chdir(directory.path)
    assert run(["faucet", SOMEBODY, "0.5", "ether"]) == 0
    expected = f"0.5 ether from node1's account to {SOMEBODY}, which now has 7 ether (block 5)\n"
    assert capsys.readouterr().out == expected
    assert run(["faucet", SOMEBODY, "1 gwei", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert (answer["wei"], answer["balance"]) == (str(10**9), str(7 * ETHER))


def test_command_refuses_invalid_amounts_and_addresses(
    bank: Any, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, platform, _ = bank
    platform.replace_all(monkeypatch)
    monkeypatch.chdir(directory.path)
    for words, problem in {
        (SOMEBODY, "10"): "'10' is not an amount of ether",
        (SOMEBODY, "0", "ether"): "is not an amount of ether",
        (SOMEBODY.replace("E", "e", 1), "1", "ether"): "mistyped",
    }.items():
        assert run(["faucet", *words]) == 2
        assert problem in capsys.readouterr().err

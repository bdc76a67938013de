"""Reads the seats, votes and rules of a chain, all at the same block."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from quorumkit.engines.bft.bridge.engine_api import SLOT
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import ROLES, call, decode_name, read_rows
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.ethereum.rpc import Client, Rpc, expecting
from quorumkit.model.rules import AMSTERDAM, OSAKA, RulesState, RuleVote

_PAGE_SIZE = 1000  # accounts in one call


@dataclass(frozen=True)
class Reading:
    """The validator contract and the rules contract at one block. Accounts are in lower case."""

    block_hash: str
    seats: dict[str, str]
    """The validators' keys in hex, by account."""
    seat_votes: list[validator_contract.Vote]
    rules: RulesState
    """Has no roles, as there may be thousands; see `with_roles`."""


class GovernanceReader:
    """Gives all parts of a node the same reading of a block, and reads the contracts only if they may have changed."""

    def __init__(self, rpc: Rpc, chain_id: int) -> None:
        self.rpc = rpc
        self._address = rules_contract.address(chain_id)
        self._blooms = [validator_contract.bloom_bits(each) for each in (self._address, validator_contract.ADDRESS)]
        self._last: Reading | None = None
        self._lock = asyncio.Lock()

    async def latest(self) -> Reading:
        """Returns the reading of geth's latest block.

        Raises:
            RpcError: geth is busy, or still fetches the state.
        """
        async with self._lock:
            header, last = await self.rpc.call("eth_getHeaderByNumber", "latest"), self._last
            with expecting("the validators and rules"):
                if last is not None and self._holds_at(last, header):
                    self._last = replace(
                        last, block_hash=header["hash"], rules=replace(last.rules, **_fields_of(header))
                    )
                else:
                    self._last = await _read(self.rpc, self._address, header)
            return self._last

    def _holds_at(self, last: Reading, header: Mapping[str, Any]) -> bool:
        """Both contracts log every change, except that votes expire. The deployment of the rules logs nothing."""
        if header["hash"] == last.block_hash:
            return True
        bloom = int(header["logsBloom"], 16)
        return (
            header["parentHash"] == last.block_hash
            and not (last.seat_votes or last.rules.votes)
            and (last.rules.deployed or not int(header["gasUsed"], 16))
            and not any(bloom & bits == bits for bits in self._blooms)
        )


async def chain_rules(rpc: Client, chain_id: int) -> RulesState:
    """See `RulesKeeper.chain_rules`."""
    with expecting("the rules contract"):
        header = await rpc.call("eth_getHeaderByNumber", await rpc.call("eth_blockNumber"))
        seats = await seats_at(rpc, int(header["number"], 16))
        return await with_roles(rpc, await _read_rules(rpc, rules_contract.address(chain_id), header, seats))


async def with_roles(rpc: Client, rules: RulesState) -> RulesState:
    """Returns the rules with the roles of all accounts at their block."""
    roles: dict[str, list[str]] = {}
    with expecting("the rules contract"):
        while page := read_rows(
            await call_at(rpc, rules.block, rules.address, call("roleHolders", len(roles), _PAGE_SIZE)), 1
        ):
            roles |= {f"0x{word[11:31].hex()}": [name for name in ROLES if word[31] & ROLES[name]] for (word,) in page}
    return replace(rules, roles=roles)


async def seats_at(rpc: Client, block: int | None = None) -> dict[str, str]:
    """Returns `Reading.seats` of a block, by default the latest."""
    answer = await call_at(rpc, block, validator_contract.ADDRESS, validator_contract.validators_call())
    with expecting("the contract of validators"):
        return {seat.account.lower(): seat.key.hex() for seat in validator_contract.read_validators(answer)}


async def call_at(rpc: Client, block: int | None, to: str, data: str) -> str:
    """Returns the result of a contract's function at a block; None is the latest."""
    return str(await rpc.call("eth_call", {"to": to, "data": data}, "latest" if block is None else hex(block)))


async def _read(rpc: Client, address: str, header: Mapping[str, Any]) -> Reading:
    block = int(header["number"], 16)
    seats = await seats_at(rpc, block)
    answer = await call_at(rpc, block, validator_contract.ADDRESS, validator_contract.votes_call())
    votes = [
        replace(vote, voter=vote.voter.lower(), account=vote.account.lower())
        for vote in validator_contract.read_votes(answer)
    ]
    return Reading(header["hash"], seats, votes, await _read_rules(rpc, address, header, seats))


async def _read_rules(rpc: Client, address: str, header: Mapping[str, Any], seats: Mapping[str, str]) -> RulesState:
    block = int(header["number"], 16)
    parameters = await call_at(rpc, block, address, call("parameters"))
    is_deployed = parameters != "0x"
    votes = read_rows(await call_at(rpc, block, address, call("votes")), 4) if is_deployed else []
    return RulesState(
        address=address,
        deployed=is_deployed,
        account="",
        features=[],
        validators=[*seats],
        parameters={decode_name(name): int.from_bytes(value) for name, value in read_rows(parameters, 2)},
        roles={},
        votes=[
            RuleVote(f"0x{voter[12:].hex()}", decode_name(name), int.from_bytes(value))
            for voter, name, value, _ in votes
        ],
        **_fields_of(header),
    )


def _fields_of(header: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields of `RulesState` that a block's header has."""
    return {
        "block": int(header["number"], 16),
        "time": int(header["timestamp"], 16),
        "gas_limit": int(header["gasLimit"], 16),
        "fork": AMSTERDAM if SLOT in header else OSAKA,
    }

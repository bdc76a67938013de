"""Agrees with the other members on the imports of one member's contracts.

The member that knows the parties of a contract proposes its import. The other parties learn them from the proposal, and
their nodes approve it only if they have the same state. A party declines a proposal of several contracts if it cannot
approve them all, and the proposer then splits it. A proposal of one contract stays open until that party has decided.
All of this follows from the proposals in the chain, so a killed run can be repeated.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Collection, Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from quorumkit.errors import NodeError
from quorumkit.migration.contracts import Contract
from quorumkit.migration.importer import MAX_CONTRACTS, Import, Importer, batches
from quorumkit.migration.report import ContractResult
from quorumkit.model.node_status import NodeStatus
from quorumkit.util.reporting import Progress

MAX_PAUSE = 3.0
"""Seconds after which a waiting member looks again without a new block, as a party may have become reachable."""
_OTHER_STATE = "this node has staged"  # rpc/internal/private/changes/import.go


class Agreement:
    """One run of a member's import."""

    def __init__(
        self,
        node: Importer,
        wanted: Mapping[str, Contract],
        leave: Collection[str],
        undecided: Collection[str],
        progress: Progress,
    ) -> None:
        """`wanted` has the member's contracts without those in `leave`. The `undecided` ones cannot move yet."""
        self._node = node
        self._wanted = wanted
        self._leave = leave
        self._undecided = undecided
        self._progress = progress
        self._refusals: dict[str, str] = {}
        """Reasons why this member did not approve a contract, by address."""
        self._obstacles: dict[str, str] = {}
        """Reasons why the node did not send a proposal or vote in the last step, by address."""
        self._answered: set[str] = set()
        """Open imports that this run has dealt with."""
        self._earlier: set[str] = set()
        """Imports that ended before this run, or that it withdrew. Their parties may have changed their minds."""
        self._seen: list[tuple[int | None, int | None]] = []
        """The node's block and number of peers before the last step."""

    async def run(self, timeout: float) -> None:
        """Does this member's part until no contract waits for another member, or `timeout` seconds are over."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout
        self._earlier = {change.address for change in await self._node.imports() if change.state != "open"}
        while True:
            if await self._step():
                continue
            waiting = Counter(each.detail for each in await self.results() if each.status == "waiting")
            if not waiting or (left := deadline - clock()) <= 0:
                break
            self._progress("; ".join(f"{count} contract(s) wait {what}" for what, count in waiting.most_common(2)))
            await self._node.clients.nodes.until(self._has_news, timeout=min(left, MAX_PAUSE))
        if self._wanted.keys() <= (await self._node.present()).keys():
            await self._node.discard()

    def _has_news(self, statuses: Sequence[NodeStatus]) -> bool:
        """Whether another member may have acted. A refused step waits longer, as it stages its contracts again."""
        seen, self._seen = self._seen, [(status.block, status.peers) for status in statuses]
        return seen != self._seen and not self._obstacles

    async def _step(self) -> bool:
        """Answers the open imports, and proposes what is left. Returns whether it did anything."""
        self._obstacles.clear()
        acted, present = False, await self._node.present()
        for change in await self._node.imports():
            if change.state == "approved":
                await self._node.approve(change.address, change.parties)
                acted = True
            elif change.state == "open" and present.keys() & change.contracts:  # another import has replaced it
                acted |= await self._try(change.contracts, self._withdraw(change))
            elif change.state == "open" and change.address not in self._answered:
                answer = self._review if change.proposer == self._node.key else self._answer
                if await self._try(change.contracts, answer(change)):
                    self._answered.add(change.address)
                    acted = True
        return acted or await self._propose()

    async def _try(self, contracts: Sequence[str], step: Awaitable[None]) -> bool:
        """Returns False if the node refuses to send a transaction now, as it does while a party cannot be reached."""
        try:
            await step
        except NodeError as error:
            self._obstacles |= dict.fromkeys(contracts, error.message)
            return False
        return True

    async def _withdraw(self, change: Import) -> None:
        self._earlier.add(change.address)
        await self._node.decline(change)

    async def _review(self, change: Import) -> None:
        """Withdraws an import of an earlier run if the member has chosen otherwise since."""
        if not await self._objections(change):
            contracts = self._as_proposed(change)
            await self._node.stage(contracts)
            if (address := await self._node.propose(contracts)) == change.address:  # the node finds an equal one
                return
            self._answered.add(address)
        await self._withdraw(change)

    async def _answer(self, change: Import) -> None:
        """Approves another member's import if this member has the same contracts."""
        objections = await self._objections(change)
        if not objections:
            self._progress("approving private contracts")
            await self._node.stage(self._as_proposed(change))
            try:
                await self._node.approve(change.address, change.parties)
            except NodeError as error:
                if _OTHER_STATE not in error.message:
                    raise
                reason = error.message[error.message.index(_OTHER_STATE) :]
                named = [address for address in change.contracts if address in reason.lower()]
                objections = dict.fromkeys(named or change.contracts, reason)
        if len(change.contracts) == 1:
            self._refusals.pop(change.contracts[0], None)
            self._refusals |= objections
        if objections and (len(change.contracts) > 1 or change.contracts[0] in self._leave):
            await self._node.decline(change)

    async def _objections(self, change: Import) -> dict[str, str]:
        """Returns the reasons against an import that need no comparison of states, by address."""
        reasons, names = {}, await self._node.members()
        for address in change.contracts:
            if address in self._leave or address in self._undecided:
                reasons[address] = "this member has not chosen to move it"
            elif address not in self._wanted:
                reasons[address] = "another party has it, and your export does not"
            elif self._wanted[address].parties not in ((), change.parties):
                reasons[address] = "it was proposed for other parties than yours: agree on its --parties"
            elif needed := {*self._wanted[address].mandatory} & names.keys() - {*change.parties}:
                reasons[address] = f"the proposal leaves out {names[min(needed)]}, a mandatory recipient"
            elif left_out := {*self._wanted[address].extended_to} - {*change.parties}:
                reasons[address] = (
                    f"you extended it to {names.get(min(left_out), min(left_out))}, and the proposal leaves that party "
                    f"out: {names.get(change.proposer, change.proposer)} must name all parties with --parties"
                )
        return reasons

    def _as_proposed(self, change: Import) -> list[Contract]:
        return [replace(self._wanted[address], parties=change.parties) for address in change.contracts]

    async def _propose(self) -> bool:
        """Proposes the contracts whose parties are known and are members. Returns whether it proposed any."""
        changes, members = await self._node.imports(), await self._node.members()
        taken = {*self._undecided, *await self._node.present()}
        taken.update(address for each in changes if each.state in ("open", "approved") for address in each.contracts)
        sizes = self._sizes(changes)
        ready = [
            contract
            for address, contract in self._wanted.items()
            if address not in taken
            and sizes.get(address) != 0
            and contract.parties
            and members.keys() >= {*contract.parties}
        ]

        def size(contract: Contract) -> int:
            return sizes.get(contract.address, MAX_CONTRACTS)

        async def propose(batch: Sequence[Contract]) -> None:
            self._progress("proposing private contracts")
            await self._node.stage(batch)
            self._answered.add(await self._node.propose(batch))

        acted = False
        for most, contracts in groupby(sorted(ready, key=size), size):
            for batch in batches(contracts, most):
                acted |= await self._try([contract.address for contract in batch], propose(batch))
        return acted

    def _sizes(self, changes: Sequence[Import]) -> dict[str, int]:
        """Returns how many contracts the next import of each declined contract may have: half as many as the last."""
        sizes: dict[str, int] = {}
        for change in changes:
            if change.state == "declined" and (len(change.contracts) > 1 or change.address not in self._earlier):
                for address in change.contracts:
                    sizes[address] = min(sizes.get(address, MAX_CONTRACTS), len(change.contracts) // 2)
        return sizes

    async def results(self, *, dry_run: bool = False) -> list[ContractResult]:
        """Returns the state of the member's contracts, and of those that it lacks and others have proposed."""
        changes, names = await self._node.imports(), await self._node.members()
        present, sizes = await self._node.present(), self._sizes(changes)
        under_way = [change for change in changes if change.state in ("open", "approved")]
        under_way.sort(
            key=lambda change: self._node.key not in change.missing
        )  # an approved one replaces a refused one
        change_of = {address: change for change in under_way for address in change.contracts}
        results = []
        for address in {*self._wanted, *(self._refusals.keys() & change_of.keys())} - {*self._leave}:
            contract, change = self._wanted.get(address), change_of.get(address)
            parties = present.get(address) or (change.parties if change else contract.parties if contract else ())
            result = ContractResult(address, "waiting", parties, contract.storage_root if contract else None)
            if address in present:
                result = replace(result, status="moved")
            elif address in self._undecided:
                result = replace(result, status="undecided")
            elif address in self._obstacles:
                result = replace(result, detail=f"for this to end: {self._obstacles[address]}")
            elif not parties:
                result = replace(result, detail="for the member that created them, or for --parties")
            elif change and self._node.key not in change.missing:
                missing = ", ".join(names.get(key, key) for key in change.missing)
                result = replace(result, detail=f"for the approval of {missing}" if missing else "for their state")
            elif absent := [key for key in parties if key not in names]:
                result = replace(result, detail=f"until the party {absent[0]} has joined, or for other --parties")
            elif dry_run:
                result = replace(result, status="ready")
            elif change and address in self._refusals:
                result = replace(result, status="differs", detail=self._refusals[address])
            elif sizes.get(address) == 0:
                result = replace(result, status="differs", detail="another party leaves it behind")
            else:
                result = replace(result, detail="for the next proposal")
            results.append(result)
        return results

"""Driver of the fake engine."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from quorumkit.engines.base import (
    ClientEvents,
    ClientMonitor,
    ConsensusStatus,
    Driver,
    StatePart,
    StateReader,
    StateStart,
    Validator,
    ValidatorSet,
)
from quorumkit.ethereum.rpc import IpcRpc, Rpc
from quorumkit.model.node_record import NodeRecord

ASK_EVERY = 0.02  # seconds


class FakeMonitor:
    def __init__(self, record: NodeRecord, report: ClientEvents) -> None:
        self._report = report
        self._peers = list(record.peers)

    def update_record(self, record: NodeRecord) -> None:
        self._peers = list(record.peers)

    async def run(self, rpc: Rpc) -> None:
        self._report.on_first_head((await rpc.call("fake_status"))["block"], "0x0")
        self._report.on_account_unlocked()
        self._report.on_consensus_status(ConsensusStatus(validates=True, validators=1))
        while True:
            block = (await rpc.call("fake_status"))["block"]
            self._report.on_peers(len(self._peers))
            self._report.on_head(block, hex(block))
            await asyncio.sleep(ASK_EVERY)


class FakeMembers:
    def needs_admission(self, record: NodeRecord) -> bool:
        return record.role == "observer"

    async def admit(self, rpc: Rpc, enode: str, replaced: Collection[str] | None = None) -> str:
        return str(await rpc.call("fake_admit"))

    def client_arguments(self, admission: str) -> tuple[str, ...]:
        return (f"--join={admission}",)

    def forget(self, directory: Path) -> None:
        pass


class FakeDriver:
    async def connect(self, directory: Path, record: NodeRecord) -> Rpc:
        return await IpcRpc.connect(directory / "client.ipc", where=record.name)

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        return FakeMonitor(record, report)

    def member_list(self, record: NodeRecord) -> FakeMembers:
        return FakeMembers()

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        """Returns the client's own validator set, which one vote changes."""
        addresses = await rpc.call("fake_validators")
        return ValidatorSet(block=1, validators=tuple(map(Validator, addresses)), votes=(), needed=1)

    async def propose(
        self,
        rpc: Rpc,
        directory: Path,
        record: NodeRecord,
        candidate: str,
        keys: Mapping[str, str],
        *,
        admits: bool | None,
    ) -> None:
        if admits is not None:  # votes are never pending, so there is nothing to withdraw
            await rpc.call("fake_vote", candidate, admits)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return FakeState()


class FakeState:
    """It has no blocks."""

    async def begin(self, number: int | None, accounts: Sequence[str] = ()) -> StateStart | None:
        return None

    async def read(self, position: str) -> StatePart:
        raise NotImplementedError


DRIVER: Driver = FakeDriver()

"""The driver of geth with CometBFT: passes each request of the node program to the module that does the work."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import (
    ClientEvents,
    ClientMonitor,
    Driver,
    NetworkContract,
    ValidatorSet,
)
from quorumkit.engines.bft.governance.network_contracts import network_contracts
from quorumkit.engines.bft.governance.reading import (
    chain_rules,
)
from quorumkit.engines.bft.governance.rules_client import change_rules, fork_support, read_rules
from quorumkit.engines.bft.governance.validators_client import propose, validators_of
from quorumkit.engines.bft.light.peer_chains import compare_chains
from quorumkit.engines.bft.monitor import BftMonitor
from quorumkit.engines.bft.paths import GETH_IPC
from quorumkit.engines.bft.recovery import recovery_plans
from quorumkit.engines.bft.recovery.halts import resume_voting
from quorumkit.engines.bft.state import BftState
from quorumkit.engines.bft.storage import check_repair, note_repair, storage
from quorumkit.ethereum.rpc import Client, IpcRpc, Rpc
from quorumkit.model.rules import ForkSupport, RulesState

if TYPE_CHECKING:
    from quorumkit.engines.base import StateReader
    from quorumkit.model.node_record import NodeRecord


class BftDriver:
    """Communicates with geth; see `Driver`. CometBFT makes the blocks, so there is no sealing to control."""

    async def connect(self, directory: Path, record: NodeRecord) -> IpcRpc:
        return await IpcRpc.connect(directory / GETH_IPC, where=record.name)

    def monitor(self, directory: Path, record: NodeRecord, report: ClientEvents) -> ClientMonitor:
        return BftMonitor(directory, record, report)

    async def validators(self, rpc: Rpc, directory: Path, record: NodeRecord, *, blocks: int = 0) -> ValidatorSet:
        return await validators_of(rpc, directory, blocks=blocks)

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
        await propose(rpc, directory, record, candidate, keys, admits=admits)

    async def rules(self, rpc: Rpc, directory: Path, record: NodeRecord) -> RulesState:
        return await read_rules(rpc, directory, record)

    async def chain_rules(self, client: Client, chain_id: int) -> RulesState:
        return await chain_rules(client, chain_id)

    def contracts(self, chain_id: int) -> list[NetworkContract]:
        return network_contracts(chain_id)

    async def fork_support(self, rpc: Rpc, directory: Path, record: NodeRecord) -> list[ForkSupport]:
        return await fork_support(rpc, directory, record)

    async def change_rules(
        self, rpc: Rpc, directory: Path, record: NodeRecord, action: str, arguments: Sequence[Any]
    ) -> int:
        return await change_rules(rpc, directory, record, action, arguments)

    async def resume_voting(self, directory: Path, record: NodeRecord, *, force: bool, dry_run: bool) -> int | None:
        return await resume_voting(directory, record, force=force, dry_run=dry_run)

    storage = staticmethod(storage)
    check_repair = staticmethod(check_repair)
    note_repair = staticmethod(note_repair)
    compare_chains = staticmethod(compare_chains)
    plan_recovery = staticmethod(recovery_plans.plan)
    sign_recovery = staticmethod(recovery_plans.sign)
    accept_recovery = staticmethod(recovery_plans.accept)

    def state(self, rpc: Rpc, record: NodeRecord, genesis: Path) -> StateReader:
        return BftState(rpc, record, genesis)


DRIVER: Driver = BftDriver()

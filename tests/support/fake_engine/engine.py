"""Files and processes of a node with the fake engine."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import BackupRules, Binary, Engine
from quorumkit.engines.process_spec import (
    LivenessProbe,
    LogReadinessProbe,
    PartSpec,
    ProcessSpec,
    TaskContext,
    TaskSpec,
)
from quorumkit.errors import EngineError, RestartNeededError
from quorumkit.model.engine import BuiltInContract, GenesisContent, PrivateTransactions
from quorumkit.model.network import Network, Node
from quorumkit.model.node_keys import ExtraKeys
from quorumkit.model.node_record import NodeRecord

PROGRAM = Path(__file__).with_name("process.py")


def process(name: str, *after: str, python: str, **fields: Any) -> ProcessSpec:
    """Returns a process that announces its readiness."""
    spec = ProcessSpec(
        name,
        (python, "-I", "-S", str(PROGRAM), name),
        after=after,
        ready=LogReadinessProbe(f"{name} is ready".__eq__),
        reload=signal.SIGHUP,
        log_prefix=f"{name}: ",
        exit_reason=ENGINE.exit_reason,
    )
    return replace(spec, **fields)


def task(name: str, *after: str, **fields: Any) -> TaskSpec:
    """Returns a task that runs inside the node program.

    Like the processes, it logs events and obeys `NAME.does`: `unready`, `stubborn`, `dies`, and also `fails` (with an
    unexpected error), `restarts` (restarts its group) and `returns`.
    """

    async def run(context: TaskContext) -> None:
        def note(event: str) -> None:
            with (context.directory / "events").open("a") as events:
                events.write(f"{event} {name}\n")

        path = context.directory / f"{name}.does"
        does = path.read_text().split() if path.exists() else []
        note("start")
        if "dies" in does:
            raise EngineError("it dies", hint="let it")
        if "fails" in does:
            raise ValueError("no such value")
        if "restarts" in does:
            path.unlink()
            raise RestartNeededError("it must begin anew")
        if "returns" in does:
            return
        context.log("INFO", "hello")
        context.publish("answers", 42)
        if "unready" not in does:
            context.ready()
        while True:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                if "stubborn" not in does:
                    note("end")
                    raise

    return replace(TaskSpec(name, run, after=after), **fields)


class FakeEngine:
    kind = "fake"
    program = "python3"
    default_version = "1.0.0"
    first_version: str | None = None
    last_version: str | None = None
    further_keys: ExtraKeys | None = None
    max_validators: int | None = None
    genesis_fields: tuple[str, ...] = ()
    timed_forks: tuple[str, ...] = ()
    spec_defaults: Mapping[str, Mapping[str, Any]] = {}
    consensus: tuple[str, ...] = ("clique",)
    gas_is_always_free = True
    states: tuple[str, ...] = ("archive", "pruned")
    can_lock_accounts = False
    private_transactions: PrivateTransactions | None = None
    comes_in_image = False
    keeps_when_all_disks_are_full = True
    api_modules: tuple[str, ...] = ("eth", "net", "web3", "txpool", "fake")
    reserved_flags = ""
    spec_field_of_flag: Mapping[str, str] = {}
    package = "pkg:generic/fake"
    ipc = Path("client.ipc")
    client_ipc = ipc
    chain = Path("data/chain")
    console_failure = ""

    def ports(self, consensus: str) -> Mapping[str, Any]:
        return {}

    def evm_version(self, *, free_gas: bool) -> str | None:
        return None

    def genesis(self, content: GenesisContent) -> dict[str, Any]:
        # Quorumkit does not compute the genesis hash of post-merge chains.
        return {"config": {"chainId": content.chain_id, "shanghaiTime": 0}}

    def built_in_contracts(self) -> Mapping[str, BuiltInContract]:
        return {}

    def node_files(self, network: Network, node: Node) -> dict[str, bytes]:
        return {"peers": " ".join(peer.name for peer in network.peers_of(node)).encode()}

    def looks_up_host_names(self, consensus: str) -> bool:
        return True

    def has_chain(self, directory: Path) -> bool:
        return (directory / self.chain).exists()

    def chain_damage(self, directory: Path) -> str | None:
        return None

    def state_scheme(self, directory: Path) -> tuple[str, ...]:
        return ()

    def chain_reset_problem(self, directory: Path, record: NodeRecord, *, had_chain: bool) -> str | None:
        return None

    def keeps_blocks(self, directory: Path) -> bool:
        return False

    def clear_unfinished(self, directory: Path) -> None:
        pass

    def commands_before_start(self, binary, directory) -> list[list[str]]:
        return []

    def setup_commands(self, binary: Path, record: NodeRecord, genesis: str) -> list[list[str]]:
        return [["cp", genesis, str(self.chain)]]

    def processes(self, binary: Binary, record: NodeRecord) -> Sequence[PartSpec]:
        python = str(binary.path)
        environment = {"ARGUMENTS": " ".join(record.engine.client_arguments)}
        sign = LivenessProbe(self.ipc, "fake_status")
        return [
            process("client", "store", python=python, environment=environment, liveness=sign),
            process("engine", python=python),
            process("store", "engine", python=python, restarts_alone=True),
            task("signer"),
        ]

    def backup_rules(self, consensus: str) -> BackupRules:
        return BackupRules()

    def chain_height(self, directory: Path) -> int:
        return 0

    def files_for_restored_node(self, directory: Path, *, alone: bool) -> Mapping[Path, bytes]:
        return {}

    def exit_reason(self, line: str) -> str | None:
        return line.removeprefix("Fatal: ") if line.startswith("Fatal: ") else None

    def console_command(self, binary: Path, *, script: str | None, execute: str | None, folder: Path) -> list[str]:
        return [str(binary)]


ENGINE: Engine = FakeEngine()

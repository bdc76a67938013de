"""Runs contracts on py-evm. Each call is a separate transaction, in the block and at the time that the test sets."""

from __future__ import annotations

import sys
from collections import defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from eth.constants import BLANK_ROOT_HASH, ZERO_HASH32
from eth.db.atomic import AtomicDB
from eth.vm.execution_context import ExecutionContext
from eth.vm.forks.prague.state import PragueState
from eth.vm.message import Message

GAS_OF_A_TRANSACTION = 1 << 24  # EIP-7825


def address(text: str) -> Any:
    return bytes.fromhex(text.removeprefix("0x"))


@dataclass(frozen=True)
class Outcome:
    ok: bool
    output: str
    """The return data or error data, as 0x-hex."""
    logs: list[dict[str, Any]]
    """As JSON-RPC gives them."""
    gas_used: int
    """Gas used by the code, before refunds."""


class _State(PragueState):
    """Notes the storage slots that a transaction writes, and what it reads."""

    def __init__(self, *arguments) -> None:
        self.begin_notes()
        super().__init__(*arguments)

    def begin_notes(self) -> None:
        self.reads: dict[tuple[bytes, int], int] = {}
        self.codes: dict[bytes, bytes] = {}
        self.writes: set[tuple[bytes, int]] = set()
        self.reads_time = False

    @property
    def timestamp(self):
        self.reads_time = True
        return super().timestamp

    @property
    def block_number(self):
        self.reads_time = True
        return super().block_number

    def get_code(self, address):
        self.codes[address] = code = super().get_code(address)
        return code

    def get_storage(self, address, slot, from_journal=True):
        value = super().get_storage(address, slot, from_journal)
        self.reads.setdefault((address, slot), value)
        return value

    def set_storage(self, address, slot, value):
        self.writes.add((address, slot))
        super().set_storage(address, slot, value)


def _untraced(function, *arguments):
    """Calls a function of py-evm without coverage's tracer, which makes it several times slower."""
    tracer = sys.gettrace()
    sys.settrace(None)
    try:
        return function(*arguments)
    finally:
        sys.settrace(tracer)


@dataclass(frozen=True)
class _Known:
    """The outcome of a call that changes nothing, and what it has read."""

    outcome: Outcome
    slots: dict[tuple[bytes, int], int]
    codes: dict[bytes, bytes]
    time: tuple[int, ...] | None
    """None if the call has read neither the block's time nor its number."""


_known: dict[tuple[Any, ...], deque[_Known]] = defaultdict(partial(deque, maxlen=16))
"""The latest outcomes of each call, in all tests of this process."""


class Evm:
    def __init__(self, alloc: Mapping[str, Mapping[str, Any]]) -> None:
        self.number, self.timestamp = 1, 1_700_000_000
        self.gas_of_last = 0
        """Gas used by the code, before refunds."""
        self._state = _State(AtomicDB(), self._block(), BLANK_ROOT_HASH)
        self._calls: dict[tuple[Any, ...], Outcome] = {}
        """Outcomes of `call` since the last transaction."""
        self._slots: dict[tuple[bytes, int], int] = {}
        """Values of the slots that were compared with `_known`, as py-evm is slow even at reading them."""
        for account, value in alloc.items():
            place = address(account)
            self._state.set_code(place, address(value.get("code", "0x")))
            self._state.set_nonce(place, int(value.get("nonce", "0x0"), 16))
            self._state.set_balance(place, int(value.get("balance", "0x0"), 16))
            for slot, word in value.get("storage", {}).items():
                self._state.set_storage(place, int(slot, 16), int(word, 16))
        self._state.persist()

    def send(
        self, sender: str, to: str, data: str, *, gas: int = GAS_OF_A_TRANSACTION, value: int = 0, keep: bool = True
    ) -> Outcome:
        """Sends a transaction. Its changes are reverted if it fails, or if `keep` is false."""
        state, target = self._state, address(to)
        before = state.snapshot()
        state.begin_notes()
        state.execution_context = self._block()
        message = Message(gas, target, address(sender), value, address(data), state.get_code(target))
        context = state.get_transaction_context_class()(gas_price=0, origin=address(sender))
        done = _untraced(state.computation_class.apply_message, state, message, context)
        logs = [] if done.is_error else done.get_log_entries()
        self.gas_of_last = done.get_gas_used()
        if keep:
            state.commit(before)
            for place in state.writes:
                self._slots.pop(place, None)
            self._calls.clear()
        else:
            state.revert(before)
        state.lock_changes()  # makes storage cold again and resets refunds
        return Outcome(
            not done.is_error,
            "0x" + bytes(done.output).hex(),
            [
                {
                    "address": "0x" + emitter.hex(),
                    "topics": [f"0x{topic:064x}" for topic in topics],
                    "data": "0x" + bytes(contents).hex(),
                    "logIndex": hex(index),
                }
                for index, (emitter, topics, contents) in enumerate(logs)
            ],
            self.gas_of_last,
        )

    def call(self, sender: str, to: str, data: str) -> Outcome:
        """`eth_call`, for tests of other code than the contract. An outcome that depends on the time is reused until
        the hour changes."""
        call = sender, to, data, self.timestamp // 3600
        if call not in self._calls:
            self._calls[call] = self._reused(sender, to, data, GAS_OF_A_TRANSACTION, call[3:])
        return self._calls[call]

    def _reused(self, sender: str, to: str, data: str, gas: int, time: tuple[int, ...]) -> Outcome:
        """Runs a call and reverts it. As py-evm is slow, returns an earlier outcome if all that it read is the same."""
        state, earlier = self._state, _known[sender, to, data, gas]
        for known in earlier:
            if (
                known.time in (None, time)
                and all(self._slot(place) == value for place, value in known.slots.items())
                and all(PragueState.get_code(state, account) == code for account, code in known.codes.items())
            ):
                self.gas_of_last = known.outcome.gas_used
                state.begin_notes()
                return known.outcome
        outcome = self.send(sender, to, data, gas=gas, keep=False)
        if gas == GAS_OF_A_TRANSACTION or not state.writes:  # `read` must notice a write each time
            earlier.appendleft(_Known(outcome, {**state.reads}, {**state.codes}, time if state.reads_time else None))
        return outcome

    def _slot(self, place: tuple[bytes, int]) -> int:
        if place not in self._slots:
            self._slots[place] = PragueState.get_storage(self._state, *place)
        return self._slots[place]

    def create(self, at: str, code: str) -> None:
        """Runs creation code, and stores its contract at this address."""
        state, sender = self._state, address("00" * 20)
        message = Message(GAS_OF_A_TRANSACTION, b"", sender, 0, b"", address(code), create_address=address(at))
        context = state.get_transaction_context_class()(gas_price=0, origin=sender)
        state.computation_class.apply_create_message(state, message, context).raise_if_error()
        state.lock_changes()
        state.persist()
        self._slots.clear()
        self._calls.clear()

    def storage(self, at: str, slot: str) -> str:
        """`eth_getStorageAt`."""
        return f"0x{self._state.get_storage(address(at), int(slot, 16)):064x}"

    def read(self, to: str, data: str) -> str:
        """`eth_call`.

        Raises:
            AssertionError: it failed.
        """
        answer = self._reused("0x" + "00" * 20, to, data, 50_000_000, (self.number, self.timestamp))
        assert answer.ok, answer.output
        assert not self._state.writes
        return answer.output

    def next_block(self, after: int = 1) -> None:
        """Starts a new block `after` seconds later."""
        self.number, self.timestamp = self.number + 1, self.timestamp + after

    def _block(self) -> ExecutionContext:
        return ExecutionContext(
            coinbase=address("00" * 20),
            timestamp=self.timestamp,
            block_number=self.number,  # type: ignore[arg-type] # a NewType of int
            difficulty=0,
            mix_hash=ZERO_HASH32,
            gas_limit=1_000_000_000,
            prev_hashes=(),
            chain_id=1337,
            base_fee_per_gas=0,
            excess_blob_gas=0,
        )

"""The signer for a key in a device never signs two things for one step, and keeps CometBFT's record."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from types import SimpleNamespace

import pytest
from nacl.signing import SigningKey

from quorumkit.engines.bft.bridge.privval_pb2 import Message, Proposal, Vote
from quorumkit.engines.bft.device import last_vote, vote_signer
from quorumkit.engines.bft.device.last_vote import LastVote, RefusedError
from quorumkit.engines.bft.device.vote_signer import VoteSigner
from quorumkit.engines.bft.keys import LAST_HEIGHT, SIGNED, has_signed, signing_state
from quorumkit.errors import CorruptFileError, KeyServiceError, RestartNeededError

KEY = SigningKey(bytes(range(32)))
PREVOTE, PRECOMMIT, PROPOSAL = 1, 2, 32


@pytest.fixture
def directory(tmp_path):
    (tmp_path / SIGNED).parent.mkdir(parents=True)
    (tmp_path / SIGNED).write_bytes(signing_state(1))
    return tmp_path


def item(height, kind=PREVOTE, block=b"a" * 32, round_=0, time=1):
    fields = {"type": kind, "height": height, "round": round_, "timestamp": {"seconds": time}}
    fields["block_id"] = {"hash": block, "part_set_header": {"total": 1, "hash": block} if block else {}}
    return Proposal(pol_round=-1, **fields) if kind == PROPOSAL else Vote(**fields)


async def device(message):
    return KEY.sign(message).signature


async def signed(last, wanted):
    await last.sign(wanted, "chain", device)
    return wanted


async def test_no_step_gets_two_signatures_whatever_is_asked_between_restarts(directory):
    chance, last, given = random.Random(1), LastVote(directory), {}
    for number in range(600):
        if chance.random() < 0.2:
            last = LastVote(directory)
        step = (2 + number // 30 + chance.randrange(2), chance.choice([PROPOSAL, PREVOTE, PRECOMMIT]))
        wanted = item(*step, chance.choice([b"", b"a" * 32, b"b" * 32]), chance.randrange(2), number)
        with contextlib.suppress(RefusedError):
            await signed(last, wanted)
            assert given.setdefault((*step, wanted.round), wanted) == wanted
            assert KEY.verify_key.verify(
                bytes.fromhex(json.loads((directory / SIGNED).read_bytes())["signbytes"]), wanted.signature
            )
    assert len(given) > 30


@pytest.mark.parametrize("kind", [PROPOSAL, PREVOTE, PRECOMMIT])
async def test_repeated_request_is_answered_from_the_record(directory, kind):
    first = await signed(LastVote(directory), item(2, kind))
    before = (directory / SIGNED).stat()
    assert await signed(LastVote(directory), item(2, kind, time=9)) == first
    assert (directory / SIGNED).stat().st_ino == before.st_ino
    assert has_signed(directory, b"a" * 32)
    with pytest.raises(RefusedError, match="something else"):
        await LastVote(directory).sign(item(2, kind), "another chain", device)


async def test_signature_does_not_leave_if_the_record_cannot_be_flushed(directory, monkeypatch):
    def fail(path):
        raise OSError("the disk is full")

    last, vote = LastVote(directory), item(2)
    monkeypatch.setattr(last_vote, "sync_directory", fail)
    with pytest.raises(OSError, match="full"):
        await signed(last, vote)
    assert not vote.signature


@pytest.mark.parametrize("height", [5, LAST_HEIGHT])
async def test_restored_node_signs_nothing_until_its_next_start(directory, height):
    (directory / SIGNED).write_bytes(signing_state(height))
    last = LastVote(directory)
    (directory / SIGNED).write_bytes(signing_state(4))  # as `validators resume` does
    with pytest.raises(RefusedError):
        await signed(last, item(5, PRECOMMIT, round_=7))
    assert (await signed(LastVote(directory), item(5))).signature


@pytest.mark.parametrize(
    "content", [None, "", "[]", '{"height": "3"}', '{"height":3,"round":0,"step":2,"signbytes":"0A"}']
)
def test_lost_record_never_counts_as_a_new_one(directory, content):
    (directory / SIGNED).unlink() if content is None else (directory / SIGNED).write_text(content)
    with pytest.raises(CorruptFileError, match="reading PrivValidator state"):
        LastVote(directory)


class Device:
    address, public, is_away, requests = "command:device", bytes(KEY.verify_key), False, 0

    def sign(self, message, timeout):
        self.requests += 1
        self.probe()
        return KEY.sign(message).signature

    def probe(self):
        if self.is_away:
            raise KeyServiceError("away")


def signer_of(directory, key):
    record = SimpleNamespace(chain_id=1, identity=SimpleNamespace(account="0xAA"))
    return VoteSigner(SimpleNamespace(directory=directory, log=lambda level, text: None, record=lambda: record), key)


async def refusal(signer, height):
    response = (await signer.answer(Message(sign_vote_request={"vote": item(height)}))).signed_vote_response
    assert bool(response.vote.signature) != response.HasField("error")
    return response.error.description


def returning(value):
    async def call(*arguments):
        return value

    return call


@pytest.mark.virtual_time
@pytest.mark.parametrize(("decided", "outcome"), [(2, RestartNeededError), (3, TimeoutError)])
async def test_node_restarts_only_if_the_chain_waits_for_the_missed_vote(directory, monkeypatch, decided, outcome):
    monkeypatch.setattr(vote_signer.CometRpc, "status", returning(SimpleNamespace(height=decided)))
    signer = signer_of(directory, key := Device())
    key.is_away = True
    assert [await refusal(signer, 2), await refusal(signer, 3), key.requests] == ["away", "away", 1]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(signer.recover(), 10)
    key.is_away = False
    with pytest.raises(outcome):
        await asyncio.wait_for(signer.recover(), 10)
    assert not await refusal(signer, 4)


@pytest.mark.parametrize(("holder", "signs"), [("0xaa", True), ("0xbb", False)])
async def test_new_node_does_not_vote_for_a_lost_one_with_the_same_key(directory, monkeypatch, holder, signs):
    (directory / SIGNED).write_bytes(signing_state(0))
    monkeypatch.setattr(vote_signer.IpcRpc, "connect", returning(contextlib.nullcontext()))
    seats = {holder: Device.public.hex()}
    monkeypatch.setattr(vote_signer.GovernanceReader, "latest", returning(SimpleNamespace(seats=seats)))
    assert (not await refusal(signer_of(directory, Device()), 9)) == signs

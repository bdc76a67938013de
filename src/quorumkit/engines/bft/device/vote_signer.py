"""Signs CometBFT's votes and proposals with a key in a device: a task that dials CometBFT's socket for signers.

If the device fails, the signer answers with an error at once, so that the node follows the chain without voting.
CometBFT asks for a vote only once in each run. So if the chain still waits for that vote when the device is back, the
node restarts. `node.key_service` reports the device's problems.
"""

from __future__ import annotations

import asyncio
import contextlib

from quorumkit.engines.bft.bridge.abci_server import framed
from quorumkit.engines.bft.bridge.privval_pb2 import Message, Proposal, Vote
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.device.last_vote import LastVote, RefusedError
from quorumkit.engines.bft.governance.reading import GovernanceReader
from quorumkit.engines.bft.keys import VALIDATOR_KEY
from quorumkit.engines.bft.paths import GETH_IPC, RPC_SOCKET, VOTES_SOCKET
from quorumkit.engines.process_spec import TaskContext
from quorumkit.errors import KeyServiceError, RestartNeededError, RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.device_key import VOTE_TIMEOUT, DeviceKey, device_key
from quorumkit.util.tasks import run_until_first_exit
from quorumkit.util.unix_sockets import short_socket_path

_DIAL_PAUSE = 0.05  # seconds; CometBFT exits if no signer has connected 3 s after its start
_PROBE_PAUSE = 1.0  # seconds
_GRACE = 3.0
"""Seconds after the device's return in which the chain may continue without the missed vote."""


async def serve(context: TaskContext) -> None:
    """Signs until it is cancelled. Does nothing if CometBFT has the key itself.

    Raises:
        CorruptFileError, OSError: the record of the last vote cannot be read or written.
        RestartNeededError: the chain waits for a vote that the device did not sign.
    """
    if (key := device_key(context.directory / VALIDATOR_KEY)) is None:
        context.ready()
        await asyncio.Event().wait()
        return
    signer = VoteSigner(context, key)
    context.ready()
    await run_until_first_exit(signer.answer_cometbft(), signer.recover())


class VoteSigner:
    """The signer for one run of CometBFT."""

    def __init__(self, context: TaskContext, key: DeviceKey) -> None:
        self._context, self._key = context, key
        self._last = LastVote(context.directory)
        self._failure: str | None = None
        """The reason why the device is not asked for votes, until a probe succeeds."""
        self._missed: int | None = None
        """The height of the last request, if it failed for that reason."""

    async def answer_cometbft(self) -> None:
        while True:
            try:
                with short_socket_path(self._context.directory / VOTES_SOCKET) as name:
                    reader, writer = await asyncio.open_unix_connection(name)
            except OSError:  # CometBFT is starting
                await asyncio.sleep(_DIAL_PAUSE)
                continue
            with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
                while True:
                    writer.write(framed(await self.answer(await _read(reader))))
                    await writer.drain()

    async def answer(self, request: Message) -> Message:
        response = Message()
        if request.HasField("pub_key_request"):
            response.pub_key_response.pub_key.ed25519 = self._key.public
        elif request.HasField("sign_vote_request"):
            vote = response.signed_vote_response
            vote.vote.CopyFrom(request.sign_vote_request.vote)
            if refusal := await self._sign(vote.vote, request.sign_vote_request.chain_id):
                vote.error.description = refusal
        elif request.HasField("sign_proposal_request"):
            proposal = response.signed_proposal_response
            proposal.proposal.CopyFrom(request.sign_proposal_request.proposal)
            if refusal := await self._sign(proposal.proposal, request.sign_proposal_request.chain_id):
                proposal.error.description = refusal
        else:
            response.ping_response.SetInParent()
        return response

    async def _sign(self, item: Vote | Proposal, chain_id: str) -> str | None:
        """Adds the signature, or returns the reason why it does not."""
        try:
            await self._last.sign(item, chain_id, self._ask_device)
        except RefusedError as error:
            return str(error)
        except (KeyServiceError, RpcError) as error:
            if self._failure is None:
                self._context.log("WARN", f"the node does not vote until {self._key.address} signs: {error.message}")
            self._failure, self._missed = error.message, item.height
            return error.message
        self._missed = None
        return None

    async def _ask_device(self, message: bytes) -> bytes:
        if self._failure is not None:
            raise KeyServiceError(self._failure)
        if self._last.is_new:
            await self._check_seat()
        return await asyncio.to_thread(self._key.sign, message, VOTE_TIMEOUT)

    async def _check_seat(self) -> None:
        """Keeps a new node from voting for a lost one whose key is still in the device, without its record."""
        record = self._context.record()
        async with await IpcRpc.connect(self._context.directory / GETH_IPC) as geth:
            seats = (await GovernanceReader(geth, record.chain_id).latest()).seats
        holders = {account.lower() for account, key in seats.items() if key == self._key.public.hex()}
        if holders != {record.identity.account.lower()}:
            raise RefusedError("the key has the seat of another node, so this node needs a new key in its device")

    async def recover(self) -> None:
        """Probes a device that has failed, and has the missed vote asked for again if the chain needs it."""
        comet = CometRpc(self._context.directory / RPC_SOCKET)
        while True:
            await asyncio.sleep(_PROBE_PAUSE)
            with contextlib.suppress(KeyServiceError, RpcError):
                if self._failure is not None:
                    await asyncio.to_thread(self._key.probe)
                    self._failure = None
                    self._context.log("INFO", f"{self._key.address} signs again")
                    await asyncio.sleep(_GRACE)
                if self._missed is not None:
                    decided = (await comet.status()).height
                    if self._failure is None and decided < (self._missed or 0):
                        raise RestartNeededError("the chain waits for a vote that its device did not sign")
                    if decided >= (self._missed or 0):
                        self._missed = None


async def _read(reader: asyncio.StreamReader) -> Message:
    """Reads a message that has its length in front."""
    length = shift = 0
    while (byte := (await reader.readexactly(1))[0]) & 0x80:
        length, shift = length | (byte & 0x7F) << shift, shift + 7
    return Message.FromString(await reader.readexactly(length | byte << shift))

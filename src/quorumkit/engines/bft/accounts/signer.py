"""External signer for geth, compatible with clef's API.

geth sends the arguments of a transaction (signer/core/apitypes/types.go, SendTxArgs) without its type, which follows
from the fees and the access list (ToTransaction). It reads the signed transaction from its JSON form
(core/types/transaction_marshalling.go), not from its raw bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit import __version__
from quorumkit.engines.bft.paths import SIGNER_SOCKET
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from quorumkit.errors import NodeError
from quorumkit.ethereum.accounts import AccessList, AccountKey, Transaction, sign
from quorumkit.ethereum.hashing import keccak256
from quorumkit.ethereum.keystores import keystore_files
from quorumkit.model.node_keys import KEYSTORE, load_account_key, load_account_keys
from quorumkit.util.unix_sockets import bound_socket

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext


_QUANTITY = re.compile(r"0x(0|[1-9a-fA-F][0-9a-fA-F]{0,63})")
_DATA = re.compile(r"0x((?:[0-9a-fA-F]{2})*)")
_MAX_NONCE = 2**64 - 2  # EIP-2681
_FIELDS = frozenset(
    {
        "from",
        "to",
        "gas",
        "gasPrice",
        "maxFeePerGas",
        "maxPriorityFeePerGas",
        "value",
        "nonce",
        "data",
        "input",
        "accessList",
        "chainId",
    }
)
_BLOB_FIELDS = frozenset(
    {
        "maxFeePerBlobGas",
        "blobVersionedHashes",
        "blobVersion",
        "blobs",
        "commitments",
        "proofs",
    }
)

_VALIDATORS = bytes.fromhex(ADDRESS.removeprefix("0x"))

NO_BLOBS = "this chain has no blob transactions (EIP-4844)"
NO_VOTES = (
    "users of the node's JSON-RPC cannot call the validator contract with the node's account; vote with "
    "`validators add` or `remove`, or with `node vote` where the node runs"
)
NO_RULES = "users of the node's JSON-RPC cannot call the rules contract with the node's account; use `permissions`"


class RefusedError(Exception):
    """A request is rejected. geth's user sees the message."""


def requested(arguments: Any, *, account: bytes, chain_id: int) -> Transaction:
    """Returns the transaction that geth wants to have signed with `account`.

    Raises:
        RefusedError: the request is for another account or chain, or is not a supported transaction; or it calls the
            validator contract, which identifies voters by the transaction's sender. The signer cannot know who sent the
            request to geth: it may be any program that reaches the node's port, or any page of localhost. The node
            program signs its votes itself (`own_transactions.py`).
    """
    if not isinstance(arguments, Mapping):
        raise RefusedError("the transaction is not an object")
    fields = {name: value for name, value in arguments.items() if value is not None}
    if not _BLOB_FIELDS.isdisjoint(fields):
        raise RefusedError(NO_BLOBS)
    if "authorizationList" in fields:
        raise RefusedError("the node's account signs no transactions with authorizations (EIP-7702, type 4)")
    if unknown := sorted(fields.keys() - _FIELDS):
        # Ignoring an unknown field would sign another transaction than requested.
        raise RefusedError(f"the transaction has an unknown field: {unknown[0][:40]}")
    sender = _address(fields, "from")
    if sender != account:
        raise RefusedError(f"0x{sender.hex()} is not the node's account, which is 0x{account.hex()}")
    # geth omits the chain id, or sends 0, if the signer may choose it (SignTx).
    named = _quantity(fields, "chainId", 256, 0)
    if named not in {0, chain_id}:
        raise RefusedError(f"the transaction is for chain {named}, and this is chain {chain_id}")
    if "data" in fields and "input" in fields and fields["data"] != fields["input"]:
        raise RefusedError("data and input are both set and differ")
    nonce = _quantity(fields, "nonce", 64)
    if nonce > _MAX_NONCE:
        raise RefusedError("nonce: too large (EIP-2681)")
    dynamic = "maxFeePerGas" in fields or "maxPriorityFeePerGas" in fields
    if dynamic and "gasPrice" in fields:
        raise RefusedError("gasPrice cannot be combined with maxFeePerGas or maxPriorityFeePerGas")
    to = _address(fields, "to") if "to" in fields else b""
    if to == _VALIDATORS:
        raise RefusedError(NO_VOTES)
    if f"0x{to.hex()}" == rules_contract.address(chain_id):
        raise RefusedError(NO_RULES)
    access_list = _access_list(fields["accessList"]) if "accessList" in fields else None
    return Transaction(
        chain_id=chain_id,
        nonce=nonce,
        gas=_quantity(fields, "gas", 64),
        to=to,
        value=_quantity(fields, "value", 256, 0),
        data=_data(fields, "input" if "input" in fields else "data") if {"input", "data"} & fields.keys() else b"",
        gas_price=None if dynamic else _quantity(fields, "gasPrice", 256),
        tip=_quantity(fields, "maxPriorityFeePerGas", 256) if dynamic else 0,
        fee_cap=_quantity(fields, "maxFeePerGas", 256) if dynamic else 0,
        access_list=(access_list or ()) if dynamic else access_list,
    )


def signed_for_geth(transaction: Transaction, key: AccountKey) -> dict[str, Any]:
    """Returns the signed transaction in geth's format: `raw` in hex, and `tx`, its JSON form."""
    signed = sign(transaction, key)
    fields: dict[str, Any] = {
        "type": hex(transaction.type),
        "chainId": hex(transaction.chain_id),
        "nonce": hex(transaction.nonce),
        "to": f"0x{transaction.to.hex()}" if transaction.to else None,
        "gas": hex(transaction.gas),
        "value": hex(transaction.value),
        "input": f"0x{transaction.data.hex()}",
        "v": hex(signed.v),
        "r": hex(signed.r),
        "s": hex(signed.s),
        "hash": signed.hash,
    }
    if transaction.gas_price is None:
        fields |= {"maxPriorityFeePerGas": hex(transaction.tip), "maxFeePerGas": hex(transaction.fee_cap)}
    else:
        fields["gasPrice"] = hex(transaction.gas_price)
    if transaction.access_list is not None:
        fields["yParity"] = hex(signed.v)
        fields["accessList"] = [
            {"address": f"0x{address.hex()}", "storageKeys": [f"0x{key.hex()}" for key in keys]}
            for address, keys in transaction.access_list
        ]
    return {"raw": signed.raw, "tx": fields}


def address_of(value: Any, name: str) -> bytes:
    """Parses an address in hex. Raises RefusedError with `name` in the message."""
    data = data_of(value, name)
    if len(data) != 20:
        raise RefusedError(f"{name}: not an address (20 bytes in hex)")
    return data


def data_of(value: Any, name: str) -> bytes:
    """Parses bytes in hex. Raises RefusedError with `name` in the message."""
    match = _DATA.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        raise RefusedError(f"{name}: not bytes in hex (0x…)")
    return bytes.fromhex(match[1])


def _address(fields: Mapping[str, Any], name: str) -> bytes:
    return address_of(fields.get(name), name)


def _data(fields: Mapping[str, Any], name: str) -> bytes:
    return data_of(fields[name], name)


def _quantity(fields: Mapping[str, Any], name: str, bits: int, default: int | None = None) -> int:
    value = fields.get(name)
    if value is None and default is not None:
        return default
    match = _QUANTITY.fullmatch(value) if isinstance(value, str) else None
    if match is None or (number := int(match[1], 16)) >= 2**bits:
        raise RefusedError(f"{name}: not a number of at most {bits} bits in hex (0x…)")
    return number


def _access_list(value: Any) -> AccessList:
    if not isinstance(value, list) or not all(isinstance(entry, Mapping) for entry in value):
        raise RefusedError("accessList: not a list of addresses and storage keys")
    entries = []
    for entry in value:
        keys = entry.get("storageKeys") or []
        if not isinstance(keys, list):
            raise RefusedError("accessList: storageKeys is not a list")
        slots = tuple(data_of(key, "accessList: storageKeys") for key in keys)
        if any(len(slot) != 32 for slot in slots):
            raise RefusedError("accessList: storageKeys: not 32 bytes in hex")
        entries.append((address_of(entry.get("address"), "accessList: address"), slots))
    return tuple(entries)


# The signer's socket in the node's directory. Only the node's own user can open it.


_MAX_CONNECTIONS = 16
"""geth uses one connection."""
_START = 200  # bytes to keep of a request that is too long


async def serve(context: TaskContext) -> None:
    """Signs for the node's geth until it is cancelled. Can be restarted while geth runs, which reconnects at its next
    request.

    Raises:
        CorruptFileError: the account's keystore or its password is missing or unreadable.
        NodeError: the password does not decrypt the keystore, or the socket is not available.
    """
    account = context.record().identity.account
    key = AccountKey(await asyncio.to_thread(load_account_key, context.directory, account))
    has_more = len(keystore_files(context.directory / KEYSTORE)) > 1
    further = await asyncio.to_thread(load_account_keys, context.directory) if has_more else []
    requests = Requests(
        key,
        further=[AccountKey(each) for each in further],
        chain_id=lambda: context.record().chain_id,
        failed=lambda error: context.log("ERROR", f"the signer failed: {type(error).__name__}: {error}"),
    )
    async with _listening(context.directory / SIGNER_SOCKET, requests):
        context.ready()
        await asyncio.Event().wait()


@contextlib.asynccontextmanager
async def _listening(path: Path, requests: Requests) -> AsyncIterator[None]:
    connections: set[asyncio.Task[None]] = set()
    closed = False  # a connection that was accepted earlier may start after the end

    async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        connections.add(task)
        try:
            if not closed and len(connections) <= _MAX_CONNECTIONS:
                await _answer_requests(reader, writer, requests)
        except OSError:
            pass  # the client is gone
        except asyncio.CancelledError:
            writer.transport.abort()  # stop at once, even if the client does not read the rest
        finally:
            connections.discard(task)
            writer.close()

    try:
        path.unlink(missing_ok=True)  # left by a killed signer; only one node program can use the node's directory
        listener = bound_socket(path)
    except OSError as error:
        raise NodeError(f"{path}: the signer cannot listen there ({error.strerror or error})") from None
    server = await asyncio.start_unix_server(connected, sock=listener, limit=MAX_REQUEST_SIZE)
    try:
        yield
    finally:
        closed = True
        server.close()
        for task in connections:
            task.cancel()
        await asyncio.gather(*connections, return_exceptions=True)
        path.unlink(missing_ok=True)


async def _answer_requests(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, requests: Requests) -> None:
    """Answers requests one after the other. Reads the next one only after the previous answer was sent."""
    while True:
        line, whole = await _next_line(reader)
        if not line:
            return
        answer = requests.answer(line) if whole else refusal_of_long(line)
        if answer is None:
            return
        writer.write(answer)
        await writer.drain()
        await asyncio.sleep(0)  # let other tasks run, as many requests may be waiting


async def _next_line(reader: asyncio.StreamReader) -> tuple[bytes, bool]:
    """Returns the next line, and True; an empty line at the end. If a line is too long, returns its beginning and
    False, and skips the rest."""
    start = b""
    while True:
        try:
            line = await reader.readuntil(b"\n")
        except asyncio.IncompleteReadError:
            return b"", True
        except asyncio.LimitOverrunError as error:
            skipped = await reader.readexactly(error.consumed)
            start = start or skipped[:_START]
        else:
            return (start, False) if start else (line, True)


# Requests of geth to its external signer (clef's external API, accounts/external/backend.go), and the responses. Pure.
#
# geth only requests signatures of data for its own `eth_sign`, as a personal message (EIP-191). It has no method for
# typed data (EIP-712), and Clique headers are never sealed here, so both are rejected.


MAX_REQUEST_SIZE = 2**20
"""Maximum size of a request, in bytes. geth's pool accepts transactions of up to 128 KiB (core/txpool/legacypool,
txMaxSize), which is 256 KiB in hex."""

_REFUSED = -32000
_NOT_JSON, _INVALID_REQUEST, _NO_SUCH_METHOD, _INTERNAL = -32700, -32600, -32601, -32603  # JSON-RPC 2.0, section 5.1
_TEXT = "text/plain"
_ID = re.compile(rb'\{"jsonrpc":"2\.0","id":(\d{1,19}),')


def personal_digest(message: bytes) -> bytes:
    """Returns the digest to sign for a message (EIP-191, version 0x45). It can never be the digest of a transaction."""
    return keccak256(b"\x19Ethereum Signed Message:\n" + str(len(message)).encode() + message)


def marker_key(account: AccountKey) -> AccountKey:
    """Returns the key with which the JSON-RPC server signs the markers of users' private transactions. It follows from
    the node's account, so it needs no file and no backup, and it reveals nothing of that account's key."""
    return AccountKey(keccak256(b"quorumkit marker account" + account.secret))


class Requests:
    """Answers requests for the node's account, and for the further accounts of its member."""

    def __init__(
        self,
        key: AccountKey,
        chain_id: Callable[[], int],
        failed: Callable[[Exception], None],
        further: Sequence[AccountKey] = (),
    ) -> None:
        """Creates the handler. `failed` receives unexpected errors; the client still gets an answer."""
        self._key = key
        self._keys = {f"0x{each.address.hex()}": each for each in (key, *further)}
        self._chain_id = chain_id
        self._failed = failed
        self._methods: dict[str, Callable[[list[Any]], Any]] = {
            "account_version": lambda _: f"quorumkit/{__version__}",
            "account_list": lambda _: [*self._keys],
            "account_signTransaction": self._sign_transaction,
            "account_signData": self._sign_data,
            "account_markerKey": lambda _: f"0x{marker_key(key).secret.hex()}",  # geth never asks for it
        }

    def answer(self, line: bytes) -> bytes:
        """Returns the response to one request, with a newline. Always returns one, as geth would wait for it
        forever."""
        try:
            request = json.loads(line)
        except (ValueError, RecursionError):
            return _error(None, _NOT_JSON, "not JSON")
        # geth sends no batches.
        id_ = request.get("id") if isinstance(request, dict) else None
        if not isinstance(request, dict) or not isinstance(id_, str | int | None):
            return _error(None, _INVALID_REQUEST, "not a request")
        return _message(id_, self._outcome(request.get("method"), request.get("params")))

    def _outcome(self, method: object, params: object) -> dict[str, Any]:
        do = self._methods.get(method) if isinstance(method, str) else None
        if do is None:
            return _failure(_NO_SUCH_METHOD, f"the node's signer has no method {str(method)[:60]}")
        try:
            return {"result": do(params if isinstance(params, list) else [])}
        except RefusedError as refusal:
            return _failure(_REFUSED, str(refusal))
        except Exception as error:
            self._failed(error)
            return _failure(_INTERNAL, f"the node's signer failed ({type(error).__name__})")

    def _sign_transaction(self, params: list[Any]) -> dict[str, Any]:
        if not params:
            raise RefusedError("the transaction is missing")
        key = self._key_of(params[0].get("from") if isinstance(params[0], Mapping) else None)
        return signed_for_geth(requested(params[0], account=key.address, chain_id=self._chain_id()), key)

    def _key_of(self, account: object) -> AccountKey:
        """Returns the key of an account; the node's own for an unknown one, which the caller then refuses."""
        return self._keys.get(str(account).lower(), self._key)

    def _sign_data(self, params: list[Any]) -> str:
        if len(params) != 3:
            raise RefusedError("the parameters must be the type, the account and the data")
        kind, account, data = params
        if kind != _TEXT:
            raise RefusedError(f"the node's account only signs personal messages (EIP-191), not {str(kind)[:60]}")
        signer, key = address_of(account, "account"), self._key_of(account)
        if signer != key.address:
            raise RefusedError(f"0x{signer.hex()} is not the node's account, which is 0x{self._key.address.hex()}")
        r, s, parity = key.sign(personal_digest(data_of(data, "data")))
        return f"0x{r:064x}{s:064x}{27 + parity:02x}"


def refusal_of_long(start: bytes) -> bytes | None:
    """Returns the response to a request that is too long, given its first bytes; None if the request does not come from
    geth."""
    match = _ID.match(start)
    if match is None:
        return None
    limit = f"{MAX_REQUEST_SIZE // 2**20} MiB"
    return _error(
        int(match[1]), _REFUSED, f"the request is larger than {limit}, which no transaction can be; {NO_BLOBS}"
    )


def _error(id_: str | int | None, code: int, message: str) -> bytes:
    return _message(id_, _failure(code, message))


def _failure(code: int, message: str) -> dict[str, Any]:
    return {"error": {"code": code, "message": message}}


def _message(id_: str | int | None, outcome: dict[str, Any]) -> bytes:
    return json.dumps({"jsonrpc": "2.0", "id": id_, **outcome}).encode() + b"\n"

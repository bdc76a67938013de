"""The requests of the application. Each is a tuple of a detail for its name, a method, and parameters."""

from support import counter

_UNKNOWN = "0x" + "11" * 32
_SLOT = "0x" + "00" * 32
_TRACERS = {
    "default": {},
    "call": {"tracer": "callTracer", "tracerConfig": {"withLog": True}},
    "flat": {"tracer": "flatCallTracer"},
    "4byte": {"tracer": "4byteTracer"},
    "prestate": {"tracer": "prestateTracer"},
    "prestate diff": {"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}},
    "javascript": {"tracer": "opcountTracer"},
}

EVENTS = {
    "eth_subscribe logs": 1,
    "eth_subscribe heads": 1,
    "eth_subscribe pending hashes": 3,
    "eth_subscribe pending transactions": 3,
    "eth_subscribe receipts": 3,
    "eth_subscribe receipts by hash": 1,
    "debug_subscribe traces": 1,
}
"""The number of events that each subscription must get, unless it is refused."""


def about_the_past(app):
    number, block = app.receipt["blockNumber"], app.receipt["blockHash"]
    for method in (
        *("accounts", "baseFee", "blobBaseFee", "blockNumber", "capabilities", "chainId", "config", "gasPrice"),
        *("maxPriorityFeePerGas", "syncing"),
    ):
        yield "", f"eth_{method}"
    yield "", "eth_feeHistory", "0x1", number, [50]
    yield "", "eth_sign", app.client.account, "0x01"
    for name, sent in [*app.hashes.items(), ("unknown", _UNKNOWN)]:
        yield from _about_a_transaction(name, sent)
    for name, tracer in _TRACERS.items():
        yield f"{name} tracer", "debug_traceTransaction", app.hashes["call"], tracer
        yield f"{name} tracer", "debug_traceCall", _write(app), "latest", tracer
        yield f"{name} tracer", "debug_traceBlockByNumber", number, tracer
    yield from _about_a_block("Number", number)
    yield from _about_a_block("Hash", block)
    yield "", "debug_traceBlock", app.raw_block, _TRACERS["call"]
    yield "", "debug_storageRangeAt", block, 0, app.contract, _SLOT, 10
    yield "", "debug_intermediateRoots", block
    yield "", "debug_executionWitness", number
    yield "", "debug_printBlock", int(number, 16)
    yield "", "debug_dumpBlock", "latest"
    yield "", "debug_accountRange", "latest", "0x", 256, True, True, False
    yield "", "debug_getModifiedAccountsByNumber", int(number, 16)
    yield "", "debug_getModifiedAccountsByHash", block
    for name, at in {"latest": "latest", "number": number, "hash": {"blockHash": block}, "future": "0xffffff"}.items():
        yield from _about_the_state(app, name, at)
    yield "context", "eth_call", {"to": app.context}, number
    yield "context", "debug_traceCall", {"to": app.context, "gas": "0x10000"}, number, _TRACERS["call"]
    yield from _calls_with_options(app, number)
    yield "range", "eth_getLogs", {"address": app.contract, "fromBlock": "0x0"}
    yield "block", "eth_getLogs", {"blockHash": block}
    yield "topic", "eth_getLogs", {"fromBlock": number, "topics": app.receipt["logs"][0]["topics"]}
    yield "pending", "eth_getLogs", {"toBlock": "pending"}


def _write(app):
    return {"from": app.key.address, "to": app.contract, "data": counter.add(), "gas": hex(100_000)}


def _about_a_transaction(name, sent):
    for method in ("getTransactionByHash", "getRawTransactionByHash", "getTransactionReceipt"):
        yield name, f"eth_{method}", sent
    yield name, "debug_getRawTransaction", sent
    yield name, "debug_traceTransaction", sent, _TRACERS["call"]


def _about_a_block(kind, block):
    yield "hashes", f"eth_getBlockBy{kind}", block, False
    yield "full", f"eth_getBlockBy{kind}", block, True
    for method in ("getHeaderBy", "getBlockTransactionCountBy", "getUncleCountByBlock"):
        yield "", f"eth_{method}{kind}", block
    for method in ("Transaction", "RawTransaction", "Uncle"):
        yield "", f"eth_get{method}ByBlock{kind}AndIndex", block, "0x0"
    for method in ("eth_getBlockReceipts", "eth_getBlockAccessList", "debug_getRawBlock", "debug_getRawHeader"):
        yield kind, method, block
    yield kind, "debug_getRawReceipts", block
    yield "", f"debug_traceBlockBy{kind}", block, _TRACERS["call"]


def _about_the_state(app, name, block):
    for owner, address in {"sender": app.key.address, "contract": app.contract, "unborn": app.unborn}.items():
        for method in ("getBalance", "getCode", "getTransactionCount"):
            yield f"{owner} at {name}", f"eth_{method}", address, block
        yield f"{owner} at {name}", "eth_getStorageAt", address, _SLOT, block
        yield f"{owner} at {name}", "eth_call", {"to": address, "data": counter.TOTAL}, block
    yield name, "eth_getProof", app.contract, [_SLOT], block
    yield name, "eth_getStorageValues", {app.contract: [_SLOT]}, block
    yield name, "eth_estimateGas", _write(app), block
    yield name, "eth_createAccessList", _write(app), block
    yield name, "debug_traceCall", _write(app), block, _TRACERS["call"]
    yield name, "eth_simulateV1", {"blockStateCalls": [{"calls": [_write(app)]}]}, block


def _calls_with_options(app, number):
    options = {
        "own chain": {"chainId": hex(app.chain_id)},
        "other chain": {"chainId": "0x99"},
        "revert": {"data": "0x12345678"},
        "too little gas": {"gas": "0x100"},
        "out of gas": {"gas": hex(23_000)},
        "value": {"value": "0x1"},
        "price": {"gasPrice": "0x1"},
        "two prices": {"gasPrice": "0x0", "maxFeePerGas": "0x0"},
        "input differs": {"input": counter.TOTAL},
        "access list": {"accessList": [{"address": app.contract, "storageKeys": [_SLOT]}]},
        "creation": {"to": None, "data": counter.CREATION, "gas": hex(300_000)},
        "no code": {"to": None, "data": None},
        "message": {"to": app.key.address, "data": None},
    }
    state, block = {app.contract: {"stateDiff": {_SLOT: f"0x{7:064x}"}}}, {"time": "0xffffffff"}
    for name, fields in options.items():
        yield name, "eth_call", _write(app) | fields, "latest"
        yield name, "eth_estimateGas", _write(app) | fields
        yield name, "debug_traceCall", _write(app) | fields, "latest", _TRACERS["call"]
    for method in ("eth_call", "eth_estimateGas"):
        yield "state overrides", method, {"to": app.contract, "data": counter.TOTAL}, "latest", state
        yield "block overrides", method, _write(app), "latest", None, block
    for name, option in {"stateOverrides": state, "blockOverrides": block, "txIndex": "0x0"}.items():
        yield name, "debug_traceCall", _write(app), number, _TRACERS["call"] | {name: option}


def about_the_pool(app):
    for name in ("pending", "unborn", "waiting", "node's pending"):
        yield from _about_a_transaction(name, app.hashes[name])
    yield from _about_a_block("Number", "pending")
    yield from _about_the_state(app, "pending", "pending")
    yield from _about_the_state(app, "latest", "latest")
    yield "context", "eth_call", {"to": app.context}, "pending"
    yield "node's", "eth_call", {"to": app.other, "data": counter.TOTAL}, "pending"
    yield "unborn", "eth_estimateGas", _write(app) | {"to": app.unborn}, "pending"
    for method in ("eth_pendingTransactions", "txpool_content", "txpool_inspect", "txpool_status"):
        yield "", method
    yield "sender", "txpool_contentFrom", app.key.address
    yield "nobody", "txpool_contentFrom", app.contract


def refused_transactions(app):
    for name, raw in {
        "used nonce": app.raws["call"],
        "known": app.raws["pending"],
        "known and waiting": app.raws["waiting"],
        "other chain": app.sign(6, chainId=0x99),
        "no chain": app.sign(6, chainId=None, gasPrice=0),
        "too little gas": app.sign(6, gas=100),
        "too little gas and waiting": app.sign(8, gas=100),
        "value": app.sign(6, value=1),
        "no transaction": "0x1234",
        "no hex": "0xzz",
    }.items():
        yield name, "eth_sendRawTransaction", raw
        yield name, "eth_sendRawTransactionSync", raw
    own = _write(app) | {"from": app.client.account}
    for name, fields in {
        "unknown account": {"from": app.key.address},
        "used nonce": {"nonce": "0x0"},
        "other chain": {"chainId": "0x99"},
        "too little gas": {"gas": "0x100"},
        "revert": {"data": "0x12345678", "gas": None},
        "no code": {"to": None, "data": None},
    }.items():
        yield name, "eth_sendTransaction", own | fields
    for method in ("eth_fillTransaction", "eth_signTransaction", "eth_resend"):
        yield "", method, own | {"nonce": "0x0", "gasPrice": "0x0"}


def filters(app):
    yield "", "eth_newFilter", {"address": app.contract, "fromBlock": app.receipt["blockNumber"]}
    yield "", "eth_newBlockFilter"
    yield "hashes", "eth_newPendingTransactionFilter"
    yield "full", "eth_newPendingTransactionFilter", True


def about_filters(made):
    for name, answer in made.items():
        for method in ("eth_getFilterChanges", "eth_getFilterLogs", "eth_uninstallFilter"):
            yield name, method, answer["result"]


def subscriptions(app):
    block = int(app.receipt["blockNumber"], 16)
    return {
        "logs": ("eth_subscribe", "logs", {"address": app.contract}),
        "heads": ("eth_subscribe", "newHeads"),
        "syncing": ("eth_subscribe", "syncing"),
        "pending hashes": ("eth_subscribe", "newPendingTransactions"),
        "pending transactions": ("eth_subscribe", "newPendingTransactions", True),
        "receipts": ("eth_subscribe", "transactionReceipts"),
        "receipts by hash": ("eth_subscribe", "transactionReceipts", {"transactionHashes": [app.next_hash]}),
        "traces": ("debug_subscribe", "traceChain", hex(block - 1), hex(block), _TRACERS["call"]),
    }

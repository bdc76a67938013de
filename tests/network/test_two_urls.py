"""Runs one application at the plain URL and at a group's URL, and compares all answers.

Each answer is equal, or its difference has a row in the reference. The methods are those that the node's geth has.
"""

import asyncio
import json
import re
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from support.networks import brought_up
from support.paths import ROOT
from support.private_client import Client, clients_of
from support.two_urls.application import Application
from support.two_urls.comparison import differences

pytestmark = pytest.mark.network

MODULES = ["eth", "debug", "txpool"]
NO_SUCH_METHOD = -32601

ROWS = {
    "node-signed": r".*\(node's\)\.(chainId|nonce)|\w+RawTransaction\w* \w+ node's.*",
    "block-gas": r"eth_(getBlockBy|getHeaderBy|subscribe heads).*: \.result\.(gasUsed|size)|eth_feeHistory.*Ratio"
    r"|.*\.cumulativeGasUsed",
    "receipt-fields": r".*: \.result\.(publicGasUsed|reason)",
    "public-block": r"debug_(getRaw(Block|Header|Receipts)|traceBlock|printBlock|executionWitness|dumpBlock"
    r"|accountRange|getModifiedAccounts\w+|subscribe) .*",
    "pending-block": r"\w+(AndIndex|Receipts|traceBlockByNumber) pending[\w ]*: refused|\w+ pending .*\.logsBloom",
    "free-gas": r"\w+ mined price: accepted|debug_traceCall mined access list: \.result\.gasUsed",
    "estimate": r"eth_estimateGas .*: \.result",
    "call-nonce": r"debug_traceCall mined (prestate.*SENDER.*|creation: \.result\.to)",
    "public-state": r"\w+(Proof|StorageValues|createAccessList|simulateV1|storageRangeAt) .*: (refused|\.error.*)",
    "call-options": r"\w+ mined (block ?[oO]verrides|txIndex|javascript tracer|input differs|no code): refused",
    "ether": r"\w+ \w+ value: \.error.*",
    "signing": r"eth_(fillTransaction|signTransaction|resend) pending: (refused|\.error.*)",
    "error-texts": r"(eth_send\w+ pending (\w+ chain|too little gas.*)|debug_traceCall mined future): \.error\.message",
}
"""The differences that each row of the reference allows, as `QUESTION: PATH`."""

BY_TIME = (
    r"eth_(blockNumber|new\w*Filter) .*: \.result|eth_syncing .*|eth_getFilterChanges later eth_newBlock.*: \.result"
    r"|eth_(subscribe|getFilter).*\.logIndex|txpool_.*NODE\.\d|eth_sendTransaction pending used nonce: \.error\.message"
)
"""Differences between any two runs, such as the block's number, or the nonces of the node's account."""

ABOUT_THE_CLIENT = """
    blockProfile chaindbCompact chaindbProperty clearTxpool cpuProfile dbAncient dbAncients dbGet discoveryV4Table
    freeOSMemory gcStats getAccessibleState getBadBlocks getTrieFlushInterval goTrace memStats mutexProfile preimage
    replayBadBlock setBlockProfileRate setGCPercent setHead setMemoryLimit setMutexProfileFraction
    setTrieFlushInterval stacks standardTraceBadBlockToFile standardTraceBlockToFile startCPUProfile startGoTrace
    stopCPUProfile stopGoTrace sync traceBadBlock traceBlockFromFile verbosity vmodule writeBlockProfile
    writeMemProfile writeMutexProfile subscribeSyncStatus
"""
"""Methods that concern geth's process, database or files. Many would harm the node, so they get only a bad request."""


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("urls") / "mynet"
    path.mkdir()
    rpc = {"http": {"modules": MODULES}, "ws": {"enabled": True, "modules": MODULES}, "dangerous_modules": ["debug"]}
    spec = {"name": "mynet", "nodes": {"validators": 1, "observers": 2}, "transaction_manager": {}, "rpc": rpc}
    (path / "quorumkit.yaml").write_text(json.dumps(spec | {"genesis": {"free_gas": True}}))
    with brought_up(path) as network:
        yield network


@pytest.fixture(scope="module")
def applications(network):
    node = clients_of(network)[1]
    both = [Application(network, node.url + path) for path in ("", node("quorumkit_privateGroup", ["node3"])["path"])]
    for each in both:
        each.answers = asyncio.run(each.run())
    return both


def methods_of_geth(network):
    """geth does not list its methods. So it is asked for each exported Go method in its program, with so many
    parameters that none can run."""
    (geth,) = (each for each in network.processes() if each.name() == "geth" and each.cwd().endswith("node2"))
    symbols = re.findall(rb"go-ethereum/[\w/]+\.\(\*\w+\)\.([A-Z]\w*)", Path(geth.exe()).read_bytes())
    names = {(each[:1].lower() + each[1:]).decode() for each in symbols}
    candidates = [each for m in MODULES for name in names for each in (f"{m}_{name}", f"{m}_subscribe {name}")]

    async def ask():
        async with await IpcRpc.connect(network.node(2) / "data/client.ipc") as rpc:
            for candidate in candidates:
                with pytest.raises(RpcError) as refusal:
                    await rpc.call(*candidate.split(), *[None] * 20)
                if refusal.value.code != NO_SUCH_METHOD and not candidate.endswith("subscribe"):
                    yield candidate

    async def collect():
        return {each async for each in ask()}

    return asyncio.run(collect())


def test_every_method_of_geth_is_asked(network, applications):
    others = methods_of_geth(network) - applications[0].asked
    assert {each.partition("_")[2] for each in others} == {*ABOUT_THE_CLIENT.split()}

    def refusal(application, method):
        with pytest.raises(RpcError) as error:
            application.client(method, *[None] * 20)
        return error.value.code, error.value.message.partition(method)[2]

    for method in others:
        assert refusal(applications[0], method) == refusal(applications[1], method)


def test_each_difference_has_a_row_in_the_reference(applications):
    plain, group = (each.answers for each in applications)
    found = {f"{name}: {path}": both for name in plain for path, *both in differences(plain[name], group[name])}
    unlisted = [each for each in found if not any(re.fullmatch(rule, each) for rule in [BY_TIME, *ROWS.values()])]
    assert not unlisted, "\n".join(f"{each}\n  {found[each][0]!s:.200}\n  {found[each][1]!s:.200}" for each in unlisted)

    needed = {row for row, rule in ROWS.items() if any(re.fullmatch(rule, each) for each in found)}
    table = (ROOT / "docs/reference/private-urls.md").read_text()
    assert {*re.findall(r"^\| `([a-z-]+)` \|", table, re.MULTILINE)} == {*needed, "nonces"}


def test_blocks_count_nonces_from_zero(applications):
    """The comparison counts all nonces from the group's first, and so cannot see the row `nonces`."""
    group = applications[1]
    (listed,) = group.client("eth_getBlockByHash", group.receipt["blockHash"], True)["transactions"]
    assert (listed["nonce"], group.client("eth_getTransactionByHash", listed["hash"])["nonce"]) == (
        "0x3",
        hex(group.first + 3),
    )


def test_public_url_says_where_private_transactions_are(network):
    with pytest.raises(RpcError, match="ask about private transactions at the node's plain URL"):
        Client(clients_of(network)[1].url + "/public")("eth_getQuorumPayload", "0x" + "00" * 64)

"""Connects tools and the JavaScript console to a network: `quorumkit connect` and `quorumkit console`."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from string import Template
from typing import Any
from urllib.parse import quote

from quorumkit.errors import NotRunningError, RpcError, UsageError
from quorumkit.ethereum.contracts import predeploys
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.api_keys import ApiKey
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec, gateway_url
from quorumkit.operations.applications.developer_accounts import developer_accounts
from quorumkit.operations.keys.api_keys import look_up_key
from quorumkit.operations.privacy.private_contracts import group_path
from quorumkit.platforms.base import Command, Tunnel
from quorumkit.platforms.nodes import OpenNetwork

NO_KEY = "0xYOUR_PRIVATE_KEY"
"""Placeholder for a private key that is unknown here."""
NO_ACCOUNT = "0xYOUR_ADDRESS"
NO_API_KEY = "YOUR_API_KEY"

_NO_SUCH_METHOD, _INVALID_PARAMS = -32601, -32602
"""Error codes of JSON-RPC 2.0."""


@dataclass(frozen=True)
class Connection:
    """Connection details of a node, for tools."""

    name: str
    """Name of the network."""
    chain_id: int
    url: str
    """JSON-RPC over HTTP."""
    ws_url: str | None = None
    """JSON-RPC over WebSocket, if enabled."""
    account: str | None = None
    """Address of an account that holds ether."""
    private_keys: Sequence[str] = ()
    """Keys of the developer accounts; the first is the key of `account`."""
    multicall3: str | None = None
    """Address of the Multicall3 contract, if the genesis has it."""
    evm_version: str | None = None
    """Newest EVM version that the network supports, if compilers default to a newer one (`Engine.evm_version`)."""
    price_is_zero: bool = False
    """Whether the network refuses transactions with a gas price."""
    long_extra_data: bool = False
    """Whether blocks have longer `extraData` than on Ethereum (`Consensus.long_extra_data`)."""
    blocks_on_demand: bool = False
    """Whether the network makes a block only when there are transactions."""
    confirmations: int = 0
    """Number of blocks that must follow a block before it is final."""
    parties: Sequence[str] = ()
    """Names of the nodes that get all that is sent to a private URL; empty for the node's own URL."""
    group_url: str | None = None
    """Private URL that follows the parties when they change; `url` is always for the parties that it names."""
    group_ws_url: str | None = None
    ordered_url: str | None = None
    """URL for indexers, which numbers a block's public and private logs in order; None if `url` does that."""

    def with_query(self, query: str) -> Connection:
        """Returns the connection with a query in all its URLs."""
        names = ("url", "ws_url", "group_url", "group_ws_url", "ordered_url")
        urls: dict[str, Any] = {name: getattr(self, name) for name in names}
        return replace(self, **{name: url and url + query for name, url in urls.items()})


def connection_to(
    spec: NetworkSpec, url: str, *, ordinal: int = 1, account: str | None = None, private_keys: Sequence[str] = ()
) -> Connection:
    """Returns the connection details of the node with JSON-RPC at `url`."""
    url = quote(url, safe=":/[]")  # escaped, as it comes from the nodes and is pasted into shells and programs
    return Connection(
        name=spec.name,
        chain_id=spec.chain_id,
        url=url,
        ws_url="ws" + url.removeprefix("http") if spec.serves_websocket(ordinal) else None,
        account=account,
        private_keys=private_keys,
        multicall3=predeploys()["multicall3"].address if "multicall3" in spec.genesis.predeploys else None,
        evm_version=spec.engine_profile.evm_version(free_gas=spec.gas_is_free),
        price_is_zero=spec.engine_profile.gas_is_always_free,
        long_extra_data=consensus_of(spec.consensus.kind).long_extra_data,
        blocks_on_demand=consensus_of(spec.consensus.kind).blocks_on_demand(spec.consensus),
        confirmations=consensus_of(spec.consensus.kind).replaceable_blocks(spec.nodes.validators),
    )


def snippet(tool: str, connection: Connection) -> str:
    """Returns the configuration for a tool (a key of `TOOLS`), to be pasted. A tool keeps its settings for long, so it
    gets the private URL that follows the parties."""
    if connection.group_url:
        connection = replace(connection, url=connection.group_url, ws_url=connection.group_ws_url)
    values = _values(connection)
    lines = [(line, Template(line).substitute(values)) for line in TOOLS[tool].splitlines()]
    # Drop lines that are empty for this network.
    return "".join(f"{text}\n" for line, text in lines if text or not line)


def _values(to: Connection) -> Mapping[str, str]:
    free, evm, long = to.price_is_zero, to.evm_version, to.long_extra_data
    return {
        "name": to.name,
        "key_of_name": to.name if to.name.isalnum() and not to.name[0].isdigit() else f"'{to.name}'",
        "chain_id": str(to.chain_id),
        "hex_chain_id": hex(to.chain_id),
        "url": to.url,
        "indexer_url": to.ordered_url or to.url,
        "shell_url": shlex.quote(to.url),
        "value": "0" if to.parties else "1",  # private transactions cannot send ether
        "confirmations": str(to.confirmations),
        "confirming_blocks": str(to.confirmations + 1),  # with the transaction's own
        "web3j_price": "BigInteger.ZERO" if free else "web3j.ethGasPrice().send().getGasPrice()",
        "account": to.account or NO_ACCOUNT,
        "private_key": to.private_keys[0] if to.private_keys else NO_KEY,
        "hardhat_keys": "\n".join(f"    '{key}'," for key in to.private_keys or [NO_KEY]),
        "export_ws": f"export ETH_WS_URL={shlex.quote(to.ws_url)}" if to.ws_url else "",
        "viem_ws": f", webSocket: ['{to.ws_url}']" if to.ws_url else "",
        "viem_contracts": f"  contracts: {{ multicall3: {{ address: '{to.multicall3}' }} }}," if to.multicall3 else "",
        "ethers_blocks": "provider.on('block', () => {})" if to.blocks_on_demand else "",
        "legacy_js": ", gasPrice: 0n" if free else "",
        "legacy_web3js": ", gasPrice: 0" if free else "",
        "legacy_python": ', "gasPrice": 0' if free else "",
        "legacy_cast": " --legacy --gas-price 0" if free else "",
        "hardhat_price": "  gasPrice: 0," if free else "",
        "hardhat_solidity": f"// and in the settings of `solidity`: evmVersion: '{evm}'" if evm else "",
        "export_evm": f"export FOUNDRY_EVM_VERSION={evm}" if evm else "",
        "middleware": "ExtraDataToPOAMiddleware, SignAndSendRawMiddlewareBuilder"
        if long
        else "SignAndSendRawMiddlewareBuilder",
        "poa_use": "w3.middleware_onion.inject(ExtraDataToPOAMiddleware, layer=0)" if long else "",
    }


TOOLS: Mapping[str, str] = {
    "env": """\
export ETH_RPC_URL=$shell_url
$export_ws
export CHAIN_ID=$chain_id
export ETH_FROM=$account
export PRIVATE_KEY=$private_key
""",
    "curl": """\
curl -s $shell_url -H 'Content-Type: application/json' \\
  -d '{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber","params":[]}'
""",
    "foundry": """\
export ETH_RPC_URL=$shell_url
export ETH_FROM=$account
$export_evm
cast block-number
cast send --private-key $private_key$legacy_cast --value $value $account
# in a project: forge create src/Counter.sol:Counter --broadcast --private-key $private_key$legacy_cast
# after the Amsterdam fork, `forge script --broadcast` needs --skip-simulation, as it computes too little gas itself
""",
    "hardhat": """\
// an entry for `networks` in hardhat.config
// add beside `networks`, or Ignition waits for five blocks: ignition: { requiredConfirmations: $confirming_blocks },
$hardhat_solidity
$key_of_name: {
  type: 'http',
  url: '$url',
  chainId: $chain_id,
$hardhat_price
  accounts: [
$hardhat_keys
  ],
},
""",
    "viem": """\
import { createPublicClient, createWalletClient, defineChain, http } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'

const chain = defineChain({
  id: $chain_id,
  name: '$name',
  nativeCurrency: { name: 'Ether', symbol: 'ETH', decimals: 18 },
  rpcUrls: { default: { http: ['$url']$viem_ws } },
$viem_contracts
})
const account = privateKeyToAccount('$private_key')
const wallet = createWalletClient({ account, chain, transport: http() })
const client = createPublicClient({ chain, transport: http(), pollingInterval: 500 })

const hash = await wallet.sendTransaction({ to: account.address, value: ${value}n$legacy_js })
const receipt = await client.waitForTransactionReceipt({ hash })
console.log(`in block $${receipt.blockNumber}`)
""",
    "ethers": """\
import { JsonRpcProvider, Wallet } from 'ethers'

const options = { staticNetwork: true, polling: true, pollingInterval: 500, cacheTimeout: -1 }
const provider = new JsonRpcProvider('$url', $chain_id, options)
$ethers_blocks
const wallet = new Wallet('$private_key', provider)

const sent = await wallet.sendTransaction({ to: wallet.address, value: ${value}n$legacy_js })
const receipt = await sent.wait()
console.log(`in block $${receipt.blockNumber}`)
provider.destroy()
""",
    "web3js": """\
import { Web3 } from 'web3'

const web3 = new Web3('$url')
const [account] = web3.eth.accounts.wallet.add('$private_key')

const transfer = { from: account.address, to: account.address, value: $value$legacy_web3js }
const receipt = await web3.eth.sendTransaction(transfer)
console.log(`in block $${receipt.blockNumber}`)
""",
    "web3py": """\
from web3 import Web3
from web3.middleware import $middleware

w3 = Web3(Web3.HTTPProvider("$url"))
$poa_use
account = w3.eth.account.from_key("$private_key")
w3.middleware_onion.inject(SignAndSendRawMiddlewareBuilder.build(account), layer=0)

sent = w3.eth.send_transaction({"from": account.address, "to": account.address, "value": $value$legacy_python})
receipt = w3.eth.wait_for_transaction_receipt(sent, poll_latency=0.2)
print("in block", receipt["blockNumber"])
""",
    "web3j": """\
import java.math.BigInteger;
import org.web3j.crypto.Credentials;
import org.web3j.protocol.Web3j;
import org.web3j.protocol.http.HttpService;
import org.web3j.tx.RawTransactionManager;
import org.web3j.tx.response.PollingTransactionReceiptProcessor;

public class Connect {
  public static void main(String[] args) throws Exception {
    var web3j = Web3j.build(new HttpService("$url"));
    var account = Credentials.create("$private_key");
    var receipts = new PollingTransactionReceiptProcessor(web3j, 500, 240);
    var manager = new RawTransactionManager(web3j, account, ${chain_id}L, receipts);

    var price = $web3j_price;
    var gas = BigInteger.valueOf(100_000);
    var sent = manager.sendTransaction(price, gas, account.getAddress(), "", BigInteger.valueOf($value));
    if (sent.hasError()) throw new RuntimeException(sent.getError().getMessage());
    var receipt = receipts.waitForTransactionReceipt(sent.getTransactionHash());
    System.out.println("in block " + receipt.getBlockNumber());
    web3j.shutdown();
  }
}
""",
    "ponder": """\
// an entry for `chains` in ponder.config.ts
$key_of_name: { id: $chain_id, rpc: '$indexer_url', pollingInterval: 500 },
""",
    "firefly": """\
# settings for FireFly's evmconnect, for $name (chain id $chain_id)
connector:
  url: '$url'
confirmations:
  required: $confirmations
""",
    "metamask": """\
Network name     $name
RPC URL          $url
Chain ID         $chain_id
Currency symbol  ETH
Private key      $private_key
""",
}
"""Configuration template of each tool, by the value of `--tool`, in the order of the help text."""


# Connects tools to a network: `quorumkit connect`.


@dataclass(frozen=True)
class Connecting:
    """Node to connect to, with the connection details."""

    node: NodeStatus
    connection: Connection
    tunnel: Tunnel | None
    """Tunnel that must run if the node's URL is not reachable from here."""
    by_gateway: bool = False
    """Whether the URL is the gateway's, which forwards to any ready node."""
    key: ApiKey | None = None
    """The node's entry for the API key in the URLs, if the key was checked."""


async def how_to_connect(
    network: OpenNetwork,
    *,
    name: str | None = None,
    private_for: Sequence[str] | None = None,
    api_key: str | None = None,
) -> Connecting:
    """Chooses the node to connect to: the named node, otherwise the gateway if there is one, otherwise the first ready
    node.

    With `private_for`, the connection is the node's private URL for these parties. The node is a party too, so the
    default is the first node, whatever its state. If the network requires API keys, the URLs contain `api_key`, or a
    placeholder; the default is then among the nodes that have this key.

    Raises:
        UsageError: there is no node with this name, the node lacks the key, or the network has no private URLs.
        NotRunningError: the node of a private URL does not run.
        CorruptFileError: the mnemonic of the developer accounts is invalid.
    """
    wanted = None if name is None else network.node(name)
    if private_for is not None:
        wanted = wanted or network.plan.nodes[0]
    statuses = await network.status()
    keys = await _look_up_key(network, api_key)
    holders = [each for each in statuses if keys.get(each.name)]
    status = next(each for each in statuses if each.name == wanted.name) if wanted else _first_fit(holders or statuses)
    if status.name in keys and keys[status.name] is None:
        raise _unknown_key(network, status.name, [each.name for each in holders])
    tunnel = network.tunnel(network.plan.node(status.ordinal))
    # The gateway forwards to any node, so all of them need the key.
    gateway = gateway_url(network.spec) if wanted is None and all(keys.values()) else None
    accounts = developer_accounts(network.directory)
    connection = connection_to(
        network.spec,
        gateway or (tunnel.url if tunnel else status.rpc_url),
        ordinal=status.ordinal,
        account=accounts[0].address if accounts else None,
        private_keys=[each.private_key for each in accounts],
    )
    if private_for is not None:
        connection = await _private_connection(network, status, connection, private_for)
    elif _has_private_urls(network.spec):
        connection = replace(connection, ordered_url=connection.url.rstrip("/") + "/ordered")
    if network.spec.rpc.api_keys:
        connection = connection.with_query("?key=" + quote(api_key or NO_API_KEY, safe=""))
    return Connecting(status, connection, tunnel, by_gateway=gateway is not None, key=keys.get(status.name))


def _is_token(spec: NetworkSpec, api_key: str) -> bool:
    """Whether the nodes take this for a token of the identity provider, as rpc/internal/auth does."""
    return spec.rpc.jwt is not None and api_key.count(".") == 2


async def _look_up_key(network: OpenNetwork, api_key: str | None) -> dict[str, ApiKey | None]:
    """See `look_up_key`. Empty if there is no key to check."""
    if not api_key or not network.spec.rpc.api_keys or _is_token(network.spec, api_key):
        return {}
    return await look_up_key(network, api_key)


def _unknown_key(network: OpenNetwork, name: str, holders: Sequence[str]) -> UsageError:
    add = f"add a key: quorumkit api-key add NAME --node {name}"
    return UsageError(
        f"{name} does not know the API key from --api-key or QUORUMKIT_API_KEY",
        hint=f"it is a key of {', '.join(holders)}: use --node {holders[0]}, or {add}" if holders else add,
    )


def _has_private_urls(spec: NetworkSpec) -> bool:
    support = spec.engine_profile.private_transactions
    return spec.transaction_manager is not None and support is not None and support.rpc_server


def private_path(spec: NetworkSpec, parties: Sequence[str]) -> str:
    """Returns the path of the private URL for these node names or TM public keys.

    Raises:
        UsageError: the network has no private URLs, or there are no parties.
    """
    support = spec.engine_profile.private_transactions
    if spec.transaction_manager is None or support is None:
        raise UsageError(
            f"{spec.name} has no private transactions",
            hint="create it with --private, or add `transaction_manager: {}` to quorumkit.yaml and run "
            "`quorumkit up --restart`",
        )
    if not support.rpc_server:
        raise UsageError(f"{spec.engine.kind} has no private URLs", hint="set privateFor in each transaction")
    if not parties:
        raise UsageError("a private URL needs at least one party", hint="name nodes, such as node2,node4")
    return "/private/" + ",".join(quote(party, safe="") for party in parties)


async def _private_connection(
    network: OpenNetwork, node: NodeStatus, public: Connection, parties: Sequence[str]
) -> Connection:
    """Returns the connection to a node's private URL. Only the node knows the chain id of the parties' group."""
    parties = [f"node{party}" if party.isdecimal() else party for party in parties]
    path = private_path(network.spec, parties)
    if not node.started:
        raise NotRunningError(
            f"{node.name} is {node.state}, and only a running node knows the chain id of a private URL",
            hint="start the network: quorumkit up",
        )
    async with await network.connect(network.plan.node(node.ordinal)) as rpc:
        try:
            group = await rpc.call("quorumkit_privateGroup", parties)
        except RpcError as error:
            if error.code == _INVALID_PARAMS:
                raise UsageError(error.message.replace("quorumkit_privateGroup", "--private-for")) from None
            if error.code == _NO_SUCH_METHOD:
                raise UsageError(
                    f"{node.name} runs a release without private URLs",
                    hint="restart it: quorumkit up --restart",
                ) from None
            raise
    with expecting(f"{node.name}: quorumkit_privateGroup"):
        chain_id, names = int(group["chainId"], 16), [str(name) for name in group["names"]]
    url, ws_url = public.url.rstrip("/"), public.ws_url and public.ws_url.rstrip("/")
    private = replace(public, url=url + path, ws_url=ws_url and ws_url + path, chain_id=chain_id, parties=names)
    if "path" not in group:  # an earlier release
        return private
    return replace(private, group_url=url + group_path(chain_id), group_ws_url=ws_url and ws_url + group_path(chain_id))


def _first_fit(statuses: Sequence[NodeStatus]) -> NodeStatus:
    return next((status for status in statuses if status.ready), statuses[0])


# Opens a node's JavaScript console: `quorumkit console`.


WITHOUT_CLIENT = ("stopped", "exchanging", "admitting", "failed", "restarting")
"""States of a node whose client is not running."""
_CLIENT_START_TIMEOUT = 30.0  # seconds


def console_command(network: OpenNetwork, node: Node, *, execute: str | None) -> Command:
    """Returns the command that opens the console, or with `execute` evaluates this JavaScript. Waits for a client that
    is starting.

    Raises:
        NotRunningError: the node's client is not running.
    """
    (status,) = [one for one in asyncio.run(network.status()) if one.name == node.name]
    if status.state == "starting":
        asyncio.run(
            network.until(
                lambda statuses: all(one.name != node.name or one.state != "starting" for one in statuses),
                timeout=_CLIENT_START_TIMEOUT,
            )
        )
    if status.state in WITHOUT_CLIENT:
        why = f" ({status.error})" if status.error else ""
        start = f"start it: quorumkit node start {node.name}"
        raise NotRunningError(
            f"{node.name} is {status.state}, so its client has no console{why}",
            hint=start if status.state == "stopped" else None,
        )
    return network.console(node, execute=execute)

// Follows the settings of `quorumkit connect`, which define `account`, `wallet` and `client`.
import { parseEventLogs } from 'viem'

const { ABI, IMPLEMENTATION, PROXY, SIGNER } = process.env
const abi = JSON.parse(ABI)
const sender = SIGNER === 'node' ? (await client.request({ method: 'eth_accounts' }))[0] : account
const mined = async (hash) => client.waitForTransactionReceipt({ hash: await hash })
const deploy = async (bytecode) => (await mined(wallet.deployContract({ account: sender, abi, bytecode }))).contractAddress
const address = await deploy(PROXY.replace('ADDRESS', (await deploy(IMPLEMENTATION)).slice(2)))
const { logs } = await mined(wallet.writeContract({ account: sender, address, abi, functionName: 'add', args: [7n] }))
const [event] = parseEventLogs({ abi, logs })
const [total] = await client.multicall({ contracts: [{ address, abi, functionName: 'total' }], allowFailure: false })
console.log(address, Number(event.args.total), Number(total))

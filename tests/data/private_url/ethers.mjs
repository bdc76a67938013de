// Follows the settings of `quorumkit connect`, which define `provider` and `wallet`.
import { Contract, ContractFactory } from 'ethers'

const { ABI, IMPLEMENTATION, PROXY, SIGNER } = process.env
const signer = SIGNER === 'node' ? await provider.getSigner() : Wallet.createRandom(provider)
const implementation = await new ContractFactory(ABI, IMPLEMENTATION, signer).deploy()
const proxyCode = PROXY.replace('ADDRESS', implementation.target.slice(2))
const proxy = await new ContractFactory([], proxyCode, signer).deploy()
// Nothing has waited for a block so far, and ethers computed both addresses itself.
const counter = new Contract(proxy.target, ABI, signer)
const { logs, blockNumber } = await (await counter.add(7)).wait()
const [event] = await counter.queryFilter('Added', blockNumber)
if (event.transactionHash !== logs[0].transactionHash) throw new Error('the event has another hash than its receipt')
console.log(proxy.target, Number(event.args.total), Number(await counter.total()))
provider.destroy()

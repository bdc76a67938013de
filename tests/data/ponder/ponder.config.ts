import { createConfig } from 'ponder'
import { erc20Abi } from 'viem'

const tokens = JSON.parse(process.env.TOKENS!)
const each = (describe) => Object.fromEntries(Object.entries(tokens).map(([name, token]) => [name, describe(name, token)]))

export default createConfig({
  chains: each((_, { id, rpc }) => ({ id, rpc, pollingInterval: 500 })),
  contracts: each((chain, { address, startBlock }) => ({
    chain, address, startBlock, abi: erc20Abi, includeTransactionReceipts: true, includeCallTraces: true,
  })),
})

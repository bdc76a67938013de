import { createConfig } from 'ponder'
import { erc20Abi } from 'viem'

const tokens = JSON.parse(process.env.TOKENS!)
const each = (describe) => Object.fromEntries(Object.entries(tokens).map(([name, token]) => [name, describe(name, token)]))

export default createConfig({
  database: { kind: 'pglite', directory: `.ponder/${process.env.NAME}` },
  chains: Object.fromEntries(Object.values(tokens).map(({ id, rpc }) => [`chain${id}`, { id, rpc, pollingInterval: 500 }])),
  contracts: each((_, { id, address, startBlock, onlyEvents }) => ({
    chain: `chain${id}`, address, startBlock, abi: erc20Abi, includeTransactionReceipts: !onlyEvents, includeCallTraces: !onlyEvents,
  })),
})

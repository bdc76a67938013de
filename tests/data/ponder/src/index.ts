import { ponder } from 'ponder:registry'
import { transfer } from 'ponder:schema'

for (const [token, { onlyEvents }] of Object.entries(JSON.parse(process.env.TOKENS!))) {
  const store = (kind, { id, transaction: { hash, from, to } }, amount, { db }) =>
    db.insert(transfer).values({ id, token, kind, hash, sender: from, target: to, amount: Number(amount) })

  ponder.on(`${token}:Transfer`, async ({ event, context }) => {
    const isCall = onlyEvents ? event.transaction.to !== null : event.transactionReceipt.contractAddress === null
    if (isCall) await store('event', event, event.args.value, context)
  })
  if (onlyEvents) continue
  ponder.on(`${token}.transfer()`, async ({ event, context }) => {
    await store('call', event, event.args[1], context)
  })
}

import { onchainTable } from 'ponder'

export const transfer = onchainTable('transfer', (t) => ({
  id: t.text().primaryKey(),
  token: t.text(),
  kind: t.text(),
  hash: t.hex(),
  sender: t.hex(),
  target: t.hex(),
  amount: t.integer(),
}))

import { Hono } from 'hono'
import { db } from 'ponder:api'
import { transfer } from 'ponder:schema'

export default new Hono().get('/transfers', async (c) => c.json(await db.select().from(transfer)))

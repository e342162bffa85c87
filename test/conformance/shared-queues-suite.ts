/**
 * Functions of `transaction` and `update` that share a queue of the application with other requests.
 * Such a queue runs one request's task in the asynchronous context of another, so that context does
 * not tell who has made a call. The library and the client must both pass.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store, StrongBucket } from '../../src/client/api/store.ts'

type Task = () => Promise<unknown>
type Schedule = (task: Task) => Promise<unknown>

/** Starts each waiting task from the end of an earlier one, in the context of that one's caller. */
function pool(size: number): Schedule {
  const waiting: (() => void)[] = []
  let running = 0
  const startNext = (): void => {
    if (running < size) waiting.shift()?.()
  }
  return (task) =>
    new Promise((resolve, reject) => {
      waiting.push(async () => {
        running++
        await task().then(resolve, reject)
        running--
        startNext()
      })
      startNext()
    })
}

/** Starts the tasks of one iteration of the event loop together, in the context of the first caller. */
function batcher(): Schedule {
  const batch: (() => void)[] = []
  const flush = (): void => {
    for (const start of batch.splice(0)) start()
  }
  return (task) =>
    new Promise((resolve) => {
      if (batch.push(() => resolve(task())) === 1) setImmediate(flush)
    })
}

const schedulers: Record<string, () => Schedule> = { queue: () => pool(1), pool: () => pool(3), batcher }

/** Each takes one item from the stock, and awaits `work` between its read and its write. */
const sales: Record<string, (strong: StrongBucket, key: string, work: Task) => Promise<unknown>> = {
  update: (strong, key, work) => strong.update<number>(key, (stock = 0) => work().then(() => stock - 1)),
  transaction: (strong, key, work) =>
    strong.transaction(async (tx) => {
      const stock = (await tx.get(key))!.json<number>()
      await work()
      tx.put(key, stock - 1)
    }),
}

export function sharedQueuesSuite(name: string, open: () => Store): void {
  for (const [kind, sell] of Object.entries(sales)) {
    for (const [scheduler, create] of Object.entries(schedulers)) {
      test(`${name}: ${kind} and an increment of its key both succeed if they share a ${scheduler}`, async () => {
        const [strong, key, schedule] = [open().bucket('strong'), `stock of ${kind} ${scheduler}`, create()]
        await strong.put(key, 10)
        const [scheduled, queued] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
        const sale = sell(strong, key, async () => {
          // Three tasks fill the pool, so the increment has to wait for one of them.
          const tasks = [1, 2, 3].map(() => schedule(() => queued.promise))
          scheduled.resolve()
          await Promise.all(tasks)
          await schedule(() => strong.get(key))
        })
        await scheduled.promise
        const delivery = schedule(() => strong.increment(key, 5))
        queued.resolve()
        await Promise.all([sale, delivery])
        assert.equal((await strong.get(key))?.content, 14)
      })
    }
  }

  for (const [scheduler, create] of Object.entries(schedulers)) {
    test(`${name}: functions that read and write their key through a shared ${scheduler} succeed (slow)`, async () => {
      const [strong, key, schedule] = [open().bucket('strong'), `status ${scheduler}`, create()]
      const calls = Array.from({ length: 6 }, () =>
        strong.transaction(async (tx) => {
          await schedule(() => strong.get(key))
          await schedule(() => strong.update(key, () => 'running'))
          tx.put(key, 'done')
        }),
      )
      await Promise.all(calls)
      assert.equal((await strong.get(key))?.content, 'done')
    })
  }
}

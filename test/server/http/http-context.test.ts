import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { HttpContext } from '../../../src/server/http/http-context.ts'
import type { Listener } from '../../../src/server/listener.ts'
import { Harness, limitsFor } from './http-harness.ts'

for (const [what, size] of [
  ['memory', { bytes: 100_000, operations: 1 }],
  ['operations', { bytes: 0, operations: 1000 }],
] as const) {
  test(`The batches of one user wait for ${what}, and those of another pass them`, async () => {
    const { options } = new Harness({ limits: { ...limitsFor(1024), pendingResponseBytesMax: 1_000_000 } })
    const context = new HttpContext(options, {} as Listener)
    const running: { user: string; end: () => void }[] = []
    for (const user of [...Array(50).fill('mallory'), 'alice']) {
      const task = () => new Promise<void>((end) => running.push({ user, end }))
      void context.bulkQueue.run(user, task, { resources: context.bulkResources(user, size.bytes, size.operations) })
    }
    assert.ok(running.length < 10 && running.at(-1)!.user === 'alice')
    for (const { end } of running) await setImmediate(end())
    assert.deepEqual([running.length, options.admission.requests.used], [51, 0])
  })
}

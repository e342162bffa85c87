/** Puts all keys of memory-plan.test.ts or deletes every second one, prints the peak memory, and ends by a kill. */
import { writeSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import type { BatchOperation } from '../../../src/client/api/store.ts'
import type * as Library from '../../../src/index.ts'

export type Phase = {
  readonly library: string
  readonly options: Library.OpenOptions
  readonly op: 'put' | 'delete'
  readonly keys: number
}

/** `applicationBytes` is the part of `peakBytes` that this program took, and not the store. */
export type Peak = { readonly peakBytes: number; readonly applicationBytes: number }

const { library, options, op, keys } = JSON.parse(process.argv[2]!) as Phase
const { open } = (await import(library)) as typeof Library
const store = await open(options)
const value = crypto.getRandomValues(new Uint8Array(100))
let next = 0
let applicationBytes = 0

async function sendBatches(): Promise<void> {
  while (next < keys) {
    let batch: BatchOperation[] = []
    for (; batch.length < 500; next += op === 'put' ? 1 : 2) {
      const key = `user:${(Math.imul(Math.floor(next / 10), 0x9e3779b1) >>> 0).toString(16)}:i${next % 10}`
      batch.push(op === 'put' ? { op, key, value } : { op, key })
    }
    while (batch.length > 0) {
      const results = await store.batchSettled(batch)
      for (const { error } of results) if (error !== undefined && !error.retryable) throw error
      batch = batch.filter((_, at) => results[at]!.error !== undefined)
      if (batch.length > 0) await delay(20)
    }
    applicationBytes = Math.max(applicationBytes, process.memoryUsage().heapTotal)
  }
}

await Promise.all(Array.from({ length: 4 }, sendBatches))
const peakBytes = 1024 * process.resourceUsage().maxRSS
writeSync(1, `${JSON.stringify({ peakBytes, applicationBytes } satisfies Peak)}\n`)
process.kill(process.pid, 'SIGKILL')

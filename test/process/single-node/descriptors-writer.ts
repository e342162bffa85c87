/**
 * An application that runs out of file descriptors while it writes. It takes all free descriptors,
 * writes more than the current log segments can hold, releases the descriptors, and writes again.
 * Prints one line of JSON.
 */
import { closeSync, openSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { SunwiseError } from '../../../src/base/errors.ts'
import { open } from '../../../src/index.ts'

const [directory] = process.argv.slice(2)
const store = await open({ dir: directory!, shards: 1, memoryBytes: 128 * 1024 * 1024, durability: 'os' })
const value = new Uint8Array(100_000)
const held = new Set<string>()
const refusals = new Map<string, number>()

async function write(from: number, to: number): Promise<void> {
  for (let index = from; index < to; index++) {
    try {
      await store.put(`key ${index}`, value)
      held.add(`key ${index}`)
    } catch (error) {
      const code = error instanceof SunwiseError ? error.code : String(error)
      refusals.set(code, (refusals.get(code) ?? 0) + 1)
      await sleep(2)
    }
  }
}

await write(0, 100)
const taken: number[] = []
try {
  for (;;) taken.push(openSync('/dev/null', 'r'))
} catch {
  // All descriptors are taken.
}
await write(100, 500)
const refusedThen = Object.fromEntries(refusals)
for (const descriptor of taken) closeSync(descriptor)
const before = held.size
const byMs = performance.now() + 60_000
for (let from = 1000; held.size < before + 1000 && performance.now() < byMs; from += 100) await write(from, from + 100)
const regained = held.size - before
let lost = 0
for (const key of held) if ((await store.get(key)) === undefined) lost++
await store.close()
console.log(JSON.stringify({ refusedThen, regained, lost }))

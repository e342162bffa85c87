/** The mix of the large cluster notices a store that loses writes or fails requests. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Dataset, mixValueBytes } from '../../native-free-bench/load/dataset.ts'
import type { Failure } from '../../native-free-bench/load/sustained-load.ts'
import { ClientMix, type MixClient } from '../../native-free-bench/soak/client-mix.ts'

const records = 20
const data = new Dataset(records, mixValueBytes)

/** Returns the mix on a filled store. `put` decides what happens to a write. */
function mixWith(put: (apply: () => void) => void): ClientMix {
  const written = new Map<string, Buffer>()
  const client = {
    get: async (key: string) => ({ value: written.get(key) ?? data.value(Number(key)) }),
    put: async (key: string, value: Buffer) => put(() => written.set(key, value)),
  }
  return new ClientMix(records, [], () => client as unknown as MixClient)
}

/** Sends 220 requests, of which 20 are writes. Returns the kinds of their failures. */
async function send(mix: ClientMix): Promise<string[]> {
  const kinds = new Set<string>()
  for (let count = 0; count < 220; count++) {
    const failure = await new Promise<Failure | undefined>((resolve) => mix.send(resolve))
    if (failure !== undefined) kinds.add(`${failure.operation} ${failure.code}`)
  }
  return [...kinds]
}

test('ClientMix accepts a store that keeps its writes', async () => {
  const mix = mixWith((apply) => apply())
  assert.deepEqual(await send(mix), [])
  assert.match(await mix.readBack(100), /^All of 20 records .* [1-9]\d* were chosen from the writes/)
})

test('ClientMix notices a lost write, under load and when it reads back', async () => {
  const mix = mixWith(() => {})
  assert.deepEqual(await send(mix), ['get WRONG_VALUE'])
  await assert.rejects(mix.readBack(1), /did not read back\. The key \d+ has an old or a wrong value/)
})

test('ClientMix counts a failed write, and accepts either value afterwards', async () => {
  let writes = 0
  const mix = mixWith((apply) => {
    if (writes++ % 2 === 0) apply()
    throw Object.assign(new Error('It took too long'), { code: 'TIMEOUT' })
  })
  assert.deepEqual(await send(mix), ['put TIMEOUT'])
})

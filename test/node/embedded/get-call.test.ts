import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { noOptions, unchanged } from '../../../src/client/api/transport.ts'
import { open } from '../../../src/index.ts'
import type { Callback } from '../../../src/model/requests.ts'
import { LocalTransport } from '../../../src/node/embedded/local-transport.ts'
import { RecordedCall } from '../../../src/node/embedded/recorded-call.ts'
import { allocatedBytes } from '../../support/allocated-bytes.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'

const options = () => ({ dir: temporaryPath(), shards: 1, memoryBytes: 96 * 1024 * 1024 })

test('Reads that end at once, fail or wait each get their own result, and are counted with their own key', async () => {
  const counted: string[] = []
  const waiting: (() => void)[] = []
  const get = (_bucket: unknown, key: Uint8Array, _options: unknown, done: Callback<unknown>): void => {
    const name = Buffer.from(key).toString()
    const respond = (): void => done(undefined, { name, values: [] })
    if (name === 'fail') done(new SunwiseError('OVERLOADED', 'Busy'), undefined)
    else if (name.startsWith('cold')) waiting.push(respond)
    else respond()
  }
  const call = (...args: unknown[]) => counted.push(Buffer.from((args.at(-1) as RecordedCall).keyAt(0)).toString())
  const embedded = {
    info: {},
    runtime: { buckets: { version: 1, find: () => ({ id: 1 }) } },
    parts: { router: { get } },
    counters: { beginCall: () => 0, call },
    recordedCall: new RecordedCall(),
  }
  const transport = new LocalTransport(embedded as never, 'default')
  const read = (key: string) => transport.get(key, noOptions, unchanged)
  const found = (name: string) => ({ name, values: [] })

  assert.deepEqual(read('warm1'), found('warm1'))
  const cold = [read('cold1'), read('cold2')]
  await assert.rejects(read('fail') as Promise<unknown>, { code: 'OVERLOADED' })
  assert.deepEqual(read('warm2'), found('warm2'))
  for (const respond of waiting) respond()
  assert.deepEqual(await Promise.all(cold), [found('cold1'), found('cold2')])
  assert.deepEqual(counted, ['warm1', 'fail', 'warm2', 'cold1', 'cold2'])
})

test('An entry keeps its value, ETag and context after later reads and writes (slow)', async () => {
  await using store = await open(options())
  const values = [0, 1, 2, 3, 100, 225, 4095, 4096, 4097].map((length) => 'x'.repeat(length))
  const keys = values.map((_, index) => `key${index}`)
  const written = await Promise.all(keys.map((key, index) => store.put(key, values[index]!)))
  const entries = await Promise.all(keys.map((key) => store.get(key)))
  const contexts = await Promise.all(keys.map(async (key) => (await store.get(key))!.context))
  await Promise.all(keys.map((key) => store.put(key, 'y'.repeat(1000))))
  for (let round = 0; round < 20; round++) for (const key of keys) await store.get(key)
  for (const [index, entry] of entries.entries()) {
    const { value, etag, context } = entry!
    assert.deepEqual([entry!.text(), etag, context], [values[index], written[index]!.etag, contexts[index]])
    assert.deepEqual(structuredClone(entry)!.value, value)
    await store.put(keys[index]!, 'concurrent', { context })
    assert.equal((await store.get(keys[index]!))!.values.length, 2)
  }
})

const bytesMax = 1200

test(`A get from memory allocates at most ${bytesMax} bytes (slow)`, async () => {
  await using store = await open(options())
  await store.put('key', 'x'.repeat(100))
  const reads = 20_000
  const run = async (): Promise<void> => {
    for (let read = 0; read < reads; read++) void store.get('key')
  }
  // The first runs compile the code.
  let leastBytes = Number.POSITIVE_INFINITY
  for (let runs = 0; runs < 50 && leastBytes > bytesMax; runs++)
    leastBytes = Math.min(leastBytes, (await allocatedBytes(run)) / reads)
  assert.ok(leastBytes <= bytesMax, `${Math.round(leastBytes)} bytes per read`)
})

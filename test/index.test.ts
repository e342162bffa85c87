/**
 * The library as an application uses it, with real threads and files. Most tests share one store,
 * each with its own keys. Tests of opening and closing have their own directories.
 */

import assert from 'node:assert/strict'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { keyToBytes } from '../src/client/api/to-bytes.ts'
import {
  type AvailableBucket,
  type BatchOperation,
  type Entry,
  type Key,
  type LocalStore,
  type OpenOptions,
  open,
  type StrongBucket,
  type SyncReads,
} from '../src/index.ts'
import { partitionOfKey } from '../src/model/slots.ts'
import { propertiesOf } from './support/buckets.ts'
import { textOf, toBytes } from './support/bytes.ts'
import { hasCode, rejectsWith } from './support/errors.ts'
import { fc } from './support/property.ts'
import { temporaryPath } from './support/temporary-directory.ts'
import { runProcess } from './support/test-process.ts'
import { until } from './support/wait.ts'
import { scale } from './tier.ts'

const MiB = 1024 * 1024

const openAt = (dir: string, options: Partial<OpenOptions> = {}): Promise<LocalStore> =>
  open({ dir, shards: 1, memoryBytes: 288 * MiB, ...options })

let store: LocalStore
let strong: StrongBucket & SyncReads

before(async () => {
  store = await openAt(temporaryPath(), { shards: 2 })
  strong = store.bucket('strong')
})

after(async () => {
  await store.close()
})

const textsOf = (entry: Entry | undefined): string[] => (entry?.values ?? []).map((value) => value.text()).sort()

async function keysOf(bucket: AvailableBucket, prefix?: Key): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of bucket.list(prefix === undefined ? {} : { prefix })) keys.push(key)
  return keys.sort()
}

// Values.

test('Store.get() returns the bytes, content type and receipt of a put', async () => {
  const written = await store.put('plain', toBytes('value'), { contentType: 'text/x-test' })
  const entry = await store.get('plain')
  assert.ok(entry)
  assert.equal(textOf(entry.value), 'value')
  assert.equal(entry.contentType, 'text/x-test')
  assert.equal(entry.etag, written.etag)
  assert.deepEqual(entry.context, written.context)
  assert.deepEqual(
    entry.values.map((value) => value.text()),
    ['value'],
  )
  assert.equal(entry.expiresAtMs, undefined)
  assert.deepEqual(entry.receipt, { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 1, siblings: 1 })
  assert.deepEqual(written.receipt, entry.receipt)
  assert.equal(written.siblings, 1)
  assert.equal((await store.get('plain'))!.contentType, 'text/x-test')
})

test('Store.get(), getSync() and getInto() report an absent key', async () => {
  assert.equal(await store.get('absent'), undefined)
  assert.equal(store.getSync('absent'), undefined)
  assert.equal(store.getInto(toBytes('absent'), new Uint8Array(8)), -1)
})

test('Store.put() overwrites, also with shorter, longer and empty values', async () => {
  for (const value of ['a', 'longer than before', '', 'b']) {
    await store.put('overwritten', value)
    assert.equal(textOf((await store.get('overwritten'))!.value), value)
    assert.equal(textOf(store.getSync('overwritten')), value)
  }
})

test('Store.getSync() sees a write as soon as its promise is fulfilled', async () => {
  for (let index = 0; index < 200; index++) {
    await store.put('fresh', String(index), { durability: 'os' })
    assert.equal(textOf(store.getSync('fresh')), String(index))
  }
})

test('Store.getInto() writes at the start of the given view, aligned or not', async () => {
  await store.put('k', 'abcdefg')
  const key = toBytes('k')
  const whole = new Uint8Array(64)
  for (const [start, length] of [
    [0, 8],
    [8, 16],
    [3, 20],
    [12, 7],
  ] as const) {
    whole.fill(46)
    assert.equal(store.getInto(key, whole.subarray(start, start + length)), 7)
    assert.equal(new TextDecoder().decode(whole.subarray(start, start + 7)), 'abcdefg')
    assert.ok(whole.subarray(0, start).every((byte) => byte === 46))
  }
})

test('A read receipt reports durable only while no write skipped the sync (slow)', async () => {
  await using fresh = await openAt(temporaryPath(), { shards: 1 })
  assert.equal((await fresh.put('synced', '1')).receipt.durable, true)
  assert.equal((await fresh.get('synced'))!.receipt.durable, true)
  // The first such write is still synced, while the catalog records that later ones are not.
  for (let tries = 0; tries < 1000; tries++) {
    if (!(await fresh.put('unsynced', '2', { durability: 'os' })).receipt.durable) break
  }
  assert.equal((await fresh.put('unsynced', '3', { durability: 'os' })).receipt.durable, false)
  assert.equal((await fresh.get('unsynced'))!.receipt.durable, false)
})

test('Store.getInto() copies the value or returns the size needed', async () => {
  await store.put('copied', 'twelve bytes')
  const into = new Uint8Array(12)
  assert.equal(store.getInto(toBytes('copied'), into), 12)
  assert.equal(store.getInto('copied', into), 12, 'A key may be text')
  assert.equal(textOf(into), 'twelve bytes')
  const small = new Uint8Array(11).fill(7)
  assert.equal(store.getInto(toBytes('copied'), small), -2 - 12)
  assert.equal(store.getInto(toBytes('copied'), new Uint8Array(0)), -2 - 12)
})

test('A string key is the same key as its UTF-8 bytes', async () => {
  for (const key of ['ascii', 'grüße', '日本語', '🌞'.repeat(40), 'x'.repeat(100)]) {
    await store.put(key, key)
    assert.equal(textOf((await store.get(toBytes(key)))!.value), key)
    assert.equal(textOf(store.getSync(toBytes(key))), key)
    await store.put(toBytes(key), 'by bytes')
    assert.equal(textOf(store.getSync(key)), 'by bytes')
  }
})

test('A string with a lone surrogate is not a valid key', async () => {
  const half = 'x\ud800'
  await rejectsWith(store.put(half, 'value'), 'BAD_KEY')
  await rejectsWith(store.get(half), 'BAD_KEY')
  await rejectsWith(store.delete(half), 'BAD_KEY')
  await rejectsWith(store.batch([{ op: 'get', key: half }]), 'BAD_KEY')
  assert.throws(() => store.getSync(half), hasCode('BAD_KEY'))
  assert.throws(() => store.getInto(half, new Uint8Array(9)), hasCode('BAD_KEY'))
})

test('Any view or buffer works as key and value in every call (slow)', async () => {
  const floats = new Float32Array([0.25, -1.5, 3.75])
  const raw = new Uint8Array(floats.buffer.slice(0))
  const forms: readonly (readonly [string, Exclude<Key, string>])[] = [
    ['Float32Array', floats],
    ['Uint16Array', new Uint16Array(floats.buffer)],
    ['BigInt64Array', new BigInt64Array(raw.slice(0, 8).buffer)],
    ['DataView of a part', new DataView(floats.buffer, 1, 7)],
    ['ArrayBuffer', floats.buffer],
    ['SharedArrayBuffer', new SharedArrayBuffer(3)],
    // Test runners and vm contexts have their own classes.
    ['array of another realm', runInNewContext('new Uint16Array([1, 2, 258])')],
    ['buffer of another realm', runInNewContext('new Uint8Array([7, 8]).buffer')],
  ]
  for (const [name, form] of forms) {
    const covered = ArrayBuffer.isView(form)
      ? Buffer.from(form.buffer, form.byteOffset, form.byteLength)
      : Buffer.from(form)
    const wanted = Uint8Array.from(covered)
    await store.put(`as ${name}`, form)
    assert.deepEqual(store.getSync(`as ${name}`), wanted, name)
    await store.put(form, name)
    assert.equal(textOf(store.getSync(wanted)), name)
    assert.equal(textOf(store.getSync(form)), name)
    assert.equal(textOf((await store.get(form))?.value), name)
    const [put, got] = await store.batch([
      { op: 'put', key: form, value: form },
      { op: 'get', key: form },
    ])
    assert.equal(put?.error, undefined)
    assert.deepEqual(got?.entry?.value, wanted, name)
    const into = new Uint16Array(16)
    assert.equal(store.getInto(form, into), wanted.length, name)
    assert.deepEqual(new Uint8Array(into.buffer, 0, wanted.length), wanted, name)
    assert.equal(store.getInto(form, new DataView(into.buffer)), wanted.length, name)
    const listed = await Array.fromAsync(store.list({ prefix: form }))
    assert.deepEqual(
      listed.map(({ keyBytes, value }) => [keyBytes, value]),
      [[wanted, wanted]],
      name,
    )
    await store.delete(form)
    assert.equal(store.getSync(wanted), undefined)
  }
})

test('A key that is neither text nor bytes is refused in every call, and nothing is written', async () => {
  const gone = new Uint8Array([1, 2, 3])
  structuredClone(gone.buffer, { transfer: [gone.buffer] })
  for (const wrong of [[1, 2], { length: 2 }, 7, null, undefined, new String('a'), true, gone, gone.buffer]) {
    const bad = wrong as never
    for (const call of [
      store.get(bad),
      store.put(bad, 'v'),
      store.delete(bad),
      store.batch([{ op: 'get', key: bad }]),
    ]) {
      await rejectsWith(call, 'BAD_KEY')
    }
    assert.throws(() => store.getSync(bad), hasCode('BAD_KEY'))
    assert.throws(() => store.getInto('untouched', bad), hasCode('BAD_REQUEST'))
  }
  for (const value of ['half \ud800', `${'long '.repeat(30)}\udc00`, gone, gone.buffer, undefined]) {
    await rejectsWith(store.put('untouched', value as Uint8Array), 'BAD_REQUEST')
  }
  await store.put('untouched', 'value')
  for (const op of ['PUT', 'del', undefined]) {
    await rejectsWith(store.batch([{ op, key: 'untouched' } as never]), 'BAD_REQUEST')
  }
  assert.equal(textOf(store.getSync('untouched')), 'value')
})

test('Durations may be fractional but must be numbers', async () => {
  const [timeoutMs, ttlMs] = [1.1 * 3000, 3_600_000 / 7]
  const { expiresAtMs } = await store.put('computed', 'value', { timeoutMs, ttlMs })
  assert.ok(Number.isInteger(expiresAtMs))
  assert.equal(textOf((await store.get('computed', { timeoutMs }))?.value), 'value')
  await store.putBucket('computed', { ttlMs })
  assert.equal((await propertiesOf(store, 'computed')).ttlMs, Math.round(ttlMs))
  await rejectsWith(store.get('computed', { timeoutMs: '5000' as never }), 'BAD_TIMEOUT')
  await rejectsWith(store.put('computed', 'other', { ttlMs: '5000' as never }), 'BAD_TTL')
  const signal = new AbortController() as unknown as AbortSignal
  await rejectsWith(store.put('computed', 'other', { signal }), 'BAD_REQUEST')
  assert.equal(textOf(store.getSync('computed')), 'value')
})

test('Keys and values may contain any byte (slow)', async () => {
  const value = Uint8Array.from({ length: 256 }, (_, index) => index)
  for (let byte = 0; byte < 256; byte++) await store.put(new Uint8Array([255, byte]), value.subarray(byte))
  for (let byte = 0; byte < 256; byte++) {
    assert.deepEqual(store.getSync(new Uint8Array([255, byte])), value.slice(byte))
  }
})

test('Changing the buffers passed to put() or returned by get() does not change the store', async () => {
  const key = toBytes('mine')
  const value = toBytes('original')
  const written = store.put(key, value)
  key.fill(0)
  value.fill(0)
  await written
  const entry = (await store.get('mine'))!
  assert.equal(textOf(entry.value), 'original')
  entry.value.fill(1)
  store.getSync('mine')!.fill(2)
  assert.equal(textOf(store.getSync('mine')), 'original')
})

// Deletes.

test('Store.delete() removes a key and succeeds for an absent one', async () => {
  await store.put('deleted', 'there')
  const gone = await store.delete('deleted')
  assert.equal(gone.siblings, 0)
  assert.equal(await store.get('deleted'), undefined)
  assert.equal(store.getSync('deleted'), undefined)
  assert.deepEqual(await keysOf(store, 'deleted'), [])
  await store.delete('deleted')
  const never = await store.delete('never there')
  assert.equal(never.etag, undefined)
  await store.put('deleted', 'again')
  assert.equal(textOf(store.getSync('deleted')), 'again')
})

// Versions.

test('Writes with the same context become siblings, and a write that saw both replaces them', async () => {
  await store.put('cart', 'base')
  const { context } = (await store.get('cart'))!
  await store.put('cart', 'left', { context })
  const second = await store.put('cart', 'right', { context })
  assert.equal(second.siblings, 2)
  const both = (await store.get('cart'))!
  assert.deepEqual(textsOf(both), ['left', 'right'])
  const merged = await store.put('cart', 'merged', { context: both.context })
  assert.equal(merged.siblings, 1)
  assert.deepEqual(textsOf(await store.get('cart')), ['merged'])
})

test('A writer that reuses its returned context replaces its own value and no unseen sibling', async () => {
  const { context } = await store.put('answers', 'base')
  await store.put('answers', 'Ada', { context })
  let bob = await store.put('answers', 'Bob 1', { context })
  for (const value of ['Bob 2', 'Bob 3']) {
    bob = await store.put('answers', value, { context: bob.context })
    assert.equal(bob.siblings, 2)
    assert.deepEqual(textsOf(await store.get('answers')), ['Ada', value])
  }
  await store.delete('answers', { context: bob.context })
  const rest = (await store.get('answers'))!
  assert.deepEqual(textsOf(rest), ['Ada'])
  await store.put('answers', 'both', { context: rest.context })
  assert.deepEqual(textsOf(await store.get('answers')), ['both'])
})

test('A delete with a stale context keeps versions that it did not see', async () => {
  const first = await store.put('half', 'seen')
  await store.put('half', 'unseen', { context: (await store.put('half', 'other')).context })
  await store.delete('half', { context: first.context })
  assert.deepEqual(textsOf(await store.get('half')), ['unseen'])
})

test('A write without a context replaces all siblings', async () => {
  const { context } = await store.put('blind', 'base')
  await store.put('blind', 'left', { context })
  await store.put('blind', 'right', { context })
  assert.equal((await store.put('blind', 'one')).siblings, 1)
  assert.deepEqual(textsOf(await store.get('blind')), ['one'])
})

test('The caller may reuse a key buffer as soon as a call has returned (slow)', async () => {
  await using store = await openAt(temporaryPath())
  const key = Buffer.from('mine')
  const writing = store.put(key, 'value')
  key.fill(0x78)
  const { context } = await writing
  await store.put('mine', 'next', { context })
  assert.equal((await store.get('mine'))?.values.length, 1)
  assert.equal(await store.get('xxxx'), undefined)
})

test('A context of another key or bucket, or a corrupted one, is BAD_CONTEXT', async () => {
  const { context } = await store.put('contexts', 'value')
  await store.putBucket('contexts')
  await rejectsWith(store.put('contexts of another', 'value', { context }), 'BAD_CONTEXT')
  await rejectsWith(store.bucket('contexts').put('contexts', 'value', { context }), 'BAD_CONTEXT')
  const whole = Buffer.from(context!, 'base64url')
  for (let index = 0; index < whole.length; index++) {
    const forged = Buffer.from(whole)
    forged[index]! ^= 1
    const forgedText = forged.toString('base64url')
    const error = await rejectsWith(store.put('contexts', 'forged', { context: forgedText }), 'BAD_CONTEXT')
    assert.equal(error.outcome, 'none')
  }
  await rejectsWith(store.delete('contexts', { context: '' }), 'BAD_CONTEXT')
  assert.equal(textOf(store.getSync('contexts')), 'value')
})

test('The 101st sibling is refused, and a write with the context of all siblings resolves them', async () => {
  const { context } = await store.put('crowd', 'base')
  for (let index = 0; index < 100; index++) {
    assert.equal((await store.put('crowd', `v${index}`, { context })).siblings, index + 1)
  }
  const error = await rejectsWith(store.put('crowd', 'one more', { context }), 'TOO_MANY_SIBLINGS')
  assert.equal(error.outcome, 'none')
  const entry = (await store.get('crowd'))!
  assert.equal(entry.values.length, 100)
  await store.put('crowd', 'merged', { context: entry.context })
  assert.deepEqual(textsOf(await store.get('crowd')), ['merged'])
})

// Preconditions.

test('ifNoneMatch "*" writes an absent or deleted key only', async () => {
  await strong.put('created once', 'first', { ifNoneMatch: '*' })
  const error = await rejectsWith(strong.put('created once', 'second', { ifNoneMatch: '*' }), 'PRECONDITION_FAILED')
  assert.equal(error.outcome, 'none')
  assert.equal(textOf(strong.getSync('created once')), 'first')
  await strong.delete('created once')
  await strong.put('created once', 'third', { ifNoneMatch: '*' })
  assert.equal(textOf(strong.getSync('created once')), 'third')
})

test('ifMatch writes and deletes exactly the version that was seen', async () => {
  await rejectsWith(strong.put('matched', 'value', { ifMatch: '*' }), 'PRECONDITION_FAILED')
  const { etag } = await strong.put('matched', 'first')
  await strong.put('matched', 'second', { ifMatch: etag! })
  await rejectsWith(strong.put('matched', 'third', { ifMatch: etag! }), 'PRECONDITION_FAILED')
  await rejectsWith(strong.delete('matched', { ifMatch: etag! }), 'PRECONDITION_FAILED')
  await rejectsWith(strong.put('matched', 'third', { ifMatch: 'no etag of ours' }), 'PRECONDITION_FAILED')
  await strong.put('matched', 'third', { ifMatch: '*' })
  await strong.delete('matched', { ifMatch: (await strong.get('matched'))!.etag })
  assert.equal(await strong.get('matched'), undefined)
})

test('Of many concurrent conditional writes exactly one succeeds', async () => {
  const outcomes = await Promise.allSettled(
    Array.from({ length: 64 }, (_, index) => strong.put('raced', String(index), { ifNoneMatch: '*' })),
  )
  const winners = outcomes.flatMap((outcome, index) => (outcome.status === 'fulfilled' ? [index] : []))
  assert.equal(winners.length, 1)
  assert.equal(textOf(strong.getSync('raced')), String(winners[0]))
})

// Time.

test('A value with a TTL reports its expiry and then disappears from every read', async () => {
  const beforeMs = Date.now()
  const written = await store.put('short-lived', 'value', { ttlMs: 150 })
  assert.ok(written.expiresAtMs! >= beforeMs + 150 && written.expiresAtMs! <= Date.now() + 151)
  assert.equal((await store.get('short-lived'))?.expiresAtMs ?? written.expiresAtMs, written.expiresAtMs)
  await until('the value expires', () => Date.now() >= written.expiresAtMs!)
  assert.equal(store.getSync('short-lived'), undefined)
  assert.equal(store.getInto(toBytes('short-lived'), new Uint8Array(9)), -1)
  assert.equal(await store.get('short-lived'), undefined)
  assert.deepEqual(await keysOf(store, 'short-lived'), [])
  await store.put('short-lived', 'anew')
  assert.equal((await store.get('short-lived'))!.expiresAtMs, undefined)
})

test('A bucket TTL applies to writes without their own TTL', async () => {
  await store.putBucket('fleeting', { ttlMs: 60_000 })
  const bucket = store.bucket('fleeting')
  assert.ok((await bucket.put('key', 'value')).expiresAtMs! > Date.now() + 50_000)
  assert.equal((await bucket.put('key', 'value', { ttlMs: Infinity })).expiresAtMs, undefined)
  assert.ok((await bucket.put('key', 'value', { ttlMs: 1_000_000 })).expiresAtMs! > Date.now() + 900_000)
})

test('An invalid TTL is BAD_TTL and writes nothing', async () => {
  for (const ttlMs of [0, -1, Number.NaN, 100 * 365 * 86_400_000 + 1]) {
    await rejectsWith(store.put('bad ttl', 'value', { ttlMs }), 'BAD_TTL')
  }
  assert.equal(store.getSync('bad ttl'), undefined)
})

test('An invalid timeout is BAD_TIMEOUT in every call', async () => {
  for (const timeoutMs of [0, -1, Number.NaN, 600_001]) {
    await rejectsWith(store.get('key', { timeoutMs }), 'BAD_TIMEOUT')
    await rejectsWith(store.put('key', 'value', { timeoutMs }), 'BAD_TIMEOUT')
    await rejectsWith(store.delete('key', { timeoutMs }), 'BAD_TIMEOUT')
    await rejectsWith(store.batch([{ op: 'put', key: 'key', value: 'value' }], { timeoutMs }), 'BAD_TIMEOUT')
    await rejectsWith(store.list({ timeoutMs }).next(), 'BAD_TIMEOUT')
  }
})

test('A timeout during an event-loop stall does not hide a response that came in time (slow)', async () => {
  await store.put('stalled', 'before')
  const writing = store.put('stalled', 'during', { timeoutMs: 100 })
  setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300))
  assert.equal((await writing).siblings, 1)
  assert.equal(textOf(store.getSync('stalled')), 'during')
})

test('Aborting a signal ends a call at once and reports the known outcome', async () => {
  const early = await rejectsWith(store.put('aborted', 'value', { signal: AbortSignal.abort() }), 'ABORTED')
  assert.equal(early.outcome, 'none')
  assert.equal(await store.get('aborted'), undefined)
  const controller = new AbortController()
  const late = rejectsWith(store.put('aborted', 'value', { signal: controller.signal }), 'ABORTED')
  controller.abort(new Error('enough'))
  const error = await late
  assert.equal(error.outcome, 'unknown')
  assert.match(String(error.cause), /enough/)
  await rejectsWith(store.list({ signal: AbortSignal.abort() }).next(), 'ABORTED')
  await rejectsWith(store.batch([{ op: 'get', key: 'aborted' }], { signal: AbortSignal.abort() }), 'ABORTED')
  const unused = new AbortController()
  await store.put('aborted', 'later', { signal: unused.signal })
  unused.abort()
  assert.equal(textOf(store.getSync('aborted')), 'later')
})

// Limits.

test('Keys have 1 to 2,048 bytes', async () => {
  const longest = 'k'.repeat(2048)
  await store.put(longest, 'value')
  assert.equal(textOf(store.getSync(longest)), 'value')
  assert.equal(textOf(store.getSync(toBytes(longest))), 'value')
  assert.equal(textOf((await store.get(longest))!.value), 'value')
  // 683 characters of three bytes each: short as a string, too long as a key.
  for (const key of ['', 'k'.repeat(2049), '語'.repeat(683), new Uint8Array(0), new Uint8Array(2049)]) {
    const error = await rejectsWith(store.put(key, 'value'), 'BAD_KEY')
    assert.equal(error.outcome, 'none')
    await rejectsWith(store.get(key), 'BAD_KEY')
    await rejectsWith(store.delete(key), 'BAD_KEY')
    assert.throws(() => store.getSync(key), hasCode('BAD_KEY'))
  }
  assert.throws(() => store.getInto(new Uint8Array(2049), new Uint8Array(1)), hasCode('BAD_KEY'))
  assert.throws(() => store.getInto('x'.repeat(2049), new Uint8Array(1)), hasCode('BAD_KEY'))
})

test('Values above the size limit are refused', async () => {
  const largest = new Uint8Array(MiB).fill(3)
  await store.put('large', largest)
  assert.equal(Buffer.compare(store.getSync('large')!, largest), 0)
  assert.equal(Buffer.compare((await store.get('large'))!.value, largest), 0)
  const error = await rejectsWith(store.put('large', new Uint8Array(MiB + 1)), 'VALUE_TOO_LARGE')
  assert.equal(error.outcome, 'none')
  assert.equal(store.getSync('large')!.length, MiB)
})

test('Values of 16 MiB work if the store allows them (nightly)', { timeout: 240_000 }, async () => {
  const dir = temporaryPath()
  const options = { valueBytesMax: 16 * MiB, memoryBytes: 1100 * MiB }
  const value = Buffer.alloc(16 * MiB)
  for (let at = 0; at < value.length; at += 4) value.writeUInt32LE(at, at)
  {
    await using large = await openAt(dir, options)
    await large.put('huge', value)
    const { context } = await large.put('huge', value)
    await large.put('huge', value.subarray(1), { context })
    await large.put('huge', value.subarray(2), { context })
    assert.deepEqual((await large.get('huge'))!.values.map(({ value }) => value.length).sort(), [
      16 * MiB - 2,
      16 * MiB - 1,
    ])
    await rejectsWith(large.put('huge', new Uint8Array(16 * MiB + 1)), 'VALUE_TOO_LARGE')
    await large.put('huge', value)
  }
  await using large = await openAt(dir, options)
  assert.equal(Buffer.compare(large.getSync('huge')!, value), 0)
  let listed = 0
  for await (const entry of large.list()) listed += entry.value!.length
  assert.equal(listed, 16 * MiB)
})

test('Siblings that exceed the combined size limit are VERSION_SET_TOO_LARGE (slow)', async () => {
  const value = new Uint8Array(MiB)
  const { context } = await store.put('heavy', value)
  await store.put('heavy', value, { context })
  await store.put('heavy', value, { context })
  await store.put('heavy', value, { context })
  const error = await rejectsWith(store.put('heavy', value, { context }), 'VERSION_SET_TOO_LARGE')
  assert.equal(error.outcome, 'none')
  await store.delete('heavy')
})

test('Data beyond the memory budget moves to tables and survives a restart (nightly)', {
  timeout: 240_000,
}, async () => {
  const directory = temporaryPath()
  const options = { memoryBytes: 68 * MiB, durability: 'os' } as const
  // Writers wait for the disk, which may be slow.
  const patient = { timeoutMs: 30_000 }
  const values = 400
  const contentOf = (index: number): Uint8Array => new Uint8Array(512 * 1024).fill(index)
  const check = (reader: LocalStore): void => {
    for (let index = 0; index < values; index++) {
      const value = reader.getSync(`fill ${index}`)
      if (index % 2 === 0) assert.equal(value, undefined, `fill ${index}`)
      else assert.deepEqual(value, contentOf(index), `fill ${index}`)
    }
  }
  {
    await using small = await openAt(directory, options)
    for (let index = 0; index < values; index++) await small.put(`fill ${index}`, contentOf(index), patient)
    for (let index = 0; index < values; index++) {
      assert.equal(small.getSync(`fill ${index}`)?.[0], index % 256)
    }
    for (let index = 0; index < values; index += 2) await small.delete(`fill ${index}`, patient)
    check(small)
  }
  await using again = await openAt(directory, options)
  check(again)
  const listed: string[] = []
  for await (const { key } of again.list({ prefix: 'fill ' })) listed.push(key)
  const wanted = Array.from({ length: values / 2 }, (_, index) => `fill ${2 * index + 1}`)
  assert.deepEqual(listed.sort(), wanted.sort())
  const { context } = (await again.get('fill 1'))!
  await again.put('fill 1', 'with its context', { context })
  assert.equal(textOf(again.getSync('fill 1')), 'with its context')
  assert.equal((await again.put('fill 1', 'blind')).siblings, 1)
})

// Many at once.

test('Concurrent writes all apply, and the last write of a key wins (slow)', async () => {
  const writes: Promise<unknown>[] = []
  for (let round = 0; round < 20; round++) {
    for (let key = 0; key < 50; key++) writes.push(store.put(`many ${key}`, `${round}`))
  }
  await Promise.all(writes)
  for (let key = 0; key < 50; key++) assert.equal(textOf(store.getSync(`many ${key}`)), '19')
})

test('Store.batch() checks a precondition against earlier writes of the same batch', async () => {
  const create = { op: 'put', key: 'created twice', value: 'value', ifNoneMatch: '*' } as const
  const results = await strong.batchSettled([create, create])
  assert.deepEqual(
    results.map(({ error }) => error?.code),
    [undefined, 'PRECONDITION_FAILED'],
  )
})

test('Store.batch() applies operations and returns their results in order', async () => {
  const results = await strong.batchSettled([
    { op: 'get', key: 'in batch' },
    { op: 'put', key: 'in batch', value: 'first' },
    { op: 'get', key: 'in batch' },
    { op: 'put', key: 'in batch', value: 'second', ifNoneMatch: '*' },
    { op: 'delete', key: 'in batch' },
    { op: 'get', key: 'in batch' },
    { op: 'put', key: '', value: 'bad' },
    { op: 'put', key: 'in batch', value: 'last', contentType: 'text/plain', ttlMs: 60_000 },
    { op: 'get', key: toBytes('in batch') },
  ])
  assert.equal(results.length, 9)
  assert.equal(results[0]!.entry, undefined)
  assert.equal(results[0]!.error, undefined)
  assert.equal(results[1]!.written!.siblings, 1)
  assert.equal(textOf(results[2]!.entry!.value), 'first')
  assert.equal(results[3]!.error!.code, 'PRECONDITION_FAILED')
  assert.equal(results[4]!.written!.siblings, 0)
  assert.equal(results[5]!.entry, undefined)
  assert.equal(results[6]!.error!.code, 'BAD_KEY')
  assert.ok(results[7]!.written!.expiresAtMs! > Date.now())
  assert.equal(textOf(results[8]!.entry!.value), 'last')
  assert.equal(results[8]!.entry!.contentType, 'text/plain')
  assert.deepEqual(await strong.batch([]), [])
})

test('Store.batch() takes more operations than fit into one request', async () => {
  const operations = Array.from(
    { length: 1001 },
    (_, index): BatchOperation => ({ op: 'put', key: `batch ${index}`, value: String(index) }),
  )
  const results = await store.batch(operations)
  assert.ok(results.every((result) => result.error === undefined))
  for (let index = 0; index < 1001; index++) assert.equal(textOf(store.getSync(`batch ${index}`)), String(index))
})

// Lists and buckets.

test('A list returns a consistent snapshot of each partition of up to 1,000 keys (slow)', async () => {
  await store.putBucket('moments')
  const bucket = store.bucket('moments')
  const group = 'group:{moments}:'
  const partition = partitionOfKey(toBytes(group))
  // The first page has space for only some keys of the group.
  for (let index = 0, before = 0; before < 900; index++) {
    const filler = `filler ${index}`
    if (partitionOfKey(toBytes(filler)) >= partition) continue
    await bucket.put(filler, '')
    before++
  }
  const keys = Array.from({ length: 200 }, (_, index) => `${group}${String(index).padStart(3, '0')}`)
  let isOver = false
  let round = 0
  const write = async (): Promise<void> => {
    for (; !isOver; round++) for (const key of keys) await bucket.put(key, String(round))
  }
  const writing = write()
  try {
    await until('all keys are written', () => round > 0)
    for (let lists = 0; lists < 3; lists++) {
      const rounds: number[] = []
      for await (const { key, value } of bucket.list()) {
        if (!key.startsWith(group)) continue
        // Keys from a later read would be at least two rounds newer.
        const later = round + 2
        if (rounds.length === 0) await until('all keys are written twice more', () => round >= later)
        rounds.push(Number(textOf(value)))
      }
      assert.equal(rounds.length, keys.length)
      // Keys are written in order. At any moment the first ones have a round, and the rest the
      // previous one.
      const steps = rounds.filter((value, index) => index > 0 && value !== rounds[index - 1])
      assert.ok(
        steps.length <= 1 && rounds[0]! - rounds.at(-1)! <= 1,
        `The list mixes several points in time: ${rounds.join(' ')}`,
      )
    }
  } finally {
    isOver = true
    await writing
  }
})

test('Store.list() returns every key once across pages, with or without values (slow)', async () => {
  await store.putBucket('listed')
  const bucket = store.bucket('listed')
  const expected = new Map<string, string>()
  for (let from = 0; from < 3000; from += 1000) {
    await bucket.batch(
      Array.from({ length: 1000 }, (_, index): BatchOperation => {
        const key = `${index % 2 === 0 ? 'even' : 'odd'}:${from + index}`
        expected.set(key, `value of ${key}`)
        return { op: 'put', key, value: `value of ${key}` }
      }),
      { durability: 'os' },
    )
  }
  const listed = new Map<string, string | undefined>()
  for await (const { key, value } of bucket.list()) {
    assert.ok(!listed.has(key), `Key ${key} came twice`)
    listed.set(key, textOf(value))
  }
  assert.deepEqual(listed, expected.size === listed.size ? listed : expected)
  for (const [key, value] of expected) assert.equal(listed.get(key), value)
  const odd = await keysOf(bucket, 'odd:')
  assert.deepEqual(odd, [...expected.keys()].filter((key) => key.startsWith('odd:')).sort())
  let withoutValues = 0
  for await (const found of bucket.list({ values: false, prefix: toBytes('even:1') })) {
    assert.equal(found.keyBytes.buffer.byteLength, found.keyBytes.length, 'A key must not keep its page in memory')
    assert.ok(!('value' in found))
    withoutValues++
  }
  assert.equal(withoutValues, [...expected.keys()].filter((key) => key.startsWith('even:1')).length)
  assert.deepEqual(await keysOf(bucket, 'neither'), [])
})

test('Buckets are isolated, and deleting a bucket deletes its keys', async () => {
  assert.ok((await store.buckets()).some(({ name }) => name === 'default'))
  const bucket = await store.putBucket('apart', { conflict: 'lww', durability: 'os', valueBytesMax: 10 })
  assert.equal((await propertiesOf(store, 'apart')).conflict, 'lww')
  await store.put('same key', 'of default')
  await bucket.put('same key', 'of apart')
  assert.equal(textOf(store.getSync('same key')), 'of default')
  assert.equal(textOf(bucket.getSync('same key')), 'of apart')
  assert.equal(textOf((await bucket.get('same key'))!.value), 'of apart')
  await rejectsWith(bucket.put('same key', 'eleven byte'), 'VALUE_TOO_LARGE')
  await store.putBucket('apart', { valueBytesMax: 11, nonAtomicMulti: true })
  assert.equal((await propertiesOf(store, 'apart')).nonAtomicMulti, true)
  await bucket.put('same key', 'eleven byte')
  await rejectsWith(store.putBucket('apart', { conflict: 'siblings' }), 'CONFLICT')
  await rejectsWith(store.putBucket('no good name'), 'BAD_BUCKET')
  await store.deleteBucket('apart')
  await rejectsWith(bucket.get('same key'), 'BUCKET_NOT_FOUND')
  await rejectsWith(bucket.put('same key', 'value'), 'BUCKET_NOT_FOUND')
  await rejectsWith(bucket.list().next(), 'BUCKET_NOT_FOUND')
  assert.throws(() => bucket.getSync('same key'), hasCode('BUCKET_NOT_FOUND'))
  await store.putBucket('apart')
  assert.equal(bucket.getSync('same key'), undefined)
  assert.deepEqual(await keysOf(bucket), [])
  assert.equal(textOf(store.getSync('same key')), 'of default')
  await rejectsWith(store.deleteBucket('default'), 'CONFLICT')
  await rejectsWith(store.deleteBucket('never there'), 'BUCKET_NOT_FOUND')
})

test('A bucket with conflict "lww" keeps one value whatever the contexts', async () => {
  await store.putBucket('winner', { conflict: 'lww' })
  const bucket = store.bucket('winner')
  const { context } = await bucket.put('key', 'base')
  await bucket.put('key', 'left', { context })
  assert.equal((await bucket.put('key', 'right', { context })).siblings, 1)
  assert.equal((await bucket.get('key'))!.values.length, 1)
  assert.equal(textOf(bucket.getSync('key')), 'right')
})

test('getSync() and getInto() refuse a key with siblings, until it is resolved', async () => {
  const key = 'synchronous siblings'
  const { context } = await store.put(key, 'base')
  for (const value of ['left', 'right']) await store.put(key, value, { context: context! })
  const refusal = { code: 'HAS_SIBLINGS', message: /synchronous siblings. has 2 values.*resolve\(/ }
  assert.throws(() => store.getSync(key), refusal)
  assert.throws(() => store.getInto(key, new Uint8Array(8)), refusal)
  await store.resolve<string>(key, (values) => values.sort().join())
  assert.equal(textOf(store.getSync(key)), 'left,right')
})

// Opening and closing.

test('open() refuses invalid options with BAD_CONFIG (slow)', async () => {
  const dir = temporaryPath()
  for (const options of [
    { shards: -1 },
    { shards: 1.5 },
    { shards: 65 },
    { valueBytesMax: 0 },
    { valueBytesMax: 16 * MiB + 1 },
    { memoryBytes: 0 },
    { memoryBytes: 8 * MiB },
    { syncIntervalMs: 0 },
  ]) {
    await rejectsWith(openAt(dir, options), 'BAD_CONFIG')
  }
  // Untyped programs may pass these.
  for (const options of [42, undefined] as never[]) await rejectsWith(open(options), 'BAD_CONFIG')
  await using fine = await openAt(dir)
  assert.equal(fine.recoveredRecords >= 0, true)
})

test('open() of a path that is not a directory is DIRECTORY_UNUSABLE', async () => {
  await rejectsWith(openAt(join(import.meta.dirname, 'index.test.ts')), 'DIRECTORY_UNUSABLE')
})

test('A directory can be opened once at a time and is free again after close() (slow)', async () => {
  const dir = temporaryPath()
  const first = await openAt(dir)
  await first.put('key', 'value')
  const error = await rejectsWith(openAt(dir), 'DIRECTORY_LOCKED')
  assert.match(error.message, new RegExp(`\\b${process.pid}\\b`))
  await first.put('key', 'still works')
  await first.close()
  await using second = await openAt(dir)
  assert.equal(second.nodeId, first.nodeId)
  assert.equal(textOf(second.getSync('key')), 'still works')
})

test('After close() every call fails with CLOSED, and a second close() waits for the first (slow)', async () => {
  const dir = temporaryPath()
  const closed = await openAt(dir)
  const bucket = closed.bucket('default')
  const underWay = closed.put('under way', 'value')
  const first = closed.close()
  await closed.close()
  await using again = await openAt(dir)
  await first
  await underWay
  assert.equal(textOf(again.getSync('under way')), 'value')
  const calls = [
    closed.get('key'),
    closed.put('key', 'value'),
    closed.delete('key'),
    closed.batch([{ op: 'get', key: 'key' }]),
    closed.list().next(),
    closed.putBucket('bucket'),
    closed.deleteBucket('bucket'),
    bucket.get('key'),
  ]
  for (const call of calls) await rejectsWith(call, 'CLOSED')
  assert.throws(() => closed.getSync('key'), hasCode('CLOSED'))
  assert.throws(() => closed.getInto(toBytes('key'), new Uint8Array(1)), hasCode('CLOSED'))
})

test('"await using" closes the store at the end of its block (slow)', async () => {
  const dir = temporaryPath()
  let left: LocalStore
  {
    await using inside = await openAt(dir)
    left = inside
    await inside.put('key', 'value')
  }
  assert.throws(() => left.getSync('key'), hasCode('CLOSED'))
  await using again = await openAt(dir)
  assert.equal(textOf(again.getSync('key')), 'value')
})

test('Changing the shard count keeps values, siblings, deletes, expiry, buckets and contexts (slow)', {
  timeout: 240_000,
}, async () => {
  const dir = temporaryPath()
  let reopened = await openAt(dir, { shards: 1 })
  const count = 500
  await reopened.putBucket('kept', { ttlMs: 500_000 })
  for (let index = 0; index < count; index++) await reopened.put(`key ${index}`, `value ${index}`, { durability: 'os' })
  for (let index = 0; index < count; index += 5) await reopened.delete(`key ${index}`, { durability: 'os' })
  const { expiresAtMs } = await reopened.bucket('kept').put('key', 'in bucket')
  const stale = await reopened.put('cart', 'base')
  await reopened.put('cart', 'left', { context: stale.context })
  await reopened.put('cart', 'right', { context: stale.context })
  const deleted = await reopened.put('gone', 'value')
  await reopened.delete('gone')
  await reopened.putBucket('counts', { conflict: 'merge' })
  const incrementBoth = async (): Promise<number[]> => [
    (await reopened.bucket('strong').increment('total')).total,
    (await reopened.bucket('counts').increment('total')).total,
  ]
  const incrementOnce = () => reopened.bucket('strong').increment('once', 1, { idempotencyKey: 'once' })
  let [total] = await incrementBoth()
  const once = await incrementOnce()
  let cart = (await reopened.get('cart'))!
  for (const shards of [3, 2, 1, 3]) {
    await reopened.close()
    reopened = await openAt(dir, { shards })
    for (let index = 0; index < count; index++) {
      assert.equal(textOf(reopened.getSync(`key ${index}`)), index % 5 === 0 ? undefined : `value ${index}`)
    }
    const inBucket = (await reopened.bucket('kept').get('key'))!
    assert.equal(textOf(inBucket.value), 'in bucket')
    assert.equal(inBucket.expiresAtMs, expiresAtMs)
    assert.equal((await reopened.buckets()).find(({ name }) => name === 'kept')!.ttlMs, 500_000)
    const now = (await reopened.get('cart'))!
    assert.deepEqual(textsOf(now), textsOf(cart))
    assert.equal(now.etag, cart.etag)
    assert.equal(now.values[0]!.text(), cart.values[0]!.text())
    assert.equal(reopened.getSync('gone'), undefined)
    total = total! + 1
    assert.deepEqual(await incrementBoth(), [total, total])
    const repeated = await incrementOnce()
    assert.deepEqual([repeated.total, repeated.etag], [1, once.etag])
    // A context of an earlier run still covers what its writer saw, and nothing else.
    const written = await reopened.put('cart', `of ${shards} shards`, { context: stale.context })
    assert.equal(written.siblings, cart.values.length + 1)
    cart = (await reopened.get('cart'))!
    assert.equal((await keysOf(reopened)).length, count - count / 5 + 1)
  }
  await reopened.put('cart', 'merged', { context: cart.context })
  assert.deepEqual(textsOf(await reopened.get('cart')), ['merged'])
  // The context covers the deleted value but not the tombstone. The new value has no sibling.
  await reopened.put('gone', 'back', { context: deleted.context })
  assert.deepEqual(textsOf(await reopened.get('gone')), ['back'])
  await reopened.close()
})

test('A process with an open, idle store exits by itself after its last write settled (nightly)', {
  timeout: 240_000,
}, async () => {
  for (const mode of ['idle', 'pending']) {
    const dir = temporaryPath()
    const program = join(import.meta.dirname, 'process', 'idle-store.ts')
    const { code, stdout, stderr } = await runProcess([process.execPath, program, dir, mode])
    assert.equal(code, 0, stderr)
    assert.equal(stdout, mode === 'idle' ? 'idle ' : 'idle settled ')
    await using again = await openAt(dir)
    assert.equal(textOf(again.getSync('first')), 'acknowledged')
    if (mode === 'pending') assert.equal(textOf(again.getSync('second')), 'sent')
  }
})

// Comparison with a model.

/** A context covers all writes up to `upTo`, except values that its writer was not shown. */
type ModelContext = { upTo: number; except: readonly number[]; token: string }
/** Live versions of a key in the order of their writes, and its contexts. */
type ModelKey = { versions: { seen: number; value: string }[]; contexts: ModelContext[] }

type Command =
  | { kind: 'put' | 'delete'; key: number; context: number | undefined; batch: boolean }
  | { kind: 'conditional' | 'get' | 'delete-bucket'; key: number }
  | { kind: 'list'; prefix: number }
  | { kind: 'reopen'; shards: number }

const modelKeys: readonly Key[] = [
  'a',
  'ab',
  'abc',
  'grüße',
  new Uint8Array([0]),
  new Uint8Array([0, 0xff, 0x80]),
  '{tag}1',
  '{tag}2',
]
const keyIndex = fc.nat({ max: modelKeys.length - 1 })
const commands: fc.Arbitrary<Command[]> = fc.array(
  fc.oneof(
    {
      weight: 40,
      arbitrary: fc.record({
        kind: fc.constantFrom('put' as const, 'put' as const, 'delete' as const),
        key: keyIndex,
        context: fc.option(fc.nat({ max: 5 }), { nil: undefined }),
        batch: fc.boolean(),
      }),
    },
    {
      weight: 20,
      arbitrary: fc.record({
        kind: fc.constantFrom('conditional' as const, 'get' as const),
        key: keyIndex,
      }),
    },
    { weight: 5, arbitrary: fc.record({ kind: fc.constant('list' as const), prefix: keyIndex }) },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant('delete-bucket' as const), key: fc.constant(0) }) },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constant('reopen' as const), shards: fc.integer({ min: 1, max: 3 }) }),
    },
  ),
  { minLength: 10, maxLength: 80 },
)

/** The store under test, and its expected content. */
class Modelled {
  readonly #dir: string
  readonly #name: string
  #store: LocalStore
  #keys: ModelKey[] = []
  #writes = 0

  constructor(dir: string, opened: LocalStore, name: string) {
    this.#dir = dir
    this.#store = opened
    this.#name = name
    this.#clear()
  }

  get store(): LocalStore {
    return this.#store
  }

  #clear(): void {
    this.#keys = modelKeys.map(() => ({ versions: [], contexts: [] }))
  }

  async run(command: Command): Promise<void> {
    const bucket = this.#store.bucket(this.#name)
    switch (command.kind) {
      case 'put':
      case 'delete':
        await this.#write(bucket, command.key, command.kind, command.context, command.batch)
        break
      case 'conditional':
        await rejectsWith(bucket.put(modelKeys[command.key]!, 'never', { ifNoneMatch: '*' }), 'NEEDS_STRONG_BUCKET')
        break
      case 'get':
        await this.#check(bucket, command.key)
        break
      case 'list':
        await this.#list(bucket, modelKeys[command.prefix]!)
        break
      case 'delete-bucket':
        await this.#store.deleteBucket(this.#name)
        await this.#store.putBucket(this.#name)
        this.#clear()
        break
      case 'reopen':
        await this.#store.close()
        this.#store = await openAt(this.#dir, { shards: command.shards })
        await this.checkAll()
    }
  }

  async #write(
    bucket: AvailableBucket & SyncReads,
    index: number,
    op: 'put' | 'delete',
    which: number | undefined,
    inBatch: boolean,
  ): Promise<void> {
    const key = modelKeys[index]!
    const model = this.#keys[index]!
    const context = which === undefined ? undefined : model.contexts[which % Math.max(1, model.contexts.length)]
    const value = `v${++this.#writes}`
    const options = context === undefined ? {} : { context: context.token }
    if (inBatch) {
      const operation: BatchOperation = op === 'put' ? { op, key, value, ...options } : { op, key, ...options }
      const [result, after] = await bucket.batch([operation, { op: 'get', key }])
      assert.ok(result!.written, String(result!.error))
      this.#recordWrite(model, op === 'put' ? value : undefined, context, result!.written.context)
      assert.deepEqual(textsOf(after!.entry), model.versions.map((version) => version.value).sort())
      return
    }
    const written = op === 'put' ? await bucket.put(key, value, options) : await bucket.delete(key, options)
    this.#recordWrite(model, op === 'put' ? value : undefined, context, written.context)
    assert.equal(written.siblings, model.versions.length)
  }

  /**
   * A write replaces what its context covers, or everything if it has none. The context of its
   * response does not cover the versions that the write left.
   */
  #recordWrite(
    model: ModelKey,
    value: string | undefined,
    covered: ModelContext | undefined,
    context: string | undefined,
  ): void {
    const isCovered = (seen: number): boolean =>
      covered === undefined || (seen <= covered.upTo && !covered.except.includes(seen))
    model.versions = model.versions.filter(({ seen }) => !isCovered(seen))
    const except = model.versions.map(({ seen }) => seen)
    if (value !== undefined) model.versions.push({ seen: this.#writes, value })
    if (context !== undefined) model.contexts.push({ upTo: this.#writes, except, token: context })
  }

  async #check(bucket: AvailableBucket & SyncReads, index: number): Promise<void> {
    const key = modelKeys[index]!
    const model = this.#keys[index]!
    const entry = await bucket.get(key)
    assert.deepEqual(textsOf(entry), model.versions.map(({ value }) => value).sort())
    if (model.versions.length > 1) assert.throws(() => bucket.getSync(key), hasCode('HAS_SIBLINGS'))
    else assert.equal(textOf(bucket.getSync(key)), entry?.text())
    if (entry?.context !== undefined) model.contexts.push({ upTo: this.#writes, except: [], token: entry.context })
  }

  async #list(bucket: AvailableBucket & SyncReads, prefix: Key): Promise<void> {
    const expected = this.#keys.flatMap((model, index) => {
      const key = Buffer.from(keyToBytes(modelKeys[index]!))
      const start = keyToBytes(prefix)
      return model.versions.length > 0 && key.subarray(0, start.length).equals(start) ? [key.toString('hex')] : []
    })
    const listed: string[] = []
    for await (const { keyBytes } of bucket.list({ prefix })) listed.push(Buffer.from(keyBytes).toString('hex'))
    assert.deepEqual(listed.sort(), expected.sort())
  }

  async checkAll(): Promise<void> {
    const bucket = this.#store.bucket(this.#name)
    for (let index = 0; index < modelKeys.length; index++) await this.#check(bucket, index)
  }
}

test('Store behaves like a map of version sets across restarts with any number of shards (nightly)', {
  timeout: 600_000 * scale,
}, async () => {
  const dir = temporaryPath()
  let opened = await openAt(dir)
  let runs = 0
  try {
    await fc.assert(
      fc.asyncProperty(commands, async (script) => {
        const name = `model-${runs++}`
        await opened.putBucket(name)
        const modelled = new Modelled(dir, opened, name)
        try {
          for (const command of script) await modelled.run(command)
          await modelled.checkAll()
        } finally {
          opened = modelled.store
        }
        await opened.deleteBucket(name)
      }),
      { numRuns: Math.ceil(20 * scale) },
    )
  } finally {
    await opened.close()
  }
})

test('An unknown option is refused with the correct name', async () => {
  const unknown = (options: object): object => options
  const typo = await rejectsWith(store.checkpoint(temporaryPath(), unknown({ signl: 1 })), 'BAD_REQUEST')
  assert.match(typo.message, /'signl'; did you mean 'signal'/)
  const memory = await rejectsWith(openAt(temporaryPath(), unknown({ memory: '5mb' })), 'BAD_CONFIG')
  assert.match(memory.message, /'memory'; use 'memoryBytes' instead/)
})

test('A store with one key takes about 1 MiB on disk, also after restarts (slow)', async () => {
  const dir = temporaryPath()
  for (let run = 0; run < 2; run++) {
    await using small = await open({ dir, shards: 2 })
    await small.put('greeting', 'hello')
  }
  const files = readdirSync(dir, { recursive: true, encoding: 'utf8' })
  const bytesOnDisk = files.reduce((sum, file) => sum + statSync(join(dir, file)).size, 0)
  assert.ok(bytesOnDisk < 1.2 * MiB, `${bytesOnDisk} bytes`)
})

test('A call that follows a batch does not overtake its operations', async () => {
  const key = 'overtaken'
  const puts = ['first', 'second'].map((value): BatchOperation => ({ op: 'put', key, value }))
  const refused: BatchOperation = { op: 'put', key, value: 'refused', ttlMs: -1 }
  const [results] = await Promise.all([store.batchSettled([...puts, refused, { op: 'get', key }]), store.delete(key)])
  const read = results.at(-1)!
  assert.equal('entry' in read && read.entry?.text(), 'second')
  assert.equal(await store.get(key), undefined)
})

test('A list shows a partition as of one moment, even with many deleted keys in it (slow)', async () => {
  await store.putBucket('moment', { r: 2 })
  const bucket = store.bucket('moment')
  const dead = Array.from({ length: 2000 }, (_, index) => `{tag}m${index}`)
  await Promise.all(dead.flatMap((key) => [bucket.put(key, 'x'), bucket.delete(key)]))
  for (let round = 0; round < 10; round++) {
    const listing = Array.fromAsync(bucket.list({ prefix: '{tag}' }), (entry) => Number(entry.text()))
    await Promise.all(['{tag}a', '{tag}z'].map((key) => bucket.put(key, String(round), { durability: 'os' })))
    const [first = 0, last = 0] = await listing
    assert.ok(first >= last, `The list shows write ${last} of the last key, but ${first} of the first`)
  }
})

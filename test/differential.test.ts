/**
 * Compares an embedded store larger than its memory with a map and with LMDB. All three receive the
 * same operations: puts, deletes, batches, TTLs that do not expire, several buckets, the deletion
 * of a bucket, and restarts with other numbers of shards. LMDB keys are (partition, bucket, key),
 * so that their order is the order of lists.
 *
 * Not covered: expired values and crashes (see test/engine/storage/shard-model.test.ts), and
 * siblings.
 */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open as openLmdb } from 'lmdb'
import { SeededRandom } from '../src/base/seeded-random.ts'
import type { BatchOperation } from '../src/client/api/store.ts'
import { type LocalStore, open } from '../src/index.ts'
import { partitionOfSlot, slotOfKey } from '../src/model/slots.ts'
import { expectCoverage } from './runner/quotas.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'
import { scale, seed } from './tier.ts'

const MiB = 1024 * 1024
const bucketNames = ['default', 'left', 'right'] as const
const keyCount = 6000
const timeoutMs = 60_000

/** Returns a value that contains the number of its write everywhere, so that parts of different values never match. */
function bytesOfWrite(number: number, bytes: number): Buffer {
  const value = Buffer.alloc(bytes)
  for (let at = 0; at + 4 <= bytes; at += 4) value.writeUInt32LE((number * 2_654_435_761 + at) >>> 0, at)
  return value
}

test('A store larger than its memory agrees with a map and LMDB after random operations (nightly)', {
  timeout: 120_000 * scale,
}, async (t) => {
  t.diagnostic(`SUNWISE_TEST_SEED=${seed}`)
  const random = new SeededRandom(seed)
  const root = temporaryDirectory(t)
  const dir = join(root, 'data')
  const lmdb = openLmdb<Buffer, Buffer>({
    path: join(root, 'lmdb'),
    keyEncoding: 'binary',
    encoding: 'binary',
    noSync: true,
  })
  t.after(() => lmdb.close())
  const start = (shards: number): Promise<LocalStore> =>
    open({ dir, shards, memoryBytes: (4 + 64 * shards) * MiB, durability: 'os' })
  let store = await start(1)
  for (const name of bucketNames.slice(1)) await store.putBucket(name)
  const model = new Map<string, Buffer>()
  const into = Buffer.alloc(64 * 1024)
  let writes = 0
  const tally = { puts: 0, deletes: 0, reads: 0, lists: 0, starts: 1, bucketsDeleted: 0, tables: 0 }

  const keyOf = (): Buffer => {
    const index = random.chance(1, 3) ? random.below(200) : random.below(keyCount)
    // Some partitions hold many keys, most hold few.
    return Buffer.from(index % 2 === 0 ? `{${index % 7}}key ${index}` : `key ${index}`)
  }
  const bucketOf = (bucket: number) => store.bucket(bucketNames[bucket]!)

  const writeGroup = async (): Promise<void> => {
    const bucket = random.below(bucketNames.length)
    const operations: BatchOperation[] = []
    const expected: (Buffer | undefined | 'written')[] = []
    await lmdb.transaction(() => {
      for (let left = random.between(40, 120); left > 0; left--) {
        const key = keyOf()
        const row = rowOf(bucket, key)
        const name = row.toString('latin1')
        const draw = random.below(10)
        if (draw < 7) {
          const value = bytesOfWrite(++writes, random.chance(1, 20) ? random.below(60_000) : random.below(9000))
          const options = random.chance(1, 10) ? { ttlMs: 3_600_000 } : {}
          operations.push({ op: 'put', key, value, ...options })
          expected.push('written')
          model.set(name, value)
          lmdb.putSync(row, value)
          tally.puts++
        } else if (draw < 9) {
          operations.push({ op: 'delete', key })
          expected.push('written')
          model.delete(name)
          lmdb.removeSync(row)
          tally.deletes++
        } else {
          operations.push({ op: 'get', key })
          expected.push(model.get(name))
        }
      }
    })
    const results = await bucketOf(bucket).batch(operations, { timeoutMs })
    for (const [index, { error, entry }] of results.entries()) {
      assert.equal(error, undefined)
      const wanted = expected[index]
      if (wanted !== 'written') assertSame(entry?.value, wanted, operations[index]!.key.toString())
    }
  }

  const readOne = async (): Promise<void> => {
    tally.reads++
    const bucket = random.below(bucketNames.length)
    const key = keyOf()
    const row = rowOf(bucket, key)
    const wanted = model.get(row.toString('latin1'))
    const what = `${bucketNames[bucket]} ${key}`
    assertSame(lmdb.get(row), wanted, `LMDB, ${what}`)
    const entry = await bucketOf(bucket).get(key, { timeoutMs })
    assertSame(entry?.value, wanted, `get, ${what}`)
    assertSame(bucketOf(bucket).getSync(key), wanted, `getSync, ${what}`)
    const length = bucketOf(bucket).getInto(key, into)
    assertSame(length === -1 ? undefined : into.subarray(0, length), wanted, `getInto, ${what}`)
  }

  /** Compares the list of a bucket, or of a prefix in it, with LMDB and the map. */
  const list = async (bucket: number, prefix: string): Promise<void> => {
    tally.lists++
    const wanted = lmdb
      .getRange({})
      .filter(({ key }) => key[2] === bucket && key.toString('latin1', 3).startsWith(prefix))
    const rows = wanted[Symbol.iterator]()
    for await (const { keyBytes: key, value } of bucketOf(bucket).list({
      ...(prefix === '' ? {} : { prefix }),
      timeoutMs,
    })) {
      const next = rows.next()
      assert.ok(next.done !== true, `The list has ${Buffer.from(key)} behind its end`)
      assert.equal(Buffer.from(key).toString(), next.value.key.toString('latin1', 3))
      assertSame(value, next.value.value, `list, ${Buffer.from(key)}`)
      assertSame(value, model.get(next.value.key.toString('latin1')), `list and map, ${Buffer.from(key)}`)
    }
    assert.equal(rows.next().done, true, 'The list has every key')
  }

  const groups = Math.ceil(200 * scale)
  try {
    for (let group = 0; group < groups; group++) {
      await writeGroup()
      for (let left = 10; left > 0; left--) await readOne()
      if (group % 20 === 7)
        await list(random.below(bucketNames.length), random.pick(['key 1', '{3}', '{5}key 10', 'key 99', 'no']))
      if (group % 67 === 40) {
        const bucket = random.between(1, bucketNames.length - 1)
        await store.deleteBucket(bucketNames[bucket]!)
        await store.putBucket(bucketNames[bucket]!)
        for (const name of [...model.keys()]) {
          if (name.charCodeAt(2) !== bucket) continue
          model.delete(name)
          lmdb.removeSync(Buffer.from(name, 'latin1'))
        }
        tally.bucketsDeleted++
        await list(bucket, '')
      }
      if (group % 50 === 49) {
        for (const bucket of bucketNames.keys()) await list(bucket, '')
        await store.close()
        store = await start(random.between(1, 3))
        tally.starts++
        for (const bucket of bucketNames.keys()) await list(bucket, '')
      }
    }
    tally.tables = readdirSync(dir, { recursive: true }).filter((name) => String(name).endsWith('.sst')).length
  } finally {
    await store.close()
  }
  t.diagnostic(JSON.stringify({ ...tally, keys: model.size }))
  expectCoverage(t, tally, Object.keys(tally))
})

function rowOf(bucket: number, key: Buffer): Buffer {
  const row = Buffer.alloc(3 + key.length)
  row.writeUInt16BE(partitionOfSlot(slotOfKey(key, 0, key.length)))
  row[2] = bucket
  key.copy(row, 3)
  return row
}

function assertSame(actual: Uint8Array | undefined, wanted: Uint8Array | undefined, what: string): void {
  const isSame = actual === undefined || wanted === undefined ? actual === wanted : Buffer.compare(actual, wanted) === 0
  assert.ok(isSame, `${what}: ${abbreviate(actual)} instead of ${abbreviate(wanted)}`)
}

const abbreviate = (bytes: Uint8Array | undefined): string =>
  bytes === undefined ? 'nothing' : `${bytes.length} bytes ${Buffer.from(bytes.subarray(0, 8)).toString('hex')}`

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../../src/base/errors.ts'
import { PoolingAllocator } from '../../../../../src/base/memory/buffer-allocator.ts'
import { type CompactionInput, compact } from '../../../../../src/engine/storage/tables/compaction/compaction.ts'
import { SimDisk } from '../../../../sim/sim-disk.ts'
import { toBytes } from '../../../../support/bytes.ts'
import { crc32 } from '../../../../support/engine/sim-store.ts'
import { actors, tableId, valueSet, writeTable } from '../table-fixture.ts'

/** Makes the first `close` of a new file report a delayed write error. */
function failClose(disk: SimDisk, failingPath: string): void {
  const createNow = disk.createNow.bind(disk)
  disk.createNow = (path) => {
    const file = createNow(path)
    if (path !== failingPath) return file
    const close = file.close.bind(file)
    file.close = () => {
      file.close = close
      close()
      throw new SunwiseError('DISK_FAILED', `Cannot close "${path}"`)
    }
    return file
  }
}

const paths = ['tables/first', 'tables/last']

for (const failingPath of paths) {
  test(`compact() reports that "${failingPath}" cannot be closed, and removes exactly its own files`, (t) => {
    const disk = new SimDisk()
    disk.makeDirectoryNow('tables')
    const set = valueSet(toBytes('value'))
    const entries = [0, 1].map((partition) => ({ partition, bucketId: 1, key: toBytes('key'), set }))
    writeTable(entries, { disk, path: 'tables/old' })
    const input: CompactionInput = {
      runs: [{ path: 'tables/old', tableId, firstPartition: 0, endPartition: 2, actorIndices: undefined }],
      actors,
      outputs: paths.map((path) => ({ path, tableId })),
      directory: 'tables',
      // Each partition gets a table.
      tableBytesWanted: 1,
      format: 9,
      bitsPerKey: 10,
      nowMs: 0,
      graceMs: 0,
      dropsTombstones: false,
      compresses: false,
      buckets: { live: new Set([1]), below: 2 },
      replicated: new Map(),
    }
    failClose(disk, failingPath)
    const removeNow = t.mock.method(disk, 'removeNow')
    const world = { disk, throttle: () => {}, isCancelled: false, memory: new PoolingAllocator(1 << 20) }
    assert.throws(() => compact(input, world, { crc32, codec: undefined }), { code: 'DISK_FAILED' })
    const removed = removeNow.mock.calls.map((call) => call.arguments[0])
    assert.deepEqual(removed.sort(), paths.slice(0, paths.indexOf(failingPath) + 1))
    assert.deepEqual(disk.listNow('tables'), ['old'])
  })
}

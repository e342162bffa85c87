/** Golden vectors of formats that have no test file of their own. ./declared-formats.test.ts says how to add one. */
import { join } from 'node:path'
import { test } from 'node:test'
import { encodeBulkLoad, encodeOutcome, encodeStep } from '../../src/cluster/bulk/bulk-codec.ts'
import { encodeReceipt } from '../../src/cluster/receipts.ts'
import { dataMessage } from '../../src/cluster/replica/peer-network.ts'
import { open } from '../../src/index.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { encodeIncrement } from '../../src/model/versions/counter.ts'
import { addDotDigest, digestText } from '../../src/model/versions/digest.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { EnvelopeType, peerMessageOf } from '../../src/threads/envelope-format.ts'
import { textOf, toBytes, toHex } from '../support/bytes.ts'
import { temporaryPath } from '../support/temporary-directory.ts'

const [key, value] = [toBytes('key'), toBytes('value')]

test('Format of bulk loads: the encoding is fixed', (t) => {
  const bodyOf = ({ u8, bodyStart, bodyEnd }: { u8: Uint8Array; bodyStart: number; bodyEnd: number }): string =>
    toHex(u8.subarray(bodyStart, bodyEnd))
  const row = { partition: 9, key, values: [{ value, contentType: 'x/y', expiresAtMs: 9000 }] }
  const ranges = [{ low: 1, high: 2, partition: 9, first: 3, count: 4 }]
  t.assert.snapshot({
    load: bodyOf(encodeBulkLoad(1, [row], { timeUs: 5000, id: 6 }, 7)),
    chunk: bodyOf(encodeStep(1, 9, { id: 5, index: 6, checksum: 7, entries: value })),
    commit: bodyOf(encodeStep(1, 9, { id: 5, index: 6, epoch: 7, stampMs: 8, ranges })),
    outcome: bodyOf(encodeOutcome({ ranges, heldKeys: new Set(['key']), isCongested: true })),
  })
})

test('Format of the small parts of messages: the encoding is fixed', (t) => {
  const sum = { low: 0, high: 0 }
  for (const isTombstone of [false, true]) addDotDigest(sum, 1, 2, 2 ** 40 + 3, isTombstone)
  const { u8, start, length } = encodeReceipt(7, 3, 1, true, [
    { node: 'b1b2b3b4b5b6b7b8', isFallback: false, isDurable: true },
  ])
  t.assert.snapshot({
    receipt: toHex(u8.subarray(start, start + length)),
    dataHeader: toHex(dataMessage(1, 2 ** 40, value)),
    envelope: toHex(peerMessageOf({ type: EnvelopeType.spread, id: 7, parts: [key, value] })),
    increment: toHex(encodeIncrement({ by: '-1', min: '2', max: '3' })),
    digest: digestText(sum),
    partitions: [key, toBytes('a{tag}b')].map(partitionOfKey).join(),
  })
})

test('Format of the catalog rows in JSON: their keys, fields and types are fixed', async (t) => {
  const dir = temporaryPath()
  {
    await using store = await open({ dir, shards: 1, memoryBytes: 96 * 2 ** 20 })
    await store.putBucket('merging', { conflict: 'merge' })
  }
  const typeOf = (json: unknown): string =>
    typeof json === 'object' && json !== null
      ? `{${Object.entries(json)
          .map(([name, field]) => `${name}:${typeOf(field)}`)
          .sort()}}`
      : typeof json
  await using catalog = await HostCatalog.open(join(dir, 'catalog'))
  const rows = ['version', 'identity', 'log', 'actor', 'ends', 'buckets/merging', 'bucketId', 'time']
  t.assert.snapshot(rows.map((row) => `${row} ${typeOf(JSON.parse(textOf(catalog.get(row)) ?? 'null'))}`))
})

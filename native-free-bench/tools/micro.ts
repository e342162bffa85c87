/**
 * Measures single functions of the hot paths, in one thread and with all data in the CPU's cache.
 * The figures help to explain the result of a case, and are not published.
 *
 *     node native-free-bench/tools/micro.ts [PART_OF_A_NAME]
 */

import { Bench } from 'tinybench'
import { crc16 } from '../../src/base/hashing/crc16.ts'
import { KeyHash } from '../../src/base/hashing/key-hash.ts'
import { SipHash } from '../../src/base/hashing/siphash.ts'
import { createRing } from '../../src/base/ring/ring-buffer.ts'
import { RingConsumer } from '../../src/base/ring/ring-consumer.ts'
import { RingProducer } from '../../src/base/ring/ring-producer.ts'
import { partitionOfSlot, slotOfKey } from '../../src/cluster/slots.ts'
import { zstd } from '../../src/os/native-codecs.ts'
import { decodeRecord, encodeRecord } from '../../src/storage/record.ts'
import { decodeContext, encodeSeen, macBytes, seenBytes, signContext } from '../../src/versions/context.ts'
import { digest, digestText } from '../../src/versions/digest.ts'
import type { VersionSet } from '../../src/versions/version-set.ts'
import { Dataset, defaultValueBytes, keyBuffer, keyBytes } from '../load/dataset.ts'

const keyCount = 1024
const bucketId = 1
/** Calls per sample. A single call would take less time than reading the clock. */
const callsPerTask = 256

const data = new Dataset(keyCount)
const keys = Buffer.concat(Array.from(data.sample, keyBuffer))
const hash = new KeyHash({ low: 1, high: 2 })
const mac = new SipHash(new Uint8Array(16).fill(7))
const actors = { lowOf: () => 0x1234_5678, highOf: () => 0x9abc_def0 }
const versions: VersionSet = {
  versions: [
    {
      actor: 0,
      counter: 12_345,
      tombstone: false,
      expiresAtMs: 0,
      stamp: undefined,
      isBlind: false,
      contentType: 'application/octet-stream',
      value: data.value(1),
    },
  ],
  vector: [{ actor: 0, counter: 12_345 }],
  lastBlindStamp: undefined,
  dedupIds: [],
}
const slot = slotOfKey(keys, 0, keyBytes)
const recordWords = new Int32Array(1024)
const recordBytes = new Uint8Array(recordWords.buffer)
encodeRecord(recordBytes, recordWords, 0, slot, bucketId, keys, 0, keyBytes, versions)
const token = new Uint8Array(256)
const partition = partitionOfSlot(slot)
const encodeContext = (): number => {
  encodeSeen(token, 0, partition, versions, actors)
  signContext(mac, token, seenBytes(versions), bucketId, keys, 0, keyBytes)
  return seenBytes(versions) + macBytes
}
const tokenBytes = encodeContext()

const messageBytes = 48 + keyBytes + defaultValueBytes
const region = createRing(1 << 20)
const producer = new RingProducer(region, { outboxBytesMax: 0, messageBytesMax: 1 << 16 })
const consumer = new RingConsumer(region, { messageBytesMax: 1 << 16 })

/** A typical JSON value. The zstd functions decompress one of these, and a table block of them. */
const documentOf = (index: number): string =>
  JSON.stringify({
    id: index,
    name: `user ${index * 7919}`,
    email: `u${index * 31}@example.org`,
    active: index % 3 > 0,
  })
const document = new TextEncoder().encode(documentOf(1))
const block = new TextEncoder().encode(Array.from({ length: 48 }, (_, index) => documentOf(index)).join(''))
const compressedDocument = zstd.compress(document)
const compressedBlock = zstd.compress(block)
const sizesText = ({ length }: Uint8Array, compressed: Uint8Array): string => `${length} B from ${compressed.length} B`

/** Every result is added to this, so that V8 cannot remove a call. */
let sink = 0

const functions: Readonly<Record<string, (index: number) => void>> = {
  'crc16 of a key of 16 B': (index) => {
    sink += crc16(keys, index * keyBytes, (index + 1) * keyBytes)
  },
  'slotOfKey, 16 B': (index) => {
    sink += slotOfKey(keys, index * keyBytes, (index + 1) * keyBytes)
  },
  'KeyHash.update, 16 B': (index) => {
    hash.update(bucketId, keys, index * keyBytes, (index + 1) * keyBytes)
    sink += hash.low
  },
  'encodeRecord, 16 + 100 B': () => {
    sink += encodeRecord(recordBytes, recordWords, 0, slot, bucketId, keys, 0, keyBytes, versions)
  },
  'decodeRecord, 16 + 100 B': () => {
    sink += decodeRecord(recordBytes, recordWords, 0).versions.length
  },
  'digest and digestText': () => {
    sink += digestText(digest(versions, actors)).length
  },
  'encodeContext, one actor': () => {
    sink += encodeContext()
  },
  'decodeContext, one actor': () => {
    const entries = decodeContext(mac, token.subarray(0, tokenBytes), bucketId, keys.subarray(0, keyBytes), partition)
    if (typeof entries === 'string') throw new Error(`The context is refused: ${entries}`)
    sink += entries.vector.length
  },
  [`zstd, decompress a record, ${sizesText(document, compressedDocument)}`]: () => {
    sink += zstd.decompress(compressedDocument, document.length).length
  },
  [`zstd, decompress a block, ${sizesText(block, compressedBlock)}`]: () => {
    sink += zstd.decompress(compressedBlock, block.length).length
  },
  'ring, one message of 164 B': () => {
    if (producer.reserveOrQueue(messageBytes) < 0) throw new Error('The ring is full')
    producer.commit()
    producer.publish()
    sink += consumer.drain(() => {}, 1)
  },
}

async function main(pattern: string): Promise<void> {
  const bench = new Bench({ time: 300, warmupTime: 100 })
  for (const [name, call] of Object.entries(functions)) {
    if (!name.toLowerCase().includes(pattern.toLowerCase())) continue
    bench.add(name, () => {
      for (let index = 0; index < callsPerTask; index++) call(index)
    })
  }
  await bench.run()
  for (const { name, result } of bench.tasks) {
    if (!('latency' in result)) throw new Error(`"${name}" has no result`)
    const nanoseconds = (result.latency.p50 * 1e6) / callsPerTask
    process.stdout.write(`${name.padEnd(52)} ${nanoseconds.toFixed(1).padStart(8)} ns\n`)
  }
  if (!Number.isFinite(sink)) throw new Error('A function returned no number')
}

await main(process.argv[2] ?? '')

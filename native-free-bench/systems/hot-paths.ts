/**
 * The calls that cases/micro.ts measures. Each function prepares its data, and returns a call that
 * says whether its result was right. So V8 cannot remove the work, and a failure cannot pass for
 * speed.
 */

import { useNativeCopy } from '../../src/base/bytes.ts'
import { KeyHash } from '../../src/base/hashing/key-hash.ts'
import { SipHash } from '../../src/base/hashing/siphash.ts'
import { Arena, slabWordMask, wordsPerSlabBits } from '../../src/engine/storage/memory/arena.ts'
import { HashIndex } from '../../src/engine/storage/memory/hash-index.ts'
import { decodeRecord, encodeRecord, simpleCounter } from '../../src/engine/storage/record.ts'
import { createShardMemory } from '../../src/engine/storage/shard-memory.ts'
import {
  addToFilter,
  filterLineBytes,
  filterLines,
  filterProbes,
  filterSeed,
  mayContain,
} from '../../src/engine/storage/tables/format/bloom-filter.ts'
import { TableWriter } from '../../src/engine/storage/tables/format/sstable-writer.ts'
import { Seek, TableFinder } from '../../src/engine/storage/tables/reads/table-finder.ts'
import { createTableMemory, TableView } from '../../src/engine/storage/tables/reads/table-view.ts'
import { decodeContext, encodeSeen, macBytes, seenBytes, signContext } from '../../src/model/versions/context.ts'
import { join, type VersionSet } from '../../src/model/versions/version-set.ts'
import { HostDisk } from '../../src/os/disk/disk.ts'
import { nativeCrc32 as crc32, nativeCopy, zstd } from '../../src/os/native-codecs.ts'
import { createRing } from '../../src/threads/ring/ring-buffer.ts'
import { RingConsumer, type RingHandler } from '../../src/threads/ring/ring-consumer.ts'
import { RingProducer } from '../../src/threads/ring/ring-producer.ts'
import { defaultValueBytes, keyBuffer, keyBytes } from '../load/dataset.ts'

/** Works on the key with this number, and returns whether the result was right. */
type Call = (key: number) => boolean
export type HotPathOptions = { readonly directory: string; readonly keys: number }

// As in every thread of a store.
if (nativeCopy !== undefined) useNativeCopy(nativeCopy)

const MiB = 2 ** 20
const partition = 0
const slot = 0
const bucketId = 1
const bitsPerKey = 10
const value = new Uint8Array(defaultValueBytes).fill(7)
const hash = new KeyHash(filterSeed)
const scratchI32 = new Int32Array(64)
const scratchU8 = new Uint8Array(scratchI32.buffer)

const forKeys = <Item>(keys: number, itemOf: (key: number) => Item): Item[] =>
  Array.from({ length: keys }, (_, key) => itemOf(key))

/** Returns one version of a key. Its counter is `key + 1`, by which a call recognizes it. */
function setOf(key: number, actor = 0): VersionSet {
  const counter = key + 1
  const contentType = 'application/octet-stream'
  return {
    versions: [
      { actor, counter, tombstone: false, expiresAtMs: 0, stamp: undefined, isBlind: false, contentType, value },
    ],
    vector: [{ actor, counter }],
    lastBlindStamp: undefined,
    dedupIds: [],
  }
}

export function ring(): Call {
  const message = new Int32Array(40)
  const region = createRing(2 ** 17)
  const producer = new RingProducer(region, { outboxBytesMax: 0, messageBytesMax: message.byteLength })
  const consumer = new RingConsumer(region, { messageBytesMax: message.byteLength })
  let received = -1
  const receive: RingHandler = (_u8, i32, start) => {
    received = i32[start >> 2]!
  }
  return (key) => {
    message[0] = key
    const start = producer.reserveOrQueue(message.byteLength)
    producer.i32.set(message, start >> 2)
    producer.commit()
    producer.publish()
    // At the end of the ring, a frame of padding precedes the message.
    return consumer.drain(receive, 2) === 1 && received === key
  }
}

export function hashTable({ keys }: HotPathOptions): Call {
  const names = forKeys(keys, keyBuffer)
  const memory = createShardMemory({ segmentBytes: MiB, segments: 4, chunksMax: 4096, budgetBytes: 4 * MiB })
  const arena = new Arena(memory.arena)
  const index = new HashIndex(memory.index, arena)
  const addresses = names.map((name, key) => {
    const address = arena.address(0, (key + 1) * scratchU8.length)
    const slab = address >>> wordsPerSlabBits
    const at = (address & slabWordMask) << 2
    encodeRecord(arena.u8[slab]!, arena.i32[slab]!, at, slot, bucketId, name, 0, keyBytes, setOf(key))
    hash.update(bucketId, name, 0, keyBytes)
    index.insert(partition, hash.low, address)
    return address
  })
  return (key) => {
    hash.update(bucketId, names[key]!, 0, keyBytes)
    return index.find(partition, hash.low, bucketId, names[key]!, 0, keyBytes) === addresses[key]
  }
}

export function bloomFilter({ keys }: HotPathOptions): Call {
  const names = forKeys(2 * keys, keyBuffer)
  const [lines, probes] = [filterLines(keys, bitsPerKey), filterProbes(bitsPerKey)]
  const words = new Int32Array((lines * filterLineBytes) / 4)
  for (const name of names.slice(0, keys)) {
    hash.update(bucketId, name, 0, keyBytes)
    addToFilter(words, 0, lines, probes, hash.low, hash.high)
  }
  const passes: Call = (key) => {
    hash.update(bucketId, names[key]!, 0, keyBytes)
    return mayContain(words, 0, lines, probes, hash.low, hash.high)
  }
  const falsePositives = forKeys(keys, (key) => passes(keys + key)).filter(Boolean).length
  if (falsePositives > 0.03 * keys) throw new Error(`The filter passes ${falsePositives} of ${keys} absent keys`)
  return passes
}

export function checksum(): Call {
  // Any bytes that end with their own CRC-32 have this CRC-32.
  const residue = 0x2144_df1c
  const block = Uint8Array.from({ length: 4096 }, (_, at) => at)
  new DataView(block.buffer).setUint32(block.length - 4, crc32(block, 0, block.length - 4), true)
  return () => crc32(block, 0, block.length) === residue
}

export const tableCache = (options: HotPathOptions): Call => tableRead(options, { cacheBytes: 32 * MiB })
export const tableFile = (options: HotPathOptions): Call => tableRead(options, { cacheBytes: 0 })
export const tableZstd = (options: HotPathOptions): Call => tableRead(options, { cacheBytes: 0, codec: zstd })

function tableRead(
  { directory, keys }: HotPathOptions,
  { cacheBytes, codec }: { cacheBytes: number; codec?: typeof zstd },
): Call {
  const names = forKeys(keys, keyBuffer)
  const disk = new HostDisk(directory)
  const tableId = { low: 1, high: 1 }
  const file = disk.createNow('table')
  const actors = [{ low: 1, high: 1 }]
  const writer = new TableWriter({ file, tableId, crc32, codec, bitsPerKey, actors, throttle: () => {} })
  for (const [key, name] of names.entries()) {
    encodeRecord(scratchU8, scratchI32, 0, slot, bucketId, name, 0, keyBytes, setOf(key))
    writer.add(partition, scratchU8, scratchI32, 0)
  }
  writer.finish()
  file.close()

  const memory = createTableMemory(MiB, cacheBytes)
  const view = new TableView({ disk, memory, crc32, actorIndex: () => 0 })
  while (cacheBytes > 0 && view.cacheGrowthBytes > 0) view.growCaches()
  const tables = [view.open(tableId, 'table')]
  view.publish(() => tables, tables.length)
  const finder = new TableFinder({ disk, memory, crc32, codec, reader: 0 })
  const finds: Call = (key) =>
    finder.seek(partition, bucketId, names[key]!, 0, keyBytes) === Seek.found &&
    simpleCounter(finder.u8, finder.i32, finder.at) === key + 1
  if (cacheBytes > 0) forKeys(keys, finds)
  return (key) => {
    const { bytesRead } = finder
    return finds(key) && (cacheBytes > 0 ? finder.bytesRead === bytesRead : finder.bytesRead > bytesRead)
  }
}

export function mergeNewer({ keys }: HotPathOptions): Call {
  const sets = forKeys(keys + 1, setOf)
  return (key) => {
    const { versions } = join(sets[key]!, sets[key + 1]!)
    return versions.length === 1 && versions[0]!.counter === key + 2
  }
}

export function mergeSiblings({ keys }: HotPathOptions): Call {
  const [ours, theirs] = [forKeys(keys, setOf), forKeys(keys, (key) => setOf(key, 1))]
  return (key) => {
    const { versions, vector } = join(ours[key]!, theirs[key]!)
    return versions.length === 2 && vector[1]!.counter === key + 1
  }
}

export function record({ keys }: HotPathOptions): Call {
  const [names, sets] = [forKeys(keys, keyBuffer), forKeys(keys, setOf)]
  return (key) => {
    encodeRecord(scratchU8, scratchI32, 0, slot, bucketId, names[key]!, 0, keyBytes, sets[key]!)
    return decodeRecord(scratchU8, scratchI32, 0).versions[0]!.counter === key + 1
  }
}

export function context({ keys }: HotPathOptions): Call {
  const [names, sets] = [forKeys(keys, keyBuffer), forKeys(keys, setOf)]
  const mac = new SipHash(value.subarray(0, 16))
  const actors = { lowOf: () => 0x1234_5678, highOf: () => 0x9abc_def0 }
  return (key) => {
    const bytes = seenBytes(sets[key]!)
    encodeSeen(scratchU8, 0, partition, sets[key]!, actors)
    signContext(mac, scratchU8, bytes, bucketId, names[key]!, 0, keyBytes)
    const decoded = decodeContext(mac, scratchU8.subarray(0, bytes + macBytes), bucketId, names[key]!, partition)
    return typeof decoded !== 'string' && decoded.vector[0]!.counter === key + 1
  }
}

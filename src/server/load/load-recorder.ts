/**
 * Records who causes the load, for one protocol in one thread: the counts of each bucket, a sample
 * of the operations, and the slow requests. `ClientCounters` passes it every request for a bucket.
 * The node thread reads its shared memory (monitoring/load/load-monitor.ts).
 *
 * An operation is sampled at random, with a probability that halves with every 8 samples that the
 * node thread has not collected yet. A sample counts for as many operations as its odds say. So a
 * quiet thread records every operation, and a busy one about two hundred per second.
 *
 *     memory        bucket-counters.ts | ring of samples | ring of slow requests
 *     sample        i32 per `SampleWord` | start of the key | user in ASCII
 *     slow request  i32 length | `SlowRecord` as JSON in ASCII
 */
import type { Socket } from 'node:net'
import { assert } from '../../base/assert.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { ClusterLimits, LoadLimits } from '../../config.ts'
import { HostClock } from '../../os/clock.ts'
import { nativeCrc32 } from '../../os/native-codecs.ts'
import { BucketCounters, bucketCountersBytes } from './bucket-counters.ts'
import { RecordRing, recordRingBytes } from './record-ring.ts'

/** What the slow log shows of a request that lists keys. */
export type RecordedList = { readonly prefix: Uint8Array | undefined; skippedKeys: number }

/** A request that has just ended. The recorder keeps no reference to it, and never sees a value. */
export type RecordedRequest = {
  /** Undefined if the request is for no bucket, or was refused before its bucket was known. */
  readonly bucket: { readonly id: number } | undefined
  /** Empty in a store without users, and for an embedding application. */
  readonly user: string
  readonly list?: RecordedList | undefined
  readonly keyCount: number
  /** Returns a key, which must stay valid until the next call. */
  keyAt(index: number): Uint8Array
  /** Returns whether the request only reads a key. Without keys, `index` is 0. */
  readsAt(index: number): boolean
  /**
   * Added to the request's duration in the metrics, to get the time that decides whether it was
   * slow.
   */
  readonly extraMs: number
  /** `queueMs` is the part of that time before the request was passed to the store. */
  details(): { readonly queueMs: number; readonly command?: string | undefined; readonly client?: string | undefined }
}

/**
 * The start of a key in base64url, its length, and a checksum that tells long keys with one start
 * apart.
 */
export type RecordedKey = { readonly start64: string; readonly bytes: number; readonly checksum: number }

/** Returns a text that is the same for all records of one key. */
export const recordedKeyId = (bucketId: number, key: RecordedKey): string =>
  `${bucketId} ${key.checksum} ${key.start64}`

export type LoadSample = {
  readonly bucketId: number
  readonly user: string
  readonly key?: RecordedKey | undefined
  readonly isRead: boolean
  readonly bytes: number
  /** The number of operations for which the sample counts. */
  readonly weight: number
}

export type SlowRecord = {
  readonly bucketId: number
  readonly user: string
  readonly client?: string | undefined
  readonly operation: string
  /** The first key or the prefix of a list, and its partition if the request has only one key. */
  readonly key?: RecordedKey | undefined
  readonly partition?: number | undefined
  readonly skippedKeys?: number | undefined
  readonly bytes: number
  /** On the monotonic clock. */
  readonly endedMs: number
  readonly durationMs: number
  readonly queueMs: number
}

/** `keyBytes` is -1 without a key. */
const SampleWord = { bucketId: 0, weight: 1, isRead: 2, bytes: 3, keyBytes: 4, checksum: 5, userBytes: 6 } as const
const keyAt = 4 * Object.keys(SampleWord).length
const userAt = keyAt + LoadLimits.shownKeyBytesMax
/** This ring fills only after billions of operations between two collections. */
const sampleRing = { slotCount: 256, slotBytes: userAt + ClusterLimits.userNameBytesMax }
/** A slot holds the longest user, address and start of a key. */
const slowRing = { slotCount: LoadLimits.slowRequestsPerTickMax, slotBytes: 1024 }
const samplesPerLevelBits = 3
const levelMax = 30
const samplesAt = bucketCountersBytes
const slowAt = samplesAt + recordRingBytes(sampleRing)
export const loadRecorderBytes = 128 * Math.ceil((slowAt + recordRingBytes(slowRing)) / 128)

const clock = new HostClock()

/** Returns `host:port`. Undefined for the socket in the data directory, and for a closed one. */
export function clientAddressOf(socket: Pick<Socket, 'remoteAddress' | 'remotePort'>): string | undefined {
  const { remoteAddress: host, remotePort: port } = socket
  return host && `${host.includes(':') ? `[${host}]` : host}:${port}`
}

const checksumOf = (key: Uint8Array): number =>
  key.length > LoadLimits.shownKeyBytesMax ? nativeCrc32(key, 0, key.length) >>> 0 : 0

function recordedKeyOf(key: Uint8Array): RecordedKey {
  const start64 = Buffer.from(key.subarray(0, LoadLimits.shownKeyBytesMax)).toString('base64url')
  return { start64, bytes: key.length, checksum: checksumOf(key) }
}

export class LoadRecorder {
  readonly buckets: BucketCounters
  readonly #samples: RecordRing
  readonly #slowRequests: RecordRing
  /** The state of a xorshift generator, in an array because V8 would box it in a field. Never 0. */
  readonly #random = Int32Array.of((Math.random() * 2 ** 32) | 1)

  constructor(buffer: SharedArrayBuffer, offset: number) {
    this.buckets = new BucketCounters(buffer, offset)
    this.#samples = new RecordRing(buffer, offset + samplesAt, sampleRing)
    this.#slowRequests = new RecordRing(buffer, offset + slowAt, slowRing)
  }

  /** Offers each operation of a request for the sample. A request without keys is one operation. */
  sample(request: RecordedRequest, bytes: number): void {
    const count = request.keyCount || 1
    for (let index = 0; index < count; index++) {
      let random = this.#random[0]!
      random ^= random << 13
      random ^= random >>> 17
      random ^= random << 5
      this.#random[0] = random
      const weight = 1 << Math.min(levelMax, this.#samples.length >>> samplesPerLevelBits)
      if ((random & (weight - 1)) === 0) this.#writeSample(request, index, bytes / count, weight)
    }
  }

  #writeSample(request: RecordedRequest, index: number, bytes: number, weight: number): void {
    const start = this.#samples.begin()
    if (start < 0) return
    const { u8, i32 } = this.#samples
    const { user } = request
    const key = request.keyCount === 0 ? undefined : request.keyAt(index)
    const word = start >>> 2
    i32[word + SampleWord.bucketId] = request.bucket!.id
    i32[word + SampleWord.weight] = weight
    i32[word + SampleWord.isRead] = request.readsAt(index) ? 1 : 0
    i32[word + SampleWord.bytes] = Math.min(bytes, 0x7fff_ffff)
    i32[word + SampleWord.keyBytes] = key === undefined ? -1 : key.length
    i32[word + SampleWord.checksum] = key === undefined ? 0 : checksumOf(key)
    i32[word + SampleWord.userBytes] = user.length
    const startBytes = key === undefined ? 0 : Math.min(key.length, LoadLimits.shownKeyBytesMax)
    for (let at = 0; at < startBytes; at++) u8[start + keyAt + at] = key![at]!
    for (let at = 0; at < user.length; at++) u8[start + userAt + at] = user.charCodeAt(at)
    this.#samples.commit()
  }

  /** Removes and returns the samples. Runs on the node thread. */
  readSamples(): LoadSample[] {
    const { u8, i32 } = this.#samples
    return this.#samples.read((start) => {
      const word = start >>> 2
      const keyBytes = i32[word + SampleWord.keyBytes]!
      const keyEnd = start + keyAt + Math.min(keyBytes, LoadLimits.shownKeyBytesMax)
      const checksum = i32[word + SampleWord.checksum]! >>> 0
      return {
        bucketId: i32[word + SampleWord.bucketId]!,
        user: u8.toString('latin1', start + userAt, start + userAt + i32[word + SampleWord.userBytes]!),
        key:
          keyBytes < 0
            ? undefined
            : { start64: u8.toString('base64url', start + keyAt, keyEnd), bytes: keyBytes, checksum },
        isRead: i32[word + SampleWord.isRead] === 1,
        bytes: i32[word + SampleWord.bytes]!,
        weight: i32[word + SampleWord.weight]!,
      }
    })
  }

  /** Records a slow request, unless too many were recorded since the last collection. */
  recordSlow(request: RecordedRequest, operation: string, bytes: number, durationMs: number): void {
    const start = this.#slowRequests.begin()
    if (start < 0) return
    const { bucket, user, keyCount, list } = request
    const { queueMs, command = operation, client } = request.details()
    const prefix = list?.prefix?.length ? list.prefix : undefined
    const key = keyCount === 0 ? prefix : request.keyAt(0)
    const record: SlowRecord = {
      bucketId: bucket!.id,
      user,
      client,
      operation: command,
      key: key && recordedKeyOf(key),
      partition: keyCount === 1 ? partitionOfKey(key!) : undefined,
      skippedKeys: list?.skippedKeys || undefined,
      bytes,
      endedMs: Math.round(clock.monotonicMs()),
      durationMs: Math.round(durationMs),
      queueMs: Math.round(Math.max(0, Math.min(queueMs, durationMs))),
    }
    const text = JSON.stringify(record)
    assert(4 + text.length <= slowRing.slotBytes, 'A slow request must fit into its slot')
    const { u8, i32 } = this.#slowRequests
    i32[start >>> 2] = u8.write(text, start + 4, 'latin1')
    this.#slowRequests.commit()
  }

  /** Removes and returns the slow requests. Runs on the node thread. */
  readSlowRequests(): SlowRecord[] {
    const { u8, i32 } = this.#slowRequests
    return this.#slowRequests.read((start) =>
      JSON.parse(u8.toString('latin1', start + 4, start + 4 + i32[start >>> 2]!)),
    )
  }
}

/**
 * Drives one ingest in a shard of this node (engine/storage/partitions/ingests.ts), for a transfer
 * or a load: `add` its chunks, `commit` them as a table, and `drain` the entries that the table has
 * left out. After an error, `discard` it.
 */
import { ByteWriter, noBytes, u32Bytes } from '../../base/bytes.ts'
import { forAll } from '../../base/for-all.ts'
import { returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import { unmergedBucketIn, unmergedEntriesIn } from '../../engine/shard/command-codec.ts'
import type { Done } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import type { LocalShards } from './local-shards.ts'

/** Entries of one partition (engine/storage/page-entries.ts), with their CRC-32. */
export type PageChunk = { readonly partition: number; readonly entries: Uint8Array; readonly checksum: number }

export type UnmergedEntry = { readonly bucketId: number; readonly key: Uint8Array; readonly set: Uint8Array }

const chunkTimeoutMs = 5000

export class ShardIngest {
  readonly #shards: Pick<LocalShards, 'compare' | 'touch'>
  readonly #id: number
  readonly #timeoutMs: number
  /** Any partition of the shard. */
  #partition = 0
  #chunks = 0

  /** No other ingest of the shard may have this `id`. The time limit applies to each step after `add`. */
  constructor(shards: Pick<LocalShards, 'compare' | 'touch'>, id: number, timeoutMs: number) {
    this.#shards = shards
    this.#id = id
    this.#timeoutMs = timeoutMs
  }

  get isEmpty(): boolean {
    return this.#chunks === 0
  }

  /** Copies a chunk to the shard. Responds whether the ingest has enough for a table. */
  add(bucketId: number, { partition, entries, checksum }: PageChunk, done: Callback<boolean>): void {
    this.#partition = partition
    const head = [this.#id, this.#chunks++, bucketId, checksum]
    const buffer = takeBuffer(4 * head.length + entries.length)
    const payload = new ByteWriter(buffer.u8)
    for (const word of head) payload.u32(word)
    payload.raw(entries)
    // Mark the partition as having data, or routine exchanges would skip it.
    this.#shards.touch(partition)
    this.#shards.compare(CompareVerb.addChunk, partition, payload.written, chunkTimeoutMs, (error, isFull) =>
      done(error, isFull && isFull[0] === 1),
    )
    returnBuffer(buffer)
  }

  /** Writes the table. engine/shard/command.ts has the arguments and the response of each verb. */
  commit(verb: 'ingest' | 'load', args: Uint8Array, done: Callback<Uint8Array>): void {
    this.#send(CompareVerb[verb], args, done)
  }

  /** Passes on each entry whose key the shard may have had already, and then ends the ingest. */
  drain(take: (entry: UnmergedEntry, done: Done) => void, done: Done): void {
    this.#send(CompareVerb.unmerged, noBytes, (error, bytes) => {
      if (bytes === undefined || bytes.length === 0) return done(error)
      const entries: UnmergedEntry[] = []
      for (const entry = unmergedEntriesIn(bytes); entry.next(); )
        entries.push({ bucketId: unmergedBucketIn(bytes), key: entry.key, set: entry.set })
      forAll(entries, take, (failure) => (failure === undefined ? this.drain(take, done) : done(failure)))
    })
  }

  discard(): void {
    this.#send(CompareVerb.discard, noBytes, () => {})
  }

  #send(verb: number, args: Uint8Array, done: Callback<Uint8Array>): void {
    this.#shards.compare(verb, this.#partition, u32Bytes(this.#id, args), this.#timeoutMs, done)
  }
}

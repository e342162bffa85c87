/** A shard that ingests ascending keys, with a model of everything that it has acknowledged. */

import assert from 'node:assert/strict'
import { ByteWriter, noBytes } from '../../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { EntryReader } from '../../../../src/engine/storage/page-entries.ts'
import { IngestFlag } from '../../../../src/engine/storage/partitions/ingests.ts'
import { decodeSet, encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { Tables } from '../../../../src/engine/storage/tables/tables.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { emptyVersionSet, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { SimClock } from '../../../sim/sim-clock.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { SimJobs } from '../../../sim/sim-jobs.ts'
import { entryOf, mergeEntry } from '../../../support/engine/request-frames.ts'
import { type Result, ShardFixture, send } from '../../../support/engine/shard-fixture.ts'
import { crc32, tableJobs } from '../../../support/engine/sim-store.ts'

/** Each tag names one partition. */
export const tags = ['{a}', '{b}', '{c}'] as const
export const partitionOf = (key: string): number => partitionOfKey(Buffer.from(key))

/** Returns the keys of page `page` of a partition. */
export function pageOf(tag: string, page: number, length = 12): string[] {
  return Array.from({ length }, (_, index) => `${tag}${String(page * length + index).padStart(8, '0')}`)
}

export type GrowingOptions = {
  readonly valueBytes?: number
  readonly segmentBytes?: number
  readonly compresses?: boolean
  readonly sliceBytesMax?: number
}

type Write = { readonly actor: number; readonly counter: number; readonly value: string }

class CountingDisk extends SimDisk {
  bytesWritten = 0

  override writeInto(...args: Parameters<SimDisk['writeInto']>): void {
    this.bytesWritten += args[1].length
    super.writeInto(...args)
  }
}

export class GrowingFixture {
  readonly random: SeededRandom
  readonly disk = new CountingDisk()
  readonly catalog = new SimCatalog()
  /** The acknowledged writes of bucket 1. */
  readonly model = new Map<string, Write>()
  readonly #options: GrowingOptions
  jobs!: SimJobs
  node!: ShardFixture
  #counter = 0

  constructor(options: GrowingOptions = {}, seed = 0) {
    this.#options = options
    this.random = new SeededRandom(`growing ${seed}`)
    this.#start()
  }

  get tables(): Tables {
    return this.node.store.tables
  }

  get journals(): string[] {
    return this.disk.paths().filter((path) => path.includes('journal'))
  }

  #start(): void {
    const { disk, catalog } = this
    const { valueBytes: _, segmentBytes = 8192, ...settings } = this.#options
    this.jobs = new SimJobs(disk, tableJobs)
    const tables = { ...settings, catalog, jobs: this.jobs, random: this.random.fork(`${disk.callsTotal}`) }
    const memory = { segments: 16, segmentBytes, preallocate: false }
    this.node = new ShardFixture({ disk, clock: new SimClock(), tables, ...memory }).open()
    this.#wait(send((done) => this.node.replica.track(tags.map(partitionOf), true, 1000, (error) => done(error, true))))
  }

  cutPower(): void {
    this.disk.crash(this.random)
    this.catalog.crash(this.random)
    this.#start()
  }

  /** Lets time pass, but runs no job. */
  tick(ms: number): void {
    this.node.options.clock.advance(ms)
    this.node.tick()
  }

  work(rounds: number, ms = 20): void {
    for (let round = 0; round < rounds; round++) {
      while (this.jobs.runNext(this.random));
      this.tick(ms)
    }
  }

  /** Waits for all seals, and for the compactions of an idle shard. */
  rest(): void {
    this.work(16, 10_000)
  }

  #wait(result: Result<unknown>): SunwiseError | undefined {
    this.node.iterate()
    for (let round = 0; result.calls === 0; round++) {
      assert.ok(round < 1000, 'The request must end')
      this.work(1)
    }
    return result.error
  }

  /** Ingests keys of one partition. Pages have different actors, which the shard may not know yet. */
  ingest(keys: readonly string[], bucketId = 1): SunwiseError | undefined {
    const { ingests } = this.node.store
    const actor = 2 + this.random.below(8)
    const writes = new Map(keys.map((key) => [key, this.#next(key, actor)]))
    const chunk = new ByteWriter()
    for (const [key, write] of writes) {
      const set = setOf(write)
      chunk.u16(key.length)
      chunk.u32(set.length)
      chunk.raw(Buffer.from(key))
      chunk.raw(set)
    }
    const checksum = crc32(chunk.written, 0, chunk.length)
    ingests.add(1, 0, { partition: partitionOf(keys[0]!), bucketId, checksum }, chunk.written)
    const error = this.#wait(
      send((done) => ingests.commit(1, IngestFlag.move, (failure) => done(failure, failure ? undefined : true))),
    )
    if (error !== undefined || bucketId !== 1) return error
    for (let entries = ingests.nextUnmerged(1); entries.length > 0; entries = ingests.nextUnmerged(1)) {
      for (const reader = new EntryReader(entries, 4); reader.next(); ) this.#merge(reader.key, reader.set)
    }
    for (const [key, write] of writes) this.model.set(key, write)
    return undefined
  }

  /** Writes a key through the log. */
  write(key: string): void {
    const write = this.#next(key, 20 + this.random.below(8))
    this.#merge(Buffer.from(key), setOf(write))
    this.model.set(key, write)
  }

  #merge(key: Uint8Array, set: Uint8Array): void {
    assert.ifError(this.#wait(send((done) => this.node.submit(mergeEntry(key, set, { durability: 'sync' }), done))))
  }

  /** A key keeps its actor, so that each write replaces the one before. */
  #next(key: string, actor: number): Write {
    const counter = ++this.#counter
    const value = `${counter}`.padEnd(this.#options.valueBytes ?? 1000, '.')
    return { actor: this.model.get(key)?.actor ?? actor, counter, value }
  }

  read(key: string): Write[] {
    const read = entryOf(FrameKind.read, Buffer.from(key), noBytes, { flags: RequestFlag.repair })
    const { error, response } = this.node.run(read)
    assert.ifError(error)
    const { body } = response!
    const actors = new ActorRegistry()
    const { versions } = decodeSet(body, 0, body.length, actors.indexOf) as VersionSet
    return versions.map(({ actor, counter, value }) => ({
      actor: actors.lowOf(actor),
      counter,
      value: Buffer.from(value).toString(),
    }))
  }

  checkReads(): void {
    for (const [key, write] of this.model) assert.deepEqual(this.read(key), [write], key)
  }
}

function setOf({ actor, counter, value }: Write): Uint8Array {
  const plain = { tombstone: false, expiresAtMs: 0, stamp: undefined, isBlind: false }
  const version = { ...plain, actor, counter, contentType: 'application/octet-stream', value: Buffer.from(value) }
  const set = { ...emptyVersionSet, versions: [version], vector: [{ actor, counter }] }
  return encodeSet(set, { lowOf: (index) => index, highOf: () => 1 })
}

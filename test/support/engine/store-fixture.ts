/**
 * A store on a simulated disk, controlled by the test. It writes single records, reports what was
 * published and what failed, and reads logs back. For tests of the store itself: requests go
 * through test/support/engine/shard-fixture.ts.
 */
import type { SunwiseError } from '../../../src/base/errors.ts'
import { KeyHash } from '../../../src/base/hashing/key-hash.ts'
import { isControl } from '../../../src/engine/storage/log/log-control.ts'
import type { LogPosition } from '../../../src/engine/storage/log/log-group.ts'
import { listSegments, type RecoveredLog, recoverLog } from '../../../src/engine/storage/log/log-recovery.ts'
import { Arena, createArenaMemory, slabWordMask, wordsPerSlabBits } from '../../../src/engine/storage/memory/arena.ts'
import {
  decodeRecord,
  encodeRecord,
  keyBytesAt,
  recordHeaderBytes,
  sizeAt,
  sizeOfRecord,
} from '../../../src/engine/storage/record.ts'
import type { ShardMemory } from '../../../src/engine/storage/shard-memory.ts'
import type { AllocationKind } from '../../../src/engine/storage/space/memory-budget.ts'
import { ShardStore } from '../../../src/engine/storage/store.ts'
import type { Disk } from '../../../src/env.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import type { VersionSet } from '../../../src/model/versions/version-set.ts'
import { textOf, toBytes } from '../bytes.ts'
import {
  closeStore,
  logDirectory,
  recoverStore,
  resultOf,
  type StoreOverrides,
  seal,
  storeOptions,
} from './sim-store.ts'

const hashSeed = { low: 11, high: 22 }

export type StoreFixtureOptions = StoreOverrides & { readonly retiredBuckets?: ReadonlySet<number> }

/** One run of a store. After a crash or restart, create a new one on the same disk. */
export class StoreFixture {
  readonly store: ShardStore
  readonly memory: ShardMemory
  readonly #hash = new KeyHash(hashSeed)
  published = 0
  readonly failures: { readonly from: number; readonly error: SunwiseError }[] = []
  recovered: RecoveredLog | undefined

  constructor(disk: Disk, options: StoreFixtureOptions = {}) {
    const { retiredBuckets, segmentBytes = 8192, segments = 64, ...overrides } = options
    const all = storeOptions(disk, {
      segmentBytes,
      segments,
      // Tables take a part of the budget. The rest must still allow all segments.
      budgetBytes: 2 * segments * segmentBytes,
      hashSeed,
      actor: { low: 1, high: 2 },
      preallocate: false,
      isRetiredBucket: (bucketId) => retiredBuckets?.has(bucketId) ?? false,
      ...overrides,
    })
    this.memory = all.memory
    this.store = new ShardStore(all, {
      published: (through) => {
        this.published = through
      },
      failed: (from, error) => {
        this.failures.push({ from, error })
      },
    })
  }

  /** Recovers the store, or throws the error. A `queued` disk needs `settle`. */
  open(settle?: () => void): this {
    this.recovered = recoverStore(this.store, settle)
    return this
  }

  /** Stages one value, whatever the key has now. Returns its ordinal, or the refusal. */
  put(
    key: string,
    value: Uint8Array,
    { sync = false, purpose = 'grow' as AllocationKind, bucketId = 1, tombstone = false, expiresAtMs = 0 } = {},
  ): number | SunwiseError {
    const partition = this.partitionOf(key)
    const counter = this.store.nextCounter(partition)
    const version = {
      actor: this.store.actor,
      counter,
      tombstone,
      expiresAtMs,
      stamp: undefined,
      isBlind: false,
      contentType: 'application/octet-stream',
      value,
    }
    return this.putSet(
      key,
      { versions: [version], vector: [{ actor: this.store.actor, counter }], lastBlindStamp: undefined, dedupIds: [] },
      {
        sync,
        purpose,
        bucketId,
      },
    )
  }

  /** Stages a whole version set. */
  putSet(
    key: string,
    set: VersionSet,
    { sync = false, purpose = 'grow' as AllocationKind, bucketId = 1 } = {},
  ): number | SunwiseError {
    const { store } = this
    const keyBytes = toBytes(key)
    const slot = slotOfKey(keyBytes, 0, keyBytes.length)
    const partition = partitionOfSlot(slot)
    this.#hash.update(bucketId, keyBytes, 0, keyBytes.length)
    const hash = this.#hash.low
    const old = store.find(partition, hash, bucketId, keyBytes, 0, keyBytes.length)
    const bytes = sizeOfRecord(set, keyBytes.length)
    const growth = bytes - (old === 0 ? 0 : sizeOfRecord(this.#setAt(old), keyBytes.length))
    const address = store.allocate(bytes, growth, purpose)
    if (address === 0) return store.refusal!
    const slab = address >>> wordsPerSlabBits
    const own = set.vector.find(({ actor }) => actor === store.actor)
    if (own !== undefined && own.counter >= store.nextCounter(partition)) store.useCounter(partition, own.counter)
    encodeRecord(
      store.arena.u8[slab]!,
      store.arena.i32[slab]!,
      (address & slabWordMask) << 2,
      slot,
      bucketId,
      keyBytes,
      0,
      keyBytes.length,
      set,
    )
    return store.stage(address, hash, sync)
  }

  /** Returns the version set that readers see, or `undefined` if there is no record. */
  get(key: string, bucketId = 1): VersionSet | undefined {
    const keyBytes = toBytes(key)
    this.#hash.update(bucketId, keyBytes, 0, keyBytes.length)
    const address = this.store.index.find(this.partitionOf(key), this.#hash.low, bucketId, keyBytes, 0, keyBytes.length)
    return address === 0 ? undefined : this.#setAt(address)
  }

  /** Returns the live value of a key as text, or `undefined` if there is none. */
  value(key: string, bucketId = 1): string | undefined {
    const only = this.get(key, bucketId)?.versions[0]
    return only === undefined || only.tombstone ? undefined : textOf(only.value)
  }

  partitionOf(key: string): number {
    const keyBytes = toBytes(key)
    return partitionOfSlot(slotOfKey(keyBytes, 0, keyBytes.length))
  }

  /** Syncs and closes; throws the error. */
  close(): void {
    this.store.commit()
    const error = closeStore(this.store)
    if (error !== undefined) throw error
  }

  #setAt(address: number): VersionSet {
    const slab = address >>> wordsPerSlabBits
    return decodeRecord(this.store.arena.u8[slab]!, this.store.arena.i32[slab]!, (address & slabWordMask) << 2)
  }
}

/** One record of a log, as recovery returns it. */
export type LoggedRecord = { readonly key: string; readonly set: VersionSet }

export type LogReading = {
  readonly error: SunwiseError | undefined
  readonly log: RecoveredLog | undefined
  /** Encoded records of keys. See `decodeLogged`. */
  readonly records: readonly Uint8Array[]
}

/** Decodes a record of a log. */
export function decodeLogged(record: Uint8Array): LoggedRecord {
  const i32 = new Int32Array(record.buffer)
  return {
    key: textOf(record.subarray(recordHeaderBytes, recordHeaderBytes + keyBytesAt(record, 0))),
    set: decodeRecord(record, i32, 0),
  }
}

/** Reads a log as a start does. With `readOnly`, it changes nothing. */
export function readLog(
  disk: Disk,
  {
    directory = logDirectory,
    segmentBytes = 8192,
    salvage = false,
    readOnly = true,
    arena = undefined as Arena | undefined,
    syncedEnd = undefined as LogPosition | undefined,
  } = {},
): LogReading {
  const segments = (listSegments(disk, directory).at(-1) ?? -1) + 1
  const records: Uint8Array[] = []
  const { error, value: log } = resultOf<RecoveredLog>((done) =>
    recoverLog(
      {
        disk,
        directory,
        arena: arena ?? new Arena(createArenaMemory(segmentBytes, Math.max(1, segments))),
        seal,
        salvage,
        syncedEnd,
        readOnly,
        alive: () => {},
        visit: (_address, u8, i32, at) => {
          if (!isControl(u8, at)) records.push(u8.slice(at, at + sizeAt(i32, at)))
        },
      },
      done,
    ),
  )
  return { error, log, records }
}

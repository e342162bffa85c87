/**
 * Creates versions of keys on a node that is not one of their replicas. This happens if no replica
 * responds and the request allows fallbacks (sloppy quorums: Dynamo, SOSP 2007, section 4.6). The
 * node has no data or counters of such a partition. So its dots belong to an actor that this run of
 * the node chose at random. No other run uses it, and nothing has to be stored.
 *
 * The node does keep its recent writes in memory. A vector that covers the actor's second write of
 * a key covers the first one, too. So the set must contain both, unless the second replaced the
 * first. A write that no node accepted is removed, since the next write's set would otherwise
 * include it. If the memory grows beyond its limit, the node forgets everything. It continues under
 * a new actor, which has seen nothing.
 *
 * A dot that was replaced before any replica had it is never covered by a replica's clock. A delete
 * that names a later dot is then kept forever.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits, versionSetBytesMax } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import type { ContextEntry } from '../../versions/context.ts'
import { siblingIndexOf } from '../../versions/set-codec.ts'
import { TimestampClock } from '../../versions/timestamp-clock.ts'
import {
  emptyVersionSet,
  latestOf,
  resolveLastWriteWins,
  update,
  type Vector,
  type VectorEntry,
  type Version,
  type VersionSet,
} from '../../versions/version-set.ts'
import { messageOf } from '../checks.ts'
import type { Bucket } from '../requests.ts'
import { keyText } from './batch.ts'

/** Heap limit for remembered versions, in bytes. */
const rememberedBytesMax = 16 * 1024 * 1024
/** Measured heap overhead in bytes: of a key, of each version, and of each entry of its vector. */
const entryBytes = 400
const versionBytes = 500
const vectorEntryBytes = 50
const noBytes = new Uint8Array(0)

/** The version set after a write, and what was remembered of the key before it. */
export type FallbackWrite = {
  readonly set: VersionSet
  /** Position of the written version in `set` (set-codec.ts: siblingIndexOf). */
  readonly siblingIndex: number
  readonly before: VersionSet | undefined
}

export class FallbackVersions {
  readonly #clock: Clock
  readonly #random: Random
  readonly #actors: ActorRegistry
  #low: number
  #high: number
  /** The last counter by partition. Within a partition, counters have no gaps. */
  readonly #counters = new Map<number, number>()
  /** The latest version set by bucket and key. */
  readonly #sets = new Map<string, VersionSet>()
  #bytes = 0
  readonly #timestamps = new TimestampClock(Limits.clockOffsetMsMax)

  constructor(clock: Clock, random: Random, actors: ActorRegistry) {
    this.#clock = clock
    this.#random = random
    this.#actors = actors
    this.#low = random.u32()
    this.#high = random.u32()
  }

  /**
   * Applies a write to a key, knowing only `context` and this node's earlier writes. Copies the
   * value. Returns OVERLOADED if no more actors can be registered, and TOO_MANY_SIBLINGS and
   * VERSION_SET_TOO_LARGE in the same cases as a replica.
   */
  write(
    partition: number,
    bucket: Pick<Bucket, 'id' | 'n' | 'conflict' | 'valueBytesMax'>,
    key: Uint8Array,
    context: readonly ContextEntry[] | undefined,
    version: Omit<Version, 'actor' | 'counter' | 'timestamp'>,
    notBeforeMs = 0,
  ): FallbackWrite | SunwiseError {
    if (this.#bytes > rememberedBytesMax) this.#forget()
    const actor = this.#actors.indexOf(this.#low, this.#high)
    const indexed = ({ low, high, counter }: ContextEntry): VectorEntry => ({
      actor: this.#actors.indexOf(low, high),
      counter,
    })
    const seen: Vector | undefined = context?.filter(({ isDot }) => isDot !== true).map(indexed)
    const dot = context?.find(({ isDot }) => isDot === true)
    if (actor < 0 || seen?.some((entry) => entry.actor < 0) === true) {
      return new SunwiseError('OVERLOADED', 'Cannot register the actors of the context', { outcome: 'none' })
    }
    const name = nameOf(bucket.id, key)
    const before = this.#sets.get(name)
    const held = before ?? emptyVersionSet
    const lastWriteWins = bucket.conflict === 'lww'
    const counter = (this.#counters.get(partition) ?? 0) + 1
    const timestamp = lastWriteWins ? this.#timestamps.next(this.#clock.epochMs(), notBeforeMs, latestOf(held)) : 0
    const ordered = seen?.toSorted((a, b) => a.actor - b.actor)
    // A view could keep the whole buffer of its request in memory.
    const value = version.tombstone ? noBytes : new Uint8Array(version.value)
    const made = update(held, ordered, { ...version, value, actor, counter, timestamp }, dot && indexed(dot))
    const set = lastWriteWins ? resolveLastWriteWins(made, this.#actors) : made
    const refusal = refusalOf(set, versionSetBytesMax(bucket.valueBytesMax, bucket.n))
    if (refusal !== undefined) return refusal
    this.#counters.set(partition, counter)
    this.#remember(name, set)
    return { set, siblingIndex: siblingIndexOf(set, actor, counter, this.#actors), before }
  }

  /**
   * Removes a write that no node has accepted or will accept. Returns false if a later write of the
   * key may include it, so that it can still appear.
   */
  takeBack(bucketId: number, key: Uint8Array, { set, before }: FallbackWrite): boolean {
    const name = nameOf(bucketId, key)
    if (this.#sets.get(name) !== set) return false
    this.#remember(name, before)
    return true
  }

  #remember(name: string, set: VersionSet | undefined): void {
    this.#bytes += heapBytesOf(name, set) - heapBytesOf(name, this.#sets.get(name))
    if (set === undefined) this.#sets.delete(name)
    else this.#sets.set(name, set)
  }

  #forget(): void {
    this.#sets.clear()
    this.#counters.clear()
    this.#bytes = 0
    this.#low = this.#random.u32()
    this.#high = this.#random.u32()
  }
}

function nameOf(bucketId: number, key: Uint8Array): string {
  return `${bucketId} ${keyText(key)}`
}

function valueBytesOf({ versions }: VersionSet): number {
  return versions.reduce((bytes, { value }) => bytes + value.length, 0)
}

function heapBytesOf(name: string, set: VersionSet | undefined): number {
  if (set === undefined) return 0
  const objects = entryBytes + set.versions.length * versionBytes + set.vector.length * vectorEntryBytes
  return objects + name.length + valueBytesOf(set)
}

/** Returns an error if the siblings are too many or too large. */
function refusalOf(set: VersionSet, bytesMax: number): SunwiseError | undefined {
  if (set.versions.length > Limits.siblingsMax) return refused('TOO_MANY_SIBLINGS')
  return set.versions.length > 1 && valueBytesOf(set) > bytesMax ? refused('VERSION_SET_TOO_LARGE') : undefined
}

function refused(code: 'TOO_MANY_SIBLINGS' | 'VERSION_SET_TOO_LARGE'): SunwiseError {
  return new SunwiseError(code, messageOf(code), { outcome: 'none' })
}

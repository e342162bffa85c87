/**
 * Shows every thread which dots the partitions of a shard have seen, and which of them may have
 * left no record. Reads start their dot bounds from this (model/versions/dot-bounds.ts).
 *
 *     for each partition, 256 x i32:
 *       0 version: odd while the rest changes   1 bytes of the bounds; 0: none   2 the bounds
 *
 * `seen` has the bases of the dot set. It may lag, so a tick publishes it. `highest` covers every
 * tombstone that may have been purged, and must never lag behind a purge. It has the stable dots,
 * and the **inherited** ones: all that the dot set had when it last took dots from the log or from
 * another replica. Nobody remembers which of those were stable.
 */
import { Limits } from '../../../config.ts'
import { boundedActorsMax, DotBounds } from '../../../model/versions/dot-bounds.ts'
import type { DotSet } from '../../../model/versions/dot-set.ts'
import type { ActorTable, Vector } from '../../../model/versions/version-set.ts'

const Word = { version: 0, bytes: 1, bounds: 2, count: 256 } as const

export class SharedDots {
  static readonly bytes = 4 * Word.count * Limits.partitions
  readonly #words: Int32Array

  constructor(memory: SharedArrayBuffer) {
    this.#words = new Int32Array(memory)
  }

  /** Copies the bounds of a partition, and returns their version. They count only if that `isCurrent` later. */
  read(partition: number, into: DotBounds): number {
    const words = this.#words
    const first = partition * Word.count
    const version = Atomics.load(words, first + Word.version)
    into.length = Atomics.load(words, first + Word.bytes)
    for (let at = 0; at < into.length >>> 2; at++) into.i32[at] = Atomics.load(words, first + Word.bounds + at)
    return version
  }

  isCurrent(partition: number, version: number): boolean {
    return (version & 1) === 0 && Atomics.load(this.#words, partition * Word.count + Word.version) === version
  }

  /** Only the shard's thread may call this. */
  write(partition: number, { i32, length }: DotBounds): void {
    const words = this.#words
    const first = partition * Word.count
    // The memory of the partitions of other shards stays untouched, and so costs nothing.
    if (length === 0 && words[first + Word.bytes] === 0) return
    Atomics.add(words, first + Word.version, 1)
    Atomics.store(words, first + Word.bytes, length)
    for (let at = 0; at < length >>> 2; at++) Atomics.store(words, first + Word.bounds + at, i32[at]!)
    Atomics.add(words, first + Word.version, 1)
  }
}

export type DotsSource = {
  readonly actors: () => ActorTable
  /** Undefined if the partition has no dot set, may have lost data, or may have purged a dot that its dot set lacks. */
  readonly completeDotSetOf: (partition: number) => DotSet | undefined
  /** Whether the dot set may cover records that readers cannot see yet (bulk-ingest.ts). */
  readonly isAhead: (partition: number) => boolean
  readonly stableOf: (partition: number) => Vector
}

/** Keeps the shared dots current, on the shard's thread. */
export class DotsPublisher {
  readonly #shared: SharedDots
  readonly #source: DotsSource
  readonly #bounds = new DotBounds()
  /** Undefined: all dots of the dot set are inherited. */
  readonly #inherited: (Vector | undefined)[] = new Array(Limits.partitions).fill(undefined)
  /** 1: the next tick publishes the partition. The first one publishes all that were recovered. */
  readonly #isDue = new Uint8Array(Limits.partitions).fill(1)

  constructor(memory: SharedArrayBuffer, source: DotsSource) {
    this.#shared = new SharedDots(memory)
    this.#source = source
  }

  /** Call when a partition has got a record. */
  onRecord(partition: number): void {
    this.#isDue[partition] = 1
  }

  /** Call when a dot set has changed in any other way, and before a partition loses data. */
  onDotSet(partition: number): void {
    this.#inherited[partition] = undefined
    this.publish(partition)
  }

  tick(): void {
    for (let due = this.#isDue.indexOf(1); due >= 0; due = this.#isDue.indexOf(1, due + 1)) this.publish(due)
  }

  /** Call when more dots have become stable, before anything is purged. */
  publish(partition: number): void {
    const isAhead = this.#source.isAhead(partition)
    const dotSet = isAhead ? undefined : this.#source.completeDotSetOf(partition)
    this.#isDue[partition] = isAhead ? 1 : 0
    this.#bounds.clear()
    if (dotSet !== undefined && dotSet.actorCount <= boundedActorsMax) {
      dotSet.addBasesTo(this.#bounds, this.#source.actors())
      this.#inherited[partition] ??= dotSet.tops()
      this.#include(this.#inherited[partition])
      this.#include(this.#source.stableOf(partition))
    }
    this.#shared.write(partition, this.#bounds)
  }

  #include(dots: Vector): void {
    const actors = this.#source.actors()
    // `for…of` allocates here, and a tick may publish every partition.
    for (let at = 0; at < dots.length; at++) {
      const { actor, counter } = dots[at]!
      this.#bounds.include(actors.lowOf(actor) | 0, actors.highOf(actor) | 0, counter)
    }
  }
}

/**
 * What a table's meta (sstable.ts) tells about the dots of a key, without a read of its block
 * (model/versions/dot-bounds.ts). For each partition it has the highest dot of each actor:
 *
 *     (partitions + 1) x word of the partition's first dot, from the start of this section
 *     dots x { u16 actor, u16 counterHigh, u32 counterLow }
 *
 * A record that is not known by its dots (../../record-versions.ts) is **marked**: the filter has a
 * second hash of its key. A false positive only costs a read.
 */
import type { KeyHash } from '../../../../base/hashing/key-hash.ts'
import { hintBucketId } from '../../../../config.ts'
import type { DotBounds } from '../../../../model/versions/dot-bounds.ts'
import { bucketIdAt, hasMetadataAt } from '../../record.ts'
import { isKnownByDots, RecordVersions } from '../../record-versions.ts'
import { putTagged, tagAt, taggedAt } from './leaf-entry.ts'
import { MetaWord } from './sstable.ts'

/** Returns the high half of the hash that marks a key. The low half stays, so both are in one line of the filter. */
export const markOf = ({ high }: KeyHash): number => (Math.imul(high ^ (high >>> 15), 0x85eb_ca6b) + 1) | 0

export class TableDotsBuilder {
  readonly #versions = new RecordVersions()
  /** For each partition of the table: actor -> counter. */
  readonly #highest: Map<number, number>[] = []

  /** Adds a record of the partition at `position` in the table. Returns whether it must be marked. */
  add(position: number, u8: Uint8Array, i32: Int32Array, at: number): boolean {
    while (this.#highest.length <= position) this.#highest.push(new Map())
    // Hints and strong records are never compared by dots, and no dot set has the dots of hints.
    if (bucketIdAt(i32, at) === hintBucketId || hasMetadataAt(u8, at)) return false
    if (!isKnownByDots(u8, i32, at)) return true
    const versions = this.#versions
    const highest = this.#highest[position]!
    for (versions.start(u8, at); versions.next(i32); )
      if (versions.counter > (highest.get(versions.actor) ?? 0)) highest.set(versions.actor, versions.counter)
    return false
  }

  /** Returns the section. */
  finish(): Int32Array {
    let word = this.#highest.length + 1
    const section = new Int32Array(this.#highest.reduce((sum, { size }) => sum + 2 * size, word))
    section[0] = word
    for (const [position, highest] of this.#highest.entries()) {
      for (const [actor, counter] of highest) {
        putTagged(section, word, actor, counter)
        word += 2
      }
      section[position + 1] = word
    }
    return section
  }
}

/** Raises `bounds` to the highest dots of a partition, which must be within the table's range. */
export function includeTableDots(bounds: DotBounds, i32: Int32Array, base: number, partition: number): void {
  const section = base + i32[base + MetaWord.dots]!
  const entry = section + partition - i32[base + MetaWord.firstPartition]!
  for (let word = section + i32[entry]!; word < section + i32[entry + 1]!; word += 2) {
    const actor = base + i32[base + MetaWord.actorTable]! + 2 * tagAt(i32, word)
    bounds.include(i32[actor]!, i32[actor + 1]!, taggedAt(i32, word))
  }
}

/** Whether all offsets of the section stay inside it. */
export function areTableDotsValid(i32: Int32Array, base: number): boolean {
  const section = base + i32[base + MetaWord.dots]!
  const partitions = i32[base + MetaWord.partitions]!
  for (let entry = section; entry < section + partitions; entry++) if (i32[entry]! > i32[entry + 1]!) return false
  return i32[section] === partitions + 1 && i32[section + partitions] === i32[base + MetaWord.dotWords]
}

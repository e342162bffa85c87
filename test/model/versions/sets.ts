/** Builds versions, sets and mutations for tests. */
import type { Context } from '../../../src/model/versions/context.ts'
import type { Mutation } from '../../../src/model/versions/mutation.ts'
import type { Stamp } from '../../../src/model/versions/stamp.ts'
import {
  add,
  type DedupId,
  emptyVersionSet,
  replace,
  type Seen,
  type Vector,
  type VectorEntry,
  type Version,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'

/** An actor table in which the id of an actor is its index. */
export const plainActors = {
  lowOf: (index: number): number => index,
  highOf: (): number => 0,
  indexOf: (low: number): number => low,
}

export function versionOf(actor: number, counter: number, change: Partial<Version> = {}): Version {
  return {
    actor,
    counter,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: 'text/plain',
    value: Uint8Array.of(actor, counter & 0xff),
    ...change,
  }
}

export function setOf(versions: readonly Version[], vector: Vector): VersionSet {
  return { ...emptyVersionSet, versions, vector }
}

/** Adds a version that replaces what `vector` and `dot` cover. Without a vector it replaces all. */
export function update(set: VersionSet, vector: Vector | undefined, version: Version, dot?: VectorEntry): VersionSet {
  return add(replace(set, vector === undefined ? set : { vector, lastBlindStamp: undefined, dot }), version)
}

/** Returns a put without any optional part, except for those in `change`. */
export function mutationOf(change: Partial<Mutation> = {}): Mutation {
  return {
    kind: 'put',
    operand: Uint8Array.of(1, 2, 3),
    contentType: '',
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    context: undefined,
    condition: undefined,
    needsDedupId: false,
    ...change,
  }
}

/** Returns what a client has seen, with the ids of `plainActors`. */
export function contextOf({ vector, lastBlindStamp, dot }: Seen): Context {
  const entryOf = ({ actor, counter }: VectorEntry) => ({ low: actor, high: 0, counter })
  return { vector: vector.map(entryOf), lastBlindStamp, dot: dot && entryOf(dot) }
}

export function dotsOf({ versions }: Pick<VersionSet, 'versions'>): string[] {
  return versions.map(({ actor, counter }) => `${actor}.${counter}`)
}

/** Returns what a set keeps to recognize duplicates of the write with this stamp. */
export function dedupIdOf({ timeUs, id }: Stamp): DedupId {
  return { id, expiresAtUs: timeUs }
}

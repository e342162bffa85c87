/**
 * A client's write as one value, and what it does to the version set of its key. The node that
 * receives the write encodes it (mutation-codec.ts), and a shard applies it. The code between them
 * knows no kinds of writes.
 *
 * What a mutation replaces:
 *
 *   context  isBlind
 *   yes      no       what the context covers
 *   no       yes      the blind versions before its stamp. This is the first pass of a write
 *                     without a context (replication/coordinator/quorum-write.ts)
 *   yes      yes      both: its second pass
 *   no       no       all that the replica holds. Only for a sole replica, or with a condition
 */
import type { ErrorCode } from '../base/errors.ts'
import { ContentTypes } from './content-types.ts'
import type { Context, ContextEntry } from './context.ts'
import type { ActorIndexer } from './dot-set.ts'
import type { Stamp } from './stamp.ts'
import {
  type ActorTable,
  add,
  type Digest,
  digest,
  keepId,
  keepsId,
  liveVersions,
  replace,
  type Seen,
  type VectorEntry,
  type Version,
  type VersionSet,
} from './version-set.ts'

export type Mutation = {
  readonly kind: MutationKind
  /** The value of a put. Empty for a delete. */
  readonly operand: Uint8Array
  /** Empty: application/octet-stream. */
  readonly contentType: string
  /** Milliseconds since 1970. 0: never. */
  readonly expiresAtMs: number
  /** Undefined for most writes to a sole replica. */
  readonly stamp: Stamp | undefined
  /** Requires a stamp. */
  readonly isBlind: boolean
  readonly context: Context | undefined
  readonly condition: Condition | undefined
  /**
   * The key keeps the id of the stamp until this time, in microseconds since 1970. Meanwhile a
   * write with that id changes nothing. 0: the id is not kept.
   */
  readonly keepsIdUntilUs: number
}

export type Condition = {
  /** The key must have a live value. With a list, its digest must be in the list, too. */
  readonly ifMatch: readonly Digest[] | '*' | undefined
  /** The key must have no live value. */
  readonly ifNoneMatch: boolean
}

/** Why a mutation was not applied. `OVERLOADED`: the actor table is full. */
export type Refusal = Extract<ErrorCode, 'PRECONDITION_FAILED' | 'OVERLOADED'>

type Content = Pick<Version, 'tombstone' | 'expiresAtMs' | 'contentType' | 'value'>

const deleted: Content = { tombstone: true, expiresAtMs: 0, contentType: ContentTypes[0]!, value: new Uint8Array(0) }

/** The kinds of mutations. `code` is sent to peers. `content` is what the new version holds. */
export const MutationKinds = {
  put: {
    code: 1,
    content: ({ expiresAtMs, contentType, operand }: Pick<Mutation, 'expiresAtMs' | 'contentType' | 'operand'>) => ({
      tombstone: false,
      expiresAtMs,
      contentType: contentType === '' ? ContentTypes[0]! : contentType,
      value: operand,
    }),
  },
  delete: { code: 2, content: () => deleted },
  touch: { code: 3, content: () => deleted },
} as const

export type MutationKind = keyof typeof MutationKinds
export type WriteKind = MutationKind

/**
 * Returns the set after a mutation, whose version gets the unused `dot`. The dot stays unused if
 * the set has this write already, if a blind write loses to a later stamp, or if a first pass would
 * have siblings. Returns `set` itself if nothing changes.
 */
export function apply(
  set: VersionSet,
  mutation: Mutation,
  dot: VectorEntry,
  nowMs: number,
  actors: ActorTable & { readonly indexOf: ActorIndexer },
): VersionSet | Refusal {
  const { stamp, isBlind, context, condition } = mutation
  if (hasApplied(set, mutation)) return withId(set, mutation)
  if (condition !== undefined && !holds(condition, set, nowMs, actors)) return 'PRECONDITION_FAILED'
  const { tombstone, expiresAtMs, contentType, value } = MutationKinds[mutation.kind].content(mutation)
  const version = { actor: dot.actor, counter: dot.counter, tombstone, expiresAtMs, stamp, isBlind, contentType, value }
  if (isBlind && context === undefined) {
    // A first pass replaces nothing by dots, because it may yet lose to an older write with a later
    // stamp. If it would not stand alone, a second pass follows, and this one need not be stored.
    const added = add(set, version)
    return added !== set && added.versions.length === 1 ? withId(added, mutation) : set
  }
  const seen = context === undefined ? set : seenIn(context, actors)
  return seen === undefined ? 'OVERLOADED' : withId(add(replace(set, seen), version), mutation)
}

/** Whether the set has a version that this mutation made, or keeps its id. */
export function hasApplied(set: VersionSet, mutation: Mutation): boolean {
  const { stamp, isBlind } = mutation
  if (stamp === undefined) return false
  const isCopy = (held: Version): boolean =>
    held.stamp?.id === stamp.id && (!isBlind || held.stamp.timeUs === stamp.timeUs)
  return set.versions.some(isCopy) || keepsId(set, stamp.id)
}

function withId(set: VersionSet, { stamp, keepsIdUntilUs }: Mutation): VersionSet {
  // A repeat must not extend the time, or a client could keep an id forever.
  if (stamp === undefined || keepsIdUntilUs === 0 || keepsId(set, stamp.id)) return set
  return keepId(set, { timeUs: keepsIdUntilUs, id: stamp.id })
}

function holds({ ifMatch, ifNoneMatch }: Condition, set: VersionSet, nowMs: number, actors: ActorTable): boolean {
  const isPresent = liveVersions(set, nowMs).length > 0
  if (ifNoneMatch && isPresent) return false
  if (ifMatch === undefined || ifMatch === '*') return ifMatch === undefined || isPresent
  const { low, high } = digest(set, actors)
  return isPresent && ifMatch.some((match) => match.low === low && match.high === high)
}

/** Returns a context with actors by their indices. Undefined if the actor table is full. */
export function seenIn({ vector, cutoff, dot }: Context, actors: { readonly indexOf: ActorIndexer }): Seen | undefined {
  const indexed = ({ low, high, counter }: ContextEntry): VectorEntry => ({ actor: actors.indexOf(low, high), counter })
  const entries = vector.map(indexed).sort((a, b) => a.actor - b.actor)
  // If there is no index left for the actor of the dot, no version has that dot.
  return entries[0]?.actor === -1 ? undefined : { vector: entries, cutoff, dot: dot && indexed(dot) }
}

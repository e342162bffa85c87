/**
 * A client's write as one value, and what it does to the version set of its key. The node that
 * receives the write encodes it (mutation-codec.ts), and a shard applies it. The code in between
 * treats all kinds of writes alike.
 *
 * In a strong bucket a step runs the mutation (strong/step.ts). In an available bucket, the
 * mutation replaces these versions:
 *
 *   context  isBlind
 *   yes      no       what the context covers
 *   no       yes      the blind versions before its stamp. This is the first pass of a write
 *                     without a context (buckets/available/writes.ts)
 *   yes      yes      both: its second pass
 *   no       no       all that the replica holds. Only for a sole replica
 */

import { sorted } from '../../base/collections/sorted.ts'
import type { ErrorCode } from '../../base/errors.ts'
import type { Ballot } from './ballot.ts'
import { ContentTypes, DefaultType } from './content-types.ts'
import type { Context, ContextEntry } from './context.ts'
import { incremented } from './counter.ts'
import type { ActorIndexer } from './dot-set.ts'
import type { Stamp } from './stamp.ts'
import {
  type ActorTable,
  add,
  addDedupId,
  hasDedupId,
  replace,
  type Seen,
  type VectorEntry,
  type Version,
  type VersionSet,
} from './version-set.ts'

export type Mutation = {
  readonly kind: MutationKind
  /** The value of a put, or the operand of an increment (counter.ts). Empty if the kind has none. */
  readonly operand: Uint8Array
  /** Empty: application/octet-stream. */
  readonly contentType: string
  /** Milliseconds since 1970. 0: never. */
  readonly expiresAtMs: number
  /** Undefined for most writes to a sole replica. */
  readonly stamp: Stamp | undefined
  /** Whether `stamp` orders the write, as in a cluster if the client gave no context. It must then be set. */
  readonly isBlind: boolean
  readonly context: Context | undefined
  /** The precondition of the write. Only strong buckets support one. */
  readonly condition: Condition | undefined
  /**
   * Whether the key keeps the stamp's id as a dedup id, until the horizon has passed the stamp.
   * Meanwhile a write with that id changes nothing.
   */
  readonly needsDedupId: boolean
}

export type Condition = {
  /** The key must have a live value, or with a list one of these ETags. A watched absence has an ETag too. */
  readonly ifMatch: readonly Ballot[] | '*' | undefined
  /** The key must have no live value. */
  readonly ifNoneMatch: boolean
}

/** A live value. `expiresAtMs` is 0 if it never expires. */
export type Content = Pick<Version, 'expiresAtMs' | 'contentType' | 'value'>

type Kind = {
  /** Identifies the kind in encoded mutations, which are sent to peers. */
  readonly code: number
  /** The kind also works in available buckets. There, `next` never receives the current value. */
  readonly isAvailable?: true
  /** The mutation never changes the key. */
  readonly isRead?: true
  /** The mutation may need more space, so full replicas may refuse it under any leader. */
  readonly mayGrow?: true
  /** The mutation's result includes the key's value. */
  readonly returnsValue?: true
  /**
   * Returns the key's next value, or undefined for none, or why the mutation fails. Returns
   * `current` itself if nothing changes.
   */
  readonly next: (current: Content | undefined, mutation: Mutation) => Content | undefined | ErrorCode
}

const kinds = {
  put: {
    code: 1,
    mayGrow: true,
    isAvailable: true,
    next: (_current, { expiresAtMs, contentType, operand }) => ({
      expiresAtMs,
      contentType: contentType === '' ? ContentTypes[0]! : contentType,
      value: operand,
    }),
  },
  delete: { code: 2, isAvailable: true, next: () => undefined },
  touch: { code: 3, next: (current, { expiresAtMs }) => current && { ...current, expiresAtMs } },
  get: { code: 4, isRead: true, returnsValue: true, next: (current) => current },
  check: { code: 5, isRead: true, next: (current) => current },
  increment: {
    code: 6,
    mayGrow: true,
    returnsValue: true,
    next: (current, { expiresAtMs, operand }) => {
      const value = incremented(current?.value, operand)
      if (typeof value === 'string') return value
      return {
        expiresAtMs: current?.expiresAtMs ?? expiresAtMs,
        contentType: DefaultType.json,
        value,
      }
    },
  },
  /**
   * A Redis command sequence (model/redis/command-sequence.ts), which may read and write all keys
   * of its request. The replies are returned as the value of the result.
   */
  commandSequence: { code: 7, mayGrow: true, returnsValue: true, next: (current) => current },
  /** Writes to a key of a merging bucket (merging/edit-codec.ts). No step runs it. */
  edit: { code: 8, mayGrow: true, next: () => 'BAD_REQUEST' },
  /** Returns the key's ETag, even if it has no value (strong/absences.ts). */
  watch: { code: 9, isRead: true, next: (current) => current },
  /** A request to an undo log of the key's partition (strong/undo-codec.ts). Clients cannot send it. */
  undo: { code: 255, isRead: true, next: (current) => current },
} as const satisfies Record<string, Kind>

export type MutationKind = keyof typeof kinds
export type WriteMutationKind = Exclude<MutationKind, 'get' | 'check' | 'watch' | 'commandSequence' | 'undo'>

/** What each kind of mutation does. */
export const MutationKinds: Readonly<Record<MutationKind, Kind>> = kinds

const deleted: Content = { expiresAtMs: 0, contentType: ContentTypes[0]!, value: new Uint8Array(0) }

/** Returns a mutation with nothing but its kind and its operand. */
export function bareMutation(kind: MutationKind, operand: Uint8Array = deleted.value): Mutation {
  return {
    kind,
    operand,
    contentType: '',
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    context: undefined,
    condition: undefined,
    needsDedupId: false,
  }
}

/** Whether a mutation depends on the key's value, so that only a step can run it. */
export function needsStrongBucket({ kind, condition }: Mutation): boolean {
  return condition !== undefined || MutationKinds[kind].isAvailable !== true
}

/** Returns the version that holds a value, or a tombstone. */
export function versionOf(
  content: Content | undefined,
  dot: VectorEntry,
  stamp: Stamp | undefined,
  isBlind = false,
): Version {
  const { expiresAtMs, contentType, value } = content ?? deleted
  const tombstone = content === undefined
  return { actor: dot.actor, counter: dot.counter, tombstone, expiresAtMs, stamp, isBlind, contentType, value }
}

/**
 * Returns the set after a mutation, whose version gets the unused `dot`. Returns `set` itself if
 * nothing changes, and OVERLOADED if the actor table is full. A value gets `timeStamp` if the
 * mutation has no stamp.
 *
 * The dot stays unused if the set has this write already, if a blind write loses to a later stamp,
 * or if a first pass would have siblings.
 */
export function apply(
  set: VersionSet,
  mutation: Mutation,
  dot: VectorEntry,
  actors: { readonly indexOf: ActorIndexer },
  timeStamp?: Stamp,
): VersionSet | 'OVERLOADED' {
  const { stamp, isBlind, context } = mutation
  if (hasApplied(set, mutation)) return withId(set, mutation)
  const content = MutationKinds[mutation.kind].next(undefined, mutation) as Content | undefined
  const version = versionOf(content, dot, stamp ?? (content && timeStamp), isBlind)
  if (isBlind && context === undefined) {
    // A first pass replaces nothing by dots, because it may yet lose to an older write with a later
    // stamp. If the new version would have siblings, a second pass follows, so the first pass need
    // not be stored.
    const added = add(set, version)
    return added !== set && added.versions.length === 1 ? withId(added, mutation) : set
  }
  // A write to a sole replica without a context counts as having seen the whole set.
  const seen = context === undefined ? set : seenIn(context, actors)
  return seen === undefined ? 'OVERLOADED' : withId(add(replace(set, seen), version), mutation)
}

/** Whether the set has a version that this mutation made, or has the mutation's id among its dedup ids. */
export function hasApplied(set: VersionSet, mutation: Mutation): boolean {
  const { stamp, isBlind } = mutation
  if (stamp === undefined) return false
  const isCopy = (current: Version): boolean =>
    current.stamp?.id === stamp.id && (!isBlind || current.stamp.timeUs === stamp.timeUs)
  return set.versions.some(isCopy) || hasDedupId(set, stamp.id)
}

function withId(set: VersionSet, { stamp, needsDedupId }: Mutation): VersionSet {
  // A retry must not extend the life of the dedup id, or a client could keep the id stored forever.
  if (stamp === undefined || !needsDedupId || hasDedupId(set, stamp.id)) return set
  return addDedupId(set, stamp)
}

/** Returns the context that covers all of `seen`. It is the inverse of `seenIn`. */
export function contextOf({ vector, lastBlindStamp }: Seen, actors: ActorTable): Context {
  const entries = vector.map(({ actor, counter }) => ({
    high: actors.highOf(actor),
    low: actors.lowOf(actor),
    counter,
  }))
  return { vector: entries, lastBlindStamp, dot: undefined }
}

/** Returns a context with actors by their indices. Undefined if the actor table is full. */
export function seenIn(
  { vector, lastBlindStamp, dot }: Context,
  actors: { readonly indexOf: ActorIndexer },
): Seen | undefined {
  const indexed = ({ low, high, counter }: ContextEntry): VectorEntry => ({ actor: actors.indexOf(low, high), counter })
  const entries = sorted(vector.map(indexed), (a, b) => a.actor - b.actor)
  // If there is no index left for the actor of the dot, no version has that dot.
  return entries[0]?.actor === -1 ? undefined : { vector: entries, lastBlindStamp, dot: dot && indexed(dot) }
}

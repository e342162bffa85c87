/**
 * Reads a key from a replica, and finds out which writes of a session the replica has seen. It has
 * seen a write if the key's version vector covers its dot. It has also seen it if the partition's
 * dot set does. In that case the write was replaced or deleted, and the key itself may have left no
 * trace.
 *
 * The dot set is read only if the vector does not cover all dots, and **before** the set that is
 * returned. So a write that arrives between the two is in the set, and is never mistaken for a
 * replaced one.
 */
import { CompareVerb } from '../../shard/command.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import type { ContextEntry } from '../../versions/context.ts'
import { DotSet } from '../../versions/dot-set.ts'
import { vectorCovers } from '../../versions/session-token.ts'
import { decodeSet } from '../../versions/set-codec.ts'
import type { LocalShards, StoredSet } from './local-shards.ts'

/**
 * Set if the replica knows of no other replica, and so keeps no dot set. If it really is the only
 * replica, it has seen every write.
 */
export const aloneBit = 0x8000

/** Returns the bits of all dots. Bit i stands for dot i. There are at most `dotsPerKeyMax`. */
export function allSeen(dots: readonly ContextEntry[]): number {
  return 2 ** dots.length - 1
}

/**
 * Reads a key from this node's own replica. `seen` has a bit for each of `dots` that it has seen.
 */
export function readWithSeen(
  localShards: Pick<LocalShards, 'read' | 'compare'>,
  actors: ActorRegistry,
  where: { readonly partition: number; readonly bucketId: number; readonly key: Uint8Array },
  dots: readonly ContextEntry[],
  timeoutMs: number,
  done: (
    error: Parameters<Parameters<LocalShards['read']>[3]>[0],
    existing: StoredSet | undefined,
    seen: number,
  ) => void,
): void {
  const { partition, bucketId, key } = where
  localShards.read(bucketId, key, timeoutMs, (error, first) => {
    if (first === undefined) return done(error, undefined, 0)
    const seen = seenIn(first, dots, actors)
    if (seen === allSeen(dots)) return done(undefined, first, seen)
    localShards.compare(CompareVerb.dotSet, partition, new Uint8Array(0), timeoutMs, (_, bytes) => {
      // Without the dot set, report what the vector shows. Another replica may know more.
      if (bytes === undefined) return done(undefined, first, seen)
      if (bytes.length === 0) return done(undefined, first, seen | aloneBit)
      const dotSet = DotSet.decode(bytes, 0, bytes.length, actors.indexOf)
      const covered =
        typeof dotSet === 'string'
          ? 0
          : bitsOf(dots, ({ low, high, counter }) => dotSet.covers(actors.indexOf(low, high), counter))
      if ((covered & ~seen) === 0) return done(undefined, first, seen)
      localShards.read(bucketId, key, timeoutMs, (failed, second) => {
        if (second === undefined) done(failed, undefined, 0)
        else done(undefined, second, covered | seenIn(second, dots, actors))
      })
    })
  })
}

function seenIn({ set }: StoredSet, dots: readonly ContextEntry[], actors: ActorRegistry): number {
  const decoded = decodeSet(set, 0, set.length, actors.indexOf)
  return typeof decoded === 'string' ? 0 : bitsOf(dots, (dot) => vectorCovers(decoded.vector, actors, dot))
}

function bitsOf(dots: readonly ContextEntry[], isSet: (dot: ContextEntry) => boolean): number {
  return dots.reduce((bits, dot, index) => (isSet(dot) ? bits | (1 << index) : bits), 0)
}

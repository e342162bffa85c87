/**
 * Reads the current versions of a key from other replicas before a write, if the write depends on
 * versions that the coordinator's own replica may lack:
 *
 * precondition         It is checked against the versions of R replicas.
 * no context           The write replaces all versions. A quorum is read if this node may have
 *                      missed some (catch-up.ts), or lost data.
 * context with a dot   The write replaces the client's last write (version-set.ts: shownToWriter).
 *                      A quorum is read if this node lacks that write.
 *
 * If no quorum responds and R is one, one replica is enough for the last two as well.
 *
 * The result is merged into this node's replica, and the write continues as usual. All other writes
 * need no read.
 */
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import type { Durability } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { type ContextEntry, contextHasDot } from '../../versions/context.ts'
import { encodeSet } from '../../versions/set-codec.ts'
import { covers, type VersionSet } from '../../versions/version-set.ts'
import { decodedSet, nodesOf } from '../quorum.ts'
import type { ForwardMessage } from '../replica/peer-message.ts'
import { clientCall } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Bucket, Callback, QuorumLevel } from '../requests.ts'
import type { Found, QuorumReads } from './quorum-read.ts'

export type PriorReadsOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of' | 'own'>
  readonly reads: Pick<QuorumReads, 'read'>
  readonly routing: () => Routing
  readonly actors: ActorRegistry
  /** Durability for buckets that do not set one. */
  readonly durability: Durability
  /** Returns whether this node may have missed writes to a partition that these nodes hold. */
  readonly isBehind: (partition: number, nodes: readonly string[]) => boolean
  /** Decodes the context that a client sent for a key. Returns BAD_CONTEXT if it is invalid. */
  readonly contextOf: (
    bucket: Bucket,
    key: Uint8Array,
    token: Uint8Array | undefined,
  ) => readonly ContextEntry[] | undefined | SunwiseError
}

/** The parts of a write that decide what it depends on. */
type Dependent = Pick<ForwardMessage, 'operation' | 'key' | 'context' | 'ifMatch' | 'ifNoneMatch'> &
  Pick<ForwardMessage, 'durability' | 'sloppy' | 'r'>

/** The write may continue if `error` is undefined. */
type Done = (error: SunwiseError | undefined) => void

export class PriorReads {
  readonly #options: PriorReadsOptions

  constructor(options: PriorReadsOptions) {
    this.#options = options
  }

  areNeeded(bucket: Bucket, request: Dependent): boolean {
    const { self, routing, isBehind } = this.#options
    const replica = this.#options.replicas.own
    const partition = partitionOfKey(request.key)
    const replicas = nodesOf(routing().writersOf(partition, bucket.n))
    const isOverwrite = request.context === undefined && replicas.includes(self)
    const mayMissWrites = isOverwrite && (isBehind(partition, replicas) || replica.isResyncing(partition))
    const hasDot = request.context !== undefined && contextHasDot(request.context) && replicas.includes(self)
    return replicas.length > 1 && (isConditional(request) || mayMissWrites || hasDot)
  }

  /**
   * Merges everything that the write depends on into this node's replica. `done` is called once.
   */
  read(bucket: Bucket, request: Dependent, deadlineMs: number, done: Done): void {
    if (!isConditional(request)) {
      const read = (): void => this.#readReplaced(bucket, request, 'quorum', deadlineMs, done)
      if (request.context === undefined) return read()
      return this.#findDot(bucket, request, deadlineMs, (error, isHere) => (isHere === false ? read() : done(error)))
    }
    this.#options.reads.read(bucket, request.key, request.r ?? bucket.r, deadlineMs, (error, found) => {
      if (found !== undefined) this.#merge(bucket, request, found.set, deadlineMs, done)
      else done(error)
    })
  }

  /** Returns whether this node's replica has seen the write that the context names by its dot. */
  #findDot(bucket: Bucket, request: Dependent, deadlineMs: number, done: Callback<boolean>): void {
    const { replicas, actors, clock, contextOf } = this.#options
    const context = contextOf(bucket, request.key, request.context)
    if (context instanceof SunwiseError) return done(context, undefined)
    const dot = context?.find(({ isDot }) => isDot === true)
    if (dot === undefined) return done(undefined, true)
    const { key } = request
    const read = { partition: partitionOfKey(key), bucketId: bucket.id, key, wantsSet: true }
    replicas.own.read(read, clientCall(clock, deadlineMs), (_, held) => {
      const set = held === undefined ? undefined : decodedSet(held.set, actors)
      const isKnown = set !== undefined && !(set instanceof SunwiseError)
      done(undefined, isKnown && covers(set.vector, actors.indexOf(dot.low, dot.high), dot.counter))
    })
  }

  /** Reads the versions that a write replaces from `level` replicas. */
  #readReplaced(bucket: Bucket, request: Dependent, level: QuorumLevel, deadlineMs: number, done: Done): void {
    const { clock, replicas, reads } = this.#options
    const nowMs = clock.monotonicMs()
    // After a data loss, the read must not wait for this replica to resync.
    const isResyncing = replicas.own.isResyncing(partitionOfKey(request.key))
    const r = request.r ?? bucket.r
    const read: Callback<Found> = (error, found) => {
      if (found !== undefined) this.#merge(bucket, request, found.set, deadlineMs, done)
      // After a loss, any other replica may have the versions.
      else if ((isResyncing || r === 'one' || r === 1) && level !== 1)
        this.#readReplaced(bucket, request, 1, deadlineMs, done)
      // The delete would miss versions that this node lacks. With "last write wins" its timestamp
      // still deletes them.
      else if (request.operation === 'delete' && !((request.sloppy ?? bucket.sloppy) && bucket.conflict === 'lww'))
        done(error)
      // The write becomes a sibling of versions that it does not replace. No data is lost.
      else done(undefined)
    }
    // Leave half of the time for the write itself.
    reads.read(bucket, request.key, level, (nowMs + deadlineMs) / 2, read, { isPatient: !isResyncing })
  }

  #merge(bucket: Bucket, request: Dependent, set: VersionSet, deadlineMs: number, done: Done): void {
    const { replicas, actors, clock, durability } = this.#options
    const merge = {
      partition: partitionOfKey(request.key),
      bucketId: bucket.id,
      key: request.key,
      set: encodeSet(set, actors),
      lastWriteWins: bucket.conflict === 'lww',
      durability: request.durability ?? bucket.durability ?? durability,
    }
    replicas.own.merge(merge, clientCall(clock, deadlineMs), (failed) => {
      // Only older versions were merged. The write itself has not been applied anywhere.
      done(failed === undefined ? undefined : new SunwiseError(failed.code, failed.message, { outcome: 'none' }))
    })
  }
}

function isConditional({ ifMatch, ifNoneMatch }: Dependent): boolean {
  return ifMatch !== undefined || ifNoneMatch
}

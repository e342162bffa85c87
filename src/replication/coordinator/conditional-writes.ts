/**
 * Writes with `If-Match` or `If-None-Match`. The first live replica coordinates them, so that they
 * are checked one after another. Other nodes forward them to it (forwards.ts). It reads R replicas,
 * merges what they have, and its shard checks the condition. Writes without a condition take other
 * ways, so against those the check is only a best effort.
 *
 * Two nodes may create the same key at the same moment, if they disagree on who is alive. So an ack
 * does not count for a create if its replica has another value. Any two quorums share a replica,
 * which receives one of the creates second. So at most one succeeds. The other deletes its value and
 * fails as `partial`, because a client may have read that value in the meantime.
 */
import { SunwiseError } from '../../base/errors.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import type { Clock, Random } from '../../env.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import { hasApplied, type Mutation } from '../../versions/mutation.ts'
import { decodeMutation, encodeMutation } from '../../versions/mutation-codec.ts'
import { encodeSet } from '../../versions/set-codec.ts'
import { areCopies, isLive, type Version, type VersionSet } from '../../versions/version-set.ts'
import { checkValue } from '../checks.ts'
import { concernsOneReplica, decodedSet, isTransient, nodesOf, quorumNotMet, tooLate, wrongEpoch } from '../quorum.ts'
import type { ForwardMessage } from '../replica/peer-message.ts'
import { clientCall } from '../replica/replica.ts'
import type { Coordinated } from '../replica/replica-server.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Bucket, Callback, QuorumLevel } from '../requests.ts'
import { Forwards, type ForwardsOptions } from './forwards.ts'
import type { Postponed } from './postponed.ts'
import type { Found, QuorumReads } from './quorum-read.ts'
import type { QuorumWrite, QuorumWrites, WriteResult } from './quorum-write.ts'
import type { AckCheck } from './write-acks.ts'

export type ConditionalWritesOptions = ForwardsOptions & {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly random: Random
  readonly actors: ActorRegistry
  readonly replicas: Pick<Replicas, 'own' | 'remote'>
  readonly routing: () => Routing
  readonly reads: Pick<QuorumReads, 'read'>
  readonly writes: Pick<QuorumWrites, 'write'>
  readonly postponed: Pick<Postponed, 'add'>
  /** Calls `begin` when the replicas that a write needs respond, or after a short wait. */
  readonly whenWritable: (write: QuorumWrite, begin: () => void) => void
}

/** `r` is the level of the read before the write. */
export type ConditionalWrite = QuorumWrite & { readonly r: QuorumLevel }

export class ConditionalWrites {
  readonly #options: ConditionalWritesOptions
  readonly #forwards: Forwards

  constructor(options: ConditionalWritesOptions) {
    this.#options = options
    this.#forwards = new Forwards(options)
  }

  /**
   * Lets the first live replica coordinate a write. If that one cannot take it and did nothing, the
   * next one gets it. `failed` lists the nodes that could not take it.
   */
  write(write: ConditionalWrite, done: Callback<WriteResult>, failed: readonly string[] = []): void {
    const { self, clock, postponed } = this.#options
    const { bucket, key, mutation, durability, sloppy, level, r, deadlineMs } = write
    const routing = this.#options.routing()
    const writers = nodesOf(routing.writersOf(partitionOfKey(key), bucket.n))
    const [first, next] = writers.filter((node) => routing.isAlive(node) && !failed.includes(node))
    if (first === undefined) return done(quorumNotMet(1, 0, writers.length, 'none'), undefined)
    const tryNext = (error: SunwiseError): void =>
      next === undefined ? done(error, undefined) : this.write(write, done, [...failed, first])
    const responded: Callback<WriteResult> = (error, written) => {
      BUG: if (plantedBug === 'retries a write that may be applied' && error && concernsOneReplica(error))
        return tryNext(error)
      if (error === undefined || error.outcome !== 'none') return done(error, written)
      if (!isTransient(error)) {
        const mayNextSucceed = concernsOneReplica(error) && error.code !== 'QUORUM_NOT_MET' && error.code !== 'TIMEOUT'
        return mayNextSucceed ? tryNext(error) : done(error, undefined)
      }
      // Messages carry whole milliseconds.
      const again = (): void =>
        deadlineMs - clock.monotonicMs() < 1 ? done(error, undefined) : this.write(write, done, failed)
      if (!postponed.add(key.length + mutation.length, deadlineMs, again)) done(error, undefined)
    }
    if (first === self) return this.#coordinate(write, decodeMutation(mutation)!, responded)
    const { id } = decodeMutation(mutation)!.stamp!
    const request = { bucketId: bucket.id, key, mutation, durability, sloppy, level, r }
    if (this.#forwards.send(first, request, deadlineMs, (error, found) => responded(error, found && { ...found, id })))
      return
    tryNext(new SunwiseError('QUORUM_NOT_MET', `Cannot reach ${first}, which holds the key`, { outcome: 'none' }))
  }

  /**
   * Handles a write that another node received from its client. It is coordinated or refused here,
   * and never forwarded again.
   */
  receive(bucket: Bucket, message: ForwardMessage, ageMs: number, done: Callback<Coordinated>): void {
    const { self, clock, routing, actors } = this.#options
    const { key, timeoutMs, durability, sloppy, level, r } = message
    if (ageMs >= timeoutMs) return done(tooLate(), undefined)
    const mutation = decodeMutation(message.mutation)
    if (mutation?.stamp === undefined)
      return done(new SunwiseError('UNPROCESSABLE', 'The write is malformed'), undefined)
    // This node may have a lower --value-max than the sender.
    const problem = checkValue(bucket, mutation.operand)
    if (problem !== undefined) return done(problem, undefined)
    if (!nodesOf(routing().writersOf(partitionOfKey(key), bucket.n)).includes(self))
      return done(wrongEpoch(), undefined)
    const deadlineMs = clock.monotonicMs() + timeoutMs - ageMs
    const target = { bucket, key, durability, sloppy, level, deadlineMs }
    const write = { ...target, mutation: message.mutation, r, isRepeat: false, signal: undefined }
    this.#coordinate(write, mutation, (error, written) =>
      done(error, written && { set: encodeSet(written.set, actors), receipt: written.receipt }),
    )
  }

  #coordinate(write: ConditionalWrite, mutation: Mutation, done: Callback<WriteResult>): void {
    const { writes, whenWritable } = this.#options
    whenWritable(write, () =>
      this.#readAndMerge(write, (error, set) => {
        if (error !== undefined) return done(error, undefined)
        const isCreate = mutation.condition?.ifNoneMatch === true && set !== undefined && !hasApplied(set, mutation)
        const check = isCreate ? (sent: VersionSet) => this.#checkOfCreate(sent, mutation) : undefined
        writes.write({ ...write, ownOnly: { check } }, (failed, written) =>
          written?.isAgreed === false ? this.#withdraw(write, mutation, written.set, done) : done(failed, written),
        )
      }),
    )
  }

  /** Merges what R replicas have into this node's replica. Returns no set if that is the only one. */
  #readAndMerge({ bucket, key, r, durability, deadlineMs }: ConditionalWrite, done: Callback<VersionSet>): void {
    const { reads, replicas, routing, actors, clock } = this.#options
    const partition = partitionOfKey(key)
    if (nodesOf(routing().writersOf(partition, bucket.n)).length === 1) return done(undefined, undefined)
    reads.read(bucket, key, r, deadlineMs, (error, found: Found | undefined) => {
      if (found === undefined) return done(error, undefined)
      const merge = { partition, bucketId: bucket.id, key, set: encodeSet(found.set, actors), durability }
      // Only older versions are merged. The write itself has not been applied anywhere.
      replicas.own.merge(merge, clientCall(clock, deadlineMs), (failed) =>
        done(failed && new SunwiseError(failed.code, failed.message, { outcome: 'none' }), found.set),
      )
    })
  }

  /** A replica disputes a create if it has that value, and another one that was not sent. */
  #checkOfCreate(sent: VersionSet, { stamp }: Mutation): AckCheck {
    const { actors, clock } = this.#options
    const isOther = (version: Version): boolean =>
      isLive(version, clock.epochMs()) && !sent.versions.some((known) => areCopies(known, version))
    return {
      isPatient: true,
      disputes: ({ outline }) => {
        const set = outline && decodedSet(outline, actors)
        if (set === undefined || set instanceof SunwiseError) return set !== undefined
        return set.versions.some((version) => version.stamp?.id === stamp!.id) && set.versions.some(isOther)
      },
    }
  }

  /** Deletes the value of a create, because another node created the key, too. Then the create fails. */
  #withdraw(write: ConditionalWrite, created: Mutation, set: VersionSet, done: Callback<WriteResult>): void {
    const { actors, writes, random } = this.#options
    const vector = set.vector.map(({ actor, counter }) => ({
      high: actors.highOf(actor),
      low: actors.lowOf(actor),
      counter,
    }))
    const mutation = encodeMutation({
      ...created,
      kind: 'delete',
      operand: new Uint8Array(0),
      stamp: { timeUs: created.stamp!.timeUs, id: random.u32() },
      context: { vector, cutoff: set.cutoff, dot: undefined },
      condition: undefined,
      keepsIdUntilUs: 0,
    })
    const message = 'Another client created the key at the same moment; read it, and try again if it has no value'
    writes.write({ ...write, mutation, signal: undefined, ownOnly: { check: undefined } }, () =>
      done(new SunwiseError('PRECONDITION_FAILED', message, { outcome: 'partial' }), undefined),
    )
  }
}

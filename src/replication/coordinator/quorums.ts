/**
 * Runs requests on a quorum of their key's replicas (Dynamo, DeCandia et al., SOSP 2007). The node
 * that received a request coordinates it:
 *
 * write  One replica applies it, the others merge the result. W acks complete it (quorum-write.ts).
 * get    R equal replicas complete it. They compare digests for groups of keys (digest-checks.ts).
 *        Differences are read in full, merged and repaired (quorum-read.ts).
 * list   See quorum-list.ts.
 *
 * The leaders of strong buckets use the same reads and acks, with their terms (../strong/leader.ts).
 *
 * Has no thread of its own: the caller starts requests and drives them with `tick`.
 * Other components decide which nodes are alive and which own a key.
 */

import { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { type Durability, Limits } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import { ActorRegistry } from '../../versions/actor-registry.ts'
import type { Mutation } from '../../versions/mutation.ts'
import { encodeMutation } from '../../versions/mutation-codec.ts'
import { termOfRecord } from '../../versions/strong/step.ts'
import type { VersionSet } from '../../versions/version-set.ts'
import type { Found, FoundPage } from '../found.ts'
import { checkLevel, isTransientForRead } from '../quorum.ts'
import type { HintSink } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type {
  Callback,
  Confirmed,
  DigestCheck,
  ListRequestOptions,
  QuorumLevel,
  ReadOptions,
  Receipt,
  ResolvedBucket,
  WriteRequestOptions,
} from '../requests.ts'
import type { Majorities, TermKey } from '../strong/leader.ts'
import type { Promises } from '../strong/promises.ts'
import { firstTerm } from '../strong/term.ts'
import { DigestChecks } from './digest-checks.ts'
import { type InspectedReplica, KeyInspector } from './key-inspector.ts'
import { Postponed } from './postponed.ts'
import { QuorumList } from './quorum-list.ts'
import { QuorumReads } from './quorum-read.ts'
import { type QuorumWrite, QuorumWrites, type WriteResult } from './quorum-write.ts'
import type { Defer } from './read-groups.ts'
import { WriteAcks } from './write-acks.ts'

export type QuorumsOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly random: Random
  readonly replicas: Pick<Replicas, 'of' | 'own' | 'remote'>
  readonly hints: HintSink
  /** Undefined outside of a cluster. */
  readonly promises?: Pick<Promises, 'isLatest'>
  /** Returns the current topology. */
  readonly routing: () => Routing
  /** Returns a bucket of the current topology. The object is the same until a bucket changes. */
  readonly bucketOf?: (id: number) => ResolvedBucket | undefined
  /**
   * Delays writes so that those that arrive together form a group. If undefined, writes are not
   * grouped.
   */
  readonly defer?: Defer
  /** See `PostponedOptions`. */
  readonly isCatchingUp?: () => boolean
  /** 16 bytes that all nodes of the cluster share. */
  readonly clusterKey: Uint8Array
  /** Durability for buckets that do not set one. */
  readonly durability: Durability
  /**
   * Maximum bytes of keys, values and version sets of unfinished requests. Default:
   * `Limits.pendingBytesMax`.
   */
  readonly pendingBytesMax?: number
  /** Maximum number of lists in progress. Default: `Limits.listsPendingMax`. */
  readonly listsMax?: number
}

export class Quorums implements Majorities {
  readonly #options: QuorumsOptions
  /** Resolves the actor indexes in returned version sets. */
  readonly actors = new ActorRegistry()
  readonly budget: ByteBudget
  readonly #checks: DigestChecks
  readonly #reads: QuorumReads
  readonly #writes: QuorumWrites
  readonly #priorReads: QuorumReads
  readonly #accepts: WriteAcks
  readonly #lists: QuorumList
  readonly #inspector: KeyInspector
  readonly #postponed: Postponed

  constructor(options: QuorumsOptions) {
    this.#options = options
    this.budget = new ByteBudget(options.pendingBytesMax ?? Limits.pendingBytesMax)
    const common = {
      ...options,
      actors: this.actors,
      budget: this.budget,
      refusal: (bytes: number) => this.refusal(bytes),
    }
    this.#checks = new DigestChecks(common)
    this.#reads = new QuorumReads(common)
    this.#priorReads = new QuorumReads({ ...common, isForWrites: true })
    this.#postponed = new Postponed(common)
    this.#writes = new QuorumWrites({ ...common, reads: this.#priorReads, postponed: this.#postponed })
    this.#accepts = new WriteAcks(common)
    this.#inspector = new KeyInspector(common)
    this.#lists = new QuorumList(common)
  }

  /** Number of unfinished requests, including completed writes that still wait for replicas. */
  get pendingCount(): number {
    return this.budget.requests + this.#lists.pendingCount
  }

  /** Bytes of keys, values and version sets that unfinished requests hold. */
  get pendingBytes(): number {
    return this.budget.bytes
  }

  /** Has other replicas confirm a group of reads. */
  confirm(bucket: ResolvedBucket, request: DigestCheck, done: Callback<Confirmed>): void {
    this.#checks.check(bucket, request, done)
  }

  /** Reads a key. The caller must have validated the request, and must not modify `key`. */
  read(bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions, done: Callback<Found>): void {
    const level = options.r ?? bucket.r
    const problem = this.#checkLevel(bucket, key, level, 'r')
    if (problem !== undefined) return done(problem, undefined)
    const deadlineMs = this.#deadline(options.timeoutMs)
    const partition = partitionOfKey(key)
    const groups = (): readonly (readonly string[])[] => [this.#options.routing().readersOf(partition)]
    this.#postponed.whenReachable({ groups, fallbacks: () => [], level, heldBytes: key.length, deadlineMs }, () =>
      this.#reads.read(bucket, key, level, deadlineMs, done),
    )
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<FoundPage>, endPartition?: number): void {
    this.#lists.list(bucket, options, done, endPartition)
  }

  /**
   * Reads a key of a strong bucket from a majority. Passes the record to `done` only if every later
   * leader is sure to start from it (strong-requests.ts). Otherwise `done` gets neither a record
   * nor an error, and the caller must ask the leader.
   */
  readMajority(bucket: ResolvedBucket, key: Uint8Array, deadlineMs: number, done: Callback<Found>): void {
    const { routing } = this.#options
    const partition = partitionOfKey(key)
    const groups = (): readonly (readonly string[])[] => routing().writersOf(partition)
    this.#postponed.whenReachable(
      { groups, fallbacks: () => [], level: 'quorum', heldBytes: key.length, deadlineMs },
      () => {
        // During a move there are two groups of replicas, and the next leader may read only the
        // group that this read would skip.
        if (groups().length > 1) return done(undefined, undefined)
        const stageEpoch = routing().changedAt(partition)
        const inTerm = { term: firstTerm(stageEpoch), group: routing().readersOf(partition) }
        const responded: Callback<Found> = (error, found) => {
          // After a transient error, leave the read to the leader. The leader waits for replicas
          // that are not ready, and follows the topology meanwhile.
          if (found === undefined) return done(isTransientForRead(error) ? undefined : error, undefined)
          const { set, promised = Number.POSITIVE_INFINITY } = found
          const isChosen = promised <= termOfRecord(set) && routing().changedAt(partition) === stageEpoch
          done(undefined, isChosen ? found : undefined)
        }
        this.#reads.read(bucket, key, 'quorum', deadlineMs, responded, { inTerm, retries: false })
      },
    )
  }

  prepare({ bucket, key, term, deadlineMs }: TermKey, group: readonly string[], done: Callback<VersionSet>): void {
    const responded: Callback<Found> = (error, found) => done(error, found?.set)
    this.#reads.read(bucket, key, 'quorum', deadlineMs, responded, { inTerm: { term, group }, retries: false })
  }

  accept({ bucket, key, term, deadlineMs }: TermKey, set: Uint8Array, done: Callback<Receipt>): void {
    const target = { bucket, key, level: 'quorum', sloppy: false, durability: 'sync', deadlineMs, term } as const
    this.#accepts.collect(target, set, this.#options.self, { isDurable: true }, undefined, (error, acked) =>
      done(error, acked?.receipt),
    )
  }

  /** Returns what each replica of a key has. */
  inspect(bucket: ResolvedBucket, key: Uint8Array, done: Callback<readonly InspectedReplica[]>): void {
    this.#inspector.inspect(bucket, key, Limits.timeoutMsDefault / 2, done)
  }

  /** Handles deadlines, retries and hedges. */
  tick(): void {
    this.#writes.tick()
    this.#accepts.tick()
    this.#checks.tick()
    this.#reads.tick()
    this.#priorReads.tick()
    this.#lists.tick()
    this.#postponed.tick()
  }

  /** Writes a key. The caller must have validated the request, and must not modify `key`. */
  write(
    bucket: ResolvedBucket,
    key: Uint8Array,
    mutation: Mutation,
    options: WriteRequestOptions,
    done: Callback<WriteResult>,
  ): void {
    const level = options.w ?? bucket.w
    const problem = this.#checkLevel(bucket, key, level, 'w')
    if (problem !== undefined) return done(problem, undefined)
    const write: QuorumWrite = {
      bucket,
      key,
      mutation: encodeMutation(mutation),
      level,
      sloppy: options.sloppy ?? bucket.sloppy,
      durability: options.durability ?? bucket.durability ?? this.#options.durability,
      deadlineMs: this.#deadline(options.timeoutMs),
      isRepeat: options.identity?.isRepeat === true,
      signal: options.signal,
      beganMs: options.beganMs,
    }
    const { bucketOf } = this.#options
    const settings = bucketOf?.(bucket.id)
    // The mutation depends on the bucket's settings, which this node may learn while the write waits.
    this.#whenWritable(write, () =>
      bucketOf?.(bucket.id) === settings ? this.#writes.write(write, done) : done(bucketsChanged(), undefined),
    )
  }

  #whenWritable({ key, mutation, level, sloppy, deadlineMs }: QuorumWrite, begin: () => void): void {
    const { routing } = this.#options
    const partition = partitionOfKey(key)
    const groups = (): readonly (readonly string[])[] => routing().writersOf(partition)
    // Fallbacks are of no use without a replica that assigns the write its dot.
    const fallbacks = (): readonly string[] =>
      sloppy && groups().some((group) => group.some((node) => routing().isAlive(node)))
        ? routing().fallbacksOf(partition, groups()[0]![0]!)
        : []
    const heldBytes = key.length + mutation.length
    this.#postponed.whenReachable({ groups, fallbacks, level, heldBytes, deadlineMs }, begin)
  }

  /** Checks a level against the number of replicas that the key has now. */
  #checkLevel(bucket: ResolvedBucket, key: Uint8Array, level: QuorumLevel, name: 'r' | 'w'): SunwiseError | undefined {
    if (typeof level !== 'number') return undefined
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const groups = name === 'r' ? [routing.readersOf(partition)] : routing.writersOf(partition)
    const replicas = Math.min(...groups.map((group) => group.length))
    return checkLevel(level, bucket.replicationFactor, replicas, name)
  }

  /**
   * Returns why a new request of this size is refused, or undefined. Requests in progress are never
   * refused, although they may grow, for example by the responses of replicas.
   */
  refusal(bytes: number): SunwiseError | undefined {
    if (this.pendingCount >= Limits.pendingRequestsMax) {
      const message = `Cannot accept the request: ${Limits.pendingRequestsMax} requests are already in progress; try again`
      return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
    }
    const budget = this.budget
    if (budget.admits(bytes)) return undefined
    const message = `Cannot accept the request: pending requests already use ${budget.bytes} of ${budget.bytesMax} bytes; try again`
    return new SunwiseError('OVERLOADED', message, { outcome: 'none' })
  }

  #deadline(timeoutMs: number | undefined): number {
    return this.#options.clock.monotonicMs() + (timeoutMs ?? Limits.timeoutMsDefault)
  }
}

function bucketsChanged(): SunwiseError {
  return new SunwiseError('NOT_READY', 'The buckets have changed while this node was away; try again')
}

/**
 * Reads one key in full, if a group of reads could not settle it (read-groups.ts). One replica
 * returns the version set, others return its digest. If they differ, all sets are fetched and merged.
 * Stale replicas get the merged set before the client gets its response, so no later read returns
 * older data. A replica that lacks only a part of the vector is stale, too.
 *
 * If a response takes longer than usual, one more replica is queried (Dean, Barroso, "The Tail at
 * Scale", CACM 2013). If replicas refuse because they are at another epoch or lost data, the read
 * is repeated until its deadline.
 *
 * If the merged set is too large for a replica, that replica is not repaired, but the read still
 * succeeds: only a client that sees all siblings can resolve them. If a replica cannot store the
 * set for another reason, such as a full disk, the read is repeated with the other replicas. If it
 * is slow, a second read with the others runs in parallel.
 *
 * If too few others are left because replicas are full, the newer versions cannot reach a quorum.
 * If the full replicas are a quorum themselves, they respond alone, so all reads agree. Otherwise
 * the read fails, because a later read could return older data.
 *
 * A read in a strong bucket carries a term, and repairs nothing: its leader does that.
 */

import type { ByteBudget } from '../../base/byte-budget.ts'
import { SunwiseError } from '../../base/errors.ts'
import { IntMap } from '../../base/int-map.ts'
import { LatencyEstimate } from '../../base/latency-estimate.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import type { Durability } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { encodeSet } from '../../storage/portable-record.ts'
import type { ActorRegistry } from '../../versions/actor-registry.ts'
import {
  type Digest,
  digest,
  emptyVersionSet,
  isSameDigest,
  join,
  readDigest,
  type VersionSet,
} from '../../versions/version-set.ts'
import type { Found } from '../found.ts'
import {
  acksNeeded,
  decodedSet,
  isTransientForRead,
  lacksCapacity,
  quorumNotMet,
  retryDelayMs,
  stalledLast,
} from '../quorum.ts'
import { clientCall, type ReplicaReadResponse } from '../replica/replica.ts'
import type { Replicas } from '../replica/replicas.ts'
import type { Routing } from '../replica/routing.ts'
import type { Callback, QuorumLevel, ReceiptNode, ResolvedBucket } from '../requests.ts'
import { hasLeader } from '../strong/term.ts'
import { NodeMap } from './node-map.ts'

export type QuorumReadsOptions = {
  /** This node. */
  readonly self: string
  readonly clock: Clock
  readonly replicas: Pick<Replicas, 'of'>
  readonly routing: () => Routing
  readonly actors: ActorRegistry
  /** Durability of repairs in buckets that do not set one. */
  readonly durability: Durability
  readonly budget: ByteBudget
  /** Returns why a request of this size is refused, or undefined if it is accepted. */
  readonly refusal: (bytes: number) => SunwiseError | undefined
  /**
   * Whether the reads precede writes. Every replica then sends its set, so the result has all dedup
   * ids.
   */
  readonly isForWrites?: boolean
}

const noNodes: readonly string[] = []
/** If repairs take longer than this, other replicas are read instead. */
const repairMs = 200

/** The term of a read in a strong bucket (replica/replica.ts), and the replicas to read. */
export type InTerm = { readonly term: number; readonly group: readonly string[] }

/** A decoded `ReplicaReadResponse`. */
type ReplicaResponse = {
  readonly digest: Digest
  readonly set: VersionSet | undefined
  /** Size of the encoded set. */
  readonly bytes: number
  readonly isDurable: boolean
  readonly promised: number
}

/** A read that is in progress. */
type Read = {
  readonly bucket: ResolvedBucket
  readonly key: Uint8Array
  readonly partition: number
  readonly level: QuorumLevel
  readonly needed: number
  readonly replicas: number
  readonly epoch: number
  readonly deadlineMs: number
  /** Whether to retry replicas that are temporarily unable to respond. */
  readonly retries: boolean
  heldBytes: number
  readonly responses: NodeMap<ReplicaResponse>
  /** Replicas that have not responded yet, with the time of the request. */
  readonly waiting: NodeMap<number>
  /** Replicas that can still be queried, preferred first. */
  readonly others: string[]
  /** Replicas that could not be reached so far. They join `others` once they can. */
  unreachable: readonly string[]
  failure: SunwiseError | undefined
  hedgeAtMs: number
  /**
   * When to repeat the read, because too few replicas respond for a temporary reason. Otherwise
   * infinite.
   */
  againAtMs: number
  /** The merged versions, once responses differ. */
  merged: VersionSet | undefined
  readonly repairing: NodeMap<true>
  repaired: number
  /** Replicas to leave out, because an earlier repair of them failed. */
  readonly without: readonly string[]
  /** Replicas whose repair failed in this read. */
  readonly failed: string[]
  /** Whether this read queries only replicas that are full. */
  readonly isOfFull: boolean
  readonly inTerm: InTerm | undefined
  done: Callback<Found>
}

/** Options of a read. */
type ReadOptions = {
  /** Whether to retry replicas that are temporarily unable to respond. */
  readonly retries?: boolean
  readonly without?: readonly string[]
  readonly isOfFull?: boolean
  readonly inTerm?: InTerm | undefined
}

export class QuorumReads {
  readonly #options: QuorumReadsOptions
  readonly #reads = new IntMap<Read>()
  #lastId = 0
  /**
   * Response times of other nodes. A read that waits longer than usual queries one more replica.
   */
  readonly #latency = new LatencyEstimate()

  constructor(options: QuorumReadsOptions) {
    this.#options = options
  }

  /** Handles deadlines, retries and hedges. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [id, read] of this.#reads) {
      if (read.deadlineMs <= nowMs) this.#expire(id, read)
      else if (read.againAtMs <= nowMs) this.#readAgain(id, read)
      else if (read.hedgeAtMs > nowMs) continue
      else if (isCollecting(read)) {
        read.hedgeAtMs = nowMs + this.#latency.hedgeMs
        this.#queryNext(id, read)
      } else if (read.merged !== undefined) this.#readBeside(read)
    }
  }

  /**
   * Reads a key. `done` receives the merged versions of `level` replicas, after stale ones were
   * repaired. A replica cannot respond while it is resyncing or taking over the partition. The read
   * waits for it until the deadline, unless `retries` is false.
   */
  read(
    bucket: ResolvedBucket,
    key: Uint8Array,
    level: QuorumLevel,
    deadlineMs: number,
    done: Callback<Found>,
    { retries = true, without = [], isOfFull = false, inTerm }: ReadOptions = {},
  ): void {
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    const readers = inTerm?.group ?? routing.readersOf(partition)
    const needed = acksNeeded(level, readers.length)
    const { self } = this.#options
    const reachable = readers.filter((node) => (node === self || routing.isAlive(node)) && !without.includes(node))
    // A leader's read, and one that is repeated after a failed or slow repair, was already admitted.
    const isAdmitted = without.length > 0 || (inTerm !== undefined && hasLeader(inTerm.term))
    const problem =
      (isAdmitted ? undefined : this.#options.refusal(key.length)) ??
      (reachable.length < needed ? quorumNotMet(needed, reachable.length, readers.length, 'none') : undefined)
    if (problem !== undefined) return done(problem, undefined)
    // Querying this node's own replica is cheapest.
    const nearest = reachable.includes(self) ? [self, ...reachable.filter((node) => node !== self)] : reachable
    const others = stalledLast(nearest, routing)
    this.#lastId = (this.#lastId + 1) | 0
    const id = this.#lastId
    const read: Read = {
      bucket,
      key,
      partition,
      level,
      needed,
      replicas: readers.length,
      epoch: routing.epoch,
      deadlineMs,
      retries,
      heldBytes: key.length,
      responses: new NodeMap(),
      waiting: new NodeMap(),
      others,
      unreachable:
        reachable.length === readers.length
          ? noNodes
          : readers.filter((node) => !reachable.includes(node) && !without.includes(node)),
      failure: undefined,
      hedgeAtMs: this.#options.clock.monotonicMs() + this.#latency.hedgeMs,
      againAtMs: Number.POSITIVE_INFINITY,
      merged: undefined,
      repairing: new NodeMap(),
      repaired: 0,
      without,
      failed: [],
      isOfFull,
      inTerm,
      done,
    }
    this.#add(id, read)
    // Query one replica for the set, the others for digests. Some respond before this loop ends.
    // `#evaluate` then counts the replicas in `others` as available.
    for (let count = 0; count < needed && read.others.length > 0; count++)
      this.#query(id, read, read.others.shift()!, count === 0)
  }

  /** Repeats a read with the current replicas of the key, after some refused to respond. */
  #readAgain(id: number, { bucket, key, level, deadlineMs, done, without, isOfFull, inTerm }: Read): void {
    const read = this.#reads.get(id)!
    this.#remove(id, read)
    this.read(bucket, key, level, deadlineMs, done, { without, isOfFull, inTerm })
  }

  /**
   * Repeats a read without replicas whose repair failed. It gets a new id, so that late responses
   * to the old one do not count. Returns false if too few replicas are left.
   */
  #readWithout(id: number, read: Read, nodes: readonly string[]): boolean {
    const without = [...read.without, ...nodes]
    if (nodes.length === 0 || !this.#areEnoughLeft(read, without)) return false
    this.#remove(id, read)
    const { bucket, key, level, deadlineMs, done, retries } = read
    this.read(bucket, key, level, deadlineMs, done, { retries, without })
    return true
  }

  /**
   * Starts a second read without the replicas whose repair is slow. The first result is the
   * response.
   */
  #readBeside(read: Read): void {
    read.hedgeAtMs = Number.POSITIVE_INFINITY
    const without = [...read.without, ...read.repairing.nodes()]
    if (!this.#areEnoughLeft(read, without)) return
    const { bucket, key, level, deadlineMs, retries } = read
    read.done = eitherOf(read.done)
    this.read(bucket, key, level, deadlineMs, read.done, { retries, without })
  }

  #areEnoughLeft({ partition, level }: Read, without: readonly string[]): boolean {
    const routing = this.#options.routing()
    const readers = routing.readersOf(partition)
    const isLeft = (node: string): boolean =>
      !without.includes(node) && (node === this.#options.self || routing.isAlive(node))
    return readers.filter(isLeft).length >= acksNeeded(level, readers.length)
  }

  /**
   * Queries one more replica. Requests the full set if none has arrived yet, which means that the
   * first replica is slow or has failed.
   */
  #queryNext(id: number, read: Read): void {
    if (read.others.length === 0) admitReturned(read, this.#options.routing())
    const node = read.others.shift()
    if (node === undefined) {
      // If there are enough sets, ignore replicas that sent a digest but not their set.
      const { responses, needed } = read
      const silent = responses.nodes().filter((other) => responses.get(other)!.set === undefined)
      if (responses.size - silent.length >= needed) for (const other of silent) responses.delete(other)
      return this.#evaluate(id, read)
    }
    const hasSet = read.responses.values().some(({ set }) => set !== undefined)
    this.#query(id, read, node, !hasSet)
  }

  #query(id: number, read: Read, node: string, wantsSet: boolean): void {
    const { bucket, key, deadlineMs, partition } = read
    const { clock, replicas, isForWrites = false } = this.#options
    read.waiting.set(node, clock.monotonicMs())
    const request = {
      partition,
      bucketId: bucket.id,
      key,
      wantsSet: wantsSet || isForWrites,
      term: read.inTerm?.term,
    }
    replicas.of(node).read(request, clientCall(clock, deadlineMs), (error, response) => {
      if (this.#reads.get(id) === read) this.#take(id, read, node, error ?? this.#decode(read, response!))
    })
  }

  #decode({ inTerm }: Read, response: ReplicaReadResponse): ReplicaResponse | SunwiseError {
    const { isDurable, promised = 0 } = response
    if (response.set === undefined) return { digest: response.digest!, set: undefined, bytes: 0, isDurable, promised }
    const { actors } = this.#options
    const set = decodedSet(response.set, actors)
    if (set instanceof SunwiseError) return set
    return {
      digest: readDigest(set, actors, inTerm !== undefined),
      set,
      bytes: response.set.length,
      isDurable,
      promised,
    }
  }

  #take(id: number, read: Read, from: string, response: ReplicaResponse | SunwiseError): void {
    const sentMs = read.waiting.get(from)
    if (sentMs === undefined) return
    read.waiting.delete(from)
    if (from !== this.#options.self && !(response instanceof SunwiseError)) {
      this.#latency.record(this.#options.clock.monotonicMs() - sentMs)
    }
    // This response is too late to be merged, so its replica does not count toward the quorum.
    if (read.merged !== undefined) return
    if (response instanceof SunwiseError) {
      read.failure = response
      read.responses.delete(from)
      return this.#queryNext(id, read)
    }
    read.responses.set(from, response)
    // A response is kept even if it exceeds the memory limit, which only refuses new requests.
    read.heldBytes += response.bytes
    this.#options.budget.reserve(response.bytes)
    this.#evaluate(id, read)
  }

  #evaluate(id: number, read: Read): void {
    const { responses, waiting, needed } = read
    if (!isCollecting(read)) return
    if (responses.size < needed) {
      if (responses.size + waiting.size + read.others.length >= needed) return
      const { failure } = read
      if (read.retries && isTransientForRead(failure)) {
        read.againAtMs = this.#options.clock.monotonicMs() + retryDelayMs
        return
      }
      const hasCause = failure !== undefined && failure.code !== 'QUORUM_NOT_MET'
      return this.#end(id, read, hasCause ? failure : quorumNotMet(needed, responses.size, read.replicas, 'none'))
    }
    const received = responses.values()
    const whole = received.find(({ set }) => set !== undefined)
    if (whole !== undefined && received.every((response) => isSameDigest(response.digest, whole.digest))) {
      return this.#respond(id, read, whole.set!)
    }
    if (responses.size > needed && this.#respondIfAgreed(id, read)) return
    if (
      read.inTerm !== undefined &&
      !hasLeader(read.inTerm.term) &&
      received.some((each) => !isSameDigest(each.digest, received[0]!.digest))
    ) {
      return this.#respond(id, read, emptyVersionSet, Number.POSITIVE_INFINITY)
    }
    let isMissing = false
    for (const node of responses.nodes()) {
      // `#query` may have ended the read, if it could not send a message.
      if (this.#reads.get(id) !== read || !isCollecting(read)) return
      const response = responses.get(node)
      if (response === undefined || response.set !== undefined) continue
      isMissing = true
      // `#evaluate` runs again when the set arrives.
      if (!waiting.has(node)) this.#query(id, read, node, true)
    }
    if (!isMissing) this.#repair(id, read)
  }

  /**
   * Responds if at least `needed` responses agree. The other replicas differ, but have not sent
   * their sets.
   */
  #respondIfAgreed(id: number, read: Read): boolean {
    const { responses, needed } = read
    for (const { set, digest: agreed } of responses.values()) {
      if (set === undefined) continue
      const others = responses.nodes().filter((node) => !isSameDigest(responses.get(node)!.digest, agreed))
      if (responses.size - others.length < needed) continue
      for (const node of others) responses.delete(node)
      this.#respond(id, read, set)
      return true
    }
    return false
  }

  /**
   * Merges responses that differ and sends the result to stale replicas. The read gets a response
   * once enough replicas have it.
   */
  #repair(id: number, read: Read): void {
    const { bucket, key, responses, deadlineMs } = read
    let merged = emptyVersionSet
    for (const { set } of responses.values()) merged = join(merged, set!)
    if (read.inTerm !== undefined) return this.#respond(id, read, merged, Number.POSITIVE_INFINITY)
    read.merged = merged
    read.hedgeAtMs = this.#options.clock.monotonicMs() + repairMs
    const target = readDigest(merged, this.#options.actors, false)
    const bytes = encodeSet(merged, this.#options.actors)
    const durability = bucket.durability ?? this.#options.durability
    const call = clientCall(this.#options.clock, deadlineMs)
    const stale = responses.nodes().filter((node) => !isSameDigest(responses.get(node)!.digest, target))
    for (const node of stale) read.repairing.set(node, true)
    for (const node of stale) {
      const { partition } = read
      const versions = { partition, bucketId: bucket.id, key, set: bytes, durability }
      this.#options.replicas.of(node).merge(versions, call, (error, held) => {
        if (this.#reads.get(id) === read) this.#repairEnded(id, read, node, held ?? error!)
      })
    }
    this.#evaluateRepair(id, read)
  }

  #repairEnded(id: number, read: Read, node: string, result: { readonly isDurable: boolean } | SunwiseError): void {
    read.repairing.delete(node)
    if (!(result instanceof SunwiseError)) {
      const { actors } = this.#options
      const response = read.responses.get(node)!
      // The receipt counts only replicas that had other versions.
      if (!isSameDigest(digest(response.set!, actors), digest(read.merged!, actors))) read.repaired++
      read.responses.set(node, { ...response, isDurable: result.isDurable })
    } else if (result.code !== 'VERSION_SET_TOO_LARGE') {
      read.failure = result
      read.failed.push(node)
      read.responses.delete(node)
    }
    this.#evaluateRepair(id, read)
  }

  #evaluateRepair(id: number, read: Read): void {
    if (this.#reads.get(id) !== read) return
    const { responses, repairing, needed } = read
    if (responses.size - repairing.size >= needed) return this.#respond(id, read, read.merged!)
    if (responses.size >= needed) return
    if (!read.isOfFull && this.#readWithout(id, read, read.failed)) return
    if (read.failure !== undefined && lacksCapacity(read.failure.code)) return this.#readFull(id, read)
    this.#end(id, read, quorumNotMet(needed, responses.size, read.replicas, 'none'))
  }

  /** Repeats a read with only the replicas that are too full for a repair, if they are enough. */
  #readFull(id: number, read: Read): void {
    const { bucket, key, partition, level, deadlineMs, done, retries } = read
    const full = [...read.without, ...read.failed]
    const readers = this.#options.routing().readersOf(partition)
    const without = readers.filter((node) => !full.includes(node))
    if (read.isOfFull || !this.#areEnoughLeft(read, without))
      return this.#end(id, read, tooFullToAgree(read, this.#options))
    this.#remove(id, read)
    this.read(bucket, key, level, deadlineMs, done, { retries, without, isOfFull: true })
  }

  #respond(id: number, read: Read, set: VersionSet, promised = 0): void {
    this.#remove(id, read)
    const { responses, repairing, replicas, epoch, repaired } = read
    const nodes: ReceiptNode[] = []
    for (const node of responses.nodes()) {
      if (!repairing.has(node)) nodes.push({ node, isFallback: false, isDurable: responses.get(node)!.isDurable })
    }
    const durable = nodes.every(({ isDurable }) => isDurable)
    const receipt = { acks: nodes.length, replicas, sloppy: false, durable, epoch, nodes, repaired }
    if (read.inTerm !== undefined) {
      const highest = responses.values().reduce((latest, each) => Math.max(latest, each.promised), promised)
      return read.done(undefined, { set, receipt, promised: highest })
    }
    const others = this.#options.isForWrites === true ? responses.values() : []
    read.done(undefined, { set: others.reduce((merged, other) => join(merged, other.set ?? merged), set), receipt })
  }

  #end(id: number, read: Read, error: SunwiseError): void {
    this.#remove(id, read)
    read.done(error, undefined)
  }

  #expire(id: number, read: Read): void {
    if (!isCollecting(read) && read.merged === undefined) return this.#end(id, read, read.failure!)
    const message = `${read.responses.size} of the ${read.needed} required replicas responded before the deadline`
    this.#end(id, read, new SunwiseError('TIMEOUT', message, { outcome: 'none' }))
  }

  #add(id: number, read: Read): void {
    this.#reads.set(id, read)
    this.#options.budget.enter(read.heldBytes)
  }

  #remove(id: number, read: Read): void {
    if (this.#reads.delete(id)) this.#options.budget.leave(read.heldBytes)
  }
}

/** Lets a request query the replicas that have become reachable since it began. */
export function admitReturned(read: Pick<Read, 'others' | 'unreachable'>, routing: Routing): void {
  if (read.unreachable.length === 0) return
  read.others.push(...read.unreachable.filter((node) => routing.isAlive(node)))
  read.unreachable = read.unreachable.filter((node) => !routing.isAlive(node))
}

function tooFullToAgree(
  { needed, responses, replicas, failed, failure }: Read,
  { isForWrites }: QuorumReadsOptions,
): SunwiseError {
  const why = `they differ, and ${failed.join(', ')} cannot store the newer version (${failure!.code})`
  const [action, advice] = isForWrites ? ['write to', 'See "sunwise status"'] : ['read from', 'Read with a lower r']
  const message = `Cannot ${action} ${needed} of the key's ${replicas} replicas: ${why}. ${advice}`
  return new SunwiseError('QUORUM_NOT_MET', message, {
    outcome: 'none',
    extra: { needed, acks: responses.size, replicas },
  })
}

/** Combines two attempts into one result: the first success, or an error once both have failed. */
function eitherOf(done: Callback<Found>): Callback<Found> {
  let left = 2
  return (error, found) => {
    if (left === 0 || (found === undefined && --left > 0)) return
    left = 0
    done(error, found)
  }
}

/**
 * Returns whether a read is still collecting responses, rather than repairing or waiting to retry.
 */
function isCollecting({ merged, againAtMs }: Read): boolean {
  return merged === undefined && againAtMs === Number.POSITIVE_INFINITY
}

/**
 * The clients of a simulated cluster. Each client runs one operation after the other at any running
 * node, and records in the history what it did and saw. Clients read, write and delete keys of one
 * bucket (available-tasks.ts). The features of a run add more:
 *
 *   buckets         buckets of all kinds are created and deleted, and their names are reused
 *   ttl             some values expire
 *   batches         some operations are sent as a batch
 *   levels          some operations request one replica, all, a number of them or every site, or
 *                   may degrade
 *   zones           nodes are in different zones
 *   weakReads       clients read one replica. Not drawn with the others, since such reads prove little
 *   ownResponses    clients continue from the responses of their own writes, without a read in
 *                   between
 *   streaks         with ownResponses: a client whose write got siblings usually writes the key
 *                   again
 *   blindWrites     most writes have no context, and go to a few hot keys
 *   impatience      clients give up early, with or without their node noticing it
 *   retries         some responses are lost, and clients repeat writes at other nodes, with an id
 */

import { SunwiseError } from '../../../src/base/errors.ts'
import { refusal } from '../../../src/cluster/topology/topology.ts'
import type { ClusterMember } from '../../../src/member/member.ts'
import type { TopologyBucket } from '../../../src/model/bucket-shape.ts'
import type {
  BatchRequestOptions,
  DataOperation,
  DataOperationResult,
  QuorumLevel,
  Receipt,
} from '../../../src/model/requests.ts'
import { deleteBucket, putBucket } from '../../cluster/topology/bucket-changes.ts'
import { toBytes } from '../../support/bytes.ts'
import {
  type AvailableTaskContext,
  type ClientMemory,
  drawTask,
  drawWriteTask,
  type ReadTask,
  type WriteTask,
} from './available-tasks.ts'
import { acksAt, acksOf } from './checkers/acks.ts'
import { evictedIn } from './checkers/evictions.ts'
import type { Space } from './checkers/history.ts'
import { valuesOf } from './checkers/observer.ts'
import type { SimNode } from './sim-node.ts'
import { taskKinds } from './strong/strong-tasks.ts'
import type { WorkloadHost } from './workload-host.ts'

export const featureKinds = [
  'buckets',
  'ttl',
  'batches',
  'levels',
  'zones',
  'blindWrites',
  'impatience',
  'retries',
] as const
/** Features with their own rules in a profile, or that only `--features` enables. */
export const otherFeatureKinds = [
  'weakReads',
  'ownResponses',
  'streaks',
  'lateRemovals',
  'nx',
  'renames',
  'redis',
  'scans',
  'allowances',
  'slotLocks',
  'restores',
  ...taskKinds,
] as const
export type Feature = (typeof featureKinds)[number] | (typeof otherFeatureKinds)[number]

type Client = ClientMemory & {
  readonly index: number
  /**
   * A subset of all keys, so that the client often returns to keys that it has seen. Several
   * clients share each key.
   */
  readonly keys: readonly string[]
}

/** One operation of a client, for all its attempts. */
type Drawn = ReadTask | DrawnWrite

type DrawnWrite = WriteTask & {
  /** The latest attempt. Results of earlier ones no longer change the history. */
  attempt?: Attempt
}

/** One request to a node: an operation or a batch. */
type Attempt = {
  readonly client: Client
  readonly bucket: TopologyBucket
  readonly drawn: readonly Drawn[]
  readonly at: SimNode
  /** Number of earlier attempts. */
  readonly repeats: number
  /** The site whose replicas its node counts. */
  readonly site: string | undefined
  readonly beganMs: number
  /** `ClusterSim.shardStops` when it began. */
  readonly shardStops: number
  readonly signal: { aborted: boolean }
  isWaiting: boolean
  /** The client has closed its connection. */
  isClosed: boolean
}

const thinkMsDefault = 200
/** A client gets no error from a node that died. It stops waiting this long after its deadline. */
export const graceMs = 200
/** The shortest ends between two passes on slow links. The longest outlasts pauses of a node. */
const timeoutsMs = [1000, 1000, 200, 3000]
/** Clients give up after up to one of these times: between two messages, or during a fault. */
const impatiencesMs = [2, 30, 400]
/** Pauses before a repeat. The long one lets other clients replace the first attempt. */
const repeatPausesMs = [1, 50, 1500]
const repeatsMax = 2
/** Like the client library, an impatient client leaves a paused node after this time. */
const stallMs = 250
/** After a pause of this length, a node looks for closed connections before it stamps a write. */
const noticedPauseMs = 200
/** A node asks no second replica to assign a dot before this time. */
const hedgeMsLeast = 100
/** A write takes about this long without faults. */
const calmWriteMs = 2
const hotKeys = 2
const usualKeys = 32
const keyShares = 4
const operationsPerBatch = 6
/** Large enough to fill the memory of nodes in short runs, and small enough for a dozen siblings in one record. */
const valueBytesDefault = 1000
/** Names of temporary buckets, and their maximum number in a run. */
const fleetingNames = ['first', 'second']
const fleetingMax = 6
/** Some values expire before they are read, and some outlive any run. */
const ttlsMs = [200, 1500, 6000, 36_000_000]

export class Workload {
  readonly #sim: WorkloadHost
  readonly #features: ReadonlySet<Feature>
  readonly #spaces = new Map<number, Space>()
  #bucketsMade = 0
  #started = 0
  finished = 0
  acked = 0
  /** Number of responses that have degraded. */
  degraded = 0

  constructor(sim: WorkloadHost) {
    this.#sim = sim
    this.#features = new Set(sim.options.features)
  }

  begin(clients: number): void {
    for (let index = 0; index < clients; index++) this.#next(this.#client(index))
    if (this.#features.has('buckets')) this.#planBucket()
  }

  /** Returns the guarantees of a bucket. */
  spaceOf({ id, conflict }: Pick<TopologyBucket, 'id' | 'conflict'>): Space {
    const present = this.#spaces.get(id)
    if (present !== undefined) return present
    const prefix = id === this.#sim.bucket.id ? '' : `${id}/`
    const space: Space = {
      prefix,
      replicationFactor: this.#sim.bucket.replicationFactor,
      lastWriteWins: conflict === 'lww',
      deletionMs: Infinity,
    }
    this.#spaces.set(id, space)
    return space
  }

  #client(index: number): Client {
    const { keys } = this.#sim
    const shared = keys.filter((_, position) => (Math.floor(position / 4) + index) % keyShares === 0)
    return { index, keys: keys.length < usualKeys ? keys : shared, key: '', seen: new Map() }
  }

  #next(client: Client): void {
    const { options, isHealed, random } = this.#sim
    if (this.#started >= options.operations || isHealed) return
    this.#started++
    // Most pauses are short: the previous operation may not have reached all replicas yet.
    this.#sim.think(random.fraction() ** 4 * (options.thinkMsMax ?? thinkMsDefault), () => this.#operate(client))
  }

  /** Reads every key at one node. */
  readAll(at: SimNode): void {
    const { keys, topology } = this.#sim
    const client: Client = { index: -1, keys, key: '', seen: new Map() }
    // Like other requests that must succeed, these need the time to notice a silent replica.
    const timeoutMs = timeoutsMs.at(this.#sim.mustServe(at) ? -1 : 0)!
    for (const key of keys) {
      const attempt = this.#newAttempt(client, this.#sim.bucketsIn(topology)[0]!, [{ key, r: undefined }], at, 0)
      this.#send(attempt, timeoutMs, (results) => this.#take(attempt, results))
    }
  }

  /** Deletes keys without a context, by default each at any node. */
  deleteAll(keys: readonly string[], node?: SimNode): void {
    this.writeAll('delete', keys, node)
  }

  /** Puts or deletes keys without a context, by default each at any node and at a random level. */
  writeAll(kind: 'put' | 'delete', keys: readonly string[], node?: SimNode, w?: QuorumLevel): void {
    const bucket = this.#sim.bucketsIn(this.#sim.topology)[0]!
    const client: Client = { index: -1, keys, key: '', seen: new Map() }
    for (const key of keys) {
      const at = node ?? this.#sim.anyServing()
      if (at === undefined) return
      const task = drawWriteTask(this.#taskContext(client, bucket), key, kind)
      const drawn = w === undefined ? task : { ...task, options: { ...task.options, w } }
      const attempt = this.#newAttempt(client, bucket, [drawn], at, 0)
      this.#beginAttempt(drawn, attempt, timeoutsMs[0]!)
      this.#send(attempt, timeoutsMs[0]!, (results) => this.#take(attempt, results))
    }
  }

  #operate(client: Client): void {
    const { random, events } = this.#sim
    const at = this.#sim.anyServing()
    if (at === undefined) {
      events.after(50, () => this.#operate(client))
      return
    }
    const bucket = this.#bucketAt(at)
    const count = this.#features.has('batches') && random.chance(1, 8) ? random.between(2, operationsPerBatch) : 1
    const drawn = Array.from({ length: count }, () => drawTask(this.#taskContext(client, bucket)))
    this.#run(this.#newAttempt(client, bucket, drawn, at, 0))
  }

  #newAttempt(client: Client, bucket: TopologyBucket, drawn: readonly Drawn[], at: SimNode, repeats: number): Attempt {
    const { events, shardStops } = this.#sim
    const state = { signal: { aborted: false }, isWaiting: true, isClosed: false }
    return {
      client,
      bucket,
      drawn,
      at,
      repeats,
      site: this.#sim.sites.countedAt(at),
      beganMs: events.nowMs,
      shardStops,
      ...state,
    }
  }

  /** Sends a request, and continues when the client has its response or has given up. */
  #run(attempt: Attempt): void {
    const { random, events } = this.#sim
    const { drawn, bucket } = attempt
    const timeoutMs = this.#sim.mustServe(attempt.at) ? timeoutsMs.at(-1)! : random.pick(timeoutsMs)
    const writes = drawn.filter((each) => each.write !== undefined)
    for (const each of writes) this.#beginAttempt(each, attempt, timeoutMs)
    const observe = (): void => {
      for (const { key } of writes) this.#sim.observer.observe(bucket.id, key)
    }
    const end = (failed: readonly DrawnWrite[]): void => {
      if (!attempt.isWaiting) return
      attempt.isWaiting = false
      this.#continueAfter(attempt, failed)
    }
    events.after(timeoutMs + graceMs, () => {
      if (attempt.isWaiting) for (const each of drawn) this.#recordFailure(attempt, each, 'no response')
      end(writes)
    })
    if (this.#features.has('impatience') && random.chance(1, 4)) {
      events.after(random.fraction() * random.pick(impatiencesMs), () => {
        if (attempt.isWaiting && random.chance(3, 4)) this.#close(attempt, writes)
        end(writes)
      })
    }
    if (this.#features.has('impatience')) {
      events.after(stallMs, () => {
        if (!attempt.isWaiting || !attempt.at.isPaused) return
        this.#close(attempt, writes)
        end(writes)
      })
    }
    // Some faults show only between two messages of a write.
    if (writes.length > 0) events.after(random.fraction() * calmWriteMs, observe)
    this.#send(attempt, timeoutMs, (results) => {
      if (writes.some(({ isRepeated }) => isRepeated) && random.chance(1, 4)) end(writes)
      this.#take(attempt, results)
      if (writes.length > 0) events.after(calmWriteMs / 100, observe)
      end(writes.filter((each) => 'error' in results[drawn.indexOf(each)]!))
    })
  }

  #beginAttempt(drawn: DrawnWrite, attempt: Attempt, timeoutMs: number): void {
    const { write } = drawn
    drawn.attempt = attempt
    if (attempt.repeats > 0) {
      if (write.outcome === 'acked') return
      this.#sim.history.repeat(write)
    }
    write.stampedMs = attempt.beganMs + timeoutMs
  }

  /** Closes the client's connection. A paused node sees that only after the work that waited. */
  #close(attempt: Attempt, writes: readonly DrawnWrite[]): void {
    const { events } = this.#sim
    const { at, signal } = attempt
    attempt.isClosed = true
    const delayMs = at.isPaused ? at.pausedUntilMs - events.nowMs + calmWriteMs : 0
    signal.aborted = delayMs === 0
    events.after(delayMs, () => {
      signal.aborted = true
    })
    const goneMs = events.nowMs + (at.pauseMs >= noticedPauseMs ? 0 : delayMs)
    for (const { write } of writes) write.stampedMs = Math.min(write.stampedMs, goneMs)
  }

  /** Repeats failed writes at any node, or lets the client go on. */
  #continueAfter({ client, bucket, repeats }: Attempt, failed: readonly DrawnWrite[]): void {
    const { events, random } = this.#sim
    const again = repeats < repeatsMax ? failed.filter(({ isRepeated }) => isRepeated) : []
    const finish = (): void => {
      this.finished++
      this.#next(client)
    }
    if (again.length === 0) return finish()
    events.after(random.fraction() * random.pick(repeatPausesMs), () => {
      const at = this.#sim.anyServing()
      if (at === undefined) finish()
      else this.#run(this.#newAttempt(client, bucket, again, at, repeats + 1))
    })
  }

  #send(attempt: Attempt, timeoutMs: number, done: (results: readonly DataOperationResult[]) => void): void {
    const { at, signal } = attempt
    at.request(timeoutMs, (node, leftMs) => {
      // After a pause, the host drops the requests of connections that were closed meanwhile.
      if (!attempt.isClosed) this.#call(node, attempt, { timeoutMs: leftMs, signal: this.#sim.signalOf(signal) }, done)
    })
  }

  #call(
    node: ClusterMember,
    attempt: Attempt,
    common: BatchRequestOptions,
    done: (results: readonly DataOperationResult[]) => void,
  ): void {
    const router = this.#sim.routerOf(attempt.at)
    const operations = attempt.drawn.map((each) => this.#operationOf(each, attempt))
    const fail = (error: SunwiseError): void => done(operations.map(({ op }) => ({ op, error })))
    // Like a real client, look up the bucket at this node.
    const bucket = node.bucket(attempt.bucket.id)
    if (bucket === undefined) return fail(new SunwiseError('BUCKET_NOT_FOUND', 'There is no such bucket any more'))
    if (operations.length > 1)
      return router.batch(bucket, operations, common, (error, results) => (error ? fail(error) : done(results!)))
    const operation = operations[0]!
    if (operation.op === 'get') {
      const { r } = attempt.drawn[0] as ReadTask
      return router.get(bucket, operation.key, { ...common, r }, (error, response) =>
        error ? fail(error) : done([{ op: 'get', response: response! }]),
      )
    }
    router.mutate(bucket, { ...operation, options: { ...operation.options, ...common } }, (error, response) =>
      error ? fail(error) : done([{ op: operation.op, response: response! }]),
    )
  }

  #operationOf(drawn: Drawn, { repeats }: Attempt): DataOperation {
    const key = toBytes(drawn.key)
    if (drawn.write === undefined) return { op: 'get', key }
    const { kind, id } = drawn.write
    const options =
      repeats > 0 && drawn.options.identity !== undefined
        ? { ...drawn.options, identity: { id, isRepeat: true } }
        : drawn.options
    return kind === 'put' ? { op: kind, key, value: this.#valueOf(id), options } : { op: kind, key, options }
  }

  /** Records the results of a request. The client gets them only if it still waits. */
  #take(attempt: Attempt, results: readonly DataOperationResult[]): void {
    let after: ReadonlySet<number> = new Set()
    for (const [index, drawn] of attempt.drawn.entries()) {
      const result = results[index]!
      if ('error' in result) this.#recordFailure(attempt, drawn, result.error.code)
      if (drawn.write === undefined) this.#takeRead(attempt, drawn, result, after)
      else if (drawn.attempt === attempt) {
        if (attempt.repeats === 0) drawn.write.after = after
        this.#takeWrite(attempt, drawn, result)
        if (drawn.write.outcome === 'acked') after = new Set(after).add(drawn.write.id)
      }
    }
  }

  /** Reports a failure of a request that needs only a majority of three replicas. */
  #recordFailure({ at, bucket, signal, drawn: batch }: Attempt, drawn: Drawn, reason: string): void {
    const levelOf = (each: Drawn) => (each.write === undefined ? each.r : each.options.w)
    // An operation in a batch waits for those before it, and their levels may need nodes that are cut off.
    const { sites, degrades } = this.#sim.options
    const before = sites !== undefined || degrades === true ? batch.slice(0, batch.indexOf(drawn)) : []
    if (before.some((each) => levelOf(each) !== undefined)) return
    const isPlain =
      levelOf(drawn) === undefined && !this.#features.has('weakReads') && bucket.id === this.#sim.bucket.id
    if (isPlain && !signal.aborted) this.#sim.recordFailure(at, `${drawn.write?.kind ?? 'get'} of ${drawn.key}`, reason)
  }

  /** Returns a random bucket that the node knows, usually the default one. */
  #bucketAt(at: SimNode): TopologyBucket {
    const { random } = this.#sim
    const buckets = this.#sim.bucketsIn(at.node.topology!)
    return buckets.length === 1 || random.chance(1, 2) ? buckets[0]! : random.pick(buckets)
  }

  #taskContext(client: Client, bucket: TopologyBucket): AvailableTaskContext {
    const { random, history, events, options, keys } = this.#sim
    const space = this.spaceOf(bucket)
    return {
      random,
      history,
      nowMs: () => events.nowMs,
      client,
      space,
      bucketTtlMs: bucket.ttlMs,
      keys: space.prefix === '' ? client.keys : this.#sim.keysOf(bucket),
      hotKeys: keys.slice(0, hotKeys),
      hasFeature: (feature) => this.#features.has(feature),
      drawLevel: () => this.#drawLevel(space),
      drawTtl: () => this.#drawTtl(),
      mix: options,
    }
  }

  #takeRead(attempt: Attempt, { key, r }: ReadTask, result: DataOperationResult, after: ReadonlySet<number>): void {
    const { history, events } = this.#sim
    const { client, bucket, beganMs, drawn } = attempt
    const space = this.spaceOf(bucket)
    const name = space.prefix + key
    if (!attempt.isWaiting) return
    if ('error' in result) return this.#sim.note('r', name, result.error.code, 0)
    if (result.op !== 'get') return
    const { receipt, context } = result.response
    const shown = valuesOf(result.response)
    this.#sim.note('r', name, '', shown.length)
    // Reads in a batch use the bucket's level.
    const level = (drawn.length === 1 ? r : undefined) ?? bucket.r
    const counted = acksOf(receipt, level, space)
    const acks = counted === 1 && this.#isOfEvicted(receipt) ? 0 : counted
    const site = this.#siteOf(attempt, level, receipt)
    const isRead = this.#staysWith(acks, space) && !this.#sim.isOfVictimAlone(receipt)
    const response = { space, key: name, shown, beganMs, endedMs: events.nowMs, acks, site, isRead, after }
    history.observations.push(response)
    client.seen.set(name, { context, response })
  }

  /**
   * Whether only a node has responded that the others have evicted. If n2 is cut off, it cannot know
   * that, and a write to all replicas no longer includes it (docs/reference/guarantees.md).
   */
  #isOfEvicted({ nodes }: Receipt): boolean {
    const { topology } = this.#sim
    const isOut = (id: string): boolean =>
      evictedIn(topology).includes(id) || !topology.members.some(({ nodeId }) => nodeId === id)
    return topology.healAfterMs > 0 && nodes?.every(({ node }) => isOut(node)) === true
  }

  /** Returns the site of the replicas that have responded. Undefined: there are some in every site. */
  #siteOf({ at, site }: Attempt, level: QuorumLevel, { degraded }: Receipt): string | undefined {
    if (degraded) this.degraded++
    return level === 'each' || level === 'all' ? undefined : this.#sim.sites.countedAt(at, site)
  }

  /** Returns a value that ends with the write id. Leading spaces make it large. */
  #valueOf(id: number): Uint8Array {
    return toBytes(String(id).padStart(this.#sim.options.valueBytes ?? valueBytesDefault))
  }

  #takeWrite(attempt: Attempt, drawn: DrawnWrite, result: DataOperationResult): void {
    const { history, events } = this.#sim
    const { client } = attempt
    const { write } = drawn
    const error = 'error' in result ? result.error : undefined
    const response = 'response' in result && result.op !== 'get' ? result.response : undefined
    // An earlier attempt that counts once may be acknowledged already.
    if (write.outcome !== 'acked') {
      write.stampedMs = Math.min(write.stampedMs, events.nowMs)
      if (error?.outcome === 'none') history.refuse(write)
      if (response !== undefined) this.#acknowledged(attempt, drawn, response.receipt)
    }
    if (!attempt.isWaiting) return
    this.#sim.note('w', write.key, error?.code ?? '', write.id)
    if (response === undefined) return
    this.acked++
    // A write that a quorum may miss may stay as a sibling of the next one.
    const isFound = this.#sim.isStrict && write.acks >= acksAt('quorum', write.space)
    if (!this.#features.has('ownResponses') || !isFound) return
    const hasUnseenSiblings = response.siblings > (write.kind === 'put' ? 1 : 0)
    // Expired values are left out, too, but not counted.
    const isPartial =
      hasUnseenSiblings || history.writes.some(({ key, ttlMs }) => key === write.key && ttlMs !== undefined)
    const shown = [write.id]
    const own = {
      shown,
      isPartial,
      beganMs: events.nowMs,
      acks: write.space.replicationFactor,
      site: write.site,
      after: new Set(shown),
    }
    client.seen.set(write.key, { context: response.context, response: own, hasUnseenSiblings })
  }

  #acknowledged(attempt: Attempt, drawn: DrawnWrite, receipt: Receipt): void {
    const { events, victimId, shardStops } = this.#sim
    const { write, options } = drawn
    const { space } = write
    if (this.#sim.isOfVictimAlone(receipt)) return
    const level = options.w ?? attempt.bucket.w
    const majority = acksAt('quorum', space)
    const acks = acksOf(receipt, level, space)
    // The client repeats the write, which may apply it again.
    if (!attempt.isWaiting && drawn.isRepeated) return
    const lasting = (count: number): number => (this.#staysWith(count, space) ? count : 0)
    write.outcome = 'acked'
    write.endedMs = events.nowMs
    write.acks = lasting(acks)
    write.site = this.#siteOf(attempt, level, receipt)
    // Each fallback hands the write over to its replica, unless it loses the write.
    const fallbacks = receipt.nodes!.filter(({ isFallback }) => isFallback).length
    write.acksAfterHints = lasting(victimId === undefined ? acks + fallbacks : acks)
    const readsFirst = attempt.repeats > 0
    // The read before a repeat stays within the site.
    const readAcks = write.site !== attempt.site ? 0 : majority
    write.witnesses = receipt.degraded ? 0 : lasting(Math.min(acksAt(level, space), readsFirst ? readAcks : acks))
    const isQuick = events.nowMs - write.beganMs < hedgeMsLeast && shardStops === attempt.shardStops
    write.hasOneVersion = write.context !== undefined && isQuick && attempt.repeats === 0
  }

  /** While partitions move, a write on less than a majority of the replicas may not have reached the new ones. */
  #staysWith(acks: number, space: Space): boolean {
    return !this.#sim.hasMoves || acks >= acksAt('quorum', space)
  }

  #drawLevel({ replicationFactor }: Space): QuorumLevel | undefined {
    const { random } = this.#sim
    if (!this.#features.has('levels') || random.chance(1, 2)) return undefined
    if (this.#sim.options.sites !== undefined && random.chance(1, 4)) return 'each'
    return random.pick(['one', 'quorum', 'all', random.between(1, replicationFactor)] as const)
  }

  #drawTtl(): number | undefined {
    const { random } = this.#sim
    if (!this.#features.has('ttl') || random.chance(2, 3)) return undefined
    return random.pick([...ttlsMs, Infinity])
  }

  // Temporary buckets.

  #planBucket(): void {
    const { events, random } = this.#sim
    events.after(100 + random.fraction() * 1500, () => {
      if (this.#sim.isHealed) return
      this.#changeMetadata()
      this.#planBucket()
    })
  }

  #changeMetadata(): void {
    const { random, topology, events } = this.#sim
    const at = this.#sim.anyServing()
    const name = random.pick(fleetingNames)
    const present = topology.buckets.find((bucket) => bucket.name === name)
    if (present !== undefined) {
      const space = this.spaceOf(present)
      space.deletionMs = Math.min(space.deletionMs, events.nowMs)
      at?.act((node) =>
        node.change(
          (before) =>
            before.buckets.some(({ id }) => id === present.id)
              ? deleteBucket(before, name)
              : refusal('NO_CHANGE', 'It is deleted'),
          () => {},
        ),
      )
      return
    }
    if (this.#bucketsMade++ >= fleetingMax) return
    const properties = {
      r: random.pick(['quorum', 'one', 'all'] as const),
      w: random.pick(['quorum', 'one', 'all'] as const),
      conflict: random.pick(['siblings', 'lww'] as const),
      ttlMs: this.#drawTtl(),
    }
    at?.act((node) =>
      node.change(
        (before) =>
          before.buckets.some((bucket) => bucket.name === name)
            ? refusal('NO_CHANGE', 'There is one')
            : putBucket(before, name, {
                ...properties,
                ttlMs: properties.ttlMs === Infinity ? undefined : properties.ttlMs,
              }),
        () => {},
      ),
    )
  }
}

/**
 * The clients of a simulated cluster. Each client runs one operation after the other at any running
 * node, and records in the history what it did and saw. Clients read, write and delete keys of one
 * bucket. The features of a run add more:
 *
 *   buckets         buckets of all kinds are created and deleted, and their names are reused
 *   ttl             some values expire
 *   preconditions   some writes have If-Match or If-None-Match
 *   batches         some operations are sent as a batch
 *   levels          some operations request one replica, all, or a number of them, or allow
 *                   fallbacks
 *   zones           nodes are in different zones
 *   sessions        clients use a session across nodes, and read one replica. Not drawn with the
 *                   others, since these reads are weak
 *   ownResponses      clients continue from the responses of their own writes, without a read in
 *                   between
 */

import { SunwiseError } from '../../../src/base/errors.ts'
import { refusal, type TopologyBucket } from '../../../src/cluster/topology/topology.ts'
import type {
  BatchOperation,
  BatchResult,
  Bucket,
  Callback,
  QuorumLevel,
  Receipt,
  WriteOptions,
  WriteResponse,
} from '../../../src/replication/requests.ts'
import { deleteBucket, putBucket } from '../../cluster/topology/bucket-changes.ts'
import { bytesOf } from '../../support/bytes.ts'
import { acksAt, acksOf } from './acks.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { Space, WriteRecord } from './history.ts'
import type { SimNode } from './sim-node.ts'

export const featureKinds = ['buckets', 'ttl', 'preconditions', 'batches', 'levels', 'zones'] as const
/** Features with their own rules in a profile, or that only `--features` enables. */
export const otherFeatureKinds = ['sessions', 'ownResponses'] as const
export type Feature = (typeof featureKinds)[number] | (typeof otherFeatureKinds)[number]

/** The last response that a client received for a key. */
type Seen = {
  readonly context: Uint8Array | undefined
  readonly etag: string | undefined
  /** Values that the client knows to exist. */
  readonly values: readonly number[]
  /**
   * Writes that the context may replace: those that the client saw or made, and their predecessors.
   */
  readonly covered: ReadonlySet<number>
  /** The client's own write, if this was its response. */
  readonly own?: WriteRecord
}

type Client = {
  readonly index: number
  /**
   * A subset of all keys, so that the client often returns to keys that it has seen. Several
   * clients share each key.
   */
  readonly keys: readonly string[]
  /** By key, as named in the history. */
  readonly seen: Map<string, Seen>
  /** The last key that the client used. */
  key: string
  /** The session token of the last response. */
  session: readonly Uint8Array[] | undefined
}

/** One operation, and the handler of its result. */
type Drawn = {
  readonly operation: BatchOperation
  readonly key: string
  readonly r: QuorumLevel | undefined
  /**
   * `isInTime` is false if the client had stopped waiting. `batch` contains the writes of the same
   * batch that were acknowledged before. Reads in a batch use the bucket's level.
   */
  readonly take: (result: BatchResult, isInTime: boolean, batch?: ReadonlySet<number>) => void
  readonly write: WriteRecord | undefined
}

/** The kind of a precondition. */
type Guard = 'isAbsent' | 'isPresent' | 'isAsSeen'

const thinkMsDefault = 200
/** A client gets no error from a node that died. It stops waiting a little after its deadline. */
export const patienceMs = 1200
const usualKeys = 32
const keyShares = 4
const operationsPerObservation = 4
const operationsPerBatch = 6
/**
 * Large enough to fill the memory of nodes in short runs, and small enough for a dozen siblings in
 * one record.
 */
const valueBytesDefault = 1000
/** Digits of the write id at the end of a command. */
const idDigits = 9
const decoder = new TextDecoder()
const timeoutMs = 1000
/** Names of temporary buckets, and their maximum number in a run. */
const fleetingNames = ['first', 'second']
const fleetingMax = 6
/** Some values expire before they are read, and some outlive any run. */
const ttlsMs = [200, 1500, 6000, 36_000_000]

export class Workload {
  readonly #sim: ClusterSim
  readonly #features: ReadonlySet<Feature>
  readonly #spaces = new Map<number, Space>()
  #bucketsMade = 0
  #started = 0
  finished = 0
  acked = 0

  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#features = new Set(sim.options.features)
  }

  begin(clients: number): void {
    for (let index = 0; index < clients; index++) this.#next(this.#client(index))
    if (this.#features.has('buckets')) this.#planBucket()
  }

  /** Returns the guarantees of a bucket. */
  spaceOf({ id, n, conflict }: Pick<TopologyBucket, 'id' | 'n' | 'conflict'>): Space {
    const present = this.#spaces.get(id)
    if (present !== undefined) return present
    const prefix = id === this.#sim.bucket.id ? '' : `${id}/`
    const space: Space = { prefix, copies: n, lastWriteWins: conflict === 'lww', deletionMs: Infinity }
    this.#spaces.set(id, space)
    return space
  }

  #client(index: number): Client {
    const { keys } = this.#sim
    const shared = keys.filter((_, position) => (Math.floor(position / 4) + index) % keyShares === 0)
    const session = this.#features.has('sessions') ? [] : undefined
    return { index, keys: keys.length < usualKeys ? keys : shared, key: '', seen: new Map(), session }
  }

  #next(client: Client): void {
    const { options, isHealed, events, random } = this.#sim
    if (this.#started >= options.operations || isHealed) return
    this.#started++
    // Most pauses are short: the previous operation may not have reached all replicas yet.
    events.after(random.fraction() ** 4 * (options.thinkMsMax ?? thinkMsDefault), () => this.#operate(client))
  }

  /** Reads every key at one node. */
  readAll(at: SimNode): void {
    const { bucket, keys, topology } = this.#sim
    const client: Client = { index: -1, keys, key: '', seen: new Map(), session: undefined }
    for (const key of keys) {
      const drawn = this.#drawRead(client, topology.buckets[0]!, key)
      at.request(timeoutMs, ({ coordinator }, leftMs) =>
        this.#send(client, coordinator, bucket, drawn, leftMs, (result) => drawn.take(result, true)),
      )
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
    const drawn = Array.from({ length: count }, () => this.#draw(client, bucket))
    let isWaiting = true
    const end = (): void => {
      if (!isWaiting) return
      isWaiting = false
      this.finished++
      if (this.finished % operationsPerObservation === 0) this.#sim.observe(bucket.id, drawn[0]!.key)
      this.#next(client)
    }
    events.after(patienceMs, end)
    at.request(timeoutMs, (node, leftMs) => {
      // Like a real client, look up the bucket by name at this node.
      const present = node.bucket(bucket.id)
      const responded = (results: readonly BatchResult[]): void => {
        const acked = new Map<string, Set<number>>()
        const token = results.flatMap((result) => ('response' in result ? (result.response.session ?? []) : [])).at(-1)
        if (isWaiting && token !== undefined) client.session = [token]
        for (const [index, { take, write, key }] of drawn.entries()) {
          take(results[index]!, isWaiting, count === 1 ? undefined : (acked.get(key) ?? new Set()))
          if (write?.outcome === 'acked') acked.set(key, new Set(acked.get(key)).add(write.id))
        }
        end()
      }
      if (present === undefined) {
        const error = new SunwiseError('BUCKET_NOT_FOUND', `There is no bucket ${bucket.name} any more`)
        responded(drawn.map(({ operation: { op } }) => ({ op, error })))
      } else if (count === 1)
        this.#send(client, node.coordinator, present, drawn[0]!, leftMs, (result) => responded([result]))
      else {
        const operations = drawn.map(({ operation }) => operation)
        const { session } = client
        node.coordinator.batch(present, operations, { timeoutMs: leftMs, session }, (error, results) =>
          responded(results ?? operations.map(({ op }) => ({ op, error: error! }))),
        )
      }
    })
  }

  #send(
    { session }: Client,
    coordinator: SimNode['node']['coordinator'],
    bucket: Bucket,
    { operation, r }: Drawn,
    timeoutMs: number,
    done: (result: BatchResult) => void,
  ): void {
    const { op, key } = operation
    if (op === 'get') {
      return coordinator.get(bucket, key, { r, timeoutMs, session }, (error, response) =>
        done(error === undefined ? { op, response: response! } : { op, error }),
      )
    }
    const responded: Callback<WriteResponse> = (error, response) =>
      done(error === undefined ? { op, response: response! } : { op, error })
    const options = { ...operation.options, timeoutMs, session }
    if (op === 'delete') coordinator.mutate(bucket, { op: 'delete', key, options }, responded)
    else coordinator.mutate(bucket, { op: 'put', key, value: operation.value, options }, responded)
  }

  /** Returns a random bucket that the node knows, usually the default one. */
  #bucketAt(at: SimNode): TopologyBucket {
    const { random } = this.#sim
    const { buckets } = at.node.topology!
    return buckets.length === 1 || random.chance(1, 2) ? buckets[0]! : random.pick(buckets)
  }

  #draw(client: Client, bucket: TopologyBucket): Drawn {
    const { random } = this.#sim
    const space = this.spaceOf(bucket)
    const keys = space.prefix === '' ? client.keys : this.#sim.keysOf(bucket)
    // Often use the same key again at another node, which may lack the last write.
    const key = keys.includes(client.key) && random.chance(1, 2) ? client.key : random.pick(keys)
    client.key = key
    const draw = random.below(100)
    const known = client.seen.get(space.prefix + key)
    if (draw < 45 || (known === undefined && draw < 70)) return this.#drawRead(client, bucket, key)
    // Most writes have the context of the last read. Some replace any value.
    const isBlind = draw >= 82 && draw % 2 === 0
    return this.#drawWrite(client, bucket, key, draw < 80 ? 'put' : 'delete', isBlind ? undefined : known)
  }

  #drawRead(client: Client, bucket: TopologyBucket, key: string): Drawn {
    const { history, events } = this.#sim
    const space = this.spaceOf(bucket)
    const name = space.prefix + key
    const r = client.session === undefined ? this.#drawLevel(space) : 'one'
    const beganMs = events.nowMs
    const take: Drawn['take'] = (result, isInTime, batch) => {
      if (!isInTime) return
      if ('error' in result) return this.#sim.note('r', name, result.error.code, 0)
      if (result.op !== 'get') return
      const { receipt, context, etag } = result.response
      const values = this.#sim.valuesOf(result.response)
      this.#sim.note('r', name, '', values.length)
      const acks = acksOf(receipt, (batch === undefined ? r : undefined) ?? bucket.r, space)
      const session = client.session === undefined ? undefined : client.index
      const observation = { space, key: name, shown: values, beganMs, endedMs: events.nowMs, acks, session }
      const isRead = this.#staysWith(acks, space) && !this.#isOfVictimAlone(receipt)
      history.observations.push({ ...observation, isRead, ...(batch === undefined ? {} : { after: batch }) })
      client.seen.set(name, { context, etag, values, covered: history.coveredBy(values) })
    }
    return { operation: { op: 'get', key: bytesOf(key) }, key, r, take, write: undefined }
  }

  /** Returns a value that ends with the write id. Leading spaces make it large. */
  #valueOf(id: number): Uint8Array {
    return bytesOf(String(id).padStart(this.#sim.options.valueBytes ?? valueBytesDefault))
  }

  #drawWrite(
    client: Client,
    bucket: TopologyBucket,
    key: string,
    kind: 'put' | 'delete',
    known: Seen | undefined,
  ): Drawn {
    const { history, events } = this.#sim
    const space = this.spaceOf(bucket)
    const name = space.prefix + key
    const guard = this.#drawGuard(known)
    const ttlMs = kind === 'put' ? this.#drawTtl() : undefined
    const w = this.#drawLevel(space)
    const context = guard === undefined ? known?.context : undefined
    const lifetimeMs = kind === 'put' ? (ttlMs ?? bucket.ttlMs) : undefined
    const write = history.begin(
      {
        space,
        key: name,
        kind,
        seen: this.#covered(guard, context, known),
        previous: context === undefined ? undefined : known?.own,
        ttlMs: lifetimeMs === Infinity ? undefined : lifetimeMs,
        beganMs: events.nowMs,
      },
      timeoutMs,
    )
    client.seen.delete(name)
    const options: WriteOptions = {
      w,
      context,
      ttlMs,
      ...(kind === 'delete' ? { contentType: deleteLabel(write.id) } : {}),
      ...(this.#features.has('levels') && this.#sim.random.chance(1, 8) ? { sloppy: true } : {}),
      ...(guard === 'isAbsent' ? { ifNoneMatch: '*' } : {}),
      ...(guard === 'isPresent' ? { ifMatch: '*' } : {}),
      ...(guard === 'isAsSeen' ? { ifMatch: [known!.etag!] } : {}),
    }
    const take: Drawn['take'] = (result, isInTime) => {
      const error = 'error' in result ? result.error : undefined
      if (error?.outcome === 'none') write.outcome = 'none'
      else if (error !== undefined) history.abandon(write, events.nowMs)
      write.isWithdrawn = error?.code === 'PRECONDITION_FAILED' && error.outcome === 'partial'
      if ('response' in result && result.op !== 'get') this.#acknowledged(write, result.response, w ?? bucket.w)
      if (guard !== undefined) this.#noteGuard(write, guard, known, bucket, error?.code)
      if (!isInTime) return
      this.#sim.note('w', name, error?.code ?? '', write.id)
      if (error !== undefined) return
      this.acked++
      if (client.session !== undefined) write.session = client.index
      // A write with fewer acks may stay as a sibling of the next one, whose coordinator may not
      // find it.
      const isFound = write.acks >= acksAt('quorum', space)
      if (this.#features.has('ownResponses') && isFound && 'response' in result && result.op !== 'get')
        client.seen.set(name, this.#seenByWriter(write, result.response))
    }
    const target = { key: bytesOf(key), options }
    const operation: BatchOperation =
      kind === 'put' ? { op: 'put', ...target, value: this.#valueOf(write.id) } : { op: 'delete', ...target }
    return { operation, key, r: undefined, take, write }
  }

  /**
   * Returns the writes that a write certainly replaces. With `isAbsent` there are none. With
   * `isAsSeen` these are the writes that the client knew.
   */
  #covered(
    guard: Guard | undefined,
    context: Uint8Array | undefined,
    known: Seen | undefined,
  ): ReadonlySet<number> | undefined {
    if (guard === 'isAbsent') return new Set()
    if (guard === 'isAsSeen' || context !== undefined) return known!.covered
    return undefined
  }

  /**
   * Returns what a client knows after its own write: that write, and all that its context covered,
   * but no siblings.
   */
  #seenByWriter(own: WriteRecord, { context, etag }: WriteResponse): Seen {
    const { id, kind, seen } = own
    return { context, etag, values: kind === 'put' ? [id] : [], covered: new Set(seen).add(id), own }
  }

  #acknowledged(write: WriteRecord, { receipt, etag }: WriteResponse, level: QuorumLevel): void {
    const { events } = this.#sim
    if (this.#isOfVictimAlone(receipt)) return
    const acks = acksOf(receipt, level, write.space)
    write.outcome = 'acked'
    write.endedMs = events.nowMs
    write.acks = this.#staysWith(acks, write.space) ? acks : 0
    const { victimId } = this.#sim
    write.holders = receipt.nodes?.flatMap(({ node, isFallback }) => (isFallback || node === victimId ? [] : node))
    // Each fallback hands the write over to its replica, unless it loses the write.
    const handed = this.#sim.victimId === undefined ? Math.max(acks, acksAt(level, write.space)) : acks
    write.acksAfterHints = this.#staysWith(handed, write.space) ? handed : 0
    if (write.space.lastWriteWins && write.kind === 'delete') this.#sim.times.noteDelete(write, etag!)
  }

  /** Whether only the node that may lose data has the write. */
  #isOfVictimAlone({ nodes }: Receipt): boolean {
    const { victimId } = this.#sim
    return victimId !== undefined && nodes?.every(({ node }) => node === victimId) === true
  }

  /** Records what the result of a precondition reveals about the key. */
  #noteGuard(
    write: WriteRecord,
    guard: Guard,
    known: Seen | undefined,
    bucket: TopologyBucket,
    code: string | undefined,
  ): void {
    if (code !== undefined && code !== 'PRECONDITION_FAILED') return
    const hasHeld = code === undefined
    if (guard === 'isAsSeen' && !hasHeld) return
    const { space, key, beganMs, id } = write
    const shown = guard === 'isAsSeen' ? known!.values : hasHeld === (guard === 'isPresent') ? 'present' : []
    const acks = acksAt(bucket.r, space)
    const { history, events } = this.#sim
    history.observations.push({ space, key, shown, beganMs, endedMs: events.nowMs, acks, isRead: false, by: id })
  }

  /**
   * While partitions move, a write on less than a majority of the replicas may not have reached the
   * new ones.
   */
  #staysWith(acks: number, space: Space): boolean {
    return !this.#sim.hasMoves || acks >= acksAt('quorum', space)
  }

  #drawLevel({ copies }: Space): QuorumLevel | undefined {
    const { random } = this.#sim
    if (!this.#features.has('levels') || random.chance(1, 2)) return undefined
    return random.pick(['one', 'quorum', 'all', random.between(1, copies)] as const)
  }

  #drawTtl(): number | undefined {
    const { random } = this.#sim
    if (!this.#features.has('ttl') || random.chance(2, 3)) return undefined
    return random.pick([...ttlsMs, Infinity])
  }

  #drawGuard(known: Seen | undefined): Guard | undefined {
    const { random } = this.#sim
    if (!this.#features.has('preconditions') || random.chance(2, 3)) return undefined
    const isSeen = known?.etag !== undefined && known.values.length > 0
    return random.pick(
      isSeen ? (['isAbsent', 'isPresent', 'isAsSeen', 'isAsSeen'] as const) : ['isAbsent', 'isPresent'],
    )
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
    const n = random.between(1, this.#sim.bucket.n)
    const properties = {
      n,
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

/** Labels a delete by its content type, which is not stored. A delete has no value. */
function deleteLabel(id: number): string {
  return `delete/${String(id).padStart(idDigits, '0')}`
}

/**
 * Returns the write id in a command to a shard, or NaN if the command is not from this workload.
 */
export function writeIdOf(command: Uint8Array): number {
  return Number(decoder.decode(command.subarray(-idDigits)))
}

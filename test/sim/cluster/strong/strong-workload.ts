/**
 * The clients of strong buckets. Each runs one task after the other (strong-tasks.ts), and sends
 * every request to any running node. The features of a run choose the tasks, and add:
 *
 *   ttl          some values expire
 *   levels       some reads ask only one replica
 *   impatience   clients give up early, with or without their node noticing it
 *   retries      some responses are lost, and clients repeat writes at other nodes, with a number or
 *                an idempotency key
 *   redis        half of the tasks send Redis commands (redis-tasks.ts)
 *   scans        backups read the accounts beside the transfers (account-scans.ts)
 *   allowances   transactions that only read must wait for memory, and then run again
 *   slotLocks    some reads lock their slot until the client's next request, as a script does
 *   restores     the cluster gets new ETag bases (restores.ts)
 */

import { isDeepStrictEqual } from 'node:util'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { Router } from '../../../../src/buckets/router.ts'
import { Limits } from '../../../../src/config.ts'
import type { ClusterMember } from '../../../../src/member/member.ts'
import type { TopologyBucket } from '../../../../src/model/bucket-shape.ts'
import type {
  ReadResponse,
  TransactOperation,
  TransactOperationResult,
  TransactRequestOptions,
} from '../../../../src/model/requests.ts'
import { isWrite, type Result } from '../../../linearizability/model.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { ClusterSimOptions } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'
import { type Feature, graceMs } from '../workload.ts'
import type { WorkloadHost } from '../workload-host.ts'
import { AccountScans } from './account-scans.ts'
import { LatencyLimits } from './latency-limits.ts'
import { commandSequenceOf, redisTasks, responseOfOutput } from './redis-tasks.ts'
import { planRestores } from './restores.ts'
import { type Response, StrongHistory, type StrongOperation, type StrongRequest } from './strong-history.ts'
import { get, keysOf, sumOf, type Task, type TaskKind, taskKinds, tasks } from './strong-tasks.ts'

/** One instance of the client library, which numbers the writes of several clients. */
type Library = { readonly id: number; lastSequence: number; readonly open: Set<number> }

type Client = {
  readonly name: string
  readonly library: Library
  node: SimNode | undefined
  lockId?: number | undefined
}

/** A request that its client still works on. */
type Pending = {
  readonly client: Client
  readonly bucket: TopologyBucket
  readonly request: StrongRequest
  readonly name: Pick<TransactRequestOptions, 'identity' | 'idempotencyKey'>
  readonly extras: Pick<TransactRequestOptions, 'slotLock' | 'readBytesMax'>
  /** `ClusterSim.leaps.length` when it began. */
  readonly leaps: number
  attempts: number
  /** The client uses the longest timeout, and does not give up early. */
  readonly isPatient: boolean
  readonly done: () => void
}

const thinkMsDefault = 200
const timeoutsMs = [100, 300, 300, 1000, 3000]
/** The timeout of a request whose time is checked. It is above every limit (latency-limits.ts). */
const timedTimeoutMs = 10_000
const impatiencesMs = [2, 30, 400]
const repeatPausesMs = [1, 50, 800]
const attemptsMax = 4
const ttlsMs = [50, 300, 1500, 6000]
const leasesMs = [100, 400, 1500]
const clientsPerLibrary = 3
/** With `allowances`, a transaction may read about one value without waiting for memory. */
const uncountedReadBytesMax = 3
const readBytesMax = 4096
const decoder = new TextDecoder()

function kindsOf({ features = [] }: ClusterSimOptions): readonly TaskKind[] {
  const chosen = taskKinds.filter((kind) => features.includes(kind))
  return chosen.length > 0 ? chosen : ['registers']
}

/** Returns the keys of a run, in groups that one task uses. */
function keyGroupsOf(options: ClusterSimOptions): readonly (readonly string[])[] {
  const tags = Array.from({ length: options.tags ?? 1 }, (_, tag) => tag)
  return kindsOf(options).flatMap((kind) => tags.map((tag) => keysOf(kind, tag)))
}

export function strongKeysOf(options: ClusterSimOptions): readonly string[] {
  return keyGroupsOf(options).flat()
}

export class StrongWorkload {
  readonly history = new StrongHistory({ stepsMax: 6_000_000 })
  readonly #sim: WorkloadHost
  readonly #features: ReadonlySet<Feature>
  readonly #libraries: Library[] = []
  readonly #lockRandom: SeededRandom
  readonly #latencyLimits: LatencyLimits
  readonly scans: AccountScans | undefined
  readonly limits: { readonly uncountedReadBytesMax?: number }
  #values = 0
  #started = 0
  finished = 0
  acked = 0

  constructor(sim: WorkloadHost) {
    this.#sim = sim
    this.#features = new Set(sim.options.features)
    this.#lockRandom = new SeededRandom(`slot locks ${sim.options.seed}`)
    this.#latencyLimits = new LatencyLimits(sim)
    this.scans = this.#features.has('scans') ? new AccountScans(sim) : undefined
    this.limits = this.#features.has('allowances') ? { uncountedReadBytesMax } : {}
  }

  begin(clients: number): void {
    for (let index = 0; index < clients; index++) this.#nextTask(this.#client(index))
    if (this.#features.has('restores')) planRestores(this.#sim)
  }

  /** Reads every key at one node. */
  readAll(at: SimNode): void {
    for (const key of this.#sim.keys) this.send(at, get(key))
  }

  /** Sends a request beside those of the tasks, by default to any node. */
  send(at: SimNode | undefined, operation: StrongOperation, done = (): void => {}): void {
    this.transact(at, [operation], done)
  }

  /** Like `send`, for several operations. */
  transact(at: SimNode | undefined, operations: readonly StrongOperation[], done: () => void): void {
    this.#request(this.#client(0), this.#sim.bucket, operations, done, at, true)
  }

  /** Deletes the registers among these keys, by default each at any node. */
  deleteAll(keys: readonly string[], at?: SimNode): void {
    for (const key of keys.filter((each) => each.includes('register'))) this.send(at, { op: 'delete', key })
  }

  /** Reads all keys when the faults are over, one by one and then together. Each read must succeed. */
  readFinally(): void {
    const sim = this.#sim
    for (const isTogether of [false, true]) {
      const groups = isTogether ? keyGroupsOf(sim.options) : sim.keys.map((key) => [key])
      let left = 0
      for (const bucket of this.#buckets) {
        for (const keys of groups) {
          left++
          this.#request(this.#client(0), bucket, keys.map(get), () => left--)
        }
      }
      sim.passUntil(() => left === 0, 2 * timeoutsMs.at(-1)!)
    }
  }

  get #buckets(): readonly TopologyBucket[] {
    return this.#sim.topology.buckets.filter(({ consistency }) => consistency === 'strong')
  }

  #client(index: number): Client {
    const group = Math.floor(index / clientsPerLibrary)
    this.#libraries[group] ??= { id: 1 + this.#sim.random.u32(), lastSequence: 0, open: new Set() }
    return { name: `c${index}`, library: this.#libraries[group], node: undefined }
  }

  #nextTask(client: Client): void {
    const { random, options } = this.#sim
    const kind = random.pick(kindsOf(options))
    const redisTask = this.#features.has('redis') && random.chance(1, 2) ? redisTasks[kind] : undefined
    const keys = keysOf(kind, random.below(options.tags ?? 1))
    const task = (redisTask ?? tasks[kind])({
      random,
      keys,
      newValue: () => `v${++this.#values}`,
      drawTtl: () => (this.#features.has('ttl') && random.chance(1, 3) ? random.pick(ttlsMs) : undefined),
      deletePercent: options.deletePercent ?? 25,
      leases: this.history.leases,
      leasesMs,
    })
    const bucket = random.pick(this.#buckets)
    if (kind === 'transfers') this.scans?.accompany(bucket.id, keys)
    this.#continue(client, bucket, task, task.next())
  }

  #continue(client: Client, bucket: TopologyBucket, task: Task, next: ReturnType<Task['next']>): void {
    const { options, isHealed, random } = this.#sim
    if (this.#started >= options.operations || isHealed) return
    if (next.done) return this.#nextTask(client)
    this.#started++
    // Most pauses are short: the previous request may not have reached all replicas yet.
    this.#sim.think(random.fraction() ** 4 * (options.thinkMsMax ?? thinkMsDefault), () =>
      this.#request(client, bucket, next.value, (request) => {
        this.finished++
        this.#continue(client, bucket, task, task.next(request))
      }),
    )
  }

  #request(
    client: Client,
    bucket: TopologyBucket,
    operations: readonly StrongOperation[],
    done: (request: StrongRequest) => void,
    at?: SimNode,
    isPatient = false,
  ): void {
    const { events, random, leaps } = this.#sim
    const { library } = client
    const request: StrongRequest = {
      bucket: bucket.name,
      operations,
      label: client.name,
      startedAt: events.nowMs,
      receivedAt: events.nowMs,
      unsettled: 0,
      response: undefined,
      endedAt: Infinity,
    }
    const number = this.history.requests.push(request)
    const sequence = ++library.lastSequence
    const identity = { id: library.id, sequence }
    const names = [{}, { identity }, { identity }, { idempotencyKey: `key${number}` }]
    // A Redis client cannot identify a write, so only its node repeats it.
    const mayRepeat = this.#features.has('retries') && operations.some(isWrite) && !isRedis(request)
    const name = mayRepeat ? random.pick(names) : {}
    library.open.add(sequence)
    const end = (): void => {
      library.open.delete(sequence)
      done(request)
    }
    const extras = isRedis(request) ? {} : this.#drawExtras(client, !operations.some(isWrite), number)
    this.#attempt({ client, bucket, request, name, extras, leaps: leaps.length, attempts: 0, isPatient, done: end }, at)
    if (this.#features.has('levels') && random.chance(1, 8)) this.#readOne(bucket, operations[0]!.key)
  }

  /** A lock stays until it expires if the client's next request fails, or has another slot. */
  #drawExtras(client: Client, isRead: boolean, number: number): Pending['extras'] {
    const held = client.lockId
    const mayLock = this.#features.has('slotLocks') && isRead && held === undefined && !this.#sim.isHealed
    client.lockId = mayLock && this.#lockRandom.chance(1, 8) ? number : undefined
    const id = held ?? client.lockId
    return {
      slotLock: id === undefined ? undefined : { id, ends: id === held },
      readBytesMax: isRead && this.#features.has('allowances') ? readBytesMax : undefined,
    }
  }

  /** Sends a request once, and goes on when the client has its response or has given up. */
  #attempt(pending: Pending, at = this.#nodeFor(pending)): void {
    const sim = this.#sim
    const { events, random, isHealed } = sim
    if (at === undefined) return events.after(50, pending.done)
    const { request, name, client } = pending
    const beganMs = events.nowMs
    const mustSucceed = isHealed ? !request.operations.some(isWrite) && sim.isSettled : sim.mustServe(at)
    const isTimed = mustSucceed && !isHealed
    const longestMs = isTimed ? timedTimeoutMs : timeoutsMs.at(-1)!
    const timeoutMs = mustSucceed || pending.isPatient ? longestMs : random.pick(timeoutsMs)
    const isRepeat = pending.attempts++ > 0
    const signal = { aborted: false }
    let isWaiting = true
    const end = (isAnswered: boolean): void => {
      if (!isWaiting) return
      isWaiting = false
      if (isAnswered || !this.#mayRepeat(pending) || random.chance(1, 8)) return pending.done()
      events.after(random.fraction() * random.pick(repeatPausesMs), () => this.#attempt(pending))
    }
    const fail = (reason: string): void => {
      if (mustSucceed && !signal.aborted) this.#report('unavailable', request, `${reason} on ${at.name}`)
    }
    events.after(timeoutMs + graceMs, () => {
      if (isWaiting) fail('no response')
      end(false)
    })
    if (this.#features.has('impatience') && !isHealed && !pending.isPatient && random.chance(1, 6)) {
      events.after(random.fraction() * random.pick(impatiencesMs), () => {
        signal.aborted = isWaiting && random.chance(3, 4)
        end(false)
      })
    }
    request.label += ` ${at.name}`
    at.request(timeoutMs, (node, leftMs) => {
      if (isRepeat && !this.#isRemembered(pending)) return
      request.unsettled++
      request.receivedAt = events.nowMs
      const { operations } = request
      const endWatch = isTimed ? this.#latencyLimits.watch(at, operations[0]!.key, operations.some(isWrite)) : undefined
      const identity = name.identity && {
        ...name.identity,
        openFrom: Math.min(name.identity.sequence!, ...client.library.open),
        isRepeat,
      }
      send(
        node,
        sim.routerOf(at),
        pending,
        { ...name, ...pending.extras, identity, signal: sim.signalOf(signal), timeoutMs: leftMs },
        (response) => {
          sim.note('s', request.label, response instanceof SunwiseError ? response.code : response.kind, 0)
          const limitMs = endWatch?.() ?? Infinity
          if (response instanceof SunwiseError) {
            if (response.outcome === 'none') request.unsettled--
            request.label += `:${response.code}`
            // A client that has given up lets its later writes close the earlier ones.
            // The repeat of a put reports it if the value expired before the first attempt arrived.
            const hasOutlived = request.operations.some(
              ({ ttlMs = Infinity }) => beganMs - request.startedAt > ttlMs / 2,
            )
            if (isWaiting && !(hasOutlived && response.message.startsWith('The value expired at once')))
              fail(`${response.code} (${response.message})`)
            return end(false)
          }
          const tookMs = events.nowMs - beganMs
          if (tookMs > limitMs) fail(`took ${Math.round(tookMs)} ms, with a limit of ${limitMs} ms`)
          this.#take(request, response)
          const isLost = this.#mayRepeat(pending) && random.chance(1, 6)
          end(!isLost)
        },
      )
    })
  }

  /** Clients often stay with a node. So a node that is cut off keeps getting requests. */
  #nodeFor({ client, attempts }: Pending): SimNode | undefined {
    const stays = attempts === 0 && client.node && this.#sim.serves(client.node) && this.#sim.random.chance(1, 2)
    if (!stays) client.node = this.#sim.anyServing()
    return client.node
  }

  #mayRepeat(pending: Pending): boolean {
    const { identity, idempotencyKey } = pending.name
    return (identity ?? idempotencyKey) !== undefined && pending.attempts < attemptsMax && this.#isRemembered(pending)
  }

  /** Whether a repeat is in time by the clocks of all nodes (docs/reference/guarantees.md). */
  #isRemembered({ request, leaps }: Pending): boolean {
    const { events, clocks } = this.#sim
    return clocks.leaps.length === leaps && events.nowMs - request.startedAt + clocks.apartMs < Limits.repeatMsMax
  }

  #take(request: StrongRequest, response: Response): void {
    if (request.response !== undefined) {
      if (isDeepStrictEqual(response, request.response)) return
      return this.#report('twice', request, `got ${JSON.stringify(request.response)} and ${JSON.stringify(response)}`)
    }
    request.response = response
    request.endedAt = this.#sim.events.nowMs
    if (response.kind === 'ok' && request.operations.some(isWrite)) this.acked++
    const sum = sumOf(request) ?? 0
    if (sum !== 0) this.#report('sum', request, `the balances add up to ${sum}`)
  }

  /** Reads one replica. It may be old, but must say so, and must show a value that a client wrote. */
  #readOne({ id, name }: TopologyBucket, key: string): void {
    const check = ({ values, receipt }: ReadResponse): void => {
      const value = values[0] && decoder.decode(values[0].value)
      const writes = ({ bucket, operations, unsettled }: StrongRequest): boolean =>
        unsettled > 0 &&
        bucket === name &&
        operations.some(
          (each) => each.key === key && (each.op !== 'put' ? each.op === 'increment' : each.value === value),
        )
      if (receipt.linearizable !== false)
        this.#sim.violations.push(`receipt: a read of one replica of ${key} is not marked`)
      if (value !== undefined && !this.history.requests.some(writes))
        this.#sim.violations.push(`invented: no client wrote ${value} to ${key}`)
    }
    const at = this.#sim.anyServing()
    at?.request(timeoutsMs[0]!, (node, timeoutMs) => {
      const bucket = node.bucket(id)
      if (bucket !== undefined)
        this.#sim.routerOf(at).get(bucket, toBytes(key), { r: 'one', timeoutMs }, (_, found) => found && check(found))
    })
  }

  #report(kind: string, { label, operations, startedAt }: StrongRequest, problem: string): void {
    const what = operations.map(({ op, key }) => `${op} ${key}`).join(', ')
    this.#sim.violations.push(`${kind}: ${what} (${label}, at ${startedAt.toFixed(1)} ms): ${problem}`)
  }
}

const isRedis = ({ operations }: StrongRequest): boolean => operations[0]!.command !== undefined

/** Passes a request to a node, and translates the response for the history. */
function send(
  node: ClusterMember,
  router: Router,
  { bucket: { id }, request }: Pending,
  options: TransactRequestOptions,
  done: (response: Response | SunwiseError) => void,
): void {
  const bucket = node.bucket(id)
  if (bucket === undefined) return done(new SunwiseError('NOT_READY', 'The node has no topology', { outcome: 'none' }))
  if (isRedis(request)) {
    const sequence = commandSequenceOf(request.operations, bucket.valueBytesMax, options)
    return router.runCommandSequence(bucket, sequence, (error, output) =>
      done(error ?? responseOfOutput(request.operations, output!)),
    )
  }
  const end = (error: SunwiseError | undefined, results: () => readonly TransactOperationResult[]): void => {
    if (error === undefined) return done({ kind: 'ok', results: results().map(resultOf) })
    if (error.code !== 'PRECONDITION_FAILED') return done(error)
    const { operation = 0, etag = null } = (error.extra ?? {}) as { operation?: number; etag?: string }
    done({ kind: 'refused', operation, etag })
  }
  const operations = request.operations.map(operationOf)
  const first = operations[0]!
  if (operations.length > 1 || first.op === 'check' || options.slotLock !== undefined) {
    router.transact(bucket, operations, options, (error, response) => end(error, () => response!.results))
  } else if (first.op === 'get') {
    router.get(bucket, first.key, options, (error, response) => end(error, () => [{ op: 'get', response: response! }]))
  } else {
    router.mutate(bucket, { ...first, options: { ...first.options, ...options } }, (error, response) =>
      end(error, () => [{ op: first.op, response: response! }]),
    )
  }
}

function operationOf(operation: StrongOperation): TransactOperation {
  const { op, ifMatch, ifNoneMatch, ttlMs } = operation
  const key = toBytes(operation.key)
  if (op === 'get') return { op, key }
  if (op === 'check') return { op, key, options: { ifMatch, ifNoneMatch } }
  const options = { ifMatch, ifNoneMatch, ttlMs: op === 'touch' ? (ttlMs ?? Infinity) : ttlMs }
  if (op === 'increment') return { op, key, options, value: toBytes(String(operation.by)) }
  return { op, key, options, value: op === 'put' ? toBytes(operation.value) : undefined }
}

function resultOf(result: TransactOperationResult): Result {
  if (result.op === 'check') return {}
  if (result.op === 'get') {
    const { values, etag } = result.response
    return { value: values[0] === undefined ? null : decoder.decode(values[0].value), etag }
  }
  const { value, etag, existed } = result.response
  return { value: value && decoder.decode(value), etag, existed }
}

/** A router and its coordinator. Entries for replicas are recorded, and tests respond to them. */

import assert from 'node:assert/strict'
import { type ErrorCode, type Outcome, SunwiseError } from '../../src/base/errors.ts'
import { PauseMonitor } from '../../src/base/pause-monitor.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { Coordinator } from '../../src/buckets/coordinator.ts'
import { Router } from '../../src/buckets/router.ts'
import type { LocalShards } from '../../src/cluster/replica/local-shards.ts'
import type { NodeSpeed, ReplicaMap } from '../../src/cluster/replica/replica-map.ts'
import { ReplicaPlans } from '../../src/cluster/replica/replica-plan.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { KeyRecord } from '../../src/engine/frames/key-record.ts'
import { type Handler, RequestFlag, RequestFrame } from '../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import { emptyRecord, encodeSet } from '../../src/engine/storage/portable-record.ts'
import type { ReadOptions, Receipt, WriteRequestOptions } from '../../src/model/requests.ts'
import { ActorRegistry } from '../../src/model/versions/actor-registry.ts'
import { DigestSum } from '../../src/model/versions/digest.ts'
import { apply } from '../../src/model/versions/mutation.ts'
import { decodeMutation } from '../../src/model/versions/mutation-codec.ts'
import { emptyVersionSet } from '../../src/model/versions/version-set.ts'
import { promisedTermsOf } from '../cluster/replicas-double.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { bucketOf } from '../support/bucket.ts'
import { keyedReplicaMap } from '../support/replica-map.ts'

export const failure = (code: ErrorCode, outcome: Outcome = 'none'): SunwiseError =>
  new SunwiseError(code, 'Failed', { outcome })

export const resultOf = (flags: number, body: Uint8Array = new Uint8Array(0)): ResponseFrame =>
  new ResponseFrame().createWith(flags, body)
export const ack = resultOf(ResponseFlag.durable)
/** The ack of a replica that knows more of the key. */
export const conflict = resultOf(ResponseFlag.durable, emptyRecord)

/** Returns the result of a replica that was asked only for the digest of its record. */
export function digestResultOf(result: ResponseFrame, isInTerm = false): ResponseFrame {
  const [record, sum] = [new KeyRecord(), new DigestSum()]
  assert.equal(record.loadBody(result), undefined)
  record.readDigest(sum, isInTerm)
  const body = new Uint8Array(Int32Array.of(sum.low, sum.high).buffer)
  return Object.assign(resultOf(result.flags, body), { term: result.term })
}

export const nodesIn = ({ nodes = [] }: Receipt): string => nodes.map(({ node }) => node).join('')

type Asked = { readonly node: string; readonly entry: RequestFrame; readonly handler: Handler; readonly token: number }

/** Entries that have no result yet. */
export class AskedEntries {
  readonly waiting: Asked[] = []
  /** The records of replicas that have sent only a digest. They respond at once if they are asked for more. */
  readonly #records = new Map<string, ResponseFrame>()

  get nodes(): string[] {
    return this.waiting.map(({ node }) => node)
  }

  add(node: string, entry: RequestFrame, handler: Handler, token: number): void {
    const known = entry.has(RequestFlag.hasDigest) ? this.#records.get(node) : undefined
    this.#records.delete(node)
    if (known !== undefined) return handler.onResult(known, token)
    const u8 = entry.u8.slice(entry.start, entry.start + entry.bytes)
    this.waiting.push({ node, entry: new RequestFrame().moveTo(u8, new Int32Array(u8.buffer), 0), handler, token })
  }

  take(node: string): Asked {
    assert.ok(this.nodes.includes(node), `${node} was asked`)
    return this.waiting.splice(this.nodes.indexOf(node), 1)[0]!
  }

  respond(node: string, result: ResponseFrame | SunwiseError): void {
    const { entry, handler, token } = this.take(node)
    if (!(result instanceof ResponseFrame && entry.has(RequestFlag.digestOnly))) return handler.onResult(result, token)
    this.#records.set(node, result)
    handler.onResult(digestResultOf(result, entry.has(RequestFlag.inTerm)), token)
  }
}

export class CoordinatorFixture {
  readonly self: string
  readonly clock = new SimClock()
  readonly random = new SeededRandom('coordinator')
  readonly actors = new ActorRegistry()
  readonly reads = new AskedEntries()
  /** Entries that assign a dot, or go to a leader. */
  readonly writes = new AskedEntries()
  readonly merges = new AskedEntries()
  /** The replicas of every key. Two groups mean that it moves. Raise `epoch` with a later change. */
  groups = [['a', 'b', 'c']]
  /** The nodes of a second site. */
  west: readonly string[] = []
  epoch = 1
  minEpoch = 0
  fallbacks = ['f', 'g']
  readonly down = new Set<string>()
  readonly suspects = new Set<string>()
  /** Nodes that are known to be down, but have not been silent for long. */
  readonly dead = new Set<string>()
  speeds: Record<string, NodeSpeed> = {}
  readonly hinted: string[] = []
  bucket = bucketOf({ replicationFactor: 3, r: 'quorum', w: 'quorum' })
  readonly key = Buffer.from('key')
  /** For each request that has ended: the nodes in its receipt, or its error. */
  readonly results: string[] = []

  readonly replicaMap = (): ReplicaMap => ({
    epoch: this.epoch,
    siteOf: (node) => (this.west.includes(node) ? 'west' : 'default'),
    readersOf: () => this.groups[0]!,
    writersOf: () => this.groups,
    fallbacksOf: () => this.fallbacks,
    isSuspect: (node) => this.suspects.has(node),
    speedOf: (node) => this.speeds[node] ?? 'normal',
    isSiteAlive: () => true,
    isGone: (node) => this.down.has(node),
    isAlive: (node) => !this.down.has(node) && !this.suspects.has(node) && !this.dead.has(node),
    changedAt: () => 1,
    epochsAt: () => ({ epoch: this.epoch, minEpoch: this.minEpoch }),
    accepts: () => true,
    holds: () => true,
  })
  readonly options: ConstructorParameters<typeof Coordinator>[0]
  readonly coordinator: Coordinator
  readonly router: Router

  constructor(self = 'a', pendingBytesMax = 10_000) {
    this.self = self
    const { clock, random, replicaMap } = this
    const entriesOf = ({ kind }: RequestFrame): AskedEntries =>
      kind === FrameKind.read ? this.reads : kind === FrameKind.replicate ? this.merges : this.writes
    const localShards = { hashOf: ({ slot }) => slot } as LocalShards
    const common = { clock, random, localShards, durability: 'sync' } as const
    this.options = {
      ...common,
      self,
      pauses: new PauseMonitor(clock),
      replicaMap,
      replicaPlans: new ReplicaPlans(self, replicaMap),
      replicas: { of: (node) => ({ submit: (...call) => entriesOf(call[0]).add(node, ...call) }) },
      hints: {
        missed: (node) => this.hinted.push(`key for ${node}`),
        missedHere: (node) => this.hinted.push(`exchange with ${node}`),
        keep: (node) => this.hinted.push(`set for ${node}`),
      },
      promisedTerms: promisedTermsOf(),
      reachability: { requested: () => {}, isOverdue: () => false },
      slowNodes: { hasAny: false, stateOf: () => undefined },
      bucketOf: () => this.bucket,
      pendingBytesMax,
    }
    this.coordinator = new Coordinator(this.options)
    this.router = new Router({
      ...common,
      member: self,
      // It is empty, so every request needs the coordinator.
      sharedReplicaMap: keyedReplicaMap(),
      service: this.coordinator,
      lists: { list: () => assert.fail('No list is expected') },
    })
  }

  readonly #record = (error: SunwiseError | undefined, response: { receipt: Receipt } | undefined): void =>
    void this.results.push(error === undefined ? nodesIn(response!.receipt) : `${error.code} ${error.outcome}`)

  get(options: ReadOptions = {}): this {
    this.router.get(this.bucket, this.key, options, this.#record)
    return this
  }

  /** Each put comes from its own connection, so that the router does not combine them. */
  put(options: WriteRequestOptions = {}, valueBytes = 1): this {
    this.router.mutate(
      this.bucket,
      {
        op: 'put',
        key: this.key,
        value: new Uint8Array(valueBytes),
        options: { signal: { aborted: false }, ...options },
      },
      this.#record,
    )
    return this
  }

  /** Responds like a replica that has nothing of the key. Returns the time of the write's stamp. */
  assignDot(node: string, closedMs = 0, reportedMs = closedMs): number {
    const { entry, handler, token } = this.writes.take(node)
    const mutation = decodeMutation(entry.body)!
    const dot = { actor: this.actors.indexOf(1, 2), counter: mutation.context === undefined ? 1 : 2 }
    const { timeUs } = mutation.stamp!
    const set = timeUs < 1000 * closedMs ? emptyVersionSet : apply(emptyVersionSet, mutation, dot, this.actors)
    assert.ok(typeof set !== 'string')
    const result = resultOf(ResponseFlag.durable, encodeSet(set, this.actors))
    result.closedMs = reportedMs
    handler.onResult(result, token)
    result.release()
    return timeUs
  }

  /** Lets every replica acknowledge the records that it was sent. */
  ackAll(): void {
    for (const node of this.merges.nodes) this.merges.respond(node, ack)
  }

  tick(): void {
    this.options.pauses.tick()
    this.router.tick()
    this.coordinator.tick()
  }

  /** Advances the clock in steps of 10 ms, with a tick after each. */
  pass(durationMs: number): void {
    for (let passedMs = 0; passedMs < durationMs; passedMs += 10) {
      this.clock.advance(10)
      this.tick()
    }
  }

  assertReleased(): void {
    assert.deepEqual(
      [this.coordinator.pendingCount, this.coordinator.parts.budget.bytes],
      [0, 0],
      'The budget is released',
    )
  }
}

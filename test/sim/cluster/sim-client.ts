/** A client for step-by-step tests. Each call advances time until it gets a response. */
import assert from 'node:assert/strict'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { ChangeOutcome, TopologyChange } from '../../../src/cluster/topology/proposals.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { BucketLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import type { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { decodeSet } from '../../../src/engine/storage/portable-record.ts'
import type {
  QuorumLevel,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../../src/model/requests.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

const responseTimeoutMs = 20_000

/** A write that was begun. It gets an error or a response when it ends. */
export type Attempt = { error: SunwiseError | undefined; response: WriteResponse | undefined; isDone: boolean }

export class SimClient {
  readonly sim: ClusterSim
  readonly #name: string

  /** `name` is the bucket to use. */
  constructor(sim: ClusterSim, name = 'default') {
    this.sim = sim
    this.#name = name
  }

  /** Returns a client for another bucket. The nodes must already know that bucket. */
  of(name: string): SimClient {
    return new SimClient(this.sim, name)
  }

  /** Starts all nodes, and waits until they know each other. */
  start(): this {
    this.sim.start()
    // A node that has never responded gets longer before requests degrade without it.
    this.sim.pass(this.sim.options.degrades ? 2500 : 500)
    return this
  }

  /** Begins a put, or a delete if there is no value. Does not advance time. */
  begin(at: SimNode, key: string, value: string | undefined, given: WriteRequestOptions = {}): Attempt {
    const attempt: Attempt = { error: undefined, response: undefined, isDone: false }
    const target = { key: Buffer.from(key), options: { timeoutMs: 5000, ...given } }
    at.act(({ router }) =>
      router.mutate(
        this.bucketAt(at),
        value === undefined ? { op: 'delete', ...target } : { op: 'put', value: Buffer.from(value), ...target },
        (error, response) => Object.assign(attempt, { error, response, isDone: true }),
      ),
    )
    return attempt
  }

  /** Like `begin`, but waits until the write succeeds or fails. */
  attempt(at: SimNode, key: string, value: string | undefined, options: WriteRequestOptions = {}): Attempt {
    const attempt = this.begin(at, key, value, options)
    assert.ok(
      this.sim.passUntil(() => attempt.isDone, responseTimeoutMs),
      `A write at ${at.name} gets a response`,
    )
    return attempt
  }

  /** Writes a value, or deletes the key if there is none. The test fails if the write fails. */
  put(at: SimNode, key: string, value: string | undefined, options: WriteRequestOptions = {}): WriteResponse {
    const { error, response } = this.attempt(at, key, value, options)
    assert.equal(error, undefined, `A write at ${at.name} failed: ${error?.message}`)
    return response!
  }

  delete(at: SimNode, key: string, options: WriteRequestOptions = {}): WriteResponse {
    return this.put(at, key, undefined, options)
  }

  get(at: SimNode, key: string, options: ReadOptions = {}): ReadResponse {
    let found: ReadResponse | undefined
    at.act(({ router }) =>
      router.get(this.bucketAt(at), Buffer.from(key), { timeoutMs: 5000, ...options }, (error, response) => {
        assert.equal(error, undefined, `A read of ${key} at ${at.name} failed: ${error?.message}`)
        found = response
      }),
    )
    assert.ok(this.sim.passUntil(() => found !== undefined, responseTimeoutMs))
    return found!
  }

  /** Returns the values of a key, sorted. */
  values(at: SimNode, key: string, r: QuorumLevel = 'quorum'): string[] {
    return this.get(at, key, { r })
      .values.map(({ value }) => Buffer.from(value).toString())
      .sort()
  }

  /** Returns what one node holds of a key: its sorted values, with † for a delete, or undefined. */
  held(at: SimNode, key: string): string | undefined {
    const bytes = this.sim.held(at, key, this.#name === 'default' ? undefined : this.#idOf(this.sim.topology))
    const set = decodeSet(bytes, 0, bytes.length, new ActorRegistry().indexOf)
    assert.ok(typeof set !== 'string')
    if (set.versions.length === 0) return undefined
    const shown = set.versions.map(({ tombstone, value }) => (tombstone ? '†' : Buffer.from(value).toString()))
    return shown.sort().join(' ')
  }

  /**
   * Waits until hints and exchanges are done: each node has compared all its data with all others
   * twice, and found no difference.
   */
  settle(limitMs = 300_000): void {
    const { sim } = this
    const up = (): SimNode[] => sim.nodes.filter((node) => node.isUp)
    sim.passUntilNoticed()
    // Comparisons with a node that is down stay pending.
    const isLeft = ({ peer }: { peer: string }): boolean => up().some(({ nodeId }) => nodeId === peer)
    const isSettled = (): boolean =>
      up().every(({ node }) => node.repair.hints.count === 0 && ![...node.repair.tracker.dirtyPairs].some(isLeft))
    assert.ok(sim.passUntil(isSettled, limitMs), 'All hints are delivered and all dirty partitions repaired')
    for (let before = -1; ; ) {
      const repaired = up().reduce((sum, { node }) => sum + node.repair.exchanges.differing, 0)
      if (repaired === before) return
      before = repaired
      const targets = up().map(({ node }) => {
        const pairs = node.repair.backlogs
          .repairStatus()
          .filter(({ partition }) => node.repair.replicaManager.isTouched(partition)).length
        return node.repair.exchanges.ended - node.repair.exchanges.partial + 2 * pairs
      })
      const isThrough = (): boolean =>
        up().every(
          ({ node: { repair } }, index) => repair.exchanges.ended - repair.exchanges.partial >= targets[index]!,
        )
      assert.ok(sim.passUntil(isThrough, limitMs), 'Replicas converge')
    }
  }

  /** Sets all clocks forward and settles, so that the horizon passes the stamps of all earlier writes. */
  passHorizon(): void {
    for (const { clock } of this.sim.nodes) clock.jumpEpoch(3 * BucketLimits.stampAgeMsMax)
    this.settle()
    this.settle()
  }

  /** Writes other keys, which recycles memory, until `isDone`. Returns false if that never happens. */
  recycleUntil(isDone: () => boolean): boolean {
    const at = this.sim.nodes.find((node) => node.isUp)!
    for (let count = 0; count < 4000; count++) {
      if (count % 50 === 0 && isDone()) return true
      this.put(at, `{filler}${count % 40}`, 'x'.repeat(2000))
    }
    return false
  }

  /**
   * Writes 'early' to all replicas of each key, and then 'its own' to `away` alone. For that,
   * `away` is cut off, needs only one acknowledgement, and is killed at once. Returns when the
   * other nodes have noticed.
   */
  writeAlone(away: SimNode, keys: readonly string[]): void {
    const { nodes, network } = this.sim
    for (const key of keys) this.put(nodes[0]!, key, 'early', { w: 'all' })
    for (const other of nodes) network.cut(away.name, other.name)
    for (const key of keys) {
      const { context } = this.get(away, key, { r: 1 })
      this.put(away, key, 'its own', { context, w: 1 })
    }
    away.cutPower()
    network.mend()
    this.sim.passUntilNoticed()
  }

  /** Returns the bucket as this node knows it. */
  bucketAt({ name, node }: SimNode): ResolvedBucket {
    if (this.#name === 'default') return this.sim.bucket
    const bucket = node.bucket(this.#idOf(node.topology) ?? 0)
    assert.ok(bucket !== undefined, `${name} knows the bucket ${this.#name}`)
    return bucket
  }

  #idOf(topology: Topology | undefined): number | undefined {
    return topology?.buckets.find(({ name }) => name === this.#name)?.id
  }
}

/** Requests a change of the topology at one node. The returned object gets its `outcome` later. */
export function requestChange(at: SimNode, apply: TopologyChange): { outcome: ChangeOutcome | undefined } {
  const requested: { outcome: ChangeOutcome | undefined } = { outcome: undefined }
  at.act((node) =>
    node.change(apply, (outcome) => {
      requested.outcome = outcome
    }),
  )
  return requested
}

/**
 * Makes the shards of a node fail the entries for which `why` returns an error, and ignore those
 * for which it returns `silent`. Returns a function that ends this.
 */
export function refuseEntries(
  { node: { localShards } }: SimNode,
  why: (entry: RequestFrame) => SunwiseError | 'silent' | undefined,
): () => void {
  const { submit } = localShards
  localShards.submit = (entry, handler, token) => {
    const refusal = why(entry)
    if (refusal === undefined) submit.call(localShards, entry, handler, token)
    else if (refusal !== 'silent') handler.onResult(refusal, token)
  }
  return () => {
    localShards.submit = submit
  }
}

export const diskFull = new SunwiseError('DISK_FULL', 'Refused by the test', { outcome: 'none' })

/** Makes a node refuse all new data of its keys, as with a full disk. */
export function fillDisk(node: SimNode): () => void {
  return refuseEntries(node, ({ kind }) =>
    kind === FrameKind.write || kind === FrameKind.edit || kind === FrameKind.replicate ? diskFull : undefined,
  )
}

/**
 * Drops all data messages to and from some nodes. The nodes still see each other as alive, and
 * agree on the members.
 */
export function partFromData({ sim }: SimClient, ...parted: readonly SimNode[]): () => void {
  const { deliver } = sim.network
  const names = new Set(parted.map(({ name }) => name))
  sim.network.deliver = (from, to, bytes) => {
    if (bytes[0] !== 1 || (!names.has(from) && !names.has(to))) deliver(from, to, bytes)
  }
  return () => {
    sim.network.deliver = deliver
  }
}

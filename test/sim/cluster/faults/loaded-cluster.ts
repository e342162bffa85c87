/** A simulated cluster under a steady load, which times its requests and watches its leaders and origins. */
import assert from 'node:assert/strict'
import { keyText } from '../../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { leaderOf } from '../../../../src/buckets/strong/term.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { toBytes } from '../../../support/bytes.ts'
import { partitionOf } from '../checkers/observer.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { useFewPartitions } from '../few-partitions.ts'
import { refuseEntries, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const bucketOptions = { available: {}, strong: { consistency: 'strong' }, merging: { conflict: 'merge' } } as const
export type BucketKind = keyof typeof bucketOptions
export const bucketKinds = Object.keys(bucketOptions) as BucketKind[]

export const requestKinds = ['put', 'get', 'list'] as const
type RequestKind = (typeof requestKinds)[number]

export type Load = {
  /** The coordinators. Default: all nodes. */
  readonly at?: readonly SimNode[]
  readonly keys?: readonly string[]
  /** Default: only puts. */
  readonly kinds?: readonly RequestKind[]
  /** The time from one request to the next, which does not wait for a response. */
  readonly everyMs?: number
}

const usualSyncMs = 2
const timeoutMs = 5000

export function percentile(valuesMs: readonly number[], share: number): number {
  return valuesMs.toSorted((a, b) => a - b)[Math.ceil(share * valuesMs.length) - 1]!
}

export class LoadedCluster implements Disposable {
  readonly #partitions = useFewPartitions()
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly keys = Array.from({ length: 15 }, (_, index) => `key${index}`)
  readonly key = this.keys[0]!
  /** The replicas of `key`. The first is its usual leader or origin. */
  readonly replicas: [SimNode, SimNode, SimNode]
  /** For each key, the nodes that have applied its writes in turn, as its leader or its origin. */
  readonly appliers = new Map<string, string[]>(this.keys.map((key) => [key, []]))
  #writes = 0

  constructor(kind: BucketKind, options: Partial<ClusterSimOptions> = {}) {
    const common = { seed: 'slow', nodes: 3, operations: 0, faults: [], keys: this.keys, exchangePauseMs: 1e9 }
    this.sim = new ClusterSim({ ...common, hasMoreMemory: true, ...bucketOptions[kind], ...options })
    this.client = new SimClient(this.sim).start()
    this.replicas = this.sim.replicasOf(this.key) as [SimNode, SimNode, SimNode]
    for (const node of this.sim.nodes) {
      node.speed.syncMs = usualSyncMs
      refuseEntries(node, (entry) => {
        if (entry.kind === FrameKind.edit || entry.kind === FrameKind.write) this.#record(keyText(entry.key), node)
      })
    }
    for (const key of this.keys) this.run(1, { keys: [key] })
    this.run(1000)
  }

  /** The names of the nodes that have ever declared themselves slow. */
  get everDeclared(): string[] {
    return this.sim.nodes.flatMap(({ name, declarations }) => (Object.keys(declarations).length > 0 ? name : []))
  }

  /** How often any key has changed its leader or its origin. */
  get moves(): number {
    return this.appliers.values().reduce((sum, { length }) => sum + length - 1, 0)
  }

  /** Returns the leader of the latest term that any replica of a key knows. */
  leaderOf(key: string): SimNode {
    const partition = partitionOf(key)
    const parts = this.sim.replicasOf(key).map(({ node }) => node.coordinator.parts)
    const term = Math.max(...parts.map(({ promisedTerms }) => promisedTerms.of(partition)))
    const { replicaPlans } = parts[0]!
    const leaderId = replicaPlans.of(partition, 'strong').nodes[leaderOf(replicaPlans, partition, term)]
    return this.sim.nodes.find(({ nodeId }) => nodeId === leaderId)!
  }

  /** Sends requests, which must all succeed. Returns how many milliseconds each took. */
  run(forMs: number, load: Load = {}): Record<RequestKind, number[]> {
    const { sim } = this
    const { at = sim.nodes, keys = this.keys, kinds = ['put'], everyMs = 50 } = load
    const timesMs: Record<RequestKind, number[]> = { put: [], get: [], list: [] }
    let open = 0
    for (let count = 0; count * everyMs < forMs; count++) {
      const kind = kinds[count % kinds.length]!
      const key = sim.random.pick(keys)
      const beganMs = sim.events.nowMs
      open++
      this.#send(sim.random.pick(at), kind, key, (error) => {
        assert.ifError(error)
        open--
        timesMs[kind].push(sim.events.nowMs - beganMs)
        if (sim.bucket.consistency === 'strong') this.#record(key, this.leaderOf(key))
      })
      sim.pass(everyMs)
    }
    assert.ok(sim.passUntil(() => open === 0, 2 * timeoutMs))
    return timesMs
  }

  #send(at: SimNode, kind: RequestKind, name: string, done: (error: SunwiseError | undefined) => void): void {
    const { bucket } = this.sim
    const key = toBytes(name)
    at.act(({ router }) => {
      if (kind === 'get') router.get(bucket, key, { timeoutMs }, done)
      else if (kind === 'list')
        router.list(bucket, { prefix: key, limit: 10, values: false, cursor: undefined, timeoutMs }, done)
      else router.mutate(bucket, { op: 'put', key, value: toBytes(`${++this.#writes}`), options: { timeoutMs } }, done)
    })
  }

  #record(key: string, { name }: SimNode): void {
    const names = this.appliers.get(key)
    if (names?.at(-1) !== name) names?.push(name)
  }

  [Symbol.dispose](): void {
    this.sim.dispose()
    this.#partitions[Symbol.dispose]()
  }
}

/**
 * A simulated cluster that is set up like a large one in production: three zones, the real
 * placement, the real pauses between repairs, and data in every partition. It evicts dead members
 * by itself.
 */
import assert from 'node:assert/strict'
import { partitionsLackingCopy } from '../../../../src/cluster/healing/decision.ts'
import { Limits } from '../../../../src/config.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { toBytes } from '../../../support/bytes.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'

export type LargeClusterOptions = Pick<
  ClusterSimOptions,
  'seed' | 'valueBytes' | 'repairBytesPerSecond' | 'thinkMsMax' | 'hasMoreMemory'
> & {
  readonly members: number
  /** Further nodes, which have not started yet. */
  readonly spares: number
  readonly keysPerPartition: number
  readonly hasZones: boolean
}

/** The shortest time that a cluster allows. */
export const healAfterMs = 10_000
export const pollMs = 20
const waitMsMax = 600_000
const writesAtOnce = 128

export class LargeCluster {
  readonly sim: ClusterSim

  constructor({ members, spares, keysPerPartition, hasZones, ...options }: LargeClusterOptions) {
    this.sim = new ClusterSim({
      ...options,
      nodes: members + spares,
      members,
      operations: Number.POSITIVE_INFINITY,
      // No fault is drawn, but the checker must know that partitions move.
      faults: ['members'],
      features: hasZones ? ['zones'] : [],
      keys: keysInAllPartitions(keysPerPartition),
      isPlaced: true,
      healAfterMs,
    })
    for (const node of this.sim.nodes) node.hasProductionPauses = true
  }

  /** The nodes that the latest topology lists. */
  get members(): readonly SimNode[] {
    const names = new Set(this.sim.memberNames)
    return this.sim.nodes.filter(({ name }) => names.has(name))
  }

  /** Starts the members, and writes every key. */
  start(): void {
    const { sim, members } = this
    for (const node of members) node.start()
    this.untilConnected()
    for (let written = 0; written < sim.keys.length; written += writesAtOnce) {
      const keys = sim.keys.slice(written, written + writesAtOnce)
      sim.workload.writeAll('put', keys)
      const isAcked = (): boolean => sim.workload.acked === written + keys.length
      assert.ok(sim.passUntil(isAcked, 5000), 'unavailable: a write failed before any fault')
    }
  }

  /** Advances time until a condition holds. It is polled, because it may look at every node. */
  until(what: string, isDone: () => boolean): void {
    const { sim } = this
    const endMs = sim.events.nowMs + waitMsMax
    while (!isDone()) {
      if (sim.events.nowMs >= endMs) assert.fail(`stuck: waited in vain until ${what}: ${sim.explain()}`)
      sim.pass(pollMs)
    }
  }

  untilConnected(): void {
    const { members } = this
    this.until('all members reach each other', () =>
      members.every(({ node }) => node.topology !== undefined && members.every(({ nodeId }) => node.isAlive(nodeId))),
    )
  }

  untilEvicted(dead: readonly SimNode[]): void {
    const isKept = ({ nodeId }: SimNode): boolean =>
      this.sim.topology.members.some((member) => member.nodeId === nodeId && member.eviction === undefined)
    this.until(`the cluster evicts ${dead.map(({ name }) => name).join(', ')}`, () => !dead.some(isKept))
  }

  /** Whether each partition of a dead node is read from a new replica, which has all its data by then. */
  hasRebuilt(dead: SimNode): boolean {
    return partitionsLackingCopy(this.sim.topology, (nodeId) => nodeId !== dead.nodeId) === 0
  }

  untilAtRest(): void {
    this.until('no partition moves', () => this.sim.isAtRest)
  }

  /** Checks that each key is on three running nodes that agree, and that the history explains its values. */
  checkData(): void {
    const { sim } = this
    for (const key of sim.keys) {
      const copies = sim.replicasOf(key).filter(({ isUp }) => isUp).length
      assert.equal(copies, sim.bucket.replicationFactor, `too few copies: ${key} is on ${copies} running nodes`)
    }
    sim.history.check(sim.finalObservations(), true, sim.clocks)
  }
}

function keysInAllPartitions(keysPerPartition: number): readonly string[] {
  const tags = new Map<number, string>()
  for (let number = 0; tags.size < Limits.partitions; number++) {
    const tag = `{${number}}`
    const partition = partitionOfKey(toBytes(tag))
    if (!tags.has(partition)) tags.set(partition, tag)
  }
  return Array.from({ length: keysPerPartition }, (_, index) => [...tags.values()].map((tag) => tag + index)).flat()
}

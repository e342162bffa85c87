/** A simulated cluster with one partition that is many times larger than the memory of a node. */
import assert from 'node:assert/strict'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { toBytes } from '../../support/bytes.ts'
import { ClusterSim, type ClusterSimOptions } from './cluster-sim.ts'
import { passUntilRepairRests } from './repair/repair-rest.ts'
import { partFromData, SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

export type LargePartitionOptions = Partial<ClusterSimOptions> & {
  readonly keyCount: number
  readonly valueBytes: number
}

const keyOf = (index: number): string => `{large}${index}`
/** Less than a log segment per tick, so that no replica refuses a write. */
const [burstBytes, burstPauseMs] = [4000, 50]
const recordOverheadBytes = 100
const limitMs = 600_000

export class LargePartition implements Disposable {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly partition = partitionOfKey(toBytes(keyOf(0)))
  readonly keys: readonly string[]
  readonly #valueBytes: number
  #written = 0

  /** Starts the nodes, by default three. They have no data yet. */
  constructor({ keyCount, valueBytes, ...options }: LargePartitionOptions) {
    // Without hints, only exchanges can repair a replica.
    const defaults = { seed: 'large partition', nodes: 3, operations: 0, faults: [], hintBytesMax: 1 }
    this.sim = new ClusterSim({ ...defaults, ...options })
    this.client = new SimClient(this.sim).start()
    // Writes in the order of the keys would give tables that do not overlap.
    this.keys = this.sim.random.shuffle(Array.from({ length: keyCount }, (_, index) => keyOf(index)))
    this.#valueBytes = valueBytes
  }

  get replicas(): readonly SimNode[] {
    return this.sim.replicasOf(keyOf(0))
  }

  /** Gives the keys new values at a steady rate, and waits until a quorum has each. */
  write(keys: readonly string[], coordinators = this.replicas): void {
    const burst = Math.ceil(burstBytes / (this.#valueBytes + recordOverheadBytes))
    const attempts = keys.map((key, index) => {
      if (index % burst === 0) this.sim.pass(burstPauseMs)
      const value = String(++this.#written).padStart(this.#valueBytes)
      return this.client.begin(coordinators[index % coordinators.length]!, key, value, { timeoutMs: 60_000 })
    })
    for (const attempt of attempts) {
      assert.ok(this.sim.passUntil(() => attempt.isDone, limitMs))
      assert.ifError(attempt.error)
    }
  }

  /** Writes all keys, and waits until repair rests. */
  fill(): this {
    this.write(this.keys)
    this.rest()
    return this
  }

  /** Writes keys that one replica misses. Returns once the others have given up sending them. */
  writeWithout(away: SimNode, keys: readonly string[]): void {
    const reconnect = partFromData(this.client, away)
    this.write(keys, [this.replicas.find((node) => node !== away)!])
    this.sim.pass(70_000)
    reconnect()
  }

  restart(node: SimNode): void {
    node.stop()
    node.start()
  }

  rest(): void {
    passUntilRepairRests(this.sim, limitMs)
  }

  /** Returns what each node reads for requests and repair during `work`, as a share of one replica's tables. */
  sharesRead(work: () => void): number[] {
    const { nodes } = this.sim
    const before = nodes.map(({ reads }) => reads.foregroundBytes)
    work()
    const dataBytes = Math.min(...this.replicas.map(({ tableBytes }) => tableBytes))
    assert.ok(dataBytes > 0.8 * this.keys.length * this.#valueBytes, 'The data lies in tables')
    return nodes.map(({ reads }, index) => (reads.foregroundBytes - before[index]!) / dataBytes)
  }

  /** Fails unless all replicas have the same versions of these keys. */
  assertEqual(keys: readonly string[]): void {
    const [first, ...others] = this.replicas
    for (const key of keys)
      for (const other of others) assert.equal(this.client.held(other, key), this.client.held(first!, key), key)
  }

  [Symbol.dispose](): void {
    this.sim.dispose()
  }
}

/** Fails if a node has read more than this share of a partition. Returns the shares as text. */
export function assertSharesBelow(shares: readonly number[], most: number): string {
  const percentOf = (share: number): string => `${(100 * share).toFixed(1)} %`
  const text = `The nodes read ${shares.map(percentOf).join(', ')} of the partition`
  assert.ok(Math.max(...shares) <= most, `${text}, but each may read ${percentOf(most)}`)
  return text
}

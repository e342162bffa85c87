/** A simulated cluster with one key in a merging bucket, for step-by-step tests. */
import assert from 'node:assert/strict'
import { Limits } from '../../../../src/config.ts'
import type { WriteOperation, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { type Attempt, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

export const key = 'key'

export class Cluster implements Disposable {
  readonly sim: ClusterSim
  readonly client: SimClient
  /** The replicas of the key, in the order in which they are asked for dots. */
  readonly replicas: [SimNode, SimNode, SimNode]

  constructor(name: string, options: Partial<ClusterSimOptions> = {}) {
    this.sim = new ClusterSim({
      seed: name,
      nodes: 3,
      operations: 0,
      faults: [],
      conflict: 'merge',
      keys: [key],
      ...options,
    })
    this.client = new SimClient(this.sim).start()
    this.sim.pass(3000)
    this.replicas = this.sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  }

  begin(at: SimNode, op: WriteOperation['op'], text = '', options: WriteRequestOptions = {}): Attempt {
    return this.send(at, { op, value: Buffer.from(text), options })
  }

  send(at: SimNode, operation: Omit<WriteOperation, 'key'>): Attempt {
    const attempt: Attempt = { error: undefined, response: undefined, isDone: false }
    const write = { ...operation, key: Buffer.from(key) }
    at.act(({ router }) =>
      router.mutate(this.sim.bucket, write, (error, response) =>
        Object.assign(attempt, { error, response, isDone: true }),
      ),
    )
    return attempt
  }

  /** Waits for writes, which must succeed. Returns their totals. */
  totalsOf(attempts: readonly Attempt[]): number[] {
    assert.ok(this.sim.passUntil(() => attempts.every(({ isDone }) => isDone), 20_000))
    for (const { error } of attempts) assert.equal(error, undefined)
    return attempts.map(({ response }) => Number(response!.totals![0]))
  }

  write(...args: Parameters<Cluster['begin']>): number {
    return this.totalsOf([this.begin(...args)])[0]!
  }

  assertEverywhere(values: readonly string[]): void {
    this.client.settle()
    for (const node of this.sim.nodes) assert.deepEqual(this.client.values(node, key, 'one'), values, node.name)
  }

  /** Moves all clocks so far that the horizon may pass what was written. */
  leap(): void {
    for (const node of this.sim.nodes) node.jumpClock(2 * Limits.expiryGraceMs + 5000)
    this.sim.pass(5000)
  }

  [Symbol.dispose](): void {
    this.sim.dispose()
  }
}

export function assertNoViolations(options: ClusterSimOptions): void {
  const sim = new ClusterSim(options)
  const result = sim.run()
  sim.dispose()
  assert.deepEqual(result.violations, [], `npm run sim -- --seed ${result.seed} --ops 200`)
}

/** What every kind of bucket does, through all three of its entry points, on a simulated cluster. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { ByKind } from '../../src/buckets/kind.ts'
import type { ListPage } from '../../src/model/requests.ts'
import { ClusterSim } from '../sim/cluster/cluster-sim.ts'
import { SimClient } from '../sim/cluster/sim-client.ts'
import type { SimNode } from '../sim/cluster/sim-node.ts'
import { textOf } from '../support/bytes.ts'

const kinds = {
  available: {},
  merging: { conflict: 'merge' },
  strong: { consistency: 'strong' },
} as const satisfies ByKind<object>

for (const [kind, properties] of Object.entries(kinds)) {
  /** Starts four nodes. `outsider` is not a replica of the key. */
  function clusterOf(t: TestContext) {
    const sim = new ClusterSim({ seed: kind, nodes: 4, operations: 0, faults: [], keys: ['key'], ...properties })
    t.after(() => sim.dispose())
    const client = new SimClient(sim).start()
    const replicas = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
    const keysAt = (node: SimNode): string[] => {
      let page: ListPage | undefined
      node.act(({ router }) =>
        router.list(sim.bucket, { limit: 10, values: false }, (error, listed) => {
          assert.ifError(error)
          page = listed
        }),
      )
      assert.ok(sim.passUntil(() => page !== undefined, 10_000))
      return page!.keys.map(({ key }) => textOf(key))
    }
    return { sim, client, replicas, keysAt, outsider: sim.nodes.find((node) => !replicas.includes(node))! }
  }

  test(`${kind} bucket: every node reads and lists what any node has written, until it is deleted or expires (slow)`, (t) => {
    const { sim, client, replicas, outsider, keysAt } = clusterOf(t)
    const assertSeen = (values: string[]): void => {
      for (const node of sim.nodes) assert.deepEqual(client.values(node, 'key'), values)
      assert.equal(keysAt(outsider).includes('key'), values.length > 0)
    }
    assertSeen([])
    const { receipt, etag } = client.put(outsider, 'key', 'first')
    assert.deepEqual([receipt.acks >= 2, receipt.replicas, receipt.degraded], [true, 3, false])
    assertSeen(['first'])
    assert.notEqual(client.put(replicas[1], 'key', 'second').etag, etag)
    assertSeen(['second'])
    assert.equal(client.delete(replicas[2], 'key').existed, true)
    assertSeen([])
    client.put(replicas[0], 'key', 'brief', { ttlMs: 3000 })
    assertSeen(['brief'])
    sim.pass(3000)
    assertSeen([])
    assert.deepEqual(
      sim.nodes.map(({ node }) => node.coordinator.parts.budget.bytes),
      [0, 0, 0, 0],
    )
  })

  test(`${kind} bucket: requests go on without one replica, and need a majority at the level quorum (slow)`, (t) => {
    const { sim, client, replicas, outsider } = clusterOf(t)
    replicas[0].kill()
    client.put(outsider, 'key', 'kept')
    replicas[1].kill()
    sim.passUntilNoticed()
    const { error } = client.attempt(outsider, 'key', 'refused', { w: 'quorum' })
    assert.deepEqual([error?.code, error?.outcome], ['QUORUM_NOT_MET', 'none'])
    assert.deepEqual(client.values(outsider, 'key', 'one'), ['kept'])
    replicas[0].start()
    sim.pass(5000)
    assert.deepEqual(client.values(replicas[0], 'key'), ['kept'], 'The replica that missed the write does not hide it')
  })
}

/** Counts in a cluster: under faults, from replicas that differ, and what they send. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { decodeList } from '../../../../src/engine/shard/list-codec.ts'
import type { Callback, ListPage, ListRequestOptions, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { expectCoverage } from '../../../runner/quotas.ts'
import { toBytes } from '../../../support/bytes.ts'
import { cases, seeds } from '../../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { changeKinds, faultKinds } from '../faults/fault-kinds.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

for (const [name, faults] of Object.entries({ 'all faults': faultKinds, 'changes of members': changeKinds })) {
  test(`Counts: under ${name}, a count has the acknowledged keys and no deleted ones (slow)`, (t) => {
    let counted = 0
    for (const seed of seeds(3)) {
      const sim = new ClusterSim({
        seed: `counts ${seed}`,
        nodes: 5,
        operations: 400,
        faults,
        listers: 2,
        counts: true,
      })
      assert.deepEqual(sim.run().violations, [], `seed counts ${seed}`)
      counted += sim.history.counts.length
      sim.dispose()
    }
    expectCoverage(t, { counted }, { counted: 4 * cases(3) })
  })
}

const keys = Array.from({ length: 240 }, (_, index) =>
  index % 2 === 0 ? `{t}${1000 + index}` : `{${index % 14}}${index}`,
)

/** Three replicas that nothing repairs. */
class Cluster implements Disposable {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly nodes: [SimNode, SimNode, SimNode]
  /** The nodes that receive no records. */
  deaf: readonly SimNode[] = []
  /** The requests between nodes since the last count began. */
  requests = { tallies: 0, keys: 0 }

  constructor(options: Partial<ClusterSimOptions>) {
    const quiet = { exchangePauseMs: 3_600_000, isSteady: true, hasMoreMemory: true }
    this.sim = new ClusterSim({ seed: 'count', nodes: 3, operations: 0, faults: [], keys, ...quiet, ...options })
    this.client = new SimClient(this.sim).start()
    this.nodes = this.sim.replicasOf(keys[0]!) as [SimNode, SimNode, SimNode]
    tapData(this.sim, ({ type, to, entry }) => {
      if (type === 'list') this.requests[decodeList(entry!)!.tallies === undefined ? 'keys' : 'tallies']++
      if (entry === undefined || type === 'list') return true
      return !entry.has(RequestFlag.handoff | RequestFlag.repair) && !this.deaf.some(({ name }) => name === to)
    })
  }

  /** Deletes the keys if there is no value. */
  write(at: SimNode, some: readonly string[], value?: string, options?: WriteRequestOptions): void {
    const attempts = some.map((key) => this.client.begin(at, key, value, options))
    assert.ok(this.sim.passUntil(() => attempts.every(({ isDone }) => isDone), 20_000))
    for (const { error } of attempts) assert.ifError(error)
    this.sim.pass(100)
  }

  count(at: SimNode, options: Partial<ListRequestOptions> = {}): number {
    this.requests = { tallies: 0, keys: 0 }
    let count = 0
    let cursor: Uint8Array | undefined
    do {
      const request = { limit: 1000, values: false, counts: true, cursor, ...options }
      const page = this.call<ListPage>((done) => at.act(({ router }) => router.list(this.sim.bucket, request, done)))
      assert.deepEqual(page.keys, [])
      count += page.count!
      cursor = page.cursor
    } while (cursor !== undefined)
    return count
  }

  call<Response>(start: (done: Callback<Response>) => void): Response {
    let result: Parameters<Callback<Response>> | undefined
    start((...given) => {
      result = given
    })
    assert.ok(this.sim.passUntil(() => result !== undefined, 20_000))
    assert.ifError(result![0])
    return result![1]!
  }

  [Symbol.dispose](): void {
    this.sim.dispose()
  }
}

const kinds = { available: {}, merging: { conflict: 'merge' }, strong: { consistency: 'strong' } } as const

for (const [kind, options] of Object.entries(kinds)) {
  test(`Counts: ${kind} replicas send keys only where they differ (slow)`, () => {
    using cluster = new Cluster(options)
    const { sim, nodes } = cluster
    const assertCounts = (wanted: number): void => {
      for (const at of nodes.filter(({ isUp }) => isUp))
        for (const limit of [1000, 50, 7]) assert.equal(cluster.count(at, { limit }), wanted, `${at.name}, ${limit}`)
    }
    cluster.write(nodes[0], keys, 'v', kind === 'strong' ? {} : { w: 'all' })
    cluster.write(nodes[0], keys.slice(0, 30))
    cluster.write(nodes[0], keys.slice(30, 40), 'v', { ttlMs: 500 })
    sim.pass(2000)
    assertCounts(200)
    assert.equal(cluster.requests.keys, 0)

    // The third replica misses three deletes and one new key.
    cluster.deaf = [nodes[2]]
    cluster.write(nodes[0], [keys[100]!, keys[101]!, keys[238]!])
    cluster.write(nodes[0], [keys[2]!], 'again')
    assertCounts(198)
    assert.equal(cluster.count(nodes[2], { r: 'one' }), 200)
    assert.equal(cluster.count(nodes[2], { prefix: toBytes('{t}'), gte: toBytes(keys[200]!) }), 19)
    assert.deepEqual(cluster.requests, { tallies: 1, keys: 2 })

    nodes[1].kill()
    sim.passUntilNoticed()
    assertCounts(198)
  })
}

test('Counts: a key that is live on each replica does not count if it is dead in their join (slow)', () => {
  using cluster = new Cluster({ degrades: true })
  const { nodes, client } = cluster
  const [east, west, third] = nodes
  const key = keys[0]!
  const { context } = client.put(east, key, 'first', { w: 'all' })
  const contexts = [east, west].map((at) => client.put(at, key, at.name, { context, w: 'all' }).context)
  // Each deletes the sibling that the other keeps.
  cluster.deaf = nodes
  cluster.write(east, [key], undefined, { context: contexts[0], w: 'one' })
  cluster.write(west, [key], undefined, { context: contexts[1], w: 'one' })
  assert.deepEqual(
    [east, west, third].map((at) => cluster.count(at, { r: 'one' })),
    [1, 1, 1],
  )
  assert.equal(cluster.count(east, { r: 'all' }), 0)
})

test('Counts: a merging key does not count if its siblings remove each other (slow)', () => {
  using cluster = new Cluster({ conflict: 'merge', degrades: true })
  const { sim, client, nodes } = cluster
  const edit = (at: SimNode, changes: object, options: WriteRequestOptions): void => {
    const write = { op: 'edit', key: toBytes(keys[0]!), value: toBytes(JSON.stringify(changes)), options } as const
    cluster.call((done) => at.act(({ router }) => router.mutate(sim.bucket, write, done)))
  }
  edit(nodes[0], { add: ['x', 'y'] }, { w: 'all' })
  cluster.deaf = nodes
  edit(nodes[0], { remove: ['x'] }, { w: 'one' })
  edit(nodes[1], { remove: ['y'] }, { w: 'one' })
  cluster.deaf = []
  // The read stores both siblings on all replicas, which then agree.
  assert.deepEqual(client.values(nodes[0], keys[0]!, 'all'), [])
  sim.pass(100)
  for (const r of ['one', 'all'] as const) assert.equal(cluster.count(nodes[0], { r }), 0)
})

/** Lists over deleted and expired keys in a cluster: what replicas send, and what happens if they differ. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import type { Callback, ListPage, ListRequestOptions, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 600 }, (_, index) => `{t}${1000 + index}`)

/** Three replicas that nothing repairs. */
class Cluster implements Disposable {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly nodes: [SimNode, SimNode, SimNode]
  /** The nodes that receive no records. */
  deaf: readonly SimNode[] = []
  listedBytes = 0

  constructor(options: Partial<ClusterSimOptions>) {
    const quiet = { exchangePauseMs: 3_600_000, isSteady: true, hasMoreMemory: true }
    this.sim = new ClusterSim({ seed: 'dead', nodes: 3, operations: 0, faults: [], keys, ...quiet, ...options })
    this.client = new SimClient(this.sim).start()
    this.nodes = this.sim.replicasOf(keys[0]!) as [SimNode, SimNode, SimNode]
    tapData(this.sim, ({ type, to, entry, result }) => {
      if (type === 'listResult') this.listedBytes += result!.bodyBytes
      if (entry === undefined || type === 'list') return true
      return !entry.has(RequestFlag.handoff | RequestFlag.repair) && !this.deaf.some(({ name }) => name === to)
    })
  }

  /** Deletes the keys if there is no value. */
  write(some: readonly string[], value?: string, options?: WriteRequestOptions): void {
    const attempts = some.map((key) => this.client.begin(this.nodes[0], key, value, options))
    assert.ok(this.sim.passUntil(() => attempts.every(({ isDone }) => isDone), 20_000))
    for (const { error } of attempts) assert.ifError(error)
  }

  list(at: SimNode, options: Partial<ListRequestOptions> = {}): string[] {
    const request = { prefix: toBytes('{t}'), limit: 1, values: false, ...options }
    const page = this.call<ListPage>((done) => at.act(({ router }) => router.list(this.sim.bucket, request, done)))
    const { cursor } = page
    return [...page.keys.map(({ key }) => textOf(key)), ...(cursor ? this.list(at, { ...options, cursor }) : [])]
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
  test(`Dead keys: ${kind} replicas skip them, and settle the keys on which they differ (slow)`, () => {
    using cluster = new Cluster(options)
    const { sim, nodes } = cluster
    const assertLists = (wanted: readonly string[], bytesMax = Number.POSITIVE_INFINITY): void => {
      for (const at of nodes.filter(({ isUp }) => isUp)) {
        cluster.listedBytes = 0
        assert.deepEqual(cluster.list(at), wanted)
        assert.deepEqual(cluster.list(at, { reverse: true, values: true }), wanted.toReversed())
        assert.deepEqual(cluster.list(at, { prefix: undefined, limit: 10 }), wanted)
        assert.ok(cluster.listedBytes < bytesMax, `${cluster.listedBytes} bytes`)
      }
    }
    cluster.write(keys.slice(0, 301), 'v')
    cluster.write(keys.slice(0, 300))
    cluster.write(keys.slice(301), 'v', { ttlMs: 500 })
    sim.pass(2000)
    assertLists([keys[300]!], 2000)

    // The third replica misses a delete, a write over a dead key, and a new key.
    const live = [keys[280]!, `${keys[580]}new`]
    cluster.deaf = [nodes[2]]
    cluster.write([keys[300]!])
    cluster.write(live, 'again')
    assertLists(live)
    assert.deepEqual(cluster.list(nodes[2], { r: 'one' }), [keys[300]])

    nodes[2].kill()
    sim.passUntilNoticed()
    assertLists(live, 4000)
  })
}

test('Dead keys: a merging key is listed if it is dead on each replica, but their join is not (slow)', () => {
  using cluster = new Cluster({ conflict: 'merge', degrades: true })
  const { sim, client, nodes } = cluster
  const [east, west] = nodes
  const edit = (at: SimNode, changes: object, options: WriteRequestOptions = {}): void => {
    const write = { op: 'edit', key: toBytes(keys[0]!), value: toBytes(JSON.stringify(changes)), options } as const
    cluster.call((done) => at.act(({ router }) => router.mutate(sim.bucket, write, done)))
  }
  edit(east, { add: ['x'] }, { ttlMs: 3000, w: 'all' })
  // The east extends the key. The west misses that, creates the key again, and empties it.
  cluster.deaf = nodes
  edit(east, { add: ['z'] }, { ttlMs: 10_000, w: 'one' })
  sim.pass(2000)
  edit(west, { add: ['y'] }, { ttlMs: 60_000, w: 'one' })
  edit(west, { remove: ['y'] }, { w: 'one' })
  sim.pass(10_000)
  for (const at of nodes) assert.deepEqual(cluster.list(at, { r: 'one' }), [])
  const listed = cluster.list(east, { r: 'all' })
  cluster.deaf = []
  assert.equal(client.values(east, keys[0]!, 'all').length, 1)
  assert.deepEqual(listed, [keys[0]])
})

/** What lists of keys and counts read of large values in tables. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import type { Callback, ListPage, ListRequestOptions, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const keys = Array.from({ length: 40 }, (_, index) => (index % 2 === 0 ? `{t}${100 + index}` : `key${index}`)).sort()
const large = 'x'.repeat(40_000)

/** Replicas that nothing repairs. */
class Cluster implements Disposable {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly nodes: readonly SimNode[]
  /** The nodes that receive no records. */
  deaf: readonly SimNode[] = []

  constructor(options: Partial<ClusterSimOptions>) {
    const quiet = { exchangePauseMs: 3_600_000, isSteady: true, hasMoreMemory: true }
    this.sim = new ClusterSim({ seed: 'large', nodes: 3, operations: 0, faults: [], keys, ...quiet, ...options })
    this.nodes = this.sim.nodes
    for (const node of this.nodes) node.versionSetBytesMax = Number.MAX_SAFE_INTEGER
    this.client = new SimClient(this.sim).start()
    tapData(this.sim, ({ type, to, entry }) => {
      if (entry === undefined || type === 'list') return true
      return !entry.has(RequestFlag.handoff | RequestFlag.repair) && !this.deaf.some(({ name }) => name === to)
    })
  }

  edit(at: SimNode, key: string, changes: object, options: WriteRequestOptions): void {
    const write = { op: 'edit', key: toBytes(key), value: toBytes(JSON.stringify(changes)), options } as const
    this.#call((done) => at.act(({ router }) => router.mutate(this.sim.bucket, write, done)))
  }

  moveToTables(): void {
    this.sim.pass(200)
    for (const node of this.nodes) node.flush()
    this.sim.pass(3000)
  }

  /** Returns the sorted keys or their number, and the most bytes that a node has read for them. */
  list(options: Partial<ListRequestOptions>): { found: string[] | number; bytes: number } {
    const before = this.nodes.map(({ reads }) => reads.foregroundBytes)
    const pages: ListPage[] = []
    do {
      const request = { limit: 1000, values: false, cursor: pages.at(-1)?.cursor, ...options }
      pages.push(this.#call((done) => this.nodes[0]!.act(({ router }) => router.list(this.sim.bucket, request, done))))
    } while (pages.at(-1)!.cursor !== undefined)
    return {
      found: options.counts
        ? pages.reduce((sum, { count }) => sum + count!, 0)
        : pages.flatMap((page) => page.keys.map(({ key }) => textOf(key))).sort(),
      bytes: Math.max(...this.nodes.map(({ reads }, index) => reads.foregroundBytes - before[index]!)),
    }
  }

  /** Lists and counts on a fast and a slow disk. Each must read some bytes, or the keys were in memory. */
  assertKeys(wanted: readonly string[], bytesMax: number): void {
    for (const stallMs of [0, 1]) {
      for (const node of this.nodes) node.reads.stallMs = stallMs
      const tagged = wanted.filter((key) => key.startsWith('{t}'))
      for (const [options, expected] of [
        [{}, wanted],
        [{ r: 'all' }, wanted],
        [{ counts: true }, wanted.length],
        [{ prefix: toBytes('{t}'), reverse: true }, tagged],
      ] as const) {
        const { found, bytes } = this.list(options)
        assert.deepEqual(found, expected)
        assert.ok(bytes > 20_000 && bytes <= bytesMax, `${bytes} bytes for ${Object.keys(options)}, ${stallMs} ms`)
      }
    }
    for (const node of this.nodes) node.reads.stallMs = 0
  }

  #call<Response>(start: (done: Callback<Response>) => void): Response {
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
const bytesMax = 8192 * keys.length

for (const [kind, options] of Object.entries(kinds)) {
  test(`Large values: lists and counts of a bucket that is ${kind} read at most 8 KiB for each key (slow)`, () => {
    using cluster = new Cluster(options)
    const { client, nodes } = cluster
    const at = nodes[0]!
    for (const key of keys) client.put(at, key, large, key === keys[0] ? { ttlMs: 500 } : {})
    client.delete(at, keys[1]!)
    cluster.moveToTables()
    cluster.assertKeys(keys.slice(2), bytesMax)

    // The third replica misses a delete, a new key and an overwrite.
    cluster.deaf = [nodes[2]!]
    client.delete(at, keys[30]!)
    for (const key of [keys[1]!, keys[31]!]) client.put(at, key, large)
    cluster.moveToTables()
    cluster.assertKeys(keys.slice(1).toSpliced(29, 1), bytesMax)
  })
}

test('Large values: a list of a merging bucket reads the values of only those keys that have siblings (slow)', () => {
  using cluster = new Cluster({ conflict: 'merge', degrades: true })
  const { client, nodes } = cluster
  const [a, b] = nodes as [SimNode, SimNode]
  const [x, y] = ['x', 'y'].map((member) => member.repeat(200))
  const others = Array.from({ length: 50 }, (_, index) => `${index}`.padEnd(200, '.'))
  for (const key of keys.slice(2)) client.put(a, key, large)
  cluster.edit(a, keys[0]!, { add: [x, y] }, { w: 'all' })
  cluster.edit(a, keys[1]!, { add: [x, y, ...others] }, { w: 'all' })
  cluster.deaf = nodes
  for (const key of keys.slice(0, 2)) {
    cluster.edit(a, key, { remove: [x] }, { w: 'one' })
    cluster.edit(b, key, { remove: [y] }, { w: 'one' })
  }
  cluster.moveToTables()
  // Each replica has one state of the first key, which is live. Only their join is empty.
  assert.deepEqual(cluster.list({ r: 'one' }).found, keys)
  assert.deepEqual(cluster.list({ r: 'all' }).found, keys.slice(1))
  assert.deepEqual(cluster.list({ r: 'all', counts: true }).found, keys.length - 1)

  // The reads store both siblings on all replicas.
  cluster.deaf = []
  for (const key of keys.slice(0, 2)) client.values(a, key, 'all')
  cluster.moveToTables()
  cluster.assertKeys(keys.slice(1), bytesMax)
})

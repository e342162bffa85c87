/**
 * Checks on real processes that a quorum read of an old key needs the tables of only one replica.
 * SUNWISE_TEST_OUTAGE_SECONDS sets how long a replica is down. The steps build on each other.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { builtProgram } from '../../support/built-program.ts'
import { forEachConcurrently, range } from '../../support/concurrency.ts'
import { until } from '../../support/wait.ts'
import { seed } from '../../tier.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import { metricOf } from '../metered-nodes.ts'

const outageMs = 1000 * Number(process.env['SUNWISE_TEST_OUTAGE_SECONDS'] ?? 10)
const shareMin = 0.9
const buckets = ['default', 'merging'] as const
type BucketName = (typeof buckets)[number]
const keys = 400
/** The load deletes only keys below this number, because a tombstone is never confirmed by its dots. */
const deletableKeys = 16
/** This many fillers exceed the memory of each node, so they move all earlier records into tables. */
const fillers = 600
const filler = randomBytes(200_000)

/** A site with four nodes has one that is not a replica of a key. */
const layouts = {
  'one site': ['east', 'east', 'east', 'east'],
  'two sites': ['east', 'east', 'east', 'east', 'west', 'west', 'west'],
}

/** Seven new processes on a busy machine can exceed the default. */
const patience = 'timeout=25s'
const everySite = `w=each&${patience}`
const pathOf = (bucket: BucketName, key: number): string => `/v1/kv/${bucket}/key${key}`

class Trial {
  readonly #t: TestContext
  readonly #cluster: TorturedCluster
  readonly #random: SeededRandom
  /** The value of each path that has one. */
  readonly #values = new Map<string, number>()
  #fillers = 0

  constructor(t: TestContext, cluster: TorturedCluster, random: SeededRandom) {
    this.#t = t
    this.#cluster = cluster
    this.#random = random
  }

  /** Writes each key, and every third one again through the first and the last node. */
  async writeKeys(): Promise<void> {
    const ends = [this.#cluster.nodes[0]!, this.#cluster.nodes.at(-1)!]
    await forEachConcurrently(range(keys), 16, async (key) => {
      for (const bucket of buckets) await this.#write(bucket, key)
      if (key % 3 !== 0) return
      for (const node of ends) await this.#write('default', key, node)
      await Promise.all(ends.map((node) => this.#write('merging', key, node)))
    })
  }

  async moveToTables(): Promise<void> {
    await forEachConcurrently(range(fillers), 4, () => this.#writeFiller())
  }

  /** Kills nodes while they coordinate writes, so that some dots reach only some replicas. */
  async killWhileWriting(nodes: readonly TorturedNode[]): Promise<void> {
    const writes = range(32).map((key) =>
      this.#cluster.request(this.#random.pick(nodes), 'PUT', `/v1/kv/default/interrupted${key}`, {}),
    )
    await Promise.race(writes)
    await Promise.all([...nodes.map((node) => this.#cluster.kill(node)), ...writes])
  }

  /** Reads each key. Nearly all these reads must need a confirmation, or the share would prove nothing. */
  async checkAllKeys(when: string): Promise<void> {
    for (const bucket of buckets)
      await this.#checkShare(`${when}, ${bucket}`, shareMin * keys, () =>
        forEachConcurrently(range(keys), 8, (key) => this.#read(bucket, key)),
      )
  }

  /** Spreads reads, writes and deletes over the outage. The fillers among them cause flushes. */
  checkUnderLoad(when: string): Promise<void> {
    const random = this.#random
    return this.#checkShare(when, fillers, async () => {
      for (const turn of range(fillers)) {
        const pause = delay(outageMs / fillers)
        const bucket = random.pick(buckets)
        await this.#writeFiller()
        if (turn % 20 === 0) await this.#delete(bucket, random.below(deletableKeys))
        else if (turn % 2 === 0) await this.#write(bucket, random.below(keys))
        await Promise.all([pause, ...range(3).map(() => this.#read(bucket, random.below(keys)))])
      }
    })
  }

  #checkShare(title: string, confirmationsMin: number, load: () => Promise<unknown>): Promise<void> {
    return this.#t.test(title, async (t) => {
      const before = { dots: await this.#confirmations('dots'), table: await this.#confirmations('table') }
      await load()
      const dots = (await this.#confirmations('dots')) - before.dots
      const all = dots + (await this.#confirmations('table')) - before.table
      const result = `${((100 * dots) / all).toFixed(1)} % of ${all} confirmations were by dots`
      t.diagnostic(result)
      assert.ok(all >= confirmationsMin, `Too few keys are in tables: ${result}`)
      assert.ok(dots >= shareMin * all, result)
    })
  }

  async #confirmations(by: 'dots' | 'table'): Promise<number> {
    const counts = this.#cluster.up.map(({ server }) => metricOf(server!, `cold_confirmations_total{by="${by}"}`))
    return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0)
  }

  async #read(bucket: BucketName, key: number): Promise<void> {
    const path = pathOf(bucket, key)
    const { status, body } = await this.#anyNode().server!.request('GET', `${path}?r=quorum&${patience}`)
    assert.equal(status === 404 ? undefined : body.toString(), this.#values.get(path)?.toString(), path)
  }

  #write(bucket: BucketName, key: number, node = this.#anyNode()): Promise<void> {
    const path = pathOf(bucket, key)
    const value = (this.#values.get(path) ?? 0) + 1
    this.#values.set(path, value)
    if (bucket === 'merging') return this.#send(node, 'POST', `${path}?${everySite}&increment=1`)
    return this.#send(node, 'PUT', `${path}?${everySite}`, String(value))
  }

  #delete(bucket: BucketName, key: number): Promise<void> {
    this.#values.delete(pathOf(bucket, key))
    return this.#send(this.#anyNode(), 'DELETE', `${pathOf(bucket, key)}?${everySite}`)
  }

  #writeFiller(): Promise<void> {
    return this.#send(this.#anyNode(), 'PUT', `/v1/kv/default/filler${this.#fillers++}?${everySite}`, filler)
  }

  async #send(node: TorturedNode, method: string, path: string, value?: string | Uint8Array): Promise<void> {
    const { status, body } = await node.server!.request(method, path, value)
    assert.ok(status < 300, `${method} ${path}: ${body}`)
  }

  #anyNode(): TorturedNode {
    return this.#random.pick(this.#cluster.up)
  }
}

async function createMergingBucket({ nodes }: TorturedCluster): Promise<void> {
  for (const node of nodes) {
    await using store = connect({ endpoints: [node.server!.ready.http] })
    if (node === nodes[0]) await store.putBucket('merging', { conflict: 'merge' })
    await until(`${node.name} knows the bucket`, async () =>
      (await store.buckets()).some(({ name }) => name === 'merging'),
    )
  }
}

for (const [layout, sites] of Object.entries(layouts)) {
  test(`Replicas in ${layout} confirm old keys by their dots (nightly)`, { timeout: 900_000 + outageMs }, async (t) => {
    const random = new SeededRandom(`cold reads ${seed}`)
    await using cluster = new TorturedCluster({ random, program: builtProgram(), hasHook: false, log: () => {} })
    const { nodes } = cluster
    const startAll = async (): Promise<void> => {
      await Promise.all(nodes.map((node) => cluster.start(node)))
      await cluster.untilWhole()
    }
    await cluster.begin(sites.length, [], sites)
    await createMergingBucket(cluster)
    const trial = new Trial(t, cluster, random)
    await trial.writeKeys()
    await trial.moveToTables()
    await trial.checkAllKeys('at rest')

    await Promise.all(nodes.map((node) => cluster.stop(node)))
    await startAll()
    await trial.checkAllKeys('after a restart of all nodes')

    await trial.killWhileWriting(nodes)
    await startAll()
    await trial.checkAllKeys('after a kill of all nodes')

    await trial.killWhileWriting([nodes[1]!])
    await trial.checkUnderLoad('under load with a replica down')
    await trial.moveToTables()
    await trial.checkAllKeys('with the writes of the outage in tables')
    assert.deepEqual(cluster.wrong, [])
  })
}

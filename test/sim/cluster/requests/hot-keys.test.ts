/** Tests the combined writes of a hot key (buckets/router/write-queues.ts) in simulated clusters. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { DataOperationResult, WriteRequestOptions } from '../../../../src/model/requests.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { scale, seed } from '../../../tier.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { type Attempt, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

const key = 'key'
const kinds = { available: {}, merging: { conflict: 'merge' }, strong: { consistency: 'strong' } } as const

function start(kind: keyof typeof kinds, name: string = kind) {
  const sim = new ClusterSim({
    seed: name,
    nodes: 3,
    operations: 0,
    faults: [],
    keys: [key],
    hasMoreMemory: true,
    ...kinds[kind],
  })
  const client = new SimClient(sim).start()
  for (const node of sim.nodes) node.versionSetBytesMax = 64 * 1024
  sim.pass(3000)
  return {
    sim,
    client,
    node: sim.replicasOf(key)[1]!,
    increment(at: SimNode, options: WriteRequestOptions = {}): Attempt {
      const attempt: Attempt = { error: undefined, response: undefined, isDone: false }
      const write = { op: 'increment', key: toBytes(key), value: toBytes('1'), options } as const
      at.act(({ router }) =>
        router.mutate(sim.bucket, write, (error, response) =>
          Object.assign(attempt, { error, response, isDone: true }),
        ),
      )
      return attempt
    },
    finish: (attempts: readonly Attempt[]) =>
      assert.ok(sim.passUntil(() => attempts.every(({ isDone }) => isDone), 30_000)),
    [Symbol.dispose]: () => sim.dispose(),
  }
}

const totalOf = ({ response }: Attempt): number => Number(textOf(response!.value!))

for (const kind of ['available', 'merging', 'strong'] as const) {
  test(`Hot keys: the puts of a batch keep their order and share messages, in a bucket that is ${kind} (slow)`, () => {
    using cluster = start(kind)
    const { sim, client, node } = cluster
    const put = (index: number) => ({ op: 'put', key: toBytes(key), value: toBytes(`v${index}`) }) as const
    const operations = [
      ...Array.from({ length: 600 }, (_, index) => put(index)),
      { op: 'get', key: toBytes(key) } as const,
      put(600),
    ]
    const sentBefore = sim.network.sent
    let results: readonly DataOperationResult[] = []
    node.act(({ router }) =>
      router.batch(sim.bucket, operations, {}, (_error, all) => {
        results = all!
      }),
    )
    assert.ok(sim.passUntil(() => results.length > 0, 10_000))
    assert.ok(sim.network.sent - sentBefore < 200)
    assert.deepEqual(
      results.filter((result) => 'error' in result),
      [],
    )
    const read = results[600]!
    assert.ok(read.op === 'get' && 'response' in read)
    assert.equal(textOf(read.response.values[0]!.value), 'v599')
    assert.deepEqual(client.values(node, key, 'quorum'), ['v600'])
  })
}

test('Hot keys: the context of a replaced put does not cover the put that replaced it (slow)', () => {
  using cluster = start('available')
  const { client, node } = cluster
  const attempts = ['a', 'b', 'c'].map((value) => client.begin(node, key, value))
  cluster.finish(attempts)
  client.put(node, key, 'after b', { context: attempts[1]!.response!.context })
  assert.deepEqual(client.values(node, key, 'quorum').toSorted(), ['after b', 'c'])
})

test('Hot keys: a combined write that needs a later time is sent again as a whole (slow)', () => {
  using cluster = start('strong')
  const { node } = cluster
  // These writers overflow the reply cache, so the key refuses all times up to theirs.
  const issuedAtMs = Math.floor(node.clock.epochMs()) + 10_000
  cluster.finish(
    Array.from({ length: 200 }, (_, id) => cluster.increment(node, { identity: { id: id + 1, issuedAtMs } })),
  )
  const ahead = { identity: { id: 999, issuedAtMs: issuedAtMs + 1000 } }
  const attempts = [{}, {}, ahead, {}].map((options) => cluster.increment(node, options))
  cluster.finish(attempts)
  assert.deepEqual(attempts.map(totalOf), [201, 202, 203, 204])
})

test('Hot keys: thousands of unnumbered increments from many connections all succeed (slow)', () => {
  using cluster = start('strong')
  const signals = Array.from({ length: 24 }, () => ({ aborted: false }))
  const attempts = signals.flatMap((signal) =>
    Array.from({ length: 250 }, () => cluster.increment(cluster.node, { signal })),
  )
  cluster.finish(attempts)
  assert.equal(attempts.find(({ error }) => error)?.error, undefined)
  assert.equal(new Set(attempts.map(totalOf)).size, attempts.length)
})

for (const kind of ['merging', 'strong'] as const) {
  test(`Hot keys: combined ${kind} increments count once, although a node goes silent and clients repeat them (slow)`, () => {
    for (let run = 0; run < 3 * scale; run++) {
      const name = `${seed} ${kind} ${run}`
      using cluster = start(kind, name)
      const { sim, client } = cluster
      const random = new SeededRandom(name)
      const silent = random.pick(sim.nodes)
      const others = sim.nodes.filter((node) => node !== silent)
      const issuedAtMs = Math.floor(silent.clock.epochMs())
      const identities = Array.from({ length: 90 }, (_, sequence) => ({ id: 1 + (sequence % 3), sequence, issuedAtMs }))
      const patient = { timeoutMs: 20_000 }
      cluster.finish([cluster.increment(silent)])
      const firsts = identities.map((identity) => cluster.increment(random.pick(sim.nodes), { ...patient, identity }))
      const unnumbered = identities.map(() => cluster.increment(random.pick(others), patient))
      sim.pass(random.below(25))
      // All messages of that node arrive late, when others have taken over its work.
      const { deliver } = sim.network
      sim.network.deliver = (from, to, bytes) =>
        sim.events.after(from === silent.name || to === silent.name ? 2500 : 0, () => deliver(from, to, bytes))
      const repeats = identities.map((identity) =>
        cluster.increment(random.pick(others), { ...patient, identity: { ...identity, isRepeat: true } }),
      )
      sim.pass(3000)
      sim.network.deliver = deliver
      cluster.finish([...firsts, ...unnumbered, ...repeats])
      sim.pass(3000)
      client.settle()
      const served = [...unnumbered, ...repeats]
      assert.equal(served.find(({ error }) => error)?.error, undefined, name)
      assert.deepEqual(client.values(others[0]!, key, 'quorum'), [`${1 + served.length}`], name)
    }
  })
}

test('Hot keys: if a combined write is too large, its parts succeed or fail alone (slow)', () => {
  using cluster = start('merging')
  const { sim, client, node } = cluster
  for (const each of sim.nodes) each.versionSetBytesMax = 500
  const attempts = ['a', 'b', 'c'.repeat(600)].map((value) => client.begin(node, key, value))
  cluster.finish(attempts)
  assert.deepEqual(
    attempts.map(({ error }) => error?.code),
    [undefined, undefined, 'VERSION_SET_TOO_LARGE'],
  )
  assert.deepEqual(client.values(node, key, 'quorum'), ['b'])
})

test('Hot keys: the context of a replaced put does not cover a repeat that has kept its older stamp (slow)', () => {
  using cluster = start('available')
  const { sim, client, node } = cluster
  client.put(node, key, 'repeated', { identity: { id: 1 } })
  sim.pass(100)
  const repeat = () => client.begin(node, key, 'repeated', { identity: { id: 1, isRepeat: true } })
  const attempts = [repeat(), client.begin(node, key, 'b'), repeat()]
  cluster.finish(attempts)
  client.put(node, key, 'after b', { context: attempts[1]!.response!.context })
  assert.deepEqual(client.values(node, key, 'quorum').toSorted(), ['after b', 'repeated'])
})

test('Hot keys: pipelined writes do not start together if a new default gives them different queues (slow)', () => {
  using cluster = start('merging')
  const { bucket } = cluster.sim
  const buckets = [bucket, { ...bucket, w: 'all' }, { ...bucket, durability: 'os' }] as const
  const shared = new Set<string | undefined>()
  cluster.node.act(({ router }) => {
    for (const each of buckets) shared.add(router.sharedKindOf(each, 'put', {}))
  })
  assert.equal(shared.size, buckets.length)
})

test('Hot keys: puts and deletes share messages, and each delete says whether the key had a value (slow)', () => {
  using cluster = start('available')
  const { sim, client, node } = cluster
  const random = new SeededRandom(seed)
  let value: string | undefined
  for (let round = 0; round < 20; round++) {
    const sentBefore = sim.network.sent
    const expected: (boolean | undefined)[] = []
    const attempts = Array.from({ length: 200 }, (_, index) => {
      const next = random.chance(round % 4, 4) ? `v${index}` : undefined
      const isExpired = next !== undefined && random.chance(1, 10)
      expected.push(next === undefined ? value !== undefined : undefined)
      value = isExpired ? undefined : next
      return client.begin(node, key, next, isExpired ? { expiresAtMs: Math.floor(node.clock.epochMs()) - 60_000 } : {})
    })
    cluster.finish(attempts)
    assert.deepEqual(
      attempts.map(({ error, response }) => error ?? response!.existed),
      expected,
      `round ${round} with seed ${seed}`,
    )
    assert.deepEqual(client.values(node, key, 'quorum'), value === undefined ? [] : [value])
    assert.ok(sim.network.sent - sentBefore < 100, `${sim.network.sent - sentBefore} messages`)
  }
})

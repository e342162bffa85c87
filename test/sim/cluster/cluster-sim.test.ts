import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dataMessage } from '../../../src/cluster/replica/peer-network.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { decodeSet } from '../../../src/engine/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { sumOfCounts } from '../../support/counts.ts'
import { cases, seed as firstSeed, isFullSize, seeds } from '../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from './cluster-sim.ts'
import { type FaultKind, faultKinds, losingKinds } from './faults/fault-kinds.ts'
import { Channel, tap, tapData } from './message-tap.ts'
import { framesIn } from './packets.ts'
import { clientsOf, hotKeySeedOf, profileOf, singleReplicaSeedOf } from './profile.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

const sweepOperations = 200

function run(options: Partial<ClusterSimOptions> & { readonly seed: string }): ClusterSim {
  const sim = new ClusterSim({
    nodes: 3,
    operations: 400,
    faults: faultKinds,
    ...clientsOf(options.seed),
    ...options,
  })
  const result = sim.run()
  assert.deepEqual(result.violations, [], `seed ${options.seed}`)
  sim.dispose()
  return sim
}

/** Runs seeds of the sweep with fixed members. topology-sim.test.ts changes the members. */
function sweep(first: number, count: number): void {
  for (let seed = first; seed < first + count; seed++) {
    const profile = profileOf(String(seed), sweepOperations)
    const sim = new ClusterSim({ ...profile, faults: profile.faults.filter((kind) => kind !== 'members') })
    const again = `npm run sim -- --seed ${seed} --ops ${sweepOperations} --faults ${sim.options.faults.join(',')}`
    assert.deepEqual(sim.run().violations, [], again)
    sim.dispose()
  }
}

test('ClusterSim: the same seed gives the same trace, and a different seed a different trace (slow)', () => {
  const hashOf = (seed: string): string =>
    new ClusterSim({ seed, nodes: 5, operations: 100, faults: faultKinds }).run().hash
  assert.equal(hashOf('again'), hashOf('again'))
  assert.notEqual(hashOf('again'), hashOf('other'))
})

test('ClusterSim: without faults every write succeeds, and a lone blind writer creates no siblings (slow)', () => {
  // Small values, so that all siblings of a key fit into one record.
  const calm = { faults: [], conflict: 'siblings', features: [], nodes: 5, valueBytes: 100 } as const
  const sim = run({ seed: 'calm', ...calm })
  const failed = sim.history.writes.filter(({ outcome }) => outcome !== 'acked')
  assert.deepEqual(failed, [])
  const alone = run({ seed: 'alone', ...calm, clients: 1 })
  const shown = alone.history.observations.map((observation) => observation.shown.length)
  assert.ok(shown.length > 50)
  assert.ok(Math.max(...shown) <= 1, 'Sequential writes create no siblings')
})

test('ClusterSim: all faults together cause no lost writes, resurrected deletes or stale quorum reads (slow)', (t) => {
  let acked = 0
  for (const seed of seeds(30)) acked += run({ seed: `all ${seed}`, nodes: 3 + (seed % 5) }).workload.acked
  expectCoverage(t, { acked }, { acked: 40 * cases(30) })
})

test('ClusterSim: seeds of the sweep break no promise (slow)', () => sweep(firstSeed, cases(40)))

test('ClusterSim: a few seeds of the sweep break no promise', () => {
  // An eviction takes too long for this tier.
  for (let seed = firstSeed + cases(260), left = cases(4); left > 0; seed++) {
    if (profileOf(String(seed), sweepOperations).healAfterMs !== undefined) continue
    sweep(seed, 1)
    left--
  }
})

test('ClusterSim: further seeds of the sweep break no promise (nightly)', () => sweep(firstSeed + cases(40), cases(60)))

test('ClusterSim: reads of hot keys that race writes are never stale, and never go back (slow)', (t) => {
  const results = Array.from({ length: cases(10) }, (_, index) => {
    const sim = new ClusterSim(profileOf(hotKeySeedOf(firstSeed + index), sweepOperations))
    const { violations, settledReads } = sim.run()
    assert.deepEqual(violations, [], `npm run sim -- --seed ${sim.options.seed} --ops ${sweepOperations}`)
    sim.dispose()
    return settledReads
  })
  if (isFullSize) expectCoverage(t, sumOfCounts(results), ['quorum', 'median'])
})

test('ClusterSim: reads never go back while single replicas move (slow)', () => {
  for (const number of seeds(4)) run(profileOf(singleReplicaSeedOf(number), sweepOperations))
})

const faultsExcept = (...kinds: readonly FaultKind[]): FaultKind[] => faultKinds.filter((kind) => !kinds.includes(kind))

type FaultMix = {
  readonly title: string
  readonly seedCount: number
  readonly optionsOf: (seed: number) => Partial<ClusterSimOptions>
}

/** By the prefix of their seeds. */
const faultMixes: Readonly<Record<string, FaultMix>> = {
  'few replicas': {
    title: 'clusters with one or two replicas break no promise under all faults',
    seedCount: 8,
    optionsOf: (seed) => ({ replicationFactor: 1 + (seed % 2), operations: sweepOperations }),
  },
  degrading: {
    title: 'requests that degrade lose no acknowledged writes',
    seedCount: 8,
    optionsOf: (seed) => ({ nodes: 4 + (seed % 4), degrades: true }),
  },
  'degrading losing': {
    title: 'requests that degrade lose no acknowledged writes, also if one disk is lost',
    seedCount: 8,
    optionsOf: (seed) => ({ nodes: 4 + (seed % 4), degrades: true, faults: [...faultsExcept('skew'), 'lostDisk'] }),
  },
  os: {
    title: 'acknowledged writes with durability os survive killed processes',
    seedCount: 20,
    optionsOf: () => ({ durability: 'os', faults: faultsExcept('power') }),
  },
  losing: {
    title: 'no acknowledged write is lost when one node loses its disk or unsynced writes',
    seedCount: 30,
    optionsOf: () => ({ durability: 'os', faults: [...faultsExcept('power', 'diskError'), ...losingKinds] }),
  },
  dots: {
    title: 'a node that lost unsynced writes never reuses a dot',
    seedCount: 10,
    optionsOf: () => ({ operations: 600, durability: 'os', faults: ['lostWrites', 'delay', 'partition', 'pause'] }),
  },
  alone: {
    title: 'with one replica per key, a lost disk may lose writes that were already read',
    seedCount: 12,
    optionsOf: () => ({
      replicationFactor: 1,
      keys: Array.from({ length: 60 }, (_, index) => `{tag${index % 4}}key${index}`),
      faults: ['lostDisk', 'oldSnapshot'],
      features: [],
    }),
  },
  noticed: {
    title: 'quorum reads miss nothing after one node detects that it lost data',
    seedCount: 9,
    optionsOf: (seed) => ({
      nodes: 3 + (seed % 3),
      hasManyKeys: true,
      operations: 1000,
      faults: [...faultsExcept('diskError', 'diskFull'), 'lostDisk', 'oldSnapshot', 'damage', 'damage', 'damage'],
    }),
  },
  tables: {
    title: 'with far more data than memory, no write is lost and no delete is undone',
    seedCount: 10,
    optionsOf: () => ({ hasManyKeys: true, operations: 800 }),
  },
}

for (const [prefix, { title, seedCount, optionsOf }] of Object.entries(faultMixes)) {
  test(`ClusterSim: ${title} (slow)`, () => {
    for (const seed of seeds(seedCount)) run({ seed: `${prefix} ${seed}`, ...optionsOf(seed) })
  })
}

test('ClusterSim: writes acknowledged by fallbacks survive rolling crashes and a lost replica disk (slow)', (t) => {
  const keys = Array.from({ length: 40 }, (_, index) => `{tag${index % 10}}key${index}`)
  for (const seed of seeds(3)) {
    const sim = new ClusterSim({ seed: `fallbacks ${seed}`, nodes: 5, operations: 0, faults: [], keys, degrades: true })
    sim.start()
    sim.pass(2500)
    const nodeOf = (index: number): SimNode => sim.nodes[(seed + index) % 5]!
    const [loser, writer] = [nodeOf(0), nodeOf(3)]
    const sleepers = [nodeOf(1), nodeOf(2)]
    for (const sleeper of sleepers) sleeper.kill()
    sim.passUntilNoticed()
    let acked = 0
    let storedByFallbacks = 0
    for (const key of keys) {
      const bytes = Buffer.from(key)
      writer.act(({ router }) =>
        router.mutate(sim.bucket, { op: 'put', key: bytes, value: bytes }, (error, response) => {
          assert.equal(error, undefined)
          assert.ok(response!.receipt.durable)
          acked++
          if (response!.receipt.nodes!.some(({ isFallback }) => isFallback)) storedByFallbacks++
        }),
      )
    }
    assert.ok(sim.passUntil(() => acked === keys.length, 5000))
    expectCoverage(t, { storedByFallbacks }, { storedByFallbacks: 6 })
    sim.stopEachInTurn(seed % 2 === 0 ? 'power' : 'kill')
    loser.loseDisk()
    for (const sleeper of sleepers) sleeper.start()
    sim.pass(500)
    // Crash again while hints are handed over.
    sim.stopEachInTurn('kill')
    loser.start()
    sim.pass(30_000)
    for (const { node } of sim.nodes) assert.equal(node.repair.hints.count, 0)
    let read = 0
    for (const key of keys) {
      writer.act(({ router }) =>
        router.get(sim.bucket, Buffer.from(key), {}, (error, response) => {
          assert.equal(error, undefined)
          const shown = response!.values.map(({ value }) => Buffer.from(value).toString())
          assert.deepEqual(shown, [key], `seed ${seed}`)
          read++
        }),
      )
    }
    assert.ok(sim.passUntil(() => read === keys.length, 5000))
  }
})

test('ClusterSim: a down replica gets a write whose coordinator was killed before it stored the hint (slow)', () => {
  const sim = new ClusterSim({ seed: 'no hint', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, second, last] = sim.replicasOf('key') as [SimNode, SimNode, SimNode]
  last.kill()
  sim.passUntilNoticed()
  // The coordinator stores hints once the second replica has responded, or has been silent for long.
  sim.network.cut(first.name, second.name)
  client.begin(first, 'key', 'value')
  sim.pass(50)
  first.kill()
  sim.network.mend()
  first.start()
  sim.pass(2000)
  assert.equal(client.held(first, 'key'), 'value')
  assert.equal(first.node.repair.hints.count, 0)
  last.start()
  // Exchanges find the difference.
  sim.pass(10_000)
  for (const node of [second, last]) assert.equal(client.held(node, 'key'), 'value', node.name)
  sim.dispose()
})

test('ClusterSim: hints reach their targets despite lost messages (slow)', () => {
  for (const seed of seeds(3)) {
    const keys = Array.from({ length: 40 }, (_, index) => `{tag${index % 4}}key${index}`)
    // Routine exchanges would bring the keys too.
    const options = { nodes: 3, operations: 0, faults: [], keys, exchangePauseMs: 1e9 }
    const sim = new ClusterSim({ seed: `hints ${seed}`, ...options })
    sim.start()
    sim.pass(500)
    const [writer, , sleeper] = sim.nodes
    // Make the sleeper hold data of each partition. Otherwise it would first compare the whole
    // partition, which takes more messages.
    let begun = 0
    for (const key of keys.slice(0, 4)) {
      writer!.act(({ router }) =>
        router.mutate(
          sim.bucket,
          { op: 'put', key: Buffer.from(key), value: Buffer.from('first'), options: { w: 'all' } },
          (error) => {
            assert.equal(error, undefined)
            begun++
          },
        ),
      )
    }
    assert.ok(sim.passUntil(() => begun === 4, 5000))
    sleeper!.kill()
    sim.passUntilNoticed()
    let acked = 0
    for (const key of keys) {
      const bytes = Buffer.from(key)
      const done = (error: Error | undefined): void => {
        assert.equal(error, undefined)
        acked++
      }
      writer!.act(({ router }) => router.mutate(sim.bucket, { op: 'put', key: bytes, value: bytes }, done))
    }
    assert.ok(sim.passUntil(() => acked === keys.length, 5000))
    assert.ok(
      writer!.node.repair.hints.count + sim.nodes[1]!.node.repair.hints.count >= keys.length,
      'Each write left a hint',
    )
    sim.network.faults.lossOneIn = 3
    sleeper!.start()
    // One hint is in flight, and over half of the attempts cost a timeout. So 40 take two minutes on average.
    const missing = () => keys.filter((key) => !Buffer.from(sim.held(sleeper!, key)).includes(key))
    for (let seconds = 0; seconds < 600 && missing().length > 0; seconds += 10) sim.pass(10_000)
    assert.deepEqual(missing(), [], `seed ${seed}`)
    // The last acknowledgements may be lost, too.
    sim.network.faults.lossOneIn = 0
    sim.pass(20_000)
    for (const { node } of sim.nodes) assert.equal(node.repair.hints.count, 0)
  }
})

test('ClusterSim: an exchange that fails to repair a key does not merge dot sets, so the key survives (slow)', () => {
  const keys = ['{tag}before', '{tag}key']
  const sim = new ClusterSim({ seed: 'partial', nodes: 2, operations: 0, faults: [], keys })
  sim.start()
  sim.pass(500)
  const [writer, sleeper] = sim.replicasOf(keys[0]!)
  const put = (key: string, w: 'one' | 'all'): void => {
    let isAcked = false
    writer!.act(({ router }) =>
      router.mutate(
        sim.bucket,
        { op: 'put', key: Buffer.from(key), value: Buffer.from('value'), options: { w } },
        (error) => {
          assert.equal(error, undefined)
          isAcked = true
        },
      ),
    )
    assert.ok(sim.passUntil(() => isAcked, 5000))
  }
  // Both nodes hold data of the partition, so both compare it.
  put(keys[0]!, 'all')
  sleeper!.kill()
  sim.passUntilNoticed()
  put(keys[1]!, 'one')
  // Let trees and dot sets through, but not the value: drop hints and repairs, and fail reads of
  // it.
  let failed = 0
  const mend = tapData(sim, ({ from, type }) => {
    if (from !== writer!.name || type !== 'readResult') return from !== writer!.name || type !== 'replicate'
    failed++
    return 'OVERLOADED'
  })
  sleeper!.start()
  assert.ok(
    sim.passUntil(() => failed >= 3, 120_000),
    'Exchanges find the key and request it',
  )
  sim.pass(5000)
  mend()
  sim.pass(60_000)
  for (const node of [writer!, sleeper!])
    assert.ok(Buffer.from(sim.held(node, keys[1]!)).includes('value'), `${node.name} has the value`)
})

test('ClusterSim: a restarted node ignores late responses to its previous process', () => {
  const keys = Array.from({ length: 20 }, (_, index) => `{tag}key${index}`)
  const sim = new ClusterSim({ seed: 'late response', nodes: 2, operations: 0, faults: [], keys })
  // A replica assigns dots to the writes that it receives, and sends them to the other.
  const [first, second] = sim.replicasOf(keys[0]!)
  let acked = 0
  const put = (key: string): void => {
    const bytes = Buffer.from(key)
    first!.act(({ router }) =>
      router.mutate(
        sim.bucket,
        { op: 'put', key: bytes, value: bytes, options: { w: 'all', timeoutMs: 2500 } },
        (error) => {
          if (error === undefined) acked++
        },
      ),
    )
  }
  sim.start()
  sim.pass(500)
  const lateResponses = new Map<number, Uint8Array>()
  let lostWrites = 0
  tap(sim, ({ from, to, channel, body }) => {
    const [frame] = channel === Channel.data ? framesIn(body) : []
    if (first!.starts === 1 && from === second!.name && frame?.kind === FrameKind.response) {
      lateResponses.set(frame.id, body)
      return false
    }
    if (first!.starts === 1 || from !== first!.name || frame?.kind !== FrameKind.replicate) return true
    // Drop the write. If a late response to the earlier process has the same id, deliver that.
    lostWrites++
    const response = lateResponses.get(frame.id)
    if (response !== undefined) sim.network.send(to, from, dataMessage(0, 0, response))
    return false
  })
  // One after another, so that each write has a message and an id of its own.
  for (const key of keys) {
    put(key)
    sim.pass(20)
  }
  sim.pass(100)
  assert.equal(lateResponses.size, keys.length)
  first!.kill()
  first!.start()
  sim.passUntilNoticed()
  put(keys[0]!)
  sim.pass(5000)
  assert.ok(lostWrites > 0)
  assert.equal(acked, 0, 'The second replica does not have the write')
})

test('ClusterSim: a write whose messages arrive twice is applied once', () => {
  const sim = new ClusterSim({ seed: 'twice', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  sim.start()
  sim.pass(500)
  sim.network.faults.repeatOneIn = 1
  const origin = sim.replicasOf('key')[1]!
  let isAcked = false
  origin.act(({ router }) =>
    router.mutate(sim.bucket, { op: 'put', key: Buffer.from('key'), value: Buffer.from('value') }, (error) => {
      assert.equal(error, undefined)
      isAcked = true
    }),
  )
  assert.ok(sim.passUntil(() => isAcked, 5000))
  sim.pass(500)
  const bytes = sim.held(origin, 'key')
  const set = decodeSet(bytes, 0, bytes.length, new ActorRegistry().indexOf)
  assert.ok(typeof set !== 'string')
  assert.deepEqual(
    set.vector.map(({ counter }) => counter),
    [1],
  )
})

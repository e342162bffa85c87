/**
 * Tests client sessions: reads of one replica at any node never show less than the client has seen.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { seed as firstSeed, scale } from '../../tier.ts'
import { ClusterSim, type ClusterSimOptions, changeKinds, faultKinds } from './cluster-sim.ts'
import { Channel, tap } from './message-tap.ts'
import { clientsOf } from './profile.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

const neverMs = 1e9

/** Runs a cluster whose clients use sessions. Returns the number of reads that got responses. */
function run(options: Partial<ClusterSimOptions> & { readonly seed: string }): number {
  const clients = clientsOf(options.seed)
  const features = [...clients.features, 'sessions'] as const
  const sim = new ClusterSim({ nodes: 3, operations: 400, faults: faultKinds, ...clients, features, ...options })
  assert.deepEqual(sim.run().violations, [], `seed ${options.seed}`)
  sim.dispose()
  return sim.history.observations.filter(({ session }) => session !== undefined).length
}

test('Sessions: under all faults, single-replica reads show all that the client wrote and saw', () => {
  let responded = 0
  for (let seed = firstSeed; seed < firstSeed + 4 * scale; seed++)
    responded += run({ seed: `session ${seed}`, nodes: 3 + (seed % 4) })
  assert.ok(responded > 4 * 50 * scale, `${responded} reads got responses`)
})

test('Sessions: guarantees hold when the token has space for only a few keys (slow)', () => {
  let responded = 0
  for (let seed = 0; seed < 20 * scale; seed++) {
    responded += run({ seed: `short ${seed}`, nodes: 3 + (seed % 4), sessionBytesMax: 100 })
  }
  assert.ok(responded > 20 * 30 * scale, `${responded} reads got responses`)
})

test('Sessions: guarantees hold when replicas lose disks, restore old copies or drop tombstones (slow)', () => {
  const kinds = ['lostDisk', 'oldSnapshot', 'damage'] as const
  const faults = [...faultKinds.filter((kind) => kind !== 'diskError' && kind !== 'diskFull'), ...kinds]
  for (let seed = 0; seed < 5 * scale; seed++) {
    run({ seed: `lossy ${seed}`, nodes: 3 + (seed % 3), hasManyKeys: true, operations: 800, faults })
  }
})

test('Sessions: guarantees hold while members join and leave (slow)', () => {
  for (let seed = 0; seed < 2 * scale; seed++) {
    run({ seed: `moving ${seed}`, nodes: 6, members: 4, changesMax: 2, faults: ['kill', 'loss', ...changeKinds] })
  }
})

/** Three nodes that all hold every key. Only client requests repair them. */
function simCluster(seed: string): { readonly client: SimClient; readonly nodes: readonly SimNode[] } {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], exchangePauseMs: neverMs, hintBytesMax: 1 })
  const client = new SimClient(sim).start()
  return { client, nodes: sim.replicasOf('key') }
}

/** Returns the error of a read with this session. */
function refusalOf(client: SimClient, at: SimNode, session: readonly Uint8Array[]): SunwiseError {
  let refusal: SunwiseError | undefined
  at.act(({ coordinator }) =>
    coordinator.get(
      client.bucketAt(at),
      Buffer.from('key'),
      { r: 'one', session, timeoutMs: 1000 },
      (error, response) => {
        assert.equal(response, undefined)
        refusal = error
      },
    ),
  )
  assert.ok(client.sim.passUntil(() => refusal !== undefined, 20_000))
  return refusal!
}

test('Sessions: a replica that missed a write queries the others, or fails and names the silent nodes', () => {
  const { client, nodes } = simCluster('missed')
  const [a, b, c] = nodes as [SimNode, SimNode, SimNode]
  c.kill()
  client.sim.passUntilNoticed()
  const written = client.put(a, 'key', 'new', { session: [] })
  c.start()
  client.sim.passUntilNoticed()
  const session = [written.session!]
  assert.deepEqual(client.get(c, 'key', { r: 'one' }).values, [], 'One replica has nothing')
  assert.equal(client.get(c, 'key', { r: 'one', session }).values.length, 1)
  const isBroughtUp = (): boolean => client.held(c, 'key') === 'new'
  assert.ok(client.sim.passUntil(isBroughtUp, 2000), 'The replica is repaired soon')
  // Write again. This time the nodes that have the value go down.
  c.kill()
  client.sim.passUntilNoticed()
  const again = client.put(a, 'key', 'newer', { session })
  // An exchange would repair the replica.
  tap(client.sim, ({ channel }) => channel !== Channel.data)
  c.start()
  client.sim.passUntilNoticed()
  for (const node of [a, b]) node.kill()
  client.sim.passUntilNoticed()
  const { code, outcome, retryable, extra } = refusalOf(client, c, [again.session!])
  assert.deepEqual([code, outcome, retryable], ['SESSION_NOT_MET', 'none', true])
  assert.deepEqual([...(extra!['silent'] as string[])].sort(), [a.nodeId, b.nodeId].sort())
  assert.equal(
    client.get(c, 'key', { r: 'one' }).values.length,
    1,
    'Without a session the replica returns its old value',
  )
})

test('Sessions: a session sees its delete even on a replica that still has the old value', () => {
  const { client, nodes } = simCluster('deleted')
  const [a, , c] = nodes as [SimNode, SimNode, SimNode]
  const written = client.put(a, 'key', 'old', { w: 'all', session: [] })
  c.kill()
  client.sim.passUntilNoticed()
  const deleted = client.delete(a, 'key', { session: [written.session!] })
  c.start()
  client.sim.passUntilNoticed()
  assert.equal(client.get(c, 'key', { r: 'one' }).values.length, 1, 'One replica still has it')
  const read = client.get(c, 'key', { r: 'one', session: [deleted.session!] })
  assert.deepEqual(read.values, [])
  assert.deepEqual(client.get(c, 'key', { r: 'one', session: [read.session!] }).values, [])
})

/** Fencing tokens across restores: the rule of src/model/versions/strong/etag-base.ts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ETags } from '../../../../src/buckets/strong/etags.ts'
import { changeReplicationFactor } from '../../../../src/cluster/topology/transitions.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { requestChange } from '../sim-client.ts'
import { restoring } from './restores.ts'
import { key, simCluster } from './strong-cluster.ts'
import { strongPrefix, strongProfileOf } from './strong-profile.ts'

type Cluster = ReturnType<typeof simCluster>

const startMs = Date.UTC(2026, 0, 1)

/** Restores a backup of a store with the base `backedUp`. Returns the new base. */
function restore({ sim, third }: Cluster, wallMs: number, backedUp = 0): number {
  const request = requestChange(third, restoring(wallMs, backedUp))
  assert.ok(sim.passUntil(() => request.outcome !== undefined, 5000))
  sim.pass(200)
  return third.node.topology!.etagBase!
}

/** Takes and releases a lock. */
function tokenOf({ client, second }: Cluster): string {
  const { etag } = client.put(second, key, 'holder')
  client.delete(second, key)
  return etag!
}

/** Returns the tokens that a cluster issues between restarts of its leader and moves of its partitions. */
function tokensOfEventfulLife(cluster: Cluster): string[] {
  const { sim, leader, second } = cluster
  const tokens = [tokenOf(cluster)]
  for (const factor of [2, 3]) {
    leader.kill()
    leader.start()
    sim.passUntilNoticed()
    tokens.push(tokenOf(cluster))
    requestChange(second, (before) => changeReplicationFactor(before, factor))
    const hasMoved = () =>
      second.node.topology!.partitions.every(({ stage, old }) => stage === 'stable' && old.length === factor)
    assert.ok(sim.passUntil(hasMoved, 120_000))
    tokens.push(tokenOf(cluster))
  }
  return tokens
}

function assertGrowing(tokens: readonly string[]): void {
  for (const token of tokens) assert.match(token, /^(00[01][0-9a-f]{13}){2}$/)
  assert.deepEqual(tokens, [...new Set(tokens)].sort())
}

test('Restores: tokens exceed those since the backup, of an earlier restore, and of a restored store (slow)', () => {
  const tokens = tokensOfEventfulLife(simCluster('original'))
  const first = simCluster('first restore')
  restore(first, startMs)
  tokens.push(...tokensOfEventfulLife(first))
  // Only a second lies between the restores, although each cluster has had many epochs.
  const again = simCluster('same backup')
  const base = restore(again, startMs + 1000)
  tokens.push(...tokensOfEventfulLife(again))
  const heir = simCluster('backup of the restored store')
  restore(heir, startMs + 2000, base)
  assertGrowing([...tokens, tokenOf(heir)])
})

test('Restores: a clock that is behind does not lower the tokens of the backed-up store (slow)', () => {
  const first = simCluster('clock ahead')
  const base = restore(first, startMs)
  const tokens = tokensOfEventfulLife(first)
  const heir = simCluster('clock not set')
  restore(heir, 0, base)
  assertGrowing([...tokens, tokenOf(heir)])
})

test('Restores: a running cluster issues tokens above the new base at once', () => {
  const cluster = simCluster('running')
  const tokens = [tokenOf(cluster)]
  for (const wallMs of [startMs, 0, startMs + 1000]) {
    const base = restore(cluster, wallMs)
    tokens.push(base.toString(16).padStart(16, '0').padEnd(32, '0'), tokenOf(cluster))
  }
  const issued = tokens.filter((_, index) => index % 2 === 0)
  assertGrowing(issued)
  for (let at = 1; at < tokens.length; at += 2) assert.ok(tokens[at]! < tokens[at + 1]!)
})

test('Restores: tokens grow after the shard of the leader has restarted', () => {
  const cluster = simCluster('shard')
  restore(cluster, startMs)
  const tokens = [tokenOf(cluster), tokenOf(cluster)]
  cluster.leader.restartShard(false)
  cluster.sim.pass(10_000)
  assertGrowing([...tokens, tokenOf(cluster)])
})

test('Restores: a leader whose term can count no further takes a new term', (t) => {
  const cluster = simCluster('exhausted')
  restore(cluster, startMs)
  const before = tokenOf(cluster)
  t.mock.method(ETags.prototype, 'isExhausted').mock.mockImplementationOnce(() => true)
  const after = tokenOf(cluster)
  assertGrowing([before, after])
  assert.equal(Number.parseInt(after.slice(16), 16) % 2 ** 27, 0, 'the count begins again')
})

test('Restores: a history stays linearizable while bases change under faults (slow)', (t) => {
  const profile = strongProfileOf(`${strongPrefix}2`, 400)
  const sim = new ClusterSim({ ...profile, features: [...(profile.features ?? []), 'locks', 'restores'] })
  t.after(() => sim.dispose())
  assert.deepEqual(sim.run().violations, [])
  assert.ok(sim.topology.etagBase !== undefined)
})

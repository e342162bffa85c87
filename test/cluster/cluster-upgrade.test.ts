/** Raises the cluster version of simulated clusters. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../src/base/errors.ts'
import {
  type Upgrade,
  type UpgradeRequest,
  type UpgradingMember,
  upgradeCluster,
} from '../../src/cluster/cluster-upgrade.ts'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { refusal } from '../../src/cluster/topology/topology.ts'
import { expectCoverage } from '../runner/quotas.ts'
import { ClusterSim } from '../sim/cluster/cluster-sim.ts'
import { nextBuild } from '../sim/cluster/faults/upgrades.ts'
import { profileOf, upgradePrefix } from '../sim/cluster/profile.ts'
import type { SimNode } from '../sim/cluster/sim-node.ts'
import { cases, isFullSize, seed } from '../tier.ts'

const [old, next] = [supportedVersions.newest, nextBuild.newest]

/** Starts three nodes, of which the first `upgraded` run the next release. */
function simCluster(upgraded: number) {
  const sim = new ClusterSim({ seed: 'upgrade', nodes: 3, operations: 0, faults: [], exchangePauseMs: 1e9 })
  for (const node of sim.nodes.slice(0, upgraded)) node.build = nextBuild
  sim.start()
  sim.passUntilNoticed()
  sim.pass(1000)
  /** `beforePrepare` runs between the first two steps. */
  const upgrade = (beforePrepare = (): void => {}, request: Partial<UpgradeRequest> = {}): Upgrade | SunwiseError => {
    let result: Upgrade | SunwiseError | undefined
    sim.nodes[0]!.act((node) => {
      const member: UpgradingMember = {
        topology: node.topology,
        requestChange: (apply, done) => node.requestChange(apply, done),
        gather: (request, done, waiting) => {
          if (request.prepareVersion !== undefined) beforePrepare()
          node.gather(request, done, waiting)
        },
      }
      upgradeCluster(member, { nodeId: sim.nodes[0]!.nodeId, ...request }, (error, upgraded) => {
        result = error ?? upgraded
      })
    })
    assert.ok(sim.passUntil(() => result !== undefined, 60_000))
    sim.pass(2000)
    return result!
  }
  const versions = (): string[] => sim.nodes.map(({ storedVersion: { active, prepared } }) => `${active}/${prepared}`)
  const restart = (node: SimNode, build: SimNode['build']): void => {
    if (node.isUp) node.stop()
    node.build = build
    node.start()
  }
  return { sim, upgrade, versions, restart, last: sim.nodes[2]!, [Symbol.dispose]: () => sim.dispose() }
}

const all = (active: number, prepared: number): string[] => Array(3).fill(`${active}/${prepared}`)

function assertFailed(result: Upgrade | SunwiseError, code: string, outcome: string, message: RegExp): void {
  assert.ok(result instanceof Error, JSON.stringify(result))
  assert.deepEqual([result.code, result.outcome], [code, outcome])
  assert.match(result.message, message)
}

test('An upgrade changes nothing if no node supports a newer version (slow)', () => {
  using cluster = simCluster(0)
  assert.deepEqual(cluster.upgrade(), { previous: old, clusterVersion: old })
  assert.deepEqual(cluster.versions(), all(old, old))
})

test('An upgrade names a node that is old or down, and leaves all nodes free to roll back (slow)', () => {
  using cluster = simCluster(2)
  const { sim, last } = cluster
  assertFailed(cluster.upgrade(), 'CONFLICT', 'none', new RegExp(`${last.nodeId} supports only cluster version`))
  last.stop()
  assertFailed(cluster.upgrade(), 'NOT_READY', 'none', new RegExp(`${last.nodeId} did not respond`))
  assert.deepEqual(cluster.versions(), all(old, old))

  cluster.restart(last, nextBuild)
  sim.passUntilNoticed()
  assert.deepEqual(cluster.upgrade(), { previous: old, clusterVersion: next })
  assert.deepEqual(cluster.versions(), all(next, next))
  assert.deepEqual(cluster.upgrade(), { previous: next, clusterVersion: next })
})

test('A node that is rolled back during an upgrade keeps the version from rising, until it is upgraded again (slow)', () => {
  using cluster = simCluster(3)
  const { sim, last } = cluster
  const result = cluster.upgrade(() => cluster.restart(last, supportedVersions))
  assertFailed(result, 'NOT_READY', 'partial', new RegExp(`${last.nodeId} did not confirm`))
  assert.deepEqual(cluster.versions(), [`${old}/${next}`, `${old}/${next}`, `${old}/${old}`])

  cluster.restart(last, nextBuild)
  sim.passUntilNoticed()
  assert.deepEqual(cluster.upgrade(), { previous: old, clusterVersion: next })
})

test('A node whose disk hangs does not confirm a version that is not durable', () => {
  using cluster = simCluster(3)
  const result = cluster.upgrade(() => cluster.last.hangDisk())
  assertFailed(result, 'NOT_READY', 'partial', /did not confirm/)
  assert.equal(cluster.sim.topology.clusterVersion, old)
})

test('A node that is not in the topology refuses an upgrade', () => {
  using cluster = simCluster(3)
  assertFailed(cluster.upgrade(undefined, { nodeId: '00000000000000ff' }), 'CONFLICT', 'none', /is not a member/)
  assert.deepEqual(cluster.versions(), all(old, old))
})

test('Revoked credentials neither prepare nor raise a version', () => {
  using cluster = simCluster(3)
  let isRevoked = true
  const check = () => (isRevoked ? refusal('CREDENTIALS_INVALID', 'revoked') : undefined)
  assertFailed(cluster.upgrade(undefined, { check }), 'UNAUTHENTICATED', 'none', /revoked/)
  assert.deepEqual(cluster.versions(), all(old, old))

  isRevoked = false
  const revoke = (): void => {
    isRevoked = true
  }
  assertFailed(cluster.upgrade(revoke, { check }), 'NOT_READY', 'partial', /revoked/)
  assert.deepEqual(cluster.versions(), all(old, next))
})

test('A member that has lost its disk takes the version of its cluster (slow)', () => {
  using cluster = simCluster(3)
  const { sim, last } = cluster
  cluster.upgrade()
  last.loseDisk()
  last.start()
  assert.ok(sim.passUntil(() => last.node.topology !== undefined, 60_000))
  assert.deepEqual(cluster.versions(), all(next, next))
})

test('Upgrades and rollbacks among other faults break no guarantee (slow)', (t) => {
  let raised = 0
  for (let index = 0; index < cases(8); index++) {
    const sim = new ClusterSim(profileOf(`${upgradePrefix}${1000 * seed + index}`, 200))
    const result = sim.run()
    sim.dispose()
    assert.deepEqual(result.violations, [], `seed ${result.seed}`)
    raised += result.faults['versionRaised'] ?? 0
  }
  if (isFullSize) expectCoverage(t, { raised }, ['raised'])
})

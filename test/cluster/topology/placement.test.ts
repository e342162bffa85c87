/**
 * Tests that placements are valid for any members, that changes move little data, and how placement
 * compares with simpler schemes.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  fairShares,
  leastUnevenness,
  type PlacementMember,
  unevennessWarning,
  zoneSpreadOf,
} from '../../../src/cluster/topology/fair-shares.ts'
import { type Placement, placeReplicas } from '../../../src/cluster/topology/placement.ts'
import { Limits } from '../../../src/config.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'
import { movedReplicas } from './moved-replicas.ts'
import { balanceOf, changes, membersOf, placementFigures } from './placement-report.ts'

const memberOf = fc.record({
  weight: fc.constantFrom(0.1, 0.5, 1, 1, 1, 2, 3, 10),
  zone: fc.constantFrom('a', 'a', 'b', 'c', 'd'),
})
const clusterOf = fc.record({
  members: fc.array(memberOf, { minLength: 1, maxLength: 12 }),
  replicationFactor: fc.integer({ min: 1, max: 5 }),
})

const named = (members: readonly Omit<PlacementMember, 'nodeId'>[], first = 0): PlacementMember[] =>
  members.map((member, index) => ({ ...member, nodeId: `node ${first + index}` }))

/** Returns what is wrong with a placement, or undefined. */
function problemOf(
  members: readonly PlacementMember[],
  replicationFactor: number,
  placement: Placement,
  partitions: number = Limits.partitions,
): string | undefined {
  if (placement.length !== partitions) return `${placement.length} lists`
  const byId = new Map(members.map((member) => [member.nodeId, member]))
  const nodes = new Map<string, number>()
  for (const { zone } of members) nodes.set(zone, (nodes.get(zone) ?? 0) + 1)
  const wanted = Math.min(replicationFactor, members.length)
  for (const [partition, list] of placement.entries()) {
    if (list.length !== wanted) return `partition ${partition} has ${list.length} replicas instead of ${wanted}`
    if (new Set(list).size !== list.length) return `partition ${partition} has a node twice`
    if (!list.every((nodeId) => byId.has(nodeId))) return `partition ${partition} has a non-member`
    const zones = new Map<string, number>()
    for (const nodeId of list) {
      const { zone } = byId.get(nodeId)!
      zones.set(zone, (zones.get(zone) ?? 0) + 1)
    }
    // A zone may have two replicas more than another only if the other has no more nodes.
    for (const [zone, count] of nodes) {
      for (const used of zones.values()) {
        const own = zones.get(zone) ?? 0
        if (own < count && used > own + 1) return `partition ${partition} has ${used} in one zone and ${own} in ${zone}`
      }
    }
  }
  return undefined
}

test('fairShares(): shares follow the weights as far as zones and distinct nodes allow', () => {
  const property = fc.property(clusterOf, ({ members, replicationFactor }) => {
    const own = named(members)
    const shares = fairShares(own, replicationFactor)
    const total = Limits.partitions * Math.min(replicationFactor, own.length)
    const sum = [...shares.values()].reduce((all, share) => all + share, 0)
    assert.ok(Math.abs(sum - total) < 1e-6 * total, `${sum} of ${total}`)
    for (const share of shares.values()) assert.ok(share >= 0 && share <= Limits.partitions + 1e-6)
    // Within a zone, shares are proportional to weights, unless a node already has all partitions.
    for (const a of own) {
      for (const b of own) {
        if (a.zone !== b.zone || a.weight > b.weight) continue
        const [light, heavy] = [shares.get(a.nodeId)!, shares.get(b.nodeId)!]
        assert.ok(light <= heavy + 1e-6)
        if (heavy < Limits.partitions - 1e-6) assert.ok(Math.abs(heavy * a.weight - light * b.weight) < 1e-3 * heavy)
      }
    }
  })
  fc.assert(property, { numRuns: Math.ceil(300 * scale) })
  const even = fairShares(membersOf(4, false, 1), 3)
  assert.deepEqual([...even.values()], [768, 768, 768, 768])
  assert.deepEqual(zoneSpreadOf(membersOf(5, false, 2), 3), { replicationFactor: 3, full: 1 })
})

const nodeCounts = [4, 5, 8, 12, 24, 48, 100, 300]

test('placeReplicas(): replicas are distinct, spread over zones, and independent of member order (slow)', () => {
  const property = fc.property(clusterOf, ({ members, replicationFactor }) => {
    const own = named(members)
    const placement = placeReplicas(own, replicationFactor)
    assert.equal(problemOf(own, replicationFactor, placement), undefined)
    assert.deepEqual(placeReplicas([...own].reverse(), replicationFactor), placement)
    assert.deepEqual(
      placeReplicas(own, replicationFactor, placement),
      placement,
      'The same members keep the same placement',
    )
  })
  fc.assert(property, { numRuns: Math.ceil(60 * scale) })
})

test('placeReplicas(): placements stay valid when members, weights, zones or copies change (slow)', () => {
  const change = fc.oneof(
    fc.record({ kind: fc.constant('join' as const), member: memberOf }),
    fc.record({
      kind: fc.constantFrom('leave' as const, 'weigh' as const, 'zone' as const),
      at: fc.nat(),
      member: memberOf,
    }),
    fc.record({ kind: fc.constant('replicationFactor' as const), replicationFactor: fc.integer({ min: 1, max: 5 }) }),
  )
  const property = fc.property(clusterOf, fc.array(change, { minLength: 1, maxLength: 8 }), (cluster, steps) => {
    let { replicationFactor } = cluster
    let members = named(cluster.members)
    let placement = placeReplicas(members, replicationFactor)
    for (const [step, each] of steps.entries()) {
      if (each.kind === 'join') members = [...members, ...named([each.member], 100 + step)]
      else if (each.kind === 'replicationFactor') replicationFactor = each.replicationFactor
      else {
        const at = each.at % members.length
        const changed = {
          ...members[at]!,
          ...(each.kind === 'weigh' ? { weight: each.member.weight } : { zone: each.member.zone }),
        }
        if (each.kind !== 'leave') members = members.with(at, changed)
        else if (members.length > 1) members = members.toSpliced(at, 1)
      }
      placement = placeReplicas(members, replicationFactor, placement)
      assert.equal(problemOf(members, replicationFactor, placement), undefined, `step ${step}`)
    }
  })
  fc.assert(property, { numRuns: Math.ceil(40 * scale) })
})

test('placeReplicas(): the load of each node is within one replica of its fair share (slow)', () => {
  for (const zones of [1, 3]) {
    for (const isMixed of [false, true]) {
      for (const nodes of nodeCounts) {
        const members = membersOf(nodes, isMixed, zones)
        const placement = placeReplicas(members, 3)
        assert.equal(problemOf(members, 3, placement), undefined)
        const shares = fairShares(members, 3)
        for (const [nodeId, load] of balanceOf(placement).loads) {
          assert.ok(Math.abs(load - shares.get(nodeId)!) < 1, `${nodes} nodes: ${load} for ${shares.get(nodeId)}`)
        }
        for (const [nodeId, firsts] of balanceOf(placement).firsts) {
          const share = shares.get(nodeId)! / Math.min(3, nodes)
          assert.ok(Math.abs(firsts - share) < 2, `${nodes} nodes: coordinates ${firsts} for ${share}`)
        }
      }
    }
  }
})

test('placeReplicas(): placements are valid for any number of partitions, also after a join (nightly)', () => {
  for (const partitions of [1, 16, 64, 4096, 16384]) {
    for (const nodes of [1, 2, 3, 7]) {
      const before = membersOf(nodes, false, 2)
      const after = membersOf(nodes + 1, false, 2)
      let placement = placeReplicas(before, 3, undefined, partitions)
      assert.equal(problemOf(before, 3, placement, partitions), undefined)
      placement = placeReplicas(after, 3, placement, partitions)
      assert.equal(problemOf(after, 3, placement, partitions), undefined)
    }
  }
})

test('placeReplicas(): joins, leaves and weight changes move little more than the fair share (nightly)', () => {
  for (const isMixed of [false, true]) {
    for (const nodes of nodeCounts) {
      for (const { name, before, after, fair } of changes(nodes, isMixed)) {
        const first = placeReplicas(before, 3)
        const moved = movedReplicas(first, placeReplicas(after, 3, first))
        assert.ok(moved <= 1.12 * fair + 1, `${name} of ${nodes} nodes moves ${moved}, and ${fair} would be fair`)
      }
    }
  }
})

test('placeReplicas() balances the load better than token rings and rendezvous hashing (slow)', () => {
  const rows = placementFigures([12, 48], Limits.partitions)
  assert.equal(rows.length, 4)
  for (const { ours, tokens, rendezvous } of rows) {
    assert.ok(ours.worst < tokens.worst && ours.worst < rendezvous.worst)
    assert.ok(ours.worst < 1.05)
    for (const moved of [ours.join, ours.leave, ours.weight]) assert.ok(moved! <= 1.05)
  }
})

test('leastUnevenness() gives the smallest possible imbalance, with a warning above 10%', () => {
  for (let members = 3; members <= 1000; members++) {
    const unevenness = leastUnevenness(members, 3)
    if (members < 170) assert.ok(unevenness <= 1.05, `${members} members`)
    if (members < 338) assert.equal(unevennessWarning(members, 3), undefined)
    assert.equal(unevenness > 1.1, unevennessWarning(members, 3) !== undefined)
  }
  assert.equal(leastUnevenness(1, 3), 1)
  assert.match(unevennessWarning(1000, 3)!, /1000 members .* hold 30% more/)
  assert.match(unevennessWarning(338, 3)!, /338 members/)
})

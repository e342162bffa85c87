/**
 * The seeds `heal-N`, in which the cluster gets no help but removals. The number chooses one of the
 * stories below, and the seed everything else. Each story must end with exactly the running nodes as
 * members, and with every key as its clients were promised (bucket-clients.ts). The seeds
 * `heal-short-N` have fewer operations and faults, for tests.
 */

import assert from 'node:assert/strict'
import { isDriver } from '../../../../src/cluster/topology/move-driver.ts'
import { blockedMovesOf } from '../../../../src/cluster/topology/moves.ts'
import { changeReplicationFactor } from '../../../../src/cluster/topology/transitions.ts'
import { sumOfCounts } from '../../../support/counts.ts'
import { lowerLimits } from '../../../support/limits.ts'
import { spaceWaitsOf } from '../checkers/headroom.ts'
import { HistoryViolation } from '../checkers/history.ts'
import type { ClusterSimResult } from '../cluster-sim.ts'
import type { Flags, LifecycleNode } from '../lifecycle/lifecycle-cluster.ts'
import { healAfterMs, purgeMs, UnattendedCluster } from './unattended-cluster.ts'

export const healingPrefix = 'heal-'

export const shortHealingPrefix = 'heal-short-'

const faultsMax = { short: 5, long: 20 }
const plain = (count: number, flags: Flags = {}): Flags[] => new Array(count).fill(flags)
const twoSites = (east: number, west: number): Flags[] => [
  ...plain(east, { site: 'east' }),
  ...plain(west, { site: 'west' }),
]

/** Founds a cluster with short faults, at times with a second site. Returns a node of a site of `size` nodes. */
function victimAmong(run: UnattendedCluster, size: number, loadedKeys = 0): LifecycleNode {
  const { random } = run
  const site = random.chance(1, 4) ? random.pick(['east', 'west']) : undefined
  const nodes = run.foundWith(
    site === undefined ? plain(size) : site === 'east' ? twoSites(size, 3) : twoSites(3, size),
  )
  const victim = random.pick(nodes.filter(({ wanted }) => wanted.site === site))
  run.load(loadedKeys)
  run.faults.begin(victim.sim, faultsMax[run.options.length])
  run.startClients()
  return victim
}

/** Lets a node take writes that no other has and stop. The others then delete most keys. */
function leaveWithOwnWrites(run: UnattendedCluster, node: LifecycleNode): void {
  run.until('it serves', () => node.state === 'serving')
  const mend = run.separate([node])
  run.pass(2500)
  if (node.state === 'serving') run.editAt(node)
  run.pass(1000)
  run.stop(node)
  mend()
  run.pass(1500)
  run.deleteMostAt(run.servingNode())
}

function untilRebuilt(run: UnattendedCluster, node: LifecycleNode): void {
  run.until(`${node.sim.name} has left`, () => run.standingOf(node) !== 'member')
}

function returnForgotten(run: UnattendedCluster, node: LifecycleNode): void {
  run.until('it is forgotten', () => run.standingOf(node) === 'unknown')
  run.deleteMostAt(run.servingNode())
  run.pass(purgeMs)
  run.resume(node)
  run.until('it waits for an operator', () => node.state === 'forgotten')
  run.pass(3000)
  assert.equal(run.standingOf(node), 'unknown', 'returned: a forgotten node has joined by itself')
  run.destroy(node)
}

/** An operator removes a node that is down, in one of the ways that the docs describe. */
function removeByHand(run: UnattendedCluster, node: LifecycleNode): void {
  const { site, name } = node.wanted
  const way = run.random.pick(['remove', 'force', 'replace', 'after its eviction'] as const)
  run.note(`${node.sim.name} is removed: ${way}`)
  const isSpareNeeded = run.running.filter(({ wanted }) => wanted.site === site).length === 3
  if (way === 'replace') run.launch({ site, replaces: name })
  else if (way === 'after its eviction' && isSpareNeeded) run.launch({ site })
  if (way === 'replace' || way === 'after its eviction') untilRebuilt(run, node)
  const isFinal = (): boolean =>
    run.standingOf(node) !== 'evicted' &&
    !run.topology!.members.some(
      ({ nodeId, state, eviction }) => nodeId === node.nodeId && (state !== 'leaving' || eviction),
    )
  // A fault may interrupt the command.
  for (let tries = 1; !isFinal(); tries++) {
    assert.ok(tries < 40, `stuck: ${node.sim.name} cannot be removed`)
    const at = run.servingNode()
    const isUnanimous = at.topology!.members.every(
      ({ nodeId }) => nodeId === node.nodeId || at.sim.node.isAlive(nodeId),
    )
    if (isUnanimous) at.change({ type: 'remove', nodeIds: [node.nodeId], force: way === 'force' })
    run.pass(3000)
  }
  untilRebuilt(run, node)
}

/** Limits the disks of some other nodes in a node's site. Each gets one of these amounts of spare KiB. */
function limitDisksNear(run: UnattendedCluster, node: LifecycleNode, spareKiB: readonly number[]): LifecycleNode[] {
  const near = run.running.filter((other) => other !== node && other.wanted.site === node.wanted.site)
  const limited = run.random.shuffle(near).slice(run.random.below(near.length))
  for (const { sim } of limited) sim.diskLimit.leave(1024 * run.random.pick(spareKiB))
  run.note(`the disks of ${limited.map(({ sim }) => sim.name)} are nearly full`)
  return limited
}

/** Restarts one of the nodes that lack space. Then follows one of the two pieces of advice in the status. */
function provideSpace(run: UnattendedCluster, limited: readonly LifecycleNode[]): void {
  if (run.random.chance(1, 2)) run.resume(limited[0]!)
  run.pass(run.random.pick([0, 3000, 2 * healAfterMs]))
  if (run.random.chance(1, 2)) run.launch({ site: limited[0]!.wanted.site })
  else for (const { sim } of limited) sim.diskLimit.lift()
}

/** Starts the machine of a stopped node without its volume, which makes it an empty node. */
function bootEmpty(run: UnattendedCluster, { wanted: { site, name }, address }: LifecycleNode): LifecycleNode {
  return run.launch({ site, ...run.random.pick<Flags>([{ name, address }, { name, address }, { name }, { address }]) })
}

const stories = {
  // Machines die for good.

  /** Every founder of a site dies, and an empty node takes over in one of the ways that deployments use. */
  replaced(run) {
    const { random } = run
    const { site } = victimAmong(run, random.pick([3, 3, 4])).wanted
    for (const founder of random.shuffle(run.nodes.filter(({ wanted }) => wanted.site === site))) {
      const { name } = founder.wanted
      run.destroy(founder)
      run.pass(random.pick([0, 3000, 1.5 * healAfterMs]))
      run.launch({ site, ...random.pick<Flags>([{}, {}, { name }, { address: founder.address }, { replaces: name }]) })
      run.settle(run.running)
    }
  },
  diesDuringJoin(run) {
    const victim = victimAmong(run, run.random.pick([3, 4]))
    const joiner = run.launch({ site: victim.wanted.site })
    run.until('it joins', () => joiner.isIn(run.topology), 5)
    run.pass(run.random.pick([0, 300, 1000]))
    run.destroy(victim)
  },
  /** The new node may be one that replaces a dead member. Then a third one takes over from it. */
  joinerDies(run) {
    const victim = victimAmong(run, 3)
    const { site, name } = victim.wanted
    const replaces = run.random.chance(1, 2) ? name : undefined
    if (replaces !== undefined) run.destroy(victim)
    const joiner = run.launch({ site, replaces })
    const isHalfway = (): boolean => joiner.isIn(run.topology) && run.topology!.wave !== 0
    run.until('partitions move to it', isHalfway, 5)
    run.destroy(joiner)
    run.pass(run.random.pick([0, 3000, 1.5 * healAfterMs]))
    if (replaces !== undefined) run.launch({ site, ...(run.random.chance(1, 2) && { replaces }) })
  },
  /**
   * Partitions that both nodes share lose their majority, until the second returns. New nodes must
   * not wait for that.
   */
  secondDeath(run) {
    const [first, second] = run.random.shuffle(run.begin(plain(5))) as [LifecycleNode, LifecycleNode]
    run.faults.begin(first.sim, 2)
    run.destroy(first)
    run.untilEvicted(first)
    run.stop(second)
    const joiners = [run.launch(), run.launch()]
    const hasJoined = ({ nodeId }: LifecycleNode): boolean =>
      run.topology!.members.some((member) => member.nodeId === nodeId && member.state === 'normal')
    const isAlive = (nodeId: string): boolean => nodeId !== first.nodeId && nodeId !== second.nodeId
    const blocked = (): readonly string[] => blockedMovesOf(run.topology!, isAlive)?.nodes ?? []
    // Once new replicas serve reads, a wave cannot be rolled back. It then needs the second node.
    const isWaveStuck = (): boolean => run.topology!.wave !== 0 && run.events.nowMs > stuckAtMs && blocked().length > 0
    const stuckAtMs = run.events.nowMs + 200_000
    run.until('the new nodes have joined', () => joiners.every(hasJoined) || isWaveStuck())
    if (run.standingOf(first) === 'member' && blocked().length > 0) assert.ok(blocked().includes(second.nodeId))
    run.resume(second)
  },

  /** A health check restarts the empty node before `heal-after` is over. Another member may be down meanwhile. */
  restartsWhileWaiting(run) {
    const { random } = run
    const isOutage = random.chance(1, 3)
    const [dead, absent] = isOutage ? random.shuffle(run.begin(plain(5))) : [victimAmong(run, 3)]
    run.destroy(dead!)
    if (absent !== undefined) run.stop(absent)
    const heir = bootEmpty(run, dead!)
    for (let starts = 1; !heir.isIn(run.topology); starts++) {
      assert.ok(starts < 40, `stuck: ${heir.sim.name} never replaces ${dead!.sim.name}`)
      run.resume(heir)
      run.pass(random.between(0.4 * healAfterMs, 0.8 * healAfterMs))
    }
    if (absent !== undefined) run.resume(absent)
  },

  // Disks are nearly full.

  /** The data of the dead node would fit, but clients could then no longer write. */
  smallDisks(run) {
    const node = victimAmong(run, 4, 400)
    const limited = limitDisksNear(run, node, [-32, 0, 32])
    // A flush of the load can free as much as the eviction needs.
    for (const { sim } of limited) sim.diskLimit.isRefilled = true
    run.destroy(node)
    run.until(
      'it is due for eviction',
      () => run.nodes.some(({ sim }) => spaceWaitsOf(sim).evicting) || run.evictions.length > 0,
    )
    run.expectWait()
    for (const { sim } of limited) sim.diskLimit.isRefilled = false
    provideSpace(run, limited)
  },
  /** Other files take the space after the eviction was decided. */
  disksFill(run) {
    const node = victimAmong(run, run.random.pick([4, 5]), 400)
    run.destroy(node)
    run.untilEvicted(node)
    const limited = limitDisksNear(run, node, [0, 32, 64, 128])
    run.untilMovesWaitForSpace()
    provideSpace(run, limited)
  },

  // Machines return.

  /** A node returns with degraded writes and edits of deleted keys: during the rebuild, or after it. */
  returns(run) {
    const node = victimAmong(run, run.random.pick([4, 4, 5]))
    leaveWithOwnWrites(run, node)
    run.untilEvicted(node)
    run.pass(run.random.pick([0, 200, 600, 1500]))
    run.resume(node)
  },
  returnsLate(run) {
    const node = victimAmong(run, 4)
    leaveWithOwnWrites(run, node)
    untilRebuilt(run, node)
    run.deleteMostAt(run.servingNode())
    run.pass(purgeMs)
    run.resume(node, run.random.chance(1, 3) ? { address: 'elsewhere' } : {})
  },
  /** The node runs all the time, and serves its own clients. */
  isCutOff(run) {
    const node = victimAmong(run, 4)
    const mend = run.separate([node])
    untilRebuilt(run, node)
    run.deleteMostAt(run.servingNode(node))
    run.pass(run.random.pick([0, purgeMs]))
    mend()
    run.until('it is back', () => run.standingOf(node) === 'member')
  },
  comesAndGoes(run) {
    const node = victimAmong(run, 4)
    const beganMs = run.events.nowMs
    for (let left = 4; left > 0; left--) {
      run.stop(node)
      run.pass(run.random.pick([0.3, 1.2, 1.6]) * healAfterMs)
      run.resume(node)
      run.pass(run.random.pick([200, 2000, 5000]))
    }
    const most = (run.events.nowMs - beganMs) / healAfterMs
    assert.ok(run.evictions.length <= most, `evicted: ${run.evictions.length} times in ${most} periods`)
  },
  /** An empty node has taken its name. It hands over its writes, and stays out while that node runs. */
  losesItsName(run) {
    const node = victimAmong(run, run.random.pick([3, 4]))
    leaveWithOwnWrites(run, node)
    const heir = run.launch({ site: node.wanted.site, name: node.wanted.name })
    run.until('the new node has its name', () => heir.isIn(run.topology))
    run.pass(run.random.pick([0, purgeMs]))
    run.resume(node)
    run.until('it has handed over its data', () => node.state === 'rejoining')
    run.pass(healAfterMs)
    assert.equal(run.standingOf(node), 'evicted')
    using _ = lowerLimits({ rejoinMsMax: 1000 })
    run.until('its day is over', () => node.state === 'removed' && run.standingOf(node) !== 'evicted')
    run.stop(node)
    node.retire()
  },
  /** A machine boots without its volume, and replaces its old node. The volume is back during the rebuild, or later. */
  unmounted(run) {
    const node = victimAmong(run, run.random.pick([3, 3, 4]))
    leaveWithOwnWrites(run, node)
    const empty = bootEmpty(run, node)
    run.until('the empty node has joined', () => empty.isIn(run.topology))
    run.pass(run.random.pick([0, 300, 1000, 5000]))
    if (run.random.chance(1, 2)) {
      run.deleteMostAt(run.servingNode(empty))
      run.pass(purgeMs)
    }
    run.destroy(empty)
    run.resume(node)
  },
  /** The partitions that the two nodes share cannot move until the volumes are back. */
  twoUnmounted(run) {
    const nodes = run.random.shuffle(run.begin(plain(7))).slice(0, 2)
    for (const node of nodes) run.stop(node)
    const empty = nodes.map((node) => bootEmpty(run, node))
    run.until('an empty node has joined', () => empty.some((node) => node.isIn(run.topology)))
    run.pass(run.random.pick([0, 5000, 80_000]))
    for (const node of empty) run.destroy(node)
    for (const node of nodes) run.resume(node)
  },
  /** The node returns after the tombstones are gone, so it must hand over nothing. */
  isForgotten(run) {
    using _ = lowerLimits({ rejoinMsMax: 1000 })
    const node = victimAmong(run, 4)
    leaveWithOwnWrites(run, node)
    returnForgotten(run, node)
  },

  // Machines return that an operator has removed.

  /** The node hands over its writes, which meet the tombstones of deleted keys, and stays out. */
  removedReturns(run) {
    const node = victimAmong(run, run.random.pick([3, 4]))
    leaveWithOwnWrites(run, node)
    removeByHand(run, node)
    run.deleteMostAt(run.servingNode())
    run.pass(run.random.pick([0, purgeMs, purgeMs]))
    run.resume(node)
    run.until('it has handed over its data', () => node.state === 'removed')
    assert.deepEqual(run.topology!.removedWithData, [], 'held: tombstones still wait for it')
    run.pass(3000)
    assert.equal(run.standingOf(node), 'removed', 'returned: a removed node has joined by itself')
    run.stop(node)
    node.retire()
  },
  /** The node returns after its day, so it must hand over nothing. */
  removedIsForgotten(run) {
    const node = victimAmong(run, run.random.pick([3, 4]))
    leaveWithOwnWrites(run, node)
    removeByHand(run, node)
    using _ = lowerLimits({ rejoinMsMax: 1000 })
    returnForgotten(run, node)
  },

  // Nothing may be evicted.

  noSpareNode(run) {
    const node = run.random.pick(run.begin(plain(3)))
    run.stop(node)
    run.expectWait('tooFewNodes')
    run.resume(node)
  },
  /** The nodes return one by one, long after `heal-after`. */
  outage(run) {
    // A driver that has restarted would not know how long the other node has been down.
    const followers = run.begin(plain(5)).filter(({ topology, sim }) => !isDriver(topology!, sim.nodeId, () => true))
    const lost = run.random.shuffle(followers).slice(0, 2)
    for (const node of lost) run.stop(node)
    run.expectWait('outage')
    for (const node of lost) {
      run.resume(node)
      run.pass(4000)
    }
  },
  siteOutage(run) {
    const site = run.random.pick(['east', 'west'])
    const lost = run.begin(twoSites(4, 4)).filter(({ wanted }) => wanted.site === site)
    const mend = run.separate(lost)
    run.expectWait('outage')
    mend()
  },
  /** The zone is too small for its loss to count as an outage. */
  zoneOutage(run) {
    const zones = run.random.pick([
      ['a', 'a', 'b', 'c'],
      ['a', 'a', 'a', 'b', 'b', 'b', 'c', 'c'],
    ])
    const lost = run
      .begin(run.random.shuffle(zones).map((zone) => ({ zone })))
      .filter(({ wanted }) => wanted.zone === 'c')
    const mend = run.separate(lost)
    run.expectWait('fewerZones')
    mend()
  },
  /** The driver cannot reach a node in one direction or both, or the node gets no message at all. */
  brokenLink(run) {
    const nodes = run.begin(plain(4))
    const driver = nodes.find(({ nodeId }) => nodeId === run.topology!.voters[0])!
    const node = run.random.pick(nodes.filter((other) => other !== driver))
    const mend = run.random.pick([
      () => run.cut([[driver, node]]),
      () => run.cut([[node, driver]]),
      () => run.separate([node], [driver]),
      () => run.cut(nodes.map((other) => [other, node])),
    ])()
    run.expectWait('stillReached')
    mend()
  },
  twoReplicas(run) {
    const node = run.random.pick(run.begin(plain(3), (before) => changeReplicationFactor(before, 2)))
    run.stop(node)
    run.expectWait('needsForce')
    run.resume(node)
  },
  /** All nodes are down for long, and then start within seconds. */
  restartOfAll(run) {
    const nodes = run.random.shuffle(run.begin(plain(run.random.pick([4, 5]))))
    for (const node of nodes) run.stop(node)
    run.pass(3 * healAfterMs)
    for (const node of nodes) {
      run.resume(node)
      run.pass(run.random.pick([0, 1000, 4000]))
    }
    run.expectWait()
  },
  rollingRestart(run) {
    for (const node of run.random.shuffle(run.begin(plain(4)))) {
      node.sim.stop()
      run.pass(healAfterMs / 2)
      run.resume(node)
      run.until('it serves', () => node.state === 'serving')
    }
  },
  /** While one node restarts, the clocks of some or all jump by days, or the driver is paused. */
  timeJumps(run) {
    const nodes = run.begin(plain(4))
    const driver = nodes.find(({ nodeId }) => nodeId === run.topology!.voters[0])!
    const node = run.random.pick(nodes.filter((other) => other !== driver))
    run.stop(node)
    run.pass(3000)
    const isPause = run.random.chance(1, 3)
    if (isPause) for (const { sim } of nodes) sim.isUp && sim.pause(3 * healAfterMs)
    else for (const { sim } of run.random.pick([[driver], nodes])) sim.jumpClock(run.random.pick([2, 40]) * 86_400_000)
    run.pass((isPause ? 3 * healAfterMs : 0) + 2000)
    run.resume(node)
    run.expectWait()
  },
} satisfies Record<string, (run: UnattendedCluster) => void>

export type HealingStory = keyof typeof stories
export const healingStories = Object.keys(stories) as HealingStory[]
/** These stories lose machines. */
const losing: readonly HealingStory[] = [
  ...healingStories.slice(0, healingStories.indexOf('returns')),
  'unmounted',
  'twoUnmounted',
  'isForgotten',
  'removedIsForgotten',
]
/** The stories from here on must end without any eviction. */
const firstQuiet = healingStories.indexOf('noSpareNode')

export function storyOf(seed: string): HealingStory {
  return healingStories[Number(/\d+$/.exec(seed)?.[0] ?? 0) % healingStories.length]!
}

/** Runs a seed such as `heal-42`. */
export function runUnattended(seed: string): ClusterSimResult {
  const beganMs = performance.now()
  const story = storyOf(seed)
  const index = healingStories.indexOf(story)
  const length = seed.startsWith(shortHealingPrefix) ? 'short' : 'long'
  using run = new UnattendedCluster(seed, { length, losesMachines: losing.includes(story) })
  const violations: string[] = []
  try {
    stories[story](run)
    run.end()
    assert.ok(index < firstQuiet || run.evictions.length === 0, `evicted: ${run.evictions[0]?.sim.name} had to stay`)
  } catch (error) {
    const what =
      error instanceof assert.AssertionError || error instanceof HistoryViolation
        ? error.message
        : (error as Error).stack
    violations.push([what, `in the story "${story}"`, ...run.history].join('\n  '))
  }
  const sum = (of: 'finished' | 'acked'): number => run.clients.reduce((total, { clients }) => total + clients[of], 0)
  return {
    seed,
    nodes: run.nodes.length,
    ops: sum('finished'),
    acked: sum('acked'),
    faults: run.faults.counts,
    evictions: run.evictions.length,
    declarations: sumOfCounts(run.nodes.map(({ sim }) => sim.declarations)),
    settledReads: {},
    coldReads: {},
    hash: run.hash.hex,
    violations,
    simulatedSeconds: Math.round(run.events.nowMs) / 1000,
    wallSeconds: Math.round(performance.now() - beganMs) / 1000,
  }
}

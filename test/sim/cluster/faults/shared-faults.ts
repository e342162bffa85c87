/** The faults of networks, processes, disks and clocks, for any simulated cluster. fault-kinds.ts describes them. */

import type { NetworkFaults } from '../sim-network.ts'
import type { SimNode } from '../sim-node.ts'
import { drawAbsenceMs, type Fault, type FaultTarget } from './fault.ts'
import { cutsOf, partitionShapes } from './partition-shapes.ts'

/** Ranges of clock jumps, from the furthest back to the furthest ahead. */
const jumpsMs = [2000, 7_200_000, 172_800_000]
/** Two clocks then differ by less than `ClusterLimits.clockOffsetMsMax`. */
const offsetMsMaxDefault = 240
/** With this pause between leaps, no idempotency key expires while its client repeats the write. */
const leapMs = { least: 65_000, most: 125_000, pause: 4000 }
/** Delays of slow links: below and above the time after which a node asks another replica. */
const lagsMs = [20, 60, 250, 600]

/** Returns a fault that sets one property of the network. */
function networkFault(property: keyof NetworkFaults, values: readonly number[]): Fault {
  return {
    strike: ({ network, random }) => {
      network.faults[property] = random.pick(values)
    },
    end: ({ network }) => {
      network.faults[property] = 0
    },
  }
}

export const networkFaults = {
  loss: networkFault('lossOneIn', [0, 2, 3, 10]),
  repeat: networkFault('repeatOneIn', [0, 2, 5, 50]),
  flip: networkFault('flipOneIn', [0, 0, 5, 40]),
  // Each message has its own delay, so messages overtake each other.
  delay: networkFault('delayMsMax', [0, 50, 400]),
  late: networkFault('lateOneIn', [0, 0, 10, 50]),
  lag: { strike: lagSome, end: ({ network }) => network.endLags() },
  clog: { strike: clogSome },
  partition: { strike: cutSome },
} satisfies Record<string, Fault>

const processFaults = {
  kill: { strike: (sim, node) => sim.stop(node, () => node.kill()) },
  power: { strike: (sim, node) => sim.stop(node, () => node.cutPower()) },
  blackout: {
    strike: (sim) => {
      for (const node of sim.nodes) sim.stop(node, () => node.cutPower())
    },
  },
  shard: { strike: (_, node) => node.restartShard(false) },
  pause: {
    strike: (sim, node) => {
      if (node.isUp) node.pause(drawAbsenceMs(sim, 4000))
    },
  },
  busy: {
    strike: ({ random, events }, node) => {
      node.refusalOneIn = random.pick([2, 5, 50])
      events.after(random.fraction() * 3000, () => {
        node.refusalOneIn = 0
      })
    },
    end: ({ nodes }) => {
      for (const node of nodes) node.refusalOneIn = 0
    },
  },
} satisfies Record<string, Fault>

const diskFaults = {
  lostPages: { isForVictim: true, strike: (_, node) => node.restartShard(true) },
  lostWrites: { isForVictim: true, strike: processFaults.power.strike },
  lostDisk: { isForVictim: true, strike: (sim, node) => sim.stop(node, () => node.loseDisk()) },
  oldSnapshot: { isForVictim: true, strike: (sim, node) => takeOrRestoreSnapshot(sim, node, false) },
  oldImage: { isForVictim: true, strike: (sim, node) => takeOrRestoreSnapshot(sim, node, true) },
  newDisks: {
    strike: (sim) => {
      for (const moved of sim.nodes.filter(({ isUp }) => isUp && sim.random.chance(3, 4))) {
        sim.stop(moved, () => moved.kill())
        moved.moveDirectory()
      }
    },
  },
  // If the node detects the damage at a start, or still has some at the end, it gets an empty disk.
  bitRot: {
    isForVictim: true,
    strike: (sim, node) => {
      if (node.isUp && node.rot()) sim.stop(node, () => node.kill())
    },
    end: ({ nodes }) => {
      for (const node of nodes) if (node.isRotten) node.loseDisk()
    },
  },
  // Reads, compactions or a scrub detect the damage.
  damage: {
    isForVictim: true,
    strike: (sim, node) => {
      if (node.damageTable() && sim.random.chance(1, 2)) sim.stop(node, () => node.kill())
    },
  },
  diskFull: {
    strike: ({ random, events }, { disk, diskLimit }) => {
      disk.capacityBytes = disk.usedBytes + random.below(4096)
      events.after(random.fraction() * 3000, () => {
        disk.capacityBytes = diskLimit.capacityBytes
      })
    },
    end: ({ nodes }) => {
      for (const { disk, diskLimit } of nodes) disk.capacityBytes = diskLimit.capacityBytes
    },
  },
  smallDisk: {
    strike: ({ random, events }, { diskLimit }) => {
      diskLimit.leave(random.pick([-16, 0, 8, 24, 64]) * 1024)
      events.after(random.fraction() * 20_000, () => diskLimit.lift())
    },
    end: ({ nodes }) => {
      for (const { diskLimit } of nodes) diskLimit.lift()
    },
  },
  diskError: {
    strike: (_, node) => {
      if (node.isUp) node.failDisk()
    },
    end: ({ nodes }) => {
      for (const { disk } of nodes) disk.heal()
    },
  },
} satisfies Record<string, Fault>

const clockFaults = {
  skew: {
    strike: ({ random }, node) =>
      node.jumpClock(
        (random.fraction() - 0.5) * random.pick(jumpsMs),
        random.pick([1, 0.9 + random.fraction() * 0.2, 0.5 + random.fraction() * 1.5]),
      ),
  },
  offset: {
    strike: ({ random, options }, node) => {
      const offsetMs = (2 * random.fraction() - 1) * (options.offsetMsMax ?? offsetMsMaxDefault)
      node.jumpClock(offsetMs - node.offsetMs)
    },
  },
  leap: {
    strike: (sim) => {
      if (sim.events.nowMs >= (sim.leaps.at(-1)?.atMs ?? -Infinity) + leapMs.pause) leap(sim)
    },
  },
} satisfies Record<string, Fault>

export const sharedFaults = { ...networkFaults, ...processFaults, ...diskFaults, ...clockFaults }

/** Calls the `end` of each fault of a table. */
export function endFaults<Target>(sim: Target, faults: Readonly<Record<string, Fault<Target>>>): void {
  for (const { end } of Object.values(faults)) end?.(sim)
}

function lagSome(sim: FaultTarget): void {
  const { random, network, nodes } = sim
  const slowMs = random.pick(lagsMs)
  for (const from of nodes) {
    for (const to of nodes)
      network.lag(
        sim.addressOf(from),
        sim.addressOf(to),
        random.chance(1, sim.options.lagOneIn ?? 3) ? slowMs * 4 ** (random.fraction() - 0.5) : 0,
      )
  }
}

export function leap(sim: FaultTarget): void {
  const byMs = sim.random.between(leapMs.least, leapMs.most)
  sim.leaps.push({ atMs: sim.events.nowMs, byMs })
  for (const node of sim.nodes) node.leap(byMs)
}

/** Takes a snapshot of a node's disk, or restores the earlier one, which loses all later writes. */
function takeOrRestoreSnapshot(sim: FaultTarget, node: SimNode, isUnnoticed: boolean): void {
  if (!node.isUp) return
  if (!node.hasSnapshot || sim.random.chance(1, 3)) node.takeSnapshot()
  else sim.stop(node, () => node.restoreSnapshot(isUnnoticed))
}

/** Clogs one link, or all links of a node, which become free one after the other. */
function clogSome(sim: FaultTarget, node: SimNode): void {
  const { random, network } = sim
  const address = sim.addressOf(node)
  const others = sim.nodes.filter((other) => other !== node).map((other) => sim.addressOf(other))
  const clogged = random.chance(1, 2) ? others : [random.pick(others.length > 0 ? others : [address])]
  for (const other of clogged) {
    network.clog(address, other, drawAbsenceMs(sim, 1500))
    if (random.chance(1, 2)) network.clog(other, address, drawAbsenceMs(sim, 1500))
  }
}

/** Cuts some links, and mends them after a while. */
function cutSome(sim: FaultTarget): void {
  const { random, nodes } = sim
  const shape = random.pick(partitionShapes)
  if (shape === 'mend') return sim.cut([])()
  const named = (name: string): SimNode => nodes.find((node) => node.name === name)!
  const links = cutsOf(shape, random.shuffle(nodes.map(({ name }) => name)))
  const mend = sim.cut(links.map(([from, to]) => [named(from), named(to)]))
  sim.events.after(200 + random.fraction() * 4000, mend)
}

/** Checks that repair comes to rest in a cluster that has no faults and no requests. */
import assert from 'node:assert/strict'
import type { ClusterSim } from '../cluster-sim.ts'
import type { SimNode } from '../sim-node.ts'

/** Longer than an exchange waits for a response, and than the pause after it has failed. */
const restMs = 5000
const stepMs = 500

/**
 * Advances time until repair has rested for some seconds. In that time, each node must prove all
 * its replicas equal to those of the other nodes. No exchange may fail or find a difference, and no
 * node may read from its disk, except in the background.
 */
export function passUntilRepairRests(sim: ClusterSim, limitMs: number): void {
  const { events } = sim
  const endMs = events.nowMs + limitMs
  const nodes = sim.nodes.filter(({ isUp }) => isUp)
  const activity = (): string => nodes.map(activityOf).join('; ')
  const restFromNow = () => ({
    activity: activity(),
    untilMs: events.nowMs + restMs,
    clocksMs: nodes.map(({ clock }) => clock.epochMs()),
  })
  for (let rest = restFromNow(); ; ) {
    sim.pass(stepMs)
    if (activity() !== rest.activity) rest = restFromNow()
    const isEqual = nodes.every((node, index) => isEqualSince(node, rest.clocksMs[index]!))
    if (isEqual && events.nowMs >= rest.untilMs) return
    assert.ok(events.nowMs < endMs, `Repair does not come to rest: ${rest.activity}`)
  }
}

function activityOf({ name, reads, node }: SimNode): string {
  const { exchanges, tracker, hints } = node.repair
  const ended = `${exchanges.differing} exchanges that differed, ${exchanges.partial} that failed`
  return `${name} has read ${reads.foregroundBytes} bytes, had ${ended}, has ${tracker.dirtyCount} dirty pairs and ${hints.count} hints`
}

function isEqualSince({ node }: SimNode, epochMs: number): boolean {
  const { backlogs, replicaManager, tracker, hints } = node.repair
  const withData = backlogs.repairStatus().filter(({ partition }) => replicaManager.isTouched(partition))
  return tracker.dirtyCount + hints.count === 0 && withData.every(({ equalAsOfMs = 0 }) => equalAsOfMs >= epochMs)
}

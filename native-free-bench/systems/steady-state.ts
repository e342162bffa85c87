/** Waits until a cluster is worth measuring: healthy, without background work, and with compiled code. */
import { setTimeout as delay } from 'node:timers/promises'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { threadMicrosOf, threadTimesOf } from '../harness/thread-times.ts'
import { readWork, workBetween } from './node-usage.ts'
import type { SunwiseNode } from './sunwise-servers.ts'

const pollMs = 1000
const statusTimeoutMs = 10_000
/** Gossip and the comparison of equal replicas read far less, and a compaction far more. */
const restingBytesPerSecondMax = 1e6
/** V8's helper threads take a quarter of the CPU time of a new node, and this share of a warm one. */
const warmCompilerShareMax = 0.05

/** Polls until `obstacleOf` finds nothing. Throws its last finding if `signal` aborts first. */
async function untilNo(obstacleOf: () => Promise<string | undefined>, signal: AbortSignal): Promise<void> {
  for (;;) {
    const obstacle = await obstacleOf().catch((error: Error) => error.message)
    if (obstacle === undefined) return
    if (signal.aborted) throw new Error(`The time limit has passed. ${obstacle}`)
    await delay(pollMs)
  }
}

async function obstacleToHealth(members: readonly SunwiseNode[]): Promise<string | undefined> {
  for (const { origin } of members) {
    const response = await fetch(`${origin}/v1/status`, { signal: AbortSignal.timeout(statusTimeoutMs) })
    const { health, summary, nodes } = (await response.json()) as ClusterStatus
    if (health !== 'ok' || nodes.length !== members.length) return `The status says: ${summary}`
  }
  return undefined
}

/**
 * Resolves when each of `members` reports that the cluster has that many nodes, and that all is
 * well. All nodes are then up, all hints are delivered, and no partition moves or waits for its
 * hand-over.
 */
export function untilHealthy(members: readonly SunwiseNode[], signal: AbortSignal): Promise<void> {
  return untilNo(() => obstacleToHealth(members), signal)
}

/**
 * Resolves when a cluster without requests is healthy, and its nodes have read next to nothing for
 * `quietMs`. Compactions and repair both read. The scrub does not count, because it never ends.
 */
export function untilAtRest(members: readonly SunwiseNode[], quietMs: number, signal: AbortSignal): Promise<void> {
  const bytesPerSecondOf = async (node: SunwiseNode): Promise<number> => {
    const before = await readWork(node)
    await delay(quietMs)
    const { readBytes, scrubbedBytes } = workBetween(before, await readWork(node))
    return (1000 * (readBytes - scrubbedBytes)) / quietMs
  }
  return untilNo(async () => {
    const most = Math.max(...(await Promise.all(members.map(bytesPerSecondOf))))
    if (most > restingBytesPerSecondMax) return `A node still reads ${Math.round(most / 1e6)} MB per second.`
    return obstacleToHealth(members)
  }, signal)
}

/**
 * Warms up a long run: calls `sendLoad` until V8 has compiled the nodes' code, or until `signal`
 * aborts. Returns the share of the CPU time that V8's helper threads took during the last call.
 */
export async function warmUp(
  nodes: readonly SunwiseNode[],
  sendLoad: () => Promise<unknown>,
  signal: AbortSignal,
): Promise<number> {
  const pids = nodes.map(({ pid }) => pid)
  for (;;) {
    const before = threadTimesOf(pids)
    await sendLoad()
    const { main, compiler, other } = threadMicrosOf(pids, before)
    const share = compiler / (main + compiler + other)
    if (share <= warmCompilerShareMax || signal.aborted) return share
  }
}

/**
 * A client works with three nodes, of which one is paused for most of the time, like a process on
 * an overloaded machine. A round has one phase without pauses and one with them.
 */
import { setTimeout as delay } from 'node:timers/promises'
import type { Measurement } from '../case.ts'
import type { Hosted } from '../isolate.ts'
import { Histogram } from '../load/histogram.ts'
import { ClusterClient, type ClusterClientOptions, disturbance } from './cluster-client.ts'

const stillMs = 40
const runningMs = 10

export async function open(options: ClusterClientOptions): Promise<Hosted> {
  const client = await ClusterClient.open(options)
  let slowed = 0
  const run = async (): Promise<Measurement> => {
    const node = client.nodes[slowed++ % client.nodes.length]!
    const undisturbed = new Histogram()
    const disturbed = new Histogram()
    const failedAtMs: number[] = []
    const beganMs = performance.now()
    let operations = await client.phase(undisturbed, failedAtMs)
    let isOver = false
    const slowing = (async () => {
      while (!isOver) {
        node.pause()
        await delay(stillMs)
        node.resume()
        await delay(runningMs)
      }
    })()
    operations += await client.phase(disturbed, failedAtMs)
    isOver = true
    await slowing
    const counts = { ...disturbance(undisturbed, disturbed), failures: failedAtMs.length }
    return { value: (operations * 1000) / (performance.now() - beganMs), operations, counts }
  }
  return { run, totals: () => client.totals(), close: () => client.close() }
}

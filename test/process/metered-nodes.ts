/** Server processes whose work is counted in bytes, which do not depend on the speed of the machine. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { type Counts, sumOfCounts } from '../support/counts.ts'
import { until } from '../support/wait.ts'
import type { ServerProcess } from './server-process.ts'

/** Bytes of all nodes together. `read` covers files and sockets, and `compacted` is what compactions wrote. */
export type Work = { readonly read: number; readonly compacted: number }

/** Nodes are quiet if each reads less than `bytes` within `ms`. */
const quiet = { ms: 1000, bytes: 200_000 }

function procFigure({ pid }: ServerProcess, file: string, name: string): number {
  return Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(readFileSync(`/proc/${pid}/${file}`, 'utf8'))![1])
}

/** Returns the sum of a metric over all its labels. */
export async function metricOf(server: ServerProcess, name: string): Promise<number> {
  const text = (await server.request('GET', '/metrics')).body.toString()
  const rows = [...text.matchAll(new RegExp(`^sunwise_${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))]
  assert.ok(rows.length > 0, `There is no metric ${name}`)
  return rows.reduce((sum, [, value]) => sum + Number(value), 0)
}

export class MeteredNodes {
  /** The nodes that run, by name. */
  readonly running = new Map<string, ServerProcess>()
  /** The highest resident memory of any process so far. */
  peakBytes = 0
  /** The latest counts of each process, also of those that have ended. */
  readonly #counts = new Map<ServerProcess, Counts>()
  readonly #limitMs: number

  constructor(limitMs: number) {
    this.#limitMs = limitMs
  }

  get all(): readonly ServerProcess[] {
    return [...this.running.values()]
  }

  async kill(name: string): Promise<void> {
    await this.#count()
    await this.running.get(name)!.kill()
    this.running.delete(name)
  }

  until(what: string, holds: () => boolean | Promise<boolean>, explain = () => this.#logs()): Promise<void> {
    return until(what, holds, { limitMs: this.#limitMs, explain })
  }

  /** Waits until all members are up and have no long-running work. */
  untilSettled(): Promise<void> {
    let status: ClusterStatus
    const isSettled = async (): Promise<boolean> => {
      // The status asks every node, so asking all the time would slow them down.
      await delay(250)
      status = JSON.parse((await this.all[0]!.request('GET', '/v1/status')).body.toString())
      const isUp = status.nodes.every(({ liveness, state }) => liveness === 'up' && state !== 'leaving')
      return isUp && status.tasks.length === 0
    }
    return this.until('all nodes are up and have no task', isSettled, () => JSON.stringify(status))
  }

  #logs(): string {
    return this.all.map(({ stderr }) => stderr.slice(-2000)).join('\n')
  }

  /** Runs `step`, and returns the work of the nodes until they are quiet again. */
  async measure(step: () => Promise<void>): Promise<Work> {
    const before = await this.#count()
    await step()
    let after = await this.#count()
    await this.until('the nodes are quiet', async () => {
      const earlier = after
      await delay(quiet.ms)
      // A compaction counts its bytes at its end, which comes long after its last read.
      const running = await Promise.all(this.all.map((server) => metricOf(server, 'shard_compactions_running')))
      after = await this.#count()
      return running.every((count) => count === 0) && after.read - earlier.read < quiet.bytes * this.running.size
    })
    return { read: after.read - before.read, compacted: after.compacted - before.compacted }
  }

  async #count(): Promise<Work> {
    for (const server of this.all) {
      const compacted = await metricOf(server, 'shard_compacted_bytes_total')
      this.#counts.set(server, { read: procFigure(server, 'io', 'rchar'), compacted })
      this.peakBytes = Math.max(this.peakBytes, 1024 * procFigure(server, 'status', 'VmHWM'))
    }
    const { read = 0, compacted = 0 } = sumOfCounts([...this.#counts.values()])
    return { read, compacted }
  }
}

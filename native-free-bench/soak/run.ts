/**
 * Runs a soak: fills three nodes, measures their peak, and sends a fixed rate while a fourth joins.
 * Once that load runs, a failure of the cluster is recorded and does not end the run.
 */
import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as delay } from 'node:timers/promises'
import { Limits, residentBytesMax } from '../../src/config.ts'
import { describeEnvironment } from '../harness/machine.ts'
import { rounded } from '../harness/statistics.ts'
import { Histogram } from '../load/histogram.ts'
import { SustainedLoad } from '../load/sustained-load.ts'
import { readMetric, readUsage } from '../systems/node-usage.ts'
import { unpipelined } from '../systems/server-under-load.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { appendLine, periods, type Recording, readRecording, type Sample } from './recording.ts'
import { recordBytes, Workload } from './workload.ts'

export type SoakOptions = {
  /** For the nodes' data. */
  readonly directory: string
  /** An empty directory for samples.jsonl and nodes.log. */
  readonly output: string
  readonly durationMs: number
  readonly records: number
  readonly shards: number
  readonly memoryMiB: number
  /** Duration of the warm-up, and then of the measurement of the peak. */
  readonly peakMs: number
  /** The fixed rate, as a share of the peak. */
  readonly peakShare: number
  readonly print: (line: string) => void
}

/** A slow machine gets less data. The report says how much. */
const fillMsMax = (durationMs: number): number => Math.max(150_000, durationMs / 8)
const sampleMsMax = 10_000
const pollMs = 1000
/** A join that outlasts the load gets this much more time. */
const joinGraceMs = 120_000

export async function runSoak(options: SoakOptions): Promise<Recording> {
  const environment = describeEnvironment()
  const flags = [
    `--shards=${options.shards}`,
    `--memory=${options.memoryMiB}mb`,
    `--repair-rate=${Limits.repairBytesPerSecondDefault / 2 ** 20}mb`,
  ]
  const cluster = await Cluster.found(options.directory, { flagsOf: () => flags })
  try {
    for (const index of cluster.nodes.keys()) saveLog(cluster, index, options.output)
    const workload = new Workload()
    const startMs = performance.now()
    const endpoints = cluster.nodes.map(({ origin }) => origin)
    const records = await workload.fill(endpoints, options.records, fillMsMax(options.durationMs))
    options.print(
      `Wrote ${records} of ${options.records} records in ${Math.round((performance.now() - startMs) / 1000)} s`,
    )
    await untilHintsDelivered(cluster, options.peakMs)
    using load = new SustainedLoad(cluster.ports, workload.next)
    const peak = await measurePeak(load, options)
    return await new Soak(cluster, load, { ...options, records }).run(peak, environment)
  } finally {
    await cluster.processes.close()
  }
}

function saveLog(cluster: Cluster, index: number, output: string): void {
  const lines = createInterface(cluster.nodes[index]!.log)
  lines.on('line', (line) => appendFileSync(join(output, 'nodes.log'), `node ${index + 1}: ${line}\n`))
}

/** The fill may leave a replica behind. Its catching up would lower the peak. */
async function untilHintsDelivered({ nodes }: Cluster, waitMsMax: number): Promise<void> {
  const deadlineMs = performance.now() + waitMsMax
  for (const node of nodes) {
    const hasHints = async (): Promise<boolean> => (await readMetric(node, 'sunwise_hints').catch(() => 1)) > 0
    while (performance.now() < deadlineMs && (await hasHints())) await delay(pollMs)
  }
}

/** Returns the successful requests per second at full speed. */
async function measurePeak(load: SustainedLoad, { peakMs, print }: SoakOptions): Promise<number> {
  let perSecond = 0
  for (const phase of ['Warm-up', 'Peak']) {
    const startMs = performance.now()
    const ended = load.closedLoop(peakMs, unpipelined.inFlight)
    // Waiting for the slowest of the last requests would lower the rate.
    await delay(peakMs)
    const { successes, failures } = load.takeInterval()
    perSecond = Math.ceil((1000 * successes) / (performance.now() - startMs))
    await ended
    const failed = failureLines([...failures, ...load.takeInterval().failures])
    print([`${phase}: ${perSecond} op/s`, ...failed].join('\n'))
  }
  if (perSecond === 0) throw new Error('No request succeeded while the peak was measured')
  return perSecond
}

class Soak {
  readonly #cluster: Cluster
  readonly #load: SustainedLoad
  readonly #options: SoakOptions
  readonly #path: string
  readonly #startMs = performance.now()

  constructor(cluster: Cluster, load: SustainedLoad, options: SoakOptions) {
    this.#cluster = cluster
    this.#load = load
    this.#options = options
    this.#path = join(options.output, 'samples.jsonl')
  }

  async run(peakPerSecond: number, environment: string): Promise<Recording> {
    const { durationMs, records, memoryMiB, peakShare, print } = this.#options
    const perSecond = Math.ceil(peakShare * peakPerSecond)
    const memoryBytes = memoryMiB * 2 ** 20
    appendLine(this.#path, {
      type: 'setup',
      environment,
      startedAt: new Date().toISOString(),
      seconds: durationMs / 1000,
      records,
      liveBytes: records * recordBytes,
      memoryBytes,
      residentBytesMax: residentBytesMax(memoryBytes),
      peakPerSecond,
      perSecond,
    })
    await Promise.all([
      this.#sample(this.#load.openLoop(durationMs, perSecond)),
      this.#joinHalfway().catch((error: unknown) => print(`The join failed: ${error}`)),
    ])
    return readRecording(this.#path)
  }

  get #elapsedMs(): number {
    return performance.now() - this.#startMs
  }

  get #second(): number {
    return Math.round(this.#elapsedMs / 100) / 10
  }

  async #sample(loadEnded: Promise<void>): Promise<void> {
    const { durationMs, print } = this.#options
    const perPeriod = Math.ceil(durationMs / periods / sampleMsMax)
    const count = periods * perPeriod
    const periodLatency = new Histogram()
    let previousMs = 0
    for (let index = 0; index < count; index++) {
      await delay(Math.max(1, ((index + 1) * durationMs) / count - this.#elapsedMs))
      if (index === count - 1) await loadEnded
      const { successes, latency, failures } = this.#load.takeInterval()
      const intervalMs = this.#elapsedMs - previousMs
      previousMs += intervalMs
      if (index % perPeriod === 0) periodLatency.reset()
      periodLatency.merge(latency)
      const sample: Sample = {
        type: 'sample',
        second: this.#second,
        period: Math.floor(index / perPeriod),
        successes,
        perSecond: Math.round((1000 * successes) / intervalMs),
        p50Ms: rounded(latency.percentile(50) / 1e6),
        p99Ms: rounded(latency.percentile(99) / 1e6),
        maxMs: rounded(latency.max() / 1e6),
        periodP99Ms: rounded(periodLatency.percentile(99) / 1e6),
        failures,
        nodes: await Promise.all(this.#cluster.nodes.map((node) => readUsage(node).catch(() => null))),
      }
      appendLine(this.#path, sample)
      print([progressLine(sample), ...failureLines(failures)].join('\n'))
    }
  }

  /** Adds a node. It gets its share of the requests once it has its data. */
  async #joinHalfway(): Promise<void> {
    const { durationMs, output, print } = this.#options
    const cluster = this.#cluster
    await delay(durationMs / 2)
    appendLine(this.#path, { type: 'join started', second: this.#second })
    await cluster.addNode()
    saveLog(cluster, cluster.nodes.length - 1, output)
    while (!(await cluster.isBalanced().catch(() => false))) {
      if (this.#elapsedMs > durationMs + joinGraceMs) throw new Error('Data is still moving')
      await delay(pollMs)
    }
    await cluster.nodes.at(-1)!.ready()
    appendLine(this.#path, { type: 'join ended', second: this.#second })
    print(`${this.#second} s: the fourth node has joined`)
    this.#load.addServers(cluster.ports.slice(-1))
  }
}

function progressLine({ second, perSecond, p99Ms, nodes }: Sample): string {
  const each = (figure: 'residentBytes' | 'diskBytes' | 'keys', unit: number): string =>
    nodes.map((node) => (node === null ? '?' : Math.round(node[figure] / unit))).join(' ')
  const usage = `resident MB ${each('residentBytes', 1e6)}, disk MB ${each('diskBytes', 1e6)}, K keys ${each('keys', 1e3)}`
  return `${second} s: ${perSecond} op/s, p99 ${p99Ms} ms, ${usage}`
}

function failureLines(failures: Sample['failures']): string[] {
  return failures.map(({ count, operation, code, message }) => `  ${count} x ${operation} failed, ${code}: ${message}`)
}

/** Runs the steps of a long run one after another, and writes their samples to its recording. */
import { join } from 'node:path'
import { createHistogram, type RecordableHistogram } from 'node:perf_hooks'
import { setTimeout as delay } from 'node:timers/promises'
import { busyMs } from '../harness/machine.ts'
import { rounded } from '../harness/statistics.ts'
import type { Interval } from '../load/sustained-load.ts'
import { type NodeWork, readUsage, readWork, workBetween } from '../systems/node-usage.ts'
import type { SunwiseNode } from '../systems/sunwise-servers.ts'
import {
  appendLine,
  type Line,
  type NodeSample,
  type Sample,
  type Setup,
  type StepEnd,
  type StepName,
} from './recording.ts'

export type RecorderOptions = {
  /** The directory for samples.jsonl. */
  readonly output: string
  /** The list may grow during the run. */
  readonly nodes: readonly SunwiseNode[]
  /** Returns the requests that have ended since the previous call. */
  readonly takeInterval: () => Interval
  /** Returns the machine's speed since the previous call, and the rate that follows from it. */
  readonly takeSpeed: () => Pick<Sample, 'reference' | 'perSecond'>
  readonly print: (line: string) => void
}

const sampleMs = 10_000

export class Recorder {
  readonly path: string
  readonly #options: RecorderOptions
  readonly #startMs = performance.now()
  #previous = { second: 0, busyMs: busyMs() }
  /** The latest reading of each process, by its pid. A restarted node counts from 0 again. */
  readonly #work = new Map<number, NodeWork>()

  /** By the index of a node: the time of its latest samples, if it was silent in them. */
  readonly #silentSeconds: number[] = []

  constructor(options: RecorderOptions) {
    this.#options = options
    this.path = join(options.output, 'samples.jsonl')
  }

  /** The time since the start, in steps of a tenth of a second. */
  get #second(): number {
    return Math.round((performance.now() - this.#startMs) / 100) / 10
  }

  /** Starts the recording. What the nodes have done before does not count for the first step. */
  async begin(setup: Setup): Promise<void> {
    for (const node of this.#options.nodes) this.#work.set(node.pid, await readWork(node))
    this.append(setup)
  }

  append(line: Line): void {
    appendLine(this.path, line)
  }

  /**
   * Takes samples while `work` runs, and one at its end. `work` may return a sentence for the
   * report. If it throws, the failure is recorded and the run can continue. Returns whether it
   * succeeded.
   */
  async step(step: StepName, work: () => Promise<unknown>): Promise<boolean> {
    const ended = work().then(
      (note): StepEnd => ({ type: 'step', step, hasFailed: false, note: typeof note === 'string' ? note : undefined }),
      (error: Error): StepEnd => ({ type: 'step', step, hasFailed: true, note: error.message }),
    )
    const latency = createHistogram()
    let end: StepEnd | undefined
    while (end === undefined) {
      end = await Promise.race([ended, delay(sampleMs, undefined, { ref: false })])
      await this.#sample(step, latency)
    }
    this.append(end)
    this.#options.print(`${this.#second} s, ${step} has ${end.hasFailed ? 'FAILED' : 'ended'}. ${end.note ?? ''}`)
    return !end.hasFailed
  }

  async #sample(step: StepName, stepLatency: RecordableHistogram): Promise<void> {
    const { nodes, takeInterval, takeSpeed, print } = this.#options
    const { successes, latency, failures } = takeInterval()
    stepLatency.add(latency)
    const [before, now] = [this.#previous, { second: this.#second, busyMs: busyMs() }]
    this.#previous = now
    const seconds = rounded(now.second - before.second)
    const sample: Sample = {
      type: 'sample',
      step,
      second: now.second,
      seconds,
      successes,
      p50Ms: rounded(latency.percentile(50) / 1e6),
      p99Ms: rounded(latency.percentile(99) / 1e6),
      maxMs: rounded(latency.max / 1e6),
      stepP99Ms: rounded(stepLatency.percentile(99) / 1e6),
      failures,
      machineCpuSeconds: rounded((now.busyMs - before.busyMs) / 1000),
      ...takeSpeed(),
      nodes: await Promise.all(nodes.map((_, index) => this.#sampleNode(index, seconds))),
    }
    this.append(sample)
    print(progressOf(sample))
  }

  async #sampleNode(index: number, sampleSeconds: number): Promise<Sample['nodes'][number]> {
    const node = this.#options.nodes[index]!
    const { pid } = node
    const seconds = rounded(sampleSeconds + (this.#silentSeconds[index] ?? 0))
    const reading = await Promise.all([readWork(node), readUsage(node)]).catch(() => undefined)
    this.#silentSeconds[index] = reading === undefined && node.isRunning ? seconds : 0
    if (reading === undefined) return node.isRunning ? 'silent' : 'stopped'
    const [total, usage] = reading
    const work = Object.entries(workBetween(this.#work.get(pid), total))
    this.#work.set(pid, total)
    return {
      seconds,
      ...usage,
      ...(Object.fromEntries(work.map(([figure, value]) => [figure, rounded(value)])) as NodeWork),
    }
  }
}

function progressOf({ step, second, seconds, successes, p99Ms, nodes, failures, reference }: Sample): string {
  const each = (figure: keyof NodeSample, unit: number): string =>
    nodes.map((node) => (typeof node === 'object' ? Math.round(node[figure] / unit) : node)).join(' ')
  const figures = [
    `${successes} requests in ${seconds} s`,
    `p99 ${p99Ms} ms`,
    ...(reference ? [`reference work ${reference.runMs} ms and ${reference.waitMs} ms of waiting`] : []),
    `CPU s ${each('cpuSeconds', 1)}`,
    `read MB ${each('readBytes', 1e6)}`,
    `resident MB ${each('residentBytes', 1e6)}`,
    `K keys ${each('keys', 1e3)}`,
  ]
  return [
    `${second} s, ${step}: ${figures.join(', ')}`,
    ...failures.map(({ count, operation, code, message }) => `  ${count} x ${operation} failed, ${code}: ${message}`),
  ].join('\n')
}

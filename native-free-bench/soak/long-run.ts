/**
 * What the soak and the run of a large cluster share: three nodes are filled, come to rest and warm
 * up. They then get a share of their peak as a steady load, while the steps of the run take place.
 * Its rate follows the speed of the machine (reference-work.ts), but never that of the store.
 */
import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { createHistogram } from 'node:perf_hooks'
import { createInterface } from 'node:readline'
import { describeEnvironment } from '../harness/machine.ts'
import { Dataset, mixRecordBytes, mixValueBytes } from '../load/dataset.ts'
import { type Sender, SustainedLoad } from '../load/sustained-load.ts'
import { fill } from '../systems/fill.ts'
import { unpipelined } from '../systems/server-under-load.ts'
import { untilAtRest, untilHealthy, warmUp } from '../systems/steady-state.ts'
import { Cluster } from '../systems/sunwise-servers.ts'
import { Recorder } from './recorder.ts'
import { type Rate, type Recording, type RunName, rateAt, readRecording } from './recording.ts'
import { ReferenceWork } from './reference-work.ts'

export type LongRunOptions = {
  /** For the nodes' data. */
  readonly directory: string
  /** An empty directory for samples.jsonl and nodes.log. */
  readonly output: string
  readonly records: number
  readonly shards: number
  readonly memoryMiB: number
  /** Time limit of each step that waits for the cluster. A fill that reaches it leaves fewer records. */
  readonly stepMsMax: number
  /** The nodes are at rest once they have been quiet for this long. */
  readonly quietMs: number
  readonly warmUpMsMax: number
  /** Duration of each part of the warm-up, and of the measurement of the peak. */
  readonly peakMs: number
  /** The steady load, as a share of the peak. */
  readonly peakShare: number
  readonly print: (line: string) => void
}

export class LongRun implements AsyncDisposable {
  readonly cluster: Cluster
  readonly recorder: Recorder
  readonly #options: LongRunOptions
  readonly #reference: ReferenceWork
  #records = 0
  #load: SustainedLoad | undefined
  /** Set while the steady load runs. */
  #rate: Rate | undefined

  private constructor(cluster: Cluster, reference: ReferenceWork, options: LongRunOptions) {
    this.#reference = reference
    this.cluster = cluster
    this.#options = options
    const takeInterval = () => this.#load?.takeInterval() ?? { successes: 0, latency: createHistogram(), failures: [] }
    const takeSpeed = () => ({
      reference: reference.take(),
      perSecond: this.#rate && Math.round(rateAt(this.#rate, reference.recentMs)),
    })
    this.recorder = new Recorder({ ...options, nodes: cluster.nodes, takeInterval, takeSpeed })
  }

  /** Founds the cluster, and starts the recording. */
  static async start(name: RunName, options: LongRunOptions): Promise<LongRun> {
    const { directory, records, shards, memoryMiB } = options
    const environment = describeEnvironment()
    const flags = [`--shards=${shards}`, `--memory=${memoryMiB}mb`, '--repair-rate=0']
    await using held = new AsyncDisposableStack()
    const reference = held.use(await ReferenceWork.start())
    const run = new LongRun(await Cluster.found(directory, { flagsOf: () => flags }), reference, options)
    held.move()
    for (const index of run.cluster.nodes.keys()) run.saveLog(index)
    const memoryBytes = memoryMiB * 2 ** 20
    const sizes = { records, shards, memoryBytes }
    await run.recorder.begin({ type: 'setup', name, environment, startedAt: new Date().toISOString(), ...sizes })
    return run
  }

  /** Returns a signal that aborts when a step that starts now reaches its time limit. */
  limit(): AbortSignal {
    return AbortSignal.timeout(this.#options.stepMsMax)
  }

  /** Appends the log of a node's current process to nodes.log. */
  saveLog(index: number): void {
    createInterface(this.cluster.nodes[index]!.log).on('line', (line) =>
      appendFileSync(join(this.#options.output, 'nodes.log'), `node ${index + 1}: ${line}\n`),
    )
  }

  /** Writes the records, and waits for the compactions and hints that follow. Returns the records' number. */
  async fill(bucketOf?: (index: number) => string): Promise<number> {
    const { records, quietMs } = this.#options
    await this.recorder.step('fill', async () => {
      this.#records = await fill(this.cluster.origins, new Dataset(records, mixValueBytes), bucketOf, this.limit())
      if (this.#records < records) throw new Error(`The time limit has passed after ${this.#records} records.`)
    })
    if (this.#records === 0) throw new Error('The fill has failed')
    await this.recorder.step('settle', () => untilAtRest(this.cluster.nodes, quietMs, this.limit()))
    return this.#records
  }

  /**
   * Warms the nodes up, measures their peak, and sends the steady load until `steps` has ended. The
   * last of the steps must await `stopLoad`, so that its samples include the last responses.
   */
  async underLoad(sender: Sender, steps: (stopLoad: () => Promise<void>) => Promise<void>): Promise<void> {
    using load = new SustainedLoad(sender)
    this.#load = load
    const peakPerSecond = await this.#measurePeak(load)
    const perSecond = Math.max(1, Math.ceil(this.#options.peakShare * peakPerSecond))
    const sizes = { records: this.#records, liveBytes: this.#records * mixRecordBytes }
    const rate: Rate = { type: 'rate', ...sizes, peakPerSecond, perSecond, referenceMs: this.#reference.recentMs }
    this.recorder.append(rate)
    this.#rate = rate
    let endMs = Number.POSITIVE_INFINITY
    const ended = load.openLoop(
      () => rateAt(rate, this.#reference.recentMs),
      (_, dueMs) => dueMs >= endMs,
    )
    await steps(() => {
      // Requests that are late still count.
      endMs = performance.now()
      this.#rate = undefined
      return ended
    })
  }

  /** Adds a node. It gets its share of the requests once it has its data. */
  join(): Promise<boolean> {
    const { cluster } = this
    return this.recorder.step('join', async () => {
      await cluster.addNode()
      this.saveLog(cluster.nodes.length - 1)
      await untilHealthy(cluster.nodes, this.limit())
      this.#load!.sender.addServer(cluster.ports.at(-1)!)
    })
  }

  /** Marks the recording as complete, and returns it. */
  end(): Recording {
    this.recorder.append({ type: 'end' })
    return readRecording(this.recorder.path)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await using _ = this.#reference
    await this.cluster.processes.close()
  }

  /** Returns the successful requests per second of warm nodes at full speed. */
  async #measurePeak(load: SustainedLoad): Promise<number> {
    const { peakMs, warmUpMsMax } = this.#options
    const atFullSpeed = (): Promise<number> => load.closedLoop(peakMs, unpipelined.inFlight)
    await this.recorder.step('warm-up', async () => {
      const share = await warmUp(this.cluster.nodes, atFullSpeed, AbortSignal.timeout(warmUpMsMax))
      return `At its end, V8's helper threads took ${Math.round(100 * share)} % of the nodes' CPU time.`
    })
    let perSecond = 0
    await this.recorder.step('peak', async () => {
      perSecond = Math.ceil(await atFullSpeed())
    })
    return perSecond
  }
}

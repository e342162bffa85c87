/** Sunwise under a pipelined load, with counts of its garbage and of the messages between nodes. */
import type { Metrics, Settings } from '../harness/case.ts'
import type { LoadOptions } from '../load/socket-load.ts'
import { readMetric } from './node-usage.ts'
import { Probes } from './probes.ts'
import { pipelined, type Servers, sendChecked, serverCpu } from './server-under-load.ts'
import type { SunwiseNode } from './sunwise-servers.ts'

export const garbage = 'garbage bytes/op'
export const peerMessages = 'peer messages/op'

/** Servers with their data loaded, and the requests for them. */
type Started = Pick<LoadOptions, 'requests' | 'createCounter'> & {
  readonly servers: Servers
  /** The members of the cluster. A single node has none. */
  readonly members: readonly SunwiseNode[]
}

/** Starts servers that have the variables of `environment`. `program` replaces the built one. */
export type StartCounted = (settings: Settings, environment: NodeJS.ProcessEnv, program?: string) => Promise<Started>

/** Optimized code allocates less. V8 needs a number of calls to choose it, and time to compile it. */
const warmUpRequests = 100_000
const warmUpMs = 8000

export class CountedServers {
  readonly probes: Probes
  readonly #started: Started

  private constructor(probes: Probes, started: Started) {
    this.probes = probes
    this.#started = started
  }

  /** Starts the servers, and warms them up. */
  static async start(start: StartCounted, settings: Settings, program?: string): Promise<CountedServers> {
    const probes = await Probes.listen()
    const counted = new CountedServers(probes, await start(settings, probes.environment, program))
    try {
      let requests = settings.isSmoke ? warmUpRequests : await counted.send(warmUpMs)
      while (requests < warmUpRequests) requests += await counted.send(settings.roundMs)
    } catch (error) {
      await counted.close()
      throw error
    }
    return counted
  }

  /** Sends load, and returns the counts per request. They include the servers' background work. */
  async count(durationMs: number): Promise<Metrics> {
    const { processes } = this.#started.servers
    const messagesBefore = await this.#messagesSent()
    await this.probes.allocated()
    const microsBefore = processes.cpuMicros()
    const requests = await this.send(durationMs)
    const micros = processes.cpuMicros() - microsBefore
    const { heap, buffers } = await this.probes.allocated()
    return {
      [garbage]: (heap + buffers) / requests,
      'of this in buffers': buffers / requests,
      [peerMessages]: ((await this.#messagesSent()) - messagesBefore) / requests,
      [serverCpu]: micros / requests,
    }
  }

  async close(): Promise<void> {
    this.probes.close()
    await this.#started.servers.processes.close()
  }

  /** Sends load, and returns the number of requests. */
  async send(durationMs: number): Promise<number> {
    const { servers, members: _, ...load } = this.#started
    return (await sendChecked({ ...pipelined, ...load, ports: servers.ports }, durationMs)).responses
  }

  async #messagesSent(): Promise<number> {
    const counts = this.#started.members.map((node) => readMetric(node, 'sunwise_peer_messages_sent_total'))
    return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0)
  }
}

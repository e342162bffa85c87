/**
 * Clients of the bucket `strong` under fault injection: half of them use the client library, half
 * plain HTTP. They run the same tasks as in the simulator
 * (test/sim/cluster/strong/strong-tasks.ts).
 *
 * Each unknown outcome makes the check of its key more expensive. So the clients move to a new
 * *generation* of keys every few seconds, and only sometimes return to an earlier one.
 */
import { Agent } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { type Client, connect } from '../../src/client/connect.ts'
import { type Call, isWrite } from '../linearizability/model.ts'
import { type Clocks, HistoryViolation } from '../sim/cluster/checkers/history.ts'
import { StrongHistory, type StrongOperation, type StrongRequest } from '../sim/cluster/strong/strong-history.ts'
import { get, keysOf, sumOf, taskKinds, tasks } from '../sim/cluster/strong/strong-tasks.ts'
import { Load } from '../support/load.ts'
import { httpSender, isCheck, librarySender, type Sender } from './strong-senders.ts'
import type { TorturedCluster } from './tortured-cluster.ts'

const generationMs = 4_000
const thinkMsMax = 60
/** All keys with the same tag are in one partition. */
const tags = 4
/** Some values expire before they are read, others outlive the run. */
const ttlsMs = [100, 1_000, 36_000_000]
/** A lease lasts this much longer than the clocks can differ. */
const leaseMs = 1_500
/** Clocks are read in whole milliseconds, and nodes correct theirs a little. */
const clockErrorMs = 50
const finalReaders = 8
const finalTriesMax = 50
/** Errors that are expected while nodes are killed, disconnected and paused. */
const expectedCodes =
  /^(OVERLOADED|SHARD_UNAVAILABLE|QUORUM_NOT_MET|NOT_READY|WRONG_EPOCH|RESYNCING|CLOCK_UNSURE|TIMEOUT|DISK_FULL|ABORTED)$/

/** Totals of all rounds: calls by their outcome, and completed transfers and holds of locks. */
export type StrongStats = Record<Call['outcome']['kind'] | 'transfers' | 'holds', number>

export type StrongClientsOptions = {
  readonly cluster: TorturedCluster
  readonly round: number
  readonly random: SeededRandom
  readonly stats: StrongStats
  /** Number of errors by code. */
  readonly refusals: Map<string, number>
  /** Maximum difference between the wall clocks of the nodes. */
  readonly apartMs: number
  /** Returns the time on the clock of the history. */
  readonly nowMs: () => number
}

/** One client. */
type Caller = { readonly name: string; readonly random: SeededRandom; readonly send: Sender }

export class StrongClients {
  readonly history = new StrongHistory()
  readonly clocks: Clocks
  readonly #options: StrongClientsOptions
  readonly #agent = new Agent({ keepAlive: true })
  readonly #libraries: Client[] = []
  /** They wait for the end of the round. An unhandled rejection would lose the history. */
  readonly #errors: unknown[] = []
  readonly #beganMs: number
  #load: Load | undefined
  #values = 0

  constructor(options: StrongClientsOptions) {
    this.#options = options
    this.clocks = { apartMs: options.apartMs + clockErrorMs }
    this.#beganMs = options.nowMs()
  }

  begin(clients: number): void {
    const callers = Array.from({ length: clients }, (_, index) =>
      index % 2 === 0 ? this.#newCaller(`http ${index}`) : this.#newCaller(`library ${index}`, this.#library(index)),
    )
    this.#load = new Load(clients, (client) =>
      this.#runTask(callers[client]!).catch((error) => this.#errors.push(error)),
    )
  }

  /** Resolves when every client has its last outcome. */
  async end(): Promise<void> {
    await this.#load?.stop()
    this.#agent.destroy()
    for (const library of this.#libraries.splice(0)) await library.close()
  }

  /** Reads every key once more and judges the history. All faults must have ended. */
  async check(): Promise<void> {
    const { requests } = this.history
    const caller = this.#newCaller(`final ${requests.length}`)
    // The readers share this iterator.
    const keys = new Set(requests.flatMap(({ operations }) => operations.map(({ key }) => key))).values()
    const read = async (): Promise<void> => {
      for (const key of keys) {
        for (let tries = 1; (await this.#call(caller, [get(key)])).response?.kind !== 'ok'; tries++) {
          if (tries === finalTriesMax) throw new HistoryViolation(`stuck: ${key} cannot be read without any fault`)
          await sleep(20)
        }
      }
    }
    await Promise.all(Array.from({ length: finalReaders }, read)).finally(() => this.#agent.destroy())
    this.history.check(this.clocks)
    if (this.#errors.length > 0) throw this.#errors[0]
  }

  /** Two callers share each client, so that it has several open writes. */
  #library(caller: number): Client {
    const endpoints = this.#options.cluster.nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
    this.#libraries[caller >>> 2] ??= connect({ endpoints })
    return this.#libraries[caller >>> 2]!
  }

  #newCaller(name: string, library?: Client): Caller {
    const { cluster, refusals } = this.#options
    const random = this.#options.random.fork(`strong ${name}`)
    const onError = (code: string, detail: string): void => {
      refusals.set(code, (refusals.get(code) ?? 0) + 1)
      if (!expectedCodes.test(code)) this.#errors.push(new HistoryViolation(`refused: ${name} gets ${code}: ${detail}`))
    }
    const options = { random, onError }
    return { name, random, send: library ? librarySender(library, options) : httpSender(cluster, this.#agent, options) }
  }

  async #runTask(caller: Caller): Promise<void> {
    const { round, nowMs, apartMs, stats } = this.#options
    const { random } = caller
    const latest = Math.floor((nowMs() - this.#beganMs) / generationMs)
    const generation = random.chance(1, 8) ? random.below(latest + 1) : latest
    const kind = random.pick(taskKinds)
    const tag = (generation + taskKinds.indexOf(kind)) % tags
    const task = tasks[kind]({
      random,
      keys: keysOf(kind, tag).map((key) => `${key}/${round}/${generation}`),
      newValue: () => `v${++this.#values}`,
      drawTtl: () => (random.chance(1, 3) ? random.pick(ttlsMs) : undefined),
      deletePercent: 15,
      leases: this.history.leases,
      leasesMs: [apartMs + leaseMs],
      usesChecks: random.chance(1, 2),
    })
    for (let next = task.next(); !next.done; ) {
      await sleep(random.fraction() * thinkMsMax)
      const request = await this.#call(caller, next.value)
      const write = request.response?.kind === 'ok' ? request.operations.find(isWrite) : undefined
      if (kind === 'transfers' && write !== undefined) stats.transfers++
      if (kind === 'locks' && write?.op === 'put') stats.holds++
      next = task.next(request)
    }
  }

  async #call({ name, send }: Caller, drawn: readonly StrongOperation[]): Promise<StrongRequest> {
    const { nowMs, stats } = this.#options
    // The library takes the checks of a transaction first.
    const operations = [...drawn.filter(isCheck), ...drawn.filter((operation) => !isCheck(operation))]
    const startedAt = nowMs()
    const outcome = await send(operations)
    const endedAt = nowMs()
    const request: StrongRequest = {
      bucket: 'strong',
      label: name,
      operations,
      startedAt,
      endedAt,
      // A paused node may compute the expiry of an abandoned write at any later time.
      receivedAt: outcome.kind === 'unknown' ? Infinity : endedAt,
      unsettled: outcome.kind === 'failed' ? 0 : 1,
      response: outcome.kind === 'ok' || outcome.kind === 'refused' ? outcome : undefined,
    }
    this.history.requests.push(request)
    stats[outcome.kind]++
    const sum = sumOf(request) ?? 0
    if (sum !== 0) throw new HistoryViolation(`sum: the balances add up to ${sum}: ${JSON.stringify(request)}`)
    return request
  }
}

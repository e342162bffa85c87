/**
 * Clients of the bucket `strong` under fault injection: half of them use the client library, half
 * plain HTTP. They work on registers, counters, bank accounts and a lock, and record every call
 * (strong-history.ts).
 *
 * Each unknown outcome makes the check of its key more expensive. So the clients move to a new
 * *generation* of keys every few seconds, and only sometimes return to an earlier one.
 */
import { Agent } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { type Client, connect } from '../../src/client/connect.ts'
import type { Call, Operation, Result } from '../linearizability/model.ts'
import { HistoryViolation } from '../sim/cluster/history.ts'
import { Load } from '../support/load.ts'
import { StrongHistory } from './strong-history.ts'
import { httpSender, librarySender, type Sender, type StrongOperation } from './strong-senders.ts'
import type { TorturedCluster } from './tortured-cluster.ts'

const generationMs = 4_000
const thinkMsMax = 100
/** All keys with the same tag are in one partition. */
const tags = 4
const accounts = 4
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
    this.#beganMs = options.nowMs()
  }

  begin(clients: number): void {
    const callers = Array.from({ length: clients }, (_, index) =>
      index % 2 === 0 ? this.#newCaller(`http ${index}`) : this.#newCaller(`library ${index}`, this.#library(index)),
    )
    this.#load = new Load(clients, (client) => this.#step(callers[client]!).catch((error) => this.#errors.push(error)))
  }

  /** Resolves when every client has its last outcome. */
  async end(): Promise<void> {
    await this.#load?.stop()
    this.#agent.destroy()
    for (const library of this.#libraries.splice(0)) await library.close()
  }

  /** Reads every key once more and judges the history. All faults must have ended. */
  async check(): Promise<void> {
    const { calls } = this.history
    const caller = this.#newCaller(`final ${calls.length}`)
    // The readers share this iterator.
    const keys = new Set(calls.flatMap(({ operations }) => operations.map(({ key }) => key))).values()
    const read = async (): Promise<void> => {
      for (const key of keys) {
        for (let tries = 1; !resultsOf(await this.#call(caller, [{ op: 'get', key }])); tries++) {
          if (tries === finalTriesMax) throw new HistoryViolation(`stuck: ${key} cannot be read without any fault`)
          await sleep(20)
        }
      }
    }
    await Promise.all(Array.from({ length: finalReaders }, read)).finally(() => this.#agent.destroy())
    this.history.check()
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

  async #step(caller: Caller): Promise<void> {
    const { round, nowMs } = this.#options
    const { random } = caller
    await sleep(random.fraction() * thinkMsMax)
    const latest = Math.floor((nowMs() - this.#beganMs) / generationMs)
    const generation = random.chance(1, 8) ? random.below(latest + 1) : latest
    const keyOf = (name: string, tag: number): string => `{s${(generation + tag) % tags}}${round}/${generation}/${name}`
    const draw = random.below(10)
    if (draw < 4) return this.#useRegister(caller, keyOf('register', draw % 3))
    if (draw < 6) return this.#count(caller, keyOf('counter', draw), draw === 4 ? undefined : random.pick(ttlsMs))
    if (draw < 8) return this.#transfer(caller, keyOf('account', 0))
    return this.#holdLock(caller, keyOf('lock', 1))
  }

  /** Writes blindly, or reads and then writes if the key has not changed. */
  async #useRegister(caller: Caller, key: string): Promise<void> {
    const { random } = caller
    let condition: Pick<Operation, 'ifMatch' | 'ifNoneMatch'> = {}
    if (random.chance(3, 4)) {
      const [found] = resultsOf(await this.#call(caller, [{ op: 'get', key }])) ?? []
      if (found === undefined || random.chance(1, 4)) return
      condition = unchanged(found)
    }
    const ifMatch = condition.ifMatch && condition
    const draw = random.below(8)
    const ttlMs = random.pick(ttlsMs)
    if (draw === 0) await this.#call(caller, [{ op: 'delete', key, ...ifMatch }])
    else if (draw === 1) await this.#call(caller, [{ op: 'touch', key, ttlMs, ...ifMatch }])
    else
      await this.#call(caller, [
        { op: 'put', key, value: `${++this.#values}`, ...condition, ...(draw === 2 && { ttlMs }) },
      ])
  }

  async #count(caller: Caller, key: string, ttlMs: number | undefined): Promise<void> {
    const increment = { op: 'increment', key, by: 1, ...(ttlMs !== undefined && { ttlMs }) } as const
    await this.#call(caller, [caller.random.chance(1, 5) ? { op: 'get', key } : increment])
  }

  /** Reads all accounts, moves an amount between two, and reads these one by one. */
  async #transfer(caller: Caller, bank: string): Promise<void> {
    const { random } = caller
    const keys = random.shuffle(Array.from({ length: accounts }, (_, index) => `${bank}${index}`))
    const audit = await this.#call(
      caller,
      keys.map((key) => ({ op: 'get', key })),
    )
    const balances = resultsOf(audit)
    if (balances === undefined) return
    this.history.audits.push(audit)
    const amount = random.between(1, 100)
    const changes = [-amount, amount].map((by, index) => ({ key: keys[index]!, by, found: balances[index]! }))
    const operations: StrongOperation[] = random.chance(1, 4)
      ? changes.map(({ key, by }) => ({ op: 'increment', key, by }))
      : [
          ...changes.map(({ key, found }) => ({ op: 'check', key, ...unchanged(found) }) as const),
          ...changes.map(({ key, by, found }) => ({ op: 'put', key, value: `${Number(found.value) + by}` }) as const),
        ]
    if (resultsOf(await this.#call(caller, operations))) this.#options.stats.transfers++
    else for (const { key } of changes) await this.#call(caller, [{ op: 'get', key }])
  }

  /** Takes the lock, may renew it, and releases it. */
  async #holdLock(caller: Caller, key: string): Promise<void> {
    const { apartMs, nowMs, stats } = this.#options
    const { name, random } = caller
    const ttlMs = apartMs + leaseMs
    const call = await this.#call(caller, [{ op: 'put', key, value: name, ttlMs, ifNoneMatch: '*' }])
    const token = resultsOf(call)?.[0]?.etag
    if (token !== undefined) {
      await sleep(random.fraction() * thinkMsMax)
      if (random.chance(1, 3)) await this.#call(caller, [{ op: 'touch', key, ttlMs, ifMatch: [token] }])
      this.history.holds.push({ key, token, call, untilMs: Math.min(nowMs(), call.startedAt + leaseMs - clockErrorMs) })
      stats.holds++
    }
    // After an unknown outcome, now or earlier, the client may have the lock without knowing it.
    const [found] = resultsOf(await this.#call(caller, [{ op: 'get', key }])) ?? []
    if (found?.value === name) await this.#call(caller, [{ op: 'delete', key, ...unchanged(found) }])
  }

  async #call({ name, send }: Caller, requested: readonly StrongOperation[]): Promise<Call> {
    const { nowMs, stats } = this.#options
    const errorMs = this.#options.apartMs + clockErrorMs
    const startedAt = nowMs()
    const outcome = await send(requested)
    const endedAt = nowMs()
    // A paused node may compute the expiry of an abandoned write at any later time.
    const stampedAt = outcome.kind === 'unknown' ? Infinity : endedAt
    const operations = requested.map(({ ttlMs, ...operation }) =>
      ttlMs === undefined
        ? operation
        : { ...operation, expiry: { earliest: startedAt + ttlMs - errorMs, latest: stampedAt + ttlMs + errorMs } },
    )
    const call = { label: name, operations, outcome, startedAt, endedAt }
    this.history.calls.push(call)
    stats[outcome.kind]++
    return call
  }
}

const resultsOf = ({ outcome }: Call): readonly Result[] | undefined =>
  outcome.kind === 'ok' ? outcome.results : undefined

/** Returns the condition that a key is still as it was found. */
const unchanged = ({ etag }: Result) => (etag === undefined ? ({ ifNoneMatch: '*' } as const) : { ifMatch: [etag] })

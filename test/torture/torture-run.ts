/**
 * Tests a cluster under faults and load, in rounds.
 *
 * In each round, clients use new keys while faults happen. Then all faults end and the replicas
 * converge. Their final state is checked against the operations that the clients recorded
 * (test/sim/cluster/checkers/history.ts). As many other clients use a strong bucket, and their
 * calls must be linearizable (strong-clients.ts). After the last round, the keys of all rounds are
 * checked again.
 *
 * The faults stay within the guarantees: in each round, at most one node loses acknowledged data,
 * but it may do so repeatedly.
 */

import { appendFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { type Clocks, History, HistoryViolation } from '../sim/cluster/checkers/history.ts'
import { cutsOf, partitionShapes } from '../sim/cluster/faults/partition-shapes.ts'
import { StrongClients, type StrongStats } from './strong-clients.ts'
import {
  type ClientStats,
  type FinalObservation,
  finalObservations,
  shortTtlMsMax,
  TortureClients,
} from './torture-clients.ts'
import { TorturedCluster, type TorturedNode } from './tortured-cluster.ts'

/**
 *   kill, restart   SIGKILL or SIGTERM, then a restart after a while
 *   pause           SIGSTOP for some seconds
 *   cut, slow       links between nodes, in one or both directions (partition-shapes.ts)
 *   killAll         SIGKILL for all nodes at once
 *   wipe            a node loses its disk and is replaced by a new node
 *   snapshot        a node restarts with an earlier copy of its disk
 *   members         an extra node joins or leaves
 *   weight          the weight of a node changes
 *   diskFull        a disk is full for a while
 *   diskSlow        syncs are slow for a while
 *   skew            a node restarts with a different wall clock
 */
export const tortureFaults = [
  'kill',
  'restart',
  'pause',
  'cut',
  'slow',
  'killAll',
  'wipe',
  'snapshot',
  'members',
  'weight',
  'diskFull',
  'diskSlow',
  'skew',
] as const
export type TortureFault = (typeof tortureFaults)[number]

const hookFaults: readonly TortureFault[] = ['diskFull', 'diskSlow', 'skew']
const keysPerRound = 48
/** All keys with the same tag are in one partition. */
const tags = 8
const skewMsMax = 3_000
const cutMsMax = 7_000
const progressMs = 10_000

export type RunOptions = {
  readonly nodes: number
  readonly random: SeededRandom
  readonly faults: readonly TortureFault[]
  /** Number of clients of each of the two buckets. */
  readonly clients: number
  /** Duration of the faults in a round. */
  readonly strikeMs: number
  /** Maximum time between two faults. */
  readonly pauseMsMax: number
  readonly program?: string
  readonly say: (line: string) => void
}

export class TortureRun implements AsyncDisposable {
  readonly cluster: TorturedCluster
  readonly violations: string[] = []
  readonly faultCounts: Partial<Record<TortureFault, number>> = {}
  readonly stats: ClientStats = { writes: 0, acked: 0, none: 0, unknown: 0, reads: 0 }
  readonly strongStats: StrongStats = { ok: 0, refused: 0, failed: 0, unknown: 0, transfers: 0, holds: 0 }
  readonly refusals = new Map<string, number>()
  rounds = 0
  readonly #options: RunOptions
  readonly #random: SeededRandom
  readonly #beganMs = performance.now()
  /** Ids of the nodes whose disk was wiped or replaced by an old one in this round. */
  readonly #lostDisks = new Set<string>()
  /** The final state of each round, with the history to check it against. */
  readonly #settled: { readonly history: History; readonly observations: readonly FinalObservation[] }[] = []
  /** The strong clients of each round that was right. */
  readonly #strong: StrongClients[] = []
  #guests = 0
  #guest: TorturedNode | undefined

  constructor(options: RunOptions) {
    this.#options = options
    this.#random = options.random.fork('faults')
    const { program, random, faults } = options
    this.cluster = new TorturedCluster({
      random,
      ...(program === undefined ? {} : { program }),
      hasHook: faults.some((fault) => hookFaults.includes(fault)),
      log: (line) => this.say(line),
    })
  }

  get nowMs(): number {
    return performance.now() - this.#beganMs
  }

  /** Prints a line and appends it to faults.log. */
  say(line: string): void {
    const text = `${(this.nowMs / 1000).toFixed(1).padStart(8)} s  ${line}`
    this.#options.say(text)
    appendFileSync(join(this.cluster.directory, 'faults.log'), `${text}\n`)
  }

  async begin(): Promise<void> {
    const { nodes } = this.#options
    await this.cluster.begin(nodes)
    this.say(`${nodes} nodes are at rest`)
  }

  /** Runs rounds for `durationMs`, or until the first violation. */
  async run(durationMs: number): Promise<void> {
    try {
      await this.begin()
      const endMs = this.nowMs + durationMs
      while (this.nowMs < endMs && (await this.round()));
    } catch (error) {
      this.#violated(error)
    }
    if (this.violations.length === 0) await this.checkHistory()
  }

  /** Runs one round. Returns whether it was correct. `strike` injects the faults, by default random ones. */
  async round(strike: () => Promise<void> = () => this.#strikeOften()): Promise<boolean> {
    const round = ++this.rounds
    const { cluster, stats, refusals } = this
    const history = new History()
    this.#lostDisks.clear()
    const keys = Array.from({ length: keysPerRound }, (_, index) => `{t${index % tags}}${round}/${index}`)
    const random = this.#options.random.fork(`round ${round}`)
    const nowMs = (): number => this.nowMs
    const clients = new TortureClients({ cluster, history, keys, random, stats, refusals, nowMs })
    const { apartMs } = this.#clocks
    const strong = new StrongClients({ cluster, round, random, stats: this.strongStats, refusals, apartMs, nowMs })
    const ticking = setInterval(() => this.#report(), progressMs)
    try {
      clients.begin(this.#options.clients)
      strong.begin(this.#options.clients)
      await strike()
      // Clients continue during the recovery, to test it too.
      this.say('all faults end')
      cluster.links.heal()
      await sleep(Math.min(3_000, this.#options.strikeMs / 4))
      await Promise.all([clients.end(), strong.end()])
      const expiredMs = this.nowMs + shortTtlMsMax + this.#clocks.apartMs / 2
      await this.#recover()
      await strong.check()
      // Waits until short-lived values have expired on all clocks. Until then, replicas may differ.
      await sleep(Math.max(0, expiredMs - this.nowMs))
      const observations = await finalObservations(cluster, history, keys, nowMs)
      clients.recordLostDisks(this.#lostDisks)
      history.check(observations, true, this.#clocks)
      this.#settled.push({ history, observations })
      this.#strong.push(strong)
      const counts = `${history.writes.length} writes, ${history.observations.length} reads`
      this.say(`round ${round} is right: ${counts}, ${strong.history.requests.length} strong calls`)
    } catch (error) {
      this.#violated(error)
      const plain = (_: string, value: unknown): unknown => (value instanceof Set ? [...value] : value)
      writeFileSync(join(cluster.directory, `round-${round}.json`), JSON.stringify(history, plain))
      this.#keepCalls(round, strong)
    } finally {
      clearInterval(ticking)
      // Stops the clients if the round failed before it did so.
      await Promise.allSettled([clients.end(), strong.end()])
    }
    return this.violations.length === 0
  }

  /** Checks that the keys of all rounds still have the state from the end of their round. */
  async checkHistory(): Promise<void> {
    try {
      for (const { history, observations } of this.#settled) {
        const keys = observations.map(({ key }) => key)
        const again = await finalObservations(this.cluster, history, keys, () => this.nowMs)
        history.check(again, true, this.#clocks)
        for (const [index, { key, shown }] of again.entries())
          compareObservations(key, observations[index]!.shown, shown, history)
      }
      for (const [index, strong] of this.#strong.entries()) {
        await strong.check().catch((error) => {
          this.#keepCalls(index + 1, strong)
          throw error
        })
      }
      this.say(`all ${this.#settled.length} rounds are as they were`)
    } catch (error) {
      this.#violated(error)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.cluster.isKept = this.violations.length > 0
    await this.cluster[Symbol.asyncDispose]()
  }

  /** Maximum difference between the wall clocks of nodes and clients. */
  get #clocks(): Clocks {
    // Clocks differ, and the store time also moves when most of them have changed.
    return { apartMs: this.#options.faults.includes('skew') ? 3 * skewMsMax : 0 }
  }

  /** Writes one call per line, for `grep`. A `latest` of null is Infinity. */
  #keepCalls(round: number, { history, clocks }: StrongClients): void {
    const lines = history.calls(clocks).map((call) => `${JSON.stringify(call)}\n`)
    writeFileSync(join(this.cluster.directory, `round-${round}-strong.jsonl`), lines.join(''))
  }

  #violated(error: unknown): void {
    const text = error instanceof HistoryViolation ? error.message : String((error as Error).stack ?? error)
    this.violations.push(text)
    this.say(`VIOLATION: ${text}`)
  }

  #report(): void {
    const { acked, none, unknown, reads } = this.stats
    const down = this.cluster.nodes.filter(({ isUp, isPaused }) => !isUp || isPaused).map(({ name }) => name)
    const text = `${acked} writes acknowledged, ${none} refused, ${unknown} unknown, ${reads} reads`
    const strong = Object.entries(this.strongStats)
      .map(([name, count]) => `${count} ${name}`)
      .join(', ')
    this.say(
      `round ${this.rounds}: ${text}; strong: ${strong}${down.length === 0 ? '' : `; not there: ${down.join(', ')}`}`,
    )
  }

  async #recover(): Promise<void> {
    const { cluster } = this
    const beganMs = this.nowMs
    await cluster.recover()
    for (const problem of cluster.wrong.splice(0)) throw new HistoryViolation(`node: ${problem}`)
    this.say(`all replicas are equal after ${((this.nowMs - beganMs) / 1000).toFixed(1)} s`)
  }

  async #strikeOften(): Promise<void> {
    const { strikeMs, pauseMsMax, faults } = this.#options
    const endMs = this.nowMs + strikeMs
    const victim = this.#random.pick(this.cluster.nodes)
    while (this.nowMs < endMs) {
      await sleep(this.#random.fraction() * pauseMsMax)
      if (faults.length === 0) continue
      this.strike(this.#random.pick(faults), victim)
    }
  }

  /** Starts a fault, which ends by itself or with the round. Only `victim` may lose data. */
  strike(kind: TortureFault, victim: TorturedNode): void {
    const { cluster } = this
    const random = this.#random
    const node = kind === 'wipe' || kind === 'snapshot' ? victim : random.pick(cluster.nodes)
    const downMs = random.fraction() * 4_000
    const isFree = !node.isBusy && node.isUp
    const count = (what: string): void => {
      this.faultCounts[kind] = (this.faultCounts[kind] ?? 0) + 1
      this.say(`${kind}: ${what}`)
    }
    switch (kind) {
      case 'cut':
        return this.#cut(count)
      case 'slow':
        return this.#slow(count)
      case 'killAll':
        return this.#killAll(count)
      case 'members':
        return void this.#changeMembers(count)
      case 'weight': {
        const weight = random.pick([1, 1, 0.5, 2])
        if (!isFree) return
        count(`${node.name} weighs ${weight}`)
        return void cluster.request(node, 'POST', '/v1/cluster/adjust', { nodeId: node.nodeId, weight })
      }
      case 'diskFull':
      case 'diskSlow': {
        if (!isFree) return
        count(`${node.name} for ${Math.round(downMs)} ms`)
        return cluster.order(node, kind === 'diskFull' ? `full ${downMs}` : `slow ${downMs} ${random.between(20, 400)}`)
      }
      default:
        if (!isFree) return
        count(`${node.name} for ${Math.round(downMs)} ms`)
        return void this.#during(node, () => this.#takeDown(kind, node, downMs))
    }
  }

  /** Keeps other faults away from the node during `work`. */
  async #during(node: TorturedNode, work: () => Promise<void>): Promise<void> {
    node.isBusy = true
    try {
      await work()
    } catch (error) {
      this.say(`WRONG: ${error}`)
      this.cluster.wrong.push(String(error))
    } finally {
      node.isBusy = false
    }
  }

  async #takeDown(
    kind: 'kill' | 'restart' | 'pause' | 'wipe' | 'snapshot' | 'skew',
    node: TorturedNode,
    downMs: number,
  ): Promise<void> {
    const { cluster } = this
    if (kind === 'pause') {
      cluster.pause(node)
      await sleep(downMs * 2)
      return cluster.resume(node)
    }
    if (kind === 'wipe' || kind === 'snapshot') this.#lostDisks.add(node.nodeId)
    if (kind === 'restart') await cluster.stop(node)
    else await cluster.kill(node)
    if (kind === 'skew') node.clockOffsetMs = Math.round((this.#random.fraction() - 0.5) * skewMsMax)
    if (kind === 'snapshot') this.say(`${node.name} ${cluster.swapSnapshot(node) ? 'has its old disk' : 'is copied'}`)
    const flags = kind === 'wipe' ? ['--replaces', cluster.wipe(node)] : []
    await sleep(downMs)
    await cluster.start(node, flags)
  }

  #cut(count: (what: string) => void): void {
    const { links, nodes } = this.cluster
    const shape = this.#random.pick(partitionShapes)
    count(shape)
    links.heal()
    if (shape === 'mend') return
    const names = this.#random.shuffle(nodes.map(({ name }) => name))
    for (const [from, to] of cutsOf(shape, names)) links.cut(from, to)
    // This may also end a later cut. That is fine, since cuts should be short.
    sleep(1_000 + this.#random.fraction() * cutMsMax).then(() => links.heal())
  }

  #slow(count: (what: string) => void): void {
    const { links, nodes } = this.cluster
    const [from, to] = this.#random.shuffle([...nodes])
    const delayMs = this.#random.pick([5, 50, 300, 1_000])
    count(`${from!.name} to ${to!.name} takes ${delayMs} ms`)
    links.slow(from!.name, to!.name, delayMs)
  }

  #killAll(count: (what: string) => void): void {
    const nodes = this.cluster.nodes.filter(({ isBusy, isUp }) => !isBusy && isUp)
    if (nodes.length === 0) return
    count(nodes.map(({ name }) => name).join(', '))
    for (const node of nodes) {
      this.#during(node, async () => {
        await this.cluster.kill(node)
        await sleep(this.#random.fraction() * 1_000)
        await this.cluster.start(node)
      })
    }
  }

  /** Adds an extra node, or removes it after it has handed over its data. */
  async #changeMembers(count: (what: string) => void): Promise<void> {
    const { cluster } = this
    const guest = this.#guest
    if (guest === undefined) {
      const name = `guest${++this.#guests}`
      count(`${name} joins`)
      this.#guest = await cluster.add(name)
      return this.#during(this.#guest, () => cluster.start(this.#guest!))
    }
    if (guest.isBusy || !guest.isUp) return
    await this.#during(guest, async () => {
      count(`${guest.name} leaves`)
      await cluster.leave(guest)
      await cluster.stop(guest)
      cluster.nodes.splice(cluster.nodes.indexOf(guest), 1)
      rmSync(guest.directory, { recursive: true, force: true })
      this.#guest = undefined
    })
  }
}

/** Throws if the state of a key has changed, except for values that may have expired. */
function compareObservations(key: string, before: readonly number[], after: readonly number[], history: History): void {
  const isLasting = (id: number): boolean => history.writes[id - 1]!.ttlMs === undefined
  const texts = [before, after].map((shown) =>
    shown
      .filter(isLasting)
      .sort((a, b) => a - b)
      .join(', '),
  )
  if (texts[0] !== texts[1])
    throw new HistoryViolation(`changed: ${key} had "${texts[0]}" at the end of its round, and has "${texts[1]}" now`)
}

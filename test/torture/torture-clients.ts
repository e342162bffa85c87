/**
 * Sends the tasks of available buckets (test/sim/cluster/available-tasks.ts) over HTTP to any node
 * of a cluster under fault injection. Clients give up some writes early, and repeat some at other
 * nodes. They record each operation and its outcome (test/sim/cluster/checkers/history.ts).
 *
 * They rely on the outcome that an error reports: after `none`, the write must not have had any
 * effect.
 */

import { Agent } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Receipt } from '../../src/model/requests.ts'
import { type HttpResponse, problemOf, requestAt } from '../process/server-process.ts'
import {
  type AvailableTaskContext,
  type ClientMemory,
  drawTask,
  type ReadTask,
  type WriteTask,
} from '../sim/cluster/available-tasks.ts'
import { acksAt, acksOf } from '../sim/cluster/checkers/acks.ts'
import {
  type History,
  HistoryViolation,
  type Observation,
  type Space,
  type WriteRecord,
} from '../sim/cluster/checkers/history.ts'
import { Load } from '../support/load.ts'
import type { TorturedCluster, TorturedNode } from './tortured-cluster.ts'

/** Timeout of a request at the node. Clients wait a little longer, to receive the timeout error. */
const timeoutMs = 1_500
const patienceMs = 2_500
/** One in this many writes is given up after a few milliseconds. */
const impatientOneIn = 10
const impatienceMsMax = 8
/** A busy node may take this long to see that a client has closed its connection. */
const noticeMs = 1_000
const repeatsMax = 2
const thinkMsMax = 60
/** Some values expire before they are read, others outlive the run. */
export const shortTtlMsMax = 2_000
const ttlsMs = [300, shortTtlMsMax, 36_000_000]
/** Errors that are expected while nodes are killed, disconnected and paused. */
const expectedCodes =
  /^(OVERLOADED|SHARD_UNAVAILABLE|QUORUM_NOT_MET|NOT_READY|WRONG_EPOCH|RESYNCING|CLOCK_UNSURE|TIMEOUT|DISK_FULL|TOO_MANY_SIBLINGS)$/

/** The default bucket, with three replicas per key. */
export const defaultSpace: Space = { prefix: '', replicationFactor: 3, lastWriteWins: false, deletionMs: Infinity }

/** The state that all replicas of a key agree on. */
export type FinalObservation = Observation & { readonly shown: readonly number[] }

/** One in this many clients reads from a single replica. */
const weakReadersOneIn = 3

/** Totals of all rounds. */
export type ClientStats = { writes: number; acked: number; none: number; unknown: number; reads: number }

export type ClientsOptions = {
  readonly cluster: TorturedCluster
  readonly history: History
  readonly keys: readonly string[]
  readonly random: SeededRandom
  readonly stats: ClientStats
  /** Number of error responses by code. */
  readonly refusals: Map<string, number>
  /** Returns the time on the clock of the history. */
  readonly nowMs: () => number
}

export class TortureClients {
  readonly #options: ClientsOptions
  readonly #agent = new Agent({ keepAlive: true })
  #load: Load | undefined
  /** The writes that only one node has acknowledged, with its id. */
  readonly #soleHolders = new Map<WriteRecord, string>()

  constructor(options: ClientsOptions) {
    this.#options = options
  }

  begin(clients: number): void {
    const { random } = this.#options
    const steps = Array.from({ length: clients }, (_, client) =>
      this.#newClient(client, random.fork(`client ${client}`)),
    )
    this.#load = new Load(clients, (client) => steps[client]!())
  }

  /** Resolves when every client has its last response or has timed out. Rejects if a client saw an invalid response. */
  async end(): Promise<void> {
    try {
      await this.#load?.stop()
    } finally {
      this.#agent.destroy()
    }
  }

  /** Returns a function that sends the next request of a client. */
  #newClient(client: number, random: SeededRandom): () => Promise<void> {
    const { cluster, keys, history, nowMs } = this.#options
    const context: AvailableTaskContext = {
      random,
      history,
      nowMs,
      client: { seen: new Map(), key: '' },
      space: defaultSpace,
      // Several clients share each key, and each client returns to keys that it has seen.
      keys: keys.filter((_, position) => (position + client) % 3 === 0),
      hotKeys: [],
      hasFeature: (feature) => feature === 'retries' || (feature === 'weakReads' && client % weakReadersOneIn === 0),
      drawLevel: () => (random.chance(1, 8) ? random.pick(['one', 'all'] as const) : undefined),
      drawTtl: () => (random.chance(1, 12) ? random.pick(ttlsMs) : undefined),
      mix: {},
    }
    return async () => {
      await sleep(random.fraction() * thinkMsMax)
      if (cluster.up.length === 0) return
      const at = random.pick(cluster.up)
      const task = drawTask(context)
      if (task.write === undefined) await this.#read(at, task, context.client)
      else await this.#write(at, random, task, `client ${client} through ${at.name}`)
    }
  }

  async #read(at: TorturedNode, { key, r: level = 'quorum' }: ReadTask, { seen }: ClientMemory): Promise<void> {
    const { history, nowMs, stats } = this.#options
    const beganMs = nowMs()
    const response = await this.#sendRequest(at, 'GET', `${pathOf(key)}&r=${level}&siblings=all`, undefined, {})
    const endedMs = nowMs()
    if (response === undefined || typeof response === 'string') return
    if (response.status !== 200 && response.status !== 404) {
      this.#refused(response)
      return
    }
    stats.reads++
    const values = shownIn(response, history, key)
    const acks = acksOf(receiptOf(response), level, defaultSpace)
    // A read from less than a quorum does not repair replicas, so later reads may miss its values.
    const isRead = acks >= acksAt('quorum', defaultSpace)
    const observation = {
      space: defaultSpace,
      key,
      shown: values,
      beganMs,
      endedMs,
      acks,
      isRead,
    }
    history.observations.push(observation)
    const context = headerOf(response, 'sunwise-context')
    if (context === undefined) seen.delete(key)
    else seen.set(key, { context: Buffer.from(context, 'base64url'), response: observation })
  }

  /** These nodes have lost their disks. A write that only one of them had acknowledged may be gone. */
  recordLostDisks(nodeIds: ReadonlySet<string>): void {
    for (const [write, holder] of this.#soleHolders) {
      if (nodeIds.has(holder)) Object.assign(write, { outcome: 'maybe', endedMs: Infinity })
    }
  }

  /** Sends a write. Repeats some writes at any node while their outcome is unknown. */
  async #write(first: TorturedNode, random: SeededRandom, task: WriteTask, writer: string): Promise<void> {
    const { cluster, history, stats } = this.#options
    const { write, options, isRepeated } = task
    const { w = 'quorum', ttlMs, identity, context } = options
    const query = `&w=${w}${ttlMs === undefined ? '' : `&ttl=${ttlMs}ms`}${identity ? `&writeId=${identity.id}` : ''}`
    const headers = context === undefined ? {} : { 'sunwise-context': Buffer.from(context).toString('base64url') }
    const body = write.kind === 'put' ? textOf(write.id, writer) : undefined
    const method = write.kind === 'put' ? 'PUT' : 'DELETE'
    stats.writes++
    for (let repeats = 0, at = first; ; repeats++) {
      const path = `${pathOf(write.key)}${query}&receipt=1${repeats > 0 ? '&repeat=1' : ''}`
      const waitMs = random.chance(1, impatientOneIn) ? random.between(1, impatienceMsMax) : patienceMs
      this.#record(task, await this.#sendRequest(at, method, path, body, headers, waitMs))
      const mayRepeat = isRepeated && repeats < repeatsMax
      if (write.outcome !== 'maybe' || !mayRepeat || cluster.up.length === 0) break
      at = random.pick(cluster.up)
      history.repeat(write)
    }
    stats[write.outcome === 'maybe' ? 'unknown' : write.outcome]++
  }

  #record(
    { write, options: { w: level = 'quorum', identity } }: WriteTask,
    response: HttpResponse | 'unsent' | undefined,
  ): void {
    const { history, nowMs } = this.#options
    write.stampedMs = nowMs() + (response === undefined ? noticeMs : 0)
    if (response === undefined) return
    if (response === 'unsent') return history.refuse(write)
    if (response.status !== 204) {
      if (this.#refused(response) === 'none') history.refuse(write)
      return
    }
    const receipt = receiptOf(response)
    if (receipt.nodes?.length === 1) this.#soleHolders.set(write, receipt.nodes[0]!.node)
    const acks = acksOf(receipt, level, defaultSpace)
    const majority = acksAt('quorum', defaultSpace)
    write.outcome = 'acked'
    write.endedMs = nowMs()
    // A write on less than a majority may be lost with one disk, or still be in transfer to new
    // replicas.
    if (acks < majority) return
    write.acks = acks
    // A write that reads first has only the replicas of that read as witnesses.
    const witnesses = Math.min(acksAt(level, defaultSpace), identity === undefined ? acks : majority)
    write.witnesses = witnesses < majority ? 0 : witnesses
  }

  /** Returns the outcome of an error. Throws if it is unexpected. */
  #refused(response: HttpResponse): string {
    const { code, outcome, detail } = problemOf(response)
    const { refusals } = this.#options
    refusals.set(code, (refusals.get(code) ?? 0) + 1)
    if (!expectedCodes.test(code)) throw new HistoryViolation(`refused: a right request gets ${code}: ${detail}`)
    return outcome
  }

  /** Returns `unsent` if the connection was refused, undefined without a response. */
  async #sendRequest(
    { server }: TorturedNode,
    method: string,
    path: string,
    body?: string,
    headers = {},
    waitMs = patienceMs,
  ): Promise<HttpResponse | 'unsent' | undefined> {
    if (server === undefined) return 'unsent'
    try {
      return await requestAt(server.ready.port, this.#agent, method, path, body, headers, waitMs)
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED' ? 'unsent' : undefined
    }
  }
}

/**
 * Reads each key from each replica, for the final check of the history. Throws if replicas differ
 * or if a key has too few of them.
 */
export async function finalObservations(
  cluster: TorturedCluster,
  history: History,
  keys: readonly string[],
  nowMs: () => number,
): Promise<readonly FinalObservation[]> {
  const observations: FinalObservation[] = []
  for (const key of keys) {
    const beganMs = nowMs()
    const replicas = await Promise.all(cluster.up.map((node) => replicaOf(node, key)))
    const shown = replicas.flatMap((response) => (response === undefined ? [] : [shownIn(response, history, key)]))
    observations.push(agreedObservation(key, shown, beganMs, nowMs()))
  }
  return observations
}

/** Returns the common state of all replicas. Throws if they differ. */
export function agreedObservation(
  key: string,
  shown: readonly (readonly number[])[],
  beganMs: number,
  endedMs: number,
): FinalObservation {
  const texts = new Set(shown.map((values) => [...values].sort((a, b) => a - b).join(', ')))
  if (shown.length < defaultSpace.replicationFactor)
    throw new HistoryViolation(`replicas: ${key} has ${shown.length} instead of ${defaultSpace.replicationFactor}`)
  if (texts.size !== 1)
    throw new HistoryViolation(
      `replicas: they differ on ${key}: ${[...texts].map((text) => `"${text}"`).join(' and ')}`,
    )
  return { space: defaultSpace, key, shown: shown[0]!, beganMs, endedMs, acks: Infinity, isRead: false }
}

/** Reads the replica of a node. Returns undefined without one. */
async function replicaOf(node: TorturedNode, key: string): Promise<HttpResponse | undefined> {
  const triesMax = 50
  for (let tries = 0; tries < triesMax; tries++) {
    const response = await node.server
      ?.request('GET', `${pathOf(key)}&r=one&siblings=all&receipt=1`)
      .catch(() => undefined)
    const hasResponse = response?.status === 200 || response?.status === 404
    const [requested, ...others] = hasResponse ? (receiptOf(response).nodes ?? []) : []
    if (requested?.node === node.nodeId && others.length === 0) return response
    // If the local replica is slow, the node also queries another one. That may happen sometimes,
    // but not repeatedly.
    if (requested !== undefined && tries >= 5) return undefined
    await sleep(20)
  }
  throw new HistoryViolation(`replicas: ${node.name} does not respond for ${key} though nothing is wrong any more`)
}

const pathOf = (key: string): string => `/v1/kv/default/${encodeURIComponent(key)}?timeout=${timeoutMs}ms`

/** Returns a value that names its write and its writer. */
const textOf = (id: number, who: string): string => `${id} ${who}`

function shownIn(response: HttpResponse, history: History, key: string): readonly number[] {
  if (response.status === 404) return []
  const values = JSON.parse(response.body.toString()) as readonly { readonly value64: string }[]
  return values.map(({ value64 }) => {
    const text = Buffer.from(value64, 'base64url').toString()
    const id = Number.parseInt(text, 10)
    if (history.writes[id - 1] === undefined) throw new HistoryViolation(`invented: ${key} showed "${text}"`)
    return id
  })
}

function headerOf(response: HttpResponse, name: string): string | undefined {
  const value = response.headers[name]
  return typeof value === 'string' ? value : undefined
}

function receiptOf(response: HttpResponse): Pick<Receipt, 'acks' | 'replicas' | 'degraded' | 'nodes'> {
  const whole = headerOf(response, 'sunwise-receipt')
  if (whole !== undefined) return JSON.parse(whole) as Receipt
  const [acks = 0, replicas = 0] = (headerOf(response, 'sunwise-acks') ?? '').split('/').map(Number)
  return { acks, replicas, degraded: headerOf(response, 'sunwise-degraded') === '1' }
}

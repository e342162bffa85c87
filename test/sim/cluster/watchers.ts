/**
 * Clients that watch a key, or a prefix with or without bounds, and apply their events to a map.
 * They pause at random, and go to another node at random or when theirs fails. Each event goes into
 * the history as a read, and so does each key that a reset no longer shows. Once the faults have
 * ended, each map must equal a list at the bucket's level.
 */
import assert from 'node:assert/strict'
import { keyText } from '../../../src/base/bytes.ts'
import { keyStateOf } from '../../../src/base/key-state.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { checkInternalKey } from '../../../src/buckets/router.ts'
import { WatchedKeys } from '../../../src/client/api/watched-keys.ts'
import type { WatcherEvent } from '../../../src/cluster/watch/watcher.ts'
import { type Watch, Watchers } from '../../../src/cluster/watch/watchers.ts'
import { ThreadLimits } from '../../../src/config.ts'
import type { ClusterMember } from '../../../src/member/member.ts'
import type { BoundOptions, ReadResponse } from '../../../src/model/requests.ts'
import { toBytes } from '../../support/bytes.ts'
import { acksAt } from './checkers/acks.ts'
import { HistoryViolation } from './checkers/history.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

type Connection = { readonly at: SimNode; readonly member: ClusterMember; watch: Watch | undefined }

type Bounds = Partial<Record<keyof BoundOptions, string>>

const tickMs = 100
/** A lost notification is found within seconds, and a reset may have to wait for the one before. */
const convergeMs = 60_000
/** The errors of a read from a table that is damaged or unreadable. */
const damageCodes = new Set<string>(['TABLE_CORRUPT', 'DISK_FAILED'])
const decoder = new TextDecoder()

const stateOf = ({ values, etag }: ReadResponse): string | undefined => keyStateOf(etag, values.length)

/** What a complete list says of a key that it lacks. */
const absent: ReadResponse = {
  values: [],
  etag: undefined,
  context: undefined,
  receipt: { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 0 },
}

class SimWatcher {
  readonly name: string
  readonly key: string
  readonly isPrefix: boolean
  readonly shown = new Map<string, ReadResponse>()
  connection: Connection | undefined
  isReady = false
  readonly #bounds: Bounds = {}
  /** A restless watcher begins many lists during the faults. */
  readonly #isRestless: boolean
  readonly #sim: ClusterSim
  readonly #random: SeededRandom
  readonly #keys: WatchedKeys
  readonly #hubOf: (at: SimNode) => Watchers
  /** A time before the next read of each key began. */
  readonly #eventsMs = new Map<string, number>()
  #connectedMs = 0

  constructor(sim: ClusterSim, name: string, hubOf: (at: SimNode) => Watchers) {
    this.#sim = sim
    this.name = name
    this.#hubOf = hubOf
    this.#random = new SeededRandom(`${sim.options.seed} ${name}`)
    const key = this.#random.pick(sim.keys)
    this.isPrefix = this.#random.chance(3, 4)
    const tag = key.slice(0, key.indexOf('}') + 1)
    const hasBounds = this.isPrefix && tag !== '' && this.#random.chance(1, 2)
    const prefix = hasBounds ? tag : this.#random.pick(['', '', key.slice(0, 3), key.slice(0, -1)])
    this.key = this.isPrefix ? prefix : key
    const ofTag = sim.keys.filter((each) => each.startsWith(tag))
    const [low, high] = [key, this.#random.pick(ofTag)].sort() as [string, string]
    const choices = [{ gte: low }, { lt: high }, { gt: low, lte: high }, { gte: low, lte: high }]
    if (hasBounds) this.#bounds = this.#random.pick<Bounds>(choices)
    this.#isRestless = this.#random.chance(1, 2)
    this.#keys = new WatchedKeys(this.isPrefix ? undefined : toBytes(key))
  }

  covers(key: string): boolean {
    if (!this.isPrefix) return key === this.key
    const { gt = '', gte = key, lt = `${key}\0`, lte = key } = this.#bounds
    return key.startsWith(this.key) && key > gt && key >= gte && key < lt && key <= lte
  }

  tick(): void {
    const { connection } = this
    if (connection?.at.isUp && connection.at.node === connection.member) {
      const leaves = this.#isRestless && this.isReady && !this.#sim.isHealed && !connection.at.isPaused
      if (!leaves) return
      connection.at.act(() => connection.watch?.close())
    }
    this.isReady = false
    const serving = this.#sim.nodes.filter((node) => node.isUp && node.node.bucket(this.#sim.bucket.id) !== undefined)
    this.connection = undefined
    if (serving.length > 0) this.#connect(this.#random.pick(serving))
  }

  #connect(at: SimNode): void {
    const { bucket, events } = this.#sim
    const connection: Connection = { at, member: at.node, watch: undefined }
    this.connection = connection
    this.#connectedMs = events.nowMs
    const texts = Object.entries({ [this.isPrefix ? 'prefix' : 'key']: this.key, ...this.#bounds })
    const selection = Object.fromEntries(texts.map(([name, text]) => [name, toBytes(text)]))
    at.act((member) => {
      connection.watch = this.#hubOf(at).watch(member.bucket(bucket.id)!, selection, {
        take: (event) => this.#take(connection, event),
        fail: (error) => {
          const isOfDamage = damageCodes.has(error.code) && this.#sim.victimId !== undefined
          assert.ok(error.retryable || isOfDamage, `${error.code}: ${error.message}`)
          this.connection = undefined
        },
      })
    })
  }

  #take({ at, member, watch }: Connection, event: WatcherEvent): boolean {
    const { events, isHealed } = this.#sim
    if (event.type !== 'change') this.isReady = event.type === 'ready' && !event.isDegraded
    else this.#record(at, event.key, event.response)
    for (const { key, found } of this.#keys.take(event.type === 'change' ? changeOf(event) : event)) {
      if (event.type === 'ready' && !event.isDegraded) this.#record(at, keyText(key), absent)
      if (found === undefined) this.shown.delete(keyText(key))
      else this.shown.set(keyText(key), found as ReadResponse)
    }
    if (isHealed || !this.#random.chance(1, 20)) return true
    events.after(this.#random.fraction() * 500, () => at.act((now) => now === member && watch!.resume()))
    return false
  }

  #record(at: SimNode, key: string, response: ReadResponse): void {
    const { events, bucket, strong, merging, history, workload, sites } = this.#sim
    if (!this.covers(key)) throw new HistoryViolation(`watch: ${this.name} of "${this.key}" got ${key}`)
    const [beganMs, endedMs] = [Math.max(this.#eventsMs.get(key) ?? 0, this.#connectedMs), events.nowMs]
    // The checkers order two reads only if one ends before the other begins.
    this.#eventsMs.set(key, endedMs + 1e-9)
    // The history has no writes of the key that churns, or of ballast.
    if (!this.#sim.keys.includes(key)) return
    if (strong !== undefined) {
      const value = response.values[0] === undefined ? null : decoder.decode(response.values[0].value)
      strong.history.requests.push({
        bucket: bucket.name,
        operations: [{ op: 'get', key }],
        label: `${this.name} on ${at.name}`,
        startedAt: Math.min(beganMs, endedMs),
        receivedAt: beganMs,
        unsettled: 1,
        response: { kind: 'ok', results: [{ value, etag: response.etag }] },
        endedAt: endedMs,
      })
    } else if (merging !== undefined) {
      merging.recordRead(at, key, Math.min(beganMs, endedMs), response)
    } else {
      const space = workload.spaceOf(bucket)
      const acks = response.receipt.degraded ? 1 : acksAt(bucket.r, space)
      const viewpoint = { beganMs: Math.min(beganMs, endedMs), endedMs, acks, site: sites.countedAt(at) }
      const shown = this.#sim.valuesOf(response)
      history.observations.push({ ...viewpoint, space, key: space.prefix + key, shown, isRead: true })
    }
  }
}

function changeOf({ key, response }: Extract<WatcherEvent, { type: 'change' }>) {
  const { etag, values, receipt } = response
  const found = values.length > 0 ? response : undefined
  return {
    type: 'change',
    key: toBytes(key),
    etag,
    siblings: values.length,
    isDegraded: receipt.degraded,
    found,
  } as const
}

export class SimWatchers {
  readonly #sim: ClusterSim
  readonly #all: SimWatcher[] = []
  readonly #hubs = new WeakMap<ClusterMember, Watchers>()
  /** With little memory, watchers reset instead of remembering keys. */
  readonly #bytesMax: number

  constructor(sim: ClusterSim) {
    this.#sim = sim
    this.#bytesMax = new SeededRandom(`${sim.options.seed} watchers`).pick([ThreadLimits.watchBytesMax, 25_000])
  }

  begin(count: number): void {
    for (let index = 0; index < count; index++)
      this.#all.push(new SimWatcher(this.#sim, `watcher ${index}`, (at) => this.hubOf(at)))
    if (count > 0) this.#tick()
  }

  #tick(): void {
    for (const watcher of this.#all) watcher.tick()
    for (const node of this.#sim.nodes) if (!node.isPaused) node.act((member) => this.#hubs.get(member)?.tick())
    this.#sim.events.after(tickMs, () => this.#tick())
  }

  hubOf(at: SimNode): Watchers {
    const member = at.node
    const hub =
      this.#hubs.get(member) ??
      new Watchers({
        checkInternalKey,
        clock: at.runClock,
        later: (run) => this.#sim.events.after(0, () => at.act((now) => now === member && run())),
        notifications: member.notifications.source,
        router: () => member.router,
        current: ({ id }) => member.bucket(id),
        bytesMax: this.#bytesMax,
      })
    this.#hubs.set(member, hub)
    return hub
  }

  /** Checks that each watcher comes to show what a list at its node shows. Then ends the watches. */
  checkFinal(): void {
    const sim = this.#sim
    for (const watcher of this.#all) {
      const endMs = sim.events.nowMs + convergeMs
      for (let problem = this.#problemOf(watcher); problem !== undefined; problem = this.#problemOf(watcher)) {
        if (sim.events.nowMs > endMs)
          throw new HistoryViolation(`watch: ${watcher.name} of "${watcher.key}" ${problem}`)
        sim.pass(1000)
      }
    }
    // Their reads would keep the cluster from coming to rest.
    for (const { connection } of this.#all.splice(0)) connection?.at.act(() => connection.watch?.close())
  }

  #problemOf(watcher: SimWatcher): string | undefined {
    const at = watcher.connection?.at
    const listed = at && watcher.isReady ? this.#list(at) : undefined
    if (listed === undefined) return 'is not ready'
    for (const key of new Set([...listed.keys(), ...watcher.shown.keys()])) {
      if (!watcher.covers(key)) continue
      const [shown, wanted] = [watcher.shown.get(key), listed.get(key)]
      const isSame = (shown && stateOf(shown)) === (wanted && stateOf(wanted)) && !shown === !wanted
      if (!isSame) return `on ${at!.name} shows ${key} as ${shown?.etag}, and a list as ${wanted?.etag}`
      if (shown?.receipt.degraded === true) return `on ${at!.name} shows ${key} as degraded`
    }
    return undefined
  }

  /** Returns undefined if the list fails. */
  #list(at: SimNode): Map<string, ReadResponse> | undefined {
    const listed = new Map<string, ReadResponse>()
    let state = 'running' as 'running' | 'complete' | 'failed'
    const page = (cursor: Uint8Array | undefined): void =>
      at.act((node) =>
        node.router.list(node.bucket(this.#sim.bucket.id)!, { limit: 1000, values: true, cursor }, (_error, result) => {
          for (const { key, response } of result?.keys ?? []) listed.set(keyText(key), response!)
          if (result?.cursor !== undefined) page(result.cursor)
          else state = result === undefined ? 'failed' : 'complete'
        }),
      )
    page(undefined)
    this.#sim.passUntil(() => state !== 'running', convergeMs)
    return state === 'complete' ? listed : undefined
  }
}

/** Looks at the replicas of a cluster, during a run and after it, and tells the history what they have. */
import assert from 'node:assert/strict'
import { decodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { TopologyBucket } from '../../../../src/model/bucket-shape.ts'
import type { ReadResponse } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { join, returnedVersions, type Version, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { SimNode } from '../sim-node.ts'
import type { WorkloadHost } from '../workload-host.ts'
import { acksAt } from './acks.ts'
import { DotLedger } from './dot-ledger.ts'
import type { Observation, Space } from './history.ts'

/** The versions of a key on one replica. Replicas that agree have the same `text`. */
type OwnObservation = Observation & { readonly shown: readonly number[]; readonly node: string; readonly text: string }

export class Observer {
  readonly #sim: WorkloadHost
  readonly #dots = new DotLedger()
  readonly #actors = new ActorRegistry()

  constructor(sim: WorkloadHost) {
    this.#sim = sim
  }

  /**
   * Records what each pair of replicas would respond to a read now. Unlike a read, this repairs
   * nothing. It also sees states that last too briefly for any client.
   */
  observe(ofBucket: number, key: string): void {
    const { topology, events } = this.#sim
    const bucket = topology.buckets.find(({ id }) => id === ofBucket)
    if (bucket === undefined) return
    const space = this.#sim.workload.spaceOf(bucket)
    const beganMs = events.nowMs
    const sets = new Map<string, VersionSet>()
    const recorded = new Set<string>()
    const record = (set: VersionSet, replicas: string, site: string, nowMs: number): void => {
      const live = shownOf(set, space, nowMs, this.#actors)
      if (recorded.has(`${site} ${live}`)) return
      recorded.add(`${site} ${live}`)
      const times = { beganMs, endedMs: events.nowMs }
      this.#sim.history.observations.push({
        space,
        key: space.prefix + key,
        shown: live,
        ...times,
        acks: 2,
        site,
        isRead: false,
        replicas,
      })
    }
    // The history would take two replicas for a majority.
    const bySite = Map.groupBy(this.#sim.replicasOf(key), ({ name }) => this.#sim.sites.of(name))
    if (bySite.values().some(({ length }) => length > Math.max(3, space.replicationFactor))) return
    const isStable = (node: SimNode): boolean =>
      node.node.topology?.epoch === topology.epoch && topology.partitions[partitionOf(key)]!.stage === 'stable'
    for (const node of this.#sim.replicasOf(key)) {
      node.inspect(ofBucket, toBytes(key), (bytes) => {
        if (sets.size === 0) this.#recordDots(ofBucket, key, bytes)
        const set = decodeSet(bytes, 0, bytes.length, this.#actors.indexOf)
        if (typeof set === 'string' || !node.isUp || !isStable(node) || this.#sim.mayBeOld(node)) return
        const site = this.#sim.sites.of(node.name)
        for (const [name, other] of sets)
          if (this.#sim.sites.of(name) === site)
            record(join(set, other), `${name} and ${node.name}`, site, node.clock.epochMs())
        sets.set(node.name, set)
      })
    }
  }

  #recordDots(ofBucket: number, key: string, set: Uint8Array): void {
    const wrong = this.#dots.note(key, set, ofBucket)
    if (wrong !== undefined) this.#sim.violations.push(wrong)
  }

  /** Whether a value has not expired by any clock. */
  isLasting(expiresAtMs: number | undefined): boolean {
    const { clock, offsetMs } = this.#sim.nodes[0]!
    return expiresAtMs === undefined || expiresAtMs > clock.epochMs() - offsetMs + offsetsOf(this.#sim.nodes).most
  }

  /** Reads each key from a quorum, before replicas with infrequent exchanges compare data. */
  earlyObservations(): readonly Observation[] {
    const observations: Observation[] = []
    const isAfterHints = this.#sim.nodes.every(({ node }) => node.repair.hints.count === 0)
    const locations = this.locations()
    for (const { bucket, key } of locations) {
      const space = this.#sim.workload.spaceOf(bucket)
      const beganMs = this.#sim.events.nowMs
      const at = this.#sim.random.pick(this.#sim.nodes)
      at.act((node) =>
        node.router.get(node.bucket(bucket.id)!, toBytes(key), { r: 'quorum', timeoutMs: 5000 }, (error, response) => {
          if (error !== undefined) throw new Error(`A read of a quorum failed when all was healed: ${error.message}`)
          const shown = valuesOf(response!)
          const endedMs = this.#sim.events.nowMs
          const acks = acksAt('quorum', space)
          observations.push({
            space,
            key: space.prefix + key,
            shown,
            beganMs,
            endedMs,
            acks,
            site: this.#sim.sites.countedAt(at),
            isAfterHints,
            isRead: true,
          })
        }),
      )
    }
    this.#await(() => observations.length === locations.length, 20_000)
    return observations
  }

  /** Returns the keys of all available buckets that were not deleted. */
  locations(): readonly { readonly bucket: TopologyBucket; readonly key: string }[] {
    const buckets = this.#sim
      .bucketsIn(this.#sim.topology)
      .filter(
        (bucket) => bucket.consistency === 'available' && this.#sim.workload.spaceOf(bucket).deletionMs === Infinity,
      )
    return buckets.flatMap((bucket) => this.#sim.keysOf(bucket).map((key) => ({ bucket, key })))
  }

  /** Returns the live values of each key. Fails if its replicas differ. */
  finalObservations(): readonly Observation[] {
    const observations = new Map<string, OwnObservation>()
    for (const own of this.ownObservations()) {
      const first = observations.get(own.key)
      if (first !== undefined)
        assert.equal(own.text, first.text, `Replicas differ on ${own.key}, ${own.node} among them`)
      else {
        this.#sim.note('e', own.key, own.text, 0)
        observations.set(own.key, own)
      }
    }
    return [...observations.values()]
  }

  /** Returns the live values of each key on each replica. */
  ownObservations(): readonly OwnObservation[] {
    const { nowMs } = this.#sim.events
    const actors = new ActorRegistry()
    return this.locations().flatMap(({ bucket, key }) =>
      this.#sim.replicasOf(key).map((node) => {
        const space = this.#sim.workload.spaceOf(bucket)
        const bytes = this.held(node, key, bucket.id)
        this.#recordDots(bucket.id, key, bytes)
        const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
        assert.ok(typeof set !== 'string')
        const versions = set.versions.filter(({ expiresAtMs }) => this.isLasting(expiresAtMs || undefined))
        const shown = shownOf({ ...set, versions }, space, 0, actors)
        const text = shown.length === 0 ? 'deleted' : versionsText(versions, actors)
        // Every replica must have every acknowledged write by now.
        const times = { beganMs: nowMs, endedMs: nowMs }
        return { space, key: space.prefix + key, shown, ...times, acks: Infinity, isRead: false, node: node.name, text }
      }),
    )
  }

  /**
   * Returns the encoded versions of a key on one node. With `isForRepair`, the node responds like
   * for a repair, even if it has lost data.
   */
  held(at: SimNode, key: string, ofBucket: number = this.#sim.bucket.id, isForRepair = false): Uint8Array {
    let held: Uint8Array | undefined
    const done = (_: unknown, found: { readonly set: Uint8Array } | undefined): void => {
      held = found?.set
    }
    at.act((node) =>
      node.replicas.own.read(
        { bucketId: ofBucket, key: toBytes(key) },
        { purpose: isForRepair ? 'repair' : 'client', timeoutMs: 1000 },
        done,
      ),
    )
    this.#await(() => held !== undefined, 5000)
    return held!
  }

  #await(isDone: () => boolean, limitMs: number): void {
    assert.ok(this.#sim.passUntil(isDone, limitMs), 'stuck: a replica does not respond to the checker')
  }
}

/** Returns how far any clock was ever behind and ahead. */
export function offsetsOf(nodes: readonly SimNode[]): { readonly least: number; readonly most: number } {
  for (const node of nodes) node.recordOffset()
  const all = nodes.flatMap(({ offsetsMs }) => [offsetsMs.least, offsetsMs.most])
  return { least: Math.min(...all), most: Math.max(...all) }
}

/** Returns the ids of the writes in a response. */
export function valuesOf(response: ReadResponse): readonly number[] {
  return response.values.map(({ value }) => numberOf(value))
}

/** Returns the versions of a set as text, without the vector, which may differ between equal replicas. */
function versionsText(versions: readonly Version[], actors: ActorRegistry): string {
  const texts = versions.map(
    ({ actor, counter, tombstone, value }) =>
      `${actors.highOf(actor)}.${actors.lowOf(actor)}.${counter} ${tombstone} ${Buffer.from(value).toString('hex')}`,
  )
  return texts.sort().join('\n')
}

/** Returns the ids of the writes that a read of a set shows. */
function shownOf(set: VersionSet, { lastWriteWins }: Space, nowMs: number, actors: ActorRegistry): readonly number[] {
  return returnedVersions(set, nowMs, actors, lastWriteWins).map(({ value }) => numberOf(value))
}

const decoder = new TextDecoder()

function numberOf(value: Uint8Array): number {
  return Number(decoder.decode(value))
}

export function partitionOf(key: string): number {
  return partitionOfKey(toBytes(key))
}

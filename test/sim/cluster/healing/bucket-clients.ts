/**
 * Runs the shared workload and checker of one bucket in a cluster that nobody operates. Clients race
 * on a few keys. Beside those, each bucket has quiet keys, which only a story writes: on a busy key,
 * a later write would hide that an earlier one was lost or came back.
 */
import assert from 'node:assert/strict'
import type { Router } from '../../../../src/buckets/router.ts'
import { readSet } from '../../../../src/cluster/topology/replica-sets.ts'
import type { Topology } from '../../../../src/cluster/topology/topology.ts'
import { ClusterLimits } from '../../../../src/config.ts'
import { decodeSet, encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type { TopologyBucket } from '../../../../src/model/bucket-shape.ts'
import type { Receipt, ResolvedBucket } from '../../../../src/model/requests.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { joinVectors, type Vector, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { type Clocks, History } from '../checkers/history.ts'
import { Observer, offsetsOf, partitionOf } from '../checkers/observer.ts'
import { MergingWorkload, mergingKeys, quietMergingKeys } from '../merging/merging-workload.ts'
import type { SimNode } from '../sim-node.ts'
import type { ClusterSimOptions } from '../sim-options.ts'
import { StrongWorkload, strongKeysOf } from '../strong/strong-workload.ts'
import { type Feature, Workload } from '../workload.ts'
import type { WorkloadHost } from '../workload-host.ts'
import type { UnattendedCluster } from './unattended-cluster.ts'

const busyKeys = ['{tag0}key0', '{tag1}key1', '{tag2}key2']
const quietKeys = Array.from({ length: 6 }, (_, index) => `quiet${index}`)
const clientFeatures: readonly Feature[] = ['levels', 'blindWrites', 'batches', 'ownResponses', 'impatience']
/** Clients that pause for long wake together, at a multiple of this time. So their writes race. */
const burstMs = 500
/** One in this many quiet keys is never deleted. */
const keptOneIn = 3

const dotsOf = ({ versions }: VersionSet): Vector =>
  versions.reduce<Vector>((vector, { actor, counter }) => joinVectors(vector, [{ actor, counter }]), [])

export class BucketClients implements WorkloadHost {
  readonly #cluster: UnattendedCluster
  readonly #quietKeys: readonly string[]
  readonly options: ClusterSimOptions
  readonly bucket: ResolvedBucket
  readonly keys: readonly string[]
  readonly history = new History()
  readonly observer: Observer = new Observer(this)
  readonly workload: Workload
  readonly clients: Workload | StrongWorkload | MergingWorkload
  readonly isStrict = true
  readonly hasMoves = true
  #outsiders = 0

  constructor(cluster: UnattendedCluster, bucket: ResolvedBucket, load: Pick<ClusterSimOptions, 'thinkMsMax'>) {
    const { random } = cluster
    const { members } = cluster.topology!
    const sites = [...Map.groupBy(members, ({ site }) => site).values()].map(({ length }) => length)
    this.#cluster = cluster
    this.bucket = bucket
    this.options = {
      ...load,
      ...(sites.length > 1 && { sites }),
      seed: cluster.seed,
      nodes: members.length,
      operations: Number.POSITIVE_INFINITY,
      faults: [],
      degrades: true,
      valueBytes: 100,
      features: [
        'registers',
        random.pick(['counters', 'transfers']),
        ...clientFeatures.filter(() => random.chance(1, 2)),
      ],
    }
    const [isStrong, isMerging] = [bucket.consistency === 'strong', bucket.conflict === 'merge']
    this.#quietKeys = isMerging ? quietMergingKeys : quietKeys
    this.keys = isStrong ? [...strongKeysOf(this.options), ...quietKeys] : isMerging ? mergingKeys : busyKeys
    this.workload = new Workload(this)
    this.clients = isStrong ? new StrongWorkload(this) : isMerging ? new MergingWorkload(this) : this.workload
  }

  // For the stories.

  /** Writes all quiet keys at a node. A strong bucket takes no write that only one replica has. */
  editAt(at: SimNode, w: 'one' | 'all'): void {
    const { clients } = this
    if (clients instanceof Workload) clients.writeAll('put', this.#quietKeys, at, w)
    else if (clients instanceof MergingWorkload) clients.editAll(this.#quietKeys, at, w)
    else if (w === 'all') for (const key of quietKeys) clients.send(at, { op: 'put', key, value: key })
  }

  /** Deletes most of the quiet keys, for good. */
  deleteMostAt(at: SimNode): void {
    const { clients } = this
    const keys = this.#quietKeys.filter((_, index) => index % keptOneIn !== 0)
    if (clients instanceof StrongWorkload) for (const key of keys) clients.send(at, { op: 'delete', key })
    else clients.deleteAll(keys, at)
  }

  /** Call this when the replicas have been compared. */
  check(): void {
    const { clients, observer, clocks } = this
    if (clients instanceof Workload) {
      this.history.check(observer.finalObservations(), true, clocks)
      this.#checkReadable()
    } else if (clients instanceof MergingWorkload) {
      clients.readFinally()
      clients.history.check(true, clocks)
    } else {
      this.#checkStrongCopies()
      clients.readFinally()
      clients.history.check(clocks)
    }
  }

  /** The last reads need only a majority, and may repair a replica. So this comes before them. */
  #checkStrongCopies(): void {
    const actors = new ActorRegistry()
    const recordOf = (node: SimNode, key: string): string => {
      const bytes = this.observer.held(node, key)
      const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
      assert.ok(typeof set !== 'string')
      // Replicas purge a tombstone at different times.
      if (set.versions.every(({ tombstone }) => tombstone)) return 'deleted'
      // One replica may remember the dot of a proposal that reached no other, and was replaced.
      return Buffer.from(encodeSet({ ...set, vector: dotsOf(set) }, actors)).toString('hex')
    }
    for (const key of this.keys) {
      const replicas = this.replicasOf(key)
      const records = replicas.map((node) => recordOf(node, key))
      const all = replicas.map(({ name }, index) => `\n  ${name} has ${records[index]}`)
      assert.ok(new Set(records).size === 1, `lost copy: replicas differ on ${key}${all.join('')}`)
    }
  }

  /** Intact replicas are not enough: a client must be able to read them all. */
  #checkReadable(): void {
    const at = this.anyServing()!
    for (const key of [...this.keys, ...this.#quietKeys]) {
      let outcome: string | undefined
      at.act(() =>
        this.routerOf(at).get(this.bucket, Buffer.from(key), { r: 'all' }, (error) => {
          outcome = error?.code ?? 'ok'
        }),
      )
      this.#cluster.until('a read ends', () => outcome !== undefined)
      assert.equal(outcome, 'ok', `unavailable: the last read of ${key} at ${at.name} failed with ${outcome}`)
    }
  }

  // For the workload and the checkers. `ClusterSim` describes these members.

  get random() {
    return this.#cluster.random
  }

  get events() {
    return this.#cluster.events
  }

  get network() {
    return this.#cluster.network
  }

  get nodes(): SimNode[] {
    return this.#cluster.nodes.map(({ sim }) => sim)
  }

  get topology(): Topology {
    return this.#cluster.topology!
  }

  get violations(): string[] {
    return this.#cluster.violations
  }

  get isHealed(): boolean {
    return this.#cluster.phase !== 'running'
  }

  get isSettled(): boolean {
    return this.#cluster.phase === 'settled'
  }

  get leaps() {
    return this.#cluster.faults.leaps
  }

  get clocks(): Required<Clocks> {
    const { least, most } = offsetsOf(this.nodes)
    return { apartMs: Math.max(ClusterLimits.clockOffsetMsMax, most - least), leaps: this.leaps }
  }

  get shardStops(): number {
    return this.nodes.reduce((sum, { shardStops }) => sum + shardStops, 0)
  }

  get victimId(): string | undefined {
    return this.#cluster.faults.victim?.nodeId
  }

  readonly sites = {
    of: (name: string): string => this.#cluster.nodes.find(({ sim }) => sim.name === name)!.wanted.site ?? '',
    countedAt: (at: SimNode, before: string = this.sites.of(at.name)): string | undefined => {
      if (this.options.sites === undefined) return undefined
      return this.serves(at) ? before : `outside ${this.#outsiders++}`
    },
  }

  isOfVictimAlone({ nodes = [] }: Receipt): boolean {
    const replicas = nodes.filter(({ isFallback }) => !isFallback)
    // Nobody knows yet which machines will die.
    if (this.#cluster.options.losesMachines) return replicas.length < 2
    return this.victimId !== undefined && nodes.every(({ node }) => node === this.victimId)
  }

  bucketsIn({ buckets }: Topology): readonly TopologyBucket[] {
    return buckets.filter(({ id }) => id === this.bucket.id)
  }

  keysOf(): readonly string[] {
    return [...new Set([...this.keys, ...this.#quietKeys])]
  }

  replicasOf(key: string): readonly SimNode[] {
    const { nodes, topology } = this
    return readSet(topology.partitions[partitionOf(key)]!).map((id) => nodes.find(({ nodeId }) => nodeId === id)!)
  }

  /** Returns no node while the last requests drain, so that clients repeat none of them. */
  anyServing(): SimNode | undefined {
    const serving = this.#cluster.phase === 'draining' ? [] : this.nodes.filter((node) => this.serves(node))
    return serving.length === 0 ? undefined : this.random.pick(serving)
  }

  serves(node: SimNode): boolean {
    return node.isUp && node.lifecycle.state === 'serving'
  }

  routerOf(at: SimNode): Router {
    return this.#cluster.nodeOf(at).router()
  }

  nameAt(address: string): string {
    return this.#cluster.nodeAt(address)?.sim.name ?? address
  }

  think(forMs: number, operation: () => void): void {
    const { events } = this
    const untilBurstMs = Math.ceil((events.nowMs + forMs) / burstMs) * burstMs - events.nowMs
    events.after(forMs < burstMs / 10 ? forMs : untilBurstMs, () => this.isHealed || operation())
  }

  passUntil(isDone: () => boolean, limitMs: number): boolean {
    const endMs = this.events.nowMs + limitMs
    while (!isDone() && this.events.nowMs < endMs) this.#cluster.pass(1)
    return isDone()
  }

  note(kind: string, first: string, second: string, number: number): void {
    this.#cluster.hash.note(kind, this.events.nowMs, first, second, number)
  }

  readonly signalOf = <Signal>(own: Signal): Signal => own
  readonly mayBeOld = (): boolean => false
  /** Any node may be cut off or fail, so any request may. */
  readonly mustServe = (): boolean => false
  readonly recordFailure = (): void => {}
}

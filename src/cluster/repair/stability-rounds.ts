/**
 * Finds out which writes have reached every replica (model/versions/stability.ts), so that the
 * shards can purge deleted and expired keys. One round covers the next few partitions:
 *
 *   1. Every replica attests which writes it has on stable storage, in one message per peer.
 *   2. For each partition that all its replicas have attested, the shard learns what is stable.
 *
 * The same attestations also prove that old records of strong buckets are chosen, in the sense of
 * Paxos (buckets/strong/chosen-records.ts).
 *
 * A round reads no keys of clients, so its cost does not grow with the data or the load. A
 * partition with a replica that is down, or that lost data, makes no progress.
 *
 * A move continues without an old replica that is down. That node may have writes that no other
 * has, and hands them over when it returns. If the horizon had passed them by then, the tombstones
 * that defeat them might be purged. So after a partition has moved, its horizon waits until every
 * other member has reported that it has nothing left to hand over. A node that has left before it
 * could report that limits the horizon until it has handed over, or is forgotten (held-horizons.ts).
 *
 * A dot set has a gap if a write was replaced before it arrived, or if its message was lost.
 * Nothing behind the gap becomes stable, so the round requests an exchange (anti-entropy.ts), which
 * closes it.
 *
 * The class has no thread: `tick` drives it.
 */
import { assert, expensiveChecks } from '../../base/assert.ts'
import { Limits } from '../../config.ts'
import { CompareVerb } from '../../engine/shard/command.ts'
import type { Clock } from '../../env.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import {
  type Attested,
  decodeAttested,
  encodeStable,
  type PendingHorizon,
  stableOf,
} from '../../model/versions/stability.ts'
import { type ActorTable, counterOf, descends } from '../../model/versions/version-set.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import { attestedPartitionsMax } from '../replica/partition-messages.ts'
import type { Replica } from '../replica/replica.ts'
import type { FormerMembers } from '../topology/former-members.ts'
import type { Topology } from '../topology/topology.ts'
import { responseTimeoutMs } from './exchange.ts'
import { HeldHorizons } from './held-horizons.ts'

export type StabilityRoundsOptions = {
  readonly self: string
  readonly clock: Clock
  readonly localShards: Pick<LocalShards, 'compare' | 'isTouched' | 'transientAdded'>
  readonly replicas: { of(node: string): Pick<Replica, 'attest'> }
  /** Returns all nodes that hold a partition. Empty if this node is not among them. */
  readonly holdersOf: (partition: number) => readonly string[]
  readonly topology: () => FormerMembers & Pick<Topology, 'members'>
  /** Returns the epoch in which the replicas of a partition last changed. */
  readonly changedAt: (partition: number) => number
  readonly isAlive: (node: string) => boolean
  /**
   * Receives the attestations of each complete round. `misses` counts the reads that found no
   * proof, so rounds run more often while it grows.
   */
  readonly chosenRecords: {
    readonly misses: number
    onAttested(partition: number, replicas: readonly Attested[], actors: ActorTable): void
  }
  /**
   * Pause between two rounds, in milliseconds. A node is `busy` while it writes records that it
   * must purge later, or while its reads lack proofs.
   */
  readonly pauseMs: { readonly busy: number; readonly idle: number }
  /** Called when a peer has dots that this node's dot set has lacked since the previous round. */
  readonly onGap: (partition: number, peer: string) => void
}

/** The horizon moves in steps, because a shard writes each new one to its log. */
const horizonStepMs = { busy: 2_000, idle: 60_000 } as const

/** The attestations of one partition, by node. */
type Attestations = Map<string, Attested>

export class StabilityRounds {
  readonly #options: StabilityRoundsOptions
  readonly #actors = new ActorRegistry()
  /** By partition: the times that become its horizon once some dots are stable. */
  readonly #pending = new Map<number, PendingHorizon | undefined>()
  /** By member or former member: the highest `handedOverEpoch` that it has reported. */
  #handedOver = new Map<string, number>()
  readonly #held = new HeldHorizons()
  #nextPartition = 0
  /** A sum that changes whenever the node has a reason to be `busy`, as of the last round. */
  #demand = 0
  #activity: 'busy' | 'idle' = 'idle'
  /** When the last round ended. Infinite during a round, because `stableOf` needs the rounds in order. */
  #endedMs: number

  constructor(options: StabilityRoundsOptions) {
    this.#options = options
    this.#endedMs = options.clock.monotonicMs()
  }

  tick(nowMs: number): void {
    const { pauseMs, localShards, chosenRecords } = this.#options
    const demand = localShards.transientAdded + chosenRecords.misses
    const activity = demand === this.#demand ? 'idle' : 'busy'
    if (nowMs < this.#endedMs + pauseMs[activity]) return
    this.#activity = activity
    this.#demand = demand
    const partitions = this.#nextPartitions()
    this.#endedMs = partitions.length === 0 ? nowMs : Number.POSITIVE_INFINITY
    this.#run(partitions)
  }

  /** Returns the next partitions that have data and whose replicas are all alive, in ascending order. */
  #nextPartitions(): number[] {
    const { localShards, holdersOf, isAlive } = this.#options
    const chosen: number[] = []
    for (let left = Limits.partitions; left > 0 && chosen.length < attestedPartitionsMax; left--) {
      const partition = this.#nextPartition
      this.#nextPartition = (partition + 1) % Limits.partitions
      if (!localShards.isTouched(partition)) continue
      const holders = holdersOf(partition)
      if (holders.length > 0 && holders.every(isAlive)) chosen.push(partition)
    }
    return chosen.sort((a, b) => a - b)
  }

  #run(partitions: readonly number[]): void {
    const { replicas, holdersOf, changedAt, isAlive, clock } = this.#options
    const topology = this.#options.topology()
    if (this.#held.adopt(topology, clock.epochMs())) this.#pending.clear()
    const members = topology.members.map(({ nodeId }) => nodeId)
    // A member that has not reported yet counts as epoch 1, because nothing moved before that
    // epoch.
    const known = [...members, ...this.#held.awaited]
    this.#handedOver = new Map(known.map((node) => [node, this.#handedOver.get(node) ?? 1]))
    const mayHandOver = (partition: number): string[] =>
      members.filter((node) => this.#mayHaveData(node, partition) && !holdersOf(partition).includes(node))
    // Computed before the requests, so a report of a finished hand-over counts only in the next
    // round. In this round, a replica may have attested before the handed-over writes reached it.
    const awaited = new Map(partitions.map((partition) => [partition, mayHandOver(partition)]))
    const epochs = new Map(partitions.map((partition) => [partition, changedAt(partition)]))
    const collected = new Map(partitions.map((partition): [number, Attestations] => [partition, new Map()]))
    const pairs = partitions.flatMap((partition) => holdersOf(partition).map((node) => ({ partition, node })))
    const byNode = Map.groupBy(pairs, ({ node }) => node)
    // A member that may have data to hand over is queried too, only to learn its `handedOverEpoch`.
    for (const [partition, nodes] of awaited)
      for (const node of nodes) if (isAlive(node) && !byNode.has(node)) byNode.set(node, [{ partition, node }])
    let left = byNode.size
    for (const [node, own] of byNode) {
      const asked = own.map(({ partition }) => partition)
      replicas.of(node).attest(asked, { purpose: 'repair', timeoutMs: responseTimeoutMs }, (_error, response) => {
        this.#handedOver.set(node, Math.max(this.#handedOver.get(node) ?? 0, response?.handedOverEpoch ?? 0))
        for (const [index, partition] of asked.entries()) {
          const bytes = response?.attested[index]
          const attested = bytes && decodeAttested(bytes, this.#actors.indexOf)
          // A replica that cannot attest now, for example during a resync, sends no bytes. They
          // decode to an error string, and the partition makes no progress in this round.
          if (typeof attested === 'object') collected.get(partition)!.set(node, attested)
        }
        if (--left > 0) return
        for (const [partition, attestations] of collected) {
          const isComplete = awaited.get(partition)!.length === 0 && changedAt(partition) === epochs.get(partition)
          this.#conclude(partition, attestations, isComplete)
        }
        this.#endedMs = clock.monotonicMs()
      })
    }
  }

  /** Whether a node has not reported a finished hand-over since the partition last moved. */
  #mayHaveData(node: string, partition: number): boolean {
    return this.#handedOver.get(node)! < this.#options.changedAt(partition)
  }

  /**
   * Tells the shard what is stable in a partition. `isComplete` is false if a former replica may
   * still have writes to hand over, or if the replicas changed during the round. The horizon then
   * does not advance.
   */
  #conclude(partition: number, attestations: Attestations, isComplete: boolean): void {
    const { holdersOf, localShards, chosenRecords } = this.#options
    // Another node may have become a replica during the round.
    const holders = holdersOf(partition)
    if (holders.length === 0 || !holders.every((node) => attestations.has(node))) return
    const known = this.#pending.get(partition)
    // Times of 0 hold the horizon back, while the dots that all replicas have still become stable.
    const before = isComplete ? known : known && { ...known, horizonMs: 0, nextMs: 0 }
    const replicas = [...attestations.values()].map((each) => (isComplete ? each : { ...each, nowMs: 0 }))
    const { stable, pending } = stableOf(replicas, horizonStepMs[this.#activity], before)
    assert(isComplete || stable.horizonMs === 0, 'An incomplete round must not advance the horizon')
    if (expensiveChecks.areEnabled)
      for (const node of holders)
        assert(descends(attestations.get(node)!.vector, stable.vector), 'A stable dot must be on every replica')
    this.#pending.set(partition, pending)
    if (isComplete) chosenRecords.onAttested(partition, replicas, this.#actors)
    const horizonMs = this.#held.limit(partition, stable.horizonMs, (node) => this.#mayHaveData(node, partition))
    const encoded = encodeStable({ ...stable, horizonMs }, this.#actors)
    localShards.compare(CompareVerb.joinStable, partition, encoded, responseTimeoutMs, () => {})
    // `stableOf` returns `before` itself while its dots are not on all replicas. They were already
    // pending in the previous round, so they are not just in flight.
    if (pending !== undefined && pending === before) this.#reportGaps(partition, attestations, pending)
  }

  /** Requests an exchange with each peer that is ahead for an actor whose pending dots this node lacks. */
  #reportGaps(partition: number, attestations: Attestations, pending: PendingHorizon): void {
    const { self, onGap } = this.#options
    const own = attestations.get(self)!.vector
    const missing = pending.vector.filter(({ actor, counter }) => counterOf(own, actor) < counter)
    for (const [node, { vector }] of attestations) {
      if (missing.some(({ actor }) => counterOf(vector, actor) > counterOf(own, actor))) onGap(partition, node)
    }
  }
}

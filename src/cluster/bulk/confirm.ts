/**
 * **Confirms** partitions for a scan: finds those in which this node's replica has every write that
 * the replicas of a level had when the call began. That replica alone then shows what a list would
 * show.
 *
 * Node A asks B for its summaries, and then its own shards. No value is read. A **covers** B if:
 *
 * - the roots of their hash trees are equal, which is usual at rest and rare under writes, or
 * - A has all dots up to the highest that B has seen. A dot set is never ahead of the data, so A
 *   has each of these writes, or what replaced it.
 *
 * The second rule needs B to know its highest dots. Say B has received a write with the dot C:9 in
 * a transfer, which brings tables without their dots. B's dot set may still end at C:5, so A would
 * seem to cover B although it lacks that write. A restart can have the same effect, because it
 * loses the dot sets that did not fit into the head of a log segment.
 *
 * So B's summary says whether B has seen the dot of every write since the partition was empty. If
 * it has not, A uses the second rule only after an exchange has brought it all of B's data. That
 * exchange counts until B restarts or resyncs, or the partition moves.
 */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { DotSet } from '../../model/versions/dot-set.ts'
import { descends, type Vector } from '../../model/versions/version-set.ts'
import { maskOf } from '../masks.ts'
import { meetsLevel } from '../quorum.ts'
import type { Congestion } from '../replica/congestion.ts'
import type { Summary } from '../replica/partition-messages.ts'
import type { ReplicaMap, ScopeKind } from '../replica/replica-map.ts'
import type { Replicas } from '../replica/replicas.ts'

export type ConfirmRequest = {
  readonly partitions: readonly number[]
  /** See quorum.ts: levelCodeOf. */
  readonly level: number
  readonly scope: ScopeKind
  readonly timeoutMs: number
}

export type Confirmed = {
  readonly partitions: readonly number[]
  /** Whether this node's other clients wait longer than before the scan. */
  readonly isCongested: boolean
}

export type Confirm = (request: ConfirmRequest, done: Callback<Confirmed>) => void

export type ConfirmCallParts = {
  readonly self: string
  readonly clock: Clock
  readonly replicaMap: ReplicaMap
  readonly replicas: Pick<Replicas, 'of'>
  readonly congestion: Pick<Congestion, 'recordChunk'>
  /** See repair/repair-tracker.ts. */
  readonly tracker: { hasReceived(partition: number, peer: string, bootId: number, sinceEpoch: number): boolean }
}

/** Writes that were on their way in one round have usually arrived in the next. */
const roundsMax = 3
/** Each round but the first also runs one step of building the hash trees that are missing. */
const buildingRoundsMax = 16

export class ConfirmCall {
  readonly #parts: ConfirmCallParts
  readonly #request: ConfirmRequest
  readonly #done: Callback<Confirmed>
  readonly #deadlineMs: number
  readonly #actors = new ActorRegistry()
  /** The replicas that this node covers, for each partition that is not confirmed yet. */
  readonly #open = new Map<number, string[]>()
  #peersLeft = 0
  #isEnded = false

  constructor(parts: ConfirmCallParts, request: ConfirmRequest, done: Callback<Confirmed>) {
    this.#parts = parts
    this.#request = request
    this.#done = done
    this.#deadlineMs = parts.clock.monotonicMs() + request.timeoutMs
  }

  run(): void {
    const { self, replicaMap } = this.#parts
    const { partitions } = this.#request
    for (const partition of partitions) {
      this.#open.set(partition, [])
      this.#cover(partition, self)
    }
    const readers = new Set(partitions.flatMap((partition) => this.#readersOf(partition)))
    const peers = [...readers].filter((node) => node !== self && replicaMap.isAlive(node))
    this.#peersLeft = peers.length
    for (const peer of peers) {
      const shared = partitions.filter((partition) => this.#readersOf(partition).includes(peer))
      this.#compare(peer, shared, new Map(), 1)
    }
    this.#endIfDecided()
  }

  #readersOf(partition: number): readonly string[] {
    return this.#parts.replicaMap.readersOf(partition, this.#request.scope)
  }

  /** Runs one round with a peer. `goals` keeps its first highest dots, because later writes need not be covered. */
  #compare(peer: string, wanted: readonly number[], goals: Map<number, Vector | undefined>, round: number): void {
    const partitions = wanted.filter((partition) => this.#open.has(partition))
    if (partitions.length === 0) {
      this.#peersLeft--
      return this.#endIfDecided()
    }
    this.#summarize(peer, partitions, round, (ofPeer) =>
      this.#summarize(this.#parts.self, [...ofPeer.keys()], round, (ofSelf) => {
        const again: number[] = []
        for (const [partition, own] of ofSelf) {
          const theirs = ofPeer.get(partition)!
          if (!goals.has(partition)) goals.set(partition, this.#highestOf(peer, theirs))
          const goal = goals.get(partition)
          const hasRoots = own.root.length > 0 && theirs.root.length > 0
          const hasDots = goal !== undefined && descends(this.#basesOf(own.dotSet) ?? [], goal)
          if (hasDots || (hasRoots && isSameBytes(own.root, theirs.root))) this.#cover(partition, peer)
          else if (round < (hasRoots ? roundsMax : buildingRoundsMax)) again.push(partition)
        }
        this.#compare(peer, again, goals, round + 1)
      }),
    )
  }

  /** Leaves out the partitions for which the node has no summary in time, or has lost data. */
  #summarize(node: string, partitions: number[], round: number, done: (found: Map<number, Summary>) => void): void {
    const { clock, replicas } = this.#parts
    const timeoutMs = Math.floor(this.#deadlineMs - clock.monotonicMs())
    if (timeoutMs <= 0 || partitions.length === 0) return done(new Map())
    const scan = round === 1 ? 'dots' : 'root'
    const requests = partitions.map((partition) => ({ partition, stable: noBytes, isResyncing: false, scan }) as const)
    replicas.of(node).summarize(requests, { purpose: 'client', timeoutMs }, (_error, summaries = []) => {
      const complete = summaries.filter(({ isResyncing }) => !isResyncing)
      done(new Map(complete.map((summary) => [summary.partition, summary])))
    })
  }

  /** Returns dots that include each write which the peer has and this node may lack, if they are known. */
  #highestOf(peer: string, { partition, seen, bootId }: Summary): Vector | undefined {
    const { tracker, replicaMap } = this.#parts
    if (seen === undefined) return undefined
    const isKnown = seen.isComplete || tracker.hasReceived(partition, peer, bootId!, replicaMap.changedAt(partition))
    return isKnown ? this.#basesOf(seen.highest) : undefined
  }

  #basesOf(bytes: Uint8Array): Vector | undefined {
    const dotSet = DotSet.decode(bytes, 0, bytes.length, this.#actors.indexOf)
    return typeof dotSet === 'string' ? undefined : dotSet.bases()
  }

  #cover(partition: number, node: string): void {
    const covered = this.#open.get(partition)
    const nodes = this.#readersOf(partition)
    if (covered === undefined || !nodes.includes(node)) return
    covered.push(node)
    const { scope, level } = this.#request
    const { replicaMap } = this.#parts
    const sites = scope === 'everySite' ? Map.groupBy(nodes, (each) => replicaMap.siteOf(each)).values() : [nodes]
    const groups = Array.from(sites, (site) => maskOf(nodes, site))
    if (meetsLevel(groups, level, maskOf(nodes, covered))) this.#open.delete(partition)
  }

  #endIfDecided(): void {
    if (this.#isEnded || (this.#open.size > 0 && this.#peersLeft > 0)) return
    this.#isEnded = true
    const { congestion, clock } = this.#parts
    const partitions = this.#request.partitions.filter((partition) => !this.#open.has(partition))
    this.#done(undefined, { partitions, isCongested: congestion.recordChunk(clock.monotonicMs()) })
  }
}

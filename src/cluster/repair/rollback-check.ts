/**
 * Detects that this node's files were rolled back, for example by restoring a disk snapshot. The
 * files alone cannot show that. A node that continued from them would serve old values, break the
 * promises of its Paxos votes (to refuse older proposals), and reuse dots.
 *
 * So the node asks the other members what they have seen of it. A **run** is the life of one
 * process, from its start to its end. The node's **generation** is a stored counter that grows with
 * each start and each vote. The members have two kinds of evidence:
 *
 *   progress   A node announces each start and each vote, and each data message carries its log
 *              position. The members store the latest that they have seen (peer-progress.ts)
 *   counters   Their data contains the writes of the node's actor. A member reports these counters
 *              only while it has all its data and has read all its hints
 *
 * After a start the node queries all other members, before it serves:
 *
 *   old        A member has seen more than the files contain. This verdict is final
 *   current    All members have responded, and none has seen more. The node keeps its actor
 *   unknown    Some members do not respond. The node serves, and its next write takes a new actor.
 *              It continues to query, and accepts data only from members that have responded
 *
 * A member keeps its evidence about an earlier process run until the node has checked it. Otherwise
 * the first announcement of a rolled-back node would overwrite the proof of the rollback:
 *
 *   node                                  member
 *     announce(run, generation)       ->
 *                                     <-  seen(an earlier run)
 *     announce(the same, checked)     ->  replaces its evidence
 *                                     <-  seen(this run)
 *
 * Has no thread of its own: the caller drives it with `adopt`, `receive` and `tick`.
 */
import type { Decoded } from '../../base/codec.ts'
import type { PauseMonitor } from '../../base/pause-monitor.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import type { Catalog, Clock, Done, Random } from '../../env.ts'
import type { ActorId } from '../../model/versions/version-set.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { PeerCalls, SideCalls } from '../replica/peer-calls.ts'
import type { HintStore } from './hint-store.ts'
import { PeerProgress } from './peer-progress.ts'
import { type Announcement, type Counters, rollbackCodec } from './rollback-messages.ts'
import { RunHistory, type RunProgress } from './run-history.ts'

export type RollbackVerdict = 'old' | 'current' | 'unknown'

export type RollbackCheckOptions = {
  readonly self: string
  /** The actor that this process run began with. */
  readonly actor: ActorId
  /**
   * This process run created the actor and writes under it at once. So a member that reports higher
   * counters of the actor is no sign of a rollback.
   */
  readonly isActorNew: boolean
  /** The files have no topology, so the node knows no members to query before it serves. */
  readonly isNew: boolean
  /**
   * The node founds a cluster alone, with the data that it has. Its files can be old although they
   * have no topology: a snapshot may be from before the first founding. Default: false.
   */
  readonly foundsAlone?: boolean
  /** Added to the log positions of the shards (node/data-directory/node-record.ts). */
  readonly positionOffset: number
  readonly catalog: Catalog
  readonly clock: Clock
  readonly pauses: Pick<PauseMonitor, 'awakeMs'>
  readonly random: Random
  readonly calls: Pick<PeerCalls, 'side'>
  readonly localShards: Pick<LocalShards, 'countersOf' | 'recoveredPosition' | 'syncedPosition'>
  readonly hints: () => Pick<HintStore, 'hinted' | 'isLoading'>
  /** Returns whether this node may need to exchange data with a member soon, so that it is queried more often. */
  readonly isUrgent: (nodeId: string) => boolean
  /**
   * Returns whether this node lost data that other replicas have not restored yet. The counters
   * that it would report to other nodes may then be too low.
   */
  readonly lacksData: () => boolean
  readonly send: (nodeId: string, bytes: Uint8Array) => void
  /** Called with the verdicts `current` and `unknown`, each at most once. */
  readonly concluded: (verdict: 'current' | 'unknown') => void
  /** Called at most once, with the verdict `old`. `stored` must be called once the loss is durable. */
  readonly rolledBack: (stored: () => void) => void
}

/** Time limit for the shards to return their counters. */
const shardTimeoutMs = 1000
/** Time limit for a member's response. The query is repeated meanwhile. */
const responseTimeoutMs = 10_000
/** Interval between two urgent queries. `lateIntervalMs` applies to the other queries. */
const requestIntervalMs = 100
const lateIntervalMs = 1000
/** After this time, the node serves although some members have not responded. */
const verdictTimeoutMs = 1000

export class RollbackCheck {
  readonly #options: RollbackCheckOptions
  readonly #calls: SideCalls<Counters>
  readonly #history: RunHistory
  /** What this node has seen of the other members. */
  readonly peers: PeerProgress
  /**
   * When the check began, on a clock that excludes pauses of the process. Otherwise a node that is
   * paused at its start would time out before it had queried any member.
   */
  readonly #beganMs: number
  #verdict: RollbackVerdict | undefined
  /** Whether the history is complete: the shards have reported where their logs ended. */
  #hasHistory = false
  #isAdvancing = false
  #isStoringLoss = false
  /** The highest generation of this node that a member has seen in another process run. */
  #generationSeen = 0
  #others: ReadonlySet<string> = new Set()
  /** Members that have reported this node's counters. */
  readonly #sentCounters = new Set<string>()
  /** Members whose evidence was checked, with the generation of this process run that each has seen. */
  readonly #checked = new Map<string, number>()
  /** The highest counters of `actor` in the files, by partition. Undefined until they are read. */
  #own: readonly number[] | undefined
  #requestAtMs = 0
  #lateRequestAtMs = 0

  /** @throws CATALOG_CORRUPT */
  constructor(options: RollbackCheckOptions) {
    this.#options = options
    // Run 0 is reserved: it means that a member has seen no run of this node.
    this.#history = new RunHistory(options.catalog, options.random.u32() || 1)
    this.peers = new PeerProgress(options.catalog)
    if (options.isNew) this.#verdict = 'current'
    this.#calls = options.calls.side()
    this.#beganMs = options.pauses.awakeMs
  }

  /** The id of this process run, and its log position now. Every data message carries both. */
  get run(): number {
    return this.#history.run
  }

  get position(): number {
    const { localShards, positionOffset } = this.#options
    // A shard that restarts counts as 0 meanwhile.
    return Math.max(0, localShards.syncedPosition + positionOffset)
  }

  /** Sets the other members. Each is queried until it has responded. */
  adopt(others: readonly string[]): void {
    const added = others.filter((nodeId) => !this.#others.has(nodeId))
    this.#others = new Set(others)
    this.peers.retain(this.#others)
    for (const known of [this.#checked, this.#sentCounters])
      for (const nodeId of known.keys()) if (!this.#others.has(nodeId)) known.delete(nodeId)
    for (const nodeId of added) this.#announce(nodeId)
    this.#evaluate()
  }

  /**
   * Returns whether data from a node may be accepted. Data from a member is refused until its
   * evidence was checked, because it may know that this node's files are old. That member is
   * queried at once. Nodes that are not members are never queried, so waiting for them would not
   * end.
   */
  admits(nodeId: string): boolean {
    if (!this.#mayBeOld || this.#checked.has(nodeId) || !this.#others.has(nodeId)) return true
    this.#announce(nodeId)
    return false
  }

  /**
   * Returns whether this node can rely on its stored Paxos votes. With rolled-back files it may
   * have forgotten a promise, and would break it. So it needs the evidence of a majority of the
   * voters, in which it counts itself.
   */
  remembersVotes(voters: readonly string[]): boolean {
    // Each vote stores the history. If that still lacked the end of the previous process run,
    // intact files could look old after a crash.
    if (!this.#hasHistory) return false
    // After `old`, the node votes under a new acceptor id.
    if (!this.#mayBeOld) return true
    const checked = voters.filter((voter) => voter === this.#options.self || this.#checked.has(voter))
    return checked.length >= majorityOf(voters.length)
  }

  /**
   * Whether a rollback may still be detected. A node that joins without a topology needs no check,
   * because it resyncs all partitions anyway.
   */
  get #mayBeOld(): boolean {
    const { isNew, foundsAlone = false } = this.#options
    return (!isNew || foundsAlone) && this.#verdict !== 'old'
  }

  /** Stores the next generation, and then announces it to the other members. */
  advance(done: Done): void {
    this.#history.advance(this.#generationSeen, (error) => {
      if (error === undefined) for (const other of this.#others) this.#announce(other)
      done(error)
    })
  }

  /** Handles a message of another node. Returns false if it is unreadable. */
  receive(from: string, bytes: Uint8Array): boolean {
    const message = rollbackCodec.decode(bytes)
    if (message !== undefined) this.#onMessage(from, message)
    return message !== undefined
  }

  #onMessage(from: string, message: Decoded<typeof rollbackCodec>): void {
    if (message.type === 'announce') return this.#onAnnouncement(from, message)
    if (!this.#others.has(from)) return
    if (message.type === 'request') this.#sendCounters(from, message.requestId, message.actor)
    else if (message.type === 'response') this.#calls.receive(from, message.requestId, message.counters)
    else if (message.run === this.run) this.#check(from, message.progress)
  }

  /** Call this every 20 to 100 ms. */
  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    this.peers.tick(nowMs)
    this.#completeHistory()
    this.#evaluate()
    if (nowMs < this.#requestAtMs) return
    this.#requestAtMs = nowMs + requestIntervalMs
    const queriesAll = this.#verdict === undefined || nowMs >= this.#lateRequestAtMs
    if (queriesAll) this.#lateRequestAtMs = nowMs + lateIntervalMs
    this.#advanceIfBehind()
    // Read this node's own counters early. A shard that restarts later may have dropped the
    // counters of a replaced actor.
    this.#withOwn(() => {})
    for (const other of this.#others) {
      // With -1, an unchecked member is queried even before this process run has stored a
      // generation.
      const isBehind = (this.#checked.get(other) ?? -1) < this.#history.storedGeneration
      if (isBehind && (queriesAll || this.#options.isUrgent(other))) this.#announce(other)
      if (queriesAll && !this.#sentCounters.has(other)) this.#requestCounters(other)
    }
  }

  // Progress.

  #completeHistory(): void {
    if (this.#hasHistory) return
    const { localShards, positionOffset } = this.#options
    const position = localShards.recoveredPosition
    if (position === undefined) return
    this.#history.endPrevious(position + positionOffset)
    this.#hasHistory = true
    this.#advanceIfBehind()
  }

  /**
   * Stores a generation of this process run that is higher than any that the members have seen.
   * They ignore any other (peer-progress.ts), and would collect no evidence about this process run.
   */
  #advanceIfBehind(): void {
    if (!this.#hasHistory || this.#isAdvancing || this.#history.storedGeneration > this.#generationSeen) return
    this.#isAdvancing = true
    this.advance(() => {
      this.#isAdvancing = false
      this.#evaluate()
    })
  }

  #announce(to: string): void {
    // The response is compared with the history. Until that has the end of the previous process
    // run, any position that a member has seen would look like a rollback.
    if (!this.#hasHistory) return
    const { run, storedGeneration: generation } = this.#history
    // The member must keep its evidence of a rollback until the loss is stored here. After a crash,
    // this node would need the evidence again.
    const isChecked = this.#checked.has(to) && !this.#isStoringLoss
    this.#options.send(to, rollbackCodec.encode({ type: 'announce', run, generation, isChecked }))
  }

  /**
   * Records a member's announcement, and responds with what this node has seen of it. Also responds
   * to unknown nodes, because a member that has just joined waits for the response too.
   */
  #onAnnouncement(from: string, { run, generation, isChecked }: Announcement): void {
    if (this.#others.has(from)) {
      const { run: before } = this.peers.of(from)
      // Keep the evidence about an earlier process run until the member says that it has checked
      // it. Run 0 means that there is no such evidence.
      if (isChecked || before === 0 || before === run) this.peers.recordGeneration(from, run, generation)
      // The member has restarted, and may have lost what it had seen of this process run. Resetting
      // the generation makes `tick` announce this process run again.
      if (!isChecked && this.#checked.has(from)) this.#checked.set(from, 0)
    }
    this.#options.send(from, rollbackCodec.encode({ type: 'seen', run, progress: this.peers.of(from) }))
  }

  /** Compares what a member has seen of this node with the history. */
  #check(from: string, seen: RunProgress): void {
    const isOfThisRun = seen.run === this.run
    if (!isOfThisRun) this.#generationSeen = Math.max(this.#generationSeen, seen.generation)
    if (!this.#history.includes(seen)) this.#reportRollback()
    const isFirst = !this.#checked.has(from)
    this.#checked.set(from, isOfThisRun ? seen.generation : 0)
    this.#advanceIfBehind()
    // Tell the member that its evidence was checked, so that it starts to record this process run.
    if (isFirst && !isOfThisRun) this.#announce(from)
    this.#evaluate()
  }

  // Counters.

  #requestCounters(other: string): void {
    const { actor, send } = this.#options
    const request = (requestId: number): void =>
      send(other, rollbackCodec.encode({ type: 'request', requestId, actor }))
    this.#calls.request(other, responseTimeoutMs, request, (_error, counters) => {
      if (counters !== undefined) this.#compare(other, counters)
    })
  }

  /**
   * Reports the highest counters of another node's actor in this node's data and hints. Sends
   * nothing while some may be missing: with counters that are too low, a rolled-back node could
   * keep its actor and reuse dots. That node repeats its request.
   */
  #sendCounters(to: string, requestId: number, actor: ActorId): void {
    const { localShards, hints, lacksData, send } = this.#options
    const isUnsure = (): boolean => hints().isLoading || hints().hinted.isFull || lacksData()
    if (isUnsure()) return
    localShards.countersOf(actor, shardTimeoutMs, (_error, held) => {
      if (held === undefined || isUnsure()) return
      const hinted = hints().hinted.of(actor)
      const counters: [number, number][] = []
      for (let partition = 0; partition < held.length; partition++) {
        const highest = Math.max(held[partition]!, hinted.get(partition) ?? 0)
        if (highest > 0) counters.push([partition, highest])
      }
      send(to, rollbackCodec.encode({ type: 'response', requestId, counters }))
    })
  }

  #compare(from: string, reported: Counters): void {
    this.#withOwn((own) => {
      this.#sentCounters.add(from)
      // After `current`, this process run has written under the actor itself, so higher counters
      // are no evidence.
      const isEvidence = !this.#options.isActorNew && this.#verdict !== 'current'
      if (isEvidence && reported.some(([partition, counter]) => counter > own[partition]!)) this.#reportRollback()
      this.#evaluate()
    })
  }

  /**
   * Calls `use` with this node's own counters, unless they cannot be read now. The node writes
   * nothing under a kept actor before the verdict `current`, so they do not change.
   */
  #withOwn(use: (own: readonly number[]) => void): void {
    if (this.#own !== undefined) return use(this.#own)
    const { localShards, actor } = this.#options
    localShards.countersOf(actor, shardTimeoutMs, (_error, own) => {
      if (own === undefined) return
      this.#own ??= own
      use(this.#own)
    })
  }

  // The verdict.

  #evaluate(): void {
    if (this.#verdict === 'old' || this.#verdict === 'current') return
    const hasResponded = (other: string): boolean => this.#sentCounters.has(other) && this.#checked.has(other)
    // Members ignore the log positions of a process run until it has announced a stored generation.
    // Writes acknowledged before that would leave no progress as evidence, so `current` waits for
    // it.
    const isCurrent = this.#history.storedGeneration > 0 && this.#others.values().every(hasResponded)
    const isLate = this.#verdict === undefined && this.#options.pauses.awakeMs - this.#beganMs >= verdictTimeoutMs
    if (!isCurrent && !isLate) return
    this.#verdict = isCurrent ? 'current' : 'unknown'
    this.#options.concluded(this.#verdict)
  }

  #reportRollback(): void {
    if (!this.#mayBeOld) return
    this.#verdict = 'old'
    this.#isStoringLoss = true
    this.#options.rolledBack(() => {
      this.#isStoringLoss = false
      for (const other of this.#others) this.#announce(other)
    })
  }
}

/**
 * Reads a key from a quorum of its replicas (cluster/coordinator/quorum-read.ts), and decides
 * whether they need a repair. A read must not return a record that a later read could miss. Say it
 * needs two of A, B and C, and asks A and B. It responds **without a repair** in four cases:
 *
 * 1. **A and B agree** (`onAgreement`). This is the usual case.
 * 2. **The read races a write, and C agrees with A or B** (`onDifference`). If one of the records
 *    was written within `raceMs`, that write is probably still on its way. So the read asks C too.
 *    Two replicas that agree are an ordinary quorum, and their record is the response.
 * 3. **The read races several writes, and has a median** (`#settleByMedian`). On a hot key all
 *    three differ. If each has one blind version, stamps alone order them. With the stamps 1, 2 and
 *    3, the response is 2. The replicas with 1 and 2 are a quorum, so no acknowledged write is
 *    later. Those with 2 and 3 are a quorum too, so no later read returns an earlier one.
 * 4. **Each replica that has responded has the join of the records** (`reconcile`). The read before
 *    a write finds agreement only in this way, because it compares no digests.
 *
 * Cases 2 and 3 do not apply to a read that needs a quorum in each of several sites.
 *
 * In all other cases the records are merged, and a quorum gets the merged record before the client
 * does (read-repair.ts).
 *
 * **While a partition moves**, each of the four cases has one more condition (`#outlastsMove`): a
 * majority of the new replicas must have the record too. Say the partition moves from A, B and C to
 * A, B and D, and a write has reached only A and C since D got its copy. If a read returned it, a
 * later read of B and D would go back. So the read also asks B, or repairs B or D. Only a client's
 * read of a majority has this condition, and not if it is degraded.
 */

import { QuorumRead, type ReadOwner } from '../../cluster/coordinator/quorum-read.ts'
import { noNodes } from '../../cluster/coordinator/quorum-tracker.ts'
import type { MergedRecords } from '../../cluster/coordinator/record-comparison.ts'
import type { CoordinatorParts } from '../../cluster/coordinator-parts.ts'
import { countOf, maskOfPositions, positionsIn } from '../../cluster/masks.ts'
import { acksOfGroups, acksOfLevel, meetsLevel, quorumLevel, shortGroups } from '../../cluster/quorum.ts'
import type { OperationPool } from '../../engine/frames/operation.ts'
import type { Handler, RequestFrame, Service } from '../../engine/frames/request-frame.ts'
import { digest, isSameDigest } from '../../model/versions/digest.ts'
import { compareStamps, type Stamp } from '../../model/versions/stamp.ts'
import { ReadRepair } from './read-repair.ts'

/** A write older than this should have reached all replicas, so a replica that lacks it needs a repair. */
const raceMs = 1000

class AvailableRead implements ReadOwner {
  readonly read: QuorumRead
  readonly #reads: AvailableReads
  readonly #parts: CoordinatorParts
  /** Whether a client asked for the read. Otherwise it is a step of a write. */
  readonly #isRequest: boolean

  constructor(reads: AvailableReads, parts: CoordinatorParts, isRequest: boolean) {
    // A write reads to find its earlier attempt, or the version that its context names. It needs
    // the full records, because digests do not cover dedup ids.
    this.read = new QuorumRead<ReadOwner>(this, parts, { isRequest, usesDigests: isRequest })
    this.#reads = reads
    this.#parts = parts
    this.#isRequest = isRequest
  }

  onAgreement(acks: number): void {
    const { read } = this
    if (this.#outlastsMove(acks)) return read.respondWith(read.comparison.agreedBy(acks), acks)
    // Too few of the new replicas are known to have the record. One that was not read may have it.
    const { groups, readers } = read.quorum.plan
    const unread = shortGroups(groups, quorumLevel, acks) & readers & ~read.acks
    if (unread !== 0) read.awaitAnother()
    else this.reconcile()
  }

  onDifference(): void {
    if (!this.#racesWrite) this.reconcile()
    else if (!this.read.settleByQuorum() && !this.#settleByMedian()) this.read.awaitAnother()
  }

  reconcile(): void {
    const { read } = this
    const { acks } = read
    // The replicas agree with the record that only the router has, but a repair needs its bytes.
    if (read.comparison.agreedBy(acks) === undefined) return read.askAgain(acks)
    const merged = read.merge()
    if (merged === undefined) return
    if (merged.stale === 0 && this.#outlastsMove(acks)) read.respondWith(read.result, acks)
    else this.#repair(merged)
  }

  /**
   * Returns whether later reads will still find a record that these replicas have, if the partition
   * moves. It also returns true for a read that is degraded or below a majority, because such a
   * read makes no promise about later ones.
   */
  #outlastsMove(holders: number): boolean {
    const { quorum } = this.read
    return meetsLevel(quorum.plan.groups, quorumLevel, holders) || !this.#needsNewReplicas || quorum.isDegraded(holders)
  }

  /** Whether the partition moves, and the read promises that no later one goes back. */
  get #needsNewReplicas(): boolean {
    const { plan, wanted, level } = this.read.quorum
    const isMajority = (group: number): boolean => 2 * acksOfLevel(level, countOf(group)) > countOf(group)
    return plan.groups.length > wanted.length && this.#isRequest && level !== 1 && wanted.every(isMajority)
  }

  /** Whether the records probably differ only because a write has not arrived everywhere yet. */
  get #racesWrite(): boolean {
    const { record, clock } = this.#parts
    const { comparison, quorum, acks } = this.read
    const sinceUs = 1000 * (clock.epochMs() - raceMs)
    const isRecent = (position: number): boolean =>
      record.loadBody(comparison.recordAt(position)) === undefined && record.stampUs > sinceUs
    // The shortcuts for a race count the replicas of one group. A read that needs a quorum in each
    // of several sites has a group for each, and merges and repairs instead.
    return quorum.groups.length === 1 && positionsIn(acks).some(isRecent)
  }

  /**
   * Responds with the R-th latest of at least 2R - 1 blind versions. Returns false if fewer
   * replicas have responded, or if a record is not a single blind version.
   */
  #settleByMedian(): boolean {
    const { record, settledReads } = this.#parts
    const { comparison, quorum, acks } = this.read
    const needed = acksOfGroups(quorum.groups, quorum.level)
    // The median needs R replicas at or after it, and R at or before it. It counts for both.
    if (countOf(acks) < 2 * needed - 1) return false
    const responses: { readonly position: number; readonly stamp: Stamp }[] = []
    for (const position of positionsIn(acks)) {
      record.loadBody(comparison.recordAt(position))
      if (record.set !== undefined || !record.cursor.isBlind) return false
      responses.push({ position, stamp: { ...record.cursor.stamp } })
    }
    const latest = responses.sort((a, b) => compareStamps(b.stamp, a.stamp)).slice(0, needed)
    const holders = maskOfPositions(latest.map(({ position }) => position))
    if (!this.#outlastsMove(holders)) return false
    settledReads.median++
    this.read.respondWith(comparison.recordAt(latest.at(-1)!.position), holders)
    return true
  }

  /** Hands the read over to a repair, which responds with the merged record in `read.result`. */
  #repair({ set, sets, stale }: MergedRecords): void {
    const { actors, settledReads } = this.#parts
    const { read } = this
    const { acks, durable } = read
    const { plan, wanted, level } = read.quorum
    // A stale replica may have the same versions, and lack only a part of the version vector. It
    // gets the record too, but the client's receipt does not count it as repaired.
    const differs = (position: number): boolean => !isSameDigest(digest(sets[position]!, actors), digest(set, actors))
    const divergence = {
      record: read.result.body,
      plan,
      // A new group may have fewer replicas than a numeric level requires.
      groups: this.#needsNewReplicas ? plan.groups.filter((group) => meetsLevel([group], level, group)) : wanted,
      isDegraded: read.quorum.isDegraded(acks),
      excluded: read.excluded,
      current: acks & ~stale,
      durable,
      stale,
      withOtherVersions: maskOfPositions(positionsIn(stale).filter(differs)),
      isForWrite: !this.#isRequest,
      reads: this.#reads,
    }
    settledReads.repair++
    read.delegate({ submit: (...call) => this.#reads.repairs.take().repair(divergence, ...call) }, read.frame)
  }
}

export class AvailableReads implements Service {
  readonly repairs: OperationPool<ReadRepair>
  readonly #reads: OperationPool<QuorumRead>

  constructor(parts: CoordinatorParts, use: 'forClients' | 'beforeWrites') {
    this.#reads = parts.poolOf(() => new AvailableRead(this, parts, use === 'forClients').read)
    this.repairs = parts.poolOf(() => new ReadRepair(parts))
  }

  /** Runs a `read` request, without the replicas of `excluded`. */
  submit(frame: RequestFrame, handler: Handler, token: number, excluded = noNodes): void {
    const read = this.#reads.take()
    read.excluded = excluded
    read.frame.copy(frame)
    read.start(handler, token)
  }
}

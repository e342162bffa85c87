/**
 * Reads a key from a quorum of its replicas (quorum-read.ts), and decides what to return if their
 * records differ.
 *
 * **A read that races a write** repairs nothing, because that write is on its way to all replicas.
 * Say A has the new record, and B does not have it yet. The read then asks C. If C agrees with
 * either, these two are an ordinary quorum, and their record is the response.
 *
 * On a hot key all three differ. If each has one blind version, which stamps alone order, the
 * response is the **median**. With the stamps 1, 2 and 3 that is 2. The replicas with 1 and 2 are a
 * quorum, so no acknowledged write is later. Those with 2 and 3 are a quorum too, so no later read
 * returns an earlier one.
 *
 * **Other records that differ** are merged, and a quorum gets the merged record before the client
 * does (read-repair.ts).
 *
 * **While a partition moves**, a majority of its new replicas must have the record too. Say it
 * moves from A, B and C to A, B and D, and a write has reached only A and C since D got its copy.
 * If a read returned it, a later read of B and D would go back. So the read also asks B, or repairs
 * B or D.
 */

import { QuorumRead } from '../../cluster/coordinator/quorum-read.ts'
import { noNodes } from '../../cluster/coordinator/quorum-tracker.ts'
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

class AvailableRead extends QuorumRead {
  readonly #reads: AvailableReads

  constructor(reads: AvailableReads, parts: CoordinatorParts, isRequest: boolean) {
    // A write reads to find its earlier attempt, or the version that its context names. It needs
    // the full records, because digests do not cover dedup ids.
    super(parts, { isRequest, usesDigests: isRequest })
    this.#reads = reads
  }

  protected override onAgreement(acks: number): void {
    const { plan } = this.quorum
    if (this.#outlastsMove(acks)) this.respondWith(this.agreedBy(acks), acks)
    else if (shortGroups(plan.groups, quorumLevel, acks) & plan.readers & ~this.votes.acks) this.awaitAnother()
    else this.reconcile()
  }

  /** Whether the partition moves, and the read promises that no later one goes back. */
  get #needsNewReplicas(): boolean {
    const { plan, wanted, level } = this.quorum
    const isMajority = (group: number): boolean => 2 * acksOfLevel(level, countOf(group)) > countOf(group)
    return plan.groups.length > wanted.length && this.isRequest && level !== 1 && wanted.every(isMajority)
  }

  /** Whether a record on these replicas is still on a quorum when the readers have changed. */
  #outlastsMove(holders: number): boolean {
    const { quorum } = this
    return meetsLevel(quorum.plan.groups, quorumLevel, holders) || !this.#needsNewReplicas || quorum.isDegraded(holders)
  }

  protected override onDifference(): void {
    if (!this.#racesWrite) this.reconcile()
    else if (!this.settleByQuorum() && !this.#settleByMedian()) this.awaitAnother()
  }

  /** Whether the records probably differ only because a write has not arrived everywhere yet. */
  get #racesWrite(): boolean {
    const { record, clock } = this.parts
    const sinceUs = 1000 * (clock.epochMs() - raceMs)
    const isRecent = (position: number): boolean =>
      record.loadBody(this.responseAt(position)) === undefined && record.stampUs > sinceUs
    // The shortcuts for a race count the replicas of one group. A read that needs a quorum in each
    // of several sites has a group for each, and merges and repairs instead.
    return this.quorum.groups.length === 1 && positionsIn(this.votes.acks).some(isRecent)
  }

  /**
   * Responds with the R-th latest of at least 2R - 1 blind versions. Returns false if fewer
   * replicas have responded, or if a record is not a single blind version.
   */
  #settleByMedian(): boolean {
    const { record, settledReads } = this.parts
    const needed = acksOfGroups(this.quorum.groups, this.quorum.level)
    // The median needs R replicas at or after it, and R at or before it. It counts for both.
    if (countOf(this.votes.acks) < 2 * needed - 1) return false
    const responses: { readonly position: number; readonly stamp: Stamp }[] = []
    for (const position of positionsIn(this.votes.acks)) {
      record.loadBody(this.responseAt(position))
      if (record.set !== undefined || !record.cursor.isBlind) return false
      responses.push({ position, stamp: { ...record.cursor.stamp } })
    }
    const latest = responses.sort((a, b) => compareStamps(b.stamp, a.stamp)).slice(0, needed)
    const holders = maskOfPositions(latest.map(({ position }) => position))
    if (!this.#outlastsMove(holders)) return false
    settledReads.median++
    this.respondWith(this.responseAt(latest.at(-1)!.position), holders)
    return true
  }

  protected override reconcile(): void {
    const { actors } = this.parts
    const { plan, wanted, level } = this.quorum
    const { acks, durable } = this.votes
    // Only the router has the record.
    if (this.agreedBy(acks) === undefined) return this.askAgain(acks)
    const merged = this.merge()
    if (merged === undefined) return
    const { set, sets, stale } = merged
    if (stale === 0 && this.#outlastsMove(acks)) return this.respondWith(this.result, acks)
    // A stale replica may have the same versions, and lack only a part of the version vector. It
    // gets the record too, but the client's receipt does not count it as repaired.
    const differs = (position: number): boolean => !isSameDigest(digest(sets[position]!, actors), digest(set, actors))
    const divergence = {
      record: this.result.body,
      plan,
      // A new group may have fewer replicas than a numeric level requires.
      groups: this.#needsNewReplicas ? plan.groups.filter((group) => meetsLevel([group], level, group)) : wanted,
      isDegraded: this.quorum.isDegraded(acks),
      excluded: this.excluded,
      current: acks & ~stale,
      durable,
      stale,
      withOtherVersions: maskOfPositions(positionsIn(stale).filter(differs)),
      isForWrite: !this.isRequest,
      reads: this.#reads,
    }
    this.parts.settledReads.repair++
    this.handOver({ submit: (...call) => this.#reads.repairs.take().repair(divergence, ...call) }, this.frame)
  }
}

export class AvailableReads implements Service {
  readonly repairs: OperationPool<ReadRepair>
  readonly #reads: OperationPool<AvailableRead>

  constructor(parts: CoordinatorParts, use: 'forClients' | 'beforeWrites') {
    this.#reads = parts.poolOf(() => new AvailableRead(this, parts, use === 'forClients'))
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

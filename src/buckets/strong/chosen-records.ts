/**
 * Proves that a strong record of an earlier term is **chosen**: every later leader will start from
 * it. Without a proof, a reader must ask the leader, which writes the record again. Each restart,
 * failover or move would then turn the first read of every key into a write on all replicas.
 *
 * Say leader A stores x = 1 and is isolated. B takes over, does not find that write, and stores x =
 * 2, also only on its own replica. Repair then copies x = 1 to C. A majority has x = 1, but B's
 * record, its **rival**, has the later ballot, and wins as soon as a leader reads B. So x = 1 is
 * not chosen.
 *
 * A leader can make a rival only before it has the record. So the proof needs no clock, only the
 * attestations that stability rounds collect anyway (cluster/repair/stability-rounds.ts). In
 * each such round, every replica attests, or reports, which dots it has:
 *
 * 1. A round finds the dots that all replicas have (**everywhere**), and those that any replica has
 *    (**anywhere**). The latter include all rivals of the former. The round is useless if a replica
 *    has a gap in its dots, because it cannot attest those after the gap.
 * 2. This or a later round finds that all these dots are everywhere. If a replica still has a
 *    record with one of the first dots after that, the record has won against all its rivals.
 * 3. A rival may also be the intent of a transaction, whose keys are written later
 *    (leader-proposal.ts). So the intent of the bucket must be absent, or be a tombstone that has
 *    won in the same way.
 *
 * A proof says what all replicas had, and every later replica is filled from them. So it stays
 * valid, also while replicas are down. It does not say that the record is the latest: a majority
 * must still have it. Proofs are only in memory, so they take a few rounds after a start.
 */

import { Limits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { type Dots, KeyRecord } from '../../engine/frames/key-record.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { digestBytes, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { intentKeyOf } from '../../engine/shard/reserved-keys.ts'
import type { Clock } from '../../env.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { type Attested, type Spread, spreadOf } from '../../model/versions/stability.ts'
import { type ActorTable, descends } from '../../model/versions/version-set.ts'

export type ChosenRecordsOptions = {
  readonly clock: Clock
  readonly localShards: Service
}

/** How far the proof for one partition has come. */
type Progress = {
  /** The result of step 1, until it passes step 2. */
  waiting: Spread | undefined
  /** The latest dots that have passed step 2. */
  won: Dots | undefined
  /** The position of the bucket whose intent is checked next. */
  nextBucket: number
}

/** Limits the reads of intents in one round. With more strong buckets, they take turns. */
const bucketsPerRoundMax = 16

export class ChosenRecords {
  readonly #options: ChosenRecordsOptions
  readonly #progress = new Map<number, Progress>()
  /** By strong bucket and partition: the dots that have passed step 3. */
  #proofs = new Map<number, (Dots | undefined)[]>()
  readonly #frame = new RequestFrame()
  readonly #intent = new KeyRecord()
  /**
   * Number of reads that found no proof for their partition, as after a start. While it grows,
   * stability rounds run more often.
   */
  misses = 0

  constructor(options: ChosenRecordsOptions) {
    this.#options = options
  }

  /** Returns dots whose records are chosen, if this replica still has them. Call it before reading the record. */
  proofOf(bucketId: number, partition: number): Dots | undefined {
    const proof = this.#proofs.get(bucketId)?.[partition]
    if (proof === undefined) this.misses++
    return proof
  }

  /** Returns the present result of `proofOf` for each partition. */
  proofsOf(bucketId: number): readonly (Dots | undefined)[] {
    return this.#proofs.get(bucketId)?.slice() ?? []
  }

  setBuckets(buckets: Iterable<Pick<ResolvedBucket, 'id' | 'consistency'>>): void {
    const strong = [...buckets].filter(({ consistency }) => consistency === 'strong')
    this.#proofs = new Map(strong.map(({ id }) => [id, this.#proofs.get(id) ?? new Array(Limits.partitions)]))
  }

  /** Takes the attestations of a round. They must include every node that can have writes of the partition. */
  onAttested(partition: number, replicas: readonly Attested[], actors: ActorTable): void {
    const progress = this.#progress.get(partition) ?? { waiting: undefined, won: undefined, nextBucket: 0 }
    this.#progress.set(partition, progress)
    const now = spreadOf(replicas)
    const first = replicas.some(({ hasGap }) => hasGap) ? undefined : now
    const hasPassed = (spread: Spread | undefined): boolean =>
      spread !== undefined && descends(now.everywhere, spread.anywhere)
    const { waiting, won } = progress
    const vector = [first, waiting].find(hasPassed)?.everywhere
    // Keep the same `won` object unless there are new dots. `#checkIntents` compares it by
    // identity, and would otherwise read the intents again in every round.
    if (vector !== undefined && (won === undefined || !descends(won.vector, vector))) progress.won = { vector, actors }
    // Start over if the awaited dots have passed, or if no replica has one of them any longer. That
    // dot was lost with a disk, and the proof would wait for it for ever.
    if (waiting === undefined || hasPassed(waiting) || !descends(now.anywhere, waiting.anywhere))
      progress.waiting = hasPassed(first) ? undefined : first
    this.#checkIntents(partition, progress)
  }

  #checkIntents(partition: number, progress: Progress): void {
    const { won } = progress
    if (won === undefined) return
    const buckets = [...this.#proofs]
    for (let left = Math.min(buckets.length, bucketsPerRoundMax); left > 0; left--) {
      const [bucketId, proofs] = buckets[progress.nextBucket++ % buckets.length]!
      if (proofs[partition] === won) continue
      this.#readIntent(bucketId, partition, (intent) => {
        if (!intent.hasValue && intent.isCoveredBy(won)) proofs[partition] = won
      })
    }
  }

  /** Calls `done` unless the read fails. The next round then reads again. */
  #readIntent(bucketId: number, partition: number, done: (intent: KeyRecord) => void): void {
    const { localShards, clock } = this.#options
    const frame = this.#frame.create(FrameKind.read, bucketId, intentKeyOf(partition), digestBytes)
    frame.deadline = Math.ceil(clock.monotonicMs() + Limits.timeoutMsDefault)
    const handler = handlerOf((result) => {
      if (result instanceof ResponseFrame && this.#intent.loadBody(result) === undefined) done(this.#intent)
    })
    localShards.submit(frame, handler, 0)
  }
}

/**
 * Runs the passes over partitions of one shard (partition-pass.ts). A pass advances only by the
 * steps that its owner requests. A step reads about `RepairLimits.repairStepBytes` from tables, so
 * the owner can pace the reads. Steps run one after the other, in slices at the end of each
 * iteration of the shard thread. All passes are notified of changes for as long as they are
 * followed.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { Limits, RepairLimits } from '../../../config.ts'
import type { FoundRecord } from '../found-record.ts'
import type { StepDone } from '../tables/reads/leaf-reads.ts'
import { type EntryCollector, PartitionPass, type PassSource } from './partition-pass.ts'

/** Records per slice, which takes a fraction of a millisecond. */
const sliceRecords = 1024
/** A step that has read nothing ends after this many records. */
const stepRecords = 16 * sliceRecords

type Step = {
  readonly pass: PartitionPass
  readonly done: StepDone
  records: number
  bytesRead: number
  error: SunwiseError | undefined
}

export class PartitionPasses {
  readonly #source: PassSource
  /** Passes to notify of changes, by partition. */
  readonly #followed: (readonly PartitionPass[] | undefined)[] = new Array(Limits.partitions).fill(undefined)
  /** The first step is running. */
  readonly #steps: Step[] = []
  /** Whether tables are being read. They must stay open. */
  isReading = false

  constructor(source: PassSource) {
    this.#source = source
  }

  /** Creates a pass that is notified of changes until `leave`. By default it visits all leaves. */
  follow(partition: number, collector: EntryCollector, leaves?: Uint16Array): PartitionPass {
    const pass = new PartitionPass(this.#source, partition, collector, leaves)
    this.#followed[partition] = [...(this.#followed[partition] ?? []), pass]
    return pass
  }

  /**
   * Queues a step of a pass, for `advance` to run. The pass keeps its progress after an error:
   * TABLE_CORRUPT, DISK_FAILED, or NOT_READY while a table has no leaf index.
   */
  step(pass: PartitionPass, done: StepDone): void {
    this.#steps.push({ pass, done, records: 0, bytesRead: 0, error: undefined })
  }

  /** Stops notifying a pass of changes. */
  leave(pass: PartitionPass): void {
    const others = this.#followed[pass.partition]?.filter((other) => other !== pass) ?? []
    this.#followed[pass.partition] = others.length === 0 ? undefined : others
  }

  /** Restarts the passes over a partition, because its data has changed without notification. */
  restart(partition: number): void {
    for (const pass of this.#followed[partition] ?? []) pass.restart()
  }

  /** Restarts the passes that have collected keys of a bucket that is now deleted. */
  restartRetired(): void {
    for (const pass of this.#followed.flatMap((passes) => passes ?? [])) if (pass.hasRetiredBucket) pass.restart()
  }

  /** See PartitionPass.published. */
  published(partition: number, hash: number, address: number, gone: number, hidden: FoundRecord | undefined): void {
    const followed = this.#followed[partition]
    if (followed === undefined) return
    for (const pass of followed) pass.published(hash, address, gone, hidden)
  }

  /**
   * Notifies the passes before entries of a hash table chunk are removed, because tables have their
   * records now. `isGone` is 1 for each segment that they are in.
   */
  flushed(partition: number, position: number, isGone: Uint8Array): void {
    const inFlight = this.#followed[partition]?.filter(({ isDone }) => !isDone) ?? []
    if (inFlight.length === 0) return
    const { arena, index } = this.#source
    index.visitChunk(partition, position, (address, hash) => {
      if (isGone[arena.segmentOfAddress(address)] === 1) for (const pass of inFlight) pass.flushed(hash, address)
    })
  }

  /**
   * Runs one slice of the queued steps. Calls `resume` if there is more to do, at once or when the
   * next data has been read.
   */
  advance(resume: () => void): void {
    let left = sliceRecords
    while (left > 0 && !this.isReading) {
      const step = this.#steps[0]
      if (step === undefined) return
      if (!isOver(step)) left = this.#advanceStep(step, left, resume)
      if (this.isReading || !isOver(step)) continue
      this.#steps.shift()
      step.pass.group = undefined
      step.done(step.error, step.bytesRead)
    }
    if (this.#steps.length > 0 && !this.isReading) resume()
  }

  /** Visits up to `records` records, or starts a read. Returns the unused part of `records`. */
  #advanceStep(step: Step, records: number, resume: () => void): number {
    const { pass } = step
    try {
      if (!pass.prepare()) {
        this.#load(step, resume)
        return records
      }
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      step.error = error
      return records
    }
    const left = pass.advance(records)
    step.records += records - left
    return left
  }

  #load(step: Step, resume: () => void): void {
    // Compactions have replaced the tables of the group of leaves. The owner of the pass decides
    // when to read more.
    if (step.bytesRead >= RepairLimits.repairStepBytes / 2) {
      step.pass.group = undefined
      return
    }
    this.isReading = true
    step.pass.group!.load((error, bytesRead) => {
      this.isReading = false
      step.error = error
      step.bytesRead += bytesRead
      resume()
    })
  }
}

/** A step ends with the first group of leaves that it has read. */
function isOver({ pass, records, bytesRead, error }: Step): boolean {
  if (error !== undefined || pass.isDone) return true
  return pass.group === undefined && (bytesRead > 0 || records >= stepRecords)
}

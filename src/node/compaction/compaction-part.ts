/**
 * One node's part of a compaction (compactions.ts). It runs the stages that it is told to:
 *
 *   prepare   waits for earlier writes, which may still leave hints. A node with a full disk first
 *             compacts what it has, because it could not store what repair brings.
 *   hints     waits until the hints with values are delivered
 *   repair    compares all replicas, so that each has every delete
 *   merge     drops the values that the keys of merging buckets only hide (merge-stage.ts)
 *   shards    lets each shard rewrite its files (engine/storage/manual-compaction.ts), and removes
 *             the tables that crashed shards have left
 */
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { sumOf } from '../../base/collections/sum.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { CompactionRequest, PartReport } from '../../cluster/compaction-messages.ts'
import { type CompactionStep, compactionSteps } from '../../cluster/documents.ts'
import { strayFiles } from '../../engine/storage/tables/table-catalog.ts'
import type { CompactionStage } from '../../model/compaction.ts'
import { settled } from '../../os/settled.ts'
import type { ShardSupervisor } from '../../threads/shard-supervisor.ts'
import { isQuarantine, tablesDirectory } from '../data-directory/reshard.ts'
import { asideSuffix } from '../data-directory/table-salvage.ts'
import type { NodeFiles } from '../node-control.ts'

export type CompactedNode = {
  readonly files: NodeFiles
  readonly workers: Pick<ShardSupervisor, 'all' | 'crashes' | 'sendToWorkers'>
  readonly isDiskFull: () => boolean
  /** Whether a checkpoint is reading the files. */
  readonly isPinned: () => boolean
}

/** What a part needs of a cluster member. A returned function counts the work that is left. */
export type CompactedMember = {
  hasEpoch(epoch: number): boolean
  hasPendingRequests(): boolean
  watchHints(): () => number
  beginRepair(): () => number
  /** `check` throws once the compaction has ended. */
  merge(bucketId: number | undefined, check: () => void): Promise<void>
}

const pollMs = 50
/** A write to another site has become a hint by then (cluster/site-links.ts). */
const pendingMsMax = 10_000

/** Returns the earliest of some steps. */
export function earliestStep(steps: readonly CompactionStep[]): CompactionStep {
  return compactionSteps.find((step) => steps.includes(step)) ?? 'files'
}

export class CompactionPart {
  readonly #node: CompactedNode
  readonly #member: CompactedMember | undefined
  readonly #crashes: number
  #stage: CompactionStage | undefined
  #isInShards = false
  readonly #report = {
    isStageDone: false,
    step: 'prepare' as CompactionStep,
    left: 0,
    partitions: 0,
    bytesBefore: 0,
    bytesAfter: 0,
    salvaged: [] as string[],
  }
  #failure: SunwiseError | undefined

  constructor(node: CompactedNode, member: CompactedMember | undefined) {
    this.#node = node
    this.#member = member
    this.#crashes = node.workers.crashes
  }

  /** Begins the stage of a request if it is the next one, and returns how far that stage is. */
  advance(request: CompactionRequest): PartReport {
    const { stage } = request
    const report = this.#report
    const isFirst = this.#stage === undefined
    if (this.#failure === undefined && (isFirst || (report.isStageDone && stage !== this.#stage))) {
      this.#stage = stage
      report.isStageDone = false
      this.#run(request, isFirst).then(
        () => Object.assign(report, { isStageDone: true }),
        (error: unknown) =>
          this.stop(error instanceof SunwiseError ? error : new SunwiseError('INTERNAL', String(error))),
      )
    }
    const error = this.#failure && { code: this.#failure.code, message: this.#failure.message }
    return { ...report, isDiskFull: this.#node.isDiskFull(), error }
  }

  /** Ends all work of this part. */
  stop(reason: SunwiseError): void {
    this.#failure ??= reason
    if (this.#isInShards) this.#node.workers.sendToWorkers({ type: 'cancelCompaction' })
    this.#isInShards = false
  }

  async #run({ stage, bucketId, epoch }: CompactionRequest, isFirst: boolean): Promise<void> {
    const member = this.#member!
    if (isFirst) this.#report.bytesBefore = await this.#diskBytes()
    if (stage === 'shards') {
      await this.#compactShards(bucketId)
      this.#report.bytesAfter = await this.#diskBytes()
      this.#report.salvaged = this.#salvagedFiles()
    } else if (stage === 'prepare') {
      const endMs = performance.now() + pendingMsMax
      await this.#until(() => member.hasEpoch(epoch) && (!member.hasPendingRequests() || performance.now() > endMs))
      if (this.#node.isDiskFull()) await this.#compactShards(bucketId)
      Object.assign(this.#report, { step: 'prepare', partitions: 0 })
    } else if (stage === 'hints') {
      await this.#untilNoneLeft(stage, member.watchHints())
      // A hint whose target has lost the key is replaced by hints for the present replicas.
      await this.#untilNoneLeft(stage, member.watchHints())
    } else if (stage === 'merge') {
      this.#report.step = stage
      await member.merge(bucketId, () => this.#check())
    } else await this.#untilNoneLeft(stage, member.beginRepair())
  }

  async #untilNoneLeft(step: CompactionStep, count: () => number): Promise<void> {
    this.#report.step = step
    await this.#until(() => {
      this.#report.left = count()
      return this.#report.left === 0
    })
  }

  /** Waits for a condition. Rejects once the part has stopped. */
  async #until(isMet: () => boolean | Promise<boolean>): Promise<void> {
    for (; ; await delay(pollMs)) {
      this.#check()
      if (await isMet()) return
    }
  }

  #check(): void {
    if (this.#failure !== undefined) throw this.#failure
    const { all, crashes } = this.#node.workers
    // A shard that restarts may have lost deletes that repair had brought.
    if (crashes !== this.#crashes || all.some(({ isUp }) => !isUp))
      throw new SunwiseError('SHARD_UNAVAILABLE', 'A shard has restarted. Run the compaction again')
  }

  async #compactShards(bucketId: number | undefined): Promise<void> {
    const { files, workers, isPinned } = this.#node
    const strays = (): string[] => strayFiles(files.catalog, files.disk, tablesDirectory)
    // Running jobs have such files too. But these jobs have ended when the shards are done.
    const straysBefore = new Set(strays())
    await this.#until(() => true)
    this.#isInShards = true
    await Promise.all(workers.all.map(({ calls }) => calls!.call('startCompaction', { bucketId })))
    await this.#until(async () => {
      const shards = await Promise.all(workers.all.map(({ calls }) => calls!.call('pollCompaction', undefined)))
      this.#report.step = earliestStep(shards.map(({ step }) => step))
      this.#report.partitions = sumOf(shards.map(({ partitions }) => partitions))
      return shards.every(({ isDone }) => isDone)
    })
    this.#isInShards = false
    const left = (): string[] => strays().filter((name) => straysBefore.has(name))
    await this.#until(() => !isPinned() || left().length === 0)
    for (const name of left()) await settled((done) => files.disk.remove(`${tablesDirectory}/${name}`, done))
    await settled((done) => files.disk.syncDirectory(tablesDirectory, done))
  }

  /** Returns what `start --salvage` has set aside. It is the operator's to remove. */
  #salvagedFiles(): string[] {
    const { disk } = this.#node.files
    const tables = disk.listNow(tablesDirectory).filter((name) => name.endsWith(asideSuffix))
    return [...disk.listNow('').filter(isQuarantine), ...tables.map((name) => `${tablesDirectory}/${name}`)]
  }

  /** Returns the size of the log and the tables. */
  async #diskBytes(): Promise<number> {
    let bytes = 0
    for (const name of ['log', tablesDirectory]) {
      const directory = join(this.#node.files.directory.path, name)
      for (const path of await readdir(directory, { recursive: true })) {
        // The file may have been removed meanwhile.
        const file = await stat(join(directory, path)).catch(() => undefined)
        if (file?.isFile()) bytes += file.size
      }
    }
    return bytes
  }
}

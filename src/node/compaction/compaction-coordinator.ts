/**
 * Leads the nodes of one compaction through its stages (compactions.ts), and sums up their reports.
 * It runs on the node that received the request.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { sumOf } from '../../base/collections/sum.ts'
import type { CompactionRequest, PartReport } from '../../cluster/compaction-messages.ts'
import type { CompactionJson } from '../../cluster/documents.ts'
import { Limits } from '../../config.ts'
import type { CompactionFailure } from '../../model/compaction.ts'
import { compactionStages, compactionStepLabels } from '../../model/compaction.ts'
import { earliestStep } from './compaction-part.ts'

/** The nodes of a compaction, as they were at its start. */
export type CompactionScope = {
  readonly nodes: readonly { readonly nodeId: string; readonly name: string }[]
  /** Undefined on a single node. */
  readonly epoch: number | undefined
  /** The names of former members that may still have data. */
  readonly evicted: readonly string[]
  /** Whether the members, or their partitions, have changed since. */
  hasChanged(): boolean
}

type CoordinatorOptions = {
  readonly id: string
  readonly bucket: { readonly id: number; readonly name: string } | undefined
  readonly scope: CompactionScope
  /** Sends a request to a node, which may be this one. Resolves to undefined if it does not respond. */
  readonly ask: (nodeId: string, request: CompactionRequest) => Promise<PartReport | undefined>
}

const roundMs = 100
export const silentMsMax = 10_000
/** Hints and repair can wait forever, so the compaction fails after this time without progress. */
const stalledMsMax = { fullDisk: 30_000, otherwise: 60_000 } as const

export class CompactionCoordinator {
  readonly #options: CoordinatorOptions
  readonly #reports = new Map<string, { readonly part: PartReport; readonly atMs: number }>()
  readonly #beganMs = performance.now()
  #stage: number
  #progress = { left: 0, atMs: 0 }
  #compaction: CompactionJson

  constructor(options: CoordinatorOptions) {
    const { id, bucket, scope } = options
    this.#options = options
    this.#stage = scope.epoch === undefined ? compactionStages.length - 1 : 0
    this.#compaction = {
      id,
      ...(bucket && { bucket: bucket.name }),
      state: 'running',
      step: 'prepare',
      partitions: 0,
      partitionsTotal: scope.nodes.length * Limits.partitions,
      bytesBefore: 0,
      bytesAfter: 0,
      evicted: [...scope.evicted],
      salvaged: [],
    }
  }

  /** Resolves when the compaction has ended. Calls `begun` once the nodes know of it, unless it fails at once. */
  async run(begun: () => void): Promise<void> {
    for (await this.#round(); this.#compaction.state === 'running'; await this.#round()) {
      begun()
      await delay(roundMs)
    }
    // A node that misses the result tells its clients that the compaction has failed.
    const attempts = this.#compaction.state === 'succeeded' ? 3 : 1
    for (let left = attempts; left > 0 && (await this.#askAll()).includes(undefined); left--);
  }

  #askAll(): Promise<(PartReport | undefined)[]> {
    const { bucket, scope, ask } = this.#options
    const stage = compactionStages[this.#stage]!
    const request = { compaction: this.#compaction, bucketId: bucket?.id, epoch: scope.epoch ?? 0, stage }
    return Promise.all(scope.nodes.map(({ nodeId }) => ask(nodeId, { ...request, isKnown: this.#reports.has(nodeId) })))
  }

  async #round(): Promise<void> {
    const { nodes } = this.#options.scope
    const responses = await this.#askAll()
    const nowMs = performance.now()
    for (const [index, part] of responses.entries())
      if (part !== undefined) this.#reports.set(nodes[index]!.nodeId, { part, atMs: nowMs })
    const parts = [...this.#reports.values()].map(({ part }) => part)
    const total = (of: 'partitions' | 'bytesBefore' | 'bytesAfter' | 'left'): number =>
      sumOf(parts.map((part) => part[of]))
    if (total('left') !== this.#progress.left) this.#progress = { left: total('left'), atMs: nowMs }
    const error = this.#failure(nowMs)
    const isStageDone = error === undefined && responses.every((part) => part?.isStageDone)
    const isLast = this.#stage === compactionStages.length - 1
    if (isStageDone && !isLast) this.#stage++
    const working = parts.filter((part) => !part.isStageDone)
    this.#compaction = {
      ...this.#compaction,
      state: isStageDone && isLast ? 'succeeded' : 'running',
      step: earliestStep((working.length > 0 ? working : parts).map(({ step }) => step)),
      partitions: total('partitions'),
      bytesBefore: total('bytesBefore'),
      bytesAfter: total('bytesAfter'),
      salvaged: nodes.flatMap(
        ({ nodeId, name }) => this.#reports.get(nodeId)?.part.salvaged.map((path) => `${name}: ${path}`) ?? [],
      ),
      ...(error && { state: 'failed', error }),
    }
  }

  #failure(nowMs: number): CompactionFailure | undefined {
    const { scope } = this.#options
    const stalledMs = this.#progress.left > 0 ? nowMs - this.#progress.atMs : 0
    for (const { nodeId, name } of scope.nodes) {
      const { part, atMs = this.#beganMs } = this.#reports.get(nodeId) ?? {}
      const failure = (code: string, why: string): CompactionFailure => ({
        code,
        message: code === 'ABORTED' ? why : `Cannot compact ${name}. ${why}`,
      })
      if (part?.error !== undefined) return failure(part.error.code, part.error.message)
      if (nowMs - atMs > silentMsMax)
        return failure('NOT_READY', 'It does not respond. Run the compaction again once it is up')
      if (stalledMs > stalledMsMax.fullDisk && part?.isDiskFull)
        return failure('DISK_FULL', 'Its disk is too full for the writes that it has missed. Free some space')
    }
    if (stalledMs > stalledMsMax.otherwise) {
      const message = `Cannot compact: ${compactionStepLabels[this.#compaction.step]} makes no progress. See "sunwise status"`
      return { code: 'NOT_READY', message }
    }
    if (!scope.hasChanged()) return undefined
    const message = 'Cannot compact: the members have changed. Run it again after "sunwise status --wait 1h"'
    return { code: 'CONFLICT', message }
  }
}

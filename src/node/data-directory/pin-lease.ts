/**
 * Pins a node's files for a checkpoint or a check. There is one pin at a time, and it covers all
 * shards. A crashed shard forgets its pin, so a crash breaks it. The node also aborts a pin if:
 *
 * - The logs are pinned too long. Their memory cannot be reused meanwhile.
 * - The copying process has been silent for too long.
 * - The disk is full, and the pin may prevent obsolete files from being removed.
 *
 * All files are then released, and another pin may begin. The copying process regularly checks
 * that the pin is still valid, and again before it relies on its copies.
 */
import { SunwiseError } from '../../base/errors.ts'
import { StorageLimits } from '../../config.ts'
import type { PinnedShard } from '../../engine/storage/file-pin.ts'
import type { NodePin, PinnedNode } from './control-socket.ts'

/** Large logs may stay pinned for as long as a copy takes at this rate. */
export const checkpointLogBytesPerSecond = 64 * 1024 * 1024

/** The node whose files are pinned. */
export type PinnableNode = {
  /** The reason why the node cannot pin its files now. Undefined if it can. */
  problem(): string | undefined
  /** Number of shard crashes so far. */
  crashes(): number
  /**
   * Makes every shard pin its files. Rejects if one crashes. Shards that already have a pin
   * return its current files.
   */
  pinShards(): Promise<readonly PinnedShard[]>
  releaseShards(what: 'log' | 'all'): void
  /** Returns what a checkpoint contains about the node itself. */
  describe(): Omit<PinnedNode, 'shards'>
}

export class PinLease {
  readonly #node: PinnableNode
  readonly #logPinMs: number
  readonly #silenceMs: number
  #present: { readonly cut: (why: string) => void } | undefined

  constructor(
    node: PinnableNode,
    logPinMs: number = StorageLimits.checkpointLogPinMs,
    silenceMs: number = StorageLimits.pinSilenceMs,
  ) {
    this.#node = node
    this.#logPinMs = logPinMs
    this.#silenceMs = silenceMs
  }

  get isHeld(): boolean {
    return this.#present !== undefined
  }

  /**
   * Called when the disk has become full. Compactions free space only if the tables that they
   * replace can be removed. A pin that begins later is allowed.
   */
  diskIsFull(): void {
    this.#present?.cut(
      'the disk of the node is full, and reading them prevented the removal of old files; free some space',
    )
  }

  async pin(): Promise<NodePin> {
    const node = this.#node
    if (this.#present !== undefined) {
      const message =
        'Cannot read the files: another checkpoint or verify is running on this directory; wait until it finishes'
      throw new SunwiseError('OVERLOADED', message)
    }
    const problem = node.problem()
    if (problem !== undefined) throw new SunwiseError('NOT_READY', `Cannot read the files: ${problem}`)
    let cutFor: string | undefined
    const own = {
      cut: (why: string): void => {
        cutFor = why
        release('all')
      },
    }
    this.#present = own
    const crashesBefore = node.crashes()
    const release = (what: 'log' | 'all'): void => {
      clearTimeout(timer)
      if (this.#present !== own) return
      if (what === 'all') this.#present = undefined
      else awaitSign()
      node.releaseShards(what)
    }
    const cutAfter = (ms: number, why: string): NodeJS.Timeout => setTimeout(() => own.cut(why), ms).unref()
    const cutLogsAfter = (ms: number): NodeJS.Timeout =>
      cutAfter(ms, `the logs were not copied within ${ms / 1000} s, and their memory is needed; copy to a faster disk`)
    let timer = cutLogsAfter(this.#logPinMs)
    let isLogPinned = true
    const awaitSign = (): void => {
      isLogPinned = false
      clearTimeout(timer)
      timer = cutAfter(this.#silenceMs, `the reading process was silent for ${this.#silenceMs / 1000} s; try again`)
    }
    const check = (): void => {
      if (cutFor !== undefined) throw new SunwiseError('OVERLOADED', `Cannot read the files: ${cutFor}`)
      if (node.crashes() !== crashesBefore) {
        throw new SunwiseError('SHARD_UNAVAILABLE', 'Cannot read the files: a shard crashed meanwhile; try again')
      }
      if (!isLogPinned && this.#present === own) awaitSign()
    }
    try {
      await node.pinShards()
      // Query again now that all shards have a pin. A table shared by two shards may have been
      // removed before the second pin began.
      const shards = await node.pinShards()
      check()
      const logBytes = shards.flatMap(({ segments }) => segments).reduce((sum, { bytes }) => sum + bytes, 0)
      const copyMs = Math.ceil(logBytes / checkpointLogBytesPerSecond) * 1000
      if (copyMs > this.#logPinMs) {
        clearTimeout(timer)
        timer = cutLogsAfter(copyMs)
      }
      return { pinned: { ...node.describe(), shards }, check, release }
    } catch (error) {
      release('all')
      // If a timeout released everything, a shard may have pinned its files after that.
      if (this.#present === undefined) node.releaseShards('all')
      throw error
    }
  }
}

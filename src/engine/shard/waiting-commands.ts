/**
 * Holds the commands that a shard cannot apply yet, as copies of their frames.
 *
 * A command is **parked** if the store has no space for its record now, but will free some. All
 * later commands wait behind it, so that none overtakes it.
 *
 * A command on a **cold** key needs a table block that is slow to read. Only later commands on keys
 * with the same hash wait behind it. This keeps commands on one key in order. A key is also cold
 * while a load writes it into a table (engine/storage/partitions/bulk-ingest.ts).
 */

import { pad4 } from '../../base/bytes.ts'
import { frameKindAt } from '../frames/frame.ts'
import { FrameTrait, hasTrait } from '../frames/frame-traits.ts'
import { keyHashAt } from '../frames/request-frame.ts'
import type { ShardStore } from '../storage/store.ts'
import { type LoadedBlock, noBlocks } from '../storage/tables/reads/loaded-blocks.ts'

/**
 * Maximum number and total size of the commands that wait for slow reads of tables. At the limit,
 * the shard stops reading its ring buffers.
 */
const shardColdCommandsMax = 4096
const shardColdBytesMax = 16 * 1024 * 1024

export type WaitingCommand = { readonly thread: number; readonly u8: Uint8Array; readonly i32: Int32Array }

export function copyOfFrame(thread: number, u8: Uint8Array, start: number, bytes: number): WaitingCommand {
  const copy = u8.slice(start, start + pad4(bytes))
  return { thread, u8: copy, i32: new Int32Array(copy.buffer) }
}

type ColdKey = {
  readonly hash: number
  /** Size of the first block that is read for the key. It estimates the work of each waiting command. */
  readonly blockBytes: number
  readonly commands: WaitingCommand[]
  readonly loaded: LoadedBlock[]
  awaited: 'block' | 'load'
}

/** How the shard continues with commands that have waited. */
export type Continuation = {
  /** Applies a command. It can call `park` or `waitFor` again. */
  readonly apply: (command: WaitingCommand) => void
  /** Called after commands on a cold key were applied, outside an iteration. */
  readonly resumed: () => void
}

export class WaitingCommands {
  readonly #store: ShardStore
  readonly #continuation: Continuation

  /** Size of the frame that the shard is applying. */
  frameBytes = 0

  readonly #parked: WaitingCommand[] = []
  #isRetrying = false
  /** Whether the parked command that was retried must stay parked. */
  #mustStayParked = false

  /**
   * Cold keys by hash. No frames are accepted while commands are parked, so parked commands on the
   * same key are newer than these.
   */
  readonly #cold = new Map<number, ColdKey>()
  readonly #behindLoad: ColdKey[] = []
  #coldCommands = 0
  #coldBytes = 0
  /** The key whose commands are being resumed, and whether the current one needs another block. */
  #resuming: ColdKey | undefined
  #mustLoadMore = false

  constructor(store: ShardStore, continuation: Continuation) {
    this.#store = store
    this.#continuation = continuation
  }

  get isEmpty(): boolean {
    return this.#cold.size === 0 && this.#parked.length === 0
  }

  get hasParked(): boolean {
    return this.#parked.length > 0
  }

  /**
   * Whether too many commands wait for blocks. `others` is the number of other commands that wait
   * for the disk. At the limit, the shard stops reading its ring buffers.
   */
  isFullWith(others: number): boolean {
    return this.#coldCommands + others >= shardColdCommandsMax || this.#coldBytes >= shardColdBytesMax
  }

  /** Whether commands with this key hash wait for a block. */
  isCold(hash: number): boolean {
    return this.#cold.has(hash)
  }

  /** The blocks that were read for the command that is being resumed. */
  get blocks(): readonly LoadedBlock[] {
    return this.#resuming?.loaded ?? noBlocks
  }

  /** Queues a new command if it must wait behind others. Returns true if it was queued. */
  takes(thread: number, u8: Uint8Array, i32: Int32Array, start: number): boolean {
    if (this.#cold.size > 0 && hasTrait(frameKindAt(u8, start), FrameTrait.forKey)) {
      const cold = this.#cold.get(keyHashAt(i32, start))
      if (cold !== undefined && cold !== this.#resuming) {
        this.#join(cold, copyOfFrame(thread, u8, start, this.frameBytes))
        return true
      }
    }
    // A command that is retried is itself the first parked one. A command that is resumed is older
    // than the parked commands of its key. So neither may wait behind them.
    if (this.#parked.length === 0 || this.#isRetrying || this.#resuming !== undefined) return false
    this.park(thread, u8, start)
    return true
  }

  /**
   * Keeps a command until there is space for it. A ring buffer delivers frames in bursts, so the
   * rest of the burst may wait here too. It is at most one burst, since no ring buffer is read
   * meanwhile.
   */
  park(thread: number, u8: Uint8Array, start: number): void {
    // A retried command is still first in the queue. A second copy would be applied twice.
    if (this.#isRetrying) this.#mustStayParked = true
    else this.#parked.push(copyOfFrame(thread, u8, start, this.frameBytes))
  }

  /** Applies parked commands until one of them finds no space again. Returns whether any was tried. */
  retryParked(): boolean {
    if (this.#parked.length === 0 || this.#isRetrying) return false
    this.#isRetrying = true
    while (this.#parked.length > 0) {
      this.#mustStayParked = false
      this.#continuation.apply(this.#parked[0]!)
      if (this.#mustStayParked) break
      this.#parked.shift()
    }
    this.#isRetrying = false
    return true
  }

  /** Keeps a command until the table block that its search has just requested is read, or a load has ended. */
  waitFor(awaited: ColdKey['awaited'], thread: number, u8: Uint8Array, i32: Int32Array, start: number): void {
    // A resumed command is still first in the queue of its key. `#resume` loads the block.
    if (this.#resuming !== undefined) {
      this.#resuming.awaited = awaited
      this.#mustLoadMore = true
      return
    }
    const hash = keyHashAt(i32, start)
    const blockBytes = awaited === 'block' ? this.#store.tables.finder.wanted.bytes : 0
    const cold: ColdKey = { hash, blockBytes, commands: [], loaded: [], awaited }
    this.#cold.set(hash, cold)
    this.#join(cold, copyOfFrame(thread, u8, start, this.frameBytes))
    this.#load(cold)
  }

  /** Tries the commands again that wait for a load. */
  tick(): void {
    for (const cold of this.#behindLoad.splice(0)) this.#resume(cold)
  }

  #join(cold: ColdKey, command: WaitingCommand): void {
    cold.commands.push(command)
    // Charge the user now (backlog.ts), because the command later runs outside of any turn.
    this.#store.workBytes += cold.blockBytes
    this.#coldCommands++
    this.#coldBytes += command.u8.length
  }

  #load(cold: ColdKey): void {
    if (cold.awaited === 'load') this.#behindLoad.push(cold)
    else this.#store.tables.finder.load((loaded) => this.#resume(cold, loaded))
  }

  /** Resumes the commands of a key after a block was read, until one of them needs another block. */
  #resume(cold: ColdKey, loaded?: LoadedBlock): void {
    if (loaded !== undefined) cold.loaded.push(loaded)
    this.#resuming = cold
    this.#mustLoadMore = false
    const parkedBefore = this.#parked.length
    while (cold.commands.length > 0) {
      const command = cold.commands[0]!
      // If a command found no space, the later ones of its key are parked too. A smaller write
      // could otherwise overtake it.
      if (this.#parked.length > parkedBefore) this.#parked.push(command)
      else this.#continuation.apply(command)
      if (this.#mustLoadMore) break
      cold.commands.shift()
      this.#coldCommands--
      this.#coldBytes -= command.u8.length
    }
    this.#resuming = undefined
    if (this.#mustLoadMore) this.#load(cold)
    else {
      this.#cold.delete(cold.hash)
      this.#store.tables.finder.release(cold.loaded)
    }
    this.#continuation.resumed()
  }
}

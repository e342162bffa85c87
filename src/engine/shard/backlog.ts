/**
 * Lets users take turns at a shard, once small commands cause much work there.
 *
 * A `touch` command has 100 bytes, and may rewrite a megabyte. The limits on bytes in flight do not
 * bound such work. So the shard charges each command for its **excess**: the work, in bytes, beyond
 * what the size of its frame explains. Ordinary commands have none, and run straight from the ring
 * buffers.
 *
 * When the excess reaches `shardTurnBytes`, new commands are copied into one queue per user.
 * A command without a user counts for its bucket. The queues take turns until all are empty, and
 * the shard reads its ring buffers after each full turn.
 *
 * A small read may have a response of megabytes. So a queue whose last command had an excess also
 * waits until earlier responses have been sent. Otherwise its responses would fill the memory, and
 * delay the responses to other users.
 *
 * Commands with the same key hash stay in order, also if their users differ (as in
 * waiting-commands.ts).
 */

import { ConnectionLimits } from '../../config.ts'
import { frameKindAt } from '../frames/frame.ts'
import { FrameTrait, hasTrait } from '../frames/frame-traits.ts'
import { keyHashAt, RequestFrame } from '../frames/request-frame.ts'
import type { ShardClock } from './shard-responses.ts'
import { copyOfFrame, type WaitingCommand } from './waiting-commands.ts'

/** Excess work, in bytes, that commands may cause before other users get their turn. */
export const shardTurnBytes = 2 * 1024 * 1024
/** Maximum size of all queued commands. A user whose queue has reached its share gets OVERLOADED. */
export const shardBacklogBytesMax = 64 * 1024 * 1024

/** A command's work counts as excess only beyond `freeBytes` plus a multiple of its frame size. */
const freeBytes = 8 * 1024
const freeBytesPerFrameByte = 4
/** A turn also ends after this time. */
const turnMsMax = 10

type Queue = { readonly commands: WaitingCommand[]; bytes: number; hadExcess: boolean }

export type BacklogShard = {
  readonly canAccept: () => boolean
  /** Whether commands with this key hash wait for a table block from the disk. */
  readonly isCold: (hash: number) => boolean
  /** Returns the bytes that a new response to a thread would wait behind. */
  readonly unsentBytesOf: (thread: number) => number
  /** Runs a command, and calls `charge` for it. */
  readonly run: (command: WaitingCommand) => void
}

export class Backlog {
  readonly #clock: ShardClock
  readonly #shard: BacklogShard
  /** The queues by user or bucket, in the order of their turns. */
  readonly #queues = new Map<number, Queue>()
  /** By key hash: the queue that holds the key's waiting commands, and the last of these commands. */
  readonly #keys = new Map<number, { readonly queue: Queue; readonly last: WaitingCommand }>()
  #bytes = 0
  #excessBytes = 0

  constructor(clock: ShardClock, shard: BacklogShard) {
    this.#clock = clock
    this.#shard = shard
  }

  get isEmpty(): boolean {
    return this.#bytes === 0
  }

  /** Whether `runTurn` would run a command now. */
  get mayContinue(): boolean {
    return !this.isEmpty && this.#shard.canAccept() && this.#queues.values().some((queue) => this.#isReady(queue))
  }

  /** Counts the work of a command. Light commands make up for earlier heavy ones. */
  charge(workBytes: number, frameBytes: number): void {
    this.#excessBytes = Math.max(0, this.#excessBytes + workBytes - freeBytes - freeBytesPerFrameByte * frameBytes)
  }

  /**
   * Decides whether a command may run now. `waits`: a copy of the command was queued. `full`: its
   * queue has no space, and the caller must refuse the command.
   */
  admit(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): 'runs' | 'waits' | 'full' {
    if (
      (this.#bytes === 0 && this.#excessBytes < shardTurnBytes) ||
      !hasTrait(frameKindAt(u8, start), FrameTrait.takesTurns)
    )
      return 'runs'
    const { keyHash: hash, user, bucketId } = new RequestFrame().moveTo(u8, i32, start)
    // `user` is a hash of the name, or 0. Bucket ids are negated, so that no bucket shares a queue
    // with a user.
    const id = user >>> 0 || -bucketId
    // If the key already has waiting commands, join their queue, even that of another user.
    // Otherwise this command could overtake them.
    const queue = this.#keys.get(hash)?.queue ?? this.#queues.get(id) ?? { commands: [], bytes: 0, hadExcess: false }
    // A queue may take only a share of the space that the other queues leave, so that one user
    // cannot fill the backlog and have the commands of all others refused (as in
    // server/shared-budget.ts).
    if (queue.bytes >= ConnectionLimits.userShare * (shardBacklogBytesMax - this.#bytes + queue.bytes)) return 'full'
    if (queue.bytes === 0) this.#queues.set(id, queue)
    const command = copyOfFrame(thread, u8, start, bytes)
    queue.commands.push(command)
    queue.bytes += command.u8.length
    this.#bytes += command.u8.length
    this.#keys.set(hash, { queue, last: command })
    return 'waits'
  }

  /** Runs the queues until one has had a full turn. */
  runTurn(): void {
    if (this.isEmpty) return
    const untilMs = this.#clock.monotonicMs() + turnMsMax
    const isOver = (): boolean =>
      !this.#shard.canAccept() || this.#excessBytes >= shardTurnBytes || this.#clock.monotonicMs() > untilMs
    this.#excessBytes = 0
    for (const [id, queue] of [...this.#queues]) {
      if (isOver()) return
      // A queue that is not ready keeps its place in the order of turns.
      if (!this.#isReady(queue)) continue
      while (this.#isReady(queue)) {
        this.#runFirst(queue)
        if (isOver()) break
      }
      this.#queues.delete(id)
      if (queue.bytes > 0) this.#queues.set(id, queue)
    }
  }

  /**
   * Whether the first command of a queue may run. A queue stops at a key that waits for a table
   * block. Otherwise its commands would collect behind that key, and all run at once when the block
   * arrives, however much work they cause.
   */
  #isReady({ commands: [first], hadExcess }: Queue): boolean {
    if (first === undefined || this.#shard.isCold(keyHashAt(first.i32, 0))) return false
    return !hadExcess || this.#shard.unsentBytesOf(first.thread) < shardTurnBytes
  }

  #runFirst(queue: Queue): void {
    const command = queue.commands.shift()!
    const hash = keyHashAt(command.i32, 0)
    queue.bytes -= command.u8.length
    this.#bytes -= command.u8.length
    if (this.#keys.get(hash)!.last === command) this.#keys.delete(hash)
    const excessBytes = this.#excessBytes
    this.#shard.run(command)
    queue.hadExcess = this.#excessBytes > excessBytes
  }
}

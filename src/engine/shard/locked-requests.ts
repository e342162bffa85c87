/**
 * Holds the strong requests of a single node that wait for a script. A script locks a **slot**, the
 * group of keys that hash to the same number (model/versions/strong/slot-locks.ts).
 */
import { pad4 } from '../../base/bytes.ts'
import { slotLockAt } from '../../model/versions/strong/request-codec.ts'
import { SlotLocks, slotLockKeyOf } from '../../model/versions/strong/slot-locks.ts'
import { RequestFrame } from '../frames/request-frame.ts'
import type { Responses, ShardClock } from './shard-responses.ts'
import { copyOfFrame, type WaitingCommand } from './waiting-commands.ts'

/**
 * Up to this total size, requests may always wait for slot locks. More may wait as long as their
 * senders limit them: a server by its budget for bodies, and the library by its window. But a
 * sender stops counting a request at its deadline. So once one of these further requests is late,
 * new ones get OVERLOADED.
 */
export const shardLockWaitBytesMax = 4 * 1024 * 1024

export class LockedRequests {
  readonly #clock: ShardClock
  readonly #responses: Responses
  readonly #slotLocks = new SlotLocks<WaitingCommand>()
  readonly #frame = new RequestFrame()
  #bytes = 0
  /** The earliest deadline of the requests beyond `shardLockWaitBytesMax`. */
  #excessDeadlineMs = Infinity

  constructor(clock: ShardClock, responses: Responses) {
    this.#responses = responses
    this.#clock = clock
  }

  get isEmpty(): boolean {
    return this.#bytes === 0
  }

  /**
   * Decides whether a request may run now. `waits`: a copy of the request was queued. `full`: too
   * many requests wait, and the caller must refuse this one.
   */
  admit(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): 'runs' | 'waits' | 'full' {
    const frame = this.#frame.moveTo(u8, i32, start)
    // A request with a term comes from a leader, which has already checked its own slot locks.
    if (frame.hasTerm) return 'runs'
    const slotLock = slotLockAt(u8, frame.bodyStart)
    if (slotLock === undefined && this.#slotLocks.isEmpty) return 'runs'
    const key = slotLockKeyOf(frame.bucketId, frame.slot)
    const nowMs = this.#clock.monotonicMs()
    if (this.#slotLocks.admits(key, slotLock, nowMs)) return 'runs'
    const deadlineMs = frame.deadlineMs(nowMs) + this.#responses.lagMsOf(thread, nowMs)
    if (this.#bytes < shardLockWaitBytesMax) this.#excessDeadlineMs = Infinity
    else if (this.#excessDeadlineMs <= nowMs) return 'full'
    else this.#excessDeadlineMs = Math.min(this.#excessDeadlineMs, deadlineMs)
    this.#slotLocks.wait(key, slotLock, deadlineMs, copyOfFrame(thread, u8, start, bytes))
    this.#bytes += pad4(bytes)
    return 'waits'
  }

  /** Removes and returns a request that may run now. */
  next(): WaitingCommand | undefined {
    const command = this.isEmpty ? undefined : this.#slotLocks.next(this.#clock.monotonicMs())
    if (command !== undefined) this.#bytes -= command.u8.length
    return command
  }

  tick(): void {
    this.#slotLocks.expire(this.#clock.monotonicMs())
  }
}

/**
 * The steps of a single node that wait for a slot lock (versions/strong/slot-locks.ts), as copies
 * of their frames.
 */
import { pad4, u16At } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { SlotLocks, slotLockKeyOf } from '../../versions/strong/slot-locks.ts'
import { slotLockAt } from '../../versions/strong/step-codec.ts'
import { CommandAt, CommandWord, writeCommandBytes } from '../command.ts'
import type { ShardClock } from '../shard-responses.ts'
import type { WaitingCommand } from '../waiting-commands.ts'
import { requestWithoutTermAt } from './step-command.ts'

export class HeldSteps {
  readonly #clock: ShardClock
  readonly #slotLocks = new SlotLocks<WaitingCommand>()
  #bytes = 0

  constructor(clock: ShardClock) {
    this.#clock = clock
  }

  /** Whether no step waits. */
  get isEmpty(): boolean {
    return this.#bytes === 0
  }

  /** Says whether a step may run now. It `waits` as a copy, unless the table is `full`. */
  admit(thread: number, u8: Uint8Array, i32: Int32Array, start: number, bytes: number): 'runs' | 'waits' | 'full' {
    // The leader has admitted the requests of a step with a term.
    const at = requestWithoutTermAt(u8, start + writeCommandBytes)
    if (at === undefined) return 'runs'
    const slotLock = slotLockAt(u8, at)
    if (slotLock === undefined && this.#slotLocks.isEmpty) return 'runs'
    const word = start >>> 2
    const key = slotLockKeyOf(i32[word + CommandWord.bucketId]! >>> 0, u16At(u8, start + CommandAt.slot))
    const nowMs = this.#clock.monotonicMs()
    if (this.#slotLocks.admits(key, slotLock, nowMs)) return 'runs'
    if (this.#bytes >= Limits.shardLockWaitBytesMax) return 'full'
    const copy = u8.slice(start, start + pad4(bytes))
    const deadlineMs = nowMs + ((i32[word + CommandWord.deadline]! - nowMs) | 0)
    this.#slotLocks.wait(key, slotLock, deadlineMs, { thread, u8: copy, i32: new Int32Array(copy.buffer) })
    this.#bytes += copy.length
    return 'waits'
  }

  /** Removes and returns a step that may run now. */
  next(): WaitingCommand | undefined {
    const command = this.isEmpty ? undefined : this.#slotLocks.next(this.#clock.monotonicMs())
    if (command !== undefined) this.#bytes -= command.u8.length
    return command
  }

  tick(): void {
    this.#slotLocks.expire(this.#clock.monotonicMs())
  }
}

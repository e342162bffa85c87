/** The steps of a single node that wait for a hold (versions/strong/holds.ts), as copies of their frames. */
import { pad4, u16At } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { Holds, holdKeyOf } from '../../versions/strong/holds.ts'
import { holdAt } from '../../versions/strong/step-codec.ts'
import { CommandAt, CommandWord, writeCommandBytes } from '../command.ts'
import type { ShardClock } from '../shard-responses.ts'
import type { WaitingCommand } from '../waiting-commands.ts'
import { requestWithoutTermAt } from './step-command.ts'

export class HeldSteps {
  readonly #clock: ShardClock
  readonly #holds = new Holds<WaitingCommand>()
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
    const hold = holdAt(u8, at)
    if (hold === undefined && this.#holds.isEmpty) return 'runs'
    const word = start >>> 2
    const key = holdKeyOf(i32[word + CommandWord.bucketId]! >>> 0, u16At(u8, start + CommandAt.slot))
    const nowMs = this.#clock.monotonicMs()
    if (this.#holds.admits(key, hold, nowMs)) return 'runs'
    if (this.#bytes >= Limits.shardHeldBytesMax) return 'full'
    const copy = u8.slice(start, start + pad4(bytes))
    const deadlineMs = nowMs + ((i32[word + CommandWord.deadline]! - nowMs) | 0)
    this.#holds.wait(key, hold, deadlineMs, { thread, u8: copy, i32: new Int32Array(copy.buffer) })
    this.#bytes += copy.length
    return 'waits'
  }

  /** Removes and returns a step that may run now. */
  next(): WaitingCommand | undefined {
    const command = this.isEmpty ? undefined : this.#holds.next(this.#clock.monotonicMs())
    if (command !== undefined) this.#bytes -= command.u8.length
    return command
  }

  tick(): void {
    this.#holds.expire(this.#clock.monotonicMs())
  }
}

/**
 * Decides how long the commands of a Redis connection continue after its client has closed it.
 *
 * Many clients send their last commands and close at once, because Redis runs all that it has read.
 * But the client may also have timed out, and written the same keys through another node. So:
 *
 *     the node has seen                  the commands that it has read
 *     the end of the input               continue, because the client may still read replies
 *     a reset, or a reply that fails     continue for the usual time limit of a write
 *
 * The rest is dropped, and counted (dropped-writes.ts). If the node sees the close after a pause of
 * this thread, the time limit counts from the pause's start. No reply can test the client during a
 * pause, so one that outlasts the limit counts as a reset.
 *
 * A half-close and a full close both begin with the end of the input. Only a reply shows the
 * difference, because a client that has gone responds to it with a reset.
 *
 * In available and merging buckets, the remaining writes spare later ones (late-stamps.ts).
 */
import type { Socket } from 'node:net'
import { noBytes } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import type { ClientSignal } from '../../model/requests.ts'
import type { PauseDetector } from '../pause-detector.ts'
import type { Services } from '../services.ts'
import { ConnectionStamps } from './late-stamps.ts'

export class CloseSignal implements ClientSignal {
  readonly lateStamps: ConnectionStamps
  readonly #socket: Socket
  readonly #services: Pick<Services, 'clock' | 'pauses'>
  #isAborted = false
  /** The sum of the thread's pauses before the close, or before the latest reply since then. */
  #knownPausedMs = 0
  /** When the client was last known to be there. The time limit counts from then. */
  #reachedAtMs = 0
  /** When the latest reply since the close was sent. */
  #repliedAtMs: number | undefined = undefined

  constructor(socket: Socket, services: Pick<Services, 'clock' | 'pauses'>) {
    this.#socket = socket
    this.#services = services
    this.lateStamps = new ConnectionStamps(services.clock)
  }

  get aborted(): boolean {
    if (this.lateStamps.isClosed) this.#isAborted ||= this.#isTooLate()
    return this.#isAborted
  }

  abort(): void {
    this.#isAborted = true
  }

  /** Call this at the end of the input, and at a reset. */
  onClose({ waitedMs, earlierPausedMs }: PauseDetector): void {
    if (this.lateStamps.isClosed) return
    this.lateStamps.close()
    this.#reachedAtMs = this.#services.clock.monotonicMs() - waitedMs
    this.#knownPausedMs = earlierPausedMs
  }

  /** Call this when the socket has taken a reply after the close. So the previous one has caused no reset. */
  onReply(): void {
    const { clock, pauses } = this.#services
    // The reply to a command that has waited through a long pause must not revive the others.
    if (this.aborted) return
    this.#reachedAtMs = this.#repliedAtMs ?? this.#reachedAtMs
    this.#repliedAtMs = clock.monotonicMs()
    this.#knownPausedMs = pauses.pausedMs(this.#repliedAtMs)
  }

  /** Makes the socket report a reset. It reads nothing after the end of its input, so only a write can do that. */
  probe(): void {
    if (this.#socket.writable && this.#socket.writableLength === 0) this.#socket.write(noBytes)
  }

  #isTooLate(): boolean {
    const { clock, pauses } = this.#services
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#reachedAtMs <= Limits.timeoutMsDefault) return false
    this.probe()
    return this.#socket.errored !== null || pauses.pausedMs(nowMs) - this.#knownPausedMs >= Limits.timeoutMsDefault
  }
}

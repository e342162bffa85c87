/**
 * Decides how long the commands of a Redis connection continue after its client has closed it.
 *
 * Many clients send their last commands and close at once, because Redis runs all that it has read.
 * But the client may also have timed out, and written the same keys through another node. So:
 *
 *     the node has seen                      the commands that it has read
 *     the end of the input                   continue, because the client may still read replies
 *     a reset, or a reply that fails         continue for the usual time limit of a write
 *     either, and a pause of this thread     are dropped, and counted (dropped-writes.ts)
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
import type { Services } from '../services.ts'
import { ConnectionStamps } from './late-stamps.ts'

export class CloseSignal implements ClientSignal {
  readonly lateStamps: ConnectionStamps
  readonly #socket: Socket
  readonly #services: Pick<Services, 'clock' | 'pauses'>
  #isAborted = false
  /** The sum of the thread's pauses that do not matter to this connection. */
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
  onClose(): void {
    if (this.lateStamps.isClosed) return
    const { clock, pauses } = this.#services
    this.lateStamps.close()
    this.#reachedAtMs = clock.monotonicMs()
    this.#knownPausedMs = pauses.pausedMs(this.#reachedAtMs)
  }

  /** Call this when the socket has taken a reply after the close. So the previous one has caused no reset. */
  onReply(): void {
    this.#reachedAtMs = this.#repliedAtMs ?? this.#reachedAtMs
    this.#repliedAtMs = this.#services.clock.monotonicMs()
  }

  /** Makes the socket report a reset. It reads nothing after the end of its input, so only a write can do that. */
  probe(): void {
    if (this.#socket.writable && this.#socket.writableLength === 0) this.#socket.write(noBytes)
  }

  #isTooLate(): boolean {
    const { clock, pauses } = this.#services
    const nowMs = clock.monotonicMs()
    const pauseMs = pauses.pausedMs(nowMs) - this.#knownPausedMs
    if (pauseMs > 0) {
      // A client that has taken replies since its close has only closed its sending side. Like an
      // open connection, it outlasts a pause that is shorter than the time limit.
      if (this.#repliedAtMs === undefined || pauseMs >= Limits.timeoutMsDefault) return true
      this.probe()
      if (this.#socket.errored !== null) return true
      this.#knownPausedMs += pauseMs
    }
    return this.#socket.errored !== null && nowMs - this.#reachedAtMs > Limits.timeoutMsDefault
  }
}

/**
 * Lets an EXEC that runs command by command outlive its client.
 *
 * A connection ends a few seconds after its client has gone (close-signal.ts), or at once if the
 * node closes it. But half of a transaction would do more harm than a late write. So in a strong
 * bucket, this signal replaces that of the connection. It reports the disconnect only beyond the
 * time limit of EXEC, after a pause of the thread, or once the node has stopped serving.
 */
import { RedisLimits } from '../../config.ts'
import type { ClientSignal } from '../../model/requests.ts'
import type { RedisClient } from './client.ts'

export class ExecSignal implements ClientSignal {
  readonly #client: RedisClient
  readonly #deadlineMs: number
  /** The sum of the thread's pauses when the client was last known to be connected. */
  #knownPausedMs: number

  constructor(client: RedisClient) {
    this.#client = client
    this.#deadlineMs = client.server.services.clock.monotonicMs() + RedisLimits.execMsMax
    this.#knownPausedMs = this.#pausedMs
  }

  get aborted(): boolean {
    const { isGone, hasEnded, server } = this.#client
    if (!isGone && !hasEnded) return false
    return this.#pausedMs > this.#knownPausedMs || (isGone && (this.isLate || server.listener.hasStopped))
  }

  get isLate(): boolean {
    return this.#client.server.services.clock.monotonicMs() > this.#deadlineMs
  }

  /** Resolves once it is known whether the client has disconnected during a pause. */
  caughtUp(): Promise<void> {
    const client = this.#client
    return new Promise((resolve) =>
      client.whenCaughtUp(() => {
        if (!client.isGone && !client.hasEnded) this.#knownPausedMs = this.#pausedMs
        resolve()
      }),
    )
  }

  get #pausedMs(): number {
    const { pauses, clock } = this.#client.server.services
    return pauses.pausedMs(clock.monotonicMs())
  }
}

/**
 * Carries the session token from responses to the next request, whichever server handles it.
 * Concurrent requests branch the session, because each result reflects only its own request. The
 * next request then sends all of their tokens, and its result joins them.
 *
 * There are never more tokens than a request can carry. A result replaces the tokens that were
 * sent with its request, so the remaining ones all belong to concurrent requests. At most
 * `Limits.sessionTokensMax` requests run at once. Others wait, and their deadline keeps running.
 */
import { SunwiseError } from '../base/errors.ts'
import { Limits } from '../config.ts'
import { checkTimeout } from './option-checks.ts'

export class SessionCarrier {
  #tokens: readonly string[]
  #underWay = 0
  readonly #waiting = new Set<() => void>()

  /** `token` is the `token` of another carrier, whose session is continued. */
  constructor(token?: string) {
    this.#tokens = token === undefined ? [] : token.split(',').map((each) => each.trim())
  }

  /** All current tokens in the form of the header, or undefined if there are none. */
  get token(): string | undefined {
    return this.#tokens.length === 0 ? undefined : this.#tokens.join(', ')
  }

  /**
   * Calls `send` with the session header and the remaining time.
   *
   * @throws SunwiseError as `send` does. TIMEOUT or ABORTED with outcome none if the call had to
   *   wait too long for other requests.
   */
  async run<Result>(
    { timeoutMs, signal }: { readonly timeoutMs: number; readonly signal?: AbortSignal | undefined },
    send: (session: string, timeoutMs: number) => Promise<Result>,
    tokenOf: (result: Result) => string | undefined,
  ): Promise<Result> {
    checkTimeout(timeoutMs)
    const deadline = performance.now() + timeoutMs
    while (this.#underWay >= Limits.sessionTokensMax) await this.#waitForSlot(deadline, signal)
    this.#underWay++
    try {
      const sent = this.#tokens
      const result = await send(this.token ?? 'new', Math.max(1, deadline - performance.now()))
      const token = tokenOf(result)
      if (token !== undefined) {
        this.#tokens = [...this.#tokens.filter((other) => !sent.includes(other) && other !== token), token]
      }
      return result
    } finally {
      this.#underWay--
      for (const [go] of this.#waiting.entries().take(1)) go()
    }
  }

  /** Waits until another request ends. */
  #waitForSlot(deadline: number, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const end = (error?: SunwiseError): void => {
        clearTimeout(timer)
        signal?.removeEventListener('abort', abort)
        this.#waiting.delete(go)
        if (error === undefined) resolve()
        else reject(error)
      }
      const go = (): void => end()
      const abort = (): void =>
        end(new SunwiseError('ABORTED', 'The caller aborted the request', { outcome: 'none', cause: signal?.reason }))
      const late = (): void =>
        end(
          new SunwiseError('TIMEOUT', 'The request timed out while it waited for earlier requests of its session', {
            outcome: 'none',
          }),
        )
      const timer = setTimeout(late, Math.max(0, deadline - performance.now()))
      this.#waiting.add(go)
      if (signal?.aborted === true) abort()
      else signal?.addEventListener('abort', abort)
    })
  }
}

/**
 * Waits for the next iteration of the event loop, together with other callers.
 *
 * Node runs promise callbacks after each immediate. If 64 transactions awaited one immediate each,
 * their commits would leave one by one, and each would wake a shard or write to a socket. So a group
 * of callers shares a promise, which the immediate of its last member resolves. No caller continues
 * before an immediate that was scheduled before its call.
 */
import { setImmediate } from '../../../os/real-time.ts'

/** Takes members until its first immediate runs. */
let open: Group | undefined

class Group {
  readonly #resolvers = Promise.withResolvers<void>()
  #immediates = 0

  join(): Promise<void> {
    this.#immediates++
    setImmediate(this.#onImmediate)
    return this.#resolvers.promise
  }

  readonly #onImmediate = (): void => {
    if (open === this) open = undefined
    if (--this.#immediates === 0) this.#resolvers.resolve()
  }
}

export function nextIteration(): Promise<void> {
  open ??= new Group()
  return open.join()
}

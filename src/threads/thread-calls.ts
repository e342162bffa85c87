/**
 * Calls functions of another thread over a port. Both ends of the port have a `ThreadCalls`, each
 * with its own table of handlers. Arguments and results are structured clones, so the requests of
 * clients use ring buffers instead (thread-links.ts).
 */

import type { SunwiseError } from '../base/errors.ts'
import type { Callback } from '../model/requests.ts'
import { settled } from '../os/settled.ts'
import type { CallMessage } from './messages.ts'
import { errorMessageOf, errorOf } from './thread-errors.ts'

/**
 * The functions that a thread offers, by name. A handler reports a failure by rejecting. If it
 * throws synchronously, that is a bug, and the exception ends its thread.
 */
type Handlers = Readonly<Record<string, (args: never) => unknown>>

/** `Remote` is the table of the other thread, and `Local` is the table of this one. */
export class ThreadCalls<Remote extends Handlers, Local extends Handlers = Handlers> {
  readonly #post: (message: CallMessage) => void
  readonly #handlers: Handlers
  readonly #pending = new Map<number, Callback<unknown>>()
  #nextId = 1
  #failure: SunwiseError | undefined

  constructor(post: (message: CallMessage) => void, handlers: Local) {
    this.#post = post
    this.#handlers = handlers
  }

  /** Runs a handler of the other thread. Handlers start in the order of the calls. */
  call<Name extends keyof Remote & string>(
    name: Name,
    args: Parameters<Remote[Name]>[0],
  ): Promise<Awaited<ReturnType<Remote[Name]>>> {
    return settled((done) => this.send(name, args, done))
  }

  /** Like `call`, with a callback. `done` runs before the next message of the port is handled. */
  send<Name extends keyof Remote & string>(
    name: Name,
    args: Parameters<Remote[Name]>[0],
    done: Callback<Awaited<ReturnType<Remote[Name]>>>,
  ): void {
    if (this.#failure !== undefined) return done(this.#failure, undefined)
    const id = this.#nextId++
    this.#pending.set(id, done as Callback<unknown>)
    this.#post({ type: 'call', id, name, args })
  }

  /** Handles a message that the other end has posted. */
  receive(message: CallMessage): void {
    if (this.#failure !== undefined) return
    const { id } = message
    if (message.type === 'call') {
      Promise.resolve(this.#handlers[message.name]!(message.args as never)).then(
        (result) => this.#post({ type: 'response', id, error: undefined, result }),
        (error: unknown) => this.#post({ type: 'response', id, error: errorMessageOf(error), result: undefined }),
      )
      return
    }
    const done = this.#pending.get(id)
    this.#pending.delete(id)
    done?.(message.error && errorOf(message.error), message.result)
  }

  /** Fails all pending and later calls, because the other thread has ended or is stopping. */
  fail(error: SunwiseError): void {
    this.#failure = error
    const pending = [...this.#pending.values()]
    this.#pending.clear()
    for (const done of pending) done(error, undefined)
  }
}

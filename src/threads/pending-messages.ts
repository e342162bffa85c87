/**
 * Waits for messages of shard workers. A wait ends with the next message of its type from its
 * shard, or when that worker ends.
 */
import type { SunwiseError } from '../base/errors.ts'
import type { FromThread } from './messages.ts'

type Type = FromThread['type']
type Of<Wanted extends Type> = FromThread & { readonly type: Wanted }

type Wait = {
  readonly shard: number
  readonly type: Type
  readonly resolve: (message: FromThread) => void
  readonly reject: (error: SunwiseError) => void
}

export class PendingMessages {
  #waits: Wait[] = []

  next<Wanted extends Type>(shard: number, type: Wanted): Promise<Of<Wanted>> {
    return new Promise<FromThread>((resolve, reject) => {
      this.#waits.push({ shard, type, resolve, reject })
    }) as Promise<Of<Wanted>>
  }

  /** Ignores messages that nothing waits for. */
  receive(shard: number, message: FromThread): void {
    const position = this.#waits.findIndex((wait) => wait.shard === shard && wait.type === message.type)
    if (position >= 0) this.#waits.splice(position, 1)[0]!.resolve(message)
  }

  /**
   * Fails all waits for a shard, or only those for one type of message. Returns false if there were
   * none.
   */
  reject(shard: number, error: SunwiseError, type?: Type): boolean {
    return this.#rejectThose((wait) => wait.shard === shard && (type === undefined || wait.type === type), error)
  }

  rejectAll(error: SunwiseError): void {
    this.#rejectThose(() => true, error)
  }

  #rejectThose(isMeant: (wait: Wait) => boolean, error: SunwiseError): boolean {
    const meant = this.#waits.filter(isMeant)
    this.#waits = this.#waits.filter((wait) => !isMeant(wait))
    for (const wait of meant) wait.reject(error)
    return meant.length > 0
  }
}

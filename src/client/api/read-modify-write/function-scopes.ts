/**
 * Finds out whether a write comes from inside the function of an update or a transaction.
 *
 * Suppose a function gets `n` through its transaction, and then calls `bucket.increment('n')` by
 * mistake. Its own increment would make its commit fail, so it would run and increment again until
 * its time limit. Therefore each function runs in an asynchronous context of its own, and each write
 * of the store first asks the functions that it comes from.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { isPromise } from '../maybe-async.ts'
import type { Key } from '../store.ts'
import { type OwnKey, ownKeyOf } from '../to-bytes.ts'

/** Gets the key of each write that a function starts in its own bucket. Throws to refuse the write. */
export type WriteGuard = (key: OwnKey) => void

type Scope = {
  readonly bucketName: string
  /** Undefined once the function has ended. A timer that it has started may then write anything. */
  guard: WriteGuard | undefined
  /** The function from which this one's call was made. */
  readonly outer: Scope | undefined
}

/** The running functions of one store. */
export class FunctionScopes {
  readonly #current = new AsyncLocalStorage<Scope>()
  #running = 0

  /** Returns the result of `work`, whose writes pass `guard` until that result has settled. */
  run<Result>(bucketName: string, guard: WriteGuard, work: () => Result): Result {
    let outer = this.#current.getStore()
    while (outer !== undefined && outer.guard === undefined) outer = outer.outer
    const scope: Scope = { bucketName, guard, outer }
    const end = (): void => {
      scope.guard = undefined
      this.#running--
    }
    this.#running++
    let result: unknown
    try {
      result = this.#current.run(scope, () => {
        const returned = work()
        // The query builders of some libraries run their query at each call of `then`.
        return isPromise(returned) ? Promise.resolve(returned) : returned
      })
      return result as Result
    } finally {
      if (isPromise(result)) result.then(end, end)
      else end()
    }
  }

  /** Call this before a write, in the context of its caller. @throws the error of a guard */
  checkWrite(bucketName: string, key: Key): void {
    if (this.#running === 0) return
    for (let scope = this.#current.getStore(); scope !== undefined; scope = scope.outer) {
      if (scope.bucketName === bucketName) scope.guard?.(ownKeyOf(key))
    }
  }
}

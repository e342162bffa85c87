/** `Promise.all` for the core, which has no promises. */
import type { SunwiseError } from './errors.ts'

type Ended = (error: SunwiseError | undefined) => void

/** Starts `act` for all items at once. When all have ended, calls `done` with the first error. */
export function forAll<Item>(items: Iterable<Item>, act: (item: Item, done: Ended) => void, done: Ended): void {
  let left = 1
  let failure: SunwiseError | undefined
  const settle: Ended = (error) => {
    failure ??= error
    if (--left === 0) done(failure)
  }
  for (const item of items) {
    left++
    act(item, settle)
  }
  settle(undefined)
}

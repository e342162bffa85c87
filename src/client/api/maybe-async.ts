/**
 * Chains steps that may or may not return a promise. Unlike with `await`, a chain of synchronous
 * steps ends before its call returns. So a write with a synchronous schema keeps its place among
 * other calls.
 */

export type MaybePromise<Result> = Result | Promise<Result>

/** `instanceof` would miss the promises of test runners and other libraries. */
export function isPromise<Result>(work: MaybePromise<Result>): work is Promise<Result> {
  return typeof work === 'object' && work !== null && 'then' in work && typeof work.then === 'function'
}

/** Calls `next` with the result of `work`, at once if that is not a promise. */
export function andThen<First, Result>(
  work: MaybePromise<First>,
  next: (result: First) => MaybePromise<Result>,
): MaybePromise<Result> {
  return isPromise(work) ? Promise.resolve(work).then(next) : next(work)
}

/** Maps the items one after another, and stops at the first failure. */
export function mapInOrder<Item, Result>(
  items: readonly Item[],
  map: (item: Item) => MaybePromise<Result>,
): MaybePromise<Result[]> {
  const results: Result[] = []
  const finish = async (pending: Promise<Result>): Promise<Result[]> => {
    results.push(await pending)
    while (results.length < items.length) results.push(await map(items[results.length]!))
    return results
  }
  for (const item of items) {
    const result = map(item)
    if (isPromise(result)) return finish(result)
    results.push(result)
  }
  return results
}

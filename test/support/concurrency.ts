/** Runs `work` on the items in order, at most `limit` at a time. */
export async function forEachConcurrently<Item>(
  items: Iterable<Item>,
  limit: number,
  work: (item: Item) => Promise<void>,
): Promise<void> {
  const left = items[Symbol.iterator]()
  const run = async (): Promise<void> => {
    for (let next = left.next(); !next.done; next = left.next()) await work(next.value)
  }
  await Promise.all(Array.from({ length: limit }, run))
}

/** Yields 0 to `end - 1`, in steps of `step`. */
export function* range(end: number, step = 1): Generator<number> {
  for (let value = 0; value < end; value += step) yield value
}

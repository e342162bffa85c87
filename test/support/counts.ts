export type Counts = Readonly<Record<string, number>>

/** Adds up the numbers with the same name. */
export function sumOfCounts(all: readonly Counts[]): Counts {
  const sums: Record<string, number> = {}
  for (const [name, count] of all.flatMap(Object.entries<number>)) sums[name] = (sums[name] ?? 0) + count
  return sums
}

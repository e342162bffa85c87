/**
 * Workload E of YCSB (Cooper et al., "Benchmarking Cloud Serving Systems with YCSB", 2010). It
 * differs from the original in two ways: a record has one field, and a scan lists the keys of one
 * `{tag}`, because Sunwise sorts keys only within a tag.
 */
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { operationsPerSecond, type Rounds } from './calls.ts'
import { type Dataset, keyText } from './dataset.ts'
import { ScrambledChooser } from './key-chooser.ts'

/** The other operations are inserts. */
const scanShare = 0.95

export type YcsbOptions = {
  readonly inFlight: number
  readonly roundMs: number
  /** Scans list a plain prefix instead of a `{tag}`. */
  readonly isUntagged?: boolean
}

export type YcsbStore = {
  put(key: string, value: Buffer): Promise<unknown>
  list(prefix: string): AsyncIterable<{ readonly value: Uint8Array }> | Iterable<{ readonly value: Uint8Array }>
}

/** A key without its last two digits is the tag of 100 keys. */
const scanKeysMax = 100
const taggedKey = (index: number): string => `{${keyText(index).slice(0, -2)}}${keyText(index).slice(-2)}`
/** A prefix that ends with a colon is the cheapest one without a tag. */
const untaggedKey = (index: number): string => `${keyText(index).slice(0, -2)}:${keyText(index).slice(-2)}`

/** Returns the function that names the records. */
export function keysOf({ isUntagged }: YcsbOptions): (index: number) => string {
  return isUntagged ? untaggedKey : taggedKey
}

/** Returns the rounds of the workload. The store must already contain `data`, under `keysOf`. */
export function ycsbRounds(store: YcsbStore, data: Dataset, options: YcsbOptions): Rounds {
  const random = new SeededRandom('ycsb')
  const chooser = new ScrambledChooser(random, data.count)
  const keyOf = keysOf(options)
  // Inserts may complete out of order. A key can be chosen once all keys below it exist.
  const inserted = new Set<number>()
  let nextInsert = data.count
  let readable = data.count
  const insert = async () => {
    const index = nextInsert++
    await store.put(keyOf(index), data.value(random.u32()))
    inserted.add(index)
    while (inserted.delete(readable)) readable++
    chooser.grow(readable)
  }
  const scan = async () => {
    const wanted = 1 + random.below(scanKeysMax)
    let listed = 0
    for await (const { value } of store.list(keyOf(chooser.next()).slice(0, -2))) {
      data.checkLength(value.length)
      if (++listed === wanted) break
    }
    if (listed === 0) throw new Error('A scan returned no key')
  }
  return operationsPerSecond(options, () => (random.fraction() < scanShare ? scan() : insert()))
}

/** What the lists of calls of the case `every-call` share. */
import { SeededRandom } from '../../src/base/seeded-random.ts'

export type CallSizes = {
  /** A multiple of 100. */
  readonly keys: number
  readonly members: number
  /** The keys that the command line imports, lists and exports. */
  readonly records: number
  /** The keys of the large database of DBSIZE. A multiple of 100. */
  readonly countedKeys: number
}

/** One call on a system. It checks what it reads. `index` counts the calls of a round. */
export type Call<Target> = (target: Target, index: number) => Promise<unknown>

export type CallKind<Target> = {
  readonly name: string
  /** Default: 32. */
  readonly inFlight?: number
  readonly call: Call<Target>
}

export const smallValue = 'v'.repeat(100)

const random = new SeededRandom('every call')

export const pick = (bound: number): number => random.below(bound)
export const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => prefix + index)

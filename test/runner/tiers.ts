/** Which tests each run selects, and how long it should take on two slow cores. */
import { nightlyTitle, slowTitle } from '../tier.ts'

export type Tier = 'fast' | 'slow' | 'all'

type TierRules = {
  /** The flags of `node --test` that select the tests. */
  readonly flags: readonly string[]
  /** A run reports that it exceeded a budget, but does not fail, because the machine may be busy. */
  readonly budgetSeconds: { readonly run: number; readonly file: number }
  /** The time between two lines of progress. */
  readonly progressSeconds: number
}

const skip = ({ source }: RegExp): string => `--test-skip-pattern=${source}`

export const tiers: Readonly<Record<Tier, TierRules>> = {
  fast: {
    flags: [skip(slowTitle), skip(nightlyTitle)],
    budgetSeconds: { run: 120, file: 10 },
    progressSeconds: 10,
  },
  slow: {
    flags: [`--test-name-pattern=${slowTitle.source}`, skip(nightlyTitle)],
    budgetSeconds: { run: 1300, file: 120 },
    progressSeconds: 60,
  },
  all: {
    flags: [],
    // A file cannot be split, so it must fit into a part.
    budgetSeconds: { run: Number.POSITIVE_INFINITY, file: 1200 },
    progressSeconds: 60,
  },
}

export const isTier = (word: string | undefined): word is Tier => Object.hasOwn(tiers, word ?? '')

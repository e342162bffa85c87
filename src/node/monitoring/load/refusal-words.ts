/** Says why requests were refused (cluster/refusals.ts) and what helps, for the log, the status and the load. */
import type { RefusalKind, RefusalReason } from '../../../cluster/refusals.ts'
import type { ReportedRefusals } from '../../../cluster/reports.ts'
import { Limits, LoadLimits } from '../../../config.ts'
import { operationNames } from '../../../server/client-counters.ts'
import { capitalized, listOf } from '../status/problems.ts'

/** A report may have a reason of a later release. */
type Kind = Omit<RefusalKind, 'reason' | 'user'> & { readonly reason: string }

/** `why` is a few words for a table. `advice` is one or two sentences. */
export type RefusalWords = { readonly why: string; readonly advice: string }

const namedInSummaryMax = 3

const elsewhere = 'turn off the part of the application that needs this, or give that part a Redis'

/** `nonAtomicMulti` helps only these commands. A bucket that does not exist yet must be created as a strong one. */
function nonAtomicAdvice({ command, bucket }: Kind, hasBucket: boolean): string | undefined {
  if (command !== 'MULTI' && command !== 'MSET' && command !== 'RENAME') return undefined
  const kind = hasBucket ? '' : ' --consistency strong'
  return `if it need not be atomic, run: sunwise bucket create ${bucket}${kind} --non-atomic-multi`
}

const words: Readonly<Record<RefusalReason, (kind: Kind, nonAtomic: string | undefined) => RefusalWords>> = {
  unsupported: ({ feature }) => ({
    why: feature === undefined ? 'not supported' : `Sunwise has no ${feature}`,
    advice: capitalized(elsewhere),
  }),
  script: () => ({
    why: 'not supported in a script',
    advice: `Send the command outside a script. Otherwise, ${elsewhere}`,
  }),
  cross_slot: (_, nonAtomic) => ({
    why: 'keys in several slots',
    advice: `Give the keys that change together one {tag}. Otherwise, ${nonAtomic ?? elsewhere}`,
  }),
  bucket_kind: (_, nonAtomic) => ({
    why: 'wrong for this kind of bucket',
    advice: `Use a database whose bucket is strong. Otherwise, ${nonAtomic ?? elsewhere}`,
  }),
  too_large: (_, nonAtomic) => ({
    why: 'too large',
    advice:
      'If a value is too large, raise --value-max on all nodes, and any limit of the bucket. ' +
      'Otherwise, split the request or the script' +
      (nonAtomic === undefined ? '' : `. If it has over ${Limits.transactionOperationsMax} keys, and ${nonAtomic}`),
  }),
  dropped: ({ command }) => ({
    why: 'dropped after a close',
    advice: operationNames.some((name) => name === command)
      ? 'The HTTP client stopped waiting, and may have repeated the write on another node. ' +
        'If the count keeps growing, find out why this node is slow, or give the client more time'
      : 'Let the client read all its replies before it closes the connection, and split a long MULTI',
  }),
}

/** `buckets` are the names of those that exist. */
export function refusalWordsOf(kind: Kind, buckets: readonly string[]): RefusalWords {
  if (!Object.hasOwn(words, kind.reason)) return { why: kind.reason, advice: 'See the log of that node' }
  return words[kind.reason as RefusalReason](kind, nonAtomicAdvice(kind, buckets.includes(kind.bucket)))
}

/** Returns a clause that names the most frequent refusals, or an empty string if there are none. */
export function refusalSummary(refusals: readonly ReportedRefusals[]): string {
  if (refusals.length === 0) return ''
  const countOf = (same: readonly ReportedRefusals[]): number => same.reduce((sum, { count }) => sum + count, 0)
  const kinds = [...Map.groupBy(refusals, (each) => `${each.command} (${refusalWordsOf(each, []).why})`)]
  const names = kinds.sort(([, a], [, b]) => countOf(b) - countOf(a)).map(([name]) => name)
  const others = names.splice(namedInSummaryMax).length
  const list = listOf(others === 0 ? names : [...names, `${others} more`])
  return `requests were refused in the last ${LoadLimits.refusalsShownMs / 60_000} minutes: ${list}`
}

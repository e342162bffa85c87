/**
 * The descriptions of request options for the OpenAPI document. They are not in the table of
 * options (model/request-options.ts), because they would enlarge every bundle of the client.
 */
import { formatDurationMs } from '../../../base/duration.ts'
import { Limits } from '../../../config.ts'
import type { OptionName, OptionNameIn } from '../../../model/request-options.ts'
import { amountRule, integerRule } from '../../../model/versions/counter.ts'

const boundRule = 'this percent-encoded key. It needs a prefix with a whole {tag}'

/** Every query parameter needs a text. A field of an operation may have one. */
export const optionDescriptions: Readonly<
  Record<OptionNameIn<'routes'>, string> & Partial<Record<OptionName, string>>
> = {
  timeoutMs: `Time limit with its unit; the default is ${formatDurationMs(Limits.timeoutMsDefault)}`,
  r: 'Replicas that must respond to a read',
  w: 'Replicas that must acknowledge a write',
  durability:
    'When the write is acknowledged. sync: after fdatasync. interval: after write, with a periodic fdatasync. os: after write',
  ttlMs: 'Time to live with its unit (250ms, 30s, 5m, 2h, 7d); none disables expiry, even if the bucket has a default',
  expiresAtMs: 'When the value expires, in milliseconds since 1970; an alternative to ttl',
  increment: `The amount of an increment: ${amountRule}`,
  by: `The amount of an increment: ${amountRule}`,
  min: `An increment that would lower the total below this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
  max: `An increment that would raise the total above this fails with OUT_OF_BOUNDS. It is ${integerRule}`,
  writeId: 'A random id of this write, or with sequence of its client. The same in all attempts',
  sequence: 'The number of this write among those with the same writeId',
  openFrom:
    'The client no longer waits for its writes to this key with lower sequences. In a merging bucket, each of ' +
    'them must have been sent once, and have had a response without Sunwise-Hedged',
  issuedAtMs: "The time of the first attempt by the client's clock, in ms since 1970",
  isRepeat: 'An earlier attempt with the same writeId and sequence may have been applied',
  key: 'Only this percent-encoded key',
  prefix: 'Only keys that begin with these percent-encoded bytes',
  all: 'Deletes all keys of the bucket, instead of those with a prefix',
  gt: `Only keys after ${boundRule}`,
  gte: `Only keys from ${boundRule}`,
  lt: `Only keys before ${boundRule}`,
  lte: `Only keys up to ${boundRule}`,
  reverse: 'Lists the greatest key first. It needs a prefix with a whole {tag}',
  limit: `Maximum number of keys; the default is ${Limits.listLimitDefault} for a page, and unlimited for a stream`,
  values: 'With 1, a list or a watch also returns values, etags and contexts. With 0, a read returns only its headers',
  localFallback: 'With 1, a scan reads the copy in this site while the strong bucket has no majority',
  cursor: 'Cursor of the previous page. Repeat the other parameters with it',
  siblings: 'winner returns only the deterministic winner among siblings; all always returns a list, with status 200',
  key64: 'The key in the path is base64url. Use it for keys that a client or a proxy may rewrite',
  receipt: 'Reports which nodes responded, as JSON in the Sunwise-Receipt header or in each result of a batch',
  sinceMs: 'Adds the samples and events after this time, in milliseconds since 1970',
}

/** What the adapters share: where they keep their keys, and how they pass on times to live. */
import type { Bucket, Store } from '../api/store.ts'
import { SunwiseError } from '../base/errors.ts'
import { OptionValidator } from '../base/option-validator.ts'
import { Limits } from '../config.ts'

export type AdapterOptions = {
  /** The name of the bucket. Default: `strong` for sessions, limits and locks, else `default`. */
  readonly bucket?: string | undefined
  /** The start of every key. Default: the name of the adapter and a colon, such as `session:`. */
  readonly prefix?: string | undefined
}

export type KeySpace = { readonly bucket: Bucket; readonly prefix: string }

/**
 * Returns the bucket and the prefix of an adapter. `others` lists the adapter's own additional
 * options.
 *
 * @throws BAD_CONFIG if `store` is no store, or an option is unknown
 */
export function keySpaceOf(
  store: Store,
  options: AdapterOptions,
  defaults: { readonly bucket: string; readonly prefix: string },
  others: Readonly<Record<string, true>> = {},
): KeySpace {
  if (typeof (store as Partial<Store> | undefined)?.bucket !== 'function') {
    const advice = "pass the result of connect() or of await open(), and name a bucket with the option 'bucket'"
    throw new SunwiseError('BAD_CONFIG', `The first argument is not a store; ${advice}`)
  }
  const known = { bucket: true, prefix: true, ...others } as const
  new OptionValidator<AdapterOptions>(known, { ttl: 'ttlMs', timeout: 'timeoutMs' }, 'BAD_CONFIG').check(options)
  return { bucket: store.bucket(options.bucket ?? defaults.bucket), prefix: options.prefix ?? defaults.prefix }
}

/** Limits a time to live to the range that a store accepts. Other packages may pass any number. */
export function clampTtl(ttlMs: number): number {
  return ttlMs > Limits.ttlMsMax ? Number.POSITIVE_INFINITY : Math.max(1, Math.ceil(ttlMs))
}

/** Runs a batch, and rejects with its first error. */
export async function runBatch(bucket: Bucket, operations: Parameters<Bucket['batch']>[0]) {
  const results = await bucket.batch(operations)
  for (const { error } of results) if (error !== undefined) throw error
  return results
}

/** Returns undefined if the condition of the write does not hold. */
export async function ifConditionHolds<Result>(write: Promise<Result>): Promise<Result | undefined> {
  try {
    return await write
  } catch (error) {
    if (hasCode(error, 'PRECONDITION_FAILED')) return undefined
    throw error
  }
}

/** Unlike `instanceof`, this works if a bundler has loaded the package twice. */
const hasCode = (error: unknown, code: SunwiseError['code']): boolean =>
  (error as Partial<SunwiseError> | undefined)?.code === code

/**
 * Returns the error to pass to a web framework. Frameworks respond with the `status` of an error,
 * and the store's 401 or 404 must not look like the application's.
 */
export function serverErrorOf(cause: unknown): Error {
  const { message, retryable } = cause as Partial<SunwiseError>
  return Object.assign(new Error(`Sunwise failed: ${message}`, { cause }), { status: retryable ? 503 : 500 })
}

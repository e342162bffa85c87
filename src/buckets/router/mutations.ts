/** Turns the writes of clients into mutations (model/versions/mutation.ts), and gives them times and ids. */

import { noBytes } from '../../base/bytes.ts'
import type { SipHash } from '../../base/hashing/siphash.ts'
import { parseETags } from '../../cluster/checks.ts'
import { storeTimeOffsetMsOf } from '../../cluster/time/store-clock.ts'
import type { Clock, Random } from '../../env.ts'
import type {
  ResolvedBucket,
  TransactOperation,
  WriteIdentity,
  WriteOperation,
  WriteRequestOptions,
} from '../../model/requests.ts'
import { bareMutation, type Condition, type Mutation } from '../../model/versions/mutation.ts'
import { idOfHash, type Stamp } from '../../model/versions/stamp.ts'
import { timeMsMax } from '../../model/versions/strong/key-metadata.ts'

export type Writable<Type> = { -readonly [Name in keyof Type]: Type[Name] }

export type MutationsOptions = {
  readonly clock: Clock
  readonly random: Random
  /** Returns the hash under the cluster's key. */
  readonly mac: () => SipHash
}

/** Every hash of a write's id starts with this word: 'WRID'. */
const idDomain = 0x44495257
/**
 * A retry uses the store time offset from this long ago, which predates the first attempt. The time
 * is far longer than a client may retry a write (`Limits.repeatMsMax`).
 */
const earlierOffsetAgeMs = 600_000

export const noWriteOptions: WriteRequestOptions = {}

export class Mutations {
  readonly #options: MutationsOptions
  #lastMs = 0
  #lastUs = 0

  constructor(options: MutationsOptions) {
    this.#options = options
  }

  /**
   * Makes `into` the mutation for an operation, without stamp and context. Its operand is still the
   * caller's memory. A time to live counts from `nowMs`, by default the present store time.
   */
  of(
    bucket: ResolvedBucket,
    operation: TransactOperation,
    into: Writable<Mutation> = bareMutation(operation.op),
    nowMs?: number,
  ): Mutation {
    const { op, value = noBytes, options = noWriteOptions } = operation as WriteOperation
    into.kind = op
    into.operand = value
    into.contentType = options.contentType ?? ''
    into.expiresAtMs = this.#expiryOf(options, bucket, nowMs)
    into.condition = conditionOf(options)
    return into
  }

  /** Returns the time under which a key remembers an attempt of a numbered write. */
  timeMsOf({ isRepeat, issuedAtMs: clientMs }: WriteIdentity, nowMs: number): number {
    const { clock } = this.#options
    // A retry must never get a later time than its first attempt, whatever the nodes' clocks show.
    // A key that has evicted the first attempt from its reply cache then refuses the retry, instead
    // of applying the write twice. The store time offset may have grown since the first attempt, so
    // a retry uses the earlier offset.
    const earlierOffsetMs = isRepeat ? clock.storeTimeOffsetMsAt?.(nowMs - earlierOffsetAgeMs) : undefined
    const offsetMs = Math.min(storeTimeOffsetMsOf(clock), earlierOffsetMs ?? Number.POSITIVE_INFINITY)
    // The client's time is not trusted. The cap keeps it well below `timeMsMax`, above which the
    // request would be rejected as malformed.
    const issuedAtMs = Math.min(clientMs === undefined ? nowMs : clientMs + offsetMs, timeMsMax / 2)
    // A first attempt may take the later time. So a client whose clock is behind does not make its
    // new write look like one that the key has forgotten.
    return isRepeat ? issuedAtMs : Math.max(nowMs, issuedAtMs)
  }

  /** Returns the stamp of a write. All attempts of a client's write get the same id. */
  stampOf(options: WriteRequestOptions, context: Uint8Array | undefined): Stamp {
    return { timeUs: this.nextUs(), id: this.#idOf(options, context) }
  }

  /** Returns the present time in microseconds, above all that this thread has returned in this millisecond. */
  nextUs(): number {
    // The clock has whole milliseconds. The microseconds keep the order of this node's writes.
    const nowMs = Math.floor(this.#options.clock.epochMs())
    this.#lastUs = nowMs === this.#lastMs ? this.#lastUs + 1 : 1000 * nowMs
    this.#lastMs = nowMs
    return this.#lastUs
  }

  #idOf({ identity, user = '' }: WriteRequestOptions, context: Uint8Array | undefined): number {
    const { random } = this.#options
    if (identity === undefined) return idOfHash({ low: random.u32(), high: random.u32() })
    const { id, sequence = 0 } = identity
    // A stamp has one number for both, and the difference gives each write of a client its own. It
    // wraps around, so that it is a safe integer above 0 for any `id` and `sequence` that a client
    // sends.
    return this.scopedId(id - sequence + (id > sequence ? 0 : Number.MAX_SAFE_INTEGER), user, context)
  }

  /**
   * Returns the id under which a key knows a client's id. Writes with the same id are treated as
   * one. So the id depends on the user: otherwise one user could suppress another's write by
   * sending its id first. It also depends on the context: otherwise a client that uses an id twice
   * could lose both the second write and the versions that it replaced.
   */
  scopedId(id: number, user: string, context?: Uint8Array): number {
    if (user === '' && context === undefined) return id
    const hash = this.#options.mac()
    hash.start()
    hash.updateU32(idDomain)
    hash.updateU32(id >>> 0)
    hash.updateU32(Math.floor(id / 0x1_0000_0000))
    hash.updateText(user)
    if (context !== undefined) hash.update(context, 0, context.length)
    hash.finish()
    return idOfHash(hash)
  }

  /** Returns when a value that is written now expires, in store time. 0: never. */
  #expiryOf({ expiresAtMs, ttlMs: ownTtlMs }: WriteRequestOptions, bucket: ResolvedBucket, nowMs?: number): number {
    if (expiresAtMs !== undefined) return expiresAtMs + storeTimeOffsetMsOf(this.#options.clock)
    const ttlMs = ownTtlMs ?? bucket.ttlMs ?? Number.POSITIVE_INFINITY
    return ttlMs === Number.POSITIVE_INFINITY ? 0 : (nowMs ?? this.#options.clock.epochMs()) + Math.ceil(ttlMs)
  }
}

export function conditionOf({ ifMatch, ifNoneMatch }: WriteRequestOptions): Condition | undefined {
  if (ifMatch === undefined && ifNoneMatch === undefined) return undefined
  return { ifMatch: parseETags(ifMatch), ifNoneMatch: ifNoneMatch === '*' }
}

/**
 * One key in one attempt of a transaction. However often the function reads and writes the key, the
 * commit has one operation for it.
 */
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import { DefaultType } from '../../../model/versions/content-types.ts'
import { incremented } from '../../../model/versions/counter.ts'
import { dateNow } from '../../../os/real-time.ts'
import { quotedKey } from '../key-bytes.ts'
import type { StoredDigits } from '../numbers/stored-digits.ts'
import { operandOf, writeRequestOf } from '../operations.ts'
import { type FoundValues, ValueResult } from '../results.ts'
import type { StoredValue, TransactionIncrementOptions, Value, ValueOptions } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import { type OperationOrCheck, StoreOperation } from '../transport.ts'
import type { SeparateUse } from './separate-calls.ts'
import {
  emptyState,
  type Replacement,
  removal,
  replace,
  stateOf,
  type UpdateKeyState,
  writeOfKey,
} from './update-write.ts'

/** The condition that a key is still as it was read. */
export type Guard = UpdateKeyState['guard']

/** The titles of all errors would add several KB to the client's bundle. */
const refusals: Partial<Record<ErrorCode, string>> = {
  NOT_AN_INTEGER: 'its value is not an integer',
  INTEGER_OVERFLOW: 'the total would not be a safe integer',
  OUT_OF_BOUNDS: 'the total would pass its min or its max',
}

export class TransactionKey {
  /** Its `idOfKey`. */
  readonly id: string
  readonly key: OwnKey
  /** Whether a read of the key from the store has begun. */
  isRequested = false
  /** Size of the value that was read. */
  bytes = 0
  /** Defined while a read or a schema is busy with the key. Never rejects. */
  pending: Promise<void> | undefined
  /** What separate calls had done with the key when the function last wrote it. */
  separateUses: readonly SeparateUse[] | undefined
  readonly #digits: StoredDigits
  /** Undefined unless the key was read from the store. */
  #guard: Guard | undefined
  /** Undefined until the key is read, put or deleted. */
  #state: UpdateKeyState | undefined
  #write: Replacement | undefined
  /** The sum of the increments of a key without a state. The store adds it, so it needs no check. */
  #increment: { readonly by: number; readonly options: TransactionIncrementOptions } | undefined

  constructor(id: string, key: OwnKey, digits: StoredDigits) {
    this.id = id
    this.key = key
    this.#digits = digits
  }

  /** Whether `value` is known without a request. */
  get isKnown(): boolean {
    return this.#state !== undefined
  }

  get isRead(): boolean {
    return this.#guard !== undefined
  }

  get isWritten(): boolean {
    return (this.#write ?? this.#increment) !== undefined
  }

  /** Whether the transaction has read another version of the key than this one. */
  differsFrom({ ifMatch }: Guard): boolean {
    return this.#guard !== undefined && this.#guard.ifMatch !== ifMatch
  }

  /**
   * Whether the key must be read before a further write, which has these bounds if it is an
   * increment. For example, -5 with `min: 0` and then +5 cannot be sent as their sum.
   */
  needsReadBefore(bounds: TransactionIncrementOptions = {}): boolean {
    return this.#increment !== undefined && (hasBounds(this.#increment.options) || hasBounds(bounds))
  }

  /** Returns the value after the writes so far. The times of a value that is not stored yet are estimates. */
  get value(): StoredValue | undefined {
    const { values, expiry } = this.#state ?? emptyState
    if (values[0] === undefined) return undefined
    if (this.#write === undefined) return new ValueResult(this.key, values[0], this.#digits)
    const modifiedAtMs = dateNow()
    const expiresAtMs = Number.isFinite(expiry.ttlMs) ? modifiedAtMs + expiry.ttlMs! : expiry.expiresAtMs
    return new ValueResult(this.key, { ...values[0], expiresAtMs, modifiedAtMs }, this.#digits)
  }

  /** Returns the check that the key is still as it was read. */
  get check(): OperationOrCheck {
    return new StoreOperation('check', this.key, undefined, writeRequestOf(this.#guard!))
  }

  /** Returns the write of a key that `isWritten`, with the condition of its read, or else with `separate`. */
  write(separate?: Guard): OperationOrCheck {
    const guard = this.#guard ?? separate
    if (this.#increment !== undefined) {
      const { by, options } = this.#increment
      return new StoreOperation('increment', this.key, operandOf(by, options), writeRequestOf({ ...options, ...guard }))
    }
    return writeOfKey(this.key, this.#write!, guard)
  }

  /** @throws as `increment` does, if the key was incremented before */
  recordRead(found: FoundValues): void {
    this.#state = stateOf(found)
    this.#guard = this.#state.guard
    this.bytes = found.values[0]?.value.length ?? 0
    if (this.#increment !== undefined) this.increment(this.#increment.by, this.#increment.options)
  }

  /** @throws BAD_REQUEST if the value cannot be stored */
  put(value: Value | bigint, options: ValueOptions): void {
    const seen = { key: this.key, winner: this.value, digits: this.#digits }
    this.#apply(replace(this.#state ?? emptyState, seen, value, options))
  }

  delete(): void {
    this.#apply(removal)
  }

  /** @throws NOT_AN_INTEGER, INTEGER_OVERFLOW, OUT_OF_BOUNDS */
  increment(by: number, options: TransactionIncrementOptions): void {
    if (!this.isKnown) {
      const earlier = this.#increment ?? { by: 0, options }
      if (!Number.isSafeInteger(earlier.by + by)) throw this.#refusal('INTEGER_OVERFLOW')
      this.#increment = { by: earlier.by + by, options: earlier.options }
      return
    }
    const before = this.value?.value
    const total = incremented(before, operandOf(by, options))
    if (typeof total === 'string') throw this.#refusal(total)
    this.put(total, { ...(before === undefined && options), contentType: DefaultType.json })
  }

  #refusal(code: ErrorCode): SunwiseError {
    const { key } = this
    return new SunwiseError(code, `Cannot increment ${quotedKey(key)}: ${refusals[code]}`, { extra: { key } })
  }

  #apply({ write, state }: { write: Replacement; state: UpdateKeyState }): void {
    this.#write = write
    this.#state = state
    this.#increment = undefined
  }
}

const hasBounds = ({ min, max }: TransactionIncrementOptions): boolean => (min ?? max) !== undefined

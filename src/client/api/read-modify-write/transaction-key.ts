/**
 * One key in one attempt of a transaction. However often the function reads and writes the key, the
 * commit has one operation for it.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { DefaultType } from '../../../model/versions/content-types.ts'
import { dateNow } from '../../../os/real-time.ts'
import { quotedKey } from '../key-bytes.ts'
import { operandOf, writeRequestOf } from '../operations.ts'
import { type FoundValues, ValueResult } from '../results.ts'
import type { ExpiryOptions, StoredValue, Value, ValueOptions } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import { type OperationOrCheck, StoreOperation } from '../transport.ts'
import { emptyState, type Replacement, remove, replace, stateOf, type UpdateKeyState } from './update-write.ts'

export class TransactionKey {
  readonly key: OwnKey
  /** Defined while a read or a schema is busy with the key. Never rejects. */
  pending: Promise<void> | undefined
  /** The condition that the key is still as it was read. Undefined unless it was read from the store. */
  #guard: UpdateKeyState['guard'] | undefined
  /** Undefined until the key is read, put or deleted. */
  #state: UpdateKeyState | undefined
  #write: Replacement | undefined
  /** The sum of the increments of a key without a state. The store adds it, so it needs no check. */
  #increment: { readonly by: number; readonly expiry: ExpiryOptions } | undefined

  constructor(key: OwnKey) {
    this.key = key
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

  /** Returns the value after the writes so far. The times of a value that is not stored yet are estimates. */
  get value(): StoredValue | undefined {
    const { values, expiry } = this.#state ?? emptyState
    if (values[0] === undefined) return undefined
    if (this.#write === undefined) return new ValueResult(this.key, values[0])
    const modifiedAtMs = dateNow()
    const expiresAtMs = Number.isFinite(expiry.ttlMs) ? modifiedAtMs + expiry.ttlMs! : expiry.expiresAtMs
    return new ValueResult(this.key, { ...values[0], expiresAtMs, modifiedAtMs })
  }

  /** Returns the check that the key is still as it was read. */
  get check(): OperationOrCheck {
    return new StoreOperation('check', this.key, undefined, writeRequestOf(this.#guard!))
  }

  /** Returns the write of a key that `isWritten`, with the condition of its read. */
  get write(): OperationOrCheck {
    if (this.#increment !== undefined) {
      const { by, expiry } = this.#increment
      return new StoreOperation('increment', this.key, operandOf(by, {}), writeRequestOf(expiry))
    }
    const { value, options } = this.#write!
    const write = writeRequestOf({ ...options, ...this.#guard })
    return new StoreOperation(value === undefined ? 'delete' : 'put', this.key, value, write)
  }

  /** @throws as `increment` does, if the key was incremented before */
  recordRead(found: FoundValues): void {
    this.#state = stateOf(found)
    this.#guard = this.#state.guard
    if (this.#increment !== undefined) this.increment(this.#increment.by, this.#increment.expiry)
  }

  /** @throws BAD_REQUEST if the value cannot be stored */
  put(value: Value, options: ValueOptions): void {
    this.#apply(replace(this.#state ?? emptyState, this.value, value, options))
  }

  delete(): void {
    this.#apply(remove(emptyState, {}))
  }

  /** @throws NOT_AN_INTEGER, INTEGER_OVERFLOW */
  increment(by: number, expiry: ExpiryOptions): void {
    if (!this.isKnown) {
      const earlier = this.#increment ?? { by: 0, expiry }
      this.#increment = { by: this.#add(earlier.by, by), expiry: earlier.expiry }
      return
    }
    const text = this.value?.text()
    if (text !== undefined && !/^(0|-?[1-9]\d*)$/.test(text)) {
      throw new SunwiseError('NOT_AN_INTEGER', `Cannot increment ${quotedKey(this.key)}: its value is not an integer`)
    }
    this.put(this.#add(Number(text ?? 0), by), { ...(text === undefined && expiry), contentType: DefaultType.json })
  }

  #add(total: number, by: number): number {
    if (Number.isSafeInteger(total) && Number.isSafeInteger(total + by)) return total + by
    const message = `Cannot increment ${quotedKey(this.key)}: the total would not be a safe integer`
    throw new SunwiseError('INTEGER_OVERFLOW', message)
  }

  #apply({ write, state }: { write: Replacement; state: UpdateKeyState }): void {
    this.#write = write
    this.#state = state
    this.#increment = undefined
  }
}

/** The results of a store, as objects that compute keys, contexts and texts only when they are read. */

import { SunwiseError } from '../../base/errors.ts'
import type { Receipt } from '../../model/requests.ts'
import { keyMember, quotedKey, textOfBytes } from './key-bytes.ts'
import { RoundedValue } from './numbers/long-integers.ts'
import { type StoredDigits, separateDigitsOf } from './numbers/stored-digits.ts'
import type { Entry, Key, KeyEvent, ListedEntry, ListedKey, StoredValue, Written } from './store.ts'
import { TextDecoder } from './text-codecs.ts'
import { keyToBytes } from './to-bytes.ts'
import { decodeValue, formOfStored, parseStored } from './value-decoding.ts'

/** Contexts are bytes in this process and text in HTTP requests. */
type Context = Uint8Array | string | undefined
export type PlainValue = Pick<StoredValue, 'value' | 'contentType' | 'expiresAtMs'> & {
  readonly modifiedAtMs?: number | undefined
}

/** The result of a read. `values` is empty for an absent or deleted key. */
export type FoundValues = {
  readonly values: readonly PlainValue[]
  readonly etag: string | undefined
  readonly context: Context
  readonly receipt: Receipt
}

/** The result of a write. */
export type TransportWriteResponse = Omit<Written, 'context' | 'existed' | 'modifiedAtMs'> &
  Pick<FoundValues, 'context'> & {
    readonly existed?: boolean | undefined
    /** When the value of a put was written. */
    readonly modifiedAtMs?: number | undefined
    /** The key's new value, if the write computed it. */
    readonly value?: Uint8Array | undefined
    /** See `WriteResponse` in model/requests.ts. */
    readonly isHedged?: boolean | undefined
  }

const decoder = new TextDecoder('utf-8', { ignoreBOM: true })
/** `console.log` shows the result of this method. Without it, getters would be missing. */
const inspect = Symbol.for('nodejs.util.inspect.custom')

/** Encodes a context as text, in the same form as the `Sunwise-Context` header. */
export function textOfContext(context: Context): string | undefined {
  if (typeof context !== 'object') return context
  return Buffer.from(context.buffer, context.byteOffset, context.length).toString('base64url')
}

export class ValueResult implements StoredValue {
  readonly value: Uint8Array
  readonly contentType: string
  readonly expiresAtMs: number | undefined
  readonly modifiedAtMs: number
  readonly #key: Key
  readonly #digits: StoredDigits | undefined
  #content: unknown
  /** Whether `#content` is the output of a schema. */
  #isChecked = false

  /** `digits` are those of the function that gets the value. */
  constructor(key: Key, { value, contentType, expiresAtMs, modifiedAtMs = 0 }: PlainValue, digits?: StoredDigits) {
    this.#digits = digits
    this.value = value
    this.contentType = contentType
    this.expiresAtMs = expiresAtMs
    this.modifiedAtMs = modifiedAtMs
    this.#key = key
  }

  /** Makes `content` and `json()` of a value return the output of a schema. */
  static setChecked(stored: StoredValue, content: unknown): void {
    const result = stored as ValueResult
    result.#content = content
    result.#isChecked = true
  }

  get content(): unknown {
    if (!this.#isChecked) this.#content ??= decodeValue(this, this.#key, this.#ownDigits())
    return this.#content
  }

  text(): string {
    return decoder.decode(this.value)
  }

  json<Result = unknown>(): Result {
    return (this.#isChecked ? this.#content : parseStored(this, this.#key, this.#ownDigits())) as Result
  }

  #ownDigits(): StoredDigits | undefined {
    return this.#digits ?? separateDigitsOf(this.value)
  }

  toJSON(): object {
    const { value, contentType, expiresAtMs, modifiedAtMs } = this
    const others = { contentType, expiresAtMs, modifiedAtMs }
    if (formOfStored(this) === 'bytes') return { value64: Buffer.from(value).toString('base64'), ...others }
    try {
      const { content } = this
      // JSON.stringify would refuse a bigint.
      const isExact = this.#isChecked || this.#ownDigits()?.hasSpecial === true
      return { value: isExact ? new RoundedValue(content).value : content, ...others }
    } catch {
      // Malformed JSON, or a counter that a number would round. Logging it must not fail.
      return { value: this.text(), ...others }
    }
  }
}

function textOfKey(key: Key): string {
  const text = typeof key === 'string' ? key : textOfBytes(keyToBytes(key))
  if (text === undefined) throw new SunwiseError('BAD_KEY', 'The key is not UTF-8 and has no text; use keyBytes')
  return text
}

/** Returns a key as text, or its bytes if it has no text. */
export const shownKey = (keyBytes: Uint8Array): string | Uint8Array => textOfBytes(keyBytes) ?? keyBytes

export class KeyResult implements ListedKey {
  readonly keyBytes: Uint8Array

  constructor(keyBytes: Uint8Array) {
    this.keyBytes = keyBytes
  }

  get key(): string {
    return textOfKey(this.keyBytes)
  }

  toJSON(): object {
    return keyMember(this.keyBytes)
  }

  [inspect](): object {
    return { key: shownKey(this.keyBytes) }
  }
}

export function throwSiblings(key: Key, count: number): never {
  throw new SunwiseError(
    'HAS_SIBLINGS',
    `The key ${quotedKey(key)} has ${count} values (siblings), because it was written concurrently. ` +
      'Read them all with get, from entry.values, or replace them with resolve(key, (values) => next)',
  )
}

/** Gives `values` instead of `value` to code that walks the properties of an entry, such as structuredClone. */
function exposeSiblings(entry: ListedEntry, key: Key): void {
  const { values } = entry
  Object.defineProperties(entry, {
    value: { enumerable: false, get: () => throwSiblings(key, values.length) },
    values: { enumerable: true, value: values },
  })
}

/**
 * With siblings, `value` throws, and so do `content`, `text` and `json`. It does not extend
 * `ValueResult`, because constructing a subclass would add a tenth to a read from memory.
 */
class EntryResult implements ListedEntry {
  readonly value: Uint8Array
  readonly contentType: string
  readonly expiresAtMs: number | undefined
  readonly modifiedAtMs: number
  readonly #key: Key
  readonly #found: FoundValues
  readonly #receipt: Receipt | undefined
  #values: readonly ValueResult[] | undefined

  /** `found` must have a value. `key` must not change. An entry of a list has no `receipt`. */
  constructor(key: Key, found: FoundValues, receipt: Receipt | undefined) {
    const { value, contentType, expiresAtMs, modifiedAtMs = 0 } = found.values[0]!
    this.value = value
    this.contentType = contentType
    this.expiresAtMs = expiresAtMs
    this.modifiedAtMs = modifiedAtMs
    this.#key = key
    this.#found = found
    this.#receipt = receipt
    if (found.values.length > 1) exposeSiblings(this, key)
  }

  get key(): string {
    return textOfKey(this.#key)
  }

  get keyBytes(): Uint8Array {
    return keyToBytes(this.#key)
  }

  get values(): readonly ValueResult[] {
    this.#values ??= this.#found.values.map((value) => new ValueResult(this.#key, value))
    return this.#values
  }

  get etag(): string {
    return this.#found.etag!
  }

  get context(): string | undefined {
    return textOfContext(this.#found.context)
  }

  get receipt(): Receipt | undefined {
    return this.#receipt
  }

  get content(): unknown {
    return this.#onlyValue().content
  }

  text(): string {
    return decoder.decode(this.value)
  }

  json<Result = unknown>(): Result {
    // Only an existing `ValueResult` can have the output of a schema.
    if (this.#values !== undefined) return this.#onlyValue().json()
    return parseStored(this, this.#key, separateDigitsOf(this.value)) as Result
  }

  toJSON(): object {
    const { keyBytes, etag, context, values, receipt } = this
    const shown = values.length === 1 ? values[0]!.toJSON() : { values }
    return { ...keyMember(keyBytes), ...shown, etag, context, ...(receipt && { receipt }) }
  }

  [inspect](): object {
    const { keyBytes, etag, context, values, receipt } = this
    return { key: shownKey(keyBytes), ...(this as PlainValue), etag, context, values, ...(receipt && { receipt }) }
  }

  #onlyValue(): ValueResult {
    const { values } = this
    return values.length === 1 ? values[0]! : throwSiblings(this.#key, values.length)
  }
}

/** Whether a value is an entry that a store has returned, or one of its values. */
export const isStoredValue = (value: unknown): value is StoredValue =>
  value instanceof ValueResult || value instanceof EntryResult

export class WatchResult extends KeyResult implements KeyEvent {
  readonly type: KeyEvent['type']
  readonly degraded: boolean
  readonly entry: Entry | undefined

  constructor(keyBytes: Uint8Array, type: KeyEvent['type'], degraded: boolean, entry: Entry | undefined) {
    super(keyBytes)
    this.type = type
    this.degraded = degraded
    this.entry = entry
  }

  override toJSON(): object {
    return { type: this.type, ...super.toJSON(), degraded: this.degraded, entry: this.entry }
  }

  override [inspect](): object {
    return { type: this.type, ...super[inspect](), degraded: this.degraded, entry: this.entry }
  }
}

/** Returns an item of a list with values. `found` must have a value. */
export const listedEntryOf = (found: FoundValues, key: Key): ListedEntry => new EntryResult(key, found, undefined)

/** Returns the result of `get`. */
export function entryOf(found: FoundValues, key: Key): Entry | undefined {
  return found.values.length === 0 ? undefined : (new EntryResult(key, found, found.receipt) as Entry)
}

/** Returns the result of `put` or `delete`. */
export const writtenOf = (response: TransportWriteResponse): Written => new WrittenResult(response)

class WrittenResult implements Written {
  readonly #response: TransportWriteResponse

  constructor(response: TransportWriteResponse) {
    this.#response = response
  }

  get existed(): boolean | undefined {
    return this.#response.existed
  }

  get etag(): string | undefined {
    return this.#response.etag
  }

  get context(): string | undefined {
    return textOfContext(this.#response.context)
  }

  get expiresAtMs(): number | undefined {
    return this.#response.expiresAtMs
  }

  get modifiedAtMs(): number | undefined {
    return this.#response.modifiedAtMs
  }

  get siblings(): number {
    return this.#response.siblings
  }

  get receipt(): Receipt {
    return this.#response.receipt
  }

  toJSON(): object {
    const { existed, etag, context, expiresAtMs, modifiedAtMs, siblings, receipt } = this
    return { ...(this as object), existed, etag, context, expiresAtMs, modifiedAtMs, siblings, receipt }
  }

  [inspect](): object {
    return this.toJSON()
  }
}

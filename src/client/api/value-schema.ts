/**
 * Checks the values of a bucket with the application's schema. A write stores the schema's output,
 * and a read passes the stored value through the schema again. So a write first makes sure that
 * such a read gives the same output.
 *
 * Each check is synchronous if the schema is. It throws or rejects only with a SunwiseError.
 */

import { reasonOf, SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { isCollectionType } from '../../model/versions/collection-format.ts'
import { addAbortListener, removeAbortListener } from './abort-listeners.ts'
import { nowFor, onDeadline } from './back-pressure/time-limit.ts'
import { quotedKey } from './key-bytes.ts'
import { andThen, isPromise, type MaybePromise, mapInOrder } from './maybe-async.ts'
import { parseWithLiterals } from './numbers/exact-json.ts'
import { RoundedValue } from './numbers/long-integers.ts'
import { StoredDigits, separateDigitsOf } from './numbers/stored-digits.ts'
import { checkTimeout } from './option-checks.ts'
import { isStoredValue, shownKey, ValueResult } from './results.ts'
import type {
  CallOptions,
  Key,
  ListedEntry,
  PutOptions,
  SchemaIssue,
  SchemaResult,
  StandardSchema,
  StoredValue,
  Value,
} from './store.ts'
import { keyToBytes } from './to-bytes.ts'
import { isSameJson, keepUnseen } from './unseen-fields.ts'
import { decodeValue, formOfStored } from './value-decoding.ts'
import { encodeReplacement, encodeValue } from './value-encoding.ts'

/** A message names at most this many issues, each with at most this many characters. */
const shown = { issuesMax: 3, charactersMax: 200 } as const

/** The result of a schema. If the schema has thrown, `cause` is that error. */
type Verdict = SchemaResult<unknown> & { readonly cause?: unknown }

const isJson = (stored: StoredValue): boolean => formOfStored(stored) === 'json'

const verdictOfThrown = (cause: unknown): Verdict => ({ issues: [{ message: reasonOf(cause) }], cause })

export class ValueSchema {
  readonly #standard: StandardSchema['~standard']
  readonly #timeoutMs: number | undefined

  /** `timeoutMs` applies to calls without their own. @throws BAD_REQUEST */
  constructor(schema: StandardSchema, timeoutMs: number | undefined) {
    const standard = (schema as Partial<StandardSchema> | null)?.['~standard']
    if (standard?.version !== 1 || typeof standard.validate !== 'function') {
      const expected = 'a validator with version 1 of the Standard Schema interface, such as one of zod or valibot'
      throw new SunwiseError('BAD_REQUEST', `The option 'schema' is not a schema; expected ${expected}`)
    }
    this.#standard = standard
    this.#timeoutMs = timeoutMs
  }

  /** Gives each value of an entry the schema's output as its content. @throws as `checkRead` does */
  checkEntry(entry: ListedEntry, limits: CallOptions): MaybePromise<void> {
    const { keyBytes, values } = entry
    const checks = mapInOrder(values, (value) => this.checkRead(keyBytes, value, limits))
    return andThen(checks, (contents) => {
      for (const [index, value] of values.entries()) ValueResult.setChecked(value, contents[index])
    })
  }

  /**
   * Returns the schema's output for a stored value. With the `digits` of a function, its long
   * integers are bigints.
   *
   * @throws INVALID_STORED_VALUE, INTEGER_OVERFLOW, TIMEOUT, ABORTED
   */
  checkRead(
    key: Key,
    stored: StoredValue,
    limits: CallOptions,
    digits = separateDigitsOf(stored.value),
  ): MaybePromise<unknown> {
    return andThen(this.#validate(key, stored, limits), (verdict) => {
      if (verdict.issues === undefined)
        return digits === undefined ? verdict.value : withDigits(key, stored, verdict.value, digits)
      const what = `The stored value of ${quotedKey(key)} (${stored.contentType}) does not match the schema`
      // A plain put would turn a map or a set into a value that takes no edit.
      const cure = isCollectionType(stored.contentType)
        ? 'Correct it with edit or Redis commands'
        : 'Replace it with put'
      throw refusal('INVALID_STORED_VALUE', key, verdict, what, `${cure}, or read it without the schema`)
    })
  }

  /**
   * Returns the encoded output of the schema. It keeps the content type of `old` if that fits.
   *
   * @throws INVALID_VALUE, INTEGER_OVERFLOW, TIMEOUT, ABORTED, and BAD_REQUEST if JSON cannot
   *   represent the output
   */
  checkWrite(
    key: Key,
    value: unknown,
    options: PutOptions,
    old?: StoredValue,
    ofFunction?: StoredDigits,
  ): MaybePromise<StoredValue> {
    const stored = isStoredValue(value) ? value : old
    const typeFrom = options.contentType === undefined ? stored : undefined
    const encode = (output: unknown, digits?: StoredDigits): StoredValue => {
      const encoded = encodeReplacement(output as Value, typeFrom, digits && { key, digits })
      const { contentType = encoded.contentType } = options
      return new ValueResult(key, { value: encoded.value, contentType, expiresAtMs: undefined })
    }
    const rounded = ofFunction === undefined || isStoredValue(value) ? undefined : new RoundedValue(value)
    const encodeExactly = (output: unknown, plain: StoredValue): StoredValue => {
      // A copy of an entry passes through the schema as parsed JSON too.
      const digits = isStoredValue(value) ? new StoredDigits() : ofFunction
      const exact = isStoredValue(value)
        ? withDigits(key, value, output, digits!)
        : (rounded?.restore(key, output) ?? output)
      return exact !== output || digits?.hasSpecial === true ? encode(exact, digits) : plain
    }
    const cannot = (why: string): string => `Cannot write ${quotedKey(key)}, because ${why}`
    return andThen(this.#validate(key, rounded === undefined ? value : rounded.value, options), (given) => {
      if (given.issues !== undefined)
        throw refusal('INVALID_VALUE', key, given, cannot('the value does not match the schema'))
      const stored = encode(given.value)
      return andThen(this.#validate(key, stored, options), (read) => {
        if (read.issues === undefined && Buffer.compare(encode(read.value).value, stored.value) === 0)
          return encodeExactly(given.value, stored)
        const what = cannot(
          `the schema would ${read.issues === undefined ? 'change' : 'refuse'} the stored value in a read`,
        )
        const advice =
          'A schema must accept its own output as JSON, in which a Date is a string, and leave it unchanged'
        throw refusal('INVALID_VALUE', key, read, what, advice)
      })
    })
  }

  /**
   * Checks the result of the function of `update` or `resolve` like `checkWrite`, and adds the
   * fields of the `replaced` values that the schema has hidden from that function.
   *
   * @throws as `checkWrite` does
   */
  checkUpdate(
    key: Key,
    value: unknown,
    options: PutOptions,
    replaced: readonly StoredValue[],
    digits: StoredDigits,
  ): MaybePromise<StoredValue> {
    const olds = replaced.filter(isJson)
    const refuse = (path: string): never => {
      const what = `Cannot write ${quotedKey(key)}, because value${path} has stored fields that the schema drops`
      const advice = 'They would be lost. Let the schema keep unknown fields, as looseObject does, or use put'
      throw refusal('INVALID_VALUE', key, { issues: [] }, what, advice)
    }
    return andThen(this.checkWrite(key, value, options, replaced[0], digits), (checked) => {
      if (!isJson(checked)) return checked
      // The function may have changed its arguments, so the schema runs again.
      const outputs = mapInOrder(olds, (old) => this.checkRead(key, old, options, digits))
      return andThen(outputs, (seen) => {
        const [next, kept] = [parseWithLiterals(checked.text()), parseWithLiterals(checked.text()) as Value]
        for (const [index, old] of olds.entries()) {
          const [stored, shown] = digits.hasSpecial
            ? [parseWithLiterals(old.text()), parseWithLiterals(digits.stringify(key, seen[index] ?? null))]
            : [old.json(), JSON.parse(JSON.stringify(seen[index]) ?? 'null')]
          const path = keepUnseen(stored, shown, next, kept)
          if (path !== undefined) refuse(path)
        }
        if (isSameJson(kept, next)) return checked
        const whole = new ValueResult(key, { ...checked, value: encodeValue(kept) })
        // A schema that renames a field may prefer the old name, which would undo the update.
        return andThen(this.#validate(key, whole, options), (read) =>
          read.issues === undefined && isSameJson(read.value, checked.json()) ? whole : refuse(''),
        )
      })
    })
  }

  /** Runs the schema on a value, or on what a stored value decodes to. @throws TIMEOUT, ABORTED */
  #validate(key: Key, value: unknown, { timeoutMs = this.#timeoutMs, signal }: CallOptions): MaybePromise<Verdict> {
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    // Reading the bytes of an entry with siblings throws HAS_SIBLINGS, which is not an issue of the schema.
    const stored = isStoredValue(value) ? new ValueResult(key, value) : undefined
    let work: MaybePromise<Verdict>
    try {
      work = this.#standard.validate(stored === undefined ? value : decodeValue(stored, key))
    } catch (cause) {
      return verdictOfThrown(cause)
    }
    return isPromise(work) ? limited(Promise.resolve(work).catch(verdictOfThrown), key, timeoutMs, signal) : work
  }
}

/** Returns the schema's `output` for a stored value with bigints, and tells `digits` the stored literals. */
function withDigits(key: Key, stored: StoredValue, output: unknown, digits: StoredDigits): unknown {
  if (!isJson(stored)) return output
  const text = stored.text()
  return digits.addIfPlain(key, text) ? output : new RoundedValue(digits.parse(key, text)).restore(key, output)
}

/** Waits for an asynchronous schema. Rejects with TIMEOUT or ABORTED. */
function limited(
  work: Promise<Verdict>,
  key: Key,
  timeoutMs: number | undefined,
  signal: AbortSignal | undefined,
): Promise<Verdict> {
  const { promise, resolve, reject } = Promise.withResolvers<Verdict>()
  const fail = (code: 'TIMEOUT' | 'ABORTED', why: string, cause?: unknown): void =>
    reject(new SunwiseError(code, `Cannot check the value of ${quotedKey(key)}: ${why}`, { outcome: 'none', cause }))
  const limitMs = timeoutMs ?? Limits.timeoutMsDefault
  const deadlineMs = nowFor(timeoutMs) + limitMs
  const stopTimer = onDeadline(
    () => deadlineMs - nowFor(timeoutMs),
    () => fail('TIMEOUT', `the schema took more than ${limitMs} ms`),
  )
  const onAbort = (): void => fail('ABORTED', 'the caller aborted the call', signal?.reason)
  if (signal !== undefined) addAbortListener(signal, onAbort)
  if (signal?.aborted === true) onAbort()
  void work.then(resolve)
  return promise.finally(() => {
    stopTimer()
    if (signal !== undefined) removeAbortListener(signal, onAbort)
  })
}

function refusal(
  code: 'INVALID_VALUE' | 'INVALID_STORED_VALUE',
  key: Key,
  { issues = [], cause }: Verdict,
  what: string,
  advice?: string,
): SunwiseError {
  const texts = issues.slice(0, shown.issuesMax).map(textOfIssue)
  if (issues.length > texts.length) texts.push(`and ${issues.length - texts.length} more`)
  const message =
    what + (texts.length === 0 ? '' : `: ${texts.join('; ')}`) + (advice === undefined ? '' : `. ${advice}`)
  return new SunwiseError(code, message, { cause, extra: { key: shownKey(keyToBytes(key)), issues } })
}

function textOfIssue({ path = [], message }: SchemaIssue): string {
  const names = Array.from(path, (step) => String(typeof step === 'object' ? step.key : step))
  const text = names.length === 0 ? message : `${names.join('.')}: ${message}`
  return text.length > shown.charactersMax ? `${text.slice(0, shown.charactersMax)}...` : text
}

/**
 * Builds the key of a record from its fields, as `--key` or `--key-field` describes it.
 *
 *     --key 'user:<id>'               {"id":"a"}                         user:a
 *     --key '{<user>}:<n:5>'          {"user":"ada","n":7}               {ada}:00007
 *     --key '{<user>}:<atMs:iso>'     {"user":"ada","atMs":1799136e6}    {ada}:2027-01-05T08:00:00.000Z
 *     --key-field user,day            {"user":"ada","day":7}             {ada}7
 *
 * Fields are in angle brackets, because braces mark the tag, and a shell would expand a `$`.
 */
import { isExpiryMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import { quote, shellWord } from '../../base/suggestion.ts'
import { parseTimeMs } from '../quantity.ts'
import { keyProblem } from './import-record.ts'

/** `format` returns undefined for a text that is not as `expected`. */
type Format = { readonly format: (text: string) => string | undefined; readonly expected: string }
type Slot = Format & { readonly field: string; readonly after: string }

const verbatim: Format = { format: (text) => text, expected: 'text' }
/** Without escapes, a brace in the first of two fields could give two records one key. */
const escaped: Format = { format: (text) => text.replace(/[%}]/g, encodeURIComponent), expected: 'text' }
const filled: Format = { format: (text) => text || undefined, expected: 'a part of the key' }
const iso: Format = { format: isoTimeOf, expected: 'milliseconds since 1970, or a time such as 2027-01-05T08:00:00Z' }

const padded = (digits: number): Format => ({
  format: (text) => (/^\d+$/.test(text) && text.length <= digits ? text.padStart(digits, '0') : undefined),
  expected: `a whole number of at most ${digits} digits`,
})

function formatOf(name: string | undefined): Format {
  if (name === undefined) return filled
  return name === 'iso' ? iso : padded(Number(name))
}

function isoTimeOf(text: string): string | undefined {
  const timeMs = isExpiryMs(Number(text)) ? Number(text) : parseTimeMs(text)
  return timeMs === undefined ? undefined : new Date(timeMs).toJSON()
}

export class KeyTemplate {
  readonly fields: readonly string[]
  /** Returns the flag for a template in which another field replaces one of these. */
  readonly flagWith: (field: string, other: string) => string
  readonly #start: string
  readonly #slots: readonly Slot[]

  private constructor(start: string, slots: readonly Slot[], flagWith: KeyTemplate['flagWith']) {
    this.fields = slots.map(({ field }) => field)
    this.flagWith = flagWith
    this.#start = start
    this.#slots = slots
  }

  /** Parses `--key`. @throws BAD_CONFIG */
  static parse(template: string): KeyTemplate {
    const [start, ...rest] = template.split(/<([^<>]+?)(?::(iso|\d{1,2}))?>/)
    const slots: Slot[] = []
    for (let at = 0; at < rest.length; at += 3) {
      slots.push({ ...formatOf(rest[at + 1]), field: rest[at]!, after: rest[at + 2]! })
    }
    if (slots.length === 0 || /[<>]/.test(start + slots.map(({ after }) => after).join())) {
      const expected = "text with each field in angle brackets, such as 'user:<id>' or '{<user>}:<id>'"
      throw new SunwiseError(
        'BAD_CONFIG',
        `--key is ${template === '' ? 'empty' : JSON.stringify(template)}; expected ${expected}`,
      )
    }
    const flagWith = (field: string, other: string): string =>
      `--key ${shellWord(template.replaceAll(`<${field}>`, () => `<${other}>`))}`
    return new KeyTemplate(start!, slots, flagWith)
  }

  /** Takes the fields of `--key-field`. The first of two is the tag, so that its records are sorted. */
  static ofFields(fields: readonly string[]): KeyTemplate {
    const flagWith = (field: string, other: string): string =>
      `--key-field ${shellWord(fields.map((each) => (each === field ? other : each)).join(','))}`
    const last = { ...verbatim, field: fields.at(-1)!, after: '' }
    if (fields.length === 1) return new KeyTemplate('', [last], flagWith)
    return new KeyTemplate('{', [{ ...escaped, field: fields[0]!, after: '}' }, last], flagWith)
  }

  /** Whether the key is one field without further text, and the name of that field matches. */
  isOnly(name: RegExp): boolean {
    return this.#start === '' && this.#slots.length === 1 && this.#slots[0]!.after === '' && name.test(this.fields[0]!)
  }

  /** Takes the text of each of the `fields`. Returns the key, or what is wrong. */
  keyOf(texts: readonly string[]): Buffer | string {
    let key = this.#start
    for (const [at, { field, format, expected, after }] of this.#slots.entries()) {
      const part = format(texts[at]!)
      if (part === undefined) return `${JSON.stringify(field)} is ${quote(texts[at]!)}; expected ${expected}`
      key += part + after
    }
    if (!key.isWellFormed()) return 'the key has an unpaired surrogate'
    const bytes = Buffer.from(key)
    return keyProblem(bytes) ?? bytes
  }
}

/**
 * Stores a whole record as the value, byte for byte, under a key that is built from its fields
 * (key-template.ts). The field of `--ttl-field` sets its expiry.
 */

import { isExpiryMs } from '../../base/duration.ts'
import { quote } from '../../base/suggestion.ts'
import { isObject } from '../../client/http-response.ts'
import { Limits } from '../../config.ts'
import { sourceOfMember } from '../../server/http/parsing/json-source.ts'
import { formatCount } from '../quantity.ts'
import type { FileOptions } from './import-options.ts'
import { isExpiryName, type Members, type ParsedRecord, problem } from './import-record.ts'
import type { KeyTemplate } from './key-template.ts'

/** DynamoDB takes an older time for a mistake, and keeps the item. */
const expiredMsMax = 5 * 365.25 * 86_400_000

export class WholeRecords {
  readonly #key: KeyTemplate
  readonly #ttlField: string | undefined
  readonly #ttlMs: number | undefined
  #count = 0
  /** The records in which the field of `--ttl-field` has a time. */
  #timed = 0
  /** The records in which it has a text with digits, which was probably meant as a time. */
  #quoted = 0
  /** Without a flag for the expiry: the records in which a field looks like one, and one such field. */
  #expiring: { count: number; readonly field: string } | undefined

  constructor(key: KeyTemplate, { ttlField, ttlMs }: Pick<FileOptions, 'ttlField' | 'ttlMs'>) {
    this.#key = key
    this.#ttlField = ttlField
    // A record without a time in that field does not get the default expiry of the bucket.
    this.#ttlMs = ttlField === undefined ? ttlMs : (ttlMs ?? Infinity)
  }

  /** Converts the JSON object `text`. */
  ofJson(text: string, members: Members): ParsedRecord {
    const texts: string[] = []
    for (const field of this.#key.fields) {
      const { value, names = [] } = fieldAt(members, field) ?? {}
      if (typeof value !== 'string' && typeof value !== 'number') {
        const name = JSON.stringify(field)
        const what = value === undefined ? `has no field ${name}` : `${name} is neither text nor a number`
        return problem(what + adviceFor(field, this.#key, members))
      }
      // Use the source text of a number: 1e3 and 12345678901234567890 stay as written.
      texts.push(typeof value === 'string' ? value : names.reduce(sourceOfMember, text))
    }
    const expiry = this.#ttlField === undefined ? undefined : fieldAt(members, this.#ttlField)?.value
    if (typeof expiry === 'string' && /\d/.test(expiry)) this.#quoted++
    const expiryName = this.#ttlMs === undefined ? Object.keys(members).find(isExpiryName) : undefined
    return this.of(text, texts, typeof expiry === 'number' ? expiry : undefined, expiryName)
  }

  /**
   * Takes the texts of the key's fields, and the number in the field of `--ttl-field`. `expiryName`
   * is a field whose name suggests an expiry.
   */
  of(json: string, texts: readonly string[], seconds: number | undefined, expiryName?: string): ParsedRecord {
    const key = this.#key.keyOf(texts)
    if (typeof key === 'string') return problem(key)
    // A lower number may be a time that means never, such as the year 9999.
    if (seconds !== undefined && seconds >= 1e12 && isExpiryMs(seconds))
      return problem(`${JSON.stringify(this.#ttlField)} is ${seconds}: it must be seconds since 1970, not milliseconds`)
    this.#count++
    if (expiryName !== undefined && this.#ttlMs === undefined) {
      this.#expiring ??= { count: 0, field: expiryName }
      this.#expiring.count++
    }
    const expiresAtMs = seconds === undefined ? undefined : expiryOf(seconds)
    if (expiresAtMs !== undefined) this.#timed++
    if (expiresAtMs !== undefined && expiresAtMs <= Date.now())
      return { kind: 'deletion', record: { key, reason: 'expired' } }
    const ttlMs = expiresAtMs === undefined ? this.#ttlMs : undefined
    return {
      kind: 'record',
      record: { key, value: Buffer.from(json), contentType: 'application/json', ttlMs, expiresAtMs },
    }
  }

  warnings(): string[] {
    if (this.#quoted > 0)
      return [
        `records in which ${quote(this.#ttlField!)} is text instead of a number, and sets no expiry: ${formatCount(this.#quoted)}`,
      ]
    if (this.#ttlField !== undefined && this.#count > 0 && this.#timed === 0)
      return [`no record has a time in the field ${quote(this.#ttlField)}, which must have seconds since 1970`]
    if (this.#expiring === undefined) return []
    const { count, field } = this.#expiring
    const what = `records in which a field such as ${quote(field)} is only a part of the value, and sets no expiry`
    return [`${what}: ${formatCount(count)}. --ttl-field names a field that does`]
  }
}

function expiryOf(seconds: number): number | undefined {
  const atMs = Math.floor(1000 * seconds)
  const leftMs = atMs - Date.now()
  return leftMs >= -expiredMsMax && leftMs <= Limits.ttlMsMax ? atMs : undefined
}

/** Finds the field `a.b`: the member "a.b" if there is one, or else the member "b" of the member "a". */
function fieldAt(parent: unknown, path: string): { value: unknown; names: string[] } | undefined {
  if (!isObject(parent)) return undefined
  if (Object.hasOwn(parent, path)) return { value: parent[path], names: [path] }
  for (let dot = path.indexOf('.'); dot !== -1; dot = path.indexOf('.', dot + 1)) {
    const name = path.slice(0, dot)
    const found = Object.hasOwn(parent, name) ? fieldAt(parent[name], path.slice(dot + 1)) : undefined
    if (found !== undefined) return { value: found.value, names: [name, ...found.names] }
  }
  return undefined
}

/** Yields the paths of the fields that could be a key, if they are fit to be typed as a flag. */
function* keyPathsIn(parent: Members, prefix = ''): Generator<string> {
  for (const [name, value] of Object.entries(parent)) {
    const path = prefix + name
    if (!/^[^\p{C},]{1,64}$/u.test(path)) continue
    if (isObject(value)) yield* keyPathsIn(value, `${path}.`)
    else if (typeof value === 'string' || typeof value === 'number') yield path
  }
}

/**
 * Suggests `_id.$oid` for `_id` and for `$oid`, and also for `_id.`, which is what a shell leaves
 * of it without quotes.
 */
function adviceFor(field: string, key: KeyTemplate, members: Members): string {
  const stem = field.replace(/\.+$/, '')
  const related = keyPathsIn(members).filter((path) => path.startsWith(`${stem}.`) || path.endsWith(`.${stem}`))
  const flags = related
    .take(3)
    .map((path) => key.flagWith(field, path))
    .toArray()
  return flags.length === 0 ? '' : `; a nested field can be the key: ${flags.join(' or ')}`
}

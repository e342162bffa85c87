/**
 * Converts items of DynamoDB to records. An item becomes plain JSON:
 *
 *     {"id":{"S":"p1"},"price":{"N":"1.50"},"tags":{"SS":["a"]}}    {"id":"p1","price":1.50,"tags":["a"]}
 *
 * Numbers keep their digits, binary values stay in base64, and sets become arrays. Source of the
 * format: "AttributeValue" in the API reference of DynamoDB.
 */

import { SunwiseError } from '../../base/errors.ts'
import { quote, shellWord } from '../../base/suggestion.ts'
import { isObject } from '../../client/http-response.ts'
import type { FileOptions } from './import-options.ts'
import { isExpiryName, type Members, type ParsedRecord, problem } from './import-record.ts'
import { KeyTemplate } from './key-template.ts'
import { WholeRecords } from './whole-record.ts'

const jsonNumber = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/

/** Returns the JSON of a value, or undefined if the value is invalid. */
type Encoder = (value: unknown) => string | undefined

const text: Encoder = (value) => (typeof value === 'string' ? JSON.stringify(value) : undefined)
const number: Encoder = (value) => (typeof value === 'string' && jsonNumber.test(value) ? value : undefined)

const listOf =
  (encode: Encoder): Encoder =>
  (value) => {
    const parts = Array.isArray(value) ? value.map(encode) : [undefined]
    return parts.includes(undefined) ? undefined : `[${parts.join(',')}]`
  }

function map(value: unknown): string | undefined {
  if (!isObject(value)) return undefined
  const parts: string[] = []
  for (const [name, member] of Object.entries(value)) {
    const json = attribute(member)
    if (json === undefined) return undefined
    parts.push(`${JSON.stringify(name)}:${json}`)
  }
  return `{${parts.join(',')}}`
}

const encoders = new Map<string, Encoder>([
  ['S', text],
  ['N', number],
  ['B', text],
  ['BOOL', (value) => (typeof value === 'boolean' ? String(value) : undefined)],
  ['NULL', (value) => (value === true ? 'null' : undefined)],
  ['M', map],
  ['L', listOf(attribute)],
  ['SS', listOf(text)],
  ['NS', listOf(number)],
  ['BS', listOf(text)],
])

function attribute(value: unknown): string | undefined {
  const [typed, ...others] = isObject(value) ? Object.entries(value) : []
  return typed === undefined || others.length > 0 ? undefined : encoders.get(typed[0])?.(typed[1])
}

export const isDynamoDbItem = (value: unknown): value is Members => ![undefined, '{}'].includes(map(value))

/** Converts the items of one table, in their order. */
export class DynamoDbItems {
  readonly #options: Pick<FileOptions, 'key' | 'ttlMs' | 'ttlField'>
  #records: WholeRecords | undefined
  #lastKey: Uint8Array | undefined

  constructor(options: Pick<FileOptions, 'key' | 'ttlMs' | 'ttlField'>) {
    this.#options = options
  }

  warnings(): readonly string[] {
    return this.#records?.warnings() ?? []
  }

  /** @throws BAD_REQUEST if the key or the expiry is not known, or the key is not the whole key of the table */
  parseRecord(item: unknown): ParsedRecord {
    const json = map(item)
    if (json === undefined) return problem('is not an item of DynamoDB')
    this.#records ??= this.#recordsFor(item as Members)
    const parsed = this.#records.ofJson(json, JSON.parse(json))
    if (parsed.kind === 'problem') return parsed
    // The items of one partition key follow each other, so this finds a forgotten sort key.
    const { key } = parsed.record
    if (this.#lastKey !== undefined && Buffer.compare(key, this.#lastKey) === 0) {
      const failure = `Two items have the key ${quote(Buffer.from(key).toString())}, so one would replace the other`
      throw new SunwiseError('BAD_REQUEST', `${failure}. Delete the imported keys, and ${keyAdvice}`)
    }
    this.#lastKey = key
    return parsed
  }

  #recordsFor(first: Members): WholeRecords {
    const { key = KeyTemplate.ofFields(onlyKeyOf(first)), ttlMs, ttlField } = this.#options
    if (ttlMs !== undefined || ttlField !== undefined) return new WholeRecords(key, this.#options)
    const likely = Object.keys(first).find((name) => 'N' in (first[name] as Members) && isExpiryName(name))
    const advice = `Name its attribute with --ttl-field ${shellWord(likely?.slice(0, 64) ?? 'NAME')}, or add --ttl none if the table has none`
    throw new SunwiseError('BAD_REQUEST', `Cannot import items of DynamoDB without their time to live. ${advice}`)
  }
}

const keyAdvice = 'name the key of the table: --key-field PARTITION_KEY, or --key-field PARTITION_KEY,SORT_KEY'

/** An export does not say which attributes are the key. It is certain only if an item has no others. */
function onlyKeyOf(item: Members): readonly string[] {
  const names = Object.keys(item)
  if (names.length === 1) return names
  const candidates = names.filter((name) => ['S', 'N', 'B'].some((type) => type in (item[name] as Members)))
  const shown = candidates.slice(0, 20).map(quote).join(', ')
  const failure = `Cannot import items of DynamoDB without their key. The first one has ${shown}`
  throw new SunwiseError('BAD_REQUEST', `${failure}; ${keyAdvice}`)
}

/**
 * Recognizes the format of an import by its content, and converts its records.
 *
 *     {"key":"a","value":"on"}                             Sunwise (import-record.ts)
 *     {"a":"on","b":{"n":1}}                               one object that maps keys to values
 *     {"Item":{"id":{"S":"p1"}}}                           an export of DynamoDB to S3
 *     {"Items":[{"id":{"S":"p1"}}],"Count":1}              aws dynamodb scan
 *     [{"key":"a","flags":0,"value":"b24="}]               consul kv export
 *     [{"Key":"a","Flags":0,"Value":"b24="}]               Consul's GET /v1/kv/?recurse
 *     {"header":{},"kvs":[{"key":"YQ==","value":"b24="}]}  etcdctl get -w json
 *
 * The items of DynamoDB and the keys of etcd may also come without their wrappers, as from `jq`.
 * The first record decides for the whole input, so no later one is read in another way by accident.
 */

import { SunwiseError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import { quote } from '../../base/suggestion.ts'
import { sourcesOfMembers } from '../../server/http/parsing/json-source.ts'
import { DynamoDbItems, isDynamoDbItem } from './dynamodb-items.ts'
import type { FileOptions } from './import-options.ts'
import {
  decodeBase64,
  isLikeRecord,
  type JsonRecord,
  keyProblem,
  type Loss,
  type Members,
  nativeRecordOf,
  type ParsedRecord,
  parseJsonRecord,
  problem,
  repeatedFieldProblem,
} from './import-record.ts'
import { WholeRecords } from './whole-record.ts'

/** The beginning of a response that has its records in an array, up to the bracket of that array. */
const envelopes = {
  etcd: /^\s*\{(\s*"(header|count|more)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)+\s*"kvs"\s*:\s*(?=\[)/,
  DynamoDB:
    /^\s*\{(\s*"(Count|ScannedCount|ConsumedCapacity)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)*\s*"Items"\s*:\s*(?=\[\s*(\]\s*,\s*"(Scanned)?Count"|\{\s*"[^"]*"\s*:\s*\{\s*"([SNB]S?|BOOL|NULL|M|L)"))/,
}

type Converter = (record: JsonRecord) => ParsedRecord

/** Revisions and indexes are left out like an ETag, because they have a meaning only in their store. */
const knownFields = {
  etcd: /^(key|value|lease|version|(create|mod)_revision)$/,
  Consul: /^([Kk]ey|[Vv]alue|[Ff]lags|[Nn]amespace|[Pp]artition|Session|(Lock|Create|Modify)Index)$/,
  DynamoDB: /^Item$/,
}

/** Converts the records of another store. Refuses one that has a field which `convert` would not see. */
function strictly(store: keyof typeof knownFields, convert: (members: Members) => ParsedRecord): Converter {
  return (record) => {
    const parsed = repeatedFieldProblem(record) ?? convert(record.members)
    const unknown = Object.keys(record.members).find((name) => !knownFields[store].test(name))
    if (parsed.kind === 'problem' || unknown === undefined) return parsed
    return problem(`has the field ${JSON.stringify(unknown.slice(0, 40))}, which ${store} does not write; remove it`)
  }
}

/** A response that has its records in an array. `text` comes before that array. */
export type Wrapper = { readonly store: keyof typeof envelopes; readonly text: string }

export function envelopeOf(head: string): Wrapper | undefined {
  for (const store of ['etcd', 'DynamoDB'] as const) {
    const text = envelopes[store].exec(head)?.[0]
    if (text !== undefined) return { store, text }
  }
  return undefined
}

/** Checks the text after the array of an envelope. Returns why records may be missing, if so. */
export function problemOfTrailer(envelope: string, trailer: string): string | undefined {
  const response = tryParseJson(`${envelope}[]${trailer}`) as Members | undefined
  if (response === undefined)
    return 'the response is cut short, or other text follows it. Import each response by itself'
  const isPartial = response['more'] || response['NextToken'] || response['LastEvaluatedKey']
  return isPartial ? 'the response has only a part of the keys. Repeat the export without a limit' : undefined
}

type FormatOptions = Pick<FileOptions, 'key' | 'ttlMs' | 'ttlField'>

const entriesPerChunk = 1000

const errorField = /^(errors?|error_description|message|code|status|statusCode|details?|__type)$/i

/** Whether an object is the response of a server that has refused a request: RFC 9457, or the usual fields alone. */
function isLikeError(members: Members): boolean {
  const names = Object.keys(members)
  if ('title' in members && typeof members['status'] === 'number') return members['status'] >= 400
  return names.some((name) => /^(error|message|detail)/i.test(name)) && names.every((name) => errorField.test(name))
}

export class ImportFormat {
  readonly #options: FormatOptions
  #convert: Converter | undefined
  #warnings = (): readonly string[] => []

  constructor(options: FormatOptions) {
    this.#options = options
  }

  /** Takes the format from an envelope, instead of from the first record. @throws as `parse` does */
  expect(store: Wrapper['store']): void {
    this.#convert ??= store === 'etcd' ? this.#pairsOf(store, etcdRecordOf) : this.#bareItems()
  }

  /** @throws BAD_REQUEST if no record can be imported correctly with these options */
  parse(bytes: Uint8Array): ParsedRecord {
    const record = parseJsonRecord(bytes)
    if (typeof record === 'string') return problem(record)
    this.#convert ??= this.#converterFor(record.members) ?? nativeConverter
    return this.#convert(record)
  }

  /** Takes the only record of an input. Returns its members in chunks, if it maps keys to values. */
  entriesOf(bytes: Uint8Array): Iterable<ParsedRecord[]> | undefined {
    const record = this.#convert === undefined ? parseJsonRecord(bytes) : ''
    if (typeof record === 'string' || isLikeRecord(record.members) || this.#converterFor(record.members))
      return undefined
    if (isLikeError(record.members)) {
      const advice =
        'Check the command that has written it. To store these members, give each a record with key and value'
      throw new SunwiseError('BAD_REQUEST', `Cannot import what looks like an error: ${quote(record.text)}. ${advice}`)
    }
    this.#warnings = () => [
      "the input is one JSON object, so each member is a key. To store it whole, add --key '<NAME>'",
    ]
    return chunksOfEntries(record.text)
  }

  warnings(): readonly string[] {
    return this.#warnings()
  }

  /** Returns undefined for the format of Sunwise. */
  #converterFor(first: Members): Converter | undefined {
    const { key, ttlField } = this.#options
    if (Object.keys(first).length === 1 && isDynamoDbItem(first['Item'])) {
      const items = this.#items()
      return strictly('DynamoDB', (members) => items.parseRecord(members['Item']))
    }
    if (isDynamoDbItem(first)) return this.#bareItems()
    const isOf = (store: 'etcd' | 'Consul'): boolean =>
      key === undefined || Object.keys(first).every((name) => knownFields[store].test(name))
    if ('key' in first && 'mod_revision' in first && isOf('etcd')) return this.#pairsOf('etcd', etcdRecordOf)
    const pair = consulPairOf(first)
    if (pair !== undefined && isOf('Consul'))
      return this.#pairsOf('Consul', (members) => consulRecordOf(members, pair.namespace))
    if (key === undefined && ttlField !== undefined)
      throw new SunwiseError(
        'BAD_REQUEST',
        '--ttl-field is for whole records: add --key, which says how to build their keys',
      )
    if (key === undefined) return undefined
    const records = new WholeRecords(key, this.#options)
    this.#warnings = () => records.warnings()
    return ({ text, members }) => records.ofJson(text, members)
  }

  #items(): DynamoDbItems {
    const items = new DynamoDbItems(this.#options)
    this.#warnings = () => items.warnings()
    return items
  }

  #bareItems(): Converter {
    const items = this.#items()
    return (record) => repeatedFieldProblem(record) ?? items.parseRecord(record.members)
  }

  /** Converts the keys of etcd or Consul, which have no expiry, and must not get that of the bucket. */
  #pairsOf(store: 'etcd' | 'Consul', convert: (members: Members) => ParsedRecord): Converter {
    const { key, ttlField, ttlMs = Infinity } = this.#options
    if (ttlField !== undefined || (key !== undefined && !key.isOnly(/^key$/i))) {
      const why = `The input has the keys and values of ${store}, which are copied as they are`
      throw new SunwiseError('BAD_REQUEST', `${why}. Leave out --key, --key-field and --ttl-field`)
    }
    return strictly(store, (members) => {
      const parsed = convert(members)
      // A key with a lease was not meant to stay.
      if (parsed.kind !== 'record' || parsed.losses?.includes('lease of etcd')) return parsed
      return { ...parsed, record: { ...parsed.record, ttlMs } }
    })
  }
}

const nativeConverter: Converter = (record) => nativeRecordOf(record, Date.now())

function* chunksOfEntries(object: string): Generator<ParsedRecord[]> {
  const chunk: ParsedRecord[] = []
  for (const [name, source] of sourcesOfMembers(object)) {
    const record = parseJsonRecord(Buffer.from(`{"key":${JSON.stringify(name)},"value":${source}}`)) as JsonRecord
    const parsed = nativeConverter(record)
    chunk.push(parsed.kind === 'problem' ? problem(`the member ${quote(name)}: ${parsed.problem}`) : parsed)
    if (chunk.length === entriesPerChunk) yield chunk.splice(0)
  }
  yield chunk
}

function consulRecordOf(members: Members, namespace: string): ParsedRecord {
  const pair = consulPairOf(members)
  if (pair === undefined) return problem('is not a key of Consul')
  if (pair.namespace !== namespace) return problem('is of another namespace or partition; import each by itself')
  if (!pair.key.isWellFormed()) return problem('the key has an unpaired surrogate')
  const losses: Loss[] = []
  if (pair.flags !== 0) losses.push('flags of Consul')
  if (members['Session']) losses.push('session of Consul')
  return parseRecord(Buffer.from(pair.key), pair.value, losses)
}

/** Etcd leaves out an empty value, and the lease 0. Its HTTP gateway writes numbers as strings. */
function etcdRecordOf({ key, value = '', lease = 0 }: Members): ParsedRecord {
  const keyBytes = typeof key === 'string' ? decodeBase64(key) : undefined
  if (keyBytes === undefined) return problem('the key is not base64')
  return parseRecord(keyBytes, value, Number(lease) === 0 ? [] : ['lease of etcd'])
}

function consulPairOf(members: Members) {
  const field = (name: string): unknown => members[name] ?? members[name.toLowerCase()]
  const [key, flags] = [field('Key'), field('Flags')]
  if (typeof key !== 'string' || typeof flags !== 'number' || !('value' in members || 'Value' in members)) {
    return undefined
  }
  return { key, flags, value: field('Value') ?? '', namespace: [field('Partition'), field('Namespace')].join('/') }
}

function parseRecord(key: Uint8Array, base64: unknown, losses: readonly Loss[]): ParsedRecord {
  const value = typeof base64 === 'string' ? decodeBase64(base64) : undefined
  if (value === undefined) return problem('the value is not base64')
  const wrong = keyProblem(key)
  if (wrong !== undefined) return problem(wrong)
  return { kind: 'record', record: { key, value, contentType: undefined, ttlMs: undefined }, losses }
}

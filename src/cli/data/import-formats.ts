/**
 * Recognizes the format of an import by its content, and converts its records.
 *
 *     {"key":"a","value":"on"}                             Sunwise (import-record.ts)
 *     {"Item":{"id":{"S":"p1"}}}                           an export of DynamoDB to S3
 *     {"Items":[{"id":{"S":"p1"}}],"Count":1}              aws dynamodb scan
 *     [{"key":"a","flags":0,"value":"b24="}]               consul kv export
 *     [{"Key":"a","Flags":0,"Value":"b24="}]               Consul's GET /v1/kv/?recurse
 *     {"header":{},"kvs":[{"key":"YQ==","value":"b24="}]}  etcdctl get -w json
 *
 * The first record decides for the whole input, so no later one is read in another way by accident.
 */

import { tryParseJson } from '../../base/json.ts'
import { quote } from '../../base/suggestion.ts'
import { formatCount } from '../quantity.ts'
import { DynamoDbItems, isDynamoDbItem } from './dynamodb-items.ts'
import {
  decodeBase64,
  isExpiryName,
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
import { keyedBy } from './key-fields.ts'

/** The beginning of a response that has its records in an array, up to the bracket of that array. */
const envelopes = {
  etcd: /^\s*\{(\s*"(header|count|more)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)+\s*"kvs"\s*:\s*(?=\[)/,
  scan: /^\s*\{(\s*"(Count|ScannedCount|ConsumedCapacity)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)*\s*"Items"\s*:\s*(?=\[\s*(\]\s*,\s*"(Scanned)?Count"|\{\s*"[^"]*"\s*:\s*\{\s*"([SNB]S?|BOOL|NULL|M|L)"))/,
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

export class ImportFormat {
  /** The text before the array of records, as Latin-1. Undefined if the input has only records. */
  readonly envelope: string | undefined
  readonly #keyFields: readonly string[] | undefined
  #convert: Converter | undefined
  /** The records that are stored whole although a field looks like their expiry, and one such field. */
  #expiring: { count: number; readonly field: string } | undefined

  /** `head` has the first bytes of the input, as Latin-1. */
  constructor(head: string, keyFields: readonly string[] | undefined) {
    this.#keyFields = keyFields
    const text = head.replace(/^\xef\xbb\xbf/, '   ')
    const [etcd, scan] = [envelopes.etcd.exec(text), envelopes.scan.exec(text)]
    this.envelope = (etcd ?? scan)?.[0]
    if (etcd !== null && keyFields === undefined) this.#convert = strictly('etcd', etcdRecordOf)
    if (scan !== null) {
      const items = new DynamoDbItems(keyFields)
      this.#convert = (record) => repeatedFieldProblem(record) ?? items.parseRecord(record.members)
    }
  }

  /** @throws BAD_REQUEST if no record can be imported correctly with these options */
  parse(bytes: Uint8Array): ParsedRecord {
    const record = parseJsonRecord(bytes)
    if (typeof record === 'string') return problem(record)
    this.#convert ??= this.#converterFor(record.members)
    return this.#convert(record)
  }

  /** Checks the text after the array of an envelope. Returns why records may be missing, if so. */
  problemOfTrailer(trailer: string): string | undefined {
    const response = tryParseJson(`${this.envelope}[]${trailer}`) as Members | undefined
    if (response === undefined)
      return 'the response is cut short, or other text follows it. Import each response by itself'
    const isPartial = response['more'] || response['NextToken'] || response['LastEvaluatedKey']
    return isPartial ? 'the response has only a part of the keys. Repeat the export without a limit' : undefined
  }

  warnings(): string[] {
    if (this.#expiring === undefined) return []
    const { count, field } = this.#expiring
    const what = `records in which a field such as ${quote(field)} is only a part of the value, and sets no expiry`
    return [`${what}: ${formatCount(count)}`]
  }

  #converterFor(first: Members): Converter {
    const keyFields = this.#keyFields
    if (Object.keys(first).length === 1 && isDynamoDbItem(first['Item'])) {
      const items = new DynamoDbItems(keyFields)
      return strictly('DynamoDB', (members) => items.parseRecord(members['Item']))
    }
    if (keyFields !== undefined) return ({ text, members }) => this.#whole(members, keyedBy(keyFields, text, members))
    const pair = consulPairOf(first)
    if (pair === undefined) return (record) => nativeRecordOf(record, Date.now())
    return strictly('Consul', (members) => consulRecordOf(members, pair.namespace))
  }

  /** Returns a record that is stored whole, and counts it if a field looks like its expiry. */
  #whole(members: Members, parsed: ParsedRecord): ParsedRecord {
    const field = parsed.kind === 'record' ? Object.keys(members).find(isExpiryName) : undefined
    if (field === undefined) return parsed
    this.#expiring ??= { count: 0, field }
    this.#expiring.count++
    return parsed
  }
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

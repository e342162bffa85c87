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
  keyedBy,
  keyProblem,
  type Members,
  nativeRecordOf,
  type ParsedRecord,
  parseJsonRecord,
  problem,
} from './import-record.ts'

/** The beginning of a response that has its records in an array, up to the bracket of that array. */
const envelopes = {
  etcd: /^\s*\{(\s*"(header|count|more)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)+\s*"kvs"\s*:\s*(?=\[)/,
  scan: /^\s*\{(\s*"(Count|ScannedCount|ConsumedCapacity)"\s*:\s*(\{[^{}]*\}|\w+)\s*,)*\s*"Items"\s*:\s*(?=\[\s*(\]\s*,\s*"(Scanned)?Count"|\{\s*"[^"]*"\s*:\s*\{\s*"([SNB]S?|BOOL|NULL|M|L)"))/,
}

type Converter = (record: JsonRecord) => ParsedRecord

export class ImportFormat {
  /** The text before the array of records, as Latin-1. Undefined if the input has only records. */
  readonly envelope: string | undefined
  readonly #keyFields: readonly string[] | undefined
  #convert: Converter | undefined
  #expiryField: string | undefined
  /** The numbers of records that have lost a property. */
  readonly #losses = new Map<string, number>()

  /** `head` has the first bytes of the input, as Latin-1. */
  constructor(head: string, keyFields: readonly string[] | undefined) {
    this.#keyFields = keyFields
    const text = head.replace(/^\xef\xbb\xbf/, '   ')
    const [etcd, scan] = [envelopes.etcd.exec(text), envelopes.scan.exec(text)]
    this.envelope = (etcd ?? scan)?.[0]
    if (etcd !== null && keyFields === undefined) this.#convert = ({ members }) => this.#etcdRecordOf(members)
    if (scan !== null) {
      const items = new DynamoDbItems(keyFields)
      this.#convert = ({ members }) => this.#whole(members, items.parseRecord(members))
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

  /** Says what the records so far had that Sunwise does not store. */
  warnings(): string[] {
    return Array.from(this.#losses, ([loss, count]) => `${loss}: ${formatCount(count)}`)
  }

  #converterFor(first: Members): Converter {
    const keyFields = this.#keyFields
    if (Object.keys(first).length === 1 && isDynamoDbItem(first['Item'])) {
      const items = new DynamoDbItems(keyFields)
      return ({ members }) => this.#whole(members['Item'], items.parseRecord(members['Item']))
    }
    if (keyFields !== undefined) return ({ text, members }) => this.#whole(members, keyedBy(keyFields, text, members))
    const pair = consulPairOf(first)
    if (pair === undefined) return (record) => nativeRecordOf(record, Date.now())
    return ({ members }) => this.#consulRecordOf(members, pair.namespace)
  }

  /** Returns a record that is stored whole, and counts it if a field looks like its expiry. */
  #whole(fields: unknown, parsed: ParsedRecord): ParsedRecord {
    if (parsed.kind !== 'record') return parsed
    const name = Object.keys(fields as Members).find(isExpiryName)
    if (name === undefined) return parsed
    // One example keeps the table of losses bounded.
    this.#expiryField ??= name
    this.#lose(
      `records in which a field such as ${quote(this.#expiryField)} is only a part of the value, and sets no expiry`,
    )
    return parsed
  }

  #consulRecordOf(members: Members, namespace: string): ParsedRecord {
    const pair = consulPairOf(members)
    if (pair === undefined) return problem('is not a key of Consul')
    if (pair.namespace !== namespace) return problem('is of another namespace or partition; import each by itself')
    if (!pair.key.isWellFormed()) return problem('the key has an unpaired surrogate')
    if (pair.flags !== 0) this.#lose('keys whose flags of Consul are not stored')
    return parseRecord(Buffer.from(pair.key), pair.value)
  }

  /** Etcd leaves out an empty value, and the lease 0. Its HTTP gateway writes numbers as strings. */
  #etcdRecordOf({ key, value = '', lease = 0 }: Members): ParsedRecord {
    const keyBytes = typeof key === 'string' ? decodeBase64(key) : undefined
    if (keyBytes === undefined) return problem('the key is not base64')
    if (Number(lease) !== 0) this.#lose('keys that had a lease in etcd, and no longer expire with it')
    return parseRecord(keyBytes, value)
  }

  #lose(loss: string): void {
    this.#losses.set(loss, (this.#losses.get(loss) ?? 0) + 1)
  }
}

function consulPairOf(members: Members) {
  const field = (name: string): unknown => members[name] ?? members[name.toLowerCase()]
  const [key, flags] = [field('Key'), field('Flags')]
  if (typeof key !== 'string' || typeof flags !== 'number' || !('value' in members || 'Value' in members)) {
    return undefined
  }
  return { key, flags, value: field('Value') ?? '', namespace: [field('Partition'), field('Namespace')].join('/') }
}

function parseRecord(key: Uint8Array, base64: unknown): ParsedRecord {
  const value = typeof base64 === 'string' ? decodeBase64(base64) : undefined
  if (value === undefined) return problem('the value is not base64')
  const wrong = keyProblem(key)
  if (wrong !== undefined) return problem(wrong)
  return { kind: 'record', record: { key, value, contentType: undefined, ttlMs: undefined } }
}

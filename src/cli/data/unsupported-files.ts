// biome-ignore-all lint/suspicious/noControlCharactersInRegex: the signatures are binary
/** Recognizes files that cannot be imported, and says how to import their data instead. */

import { basename, dirname } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'
import { keyFieldAdvice } from './import-record.ts'

/** `signature` matches the first bytes as Latin-1. `advice` gets the path of the file. */
type Row = { readonly signature: RegExp; readonly name: string; readonly advice: (path: string) => string }

const piped = (command: string) => (path: string) => `Run: ${command} ${shellWord(path)} | sunwise import -`
const unpack = () => 'Unpack it, and import the files in it'
const convert = () =>
  `Convert it to one JSON object per line, such as {"key":"a","value":"b","ttl":"1h"}. For other fields, ${keyFieldAdvice}`
const fromEtcd = "etcdctl get '' --prefix -w json | sunwise import -"
const fromDynamoDb = (data: string) => `cat ${shellWord(data)}/*.json.gz | sunwise import - --key-field NAME`

const loadRdb = (path: string): string =>
  `Load it into Redis or Valkey: redis-server --bind 127.0.0.1 --port 6390 --save '' --dir ${shellWord(dirname(path))} ` +
  `--dbfilename ${shellWord(basename(path))}. Then run: sunwise import redis://127.0.0.1:6390`

/** A bad first line must not hide NDJSON, so this matches only if no line begins like a record. */
const withoutRecords = ({ source }: RegExp): RegExp =>
  new RegExp(String.raw`^(?![\s\xef\xbb\xbf]*[{[])(?!.*\n\{\s*")${source}`, 's')

/** The first match counts. */
const rows: readonly Row[] = [
  {
    signature: /^SWBACKUP/,
    name: 'a backup',
    advice: (path) =>
      `Use "sunwise backup restore". For one bucket, run: sunwise backup export ${shellWord(path)} BUCKET | sunwise import -`,
  },
  { signature: /^(REDIS\d{4}|VALKEY\d{3})/, name: 'an RDB file of Redis or Valkey', advice: loadRdb },
  {
    signature: /^(#TS:\d+\r\n)?\*\d+\r\n\$\d+\r\n|^file \S+ seq \d+ type /,
    name: 'an append-only file of Redis or Valkey',
    advice: () => 'Start that server on it, and run: sunwise import redis://HOST:PORT',
  },
  {
    signature: /^.{16}\xed\xda\x0c\xed/s,
    name: 'a bbolt database, such as a snapshot of etcd',
    advice: () => `Restore it with "etcdutl snapshot restore", start etcd, and run: ${fromEtcd}`,
  },
  {
    signature: /^\s*\{\s*"header"\s*:\s*\{\s*"cluster_id"[^{}]*\}[^{[]*$/,
    name: 'a response of etcd without keys',
    advice: () => `To copy all keys, run: ${fromEtcd}`,
  },
  {
    signature: /^meta\.json\0.{247}ustar/s,
    name: 'a snapshot of Consul',
    advice: () => 'Restore it with "consul snapshot restore", and run: consul kv export | sunwise import -',
  },
  {
    signature: /^\s*\{[^{}]*"(exportArn|dataFileS3Key)"\s*:/,
    name: 'a manifest of a DynamoDB export',
    advice: (path) => `Import the data files: ${fromDynamoDb(`${dirname(path)}/data`)}`,
  },
  {
    signature: /^\{\s*"Metadata"\s*:\s*\{\s*"WriteTimestampMicros"/,
    name: 'an incremental export of DynamoDB, which has changes instead of items',
    advice: () => 'Make a full export',
  },
  { signature: /^\$ion_1_0/, name: 'in the format Amazon Ion', advice: () => 'Export the table as DynamoDB JSON' },
  { signature: /^.{257}ustar( {2})?\0/s, name: 'a tar archive', advice: unpack },
  { signature: /^PK\x03\x04/, name: 'a zip archive', advice: unpack },
  { signature: /^\x1f\x8b/, name: 'compressed with gzip twice', advice: piped('gzip -dc') },
  { signature: /^\x28\xb5\x2f\xfd/, name: 'compressed with zstd', advice: piped('zstd -dc') },
  { signature: /^\xfd7zXZ\0/, name: 'compressed with xz', advice: piped('xz -dc') },
  { signature: /^BZh\d1AY/, name: 'compressed with bzip2', advice: piped('bzip2 -dc') },
  { signature: /^\x04\x22\x4d\x18/, name: 'compressed with lz4', advice: piped('lz4 -dc') },
  { signature: /^(\xff\xfe|\xfe\xff)/, name: 'text in UTF-16', advice: piped('iconv -f UTF-16 -t UTF-8') },
  { signature: /^SQLite format 3\0/, name: 'a database of SQLite', advice: convert },
  { signature: /^PAR1/, name: 'a Parquet file', advice: convert },
  { signature: withoutRecords(/.*[\0-\x08\x0e-\x1a]/), name: 'binary data of an unknown format', advice: convert },
  { signature: withoutRecords(/[^\n]+[,;\t]/), name: 'a table, such as CSV', advice: convert },
  {
    signature: /^(\xef\xbb\xbf)?\s*\{[ \t]*\r?\n\s*"/,
    name: 'JSON whose objects span several lines',
    advice: piped('jq -c .'),
  },
]

/**
 * Returns the error for input that begins with `head`, or undefined if it may have records. `file`
 * is `-` for standard input. With `isGzip`, `head` is unpacked.
 */
export function unsupportedFileError(file: string, head: string, isGzip: boolean): SunwiseError | undefined {
  const row = rows.find(({ signature }) => signature.test(head))
  if (row === undefined) return undefined
  const isReadable = file !== '-' && !isGzip
  const advice = row.advice(isReadable ? file : 'FILE')
  const first = !isReadable && advice.includes('FILE') ? `Save it${isGzip ? ' unpacked' : ''} as FILE. ` : ''
  const message = `Cannot import ${file === '-' ? 'standard input' : file}: it is ${row.name}. ${first}${advice}`
  return new SunwiseError('BAD_REQUEST', message)
}

export function directoryError(path: string): SunwiseError {
  const advice = `For a backup, use "sunwise backup restore". For the data files of DynamoDB, run: ${fromDynamoDb(path)}`
  return new SunwiseError('BAD_REQUEST', `Cannot import ${path}: it is a directory. ${advice}`)
}

// biome-ignore-all lint/suspicious/noControlCharactersInRegex: the signatures are binary
/** Recognizes files that cannot be imported, and says how to import their data instead. */

import { basename, dirname } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'

/** `signature` matches the beginning of the input. `advice` gets the path of the file. */
type Row = {
  readonly signature: RegExp
  readonly name: string
  readonly advice: (path: string) => string
  /** Whether it may be text in an encoding that the user can name. */
  readonly isEncoding?: boolean
}

const piped = (command: string) => (path: string) => `Run: ${command} ${shellWord(path)} | sunwise import -`
const unpack = () => 'Unpack it, and import the files in it'
const convert = () => 'Export its data as CSV, or as one JSON object per line'
const fromEtcd = "etcdctl get '' --prefix -w json | sunwise import -"

const loadRdb = (path: string): string =>
  `Load it into Redis or Valkey: redis-server --bind 127.0.0.1 --port 6390 --save '' --dir ${shellWord(dirname(path))} ` +
  `--dbfilename ${shellWord(basename(path))}. Then run: sunwise import redis://127.0.0.1:6390`

/** For the bytes, as Latin-1. The first match counts. */
const byteRows: readonly Row[] = [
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
    signature: /^meta\.json\0.{247}ustar/s,
    name: 'a snapshot of Consul',
    advice: () => 'Restore it with "consul snapshot restore", and run: consul kv export | sunwise import -',
  },
  { signature: /^\$ion_1_0/, name: 'in the format Amazon Ion', advice: () => 'Export the table as DynamoDB JSON' },
  { signature: /^.{257}ustar( {2})?\0/s, name: 'a tar archive', advice: unpack },
  {
    signature: /^PK\x03\x04.*(\[Content_Types\]|xl\/|opendocument\.spreadsheet)|^\xd0\xcf\x11\xe0/s,
    name: 'the file of a spreadsheet',
    advice: () => 'Save the sheet as "CSV UTF-8"',
  },
  { signature: /^PK\x03\x04/, name: 'a zip archive', advice: unpack },
  { signature: /^\x1f\x8b/, name: 'compressed with gzip twice', advice: piped('gzip -dc') },
  { signature: /^\x28\xb5\x2f\xfd/, name: 'compressed with zstd', advice: piped('zstd -dc') },
  { signature: /^\xfd7zXZ\0/, name: 'compressed with xz', advice: piped('xz -dc') },
  { signature: /^BZh\d1AY/, name: 'compressed with bzip2', advice: piped('bzip2 -dc') },
  { signature: /^\x04\x22\x4d\x18/, name: 'compressed with lz4', advice: piped('lz4 -dc') },
  { signature: /^SQLite format 3\0/, name: 'a database of SQLite', advice: convert },
  { signature: /^PAR1/, name: 'a Parquet file', advice: convert },
  {
    signature: /^([^\0]\0){3}|^(\0[^\0]){3}|^(\xff\xfe\0\0|\0\0\xfe\xff)/,
    name: 'text in UTF-32, or in UTF-16 without a byte order mark',
    advice: () => 'Save it as UTF-8. For UTF-16, add --encoding utf-16le or --encoding utf-16be',
    isEncoding: true,
  },
  {
    // A bad first line must not hide NDJSON.
    signature: /^(?!\xff\xfe|\xfe\xff|\s*[{[]|.*\n\{\s*")([^\r\n]*[\0-\x08\x0e-\x1a]|\x89PNG)/s,
    name: 'binary data of an unknown format',
    advice: convert,
    isEncoding: true,
  },
]

/** For the decoded text. */
const textRows: readonly Row[] = [
  {
    signature: /^\s*\{\s*"header"\s*:\s*\{\s*"(cluster_id|revision)"[^{}]*\}[^{[]*$/,
    name: 'a response of etcd without keys',
    advice: () => `To copy all keys, run: ${fromEtcd}`,
  },
  {
    signature: /^\s*\{[^{}]*"(exportArn|dataFileS3Key)"\s*:/,
    name: 'a manifest of a DynamoDB export',
    advice: (path) => `Import its directory: sunwise import ${shellWord(dirname(path))}`,
  },
  {
    signature: /^\{\s*"Metadata"\s*:\s*\{\s*"WriteTimestampMicros"/,
    name: 'an incremental export of DynamoDB, which has changes instead of items',
    advice: () => 'Make a full export',
  },
]

/** `file` is `-` for standard input. With `isGzip`, the head is unpacked. */
type Input = { readonly file: string; readonly isGzip: boolean; readonly encoding: string | undefined }

/** Checks the beginning of an input, before or after it is decoded. @throws BAD_REQUEST if it cannot have records */
export function checkSupported(stage: 'bytes' | 'text', head: string, { file, isGzip, encoding }: Input): void {
  const rows = stage === 'bytes' ? byteRows : textRows
  const row = rows.find(({ signature, isEncoding }) => !(isEncoding && encoding !== undefined) && signature.test(head))
  if (row === undefined) return
  const isReadable = file !== '-' && !isGzip
  const advice = row.advice(isReadable ? file : 'FILE')
  const first = !isReadable && advice.includes('FILE') ? `Save it${isGzip ? ' unpacked' : ''} as FILE. ` : ''
  const message = `Cannot import ${file === '-' ? 'standard input' : file}: it is ${row.name}. ${first}${advice}`
  throw new SunwiseError('BAD_REQUEST', message)
}

/** Reads the records of a JSON file. import-reader.ts finds them, and import-formats.ts converts them. */
import { SunwiseError } from '../../base/errors.ts'
import { peek, type TextInput } from './file-input.ts'
import { envelopeOf, type ImportFormat, problemOfTrailer } from './import-formats.ts'
import type { FileOptions } from './import-options.ts'
import { formOf, ImportReader, type Piece } from './import-reader.ts'
import { type ParsedRecord, problem } from './import-record.ts'

/** If so much of a response of etcd has no value, it was made with `--keys-only`. */
const keysOnlyLength = 1024 * 1024

/** Yields the records that end in each chunk. The files of one export share a `format`. @throws BAD_REQUEST */
export async function* jsonRecordsOf(
  input: TextInput,
  format: ImportFormat,
  options: FileOptions,
): AsyncGenerator<ParsedRecord[]> {
  const envelope = envelopeOf(input.head)
  const isEtcd = envelope?.store === 'etcd' || /"(create|mod)_revision"/.test(input.head)
  const { head, chunks } = isEtcd ? await peek(input.chunks, keysOnlyLength) : input
  if (isEtcd && head.includes('"key"') && !head.includes('"value"') && !options.allowsLoss) {
    const advice = 'Repeat the export without --keys-only, or add --allow-loss to store empty values'
    throw new SunwiseError('BAD_REQUEST', `Cannot import the keys of etcd: they have no values. ${advice}`)
  }
  if (envelope !== undefined) format.expect(envelope.store)
  const form = envelope === undefined ? formOf(head) : 'array'
  const reader = new ImportReader(
    form,
    undefined,
    envelope && {
      bytes: Buffer.byteLength(envelope.text),
      check: (trailer) => problemOfTrailer(envelope.text, trailer),
    },
  )
  const convert = ({ location, bytes, problem: fault }: Piece): ParsedRecord => {
    const parsed = bytes === undefined ? problem(fault!) : format.parse(bytes)
    return parsed.kind === 'problem' ? problem(`${location}: ${parsed.problem}`) : parsed
  }
  // The first record waits, because it may be the only one, and then map keys to values.
  let pieces: Piece[] = []
  for await (const chunk of chunks) {
    pieces = pieces.concat(reader.push(Buffer.from(chunk)))
    if (pieces.length > 0 && pieces.at(-1)!.ordinal > 1) yield pieces.splice(0).map(convert)
    if (reader.isStopped) break
  }
  pieces = pieces.concat(reader.end())
  const only = form !== 'array' && pieces.at(-1)?.ordinal === 1 ? pieces[0]!.bytes : undefined
  yield* (only && format.entriesOf(only)) ?? [pieces.map(convert)]
}

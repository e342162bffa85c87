/**
 * Reads the records of a file as a stream, with bounded memory. The file has JSON (json-records.ts)
 * or CSV (csv-records.ts). A directory is an export of DynamoDB (dynamodb-export.ts).
 */

import { stat } from 'node:fs/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { CommandContext } from '../command-context.ts'
import { counted, formatCount } from '../quantity.ts'
import { openCsvRecords } from './csv-records.ts'
import { openDynamoDbExport } from './dynamodb-export.ts'
import { openFileInput } from './file-input.ts'
import { ImportFormat } from './import-formats.ts'
import { csvFlags, type FileOptions, fileOptionsOf, refuseFlags } from './import-options.ts'
import type { ImportSource, OpenFile } from './import-source.ts'
import { jsonRecordsOf } from './json-records.ts'

function isCsv(file: string, head: string): boolean {
  const extension = /\.([ct]sv|jsonl?|ndjson)(\.gz)?$/i.exec(file)?.[1]
  // A bad first line must not hide NDJSON, so any line that begins like a record counts.
  return extension === undefined ? !/^\s*([{[]|$)|\n\{\s*"[^"]/.test(head) : /sv$/i.test(extension)
}

const notCsv = 'is for CSV, and the input is JSON: leave it out'

async function openFile(context: CommandContext<'import'>, file: string, options: FileOptions): Promise<OpenFile> {
  if (file !== '-' && (await stat(file)).isDirectory()) {
    refuseFlags(context, csvFlags, notCsv)
    return openDynamoDbExport(file, options)
  }
  await using held = new AsyncDisposableStack()
  const input = held.use(await openFileInput(file, context.terminal.stdin, options.encoding))
  if (isCsv(file, input.head)) {
    const records = await openCsvRecords(input.name, input, options)
    held.move()
    return { ...input, ...records }
  }
  if (input.head.trim() !== '') refuseFlags(context, csvFlags, notCsv)
  held.move()
  const format = new ImportFormat(options)
  const records = (): ReturnType<OpenFile['records']> => jsonRecordsOf(input, format, options)
  return { ...input, records, warnings: () => format.warnings(), mayRepeatKeys: options.key !== undefined }
}

/** Opens a file, or standard input for `-`. @throws BAD_REQUEST if it has another format */
export async function openFileSource(context: CommandContext<'import'>, name: string): Promise<ImportSource> {
  const options = fileOptionsOf(context)
  const file = await openFile(context, name, options)
  return {
    importerOptions: {},
    mayRepeatKeys: file.mayRepeatKeys,
    async read(take, signal) {
      signal.addEventListener('abort', file.interrupt)
      let ordinal = 0
      try {
        for await (const records of file.records()) {
          // Skipped records are parsed too, because the first tells the format, and a later one may
          // repeat the key of any.
          for (const parsed of records) {
            if (++ordinal > options.skip) await take(ordinal, parsed)
            else await take(ordinal, { kind: 'done', key: parsed.kind === 'problem' ? undefined : parsed.record.key })
          }
          if (signal.aborted) break
        }
      } catch (error) {
        if (!signal.aborted) throw error
      }
      if (ordinal < options.skip && !signal.aborted)
        throw new SunwiseError(
          'BAD_REQUEST',
          `--skip is ${options.skip}, but the input has only ${counted(ordinal, 'record')}`,
        )
    },
    progress: file.progress,
    warnings: file.warnings,
    nameOf: (ordinal) => `record ${formatCount(ordinal)}`,
    resumeAdvice: (ordinal) => `resume with --skip ${ordinal}`,
    [Symbol.asyncDispose]: file[Symbol.asyncDispose],
  }
}

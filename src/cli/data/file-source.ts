/** Reads the records of a file as a stream, with bounded memory. import-formats.ts lists the formats. */

import { type CommandContext, parsedOption } from '../command-context.ts'
import { formatCount } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { openFileInput } from './file-input.ts'
import { ImportFormat } from './import-formats.ts'
import { ImportReader, type Piece } from './import-reader.ts'
import type { ImportSource, SourceItem } from './import-source.ts'
import { unsupportedFileError } from './unsupported-files.ts'

function keyFieldsIn(text: string): string[] | undefined {
  const names = text.split(',')
  return names.length <= 2 ? names : undefined
}

/** Opens a file, or standard input for `-`. @throws BAD_REQUEST if it has another format */
export async function openFileSource(context: CommandContext, file: string): Promise<ImportSource> {
  const skip = parsedOption(context, 'skip', integerFrom(0), 'a number') ?? 0
  const keyFields = parsedOption(context, 'keyField', keyFieldsIn, 'one name, or two with a comma')
  const input = await openFileInput(file, context.terminal.stdin)
  const format = new ImportFormat(input.head, keyFields)
  const unsupported = format.envelope === undefined ? unsupportedFileError(file, input.head, input.isGzip) : undefined
  if (unsupported !== undefined) {
    await input[Symbol.asyncDispose]()
    throw unsupported
  }
  const itemOf = ({ ordinal, location, bytes, problem }: Piece): SourceItem => {
    const parsed = bytes === undefined ? ({ kind: 'problem', problem } as const) : format.parse(bytes)
    // Skipped records are parsed too, because the first tells the format, and a later one may
    // repeat the key of any.
    if (ordinal <= skip) return { kind: 'done', key: parsed.kind === 'problem' ? undefined : parsed.record.key }
    return parsed.kind === 'problem' ? { kind: 'problem', problem: `${location}: ${parsed.problem}` } : parsed
  }
  return {
    importerOptions: {},
    hasKeyField: keyFields !== undefined,
    async read(take, signal) {
      const { envelope } = format
      const reader = new ImportReader(
        undefined,
        envelope === undefined ? undefined : { bytes: envelope.length, check: (text) => format.problemOfTrailer(text) },
      )
      signal.addEventListener('abort', input.interrupt)
      try {
        for await (const chunk of input.chunks) {
          for (const piece of reader.push(chunk)) await take(piece.ordinal, itemOf(piece))
          if (signal.aborted || reader.isStopped) break
        }
      } catch (error) {
        if (!signal.aborted) throw error
      }
      if (!signal.aborted) for (const piece of reader.end()) await take(piece.ordinal, itemOf(piece))
    },
    progress: input.progress,
    warnings: () => format.warnings(),
    nameOf: (ordinal) => `record ${formatCount(ordinal)}`,
    resumeAdvice: (ordinal) => `resume with --skip ${ordinal}`,
    [Symbol.asyncDispose]: input[Symbol.asyncDispose],
  }
}

/** Reads NDJSON or a JSON array as a stream, with bounded memory. */

import { open } from 'node:fs/promises'
import { type CommandContext, parsedOption, textOption } from '../command-context.ts'
import { formatCount } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { ImportReader, type Piece } from './import-reader.ts'
import { parseImportRecord } from './import-record.ts'
import type { ImportSource, SourceItem } from './import-source.ts'

const CHUNK_BYTES = 256 * 1024

/** Opens a file, or standard input for `-`. */
export async function openFileSource(context: CommandContext, file: string): Promise<ImportSource> {
  const skip = parsedOption(context, 'skip', integerFrom(0), 'a number') ?? 0
  const keyField = textOption(context, 'keyField')
  const handle = file === '-' ? undefined : await open(file)
  const bytesTotal = (await handle?.stat())?.size
  const stream = handle?.createReadStream({ highWaterMark: CHUNK_BYTES, autoClose: false }) ?? context.terminal.stdin
  let bytes = 0
  const itemOf = (piece: Piece): SourceItem => {
    if (piece.ordinal <= skip) return { kind: 'done' }
    if (piece.bytes === undefined) return { kind: 'problem', problem: `${piece.location}: ${piece.problem}` }
    const parsed = parseImportRecord(piece.bytes, keyField, Date.now())
    return parsed.kind === 'problem' ? { kind: 'problem', problem: `${piece.location}: ${parsed.problem}` } : parsed
  }
  return {
    importerOptions: {},
    async read(take, signal) {
      const reader = new ImportReader()
      signal.addEventListener('abort', () => stream.destroy())
      try {
        for await (const chunk of stream as AsyncIterable<Buffer>) {
          for (const piece of reader.push(chunk)) await take(piece.ordinal, itemOf(piece))
          bytes += chunk.length
          if (signal.aborted || reader.splitter.isStopped) break
        }
      } catch (error) {
        if (!signal.aborted) throw error
      }
      if (!signal.aborted) for (const piece of reader.end()) await take(piece.ordinal, itemOf(piece))
    },
    progress: () => ({ bytes, bytesTotal }),
    nameOf: (ordinal) => `record ${formatCount(ordinal)}`,
    resumeAdvice: (ordinal) => `resume with --skip ${ordinal}`,
    [Symbol.asyncDispose]: async () => handle?.close(),
  }
}

/** `bucket list|create|delete`: shows and changes the buckets of a server. */
import { formatDurationMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { BucketJson } from '../../cluster/metadata-documents.ts'
import type { CommandContext } from '../command-context.ts'
import { clientOf, durabilityOption, durationOption, levelOption, parsedOption } from '../command-context.ts'
import { rowsOf, show } from '../document.ts'
import { formatBytes, formatCount, parseBytes } from '../quantity.ts'
import { note, readLine } from '../terminal.ts'
import { textTable } from '../text-table.ts'

/** Returns the cells of a bucket by column. A cell is undefined if it does not apply, or the server has not sent it. */
function cellsOf(bucket: Partial<BucketJson>): Readonly<Record<string, unknown>> {
  const { name, consistency, r, w, conflict, durability, ttl, valueBytesMax, nonAtomicMulti, keys, bytes } = bucket
  const isStrong = consistency === 'strong'
  return {
    name,
    consistency,
    r,
    w: isStrong ? undefined : w,
    conflict: isStrong ? undefined : conflict,
    durability,
    ttl,
    valueBytesMax,
    nonAtomicMulti,
    nonExclusiveNx: conflict === 'merge' ? bucket.nonExclusiveNx : undefined,
    keys: typeof keys === 'number' ? formatCount(keys) : undefined,
    bytes: typeof bytes === 'number' ? formatBytes(bytes) : undefined,
  }
}

/** Lists the buckets with their properties and estimated sizes. */
export async function bucketListCommand(context: CommandContext): Promise<void> {
  const document = await clientOf(context).buckets()
  await show(context, document, () => {
    const rows = rowsOf(document, 'buckets').map(cellsOf)
    const isShown = (column: string): boolean => column === 'name' || rows.some((row) => row[column] !== undefined)
    const columns = Object.keys(cellsOf({})).filter(isShown)
    return textTable(
      columns,
      rows.map((row) => columns.map((column) => row[column])),
    )
  })
}

/** Creates a bucket, or changes its properties. */
export async function bucketCreateCommand(context: CommandContext<'bucketCreate'>, name: string): Promise<void> {
  const { options, terminal } = context
  const ttlMs = options.ttl === 'none' ? undefined : durationOption(context, 'ttl')
  const properties = {
    consistency: options.consistency,
    r: levelOption(context, 'r'),
    w: levelOption(context, 'w'),
    conflict: options.conflict,
    durability: durabilityOption(context) ?? (options.serverDurability === true ? null : undefined),
    ttl: ttlMs === undefined ? options.ttl : formatDurationMs(ttlMs),
    valueBytesMax: parsedOption(context, 'valueMax', parseBytes, 'a size such as 64kb'),
    nonAtomicMulti: options.nonAtomicMulti,
    nonExclusiveNx: options.nonExclusiveNx,
  }
  const { isNew } = await clientOf(context).putBucket(name, properties)
  note(terminal, `bucket ${name} ${isNew ? 'created' : 'changed'}`)
}

/** Deletes a bucket with all its keys, after a confirmation. */
export async function bucketDeleteCommand(context: CommandContext<'bucketDelete'>, name: string): Promise<void> {
  const what = `This permanently deletes all keys of bucket "${name}"`
  const isConfirmed =
    context.options.yes === true || (await readLine(context.terminal, `${what}. Type yes to continue: `)) === 'yes'
  if (!isConfirmed) throw new SunwiseError('BAD_REQUEST', `${what}; pass --yes to confirm`)
  await clientOf(context).deleteBucket(name)
  note(context.terminal, `bucket ${name} deleted`)
}

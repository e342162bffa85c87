/** `bucket list|create|delete`: shows and changes the buckets of a server. */
import { formatDurationMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import {
  type CommandContext,
  clientOf,
  durabilityOption,
  durationOption,
  levelOption,
  parsedOption,
  textOption,
} from '../command-context.ts'
import { type Row, rowsOf, show } from '../document.ts'
import { parseBytes } from '../quantity.ts'
import { note, readLine } from '../terminal.ts'
import { textTable } from '../text-table.ts'

/** Lists the buckets with their properties. */
export async function bucketListCommand(context: CommandContext): Promise<void> {
  const document = (await clientOf(context).buckets()) as Row
  await show(context, document, () => {
    const columns = [
      'name',
      'consistency',
      'r',
      'w',
      'conflict',
      'durability',
      'ttl',
      'valueBytesMax',
      'nonAtomicMulti',
      'nonExclusiveNx',
    ]
    const rows = rowsOf(document, 'buckets').map((bucket) => columns.map((column) => bucket[column]))
    return textTable(columns, rows)
  })
}

/** Creates a bucket, or changes its properties. */
export async function bucketCreateCommand(context: CommandContext, name: string): Promise<void> {
  const { options, terminal } = context
  const ttl = textOption(context, 'ttl')
  const ttlMs = ttl === 'none' ? undefined : durationOption(context, 'ttl')
  const properties = {
    consistency: textOption(context, 'consistency'),
    r: levelOption(context, 'r'),
    w: levelOption(context, 'w'),
    conflict: textOption(context, 'conflict'),
    durability: durabilityOption(context) ?? (options['serverDurability'] === true ? null : undefined),
    ttl: ttlMs === undefined ? ttl : formatDurationMs(ttlMs),
    valueBytesMax: parsedOption(context, 'valueMax', parseBytes, 'a size such as 64kb'),
    nonAtomicMulti: typeof options['nonAtomicMulti'] === 'boolean' ? options['nonAtomicMulti'] : undefined,
    nonExclusiveNx: typeof options['nonExclusiveNx'] === 'boolean' ? options['nonExclusiveNx'] : undefined,
  }
  const { isNew } = await clientOf(context).putBucket(name, properties)
  note(terminal, `bucket ${name} ${isNew ? 'created' : 'changed'}`)
}

/** Deletes a bucket with all its keys, after a confirmation. */
export async function bucketDeleteCommand(context: CommandContext, name: string): Promise<void> {
  const what = `This permanently deletes all keys of bucket "${name}"`
  const isConfirmed =
    context.options['yes'] === true || (await readLine(context.terminal, `${what}. Type yes to continue: `)) === 'yes'
  if (!isConfirmed) throw new SunwiseError('BAD_REQUEST', `${what}; pass --yes to confirm`)
  await clientOf(context).deleteBucket(name)
  note(context.terminal, `bucket ${name} deleted`)
}

/** `compact`: removes deleted and replaced values from the files of all members. */
import { SunwiseError } from '../../base/errors.ts'
import { runCompaction } from '../../client/api/compaction.ts'
import type { CompactProgress } from '../../client/api/store.ts'
import { compactionStepLabels } from '../../model/compaction.ts'
import { type CommandContext, clientOf, onSignal } from '../command-context.ts'
import { show } from '../document.ts'
import { ProgressBar } from '../progress.ts'
import { formatBytes, formatDuration } from '../quantity.ts'

export async function compactCommand(context: CommandContext<'compact'>, bucket: string | undefined): Promise<void> {
  if (context.options.cancel !== undefined) return await cancel(context, context.options.cancel, bucket)
  const client = clientOf(context)
  const interrupted = new AbortController()
  // The compaction goes on if only the terminal is lost.
  onSignal(context, (signal) => (signal === 'SIGHUP' ? context.terminal.exit(129) : interrupted.abort()))
  const startedMs = performance.now()
  let latest: CompactProgress | undefined
  let stepBeganMs = startedMs
  const onProgress = (progress: CompactProgress): void => {
    if (progress.step !== latest?.step) stepBeganMs = performance.now()
    latest = progress
  }
  const bar = new ProgressBar(context.terminal, () => ({
    label: compactionStepLabels[latest?.step ?? 'prepare'],
    count: latest?.partitions ?? 0,
    countTotal: latest?.partitionsTotal,
    unit: 'partitions',
    bytes: 0,
    // Only this step counts partitions, so the others show no rate and no time left.
    elapsedMs: latest?.step === 'tables' ? performance.now() - stepBeganMs : 0,
  }))
  const options = { bucket, onProgress, signal: interrupted.signal }
  const result = await runCompaction((call) => client.compaction(call), options).finally(() => bar.stop())
  const { bytesBefore, bytesAfter, evicted, salvaged } = result
  const elapsedMs = Math.round(performance.now() - startedMs)
  const what = bucket === undefined ? 'the store' : `the bucket "${bucket}"`
  const sizes = `logs and tables took ${formatBytes(bytesBefore)}, and now take ${formatBytes(bytesAfter)}`
  const lines = [
    `compacted ${what} in ${formatDuration(elapsedMs)}: ${sizes}`,
    ...evicted.map((name) => `not compacted: ${name} is no longer a member, and its disk may still have old values`),
    ...salvaged.map((path) => `not compacted: ${path} was set aside by a salvage, and may still have old values`),
  ]
  await show(context, { ...result, elapsedMs }, () => `${lines.join('\n')}\n`)
}

async function cancel(context: CommandContext<'compact'>, id: string, bucket: string | undefined): Promise<void> {
  if (bucket !== undefined) throw new SunwiseError('BAD_CONFIG', '--cancel takes only the id of a compaction')
  const compaction = await clientOf(context).compaction({ verb: 'cancel', id })
  const isCancelled = compaction.error?.code === 'ABORTED'
  await show(context, compaction, () => `the compaction ${isCancelled ? 'was cancelled' : `had ${compaction.state}`}\n`)
}

/** `repair`: compares all replicas of a cluster, and repairs their differences. */
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { Task } from '../../cluster/status.ts'
import { type CommandContext, clientOf } from '../command-context.ts'
import { readStatus, show } from '../document.ts'
import { ProgressBar } from '../progress.ts'
import { formatDuration } from '../quantity.ts'
import { NodeNames } from './node-names.ts'

const pollMs = 250
/** A node may be silent for this long before its part counts as not done. */
const silentMsMax = 5000

/** Starts the comparison, and waits for its end unless `--no-wait` is given. */
export async function repairCommand(context: CommandContext<'repair'>): Promise<void> {
  const client = clientOf(context)
  const started = await client.repair()
  if (context.options.wait === false)
    return show(context, started, () => 'the repair has started; see "sunwise status" for its progress\n')
  const startedMs = performance.now()
  let task: Task | undefined
  const progress = new ProgressBar(context.terminal, () => ({
    label: 'repair',
    count: task?.done ?? 0,
    countTotal: task?.total,
    unit: 'pairs',
    bytes: 0,
  }))
  try {
    for (let heardAllMs = startedMs; ; await delay(pollMs)) {
      const { tasks, nodes } = await readStatus(client)
      task = tasks.find(({ kind }) => kind === 'repair')
      if (task !== undefined && task.waitsOn.length > 0) throw unfinished(task.waitsOn)
      // The task does not include the parts of nodes that did not respond.
      const down = nodes.filter(({ liveness }) => liveness === 'down').map(({ name }) => `${name} is down`)
      if (down.length === 0) heardAllMs = performance.now()
      if (task !== undefined) continue
      if (down.length === 0) break
      if (performance.now() - heardAllMs > silentMsMax) throw unfinished(down)
    }
  } finally {
    progress.stop()
  }
  const { silent } = started
  if (silent.length > 0) {
    const { nameOf } = await NodeNames.of(client)
    throw unfinished(silent.map((nodeId) => `${nameOf(nodeId)} did not respond at the start`))
  }
  const elapsedMs = Math.round(performance.now() - startedMs)
  await show(
    context,
    { ...started, elapsedMs },
    () => `all replicas were compared and repaired in ${formatDuration(elapsedMs)}\n`,
  )
}

function unfinished(causes: readonly string[]): SunwiseError {
  return new SunwiseError('NOT_READY', `Cannot compare all replicas: ${causes.join(', ')}. See "sunwise status"`)
}

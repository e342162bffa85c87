/** `tasks`, `transfers` and `repair`: show and start long-running work in a cluster. */
import { SunwiseError } from '../base/errors.ts'
import { type CommandContext, clientOf } from './command-context.ts'
import { problemsText, type Row, rowsOf, show } from './document.ts'
import { ProgressBar, type ProgressState } from './progress.ts'
import { formatCount, formatDuration } from './quantity.ts'
import { note } from './terminal.ts'
import { textTable } from './text-table.ts'

/** Lists the nodes that did not respond. Their work is missing in the document. */
function silentText(document: Row): string {
  const silent = document['silent']
  return Array.isArray(silent) && silent.length > 0 ? `these nodes did not respond: ${silent.join(', ')}\n` : ''
}

/** Formats a task and its progress, with one more line for each node that it waits for. */
function taskText({ about, unit, done, total, ratePerSecond, etaMs, waitsOn }: Row): string {
  const [part, whole] = [Number(done), Number(total)]
  const percent = Math.floor((100 * part) / Math.max(1, whole))
  const parts = [`${about}: ${percent}%, ${formatCount(part)} of ${formatCount(whole)} ${unit}`]
  if (typeof ratePerSecond === 'number') parts.push(`${ratePerSecond} per second`)
  if (typeof etaMs === 'number') parts.push(`about ${formatDuration(etaMs)} left`)
  const waits = (waitsOn as readonly Row[]).map(
    ({ nodeId, name = nodeId, why }) => `  waiting for ${name}, which ${why}\n`,
  )
  return `${parts.join(', ')}\n${waits.join('')}`
}

/** Shows long-running work and what it waits for. */
export async function tasksCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const document = (await client.cluster('tasks')) as Row
  await show(context, document, () => {
    const tasks = rowsOf(document, 'tasks')
    return `${tasks.length === 0 ? `the cluster has nothing to do\n${problemsText(document)}` : tasks.map(taskText).join('')}${silentText(document)}`
  })
}

/** Shows partitions and writes that are being transferred. */
export async function transfersCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const document = (await client.cluster('transfers')) as Row
  await show(context, document, () => {
    const transfers = rowsOf(document, 'transfers').map(
      ({ nodeId, partition, isHandingOver, compared, needed, keys }) => [
        String(partition),
        String(nodeId),
        isHandingOver === true ? 'sends' : 'receives',
        `${compared}/${needed}`,
        String(keys),
      ],
    )
    const hints = rowsOf(document, 'hints').map(
      ({ nodeId, target, count }) => `${nodeId} keeps ${formatCount(Number(count))} writes for ${target}\n`,
    )
    const table = textTable(['partition', 'node', 'direction', 'replicas', 'keys'], transfers)
    const isQuiet = transfers.length === 0 && hints.length === 0
    return `${isQuiet ? 'no data is in transfer\n' : ''}${transfers.length === 0 ? '' : table}${hints.join('')}${silentText(document)}`
  })
}

const pollMs = 250
/** A node may be silent or refuse data for this long before its part counts as not done. */
const silentMsMax = 5000

/** Starts a comparison of all replicas, and waits for its end unless `--no-wait` is given. */
export async function repairCommand(context: CommandContext): Promise<void> {
  const { terminal, options } = context
  await using client = clientOf(context)
  let document = (await client.repair()) as Row
  const startedMs = performance.now()
  const runOf = (): { pairs: number; done: number; blocked: number } => {
    const { pairs = 0, done = 0, blocked = 0 } = (document['run'] ?? {}) as Readonly<Record<string, number>>
    return { pairs, done, blocked }
  }
  const state = (): ProgressState => {
    const { pairs, done } = runOf()
    const elapsedMs = performance.now() - startedMs
    return {
      label: 'repair',
      count: done,
      countTotal: pairs,
      unit: 'pairs',
      bytes: 0,
      bytesTotal: undefined,
      failures: 0,
      elapsedMs,
    }
  }
  if (options['wait'] !== false) {
    const progress = new ProgressBar(terminal, state)
    try {
      let heardAllMs = startedMs
      let progressed = { done: 0, atMs: startedMs }
      for (;;) {
        const { pairs, done, blocked } = runOf()
        const nowMs = performance.now()
        if (silentText(document) === '') heardAllMs = nowMs
        // The totals do not include nodes that did not respond yet.
        const haveAllResponded = heardAllMs === nowMs || blocked > 0 || nowMs - heardAllMs > silentMsMax
        if (done + blocked >= pairs && haveAllResponded) break
        if (done > progressed.done) progressed = { done, atMs: nowMs }
        // A node that refuses data keeps its pairs from ever becoming equal.
        if (problemsText(document) !== '' && nowMs - progressed.atMs > silentMsMax) break
        await new Promise((resolve) => setTimeout(resolve, pollMs))
        document = (await client.cluster('repair')) as Row
      }
    } finally {
      progress.stop()
    }
  }
  await show(context, document, () => repairText(document))
  const { pairs, done, blocked } = runOf()
  const problems = problemsText(document).trimEnd().replaceAll('\n', '; ')
  if (options['wait'] !== false && problems !== '' && done + blocked < pairs)
    throw new SunwiseError('NOT_READY', `${pairs - done} pairs of replicas were not repaired: ${problems}`)
  const silent = silentText(document).trimEnd()
  if (options['wait'] === false || (blocked === 0 && silent === '')) return
  note(terminal, silent)
  const what =
    blocked === 0 ? 'Some replicas may not have been compared' : `${blocked} pairs of replicas were not compared`
  throw new SunwiseError('NOT_READY', `${what}: not all nodes respond`)
}

function repairText(document: Row): string {
  const { unknown, equal, behind, dirty } = document['pairs'] as Readonly<Record<string, number>>
  const pairs = `pairs of replicas: ${equal} equal, ${behind} behind, ${dirty} to be compared, ${unknown} not yet known\n`
  const worst = rowsOf(document, 'worst').map(({ nodeId, partition, peer, state }) => [
    String(partition),
    String(nodeId),
    String(peer),
    state === 'dirty' ? 'to be compared' : String(state),
  ])
  return `${pairs}${worst.length === 0 ? '' : textTable(['partition', 'node', 'against', 'state'], worst)}`
}

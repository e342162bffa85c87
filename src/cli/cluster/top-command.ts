/**
 * `top`: names why the cluster is slow, and what it has refused. Then shows the nodes, the latest
 * slow requests, and the busiest keys, tags, buckets and users of the last minute.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import {
  type ClusterLoad,
  type KeyLoad,
  type LoadRates,
  type NodeLoad,
  nodeNamesText,
  operationTextOf,
  percentText,
  type ShownRefusals,
  type SlowRequest,
} from '../../cluster/load.ts'
import { type CommandContext, clientOf, onSignal } from '../command-context.ts'
import { rowsOf } from '../document.ts'
import { reportFailure } from '../failure.ts'
import { formatBytes, formatCount } from '../quantity.ts'
import { clearScreen, escapeCommands, isScreen, jsonText, print } from '../terminal.ts'
import { textTable } from '../text-table.ts'

const pollMs = 2000
/** Characters of a key in a table. `-o json` has more of it. */
const keyWidth = 48
const proseWidth = 100
/** On a small screen, the other tables shrink before that of the nodes has fewer rows. */
const nodeRowsMin = 6
const rateHeads = ['reads/s', 'writes/s', 'traffic/s']

async function readLoad(client: HttpClient): Promise<ClusterLoad> {
  const document = await client.cluster('load')
  rowsOf(document, 'slowRequests')
  return { refusals: [], ...document }
}

/** Redraws a terminal until Ctrl-C. A pipe, a file and `-o json` get the load once. */
export async function topCommand(context: CommandContext): Promise<void> {
  const { terminal, output } = context
  const client = clientOf(context)
  if (output === 'json' || !isScreen(terminal)) {
    const load = await readLoad(client)
    await print(terminal.stdout, output === 'json' ? `${jsonText(load)}\n` : sectionsOf(load).join('\n'))
    return
  }
  const stopped = new AbortController()
  const { signal } = stopped
  onSignal(context, () => {
    stopped.abort()
    client.close()
  })
  try {
    for (; !signal.aborted; await delay(pollMs, undefined, { signal })) {
      const load = await readLoad(client).catch((error: unknown) => {
        if (error instanceof SunwiseError && error.retryable) return error
        throw error
      })
      if (signal.aborted) break
      const { columns, rows } = terminal.stdout
      await print(terminal.stdout, clearScreen + (load instanceof SunwiseError ? '' : screenText(load, columns, rows)))
      if (load instanceof SunwiseError) reportFailure(terminal, load, output)
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
}

/**
 * Shortens all tables alike until they fit on the screen, and then leaves out the last ones, so
 * that the causes never scroll away.
 */
function screenText(load: ClusterLoad, columns = 0, rows = 0): string {
  const width = columns || undefined
  const fits = (sections: readonly string[]): boolean => !rows || sections.join('\n').split('\n').length <= rows
  let sections = sectionsOf(load, width)
  for (let rowsMax = rows; rowsMax > 0 && !fits(sections); rowsMax--) sections = sectionsOf(load, width, rowsMax)
  while (sections.length > 1 && !fits(sections)) sections.pop()
  const lines = sections.join('\n').split('\n', rows || undefined)
  return lines.map((line) => [...line].slice(0, width).join('')).join('\n')
}

/** Breaks a text at spaces, and indents its further lines. */
function wrapped(text: string, width: number): string {
  const lines = text.match(new RegExp(`\\S.{0,${Math.max(1, width - 3)}}(?= |$)|\\S+`, 'g')) ?? []
  return `${lines.join('\n  ')}\n`
}

/** Leaves out the last columns of a table until it fits. */
function narrowTable(heads: readonly string[], rows: readonly (readonly unknown[])[], width: number): string {
  const text = textTable(
    heads,
    rows.map((row) => row.slice(0, heads.length)),
  )
  const fits = heads.length === 1 || text.split('\n').every(({ length }) => length <= width)
  return fits ? text : narrowTable(heads.slice(0, -1), rows, width)
}

/** Returns the causes and the tables, the most important first. */
function sectionsOf(
  load: ClusterLoad,
  columns = Number.POSITIVE_INFINITY,
  rowsMax = Number.POSITIVE_INFINITY,
): string[] {
  const { causes, summary, nodes, buckets, users, keys, tags, slowRequests, refusals } = load
  const width = Math.min(columns, proseWidth)
  const hasSites = nodes.some(({ site }) => site !== nodes[0]!.site)
  const table = (heads: readonly string[], rows: readonly (readonly unknown[])[], count = rowsMax): string[] =>
    rows.length === 0 ? [] : [narrowTable(heads, rows.slice(0, count), columns)]
  const keyTable = table(['key', 'bucket', ...rateHeads], keys.map(cellsOfKey))
  const tagTable = table(['tag', 'bucket', ...rateHeads], tags.map(cellsOfKey))
  const verdict = causes.map(({ message, advice }) => `${wrapped(message, width)}  ${wrapped(advice, width)}`).join('')
  return [
    (verdict || 'No cause of slowness stands out.\n') + wrapped(summary, width),
    ...table(['refused', 'why', 'count', 'bucket', 'user', 'last at', 'nodes'], refusals.map(cellsOfRefusals)).map(
      (text) => text + adviceText(refusals.slice(0, rowsMax), width),
    ),
    ...table(
      ['node', ...(hasSites ? ['site'] : []), 'node thread', 'shard', 'core wait', 'disk slow', 'slow', ...rateHeads],
      nodes.map((node) => [node.name, ...(hasSites ? [node.site] : []), ...cellsOfNode(node)]),
      Math.max(rowsMax, nodeRowsMin),
    ),
    ...table(
      ['slow at', 'node', 'took', 'waited for', 'operation', 'bucket', 'key', 'user', 'size'],
      slowRequests.map(cellsOfSlowRequest),
    ),
    ...(causes.some(({ kind }) => kind === 'hotTag') ? [...tagTable, ...keyTable] : [...keyTable, ...tagTable]),
    ...table(
      ['bucket', ...rateHeads],
      buckets.map((row) => [row.name, ...cellsOfRates(row)]),
    ),
    ...table(
      ['user', ...rateHeads],
      users.map((row) => [row.name, ...cellsOfRates(row)]),
    ),
  ].map((section) => escapeCommands(section))
}

const timeText = (atMs: number): string => new Date(atMs).toISOString().slice(11, 19)

function cellsOfRefusals({ command, why, count, bucket, user, atMs, nodes }: ShownRefusals): unknown[] {
  return [command, why, formatCount(count), bucket, user, timeText(atMs), nodeNamesText(nodes)]
}

/** Returns each piece of advice once, with its commands. */
function adviceText(refusals: readonly ShownRefusals[], width: number): string {
  const lines = Array.from(
    Map.groupBy(refusals, ({ advice }) => advice),
    ([advice, same]) => {
      const commands = new Set(same.map(({ command }) => command))
      return `  ${wrapped(`${[...commands].join(', ')}: ${advice}`, width - 2)}`
    },
  )
  return lines.join('')
}

const cellsOfKey = (row: KeyLoad): string[] => [keyText(row.key), row.bucket, ...cellsOfRates(row)]

function keyText(key: string): string {
  const characters = [...key]
  return characters.length > keyWidth ? `${characters.slice(0, keyWidth - 3).join('')}...` : key
}

function cellsOfRates({ readsPerSecond = 0, writesPerSecond = 0, bytesPerSecond = 0 }: Partial<LoadRates>): string[] {
  const rateText = (rate: number): string => (rate < 10 ? `${Number(rate.toPrecision(2))}` : formatCount(rate))
  return [rateText(readsPerSecond), rateText(writesPerSecond), formatBytes(bytesPerSecond)]
}

function cellsOfNode(node: NodeLoad): unknown[] {
  const counts = node.hasResponded ? [formatCount(node.slowRequests!), ...cellsOfRates(node)] : ['-', '-', '-', '-']
  const shares = [node.nodeThreadShare, node.shardShare, node.coreWaitShare, node.slowDiskShare]
  return [...shares.map((share) => (share === undefined ? '-' : percentText(share))), ...counts]
}

function cellsOfSlowRequest(request: SlowRequest): unknown[] {
  const { atMs, node, durationMs, waitedFor, user, bytes, bucket, key } = request
  const operation = operationTextOf(request)
  return [
    timeText(atMs),
    node,
    `${durationMs} ms`,
    waitedFor,
    operation,
    bucket,
    key && keyText(key),
    user,
    formatBytes(bytes),
  ]
}

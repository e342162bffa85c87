/**
 * `top`: shows the busiest buckets, users and keys of the last minute, and the latest slow
 * requests.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import {
  type ClusterLoad,
  type LoadRates,
  type NodeLoad,
  operationTextOf,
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
const rateHeads = ['reads/s', 'writes/s', 'traffic/s']

async function readLoad(client: HttpClient): Promise<ClusterLoad> {
  const document = await client.cluster('load')
  rowsOf(document, 'slowRequests')
  return document as ClusterLoad
}

/** Redraws a terminal until Ctrl-C. A pipe, a file and `-o json` get the load once. */
export async function topCommand(context: CommandContext): Promise<void> {
  const { terminal, output } = context
  const client = clientOf(context)
  if (output === 'json' || !isScreen(terminal)) {
    const load = await readLoad(client)
    await print(terminal.stdout, output === 'json' ? `${jsonText(load)}\n` : loadText(load))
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
 * Shortens all tables alike until they fit on the screen, so that the summary does not scroll away.
 */
function screenText(load: ClusterLoad, columns = 0, rows = 0): string {
  const heightOf = (text: string): number =>
    text.split('\n').reduce((sum, { length }) => sum + Math.max(1, Math.ceil(length / (columns || length))), 0)
  const tables = [load.nodes, load.buckets, load.users, load.keys, load.slowRequests]
  for (let rowsMax = Math.max(1, ...tables.map(({ length }) => length)); ; rowsMax--) {
    const text = loadText(load, rowsMax)
    if (rowsMax === 1 || !rows || heightOf(text) <= rows) return text
  }
}

function loadText({ summary, nodes, buckets, users, keys, slowRequests }: ClusterLoad, rowsMax?: number): string {
  const hasSites = nodes.some(({ site }) => site !== nodes[0]!.site)
  const table = (heads: readonly string[], rows: readonly (readonly unknown[])[]): string[] =>
    rows.length === 0 ? [] : [textTable(heads, rows.slice(0, rowsMax))]
  const sections = [
    `${summary.replaceAll('. ', '.\n')}\n`,
    ...table(
      ['node', ...(hasSites ? ['site'] : []), ...rateHeads, 'slow requests', 'disk slow'],
      nodes.map((node) => [node.name, ...(hasSites ? [node.site] : []), ...cellsOfNode(node)]),
    ),
    ...table(
      ['bucket', ...rateHeads],
      buckets.map((row) => [row.name, ...cellsOfRates(row)]),
    ),
    ...table(
      ['user', ...rateHeads],
      users.map((row) => [row.name, ...cellsOfRates(row)]),
    ),
    ...table(
      ['key', 'bucket', ...rateHeads],
      keys.map((row) => [keyText(row.key), row.bucket, ...cellsOfRates(row)]),
    ),
    ...table(
      ['slow at', 'node', 'took', 'waited for', 'user', 'operation', 'size', 'bucket', 'key'],
      slowRequests.map(cellsOfSlowRequest),
    ),
  ]
  return escapeCommands(sections.join('\n'))
}

function keyText(key: string): string {
  const characters = [...key]
  return characters.length > keyWidth ? `${characters.slice(0, keyWidth - 3).join('')}...` : key
}

function cellsOfRates({ readsPerSecond = 0, writesPerSecond = 0, bytesPerSecond = 0 }: Partial<LoadRates>): string[] {
  const rateText = (rate: number): string => (rate < 10 ? `${Number(rate.toPrecision(2))}` : formatCount(rate))
  return [rateText(readsPerSecond), rateText(writesPerSecond), formatBytes(bytesPerSecond)]
}

function cellsOfNode(node: NodeLoad): unknown[] {
  if (!node.hasResponded) return ['-', '-', '-', '-', '-']
  return [...cellsOfRates(node), formatCount(node.slowRequests!), `${Math.round(100 * node.slowDiskShare!)} %`]
}

function cellsOfSlowRequest(request: SlowRequest): unknown[] {
  const { atMs, node, durationMs, waitedFor, user, bytes, bucket, key } = request
  const operation = operationTextOf(request)
  const time = new Date(atMs).toISOString().slice(11, 19)
  return [time, node, `${durationMs} ms`, waitedFor, user, operation, formatBytes(bytes), bucket, key && keyText(key)]
}

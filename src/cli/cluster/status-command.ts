/** `status`: says whether all is well, and shows each node, each problem and all work in progress. */
import { setTimeout as delay } from 'node:timers/promises'
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { buildOf, type NodeStatus, noActionNeeded, type SiteStatus, type Task } from '../../cluster/status.ts'
import { type CommandContext, clientOf, durationOption, onSignal } from '../command-context.ts'
import { type ReceivedStatus, readStatus, show } from '../document.ts'
import { type ExitCode, exitCodes, reportFailure } from '../failure.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { clearScreen, escapeCommands, isScreen, print, styled, type Terminal } from '../terminal.ts'
import { textTable } from '../text-table.ts'

const pollMs = { wait: 250, watch: 1000 }
const colors = { ok: 'green', busy: 'green', warning: 'yellow', critical: 'red' } as const

export async function statusCommand(context: CommandContext<'status'>): Promise<ExitCode> {
  const waitMs = durationOption(context, 'wait')
  const watches = context.options.watch === true
  if (watches && waitMs !== undefined)
    throw new SunwiseError('BAD_CONFIG', '--watch never ends and --wait does: give only one of them')
  const client = clientOf(context)
  if (watches) return await watch(context, client)
  const status = waitMs === undefined ? await readStatus(client) : await waitForRest(client, waitMs)
  await show(context, status, () => statusText(context.terminal, status))
  const isWell = status.health === 'ok' || (status.health === 'busy' && waitMs === undefined)
  return isWell ? exitCodes.ok : exitCodes.unwell
}

/** Reads the status. Returns a transient error, such as that of a restarting node, instead of rejecting. */
function tryStatus(client: HttpClient): Promise<ReceivedStatus | SunwiseError> {
  return readStatus(client).catch((error: unknown) => {
    if (error instanceof SunwiseError && error.retryable) return error
    throw error
  })
}

/** Polls until the status shows no problems and no work. After `limitMs`, returns the latest status. */
async function waitForRest(client: HttpClient, limitMs: number): Promise<ReceivedStatus> {
  const endMs = performance.now() + limitMs
  for (;;) {
    const status = await tryStatus(client)
    const isLate = performance.now() >= endMs
    if (status instanceof SunwiseError) {
      if (isLate) throw status
    } else if (isLate || status.health === 'ok') return status
    await delay(pollMs.wait)
  }
}

/**
 * Shows the status continuously. A terminal is redrawn. A pipe or a file gets a new status whenever
 * the summary or the work changes.
 */
async function watch(context: CommandContext, client: HttpClient): Promise<ExitCode> {
  const { terminal, output } = context
  const redraws = output === 'text' && isScreen(terminal)
  const stopped = new AbortController()
  const { signal } = stopped
  onSignal(context, () => {
    stopped.abort()
    client.close()
  })
  try {
    for (let shown = ''; !signal.aborted; await delay(pollMs.watch, undefined, { signal })) {
      const status = await tryStatus(client)
      const gist = gistOf(status)
      if (signal.aborted || (!redraws && gist === shown)) continue
      if (!(await showUpdate(context, status, redraws))) break
      shown = gist
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
  return exitCodes.ok
}

/** Returns the part of a status whose change is worth printing to a pipe or a file. */
function gistOf(status: ReceivedStatus | SunwiseError): string {
  if (status instanceof SunwiseError) return status.code
  return status.summary + JSON.stringify(status.notes) + status.tasks.map(taskText).join('')
}

/** Prints one status of `--watch`, or its error. Returns false if the reader of the output has gone. */
async function showUpdate(
  { terminal, output }: CommandContext,
  status: ReceivedStatus | SunwiseError,
  redraws: boolean,
): Promise<boolean> {
  if (redraws) await print(terminal.stdout, clearScreen)
  if (status instanceof SunwiseError) {
    reportFailure(terminal, status, output)
    return true
  }
  const text = output === 'json' ? JSON.stringify(status) : statusText(terminal, status)
  return print(terminal.stdout, redraws ? text : `${text}\n`)
}

function statusText(
  terminal: Terminal,
  { atMs, clusterVersion, health, summary, impacts, sites, nodes, problems, notes = [], tasks }: ReceivedStatus,
): string {
  const ago = (sinceMs: number): string => formatDuration(Math.max(0, atMs - sinceMs))
  // A node that has only just missed a request may be slow, so it gets no time.
  const timeOf = ({ liveness, sinceMs }: NodeStatus): string =>
    liveness === 'down' && atMs - sinceMs < pollMs.watch ? '-' : ago(sinceMs)
  const ifSites = (text: string): string[] => (sites.length > 1 ? [text] : [])
  const heads = [
    'name',
    ...ifSites('site'),
    'state',
    'for',
    'build',
    'zone',
    'leads',
    'keys',
    'disk',
    'disk free',
    'memory',
  ]
  const sections = [
    // The summary has only the largest impacts.
    impacts.flatMap(({ message }) => (summary.includes(message.slice(1)) ? [] : `Also, ${message}.\n`)).join(''),
    notes.map(({ message, advice }) => (summary.includes(message) ? '' : `note: ${message}. ${advice}.\n`)).join(''),
    ...ifSites(textTable(['site', 'nodes up', 'lag'], sites.map(cellsOfSite))),
    textTable(
      heads,
      nodes.map((node) => [node.name, ...ifSites(node.site), stateOf(node), timeOf(node), ...factsOf(node)]),
    ),
    `cluster version ${clusterVersion}\n${nodes.map(degradedText).join('')}`,
    // The summary describes a single problem, and problems that all end by themselves.
    (problems.length > 1 && !summary.includes(noActionNeeded) ? problems : [])
      .map(({ severity, message, sinceMs, advice }) => `${severity} for ${ago(sinceMs)}: ${message}\n  ${advice}\n`)
      .join(''),
    tasks.map(taskText).join(''),
    health === 'ok' ? 'This shows only faults. If requests are slow, run: sunwise top\n' : '',
  ]
  const sentence = styled(terminal, terminal.stdout, colors[health], escapeCommands(summary))
  return `${sentence}\n\n${escapeCommands(sections.filter((text) => text !== '').join('\n'))}`
}

function cellsOfSite({ name, isHome, nodes, nodesUp, lagMs }: SiteStatus): string[] {
  return [
    isHome ? `${name} (home)` : name,
    `${nodesUp} of ${nodes}`,
    lagMs === undefined ? 'unknown' : formatDuration(lagMs),
  ]
}

function degradedText({ name, degradedReads = 0, degradedWrites = 0 }: NodeStatus): string {
  if (degradedReads + degradedWrites === 0) return ''
  return `degraded on ${name} since its start: ${formatCount(degradedReads)} reads, ${formatCount(degradedWrites)} writes\n`
}

function stateOf({ state, liveness, condition, healing }: NodeStatus): string {
  const text = condition?.text ?? liveness
  if (healing?.state === 'rebuilding' && healing.change === 'eviction') return `evicting, ${text}`
  if (state === 'normal' || state === 'standalone') return text
  return text === 'up' ? state : `${state}, ${text}`
}

function factsOf(node: NodeStatus): string[] {
  const { zone, ledPartitions, keys, diskBytes, diskFreeBytes, memoryBytes } = node
  const size = (bytes: number | undefined): string => (bytes === undefined ? '-' : formatBytes(bytes))
  const counts = [ledPartitions, keys].map((count) => (count === undefined ? '-' : formatCount(count)))
  return [buildOf(node) ?? '-', zone || '-', ...counts, size(diskBytes), size(diskFreeBytes), size(memoryBytes)]
}

/** Formats the progress of a task with its time left, or with why it makes none. */
function taskText({ about, done, total, unit, etaMs, waitsOn }: Task): string {
  const percent = Math.floor((100 * done) / Math.max(1, total))
  const progress = `${about}: ${percent}%, ${formatCount(done)} of ${formatCount(total)} ${unit}`
  if (waitsOn.length > 0) return `${progress}\n${waitsOn.map((cause) => `  no progress: ${cause}\n`).join('')}`
  return `${progress}${etaMs === undefined ? '' : `, about ${formatDuration(etaMs)} left`}\n`
}

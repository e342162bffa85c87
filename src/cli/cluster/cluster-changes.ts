/**
 * `cluster init|add|leave|stay|replace|remove|adjust|replicas|home|heal-after|recover|upgrade`:
 * changes a cluster. A change that moves data is previewed first. If it has risks, it needs a
 * confirmation, typed or given by `--yes`. `--dry-run` only prints the preview. A typed
 * confirmation holds only for the state of the cluster that the preview was made for.
 *
 * A node is given by its name, its id, a prefix of its id, or its address.
 */

import { setTimeout as delay } from 'node:timers/promises'
import { durationExpected, formatDurationMs, formatDurationOrOff, parseDurationOrOff } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { ClusterChangeName } from '../../cluster/admin-requests.ts'
import { changesBetween } from '../../cluster/cluster-version.ts'
import type { Documents, PlanJson } from '../../cluster/documents.ts'
import { ClusterLimits, Limits } from '../../config.ts'
import { type CommandContext, clientOf, hasSeveralNodes } from '../command-context.ts'
import type { CommandOptions } from '../commands.ts'
import { blockedText, rowsOf, show } from '../document.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { note, readLine, styled } from '../terminal.ts'
import { textTable } from '../text-table.ts'
import { NodeNames } from './node-names.ts'

const pollMs = 250

type ChangeContext = CommandContext & { readonly options: Record<'dryRun' | 'yes', boolean | undefined> }

/** Returns the ids of the nodes that the words name, and their comma-separated names. */
async function nodesOf(
  client: HttpClient,
  words: readonly string[],
  preferred?: 'waiting' | 'normal',
): Promise<{ readonly nodeIds: readonly string[]; readonly names: string }> {
  const names = await NodeNames.of(client)
  const nodeIds = [...new Set(words.map((word) => names.idOf(word, preferred)))]
  return { nodeIds, names: nodeIds.map(names.nameOf).join(', ') }
}

/** Returns a line for each note about the cluster after a change. */
function notesText({ notes = [] }: PlanJson): string {
  return notes.map(({ message, advice }) => `note: after this change, ${message}. ${advice}\n`).join('')
}

/**
 * Shows the risks of a change and asks for a confirmation. Returns the etag of the plan if a person
 * has confirmed it. `--yes` accepts any risks, so its change has no condition.
 * @throws SunwiseError `BAD_CONFIG` without a confirmation
 */
async function confirm(context: ChangeContext, plan: PlanJson): Promise<string | undefined> {
  const { terminal, output, options } = context
  const risks = plan.isPossible ? rowsOf(plan, 'risks') : []
  if (risks.length === 0) return undefined
  if (output === 'text') {
    const label = styled(terminal, terminal.stderr, 'yellow', 'risk:')
    for (const { why } of risks) note(terminal, `${label} ${why}`)
    // With --yes, the notes follow the result.
    if (options.yes !== true && notesText(plan) !== '') note(terminal, notesText(plan).trimEnd())
  }
  if (options.yes === true) return undefined
  if ((await readLine(terminal, 'Type yes to continue: ')) === 'yes') return plan.etag
  throw new SunwiseError('BAD_CONFIG', 'Nothing was changed: pass --yes to accept these risks', { extra: { risks } })
}

/** Makes or previews a change and prints the result. */
async function change(
  context: ChangeContext,
  client: HttpClient,
  name: ClusterChangeName,
  body: Readonly<Record<string, unknown>>,
  done: string,
): Promise<void> {
  const preview = await client.changeCluster<PlanJson>(name, { ...body, mode: 'preview' })
  // The removal of a lost site may lose less once the home has moved. The risks are then those that remain.
  const { afterHomeMove } = preview
  const plan = afterHomeMove === undefined ? preview : { ...preview, risks: afterHomeMove.risks }
  if (context.options.dryRun === true) {
    if (!plan.isPossible) throw new SunwiseError('CONFLICT', String(plan.why))
    const names = await NodeNames.of(client)
    return await show(context, plan, () => planText(plan, names))
  }
  let etag = await confirm(context, plan)
  if (afterHomeMove !== undefined) etag = await moveHome(context, client, afterHomeMove.home, etag)
  const changed = await client.changeCluster(name, { ...body, mode: 'now' }, etag)
  const next = 'see "sunwise status" for progress'
  await show(
    context,
    changed,
    () => `${done}, committed in epoch ${changed.epoch}; ${next}\n${blockedText(changed)}${notesText(plan)}`,
  )
}

/**
 * Moves strong buckets into one site, unless that move has begun. Resolves when it has ended, with
 * the etag that takes the place of `etag`.
 */
async function moveHome(
  { terminal, output }: CommandContext,
  client: HttpClient,
  site: string,
  etag: string | undefined,
): Promise<string | undefined> {
  if (output === 'text') note(terminal, `moving the home of strong buckets to ${site} first`)
  const { home, spans } = await client.cluster('cluster')
  const moved = home === site && !spans ? { epoch: 0, etag } : await client.changeCluster('home', { site }, etag)
  for (; ; await delay(pollMs)) {
    const cluster = await client.cluster('cluster')
    // With several endpoints, another node may respond, which does not have the change yet.
    if (cluster.epoch < moved.epoch) continue
    if (cluster.isHomeMoving === false) return etag && moved.etag
    const cause = blockedText(cluster).trim()
    if (cause !== '') throw new SunwiseError('CONFLICT', `Cannot move the home, so nothing was removed. ${cause}`)
  }
}

/** Returns `--site`, which takes the place of nodes. Only the flag counts: the variable is a node's own site. */
function siteOption({ site }: CommandOptions['clusterAdd' | 'clusterRemove'], nodes: string[]): string | undefined {
  if (site === undefined || nodes.length === 0) return site
  throw new SunwiseError('BAD_CONFIG', '--site stands for all nodes of a site: give either nodes or --site')
}

/** Founds a cluster at one node. */
export async function clusterInitCommand(context: CommandContext): Promise<void> {
  if (hasSeveralNodes(context))
    throw new SunwiseError('BAD_CONFIG', 'Cannot tell which node should found the cluster: give one --endpoint')
  const founded = await clientOf(context).changeCluster('init')
  const { dataDir } = context.settingFlags
  const where = typeof dataDir === 'string' ? ` --data-dir ${shellWord(dataDir)}` : ''
  const next = `the other nodes join it now: see sunwise status${where}`
  await show(context, founded, () => `founded cluster ${founded.clusterId}; ${next}\n`)
}

/** Gives barred voters their votes back. */
export async function clusterRecoverCommand(context: CommandContext): Promise<void> {
  const changed = await clientOf(context).changeCluster('recover')
  const next = 'see "sunwise status" for nodes that still wait for a member'
  await show(context, changed, () => `the barred voters vote again from epoch ${changed.epoch} on; ${next}\n`)
}

/** Raises the cluster version. */
export async function clusterUpgradeCommand(context: CommandContext): Promise<void> {
  const upgrade = await clientOf(context).changeCluster<Documents['upgrade']>('upgrade')
  const { previous, clusterVersion } = upgrade
  const changes = changesBetween(previous, clusterVersion).map((change) => `  ${change}\n`)
  await show(context, upgrade, () =>
    previous === clusterVersion
      ? `the cluster version is ${clusterVersion} already, the newest that the nodes support\n`
      : `raised the cluster version from ${previous} to ${clusterVersion}\n${changes.join('')}`,
  )
}

/** Adds waiting nodes, a site, or the node at the endpoint. */
export async function clusterAddCommand(context: CommandContext<'clusterAdd'>, ...nodes: string[]): Promise<void> {
  const site = siteOption(context.options, nodes)
  if (site === undefined && nodes.length === 0 && hasSeveralNodes(context)) {
    throw new SunwiseError('BAD_CONFIG', 'Cannot tell which node should join: name it, or give only its --endpoint')
  }
  const client = clientOf(context)
  if (site !== undefined) return await change(context, client, 'add-site', { site }, `the site ${site} joins`)
  if (nodes.length === 0) return await change(context, client, 'join', {}, 'the node joins')
  const { nodeIds, names } = await nodesOf(client, nodes, 'waiting')
  await change(context, client, 'join', { nodeIds }, `${names} ${nodeIds.length === 1 ? 'joins' : 'join'}`)
}

/** Lets nodes hand over their data and leave. */
export async function clusterLeaveCommand(context: ChangeContext, ...nodes: string[]): Promise<void> {
  const client = clientOf(context)
  const { nodeIds, names } = await nodesOf(client, nodes, 'normal')
  await change(context, client, 'leave', { nodeIds }, `${names} ${nodeIds.length === 1 ? 'leaves' : 'leave'}`)
}

/** Cancels the removal or replacement of a node. */
export async function clusterStayCommand(context: ChangeContext, node: string): Promise<void> {
  const client = clientOf(context)
  const names = await NodeNames.of(client)
  const nodeId = names.idOf(node, 'leaving')
  await change(context, client, 'stay', { nodeId }, `${names.nameOf(nodeId)} stays`)
}

/** Replaces a node with a waiting one. */
export async function clusterReplaceCommand(context: ChangeContext, node: string, by: string): Promise<void> {
  const client = clientOf(context)
  const names = await NodeNames.of(client)
  const body = { nodeId: names.idOf(node, 'normal'), by: names.idOf(by, 'waiting') }
  await change(context, client, 'replace', body, `${names.nameOf(body.by)} replaces ${names.nameOf(body.nodeId)}`)
}

/** Removes nodes that are down and will not come back, evicted or waiting nodes, or a site. */
export async function clusterRemoveCommand(
  context: CommandContext<'clusterRemove'>,
  ...nodes: string[]
): Promise<void> {
  const site = siteOption(context.options, nodes)
  if (site === undefined && nodes.length === 0)
    throw new SunwiseError('BAD_CONFIG', 'Nothing to remove: give nodes or --site')
  const client = clientOf(context)
  const force = context.options.force === true
  if (site !== undefined) {
    const done = `the site ${site} ${force ? 'is removed' : 'leaves'}`
    return await change(context, client, 'remove-site', { site, force }, done)
  }
  // If two nodes share the name, guessing could lose the wrong one's data.
  const { nodeIds, names } = await nodesOf(client, nodes)
  const { removed = [] } = await client.cluster('cluster')
  const done = nodeIds.every((nodeId) => removed.some((node) => node.nodeId === nodeId))
    ? `the cluster no longer waits for the data of ${names}`
    : `${names} will be removed`
  await change(context, client, 'remove', { nodeIds, force }, done)
}

/** Changes the weight or the zone of a node. */
export async function clusterAdjustCommand(context: CommandContext<'clusterAdjust'>, node: string): Promise<void> {
  const client = clientOf(context)
  const { weight, withoutZone } = context.options
  if (withoutZone === true && context.options.zone !== undefined)
    throw new SunwiseError('BAD_CONFIG', '--zone and --without-zone contradict each other: give only one of them')
  const zone = withoutZone === true ? '' : context.options.zone
  if (weight === undefined && zone === undefined)
    throw new SunwiseError('BAD_CONFIG', 'Nothing to change: give --weight or --zone')
  const names = await NodeNames.of(client)
  const nodeId = names.idOf(node, 'normal')
  const body = {
    nodeId,
    ...(weight === undefined ? {} : { weight: context.settings.weight }),
    ...(zone === undefined ? {} : { zone }),
  }
  await change(context, client, 'adjust', body, `${names.nameOf(nodeId)} is adjusted`)
}

/** Shows or sets the replication factor. */
export async function clusterReplicasCommand(context: ChangeContext, count: string | undefined): Promise<void> {
  const client = clientOf(context)
  if (count === undefined) {
    const { replicationFactor } = await client.cluster('cluster')
    return await show(context, { replicationFactor }, () => `${replicationFactor}\n`)
  }
  const replicationFactor = integerFrom(1)(count)
  if (replicationFactor === undefined || replicationFactor > Limits.replicasMax) {
    const message = `Cannot set the number of replicas to "${count}": give a number from 1 to ${Limits.replicasMax}`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  await change(context, client, 'replicas', { replicationFactor }, `the number of replicas is ${replicationFactor}`)
}

/** Shows or sets how long a member is down before it is evicted. */
export async function clusterHealAfterCommand(context: CommandContext, duration: string | undefined): Promise<void> {
  const client = clientOf(context)
  if (duration === undefined) {
    const { healAfterMs } = await client.cluster('cluster')
    return await show(context, { healAfterMs }, () => `${formatDurationOrOff(healAfterMs)}\n`)
  }
  const healAfterMs = parseDurationOrOff(duration)
  const { healAfterMsMin: least, healAfterMsMax: most } = ClusterLimits
  if (healAfterMs === undefined || (healAfterMs !== 0 && (healAfterMs < least || healAfterMs > most))) {
    const range = ` from ${formatDurationMs(least)} to ${formatDurationMs(most)}`
    throw new SunwiseError(
      'BAD_CONFIG',
      `Cannot set heal-after to "${duration}": give off, or ${durationExpected(duration, range)}`,
    )
  }
  const changed = await client.changeCluster('heal-after', { healAfterMs })
  await show(context, changed, () =>
    healAfterMs === 0
      ? 'healing is off: a member that is down stays until you remove it\n'
      : `a member is evicted after it has been down for ${formatDurationMs(healAfterMs)}\n`,
  )
}

/** Shows or moves the home site of strong buckets. */
export async function clusterHomeCommand(context: CommandContext<'clusterHome'>, site?: string): Promise<void> {
  const spans = context.options.span === true
  if (site === undefined && spans) throw new SunwiseError('BAD_CONFIG', '--span needs a home: give the name of a site')
  const client = clientOf(context)
  const textOf = (home: string, isSpanning: boolean): string => `${home}${isSpanning ? ' (spanning all sites)' : ''}`
  if (site !== undefined)
    return await change(context, client, 'home', { site, spans }, `the home moves to ${textOf(site, spans)}`)
  const cluster = await client.cluster('cluster')
  const shown = { home: cluster.home, spans: cluster.spans }
  await show(context, shown, () => `${textOf(shown.home, shown.spans)}\n`)
}

function planText(plan: PlanJson, names: NodeNames): string {
  const risks = rowsOf(plan, 'risks').map(({ why }) => `risk: ${why}\n`)
  const verdict = (risks.join('') || 'no risks found\n') + notesText(plan)
  // The preview of a forced removal, or of removing a waiting node, has only risks.
  if (plan.nodes === undefined) return verdict
  const nodes = rowsOf(plan, 'nodes').map(({ nodeId, before, after, receives, bytes }) => [
    names.nameOf(nodeId),
    before,
    after,
    receives,
    typeof bytes === 'number' ? formatBytes(bytes) : '?',
  ])
  const { replicasToMove = 0, bytesToMove, etaMs } = plan
  const bytes = typeof bytesToMove === 'number' ? `, about ${formatBytes(bytesToMove)}` : ''
  const time = typeof etaMs === 'number' ? ` in about ${formatDuration(etaMs)}` : ''
  const table = textTable(['node', 'partitions', 'then', 'to receive', 'bytes'], nodes)
  // A change of the home moves partitions, although it only reorders their replicas.
  const moves =
    replicasToMove === 0
      ? 'no node receives a new replica'
      : `${formatCount(replicasToMove)} partition replicas move${bytes}${time}`
  return `${table}\n${moves}\n${verdict}`
}

/**
 * `cluster init|add|leave|stay|replace|remove|adjust|replicas|recover`: changes a cluster.
 * Each change is previewed first. If it has risks, it needs a confirmation, typed or
 * given by `--yes`. `--dry-run` only prints the preview.
 *
 * A node is given by its name, its id, a prefix of its id, or its address.
 */

import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { Limits } from '../../config.ts'
import { type CommandContext, clientOf, hasSeveralNodes, integerFrom } from '../command-context.ts'
import { blockedText, type Row, rowsOf, show } from '../document.ts'
import { formatBytes, formatCount, formatDuration } from '../quantity.ts'
import { note, readLine, styled } from '../terminal.ts'
import { textTable } from '../text-table.ts'
import { NodeNames } from './node-names.ts'

/** Returns the node that a word names. See `NodeNames.idOf`. */
async function nodeOf(
  client: HttpClient,
  ...wanted: Parameters<NodeNames['idOf']>
): Promise<{ readonly nodeId: string; readonly name: string }> {
  const names = await NodeNames.of(client)
  const nodeId = names.idOf(...wanted)
  return { nodeId, name: names.nameOf(nodeId) }
}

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

/**
 * Shows the risks of a change and asks for a confirmation. @throws SunwiseError `BAD_CONFIG`
 * without one
 */
async function confirm(context: CommandContext, plan: Row): Promise<void> {
  const { terminal, output, options } = context
  const risks = plan['isPossible'] === true ? rowsOf(plan, 'risks') : []
  if (risks.length === 0) return
  if (output === 'text') {
    const label = styled(terminal, terminal.stderr, 'yellow', 'risk:')
    for (const { why } of risks) note(terminal, `${label} ${why}`)
  }
  if (options['yes'] === true) return
  if ((await readLine(terminal, 'Type yes to continue: ')) === 'yes') return
  throw new SunwiseError('BAD_CONFIG', 'Nothing was changed: pass --yes to accept these risks', { extra: { risks } })
}

type Change = Parameters<HttpClient['changeCluster']>[0]

/** Makes or previews a change and prints the result. */
async function change(
  context: CommandContext,
  client: HttpClient,
  name: Change,
  body: Row,
  done: string,
): Promise<void> {
  const plan = (await client.changeCluster(name, { ...body, mode: 'preview' })) as Row
  if (context.options['dryRun'] === true) {
    if (plan['isPossible'] !== true) throw new SunwiseError('CONFLICT', String(plan['why']))
    const names = await NodeNames.of(client)
    return await show(context, plan, () => planText(plan, names))
  }
  await confirm(context, plan)
  const changed = (await client.changeCluster(name, { ...body, mode: 'now' })) as Row
  const next = 'see "sunwise status" for progress'
  await show(
    context,
    changed,
    () => `${done}, committed in epoch ${changed['epoch']}; ${next}\n${blockedText(changed)}`,
  )
}

/** Founds a cluster at one node. */
export async function clusterInitCommand(context: CommandContext): Promise<void> {
  if (hasSeveralNodes(context))
    throw new SunwiseError('BAD_CONFIG', 'Cannot tell which node should found the cluster: give one --endpoint')
  await using client = clientOf(context)
  const founded = (await client.changeCluster('init')) as Row
  const { dataDir } = context.options
  const where = typeof dataDir === 'string' ? ` --data-dir ${shellWord(dataDir)}` : ''
  const next = `the other nodes join it now: see sunwise status${where}`
  await show(context, founded, () => `founded cluster ${founded['clusterId']}; ${next}\n`)
}

/** Gives barred voters their votes back. */
export async function clusterRecoverCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const changed = (await client.changeCluster('recover')) as Row
  const next = 'see "sunwise status" for nodes that still wait for a member'
  await show(context, changed, () => `the barred voters vote again from epoch ${changed['epoch']} on; ${next}\n`)
}

/** Adds waiting nodes, or the node at the endpoint. */
export async function clusterAddCommand(context: CommandContext, ...nodes: string[]): Promise<void> {
  if (nodes.length === 0 && hasSeveralNodes(context)) {
    throw new SunwiseError('BAD_CONFIG', 'Cannot tell which node should join: name it, or give only its --endpoint')
  }
  await using client = clientOf(context)
  if (nodes.length === 0) return await change(context, client, 'join', {}, 'the node joins')
  const { nodeIds, names } = await nodesOf(client, nodes, 'waiting')
  await change(context, client, 'join', { nodeIds }, `${names} ${nodeIds.length === 1 ? 'joins' : 'join'}`)
}

/** Lets nodes hand over their data and leave. */
export async function clusterLeaveCommand(context: CommandContext, ...nodes: string[]): Promise<void> {
  await using client = clientOf(context)
  const { nodeIds, names } = await nodesOf(client, nodes, 'normal')
  await change(context, client, 'leave', { nodeIds }, `${names} ${nodeIds.length === 1 ? 'leaves' : 'leave'}`)
}

/** Cancels the removal or replacement of a node. */
export async function clusterStayCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const { nodeId, name } = await nodeOf(client, node, 'leaving')
  await change(context, client, 'stay', { nodeId }, `${name} stays`)
}

/** Replaces a node with a waiting one. */
export async function clusterReplaceCommand(context: CommandContext, node: string, by: string): Promise<void> {
  await using client = clientOf(context)
  const [leaver, joiner] = [await nodeOf(client, node, 'normal'), await nodeOf(client, by, 'waiting')]
  await change(
    context,
    client,
    'replace',
    { nodeId: leaver.nodeId, by: joiner.nodeId },
    `${joiner.name} replaces ${leaver.name}`,
  )
}

/** Removes nodes that are down and will not come back, or waiting nodes. */
export async function clusterRemoveCommand(context: CommandContext, ...nodes: string[]): Promise<void> {
  await using client = clientOf(context)
  // If two nodes share the name, guessing could lose the wrong one's data.
  const { nodeIds, names } = await nodesOf(client, nodes)
  const force = context.options['force'] === true
  await change(context, client, 'remove', { nodeIds, force }, `${names} will be removed`)
}

/** Changes the weight or the zone of a node. */
export async function clusterAdjustCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const { weight, zone } = context.options
  if (weight === undefined && zone === undefined)
    throw new SunwiseError('BAD_CONFIG', 'Nothing to change: give --weight or --zone')
  const { nodeId, name } = await nodeOf(client, node, 'normal')
  const body = {
    nodeId,
    ...(weight === undefined ? {} : { weight: context.settings.weight }),
    ...(zone === undefined ? {} : { zone: context.settings.zone }),
  }
  await change(context, client, 'adjust', body, `${name} is adjusted`)
}

/** Shows or sets the replication factor. */
export async function clusterReplicasCommand(context: CommandContext, count: string | undefined): Promise<void> {
  await using client = clientOf(context)
  if (count === undefined) {
    const { replicationFactor } = (await client.cluster('cluster')) as Row
    return await show(context, { replicationFactor }, () => `${replicationFactor}\n`)
  }
  const replicationFactor = integerFrom(1)(count)
  if (replicationFactor === undefined || replicationFactor > Limits.replicasMax) {
    const message = `Cannot set the number of replicas to "${count}": give a number from 1 to ${Limits.replicasMax}`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  await change(context, client, 'replicas', { replicationFactor }, `the number of replicas is ${replicationFactor}`)
}

function planText(plan: Row, names: NodeNames): string {
  const verdict =
    rowsOf(plan, 'risks')
      .map(({ why }) => `risk: ${why}\n`)
      .join('') || 'no risks found\n'
  // The preview of a forced removal, or of removing a waiting node, has only risks.
  if (plan['nodes'] === undefined) return verdict
  const nodes = rowsOf(plan, 'nodes').map(({ nodeId, before, after, receives, bytes }) => [
    names.nameOf(nodeId),
    String(before),
    String(after),
    String(receives),
    typeof bytes === 'number' ? formatBytes(bytes) : '?',
  ])
  const { replicasToMove, bytesToMove, etaMs } = plan
  const bytes = typeof bytesToMove === 'number' ? `, about ${formatBytes(bytesToMove)}` : ''
  const time = typeof etaMs === 'number' ? ` in about ${formatDuration(etaMs)}` : ''
  const table = textTable(['node', 'partitions', 'then', 'to receive', 'bytes'], nodes)
  const moves = `${formatCount(Number(replicasToMove))} partition replicas move${bytes}${time}`
  return `${table}\n${moves}\n${verdict}`
}

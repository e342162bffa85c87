/**
 * `cluster init|add|leave|stay|replace|remove|adjust|plan|commit|clear|recover`: changes the members
 * of a cluster. Each change is previewed first. If it has risks, it needs a confirmation, typed or
 * given by `--yes`. With `--staged`, a change is only added to the plan, for `commit`.
 *
 * A node is given by its name, its id, a prefix of its id, or its address.
 */
import { SunwiseError } from '../base/errors.ts'
import type { HttpClient } from '../client/http-client.ts'
import { type CommandContext, clientOf, hasSeveralNodes } from './command-context.ts'
import { blockedText, type Row, rowsOf, show } from './document.ts'
import { formatBytes, formatCount, formatDuration } from './quantity.ts'
import { note, readLine, styled } from './terminal.ts'
import { textTable } from './text-table.ts'

/**
 * Returns the id of the node that `word` names. @throws SunwiseError `CONFLICT` unless exactly one
 * matches
 */
async function nodeOf(client: HttpClient, word: string): Promise<string> {
  const cluster = await client.cluster('cluster')
  const members = rowsOf(cluster, 'members')
  const named = members.filter(({ name }) => name === word)
  if (named.length === 1) return String(named[0]!['nodeId'])
  const nodes = [...members, ...rowsOf(cluster, 'planned')].flatMap(({ nodeId, address, joiner }) =>
    [{ nodeId, address }, (joiner ?? {}) as Row].map(
      (node) => [String(node['nodeId']), String(node['address'])] as const,
    ),
  )
  const found = new Set(
    nodes.filter(([nodeId, address]) => nodeId.startsWith(word) || address === word).map(([nodeId]) => nodeId),
  )
  if (found.size === 1) return [...found][0]!
  const quoted = JSON.stringify(word)
  const list = 'see "sunwise cluster members"'
  // A waiting node gets its name when it joins.
  const unknown = `There is no node ${quoted}: ${list}. A node that waits to join has no name yet: give its id, which "sunwise cluster plan" shows`
  const why = found.size === 0 ? unknown : `More than one node matches ${quoted}: give the full id, ${list}`
  throw new SunwiseError('CONFLICT', why)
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

/** Makes or stages a change and prints the result. */
async function change(
  context: CommandContext,
  client: HttpClient,
  name: Change,
  body: Row,
  done: string,
): Promise<void> {
  const isStaged = context.options['staged'] === true
  if (!isStaged) await confirm(context, (await client.changeCluster(name, { ...body, mode: 'preview' })) as Row)
  const changed = (await client.changeCluster(name, { ...body, mode: isStaged ? 'stage' : 'now' })) as Row
  const next = isStaged ? 'planned; review it with "cluster plan"' : 'see "cluster status" or "tasks" for progress'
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
  const next = 'the other nodes join it now: see sunwise cluster status'
  await show(context, founded, () => `founded cluster ${founded['clusterId']}; ${next}\n`)
}

/** Gives barred voters their votes back. */
export async function clusterRecoverCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const changed = (await client.changeCluster('recover')) as Row
  const next = 'see "cluster status" for nodes that still wait for a member'
  await show(context, changed, () => `the barred voters vote again from epoch ${changed['epoch']} on; ${next}\n`)
}

/** Adds a waiting node, or the node at the endpoint. */
export async function clusterAddCommand(context: CommandContext, node: string | undefined): Promise<void> {
  if (node === undefined && hasSeveralNodes(context)) {
    throw new SunwiseError('BAD_CONFIG', 'Cannot tell which node should join: name it, or give only its --endpoint')
  }
  await using client = clientOf(context)
  const body = node === undefined ? {} : { nodeId: await nodeOf(client, node) }
  await change(context, client, 'join', body, `${node ?? 'the node'} joins`)
}

/** Lets a node hand over its data and leave. */
export async function clusterLeaveCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const nodeId = await nodeOf(client, node)
  await change(context, client, 'leave', { nodeId }, `${node} leaves`)
}

/** Cancels the removal or replacement of a node. */
export async function clusterStayCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const nodeId = await nodeOf(client, node)
  await change(context, client, 'stay', { nodeId }, `${node} stays`)
}

/** Replaces a node with a waiting one. */
export async function clusterReplaceCommand(context: CommandContext, node: string, by: string): Promise<void> {
  await using client = clientOf(context)
  const [nodeId, joiner] = [await nodeOf(client, node), await nodeOf(client, by)]
  await change(context, client, 'replace', { nodeId, by: joiner }, `${by} replaces ${node}`)
}

/** Removes a node that is down and will not come back. */
export async function clusterRemoveCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const nodeId = await nodeOf(client, node)
  const force = context.options['force'] === true
  await change(context, client, 'remove', { nodeId, force }, `${node} will be removed`)
}

/** Changes the weight or the zone of a node. */
export async function clusterAdjustCommand(context: CommandContext, node: string): Promise<void> {
  await using client = clientOf(context)
  const { weight, zone } = context.options
  if (weight === undefined && zone === undefined)
    throw new SunwiseError('BAD_CONFIG', 'Nothing to change: give --weight or --zone')
  const nodeId = await nodeOf(client, node)
  const body = {
    nodeId,
    ...(weight === undefined ? {} : { weight: context.settings.weight }),
    ...(zone === undefined ? {} : { zone: context.settings.zone }),
  }
  await change(context, client, 'adjust', body, `${node} is adjusted`)
}

function changeText({ type, nodeId, leaver, joiner, address, weight, zone }: Row): string {
  const zoneText = zone === '' || zone === undefined ? '' : ` in zone ${zone}`
  switch (type) {
    case 'join':
      return `${nodeId} joins (${address}, weight ${weight}${zoneText})`
    case 'replace': {
      const next = joiner as Row
      return `${next['nodeId']} (${next['address']}) replaces ${leaver}`
    }
    case 'adjust':
      return `${nodeId} gets weight ${weight}${zoneText}`
    default:
      return `${nodeId} leaves`
  }
}

function planText(plan: Row): string {
  const changes = rowsOf(plan, 'changes')
  if (changes.length === 0) return 'nothing is planned\n'
  const head = `${changes.map((each) => `${changeText(each)}\n`).join('')}`
  if (plan['isPossible'] !== true) return `${head}\ncannot be committed now: ${plan['why']}\n`
  const nodes = rowsOf(plan, 'nodes').map(({ nodeId, before, after, receives, bytes }) => [
    String(nodeId),
    String(before),
    String(after),
    String(receives),
    typeof bytes === 'number' ? formatBytes(bytes) : '?',
  ])
  const { replicasToMove, bytesToMove, etaMs } = plan
  const bytes = typeof bytesToMove === 'number' ? `, about ${formatBytes(bytesToMove)}` : ''
  const time = typeof etaMs === 'number' ? ` in about ${formatDuration(etaMs)}` : ''
  const risks = rowsOf(plan, 'risks').map(({ why }) => `risk: ${why}\n`)
  const verdict = risks.length === 0 ? 'no risks found\n' : risks.join('')
  const table = textTable(['node', 'partitions', 'then', 'to receive', 'bytes'], nodes)
  const moves = `${formatCount(Number(replicasToMove))} partition replicas move${bytes}${time}`
  return `${head}\n${table}\n${moves}\n${verdict}`
}

/** Shows the effects of the planned changes. */
export async function clusterPlanCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const plan = (await client.cluster('plan')) as Row
  await show(context, plan, () => planText(plan))
}

/** Makes the planned changes, unless the plan has changed since it was shown. */
export async function clusterCommitCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const plan = (await client.cluster('plan')) as Row
  if (context.output === 'text') note(context.terminal, planText(plan).trimEnd())
  await confirm(context, plan)
  const changed = (await client.changeCluster('commit', { plan: plan['plan'] })) as Row
  const text = `committed in epoch ${changed['epoch']}; see "cluster status" or "tasks" for progress\n`
  await show(context, changed, () => `${text}${blockedText(changed)}`)
}

/** Drops all planned changes, or those of one node. */
export async function clusterClearCommand(context: CommandContext, node: string | undefined): Promise<void> {
  await using client = clientOf(context)
  const body = node === undefined ? {} : { nodeId: await nodeOf(client, node) }
  const changed = (await client.changeCluster('clear', body)) as Row
  await show(context, changed, () => `dropped from the plan in epoch ${changed['epoch']}\n${blockedText(changed)}`)
}

/** `cluster members|ring|explain`: shows a cluster as tables, or as the server's JSON. */
import { formatDurationOrOff } from '../../base/duration.ts'
import type { ClusterJson, RingJson } from '../../cluster/documents.ts'
import { type CommandContext, clientOf } from '../command-context.ts'
import { blockedText, rowsOf, show } from '../document.ts'
import { textTable } from '../text-table.ts'
import { type ListedNode, NodeNames, nonMembersOf } from './node-names.ts'

/** Maximum partition ranges per row of `cluster ring`. */
const rangesShown = 8

function hasSeveralSites(nodes: readonly { readonly site?: string }[]): boolean {
  return nodes.some(({ site }) => site !== nodes[0]!.site)
}

function membersTable(members: readonly ListedNode[]): string {
  const showsSites = hasSeveralSites(members)
  const rows = members.map(({ name, nodeId, address, site, zone, weight, state, isAlive, isVoter, partitions }) => [
    name,
    nodeId,
    address,
    ...(showsSites ? [site] : []),
    zone || '-',
    weight,
    state,
    livenessText(isAlive),
    isVoter === true ? 'yes' : 'no',
    partitions,
  ])
  const place = showsSites ? ['site', 'zone'] : ['zone']
  return textTable(['name', 'id', 'address', ...place, 'weight', 'state', 'is', 'votes', 'partitions'], rows)
}

const timeText = (timeMs: number): string => `${new Date(timeMs).toISOString().slice(0, 19)}Z`

function rejoinText({ name, nodeId, rejoinsUntilMs }: ClusterJson['evicted'][number]): string {
  return `${name ?? nodeId} was evicted, and may return until ${timeText(rejoinsUntilMs)}\n`
}

function handOverText({ nodeId, awaitedUntilMs }: ClusterJson['removed'][number]): string {
  if (awaitedUntilMs === undefined) return `${nodeId} was removed, and is handing over its data\n`
  return `${nodeId} was removed, and may hand over its data until ${timeText(awaitedUntilMs)}\n`
}

/** Shows the members, and the waiting and evicted nodes. */
export async function clusterMembersCommand(context: CommandContext): Promise<void> {
  const document = await clientOf(context).cluster('cluster')
  const members = rowsOf(document, 'members').map((node) =>
    node.evictedAtMs === undefined ? node : { ...node, state: 'evicting' },
  )
  const others = nonMembersOf(document).map((node) => ({ ...node, partitions: 0 }))
  await show(context, document, () => {
    const setting = `heal-after ${formatDurationOrOff(document.healAfterMs)}\n`
    const former = [...rowsOf(document, 'evicted').map(rejoinText), ...(document.removed ?? []).map(handOverText)]
    return `${membersTable([...members, ...others])}\n${setting}${former.join('')}${blockedText(document)}`
  })
}

/**
 * Shows how many and which partitions each set of replicas has. Partitions with the same replicas
 * share a row, which keeps the table short.
 */
export async function clusterRingCommand(context: CommandContext): Promise<void> {
  const client = clientOf(context)
  const document = await client.cluster('ring')
  const { nameOf } = await NodeNames.of(client)
  await show(context, document, () => {
    const listOf = (nodes?: readonly string[]): string => nodes?.map(nameOf).join(' ') ?? '-'
    const cellsOf = ({ replicas, planned }: RingJson['partitions'][number]): string[] => [
      listOf(replicas),
      listOf(planned),
    ]
    const groups = Map.groupBy(rowsOf(document, 'partitions'), (row) => cellsOf(row).join())
    const rows = [...groups.values()]
      .sort((a, b) => b.length - a.length)
      .map((group) => [group.length, ...cellsOf(group[0]!), rangesText(group.map(({ partition }) => partition))])
    return textTable(['partitions', 'replicas', 'moving to', 'which'], rows)
  })
}

/** Formats ascending numbers as `0-3, 7, 9`. Cuts long lists, which the JSON output has in full. */
function rangesText(numbers: readonly number[]): string {
  const ranges: [first: number, last: number][] = []
  for (const number of numbers) {
    const range = ranges.at(-1)
    if (range !== undefined && range[1] === number - 1) range[1] = number
    else ranges.push([number, number])
  }
  const shown = ranges.slice(0, rangesShown).map(([first, last]) => (first === last ? `${first}` : `${first}-${last}`))
  return `${shown.join(', ')}${ranges.length > rangesShown ? ', ...' : ''}`
}

/** Shows the replicas of a key and what each of them has. */
export async function clusterExplainCommand(context: CommandContext, key: string): Promise<void> {
  const client = clientOf(context)
  const document = await client.explain(key)
  const { nameOf } = await NodeNames.of(client)
  await show(context, document, () => {
    const sides = [rowsOf(document, 'read'), rowsOf(document, 'write')]
    const [reads, writes] = sides.map((groups) =>
      groups.map((group) => `${group.needed} of ${group.replicas.length}`).join(' and '),
    )
    const [readNote, writeNote] = sides.map((groups) =>
      groups.some(({ mayDegrade }) => mayDegrade) ? ' (fewer if degraded)' : '',
    )
    const versions = rowsOf(document, 'versions')
    const showsSites = hasSeveralSites(versions)
    const rows = versions.map(({ nodeId, site, error, values, etag }) => [
      nameOf(nodeId),
      ...(showsSites ? [site] : []),
      error ?? values ?? 0,
      etag,
    ])
    const quorums = `reads need ${reads} replicas${readNote}  writes need ${writes}${writeNote}`
    const head = `partition ${document.partition}  ${quorums}\n`
    return `${head}${textTable(['node', ...(showsSites ? ['site'] : []), 'values', 'etag'], rows)}`
  })
}

function livenessText(isAlive: boolean | undefined): string {
  if (isAlive === undefined) return '-'
  return isAlive ? 'up' : 'down'
}

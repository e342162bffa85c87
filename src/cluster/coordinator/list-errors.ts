/** Builds the errors with which a page of a list fails (quorum-list.ts). Each names its partition. */

import { SunwiseError } from '../../base/errors.ts'
import { countOf, nodesIn } from '../masks.ts'
import { acksOfGroups, acksOfLevel, meetsLevel } from '../quorum.ts'
import type { ReplicaMap } from '../replica/replica-map.ts'
import { withSiteAdvice } from '../request-errors.ts'
import { isEnough, type ReplicaSetRead } from './list-replicas.ts'

/** Returns the error for a read of which only the replicas in the mask `able` can respond. */
export function quorumNotMet(
  { partition, nodes: all, groups, level }: ReplicaSetRead,
  able: number,
  {
    replicaMap,
    self,
    isStrong,
  }: { readonly replicaMap: ReplicaMap; readonly self: string; readonly isStrong: boolean },
): SunwiseError {
  const group = groups.find((each) => !meetsLevel([each], level, able)) ?? groups[0]!
  const nodes = nodesIn(all, group)
  const [acks, needed, replicas] = [countOf(group & able), acksOfLevel(level, nodes.length), nodes.length]
  const [site, ...others] = new Set(nodes.map((node) => replicaMap.siteOf(node)))
  const isFar = others.length === 0 && site !== replicaMap.siteOf(self)
  const available = `${acks} of ${replicas} replicas${isFar ? ` in the site "${site}"` : ''} available`
  const extra = { needed, acks, replicas, partition, ...(isFar && { site }) }
  const message = `Cannot list partition ${partition}: ${available}, ${needed} required`
  const error = new SunwiseError('QUORUM_NOT_MET', message, { outcome: 'none', extra })
  return withSiteAdvice(error, replicaMap, nodes, isStrong)
}

/** Returns the error for a round that still lacks responses at the deadline. */
export function roundTimedOut(round: readonly ReplicaSetRead[]): SunwiseError {
  const silent = round.filter((read) => !isEnough(read))
  const { partition, waiting, acks, nodes, groups, level } = silent[0]!
  const others = silent.length === 1 ? '' : ` (${silent.length - 1} more partitions are affected)`
  const who = waiting === 0 ? '' : `: no response from ${nodesIn(nodes, waiting).join(', ')}`
  const message =
    `Cannot list partition ${partition}: ` +
    `${countOf(acks)} of the ${acksOfGroups(groups, level)} required replicas responded before the deadline${others}${who}`
  return new SunwiseError('TIMEOUT', message, { outcome: 'none', extra: { partition } })
}

export function ofPartition(partition: number, { code, message }: SunwiseError): SunwiseError {
  const fullMessage = `Cannot list partition ${partition}: ${message}`
  return new SunwiseError(code, fullMessage, { outcome: 'none', extra: { partition } })
}

export function unreadable(node: string): SunwiseError {
  return new SunwiseError('INTERNAL', `Cannot read the keys that ${node} sent`, { outcome: 'none' })
}

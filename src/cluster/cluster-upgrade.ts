/**
 * Raises the cluster version (cluster/cluster-version.ts) to the newest one that all nodes support:
 *
 *   1. Ask all nodes which versions they support. This changes nothing.
 *   2. Let all nodes prepare the new version. Those that confirm it can no longer be rolled back.
 *   3. Propose the new version in the topology.
 *
 * An attempt can end after any step, and is then simply repeated: the cluster works as before while
 * some of its nodes are prepared. Waiting nodes count too, because an operator can make them
 * members without asking them.
 */

import { SunwiseError } from '../base/errors.ts'
import { versionsText } from '../cluster/cluster-version.ts'
import { keepsTombstonesForRemoved } from '../cluster/topology/former-members.ts'
import type { ChangeDone, TopologyChange } from '../cluster/topology/proposals.ts'
import {
  errorOfRefusal,
  nextOf,
  refusal,
  type Topology,
  type TopologyRefusal,
  type WaitingNode,
} from '../cluster/topology/topology.ts'
import type { Callback } from '../model/requests.ts'
import type { Documents } from './documents.ts'
import type { Peer } from './replica/peer-network.ts'
import type { GatheredReports, ReportRequest } from './reports.ts'

export type Upgrade = Documents['upgrade']

/** What an upgrade needs of a cluster member, which must have a topology. */
export type UpgradingMember = {
  readonly topology: Topology | undefined
  gather(request: ReportRequest, done: (reports: GatheredReports) => void, waiting: readonly Peer[]): void
  requestChange(apply: TopologyChange, done: ChangeDone): void
}

export type UpgradeRequest = {
  /** The node that runs the upgrade. */
  readonly nodeId: string
  /** Refuses a requester that may not change a topology (cluster/topology/requester.ts). */
  readonly check?: (topology: Topology) => TopologyRefusal | undefined
}

/**
 * Calls `done` once. Fails with NOT_READY if a node does not respond, and with CONFLICT if only
 * some nodes support a newer version, or if this node is not in the topology.
 */
export function upgradeCluster(member: UpgradingMember, request: UpgradeRequest, done: Callback<Upgrade>): void {
  const { waiting, clusterVersion: previous } = member.topology!
  const nodes = nodesOf(member.topology!)
  const fail = (code: 'NOT_READY' | 'CONFLICT', why: string, outcome: 'none' | 'partial' = 'none'): void =>
    done(new SunwiseError(code, `Cannot raise the cluster version from ${previous}: ${why}`, { outcome }), undefined)
  // Nobody asks a removed node for its versions, so it could propose one whose topology it cannot write.
  if (!nodes.some(({ nodeId }) => nodeId === request.nodeId))
    return fail('CONFLICT', 'this node is not a member. Run the command at a member')

  const onSupported = (reports: GatheredReports): void => {
    // The next step cannot be undone, so the check of the proposal would come too late.
    const refused = request.check?.(member.topology!)
    if (refused !== undefined) return done(errorOfRefusal(refused), undefined)
    const silent = nodes.filter(({ nodeId }) => !reports.has(nodeId))
    if (silent.length > 0)
      return fail('NOT_READY', `${namesOf(silent)} did not respond. Start every node, or remove those that are lost`)
    const supportedBy = ({ nodeId }: WaitingNode) => reports.get(nodeId)!.clusterVersions
    const newest = nodes.map((node) => supportedBy(node).newest)
    const target = Math.min(...newest)
    if (target > previous)
      return member.gather({ prepareVersion: target }, (confirmed) => onPrepared(target, confirmed), waiting)
    if (Math.max(...newest) <= previous) return done(undefined, { previous, clusterVersion: previous })
    const old = nodes.filter((node) => supportedBy(node).newest === target)
    const supported = versionsText(supportedBy(old[0]!))
    fail('CONFLICT', `the build of ${namesOf(old)} supports only ${supported}. Restart every node with the new release`)
  }

  const onPrepared = (target: number, reports: GatheredReports): void => {
    const unpreparedIn = (topology: Topology): readonly WaitingNode[] =>
      nodesOf(topology).filter(({ nodeId }) => (reports.get(nodeId)?.clusterVersions.prepared ?? 0) < target)
    const raise: TopologyChange = (before) => {
      if (before.clusterVersion >= target) return refusal('NO_CHANGE', 'The cluster has this version already')
      // This also finds a node that has joined since the first step, which may run an old release.
      const unprepared = unpreparedIn(before)
      // From version 2 on, `removed` has only nodes without data. Those of version 1 may have some.
      const removed = keepsTombstonesForRemoved(before) ? before.removed : []
      if (unprepared.length === 0) return nextOf(before, { clusterVersion: target, removed })
      return refusal('NOT_PREPARED', `${namesOf(unprepared)} did not confirm version ${target}`)
    }
    member.requestChange(
      (before) => request.check?.(before) ?? raise(before),
      (outcome) => {
        if (outcome.type === 'decided' || (outcome.type === 'refused' && outcome.refusal.refused === 'NO_CHANGE'))
          return done(undefined, { previous, clusterVersion: target })
        const { message } = outcome.type === 'failed' ? outcome.error : errorOfRefusal(outcome.refusal)
        fail('NOT_READY', `${message}. Repeat the command. Some nodes can no longer be rolled back`, 'partial')
      },
    )
  }

  member.gather({}, onSupported, waiting)
}

function nodesOf({ members, waiting }: Topology): readonly WaitingNode[] {
  return [...members, ...waiting]
}

function namesOf(nodes: readonly WaitingNode[]): string {
  return nodes.map(({ name, nodeId }) => name ?? nodeId).join(', ')
}

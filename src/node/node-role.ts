/**
 * Declares what a node does differently as a single node and as a member of a cluster. For example,
 * a single node creates a bucket by writing its own catalog, but a member proposes the bucket to
 * the voters of its cluster.
 *
 * A single node has `singleNodeRole` for its whole run. A member has `startingMemberRole` until its
 * `MemberRunner` attaches `memberRole` (member/member-role.ts).
 */
import { SunwiseError } from '../base/errors.ts'
import type { Upgrade } from '../cluster/cluster-upgrade.ts'
import type { ClusterVersion } from '../cluster/cluster-version.ts'
import type { TimeAgreement } from '../cluster/time/time-agreement.ts'
import type { MetadataChange } from '../cluster/topology/topology.ts'
import type { Requester } from '../model/requests.ts'
import { settled } from '../os/settled.ts'
import type { ServingInit } from '../threads/messages.ts'
import type { CompactedCluster } from './compaction/compactions.ts'
import type { Decision } from './metadata-registry.ts'
import type { MemberLoad } from './monitoring/load/load-monitor.ts'
import type { MemberMetricSources } from './monitoring/metrics/node-metrics.ts'
import type { MemberView } from './monitoring/status/status-monitor.ts'

export type NodeRole = {
  /** Adds the cluster to the status and the load. If undefined, both describe only this node. */
  readonly observer: (MemberView & MemberLoad) | undefined
  metricSources(): MemberMetricSources
  /**
   * Decides a change of buckets or users. Resolves when all threads of this node use the result.
   */
  decideMetadata(change: MetadataChange): Promise<Decision>
  /** Rejects if the store has no users, and must not get any (peer-security.ts). */
  checkUsersAllowed(): Promise<void>
  /** Activates the newest cluster version that all nodes support. */
  raiseVersion(requester: Requester | undefined): Promise<Upgrade>
  /** Returns undefined on a single node. @throws NOT_READY if a member does not know its cluster yet */
  compactedCluster(): CompactedCluster | undefined
  /** Starts to serve HTTP on the socket in the data directory, for commands with `--data-dir`. */
  serveApi(serving: ServingInit): Promise<void>
  /**
   * Maintains the clock of the store. The node calls this at its start, and then twice a second.
   */
  tickClock(): void
}

export type SingleNodeParts = {
  readonly version: Pick<ClusterVersion, 'active' | 'supported' | 'activate'>
  readonly time: Pick<TimeAgreement, 'tick'>
  readonly workers: Pick<NodeRole, 'serveApi'>
  readonly decideAlone: NodeRole['decideMetadata']
}

const noCluster: MemberMetricSources = { member: undefined, peers: undefined }

/** Returns the role of a node that is in no cluster, and therefore decides everything itself. */
export function singleNodeRole({ version, time, workers, decideAlone }: SingleNodeParts): NodeRole {
  const isAlone = true
  return {
    observer: undefined,
    metricSources: () => noCluster,
    decideMetadata: decideAlone,
    checkUsersAllowed: async () => {},
    raiseVersion: async () => {
      const previous = version.active
      await settled((done) => version.activate(version.supported.newest, done))
      return { previous, clusterVersion: version.active }
    },
    compactedCluster: () => undefined,
    serveApi: (serving) => workers.serveApi(serving),
    tickClock: () => time.tick(isAlone),
  }
}

const starting = (): SunwiseError => new SunwiseError('NOT_READY', 'The node is starting; try again')
const refuse = (): Promise<never> => Promise.reject(starting())

/** The role of a member while its shards recover. It must decide nothing without its cluster. */
export const startingMemberRole: NodeRole = {
  observer: undefined,
  metricSources: () => noCluster,
  decideMetadata: refuse,
  checkUsersAllowed: refuse,
  raiseVersion: refuse,
  compactedCluster: () => {
    throw starting()
  },
  serveApi: refuse,
  tickClock: () => {},
}

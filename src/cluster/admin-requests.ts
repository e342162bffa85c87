/** Operator requests that inspect or change a cluster. */
import type { SunwiseError } from '../base/errors.ts'
import type { Requester } from '../model/requests.ts'

/**
 * A change of the members that an operator requests:
 *
 *   join      waiting nodes, or else the node that gets the request
 *   leave     the nodes hand over their data; a join that is in progress is cancelled
 *   stay      cancels a leave
 *   remove    the nodes are down for good, or only wait to be added. `force` removes members at
 *             once, even if they may have the only copy
 *   replace   `by`, which waits to be admitted, takes the place of the node
 *   adjust    changes the node's share of the data, or its zone
 *
 * `addSite` joins all waiting nodes of a site. `removeSite` lets all members of a site leave. With
 * `force` it removes them at once.
 */
export type MemberIntent =
  | { readonly type: 'join'; readonly nodeIds?: readonly string[] | undefined }
  | { readonly type: 'leave'; readonly nodeIds: readonly string[] }
  | { readonly type: 'stay'; readonly nodeId: string }
  | { readonly type: 'remove'; readonly nodeIds: readonly string[]; readonly force: boolean }
  | { readonly type: 'replace'; readonly nodeId: string; readonly by: string }
  | {
      readonly type: 'adjust'
      readonly nodeId: string
      readonly weight?: number | undefined
      readonly zone?: string | undefined
    }
  | { readonly type: 'addSite'; readonly site: string }
  | { readonly type: 'removeSite'; readonly site: string; readonly force: boolean }

/** `now` makes the change. `preview` changes nothing and returns the expected effects. */
export const changeModes = ['now', 'preview'] as const
export type ChangeMode = (typeof changeModes)[number]

/** A change of the cluster that an operator requests. With `ifMatch`, the cluster must have one of these etags. */
export type ClusterChange = { readonly ifMatch?: readonly string[] | undefined } & (
  | { readonly type: 'member'; readonly intent: MemberIntent; readonly mode: ChangeMode }
  /** Sets the number of replicas of each key. */
  | { readonly type: 'replicas'; readonly replicationFactor: number; readonly mode: ChangeMode }
  /** Sets the home site of strong buckets, and whether their quorums span all sites. */
  | { readonly type: 'home'; readonly site: string; readonly spans: boolean; readonly mode: ChangeMode }
  /** Sets how long a member is down before it is evicted. 0: never. */
  | { readonly type: 'healAfter'; readonly healAfterMs: number }
  /** Founds a cluster at this node, which must be waiting for one. */
  | { readonly type: 'init' }
  /** Gives barred voters their votes back, without the members that are down. */
  | { readonly type: 'recover' }
  /** Starts to compare all replicas now. */
  | { readonly type: 'repair' }
)

/** The last part of the path of each cluster change. */
export type ClusterChangeName =
  | Exclude<MemberIntent['type'], 'addSite' | 'removeSite'>
  | 'add-site'
  | 'remove-site'
  | 'home'
  | 'replicas'
  | 'heal-after'
  | 'init'
  | 'recover'
  | 'upgrade'

/** A query about the cluster. */
export type ClusterQuery =
  | { readonly about: 'cluster' | 'ring' }
  | { readonly about: 'key'; readonly bucketId: number; readonly key: Uint8Array }
  | { readonly about: 'leaders' }

/** Where clients of the Redis protocol reach a node. */
export type RedisAddress = { readonly host: string; readonly port: number }

/** The nodes that Redis clients can use, and which of them lead the partitions of strong buckets. */
export type ClusterLeaders = {
  readonly epoch: number
  /** The members that are alive and serve the protocol, and the queried node. */
  readonly nodes: readonly (RedisAddress & { readonly nodeId: string })[]
  /** One of `nodes` for each partition: its leader, or else another replica, or else the queried node. */
  readonly leaders: readonly string[]
  /** The lowest number of replicas of any partition. */
  readonly replicas: number
}

/** The subjects of queries about the whole cluster. */
export type ClusterSubject = Exclude<ClusterQuery['about'], 'key' | 'leaders'>

export type ClusterRequest =
  | { readonly op: 'query'; readonly query: ClusterQuery }
  | { readonly op: 'change'; readonly change: ClusterChange; readonly requester?: Requester | undefined }

/** The response is a JSON document. */
type Done = (error: SunwiseError | undefined, response: unknown) => void

export type ClusterRequests = {
  query(query: ClusterQuery, done: Done): void
  /** Calls back when the change is agreed on, before any data has moved. */
  change(change: ClusterChange, requester: Requester | undefined, done: Done): void
}

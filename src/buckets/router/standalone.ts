/** A node that is in no cluster: a topology with one member, which holds every partition forever. */

import { BulkLoads } from '../../cluster/bulk/bulk-loads.ts'
import type { Confirm } from '../../cluster/bulk/confirm.ts'
import { QuorumList } from '../../cluster/coordinator/quorum-list.ts'
import { OwnReplica } from '../../cluster/replica/own-replica.ts'
import type { ReplicaMap } from '../../cluster/replica/replica-map.ts'
import { SharedReplicaMap } from '../../cluster/replica/shared-replica-map.ts'
import { ThreadLimits } from '../../config.ts'
import type { Crc32 } from '../../env.ts'
import { defaultSiteName } from '../../model/names.ts'
import type { RouterServices } from './client-request.ts'

const self = 'this node'
const replicas = [self]
const epoch = 1

const replicaMap: ReplicaMap = {
  epoch,
  siteOf: () => defaultSiteName,
  readersOf: () => replicas,
  writersOf: () => [replicas],
  fallbacksOf: () => [],
  isAlive: () => true,
  isSiteAlive: () => true,
  isGone: () => false,
  isSuspect: () => false,
  speedOf: () => 'normal',
  changedAt: () => epoch,
  epochsAt: () => ({ epoch, minEpoch: epoch }),
  accepts: () => true,
  holds: () => true,
}

/** Returns the options of its router that differ from those of a member. The caller ticks `lists`. */
export function standalone(
  { clock, localShards }: Pick<RouterServices, 'clock' | 'localShards'>,
  clusterKey: Uint8Array,
): Pick<RouterServices, 'member' | 'sharedReplicaMap' | 'service'> & {
  readonly lists: QuorumList
  readonly confirm: Confirm
} {
  const own = new OwnReplica({ clock, localShards })
  // Lists never buffer responses for other replicas here, so the usual lower limit is not needed.
  const listsMax = ThreadLimits.pendingRequestsMax
  const lists = new QuorumList({
    self,
    clock,
    clusterKey,
    replicaMap: () => replicaMap,
    replicas: { of: () => own },
    listsMax,
  })
  const confirm: Confirm = ({ partitions }, done) => done(undefined, { partitions, isCongested: false })
  return {
    member: undefined,
    sharedReplicaMap: SharedReplicaMap.ofOne(clusterKey, epoch),
    service: localShards,
    lists,
    confirm,
  }
}

/** Returns the `bulkLoads` of its router. They need no ticks, because none of their frames can be lost. */
export function standaloneBulkLoads(
  parts: Pick<RouterServices, 'clock' | 'random' | 'localShards'>,
  crc32: Crc32,
): BulkLoads {
  const own = new OwnReplica(parts)
  return new BulkLoads({ ...parts, self, crc32, replicaMap: () => replicaMap, replicas: { own, of: () => own } })
}

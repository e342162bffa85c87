/**
 * A node that is in no cluster: a topology with one member, which holds every partition forever.
 */
import { assert } from '../../base/assert.ts'
import { SeededRandom } from '../../base/seeded-random.ts'
import { Limits } from '../../config.ts'
import { OwnReplica, type OwnReplicaOptions } from '../replica/own-replica.ts'
import type { Routing } from '../replica/routing.ts'
import { SharedRouting } from '../replica/shared-routing.ts'
import { Quorums, type QuorumsOptions } from './quorums.ts'

const self = 'this node'
const replicas = [self]
const epoch = 1

const routing: Routing = {
  epoch,
  readersOf: () => replicas,
  writersOf: () => [replicas],
  fallbacksOf: () => [],
  isAlive: () => true,
  isSuspect: () => false,
  isStalled: () => false,
  changedAt: () => epoch,
  epochsAt: () => ({ epoch, minEpoch: epoch }),
  accepts: () => true,
  holds: () => true,
}

function noPeers(): never {
  assert(false, 'A standalone node has no other nodes')
}

/** Returns what a coordinator needs to know about the topology. */
export function standalone(
  options: Pick<QuorumsOptions, 'clock' | 'clusterKey' | 'durability'> & Pick<OwnReplicaOptions, 'localShards'>,
): {
  readonly member: undefined
  readonly sharedRouting: SharedRouting
  readonly quorums: Quorums
} {
  const random = new SeededRandom(0)
  const hints = { missed: noPeers, missedHere: noPeers, keep: noPeers }
  const own = new OwnReplica({ ...options, hints })
  const quorums = new Quorums({
    ...options,
    self,
    random,
    routing: () => routing,
    // Lists never buffer responses for other replicas here, so the usual lower limit is not needed.
    listsMax: Limits.pendingRequestsMax,
    replicas: { own, of: () => own, remote: noPeers },
    hints,
  })
  return { member: undefined, sharedRouting: SharedRouting.ofOne(options.clusterKey, epoch), quorums }
}

/** The role (node/node-role.ts) of a node that runs as a member of a cluster. */
import type { MemberLifecycle } from '../../member/lifecycle/member-lifecycle.ts'
import type { NodeRole } from '../node-role.ts'
import type { MemberListeners } from './member-listeners.ts'
import type { MemberObserver } from './member-observer.ts'
import type { MemberRequests } from './member-requests.ts'
import type { Peers } from './peers.ts'

export type MemberRoleParts = {
  readonly lifecycle: MemberLifecycle
  readonly observer: MemberObserver
  readonly requests: MemberRequests
  readonly listeners: MemberListeners
  /** Returns undefined until the port for other nodes is open. */
  readonly peers: () => Peers | undefined
}

export function memberRole({ lifecycle, observer, requests, listeners, peers }: MemberRoleParts): NodeRole {
  return {
    observer,
    metricSources: () => ({ member: lifecycle.member, peers: peers()?.traffic() }),
    decideMetadata: (change) => requests.decideMetadata(change),
    checkUsersAllowed: () => requests.checkUsersAllowed(),
    raiseVersion: (requester) => requests.raiseVersion(requester),
    compactedCluster: () => requests.compactedCluster(),
    serveApi: (serving) => listeners.serveApi(serving),
    // The `ClusterMember` maintains the clock in its own ticks, together with the other members.
    tickClock: () => {},
  }
}

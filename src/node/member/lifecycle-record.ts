/** Stores the lifecycle of a member in the catalog of a real node (node/data-directory/node-record.ts). */

import type { LifecycleRecord } from '../../member/lifecycle/lifecycle-options.ts'
import type { Node } from '../node.ts'

export function lifecycleRecordOf(node: Node): LifecycleRecord {
  const { record } = node
  return {
    directory: node.directory.path,
    isEmpty: () => node.isEmpty,
    cluster: () => ({
      clusterId: node.identity.clusterId,
      clusterKey: Buffer.from(node.identity.clusterKey, 'base64'),
    }),
    metadata: () => node.metadata.current,
    emptyFounding: () => record.emptyFounding,
    putEmptyFounding: (founding, done) => void record.putEmptyFounding(founding).then(() => done(undefined), done),
    isJoining: () => record.isJoining,
    putJoining: ({ clusterId, clusterKey }, done) => {
      const identity = { ...node.identity, clusterId, clusterKey: Buffer.from(clusterKey).toString('base64') }
      node.recordJoining(identity, done)
    },
    wasMember: () => record.wasMember,
    putMember: (done) => void record.putMember().then(() => done(undefined), done),
  }
}

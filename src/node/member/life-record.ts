/** Stores the life of a member in the catalog of a real node (node/data-directory/node-record.ts). */

import type { LifeRecord } from '../../member/life/life-options.ts'
import type { Node } from '../node.ts'

export function lifeRecordOf(node: Node): LifeRecord {
  const { record } = node
  return {
    isNew: node.isNew,
    isEmpty: () => node.isEmpty,
    cluster: () => ({
      clusterId: node.identity.clusterId,
      clusterKey: Buffer.from(node.identity.clusterKey, 'base64'),
    }),
    metadata: () => node.metadata.stored,
    isJoining: () => record.isJoining,
    putJoining: ({ clusterId, clusterKey }, done) => {
      const identity = { ...node.identity, clusterId, clusterKey: Buffer.from(clusterKey).toString('base64') }
      record.putJoining(identity).then(() => {
        node.identity = identity
        done(undefined)
      }, done)
    },
    wasMember: () => record.wasMember,
    putMember: (done) => void record.putMember().then(() => done(undefined), done),
  }
}

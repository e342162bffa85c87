/** Stores the lifecycle of a simulated node in its catalog, as src/node/member/lifecycle-record.ts does. */
import type { Catalog } from '../../../../src/env.ts'
import type { LifecycleRecord } from '../../../../src/member/lifecycle/lifecycle-options.ts'
import { toBytes } from '../../../support/bytes.ts'

const keyBytes = 16

/** `own`: the cluster that the node would found. */
export function simRecordOf(catalog: Catalog, own: ReturnType<LifecycleRecord['cluster']>): LifecycleRecord {
  return {
    directory: 'data',
    isEmpty: () => true,
    emptyFounding: () => {
      const row = catalog.get('foundedEmpty')
      return row && JSON.parse(new TextDecoder().decode(row))
    },
    putEmptyFounding: (founding, done) =>
      catalog.commit([{ op: 'put', key: 'foundedEmpty', value: toBytes(JSON.stringify(founding)) }], done),
    cluster: () => {
      const joined = catalog.get('joining')
      if (joined === undefined) return own
      return { clusterKey: joined.slice(0, keyBytes), clusterId: new TextDecoder().decode(joined.subarray(keyBytes)) }
    },
    metadata: () => ({}),
    isJoining: () => catalog.get('joining') !== undefined,
    putJoining: ({ clusterKey, clusterId }, done) => {
      const value = Uint8Array.of(...clusterKey, ...new TextEncoder().encode(clusterId))
      catalog.commit([{ op: 'put', key: 'joining', value }], done)
    },
    wasMember: () => catalog.get('member') !== undefined,
    putMember: (done) => catalog.commit([{ op: 'put', key: 'member', value: new Uint8Array(0) }], done),
  }
}

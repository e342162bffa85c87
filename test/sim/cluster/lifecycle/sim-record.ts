/** Stores the lifecycle of a simulated node in its catalog, as src/node/member/lifecycle-record.ts does. */
import type { Catalog } from '../../../../src/env.ts'
import type { LifecycleRecord } from '../../../../src/member/lifecycle/lifecycle-options.ts'

/** `own`: the cluster that the node would found. */
export function simRecordOf(catalog: Catalog, own: ReturnType<LifecycleRecord['cluster']>): LifecycleRecord {
  return {
    isEmpty: () => true,
    cluster: () => {
      const joined = catalog.get('joining')
      return joined === undefined ? own : { ...own, clusterId: new TextDecoder().decode(joined) }
    },
    metadata: () => ({}),
    isJoining: () => catalog.get('joining') !== undefined,
    putJoining: ({ clusterId }, done) =>
      catalog.commit([{ op: 'put', key: 'joining', value: new TextEncoder().encode(clusterId) }], done),
    wasMember: () => catalog.get('member') !== undefined,
    putMember: (done) => catalog.commit([{ op: 'put', key: 'member', value: new Uint8Array(0) }], done),
  }
}

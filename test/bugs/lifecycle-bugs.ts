/** Deliberate bugs in the lifecycle of a member. The simulator catches all of them. */
import { SharedReplicaMap } from '../../src/cluster/replica/shared-replica-map.ts'
import type { Bug } from './bug.ts'

const lifecycle = 'src/member/lifecycle/member-lifecycle.ts'
const rule = (name: string) => ({ file: 'test/sim/cluster/lifecycle/lifecycle-rules.test.ts', name })
const frozen = (name: string) => ({ file: 'test/sim/cluster/lifecycle/frozen-member.test.ts', name })
const story = (name: string) => ({
  file: 'test/sim/cluster/lifecycle/lifecycle-run.test.ts',
  name: `Lifecycle: the story ${name} ends well despite faults`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'acknowledges a founding before it is stored',
    patch: { file: lifecycle, find: 'this.#initDone = done', replace: 'done(undefined, founded)' },
    test: rule('A cluster survives a power cut right after its founding was acknowledged'),
  },
  {
    name: 'forgets its vote for a founder in a crash',
    patch: { file: lifecycle, find: 'stored === undefined && founder !== undefined', replace: 'false' },
    test: rule('A node that crashes after its vote does not vote for a second founder'),
  },
  {
    name: 'remembers its membership only once it serves',
    patch: { file: lifecycle, find: 'this.#recordMember()', replace: "this.state === 'serving' && $&" },
    test: rule('A node that is removed before it has served does not join again by itself'),
  },
  {
    name: 'serves at a start without the latest epoch',
    patch: { file: lifecycle, find: 'if (!canServe && nowMs < untilMs) return', replace: '' },
    test: rule('A member that was removed while it was down does not serve until an operator adds it'),
  },
  {
    name: 'serves on after it has left its cluster',
    patch: { file: lifecycle, find: "else if (this.state === 'serving') this.#leave()", replace: '' },
    test: story('leave'),
  },
  {
    name: 'takes requests before it has joined, and keeps the key that it had then',
    patch: { file: 'src/threads/bucket-table.ts', find: 'knowsStore ? new Map', replace: 'true ? new Map' },
    // Without the assertion of the getter, the story must notice the wrong key by its effects.
    plant: () => {
      const own = Object.getOwnPropertyDescriptor(SharedReplicaMap.prototype, 'clusterKey')!
      Object.defineProperty(SharedReplicaMap.prototype, 'clusterKey', {
        get() {
          try {
            return own.get!.call(this)
          } catch {
            return new Uint8Array(16)
          }
        },
      })
    },
    test: { ...story('join'), name: 'Lifecycle: the requests of a node that has not joined leave nothing behind' },
  },
  {
    name: 'uses the buckets of an epoch only once it has stored it',
    patch: { file: 'src/cluster/topology/topology-log.ts', find: 'this.#options.learned?.(topology)', replace: '{}' },
    test: frozen('A member whose disk hangs follows each change of the buckets'),
  },
  {
    name: 'keeps a change while its disk hangs',
    patch: { file: 'src/member/change-guard.ts', find: 'store.stuckMs >= diskWaitMs', replace: 'false' },
    test: frozen('A member whose disk hangs refuses a change in time, and never makes it'),
  },
]

/**
 * The bucket table and the router of a thread that serves clients. Like a real one, it exists from
 * the start of the process, so whatever it derives before the node has joined is still there afterwards.
 */
import { SunwiseError } from '../../../src/base/errors.ts'
import { Router, type RouterOptions } from '../../../src/buckets/router.ts'
import { bucketInForce, withBuiltInBuckets } from '../../../src/cluster/topology/buckets.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { Limits } from '../../../src/config.ts'
import type { MemberLifecycle } from '../../../src/member/lifecycle/member-lifecycle.ts'
import type { Callback, ListPage, ListRequestOptions, ResolvedBucket } from '../../../src/model/requests.ts'
import { AdminCalls } from '../../../src/threads/admin-calls.ts'
import { BucketTable } from '../../../src/threads/bucket-table.ts'

const notReady = (): SunwiseError => new SunwiseError('NOT_READY', 'The member has no topology')

function metadataOf({ buckets }: Pick<Topology, 'buckets'>, knowsStore: boolean) {
  const inForce = buckets.map((each) => bucketInForce(each, Limits.valueBytesDefault, Limits.replicationFactorDefault))
  return { knowsStore, buckets: inForce, redisBucket: 'strong', etagBase: 0 }
}

export class ServingThread {
  /** Begins with the buckets that every new directory has. */
  readonly buckets = new BucketTable(
    metadataOf(withBuiltInBuckets({ buckets: [], nextBucketId: 1 }), false),
    new AdminCalls({ send: () => {}, fail: () => {} }),
  )
  readonly router: Router

  constructor(lifecycle: () => MemberLifecycle, options: Omit<RouterOptions, 'service' | 'lists'>) {
    const state = {
      get memberStatus() {
        return lifecycle().status
      },
      get currentUntilMs() {
        return lifecycle().gate?.sync.currentUntilMs ?? 0
      },
    }
    this.buckets.attachMember(state, options.clock)
    this.router = new Router({
      ...options,
      service: {
        submit: (frame, handler, token) => {
          const { gate } = lifecycle()
          if (gate === undefined) handler.onResult(notReady(), token)
          else gate.submit(frame, handler, token)
        },
      },
      lists: {
        list: ({ id }: ResolvedBucket, request: ListRequestOptions, done: Callback<ListPage>) => {
          const { gate } = lifecycle()
          if (gate === undefined) done(notReady(), undefined)
          else gate.list(id, request, done as Callback<unknown>)
        },
      },
    })
  }

  learn(topology: Topology): void {
    this.buckets.replace(metadataOf(topology, true))
  }
}

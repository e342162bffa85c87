/**
 * Provides the estimated sizes of all buckets, for INFO and DBSIZE. They come from the cluster
 * status, which queries every node. Many clients send INFO with each new connection, and a burst of
 * connections must not cause a burst of such queries. So the connections of a thread share one
 * request, and briefly reuse its response.
 */
import type { BucketSize, ClusterStatus } from '../../cluster/status.ts'
import { directoryOwner } from '../../cluster/topology/requester.ts'
import { settled } from '../../os/settled.ts'
import type { Services } from '../services.ts'

const reusedMs = 1000
/** Maximum time that `soon` waits for the status, which itself waits much longer for an unresponsive node. */
const waitMsMax = 250

/** The sizes of all buckets. Callers must show a user only the buckets that it may read. */
type Sizes = readonly BucketSize[]
type SharedRequest = { readonly current: Promise<Sizes>; readonly soon: Promise<Sizes> }

export class KeyEstimates {
  readonly #services: Pick<Services, 'status' | 'clock'>
  #latest: Sizes = []
  #request: SharedRequest | undefined
  /** When `#request` has ended, on the monotonic clock. Infinite while it runs. */
  #endedAtMs = 0

  constructor(services: Pick<Services, 'status' | 'clock'>) {
    this.#services = services
  }

  /** Returns the current sizes. Rejects with a SunwiseError. */
  current(): Promise<Sizes> {
    return this.#sharedRequest(0).current
  }

  /** Like `current`, but returns the latest known sizes if they are recent, or if the request is slow or fails. */
  soon(): Promise<Sizes> {
    return this.#sharedRequest(reusedMs).soon
  }

  /** Returns the request that is running or ended less than `ageMsMax` ago, or starts one. */
  #sharedRequest(ageMsMax: number): SharedRequest {
    if (this.#request !== undefined && this.#services.clock.monotonicMs() < this.#endedAtMs + ageMsMax)
      return this.#request
    const current = this.#gather()
    const waited = new Promise((resolve) => {
      setTimeout(resolve, waitMsMax).unref()
      current.then(resolve, resolve)
    })
    this.#request = { current, soon: waited.then(() => this.#latest) }
    return this.#request
  }

  async #gather(): Promise<Sizes> {
    const { status, clock } = this.#services
    this.#endedAtMs = Number.POSITIVE_INFINITY
    try {
      // The response is shared by all users, so it is requested as `directoryOwner`, an internal
      // admin of all buckets.
      this.#latest = (await settled<ClusterStatus>((done) => status(undefined, directoryOwner, done))).buckets
      return this.#latest
    } finally {
      this.#endedAtMs = clock.monotonicMs()
    }
  }
}

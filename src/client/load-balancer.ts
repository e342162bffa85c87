/**
 * Chooses the server for each attempt, and learns the ring and the sites in the background.
 *
 * Servers that hold the key come first, if the ring is known, then the others in rotation. Servers
 * with an open circuit come last.
 *
 * The client's site is that of the first endpoint that has responded, in the order of the list.
 * Servers of other sites come after all its servers whose circuits are closed.
 */

import { textOfBytes } from '../api/key-bytes.ts'
import { tryParseJson } from '../base/json.ts'
import { ClusterLimits } from '../config.ts'
import { performance } from '../os/real-time.ts'
import type { HttpCall } from './call.ts'
import type { Endpoint } from './endpoint.ts'
import type { HttpResponse } from './response-parser.ts'
import { identityIn, type Ring, replicasOf, ringIn } from './ring-routes.ts'

/** Usual and minimum interval between refreshes of the ring while there are requests. */
const RING_AGE_MS = { usual: 10_000, least: 250 } as const
const noReplicas: readonly string[] = []

/** Sends one request. Returns undefined if it fails. */
type Get = (endpoint: Endpoint, path: string) => Promise<HttpResponse | undefined>

export class LoadBalancer {
  readonly #endpoints: readonly Endpoint[]
  readonly #get: Get
  #rotation: number
  /** The client's site. Undefined in a cluster of one site. */
  #site: string | undefined
  /** Until the site is known, requests try the endpoints in their order. */
  #isSiteKnown = false
  #ring: Ring | undefined
  #ringDueAtMs = 0
  #isFetchingRing = false

  constructor(endpoints: readonly Endpoint[], get: Get) {
    this.#endpoints = endpoints
    this.#get = get
    // Start at a random server, so that clients that start together spread out.
    this.#rotation = Math.floor(Math.random() * endpoints.length)
  }

  /** Epoch of the ring by which requests are routed, or undefined if none is known. */
  get ringEpoch(): number | undefined {
    return this.#ring?.epoch
  }

  /** Refreshes the ring soon if a response has a different epoch. One without a receipt has epoch 0. */
  recordEpoch(epoch: number): void {
    if (epoch > 0 && this.#ring !== undefined && this.#ring.epoch !== epoch) this.refreshRingSoon()
  }

  /**
   * Returns the best endpoint that a request has not tried. Within a tier, replicas of the key come
   * first, and then the others in rotation. Open circuits come last.
   */
  choose(call: HttpCall, tried: readonly Endpoint[] | undefined, nowMs: number): Endpoint | undefined {
    const { key } = call
    const all = this.#endpoints
    const replicas = key === undefined || this.#ring === undefined ? noReplicas : replicasOf(this.#ring, key)
    let best: Endpoint | undefined
    let bestRank = Number.POSITIVE_INFINITY
    const first = this.#isSiteKnown ? this.#rotation : 0
    for (let offset = 0; offset < all.length && bestRank > 0; offset++) {
      const endpoint = all[(first + offset) % all.length]!
      if (tried?.includes(endpoint)) continue
      const index = endpoint.nodeId === undefined ? -1 : replicas.indexOf(endpoint.nodeId)
      const tier = (endpoint.circuit.isOpen ? 4 : 0) + this.tierOf(endpoint, call, nowMs)
      const rank = (index < 0 ? replicas.length : index) + tier * ClusterLimits.clusterMembersMax
      if (rank >= bestRank) continue
      best = endpoint
      bestRank = rank
    }
    return best
  }

  /** Returns 0 in the client's site and 1 in another. Without a quorum, the tiers are 2 and 3. */
  tierOf(endpoint: Endpoint, call: HttpCall, nowMs: number): number {
    return (
      (endpoint.lacksQuorum(nowMs, call) ? 2 : 0) + Number(this.#site !== undefined && endpoint.site !== this.#site)
    )
  }

  refreshRingSoon(): void {
    this.#ringDueAtMs = Math.min(this.#ringDueAtMs, performance.now() + RING_AGE_MS.least)
  }

  /**
   * Call this before each attempt. It advances the rotation, and starts work that no request waits
   * for: probes of failed servers, and refreshing the ring.
   */
  advance(nowMs: number): void {
    this.#rotation++
    for (const endpoint of this.#endpoints) if (endpoint.circuit.claimProbe(nowMs)) void this.#probe(endpoint)
    if (this.#isFetchingRing || nowMs < this.#ringDueAtMs) return
    this.#isFetchingRing = true
    this.#ringDueAtMs = nowMs + RING_AGE_MS.usual
    void this.#fetchRing().finally(() => {
      this.#isFetchingRing = false
    })
  }

  async #probe(endpoint: Endpoint): Promise<void> {
    const response = await this.#get(endpoint, '/readyz')
    // A proxy may not have this route, so any response below 500 counts as healthy.
    if (response !== undefined && response.status < 500) {
      endpoint.keepsConnections = !response.isLast
      endpoint.circuit.probeSucceeded(performance.now())
    } else endpoint.circuit.probeFailed(performance.now())
  }

  async #fetchRing(): Promise<void> {
    const queried = this.#endpoints.filter(({ circuit }) => !circuit.isOpen)
    const epochs = await Promise.all(
      queried.map(async (endpoint) => {
        const response = await this.#get(endpoint, '/v1/cluster')
        const identity = identityIn(documentOf(response))
        if (identity !== undefined) {
          endpoint.nodeId = identity.nodeId
          endpoint.site = identity.site
          this.#site = this.#endpoints.find(({ nodeId }) => nodeId !== undefined)!.site
        }
        if (response !== undefined && endpoint === this.#endpoints[0]) this.#isSiteKnown = true
        return identity?.epoch ?? -1
      }),
    )
    this.#isSiteKnown = true
    const newest = Math.max(-1, ...epochs)
    if (newest < 0 || newest === this.#ring?.epoch) return
    const response = await this.#get(queried[epochs.indexOf(newest)]!, '/v1/ring')
    this.#ring = ringIn(documentOf(response)) ?? this.#ring
  }
}

/** Returns undefined if the request has failed, or its response is not JSON. */
function documentOf(response: HttpResponse | undefined): unknown {
  return response?.status === 200 ? tryParseJson(textOfBytes(response.body)) : undefined
}

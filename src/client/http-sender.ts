/**
 * Sends each request to one of several servers that can respond to it.
 *
 * - Every promise settles by its deadline, which covers all attempts, or when its signal aborts.
 * - A request is retried only if it is a read, if it certainly changed nothing (there was no
 *   connection, or the server returned `outcome: none` and retryable), or if its precondition
 *   prevents a second application.
 * - The number of waiting requests and the size of their bodies are bounded. Beyond that, requests
 *   fail with `OVERLOADED` and outcome none.
 *
 * Servers that hold the key come first, if the ring is known, then the others in rotation. Servers
 * with an open circuit come last. If a server is not ready, the request goes to the next one at
 * once. After any other refusal, the retry waits for a random time.
 *
 * A read that takes longer than the server's 95th percentile for its kind of request is also sent
 * to a second server, and the first response wins (Dean and Barroso, "The tail at scale", 2013). At
 * most one read in ten is hedged in this way.
 */
import { checkTimeout } from '../api/option-checks.ts'
import { SunwiseError } from '../base/errors.ts'
import { checkSignal } from '../base/option-validator.ts'
import { plantedBug } from '../base/planted-bug.ts'
import { roundMs } from '../base/round-ms.ts'
import { Limits } from '../config.ts'
import type { Credentials, Environment } from './credentials.ts'
import { type Call, type CallOptions, Endpoint, type LatencyClass } from './endpoint.ts'
import { errorOfResponse, type HttpResponse, headerOf, numberIn, parseJson } from './http-response.ts'
import { identityIn, type Ring, replicasOf, ringIn } from './ring-routes.ts'

export type { Call, CallOptions }

/** Bounds of the random pause before a retry. It doubles each time. */
const RETRY_PAUSE_MS = { first: 50, max: 2_000 } as const
/** Longest wait for a connection if another server can be tried. */
const CONNECT_MS_MAX = 1_000
/** Budget for hedged reads: the share of reads, and how many can be saved up. */
const HEDGES = { perRead: 0.1, max: 10 } as const
/** Time limit of probes and of requests for the ring. */
const ASIDE_MS = 2_000
/** Usual and minimum interval between refreshes of the ring while there are requests. */
const RING_AGE_MS = { usual: 10_000, least: 250 } as const
/** Maximum size of the request bodies in progress. */
const PENDING_BYTES_MAX = 256 * 1024 * 1024

export type SenderOptions = {
  readonly endpoints: readonly (string | URL)[]
  readonly timeoutMs: number
  /** Maximum connections per server. */
  readonly connectionsMax: number
  readonly attemptsMax: number
  /** Maximum requests in progress. */
  readonly pendingMax: number
  /** Whether slow reads are also sent to a second server. */
  readonly hedges: boolean
  readonly credentials?: Credentials | undefined
  /** The source of credentials that were not given. Default: that of the process. */
  readonly environment?: Environment | undefined
}

/** The result of an attempt at one server. */
type Result = { readonly endpoint: Endpoint } & (
  | { readonly response: HttpResponse; readonly error?: undefined }
  | { readonly error: SunwiseError; readonly response?: undefined }
)

/** Whether another server may be able to respond now. */
const isAway = (error: SunwiseError): boolean =>
  error.code === 'NOT_READY' ||
  error.code === 'SHARD_UNAVAILABLE' ||
  error.code === 'SESSION_NOT_MET' ||
  error.code === 'TIMEOUT'

/** The connections of a client to all of its servers. */
export class HttpSender {
  readonly #endpoints: readonly Endpoint[]
  readonly #options: SenderOptions
  readonly #pauses = new Set<() => void>()
  #pending = 0
  #pendingBytes = 0
  #rotation = 0
  #hedgesLeft: number = HEDGES.max
  #ring: Ring | undefined
  #ringDueAtMs = 0
  #isFetchingRing = false
  #isClosed = false

  /**
   * @throws SunwiseError `BAD_CONFIG` if an endpoint is not an http or https URL, or there is none
   */
  constructor(options: SenderOptions) {
    if (options.endpoints.length === 0)
      throw new SunwiseError('BAD_CONFIG', 'No endpoint was given; pass the URL of at least one server')
    this.#options = options
    const { connectionsMax, credentials = {}, environment = process.env } = options
    this.#endpoints = options.endpoints.map(
      (address) => new Endpoint(address, connectionsMax, credentials, environment),
    )
    // Start at a random server, so that clients that start together spread out.
    this.#rotation = Math.floor(Math.random() * this.#endpoints.length)
  }

  /** Epoch of the ring by which requests are routed, or undefined if none is known. */
  get ringEpoch(): number | undefined {
    return this.#ring?.epoch
  }

  /** Refreshes the ring soon if a response has a different epoch. */
  noteEpoch(epoch: number): void {
    if (this.#ring !== undefined && this.#ring.epoch !== epoch) this.#refreshRingSoon()
  }

  /** Sends `call` and retries it if that is safe. @throws SunwiseError, always by the deadline */
  async call(call: Call): Promise<HttpResponse> {
    const timeoutMs = roundMs(call.options.timeoutMs ?? this.#options.timeoutMs)
    checkTimeout(timeoutMs)
    checkSignal(call.options.signal)
    const bytes = call.body?.length ?? 0
    if (
      this.#pending >= this.#options.pendingMax ||
      (this.#pending > 0 && this.#pendingBytes + bytes > PENDING_BYTES_MAX)
    ) {
      throw new SunwiseError(
        'OVERLOADED',
        `This client already has ${this.#pending} pending requests; send fewer at a time`,
      )
    }
    this.#pending++
    this.#pendingBytes += bytes
    try {
      return await this.#callUntil(call, performance.now() + timeoutMs)
    } finally {
      this.#pending--
      this.#pendingBytes -= bytes
    }
  }

  async #callUntil(call: Call, deadline: number): Promise<HttpResponse> {
    const tried = new Set<Endpoint>()
    /** An earlier attempt may have been applied. */
    let isUnsure = false
    for (let attempt = 1; ; attempt++) {
      const startedAt = performance.now()
      this.#startBackgroundWork(startedAt)
      const order = this.#inOrder(call.key)
      this.#rotation++
      const untried = order.filter((endpoint) => !tried.has(endpoint))
      if (untried.length === 0) tried.clear()
      const [endpoint = order[0]!] = untried.length === 0 ? order : untried
      tried.add(endpoint)
      const result = await this.#race(call, endpoint, order, deadline - startedAt)
      tried.add(result.endpoint)
      if (result.response !== undefined && call.accepted.includes(result.response.status)) return result.response
      const error = result.error ?? errorOfResponse(result.response, call.isRead)
      if (error.code === 'WRONG_EPOCH') this.#refreshRingSoon()
      const mayRepeat = call.isRead || call.isRepeatable === true || error.outcome === 'none'
      const isOver = !mayRepeat || !error.retryable || error.code === 'ABORTED' || error.code === 'RESPONSE_LIMIT'
      const isElsewhere = order.some((other) => !tried.has(other) && !other.circuit.isOpen)
      const now = performance.now()
      let pauseMs = Math.random() * Math.min(RETRY_PAUSE_MS.max, RETRY_PAUSE_MS.first * 2 ** attempt)
      if (isElsewhere && isAway(error)) pauseMs = 0
      // Respect `retry-after` unless another server can be tried. The jitter spreads out the
      // clients' retries.
      else if (!isElsewhere && result.response !== undefined) {
        pauseMs += 1000 * Math.max(0, numberIn(headerOf(result.response, 'retry-after')) ?? 0)
      }
      // An attempt that cannot finish in time would only replace a known failure with a timeout of
      // unknown outcome.
      const leastMs = isElsewhere && call.isRead ? 0 : 2 * (now - startedAt)
      if (isOver || attempt >= this.#options.attemptsMax || now + pauseMs + leastMs >= deadline) {
        BUG: if (plantedBug === 'reports a failed retry as not applied') throw error
        throw isUnsure && error.outcome === 'none' ? unsure(error) : error
      }
      isUnsure ||= error.outcome !== 'none' && !call.isRead
      if (pauseMs > 0) await this.#pause(pauseMs, call.options.signal)
    }
  }

  /**
   * Sends one attempt to `endpoint`, and a second one to another server if a read takes long.
   * Resolves with the first success, or else with the last failure.
   */
  #race(call: Call, endpoint: Endpoint, order: readonly Endpoint[], remainingMs: number): Promise<Result> {
    const { latencyClass } = call
    const second = order.find((other) => other !== endpoint && !other.circuit.isOpen)
    const hasOthers = order.length > 1
    // A silent server must leave enough time to try another one.
    const responseTimeoutMs = hasOthers && call.isRead ? remainingMs / 2 : remainingMs
    const connectMs = hasOthers ? Math.min(CONNECT_MS_MAX, remainingMs / 2) : undefined
    if (call.isRead) this.#hedgesLeft = Math.min(HEDGES.max, this.#hedgesLeft + HEDGES.perRead)
    return new Promise((resolve) => {
      const underWay = new Set<() => void>()
      let isSettled = false
      let timer: NodeJS.Timeout | undefined
      const settle = (result: Result): void => {
        isSettled = true
        clearTimeout(timer)
        for (const cancel of underWay) cancel()
        resolve(result)
      }
      const send = (to: Endpoint): void => {
        const startedAt = performance.now()
        const attempt = to.attempt(call, { responseTimeoutMs, connectMs })
        underWay.add(attempt.cancel)
        const done = (result: Result): void => {
          underWay.delete(attempt.cancel)
          if (isSettled) return
          this.#learn(to, result, latencyClass, performance.now() - startedAt)
          const isGood = result.response !== undefined && result.response.status < 500
          // The first server was slower, and its response will be ignored. Count a failure, so that
          // a server that stays slow is used last.
          if (isGood && to !== endpoint && underWay.size > 0) endpoint.circuit.failed(performance.now())
          if (isGood || underWay.size === 0) settle(result)
        }
        attempt.response.then(
          (response) => done({ endpoint: to, response }),
          (error: SunwiseError) => done({ endpoint: to, error }),
        )
      }
      send(endpoint)
      if (!this.#options.hedges || !call.isRead || latencyClass === undefined || second === undefined) return
      timer = setTimeout(() => {
        if (isSettled || this.#hedgesLeft < 1 || this.#isClosed) return
        this.#hedgesLeft--
        send(second)
      }, endpoint.latency[latencyClass].hedgeMs)
    })
  }

  #learn(
    endpoint: Endpoint,
    { response, error }: Result,
    latencyClass: LatencyClass | undefined,
    durationMs: number,
  ): void {
    const code = error?.code ?? (response!.status === 503 ? errorOfResponse(response!, true).code : undefined)
    const isWell = error === undefined && code !== 'NOT_READY'
    const isClosing = response !== undefined && headerOf(response, 'connection') === 'close'
    const isLeaving = isClosing && endpoint.keepsConnections
    if (response !== undefined && !isClosing) endpoint.keepsConnections = true
    if (isLeaving) endpoint.circuit.leaves(performance.now())
    else if (isWell) endpoint.circuit.succeeded()
    if (response !== undefined && response.status < 500 && latencyClass !== undefined)
      endpoint.latency[latencyClass].record(durationMs)
    if (code !== 'NOT_READY' && code !== 'TIMEOUT' && code !== 'INTERNAL') return
    endpoint.circuit.failed(performance.now())
    if (endpoint.circuit.isOpen) this.#refreshRingSoon()
  }

  /**
   * Returns all endpoints: replicas of the key first, then the others in rotation, and open
   * circuits last.
   */
  #inOrder(key: Uint8Array | undefined): readonly Endpoint[] {
    const all = this.#endpoints
    if (all.length === 1) return all
    const from = this.#rotation % all.length
    const rotated = [...all.slice(from), ...all.slice(0, from)]
    const replicas = key === undefined || this.#ring === undefined ? [] : replicasOf(this.#ring, key)
    const rank = ({ circuit, nodeId }: Endpoint): number => {
      const index = nodeId === undefined ? -1 : replicas.indexOf(nodeId)
      return (index < 0 ? replicas.length : index) + (circuit.isOpen ? Limits.clusterMembersMax : 0)
    }
    return rotated.sort((one, other) => rank(one) - rank(other))
  }

  #refreshRingSoon(): void {
    this.#ringDueAtMs = Math.min(this.#ringDueAtMs, performance.now() + RING_AGE_MS.least)
  }

  /**
   * Starts background work that no request waits for: probes of failed servers, and refreshing the
   * ring.
   */
  #startBackgroundWork(nowMs: number): void {
    if (this.#endpoints.length === 1) return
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
      endpoint.keepsConnections = headerOf(response, 'connection') !== 'close'
      endpoint.circuit.succeeded()
    } else endpoint.circuit.probeFailed(performance.now())
  }

  async #fetchRing(): Promise<void> {
    const queried = this.#endpoints.filter(({ circuit }) => !circuit.isOpen)
    const epochs = await Promise.all(
      queried.map(async (endpoint) => {
        const response = await this.#get(endpoint, '/v1/cluster')
        const identity = response?.status === 200 ? identityIn(jsonOf(response)) : undefined
        if (identity !== undefined) endpoint.nodeId = identity.nodeId
        return identity?.epoch ?? -1
      }),
    )
    const newest = Math.max(-1, ...epochs)
    if (newest < 0 || newest === this.#ring?.epoch) return
    const response = await this.#get(queried[epochs.indexOf(newest)]!, '/v1/ring')
    const ring = response?.status === 200 ? ringIn(jsonOf(response)) : undefined
    if (ring !== undefined) this.#ring = ring
  }

  /** Sends one request. Returns undefined if it fails. */
  async #get(endpoint: Endpoint, path: string): Promise<HttpResponse | undefined> {
    const call: Call = { method: 'GET', path, isRead: true, accepted: [], options: {} }
    try {
      return await endpoint.attempt(call, { responseTimeoutMs: ASIDE_MS, connectMs: CONNECT_MS_MAX }).response
    } catch {
      return undefined
    }
  }

  #pause(pauseMs: number, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve) => {
      const finish = (): void => {
        clearTimeout(timer)
        signal?.removeEventListener('abort', finish)
        this.#pauses.delete(finish)
        resolve()
      }
      const timer = setTimeout(finish, pauseMs)
      this.#pauses.add(finish)
      signal?.addEventListener('abort', finish)
    })
  }

  /** Closes all connections. Requests in progress fail with `CLOSED`. */
  close(): void {
    this.#isClosed = true
    for (const endpoint of this.#endpoints) endpoint.close()
    for (const finish of [...this.#pauses]) finish()
  }
}

function jsonOf(response: HttpResponse): unknown {
  try {
    return parseJson(response.body)
  } catch {
    return undefined
  }
}

/**
 * Changes the outcome of a failure to unknown. The failed attempt changed nothing, but an earlier
 * one may have.
 */
function unsure({ code, message, extra, cause }: SunwiseError): SunwiseError {
  const text = `${message} (an earlier attempt of this request may have been applied)`
  return new SunwiseError(code, text, { outcome: 'unknown', cause, ...(extra === undefined ? {} : { extra }) })
}

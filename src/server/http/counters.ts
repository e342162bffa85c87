/**
 * Counters of the HTTP server and their Prometheus text. Each thread has its own array in shared
 * memory and is its only writer. The thread that renders the text reads all arrays. Counting
 * allocates nothing.
 *
 * The array holds 64-bit floats at these indices:
 *
 *     0                    open connections
 *     1                    accepted connections
 *     2                    connections refused at the limit
 *     3                    requests that were not HTTP or did not arrive in time
 *     4                    bytes of request bodies
 *     5                    bytes of response bodies
 *     6                    requests whose client disconnected before the response
 *     7                    requests with wrong credentials
 *     8                    requests that did not take the fast path
 *     9  + method * 6      requests by method and status class (index 1 to 5 of the class)
 *     45 + method * 20     latency by method: 18 buckets (not cumulative), then the sum in ms
 *     165 + code number    problem responses by error code
 *
 * A reader may see a count that is slightly old. On 64-bit machines it never sees a half-written
 * one.
 */
import { type ErrorCode, ErrorTable, errorNumberOf } from '../../base/errors.ts'

/** Methods in the order of their numbers. The last one stands for all others. */
export const countedMethods = ['GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'OTHER'] as const

/** Upper bounds of the latency buckets in milliseconds. One more bucket has all longer times. */
const boundsMs = [0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

const openAt = 0
const acceptedAt = 1
const droppedAt = 2
const clientErrorsAt = 3
const bytesInAt = 4
const bytesOutAt = 5
const abandonedAt = 6
const authFailuresAt = 7
const handedOverAt = 8
const requestsAt = 9
const latencyAt = requestsAt + countedMethods.length * 6
const latencyStride = 20
const problemsAt = latencyAt + countedMethods.length * latencyStride
const length = problemsAt + Object.keys(ErrorTable).length + 1

/** Returns the method number for `HttpCounters.request`. */
export function methodNumberOf(method: string | undefined): number {
  switch (method) {
    case 'GET':
      return 0
    case 'HEAD':
      return 1
    case 'PUT':
      return 2
    case 'DELETE':
      return 3
    case 'POST':
      return 4
    default:
      return 5
  }
}

/** One thread's counters. */
export class HttpCounters {
  /** Size of one thread's counters in shared memory. */
  static readonly bytes = length * 8
  readonly #values: Float64Array

  /**
   * Uses `memory`, which must be zeroed and have at least `HttpCounters.bytes`. Other threads may
   * read it. Default: new shared memory.
   */
  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(HttpCounters.bytes)) {
    this.#values = new Float64Array(memory, 0, length)
  }

  /** All counters, for rendering. Readers must not write them. */
  get values(): Float64Array {
    return this.#values
  }

  /**
   * Counts a completed request. `durationMs` is the time from its headers until the whole response
   * was handed to the socket.
   */
  request(methodNumber: number, status: number, durationMs: number, bytesIn: number, bytesOut: number): void {
    const values = this.#values
    const statusClass = (status / 100) | 0
    const request = requestsAt + methodNumber * 6 + (statusClass >= 1 && statusClass <= 5 ? statusClass : 5)
    values[request] = values[request]! + 1
    let bucket = 0
    while (bucket < boundsMs.length && durationMs > boundsMs[bucket]!) bucket++
    const latency = latencyAt + methodNumber * latencyStride
    values[latency + bucket] = values[latency + bucket]! + 1
    const sum = latency + boundsMs.length + 1
    values[sum] = values[sum]! + durationMs
    values[bytesInAt] = values[bytesInAt]! + bytesIn
    values[bytesOutAt] = values[bytesOutAt]! + bytesOut
  }

  /** Counts a problem response with this code. */
  problem(code: ErrorCode): void {
    this.#add(problemsAt + (errorNumberOf.get(code) ?? 0), 1)
  }

  connectionOpened(): void {
    this.#add(openAt, 1)
    this.#add(acceptedAt, 1)
  }

  connectionClosed(): void {
    this.#add(openAt, -1)
  }

  connectionDropped(): void {
    this.#add(droppedAt, 1)
  }

  /** Counts input that is not HTTP, or a request that did not arrive in time. */
  clientError(): void {
    this.#add(clientErrorsAt, 1)
  }

  /** Counts a request whose client disconnected before the response. */
  requestAbandoned(): void {
    this.#add(abandonedAt, 1)
  }

  /** Counts a request with a wrong password or token. */
  authenticationFailed(): void {
    this.#add(authFailuresAt, 1)
  }

  /** Counts a request that Node's parser and fastify served. */
  requestHandedOver(): void {
    this.#add(handedOverAt, 1)
  }

  #add(index: number, amount: number): void {
    this.#values[index] = this.#values[index]! + amount
  }
}

/**
 * Returns the sums of all threads' counters as Prometheus text (exposition format 0.0.4). Each
 * family has HELP and TYPE.
 */
export function renderHttpMetrics(counters: readonly HttpCounters[]): string {
  const total = new Float64Array(length)
  for (const one of counters) for (let index = 0; index < length; index++) total[index]! += one.values[index]!
  const lines: string[] = []
  const family = (name: string, type: string, help: string): void => {
    lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`)
  }
  const single = (name: string, type: string, help: string, index: number): void => {
    family(name, type, help)
    lines.push(`${name} ${total[index]}`)
  }
  single('sunwise_http_connections', 'gauge', 'HTTP connections open now', openAt)
  single('sunwise_http_connections_accepted_total', 'counter', 'HTTP connections accepted', acceptedAt)
  single('sunwise_http_connections_dropped_total', 'counter', 'HTTP connections refused at the limit', droppedAt)
  single(
    'sunwise_http_client_errors_total',
    'counter',
    'Requests that were not HTTP or did not arrive in time',
    clientErrorsAt,
  )
  single(
    'sunwise_http_requests_abandoned_total',
    'counter',
    'Requests whose client disconnected before the response',
    abandonedAt,
  )
  single('sunwise_http_auth_failures_total', 'counter', 'Requests with a wrong password or token', authFailuresAt)
  single('sunwise_http_requests_handed_over_total', 'counter', 'Requests that did not take the fast path', handedOverAt)
  single('sunwise_http_request_bytes_total', 'counter', 'Bytes of request bodies', bytesInAt)
  single('sunwise_http_response_bytes_total', 'counter', 'Bytes of response bodies', bytesOutAt)

  family('sunwise_http_requests_total', 'counter', 'Requests completed, by method and status class')
  countedMethods.forEach((method, number) => {
    for (let statusClass = 1; statusClass <= 5; statusClass++) {
      const count = total[requestsAt + number * 6 + statusClass]!
      if (statusClass > 1) {
        lines.push(`sunwise_http_requests_total{method="${method}",status="${statusClass}xx"} ${count}`)
      }
    }
  })

  family('sunwise_http_request_duration_seconds', 'histogram', 'Time from request headers to the response, by method')
  countedMethods.forEach((method, number) => {
    const start = latencyAt + number * latencyStride
    let cumulative = 0
    for (let bucket = 0; bucket <= boundsMs.length; bucket++) {
      cumulative += total[start + bucket]!
      const bound = bucket === boundsMs.length ? '+Inf' : String(boundsMs[bucket]! / 1000)
      lines.push(`sunwise_http_request_duration_seconds_bucket{method="${method}",le="${bound}"} ${cumulative}`)
    }
    const sumSeconds = Math.round(total[start + boundsMs.length + 1]! * 1e6) / 1e9
    lines.push(`sunwise_http_request_duration_seconds_sum{method="${method}"} ${sumSeconds}`)
    lines.push(`sunwise_http_request_duration_seconds_count{method="${method}"} ${cumulative}`)
  })

  family('sunwise_http_problems_total', 'counter', 'Error responses, by error code')
  for (const [code, number] of errorNumberOf) {
    lines.push(`sunwise_http_problems_total{code="${code}"} ${total[problemsAt + number]}`)
  }
  return `${lines.join('\n')}\n`
}

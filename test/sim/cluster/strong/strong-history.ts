/**
 * Records the requests of clients to strong buckets, and has the linearizability checker judge
 * them. In the simulator, the history has every response that a node gave, even if the client had
 * stopped waiting.
 */
import { checkLinearizable } from '../../../linearizability/checker.ts'
import type { Call, Operation, Outcome } from '../../../linearizability/model.ts'
import { type Clocks, HistoryViolation } from '../checkers/history.ts'

/** An operation as a client states it. */
export type StrongOperation = Operation & {
  readonly ttlMs?: number | undefined
  /** The Redis command that is sent for it. All operations of a request have one, or none. */
  readonly command?: readonly string[]
}

export type Response = Extract<Outcome, { readonly kind: 'ok' | 'refused' }>

/** A request with all its attempts. */
export type StrongRequest = {
  /** Name of the bucket. */
  readonly bucket: string
  readonly operations: readonly StrongOperation[]
  /** The client, and the nodes that it asked. */
  label: string
  readonly startedAt: number
  /** When a node last received it, which starts its TTLs. */
  receivedAt: number
  /** Number of attempts that a node has received, and has not refused with the outcome `none`. */
  unsettled: number
  /** The first response that says what happened. */
  response: Response | undefined
  endedAt: number
}

/** The time in which a client was sure to hold a lock. */
export type Lease = { readonly acquired: StrongRequest; readonly token: string; released: StrongRequest | undefined }

/** Rounding error of a clock, in milliseconds. */
const roundingMs = 2

export class StrongHistory {
  readonly requests: StrongRequest[] = []
  readonly leases: Lease[] = []
  readonly #limits: { readonly stepsMax?: number }

  constructor(limits: { readonly stepsMax?: number } = {}) {
    this.#limits = limits
  }

  /** Returns the requests in the form that the checker takes. */
  calls(clocks: Clocks): Call[] {
    return this.requests.map((request) => callOf(request, clocks))
  }

  /** @throws HistoryViolation, also if the checker cannot decide */
  check(clocks: Clocks): void {
    this.#checkLeases(clocks)
    const verdict = checkLinearizable(this.calls(clocks), this.#limits)
    if (verdict.kind === 'linearizable') return
    throw new HistoryViolation(`${verdict.kind === 'violation' ? 'not linearizable' : 'undecided'}: ${verdict.report}`)
  }

  /** Linearizability implies these rules. They are what a user of a lock relies on. */
  #checkLeases(clocks: Clocks): void {
    const endOf = ({ acquired, released }: Lease): number =>
      Math.min(released?.startedAt ?? Infinity, earliestExpiry(acquired, acquired.operations[0]!.ttlMs!, clocks))
    const byLock = Map.groupBy(this.leases, ({ acquired }) => `${acquired.bucket}/${acquired.operations[0]!.key}`)
    for (const [lock, leases] of byLock) {
      // In the order of their tokens, each holder must get the lock after all earlier ones had it.
      leases.sort((a, b) => (a.token < b.token ? -1 : 1))
      for (const [index, { token, acquired }] of leases.entries()) {
        for (const earlier of leases.slice(0, index)) {
          const both = (): string =>
            `${earlier.acquired.label} and ${acquired.label} at ${acquired.endedAt.toFixed(1)} ms`
          if (token === earlier.token || acquired.endedAt < earlier.acquired.startedAt)
            throw new HistoryViolation(`fencing token: ${lock} did not grow for ${both()}`)
          if (acquired.endedAt < endOf(earlier)) throw new HistoryViolation(`two holders: ${lock} has ${both()}`)
        }
      }
    }
  }
}

function callOf(request: StrongRequest, clocks: Clocks): Call {
  const { bucket, label, startedAt, endedAt, receivedAt, response, unsettled } = request
  const operations = request.operations.map(({ ttlMs, command: _, ...operation }): Operation => {
    const located = { ...operation, key: `${bucket}/${operation.key}` }
    if (ttlMs === undefined) return located
    const latest = receivedAt + ttlMs + clocks.apartMs + roundingMs
    return Object.assign(located, { expiry: { earliest: earliestExpiry(request, ttlMs, clocks), latest } })
  })
  return { label, startedAt, endedAt, operations, outcome: response ?? { kind: unsettled > 0 ? 'unknown' : 'failed' } }
}

/** A leap of all clocks is longer than any TTL. */
function earliestExpiry({ startedAt }: StrongRequest, ttlMs: number, { apartMs, leaps = [] }: Clocks): number {
  return Math.min(
    startedAt + ttlMs - apartMs - roundingMs,
    leaps.find(({ atMs }) => atMs >= startedAt)?.atMs ?? Infinity,
  )
}

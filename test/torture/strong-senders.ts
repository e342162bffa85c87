/**
 * Sends calls to the bucket `strong`, through plain HTTP or the client library. Translates what
 * comes back into the outcomes of the linearizability checker.
 */
import type { Agent } from 'node:http'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Check, TransactionOperation, TransactionResult } from '../../src/client/api/store.ts'
import { type Client, SunwiseError } from '../../src/client/connect.ts'
import { isWrite, type Operation, type Outcome, type Result } from '../linearizability/model.ts'
import { type HttpResponse, requestAt } from '../process/server-process.ts'
import type { StrongOperation } from '../sim/cluster/strong/strong-history.ts'
import type { TorturedCluster } from './tortured-cluster.ts'

/** Makes all attempts of one call. Several operations are a transaction, with its checks first. */
export type Sender = (operations: readonly StrongOperation[]) => Promise<Outcome>

export type SenderOptions = {
  readonly random: SeededRandom
  /** Gets each error except failed conditions. It throws if the error is unexpected. */
  readonly onError: (code: string, detail: string) => void
}

/** Timeout of a request at the node. Clients wait a little longer, to receive the timeout error. */
const timeoutMs = 1_500
const patienceMs = 2_500
const repeatsMax = 2

/** Returns how long to wait for a response. Some requests are abandoned while they run. */
const patienceOf = (random: SeededRandom): number => (random.chance(1, 16) ? random.between(1, 12) : patienceMs)

export function librarySender(client: Client, { random, onError }: SenderOptions): Sender {
  return async (operations) => {
    const waitMs = patienceOf(random)
    const signal = waitMs < patienceMs ? { signal: AbortSignal.timeout(waitMs) } : {}
    try {
      const results = await callLibrary(client, operations.map(withTouchTtl), { timeoutMs: patienceMs, ...signal })
      return { kind: 'ok', results: results.map((result, index) => resultOfLibrary(operations[index]!, result)) }
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      if (error.code !== 'PRECONDITION_FAILED') {
        onError(error.code, error.message)
        return { kind: error.outcome === 'none' ? 'failed' : 'unknown' }
      }
      const { check, operation = 0, etag = null } = error.extra as { check?: number; operation?: number; etag?: string }
      return { kind: 'refused', operation: check ?? operations.filter(isCheck).length + operation, etag }
    }
  }
}

/** A touch without a TTL makes a value permanent. Library and HTTP require that it says so. */
const withTouchTtl = (operation: StrongOperation): StrongOperation =>
  operation.op === 'touch' ? { ...operation, ttlMs: operation.ttlMs ?? Infinity } : operation

const ttlTextOf = (ttlMs: number): string => (ttlMs === Infinity ? 'none' : `${ttlMs}ms`)

export const isCheck = ({ op }: Operation): boolean => op === 'check'

async function callLibrary(
  client: Client,
  operations: readonly StrongOperation[],
  limits: { readonly timeoutMs: number },
): Promise<readonly Partial<TransactionResult>[]> {
  const bucket = client.bucket('strong')
  if (operations.length > 1 || isCheck(operations[0]!)) {
    const checks = operations.filter(isCheck).map(({ op: _, ...check }) => check as Check)
    const results = await bucket.transaction(checks, operations.slice(checks.length) as TransactionOperation[], limits)
    return [...checks.map(() => ({})), ...results]
  }
  const { op, key, value, by, ...fields } = operations[0] as StrongOperation & { value: string; by: number }
  const { ttlMs, ...conditions } = fields
  const options = { ...fields, ...limits } as typeof limits
  if (op === 'get') return [{ entry: await bucket.get(key, limits) }]
  if (op === 'put') return [{ written: await bucket.put(key, value, options) }]
  if (op === 'delete') return [{ written: await bucket.delete(key, options) }]
  if (op === 'touch')
    return [{ written: await bucket.touch(key, ttlMs!, { ...conditions, ...limits } as typeof limits) }]
  const written = await bucket.increment(key, by, options)
  return [{ written, total: written.total }]
}

function resultOfLibrary({ op }: Operation, { entry, written, total }: Partial<TransactionResult>): Result {
  if (op === 'check') return {}
  if (op === 'get') return { value: entry?.text() ?? null, etag: entry?.etag }
  return { existed: written?.existed ?? false, etag: written?.etag, value: op === 'increment' ? `${total}` : undefined }
}

/**
 * Sends each request to any node. Two of three writes have a number or an idempotency key. These
 * are repeated while their outcome is unknown.
 */
export function httpSender(cluster: TorturedCluster, agent: Agent, { random, onError }: SenderOptions): Sender {
  const writeId = random.between(1, 2 ** 30)
  let sequence = 0
  return async (operations) => {
    const { method, path, body, headers } = requestOf(operations.map(withTouchTtl))
    const identity = operations.some(isWrite) ? random.pick(['number', 'key', undefined] as const) : undefined
    sequence++
    const number = identity === 'number' ? `&writeId=${writeId}&sequence=${sequence}&openFrom=${sequence}` : ''
    if (identity === 'key') headers['idempotency-key'] = `${writeId}-${sequence}`
    let kind: 'failed' | 'unknown' = 'failed'
    for (let repeats = 0; ; repeats++) {
      const { httpPort } = random.pick(cluster.up.length > 0 ? cluster.up : cluster.nodes)
      const target = `${path}${number}${repeats > 0 && identity === 'number' ? '&repeat=1' : ''}`
      const response = await requestAt(httpPort, agent, method, target, body, headers, patienceOf(random)).catch(
        (error: NodeJS.ErrnoException) => error,
      )
      if (response instanceof Error) {
        if (response.code !== 'ECONNREFUSED') kind = 'unknown'
      } else {
        const problem: Problem | undefined = response.status < 300 ? undefined : JSON.parse(response.body.toString())
        if (problem === undefined || problem.code === 'NOT_FOUND')
          return { kind: 'ok', results: resultsOfHttp(operations, response) }
        if (problem.code === 'PRECONDITION_FAILED')
          return { kind: 'refused', operation: problem.operation ?? 0, etag: problem.etag ?? null }
        onError(problem.code, problem.detail)
        if (problem.outcome !== 'none') kind = 'unknown'
      }
      if (kind === 'failed' || identity === undefined || repeats === repeatsMax) return { kind }
    }
  }
}

type Problem = { code: string; detail: string; outcome: string; operation?: number; etag?: string }
type HttpRequest = { method: string; path: string; body: string | undefined; headers: Record<string, string> }

const methods = { get: 'GET', check: 'GET', put: 'PUT', delete: 'DELETE', touch: 'POST', increment: 'POST' }

function requestOf(operations: readonly StrongOperation[]): HttpRequest {
  let query = `?timeout=${timeoutMs}ms`
  if (operations.length > 1) {
    const body = JSON.stringify(
      operations.map(({ ttlMs, ...fields }) => ({ ...fields, ttl: ttlMs && ttlTextOf(ttlMs) })),
    )
    const headers = { 'content-type': 'application/json' }
    return { method: 'POST', path: `/v1/transaction/strong${query}`, body, headers }
  }
  const operation = operations[0]!
  const { op, key, ttlMs, ifMatch, ifNoneMatch } = operation
  if (ttlMs !== undefined) query += `&ttl=${ttlTextOf(ttlMs)}`
  if (op === 'increment') query += `&increment=${operation.by}`
  const headers: Record<string, string> = {}
  if (ifMatch !== undefined) headers['if-match'] = ifMatch === '*' ? '*' : ifMatch.map((tag) => `"${tag}"`).join(', ')
  if (ifNoneMatch !== undefined) headers['if-none-match'] = ifNoneMatch
  const body = op === 'put' ? operation.value : undefined
  return { method: methods[op], path: `/v1/kv/strong/${encodeURIComponent(key)}${query}`, body, headers }
}

function resultsOfHttp(operations: readonly Operation[], { status, headers, body }: HttpResponse): Result[] {
  const ofKey = (): Result => ({
    value: status === 200 ? body.toString() : undefined,
    etag: (headers['etag'] as string | undefined)?.slice(1, -1),
    existed: headers['sunwise-existed'] === '1',
  })
  const results: readonly Result[] = operations.length > 1 ? JSON.parse(body.toString()) : [ofKey()]
  return operations.map(({ op }, index) => {
    const { value = null, etag, existed = false } = results[index]!
    if (op === 'check') return {}
    return op === 'get' ? { value, etag } : { existed, etag, value: op === 'increment' ? value : undefined }
  })
}

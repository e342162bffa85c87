/**
 * What the clients of strong buckets do. A task yields the operations of one request after the
 * other, and gets each request back when the client has its response or has given up. Two drivers
 * run the tasks: the simulator (strong-workload.ts) and the torture run
 * (test/torture/strong-clients.ts).
 */
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { Result } from '../../../linearizability/model.ts'
import type { Lease, StrongOperation, StrongRequest } from './strong-history.ts'

export const taskKinds = ['registers', 'counters', 'transfers', 'locks'] as const
export type TaskKind = (typeof taskKinds)[number]

export type Task = Generator<readonly StrongOperation[], void, StrongRequest>

export type TaskContext = {
  readonly random: SeededRandom
  /** The keys of this kind of task under one tag. */
  readonly keys: readonly string[]
  /** Returns a value that no other write has. */
  readonly newValue: () => string
  /** Returns a TTL for some writes, if the run has any. */
  readonly drawTtl: () => number | undefined
  readonly deletePercent: number
  readonly leases: Lease[]
  /** The possible durations of a lease, in ascending order. */
  readonly leasesMs: readonly number[]
  /** Whether a transfer states its conditions as separate checks instead of in its puts. */
  readonly usesChecks?: boolean
}

/** The names of the keys that each kind of task uses under one tag. */
const keyNames: Record<TaskKind, readonly string[]> = {
  registers: ['register0', 'register1', 'register2'],
  counters: ['counter0', 'counter1'],
  transfers: ['account0', 'account1', 'account2'],
  locks: ['lock'],
}

export function keysOf(kind: TaskKind, tag: number): readonly string[] {
  return keyNames[kind].map((name) => `{tag${tag}}${name}`)
}

export const tasks: Record<TaskKind, (context: TaskContext) => Task> = {
  *registers(context) {
    const { random, keys } = context
    const key = random.pick(keys)
    const choice = random.below(10)
    if (choice === 0) yield keys.map(get)
    else if (choice === 1) for (const each of random.shuffle([...keys])) yield [get(each)]
    else if (choice < 5) yield [drawWrite(context, key, drawCondition(random))]
    else if (choice < 9) {
      const seen = resultsOf(yield [get(key)])
      if (seen !== undefined) yield [drawWrite(context, key, asSeen(seen[0]!))]
      if (random.chance(1, 2)) yield [get(key)]
    } else {
      const length = random.between(2, 4)
      yield Array.from({ length }, (_, index): StrongOperation => {
        const other = random.pick(keys)
        // The checker's model lets no value expire within the transaction that writes it.
        const own = index === length - 1 ? context : { ...context, drawTtl: () => undefined }
        if (random.chance(1, 6)) return { op: 'check', key: other, ifMatch: '*' }
        return random.chance(1, 4) ? get(other) : drawWrite(own, other, drawCondition(random))
      })
    }
  },

  *counters({ random, keys, drawTtl }) {
    const key = random.pick(keys)
    if (random.chance(1, 4)) yield [get(key)]
    else if (random.chance(1, 20)) yield [{ op: 'delete', key }]
    // Unknown increments that differ multiply the checker's work, so one counter has no TTLs.
    else yield [{ op: 'increment', key, by: 1, ttlMs: key === keys[0] ? undefined : drawTtl() }]
  },

  /** An account that does not exist has a balance of 0, so the sum is always 0. */
  *transfers({ random, keys, usesChecks }) {
    const accounts = random.shuffle([...keys])
    if (random.chance(1, 3)) {
      for (const key of accounts) yield [get(key)]
      return
    }
    if (random.chance(1, 4)) {
      yield [-1, 1].map((by, index) => ({ op: 'increment', key: accounts[index]!, by }))
      return
    }
    const seen = resultsOf(yield accounts.map(get))
    if (seen === undefined) return
    const amount = random.between(1, 99)
    const puts = [-amount, amount].map(
      (change, index) =>
        ({ op: 'put', key: accounts[index]!, value: String(Number(seen[index]!.value) + change) }) as const,
    )
    const checks = puts.map(({ key }, index) => ({ op: 'check', key, ...asSeen(seen[index]!) }) as const)
    yield usesChecks ? [...checks, ...puts] : puts.map((put, index) => ({ ...put, ...asSeen(seen[index]!) }))
  },

  *locks({ random, keys, newValue, leases, leasesMs }) {
    const key = keys[0]!
    const acquired = yield [{ op: 'put', key, value: newValue(), ifNoneMatch: '*', ttlMs: random.pick(leasesMs) }]
    let token = resultsOf(acquired)?.[0]?.etag
    if (token === undefined) return
    const lease: Lease = { acquired, token, released: undefined }
    leases.push(lease)
    if (random.chance(1, 3)) {
      const renewed = yield [{ op: 'touch', key, ifMatch: [token], ttlMs: leasesMs.at(-1)! }]
      token = resultsOf(renewed)?.[0]?.etag ?? token
    }
    // Some holders die, and their leases expire.
    if (random.chance(7, 8)) lease.released = yield [{ op: 'delete', key, ifMatch: [token] }]
  },
}

/** Returns the sum of the balances, if a request has read all accounts of a tag. */
export function sumOf(request: StrongRequest): number | undefined {
  const isAudit =
    request.operations.length === keyNames.transfers.length &&
    request.operations.every(({ op, key }) => op === 'get' && key.includes('account'))
  return isAudit ? resultsOf(request)?.reduce((sum, { value }) => sum + Number(value), 0) : undefined
}

export function get(key: string): StrongOperation {
  return { op: 'get', key }
}

type Condition = Pick<StrongOperation, 'ifMatch' | 'ifNoneMatch'>

function resultsOf({ response }: StrongRequest): readonly Result[] | undefined {
  return response?.kind === 'ok' ? response.results : undefined
}

function asSeen({ etag }: Result): Condition {
  return etag === undefined ? { ifNoneMatch: '*' } : { ifMatch: [etag] }
}

function drawCondition(random: SeededRandom): Condition {
  return random.pick<Condition>([{}, {}, {}, { ifMatch: '*' }, { ifNoneMatch: '*' }])
}

function drawWrite(context: TaskContext, key: string, condition: Condition): StrongOperation {
  const { random, newValue, drawTtl, deletePercent } = context
  if (random.chance(deletePercent, 100)) return { op: 'delete', key, ...condition }
  if (random.chance(1, 8)) return { op: 'touch', key, ttlMs: drawTtl(), ...condition }
  return { op: 'put', key, value: newValue(), ttlMs: drawTtl(), ...condition }
}

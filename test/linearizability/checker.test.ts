import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, it } from 'node:test'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { expectCoverage } from '../runner/quotas.ts'
import { scale, seed } from '../tier.ts'
import { checkLinearizable, describeCall } from './checker.ts'
import { type Call, type Expiry, isWrite, type Operation, type Outcome, type Result } from './model.ts'

const tag = (n: number): string => n.toString(16).padStart(8, '0')
const get = (key = 'a'): Operation => ({ op: 'get', key })
const put = (value: string, more = {}): Operation => ({ op: 'put', key: 'a', value, ...more })
const add = (by: number, key = 'a'): Operation => ({ op: 'increment', key, by })
const remove: Operation = { op: 'delete', key: 'a' }
const saw = (value: string, etag: number): Result => ({ value, etag: tag(etag) })
const wrote = (etag: number): Result => ({ etag: tag(etag) })
const nothing: Result = { value: null }
const unknown: Outcome = { kind: 'unknown' }
const refused: Outcome = { kind: 'refused', operation: 0 }
const expiry = { earliest: 10, latest: 12 }

function call(
  startedAt: number,
  endedAt: number,
  what: Operation | Operation[],
  end: Outcome | Result | Result[],
): Call {
  const outcome: Outcome = 'kind' in end ? end : { kind: 'ok', results: [end].flat() }
  return { startedAt, endedAt, operations: [what].flat(), outcome }
}

const first = call(0, 1, put('x'), wrote(1))
const expiring = call(0, 1, put('x', { expiry }), wrote(1))
const both = [put('x'), put('y', { key: 'b' })]

/** The calls that both histories share, then the last call of a good history and of a bad one. */
const anomalies: Record<string, [Call[], Call, Call]> = {
  'a lost write': [[first], call(2, 3, get(), saw('x', 1)), call(2, 3, get(), nothing)],
  'an ETag of zero': [[call(0, 1, put('x'), {})], call(2, 3, get(), saw('x', 1)), call(2, 3, get(), saw('x', 0))],
  'a stale read': [
    [first, call(2, 3, put('y'), {})],
    call(3, 5, get(), { value: 'x' }),
    call(4, 5, get(), { value: 'x' }),
  ],
  'an invented value': [[first], call(2, 3, get(), { value: 'x' }), call(2, 3, get(), { value: 'z' })],
  'a read from the future': [
    [call(4, 5, put('x'), {})],
    call(2, 4, get(), saw('x', 1)),
    call(2, 3, get(), saw('x', 1)),
  ],
  'an unknown write that was read and then vanishes': [
    [call(0, 1, put('x'), unknown), call(2, 3, get(), saw('x', 1))],
    call(4, 5, get(), saw('x', 1)),
    call(4, 5, get(), nothing),
  ],
  'a failed write that takes effect': [
    [call(4, 5, get(), saw('x', 1))],
    call(0, 1, put('x'), unknown),
    call(0, 1, put('x'), { kind: 'failed' }),
  ],
  'a refused write that takes effect later': [
    [first, call(2, 3, put('y', { ifNoneMatch: '*' }), refused), call(4, 5, remove, { existed: true })],
    call(6, 7, get(), nothing),
    call(6, 7, get(), { value: 'y' }),
  ],
  'two winners of one compare-and-set': [
    [first, call(2, 5, put('y', { ifMatch: [tag(1)] }), wrote(2))],
    call(2, 5, put('z', { ifMatch: [tag(1)] }), refused),
    call(2, 5, put('z', { ifMatch: [tag(1)] }), wrote(3)),
  ],
  'two holders of a lock': [
    [call(0, 3, put('x', { ifNoneMatch: '*', expiry }), wrote(1))],
    call(9, 10, put('y', { ifNoneMatch: '*' }), wrote(2)),
    call(8, 9, put('y', { ifNoneMatch: '*' }), wrote(2)),
  ],
  'a condition that fails although it holds': [
    [first],
    call(2, 3, put('y', { ifMatch: [tag(7)] }), refused),
    call(2, 3, put('y', { ifMatch: [tag(1)] }), refused),
  ],
  'a refusal that names the wrong ETag': [
    [first],
    call(2, 3, put('y', { ifNoneMatch: '*' }), { ...refused, etag: tag(1) }),
    call(2, 3, put('y', { ifNoneMatch: '*' }), { ...refused, etag: tag(2) }),
  ],
  'two deletes that both found the value': [
    [first, call(2, 5, remove, { existed: true })],
    call(2, 5, remove, { existed: false }),
    call(2, 5, remove, { existed: true }),
  ],
  'an ETag that falls across a delete': [
    [call(0, 1, put('x'), wrote(5)), call(2, 6, remove, { existed: true })],
    call(2, 6, put('y'), { ...wrote(6), existed: false }),
    call(2, 6, put('y'), { ...wrote(4), existed: false }),
  ],
  'an ETag that is used again after expiry': [
    [expiring],
    call(20, 21, put('y'), wrote(2)),
    call(20, 21, put('y'), wrote(1)),
  ],
  'an ETag that changes without a write': [[first], call(2, 3, get(), saw('x', 1)), call(2, 3, get(), saw('x', 2))],
  'a value that outlives its TTL': [[expiring], call(12, 14, get(), saw('x', 1)), call(13, 14, get(), saw('x', 1))],
  'an expired value that returns': [
    [expiring, call(10, 10.5, get(), nothing)],
    call(11, 11.5, get(), nothing),
    call(11, 11.5, get(), saw('x', 1)),
  ],
  'a touch that is lost': [
    [expiring, call(2, 3, { op: 'touch', key: 'a' }, { ...wrote(2), existed: true })],
    call(20, 21, get(), saw('x', 2)),
    call(20, 21, get(), nothing),
  ],
  'two increments with one total': [
    [call(0, 3, add(1), { value: '1' })],
    call(0, 3, add(1), { value: '2' }),
    call(0, 3, add(1), { value: '1' }),
  ],
  'an increment that counts twice': [
    [call(0, 1, add(1), unknown), call(0, 1, add(1), unknown)],
    call(2, 3, get(), { value: '2' }),
    call(2, 3, get(), { value: '3' }),
  ],
  'an increment of text': [[first], call(2, 3, add(1), refused), call(2, 3, add(1), { value: '1' })],
  'half a transaction in a read transaction': [
    [call(0, 9, both, unknown)],
    call(2, 3, [get(), get('b')], [{ value: 'x' }, { value: 'y' }]),
    call(2, 3, [get(), get('b')], [nothing, { value: 'y' }]),
  ],
  'half a transaction in successive reads': [
    [call(0, 9, both, [{}, {}]), call(2, 3, get(), { value: 'x' })],
    call(1, 5, get('b'), nothing),
    call(4, 5, get('b'), nothing),
  ],
  'a write of a refused transaction': [
    [call(0, 1, [put('x'), { op: 'check', key: 'b', ifMatch: '*' }], { kind: 'refused', operation: 1 })],
    call(2, 3, get(), nothing),
    call(2, 3, get(), { value: 'x' }),
  ],
  'write skew': [
    [call(0, 3, [{ op: 'check', key: 'b', ifNoneMatch: '*' }, put('x')], [{}, {}])],
    call(0, 3, [{ op: 'check', key: 'a', ifNoneMatch: '*' }, put('y', { key: 'b' })], refused),
    call(0, 3, [{ op: 'check', key: 'a', ifNoneMatch: '*' }, put('y', { key: 'b' })], [{}, {}]),
  ],
}

/** A second model, with definite ETags. A key that was deleted keeps its ETag. */
type Item = { readonly value: string | null; readonly etag: number; readonly expiry?: Expiry | undefined }
type Store = Readonly<Record<string, Item>>

function execute(
  store: Store,
  operations: readonly Operation[],
  nextETag: (above: number) => number,
): [Store, Outcome] {
  const next = { ...store }
  const results: Result[] = []
  for (const [index, operation] of operations.entries()) {
    const { key, op, ifMatch, ifNoneMatch } = operation
    const old = next[key] ?? { value: null, etag: 0 }
    const existed = old.value !== null
    const isMet = ifMatch === undefined || (existed && (ifMatch === '*' || ifMatch.includes(tag(old.etag))))
    if (!isMet || (ifNoneMatch && existed) || (op === 'increment' && Number.isNaN(Number(old.value)))) {
      const isOwn = operations.slice(0, index).some((earlier) => earlier.key === key && isWrite(earlier))
      const etag = isOwn ? undefined : existed ? tag(old.etag) : null
      return [store, { kind: 'refused', operation: index, etag }]
    }
    const write = (value: string | null, expiry?: Expiry) => {
      next[key] = { value, expiry, etag: nextETag(old.etag) }
    }
    if (op === 'put') write(operation.value, operation.expiry)
    if (op === 'touch' && existed) write(old.value, operation.expiry)
    if (op === 'increment') write(`${Number(old.value) + operation.by}`, existed ? old.expiry : operation.expiry)
    if (op === 'delete' && existed) write(null)
    const { value, etag } = next[key] ?? old
    results.push({ value, existed, etag: existed || value !== null ? tag(etag) : undefined })
  }
  return [next, { kind: 'ok', results }]
}

/** Tries every order of every subset, with every expiry and every ETag that could matter. */
function bruteForce(calls: readonly Call[], store: Store, etags: readonly number[]): boolean {
  const definite = calls.filter(({ outcome }) => outcome.kind === 'ok' || outcome.kind === 'refused')
  if (definite.length === 0) return true
  const until = Math.min(...definite.map(({ endedAt }) => endedAt))
  return calls.some((next) => {
    if (next.startedAt > until || next.outcome.kind === 'failed') return false
    let stores = [store]
    for (const [key, { etag, expiry }] of Object.entries(store)) {
      if (expiry === undefined || until < expiry.earliest) continue
      const isDue = next.startedAt > expiry.latest && next.operations.some((operation) => operation.key === key)
      stores = [...(isDue ? [] : stores), ...stores.map((each) => ({ ...each, [key]: { value: null, etag } }))]
    }
    const rest = calls.filter((other) => other !== next)
    const choices = next.operations.reduce<number[][]>(
      (lists) => lists.flatMap((list) => [0, ...etags].map((etag) => [...list, etag])),
      [[]],
    )
    const afterwards = new Map<string, Store>()
    for (const before of stores) {
      for (const choice of choices) {
        let writes = 0
        const [after, outcome] = execute(before, next.operations, (above) => Math.max(above + 1, choice[writes++]!))
        const fits = next.outcome.kind === 'unknown' || JSON.stringify(outcome) === JSON.stringify(next.outcome)
        if (fits) afterwards.set(JSON.stringify(after), after)
      }
    }
    return afterwards.values().some((after) => bruteForce(rest, after, etags))
  })
}

/** Returns a linearizable history: call number i takes effect at time i. ETags are multiples of 64. */
function randomHistory(random: SeededRandom, length: number, overlap: number, unknownShare: number): Call[] {
  let store: Store = {}
  let lastETag = 0
  const draw = (now: number): Operation => {
    const key = random.pick(['a', 'a', 'b'])
    const ifMatch = [tag(random.fraction() < 0.7 ? (store[key]?.etag ?? 0) : lastETag)]
    const condition = random.pick([{}, {}, {}, { ifMatch }, { ifMatch: '*' }, { ifNoneMatch: '*' }] as const)
    const expiry = random.fraction() < 0.3 ? { earliest: now + 1, latest: now + 3 } : undefined
    return random.pick<Operation>([
      { op: 'get', key },
      { op: 'check', key, ...condition },
      { op: 'put', key, value: random.pick(['x', `${now}`, `${now}`]), expiry, ...condition },
      { op: 'delete', key, ...condition },
      { op: 'touch', key, expiry },
      { op: 'increment', key, by: 1, expiry },
    ])
  }
  return Array.from({ length }, (_, now): Call => {
    for (const [key, { etag, expiry }] of Object.entries(store)) {
      if (expiry !== undefined && now > expiry.earliest) store = { ...store, [key]: { value: null, etag } }
    }
    const operations = random.fraction() < 0.25 ? [draw(now), draw(now)] : [draw(now)]
    const [after, outcome] = execute(store, operations, () => (lastETag += 64))
    const isUnknown = random.fraction() < unknownShare
    if (!isUnknown || random.fraction() < 0.5) store = after
    const [startedAt, endedAt] = [now - random.below(overlap), now + random.below(overlap)]
    return { operations, outcome: isUnknown ? unknown : outcome, startedAt, endedAt }
  })
}

/** Checks `calls` among 80 writes with their reads, and 20 unknown writes that took no effect. */
function assertFewSteps(calls: readonly Call[]): void {
  const others = Array.from({ length: 80 }, (_, index) => 10 * (index + 1)).flatMap((at) => [
    call(at, at + 1, put(`v${at}`), {}),
    call(at + 2, at + 3, get(), { value: `v${at}` }),
    ...(at % 40 === 0 ? [call(at, at + 1, put(`lost${at}`), unknown)] : []),
  ])
  assert.equal(checkLinearizable([...calls, ...others], { stepsMax: 2000 }).kind, 'linearizable')
}

describe('the linearizability checker', () => {
  for (const [name, [shared, good, bad]] of Object.entries(anomalies)) {
    it(`refuses ${name}`, () => {
      assert.equal(checkLinearizable([...shared, good]).kind, 'linearizable')
      assert.equal(checkLinearizable([...shared, bad]).kind, 'violation')
    })
  }

  it('agrees with brute force on small random histories (slow)', (t) => {
    const random = new SeededRandom(seed)
    const counts = { linearizable: 0, violation: 0, undecided: 0 }
    for (let round = 0; round < 600 * scale; round++) {
      const history = randomHistory(random, 6, 3, 0.3)
      const index = random.below(history.length)
      const { outcome, ...victim } = history[index]!
      const shift = random.below(9) - 4
      history[index] = random.pick<Call>([
        { ...victim, outcome, startedAt: victim.startedAt + shift, endedAt: victim.endedAt + shift },
        { ...victim, outcome: { kind: 'failed' } },
        { ...victim, outcome: execute({}, victim.operations, (above) => above + 64)[1] },
      ])
      const mentioned = JSON.stringify(history).match(/[0-9a-f]{8}/g) ?? []
      const etags = [...new Set(mentioned)].map((etag) => Number.parseInt(etag, 16))
      const expected = bruteForce(history, {}, etags) ? 'linearizable' : 'violation'
      const { kind } = checkLinearizable(history)
      assert.equal(kind, expected, history.map(describeCall).join('\n'))
      counts[kind] += 1
    }
    expectCoverage(t, counts, { violation: 60 * scale, linearizable: 60 * scale })
  })

  it('needs few steps for a long history of 64 clients, some with unknown outcomes (slow)', () => {
    const history = randomHistory(new SeededRandom(1), 3000, 64, 0.01)
    const verdict = checkLinearizable(history, { stepsMax: 100 * history.length })
    assert.equal(verdict.kind, 'linearizable', 'report' in verdict ? verdict.report : '')
  })

  it('needs few steps for a slow write without an ETag, wherever it takes effect', () => {
    const slow = call(0, 900, put('slow'), {})
    for (const at of [5, 405, 805]) assertFewSteps([slow, call(at, at + 1, get(), { value: 'slow' })])
  })

  it('needs few steps for an unknown transaction that is read long after it took effect', () => {
    assertFewSteps([
      call(0, 1, [put('late', { key: 'b' }), put('late', { key: 'c' })], unknown),
      call(5, 6, put('kept', { key: 'c' }), {}),
      call(905, 906, [get(), get('b'), get('c')], [{}, { value: 'late' }, { value: 'kept' }]),
    ])
  })

  it('needs few steps for a lock with many unknown attempts', () => {
    const acquire = (at: number, ttl: number, outcome: Outcome) =>
      call(at, at + 1, put(`${at}`, { ifNoneMatch: '*', expiry: { earliest: at + ttl, latest: at + ttl } }), outcome)
    const history = Array.from({ length: 40 }, (_, round) => 100 * round).flatMap((at) => [
      acquire(at, 5, { kind: 'ok', results: [wrote(at + 1)] }),
      ...[50, 1, 1, 1].map((ttl, index) => acquire(at + 10 + index, ttl, unknown)),
      acquire(at + 30, 5, { ...refused, etag: tag(at + 2) }),
    ])
    assert.equal(checkLinearizable(history, { stepsMax: 30_000 }).kind, 'linearizable')
  })

  it('needs few steps for two counters with many unknown increments that differ in their expiry (slow)', () => {
    const increments = Array.from({ length: 30 }, (_, index) => 2 + index).flatMap((at) => [
      call(at, at + 1, { op: 'increment', key: 'a', by: 1, expiry: { earliest: at + 5, latest: at + 6 } }, unknown),
      call(at, at + 1, add(1, 'b'), unknown),
    ])
    const historyWith = (total: string): Call[] => [
      call(0, 1, add(1), { value: '1' }),
      ...increments,
      call(50, 51, get(), { value: total }),
      call(52, 53, [get(), get('b')], [{ value: total }, { value: '12' }]),
    ]
    assert.equal(checkLinearizable(historyWith('16'), { stepsMax: 5000 }).kind, 'linearizable')
    assert.notEqual(checkLinearizable(historyWith('32'), { stepsMax: 5000 }).kind, 'linearizable')
  })

  it('needs few steps for a recent unknown put among many unknown transfers', () => {
    const transfers = ['ab', 'ba', 'ac', 'ca', 'bc', 'cb'].map(([from, to]) => [add(-1, from), add(1, to)])
    const history = [
      ...Array.from({ length: 48 }, (_, index) => call(0, 1, transfers[index % 6]!, unknown)),
      call(2, 3, [put('100'), put('-100', { key: 'b' })], unknown),
      ...transfers.slice(2).map((transfer) => call(4, 5, transfer, unknown)),
      call(6, 7, [get('a'), get('b')], [{ value: '100' }, { value: '-100' }]),
    ]
    assert.equal(checkLinearizable(history, { stepsMax: 1000 }).kind, 'linearizable')
  })

  it('needs few steps for a long chain of unknown transfers, if they also fit between earlier calls', () => {
    const transfers = ['ab', 'ba', 'ac', 'ca', 'bc', 'cb'].map(([from, to]) => [add(-1, from), add(1, to)])
    const historyWith = (last: string): Call[] => [
      ...Array.from({ length: 48 }, (_, index) => call(0, 1, transfers[index % 6]!, unknown)),
      ...Array.from({ length: 24 }, (_, index) => call(2 + 2 * index, 3 + 2 * index, transfers[index % 6]!, [{}, {}])),
      call(100, 101, [get('a'), get('b'), get('c')], [{ value: '4' }, { value: '0' }, { value: last }]),
    ]
    assert.equal(checkLinearizable(historyWith('-4'), { stepsMax: 5000 }).kind, 'linearizable')
    assert.notEqual(checkLinearizable(historyWith('-5'), { stepsMax: 5000 }).kind, 'linearizable')
  })

  it('needs few steps for a slow write that must follow a much later one with a lower ETag', () => {
    const counted = Array.from({ length: 30 }, (_, index) => index + 1).flatMap((total) => [
      call(10 * total, 10 * total + 1, add(1, 'b'), unknown),
      call(10 * total + 2, 10 * total + 3, get('b'), { value: `${total}` }),
    ])
    const history = [
      call(0, 900, put('slow'), wrote(2)),
      ...counted,
      call(800, 801, put('late'), wrote(1)),
      call(901, 902, [get(), get('b')], [saw('slow', 2), { value: '30' }]),
    ]
    assert.equal(checkLinearizable(history, { stepsMax: 150 }).kind, 'linearizable')
  })

  it('needs few steps for a slow increment whose total two unknown increments could skip', () => {
    const counted = Array.from({ length: 30 }, (_, index) => index + 4).flatMap((total) => [
      call(10 * total, 10 * total + 1, add(1), unknown),
      call(10 * total + 2, 10 * total + 3, add(1), { value: `${total}` }),
    ])
    const history = [
      call(0, 1, add(1), unknown),
      call(0, 1, add(1), unknown),
      call(2, 900, add(1), { value: '2' }),
      call(3, 4, add(1), { value: '3' }),
      ...counted,
    ]
    assert.equal(checkLinearizable(history, { stepsMax: 150 }).kind, 'linearizable')
  })

  it('says so if it gives up, and names the calls', () => {
    const evenIncrements = Array.from({ length: 30 }, (_, index) => call(0, 1, add(2 * index), unknown))
    const verdict = checkLinearizable([...evenIncrements, call(2, 3, get(), { value: '7' })], { stepsMax: 1000 })
    assert.equal(verdict.kind, 'undecided')
    assert.match(verdict.report, /gave up.*\n.*op:get.*value:7/)
  })

  it('imports nothing but its model', () => {
    const imports = (file: string) => readFileSync(new URL(file, import.meta.url), 'utf8').match(/from '.*'/g)
    assert.deepEqual([imports('checker.ts'), imports('model.ts')], [["from './model.ts'"], null])
  })
})

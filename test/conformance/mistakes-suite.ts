/** Mistakes in the functions of `transaction`, `update` and `resolve`. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay, setImmediate as nextIteration } from 'node:timers/promises'
import type { Store, StrongBucket, Transaction } from '../../src/client/api/store.ts'
import { rejectsWith } from '../support/errors.ts'
import { fc } from '../support/property.ts'
import { cases } from '../tier.ts'

const numberAt = async (tx: Transaction, key: string): Promise<number> => (await tx.get(key))?.json<number>() ?? 0

async function contentsOf(strong: StrongBucket, ...keys: string[]): Promise<unknown[]> {
  return (await strong.getMany(keys)).map((entry) => entry?.content)
}

async function move(tx: Transaction, key: string, by: number): Promise<void> {
  tx.put(key, (await numberAt(tx, key)) + by)
}

export function mistakesSuite(name: string, open: () => Store): void {
  const mistakeTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, () => run(open().bucket('strong'), open()))
  }

  // The test runner also fails if any of these leaves a rejection unhandled.
  mistakeTest('a transaction with a forgotten await fails, and changes nothing', async (strong) => {
    const [a, b, unread] = ['{await}a', '{await}b', '{await}unread']
    await strong.put(a, 100)
    const afterSteps = async (tx: Transaction): Promise<void> => {
      for (let step = 0; step < 1000; step++) await undefined
      tx.increment(b, 30)
    }
    const forgotten: ((tx: Transaction) => unknown)[] = [
      (tx) => move(tx, b, 30),
      (tx) => move(tx, unread, 30).then(() => move(tx, `${unread}2`, 30)),
      (tx) => tx.get(b).then(() => tx.delete(b)),
      afterSteps,
    ]
    for (const work of forgotten) {
      const transfer = strong.transaction(async (tx) => {
        await tx.getMany([a, b])
        await move(tx, a, -30)
        void work(tx)
      })
      await rejectsWith(transfer, 'BAD_REQUEST', 'none', /Await every get, and every function/)
      await rejectsWith(
        strong.transaction((tx) => void work(tx)),
        'BAD_REQUEST',
        'none',
      )
    }
    assert.deepEqual(await contentsOf(strong, a, b, unread), [100, undefined, undefined])
  })

  mistakeTest('a forgotten await leaves no rejection unhandled if another writer comes first', async (strong) => {
    let late: Promise<void> | undefined
    const transfer = strong.transaction(async (tx) => {
      await move(tx, '{conflict}a', -30)
      await strong.increment('{conflict}a')
      late = move(tx, '{conflict}b', 30)
    })
    await rejectsWith(transfer, 'BAD_REQUEST', 'none', /Await every get, and every function/)
    await late
    assert.deepEqual(await contentsOf(strong, '{conflict}a', '{conflict}b'), [1, undefined])
  })

  mistakeTest('a repeat does not starve if it reads a busy key after a wait', async (strong) => {
    const [first, busy] = ['{wait}first', '{wait}busy']
    for (const isWriter of [true, false]) {
      let runs = 0
      await strong.transaction(async (tx) => {
        assert.ok(++runs <= 3, 'a run gets the busy key when it asks for it')
        await tx.get(first)
        await nextIteration()
        await strong.increment(busy)
        const next = `{wait}${await numberAt(tx, busy)}`
        if (runs === 1) await strong.increment(first)
        if (isWriter) tx.put(next, 1)
        else await tx.get(next)
      })
    }
  })

  mistakeTest('a write after the commit has left says that the other writes may have applied', async (strong) => {
    let ended!: Transaction
    let hasSettled = false
    const call = strong.transaction((tx) => {
      ended = tx
      tx.put('{left}a', 1)
    })
    const end = call.then(String, (error: Error) => error).finally(() => (hasSettled = true))
    // The commit leaves in the first iteration, and has no response before the next one.
    await delay(0).then(() => nextIteration())
    const wasRunning = !hasSettled
    const late = { code: 'BAD_REQUEST', outcome: 'unknown', message: /other writes may have applied/ }
    assert.throws(() => ended.put('{left}b', 1), late)
    assert.equal((await end) instanceof Error, wasRunning)
    assert.equal(await strong.has('{left}b'), false)
  })

  mistakeTest(
    'work that is not awaited and comes after the commit gets an error, but the call succeeds',
    async (strong) => {
      const committed = Promise.withResolvers<void>()
      let late!: Promise<void>
      await strong.transaction(async (tx) => {
        await move(tx, '{half}a', -30)
        late = committed.promise.then(() => move(tx, '{half}b', 30))
      })
      committed.resolve()
      await rejectsWith(late, 'BAD_REQUEST', 'unknown', /other writes may have applied/)
      assert.deepEqual(await contentsOf(strong, '{half}a', '{half}b'), [-30, undefined])
    },
  )

  mistakeTest(
    'a function that writes a key which it has read repeats that until its time limit (slow)',
    async (strong) => {
      const limit = { timeoutMs: 1000 }
      const runs: Promise<unknown>[] = []
      const calls: Record<string, (key: string, write: () => Promise<unknown>) => Promise<unknown>> = {
        '{self}update': (key, write) => strong.update(key, () => write().then(() => -1), limit),
        '{self}transaction': (key, write) =>
          strong.transaction((tx) => runs[runs.push(tx.get(key).then(write)) - 1]!.then(() => tx.put(key, -1)), limit),
      }
      for (const [key, call] of Object.entries(calls)) {
        const writes: Promise<unknown>[] = []
        await assert.rejects(
          call(key, () => writes[writes.push(strong.increment(key)) - 1]!),
          {
            code: /^(PRECONDITION_FAILED|TIMEOUT)$/,
            message: /with a separate call, it conflicts with itself, and each run repeats that write/,
          },
        )
        // A run that was reading when the time ran out still makes its write.
        await Promise.allSettled(runs)
        await Promise.all(writes)
        assert.ok(writes.length > 1)
        assert.deepEqual(await contentsOf(strong, key), [writes.length])
      }
    },
  )

  mistakeTest('a function may write other keys and other buckets', async (strong, store) => {
    await strong.update('{free}a', async () => {
      await Promise.all([strong.put('{free}b', 2), store.put('{free}a', 3)])
      return 1
    })
    assert.deepEqual(await contentsOf(strong, '{free}a', '{free}b'), [1, 2])
    assert.equal((await store.get('{free}a'))?.content, 3)
  })

  mistakeTest('a repeat sees a key that its function writes separately and then reads', async (strong) => {
    for (const isWriter of [true, false]) {
      const [a, b, c] = [`{fresh${isWriter}}a`, `{fresh${isWriter}}b`, `{fresh${isWriter}}c`]
      const seen: number[] = []
      await strong.transaction(async (tx) => {
        // The second run fetches the other keys together with this one.
        await tx.get(a)
        await strong.increment(b)
        if (seen.push(await numberAt(tx, b)) === 1) await strong.increment(a)
        if (isWriter) tx.put(c, 1)
        else await tx.get(c)
      })
      assert.deepEqual(seen, [1, 2])
    }
  })

  mistakeTest('a generator is refused as the function of a call', async (strong, store) => {
    function* plain(): Generator<number> {
      yield 1
    }
    async function* asynchronous(): AsyncGenerator<number> {
      yield 1
    }
    // A schema that drops unknown fields would turn a generator into an empty object.
    const schema = { '~standard': { version: 1, vendor: 'test', validate: () => ({ value: {} }) } } as const
    const typed = store.bucket('strong', { schema })
    for (const generator of [plain, asynchronous, plain.bind(null), () => plain(), async () => asynchronous()]) {
      const work = generator as () => never
      const calls = [
        () => strong.transaction(work),
        () => strong.update('generator', work),
        () => typed.update('generator', work),
        () => store.resolve('generator', work),
      ]
      for (const call of calls) await rejectsWith(call(), 'BAD_REQUEST', 'none', /it is a generator/)
    }
    assert.deepEqual([await strong.has('generator'), await store.has('generator')], [false, false])
    const returned = await strong.transaction((tx) => tx.get('generator').then(plain))
    assert.deepEqual([...returned], [1])
  })

  mistakeTest('random functions of a transaction apply all their writes or none (slow)', async (strong) => {
    let round = 0
    const property = fc.asyncProperty(fc.array(programs, { minLength: 1, maxLength: 3 }), (concurrent) =>
      checkPrograms(strong, `{model${round++}}`, concurrent),
    )
    await fc.assert(property, { numRuns: cases(1000) })
  })
}

// The property test. Each step of a call adds its own power of two to a counter, so the counters
// show exactly which steps have applied, and how often.

const counters = 3
const steps = fc.record({
  /** `other` is an increment by a second writer, in the first run. */
  kind: fc.constantFrom('put', 'put', 'put', 'increment', 'increment', 'get', 'other', 'other', 'throw'),
  counter: fc.nat(counters - 1),
  /** What the step awaits first: a number of resolved promises, or a timer. */
  wait: fc.constantFrom<number | 'timer'>(0, 0, 0, 1, 2, 5, 50, 'timer'),
  isAwaited: fc.constantFrom(true, true, true, true, false),
})
const programs = fc.array(steps, { maxLength: 6 })
type Step = typeof steps extends fc.Arbitrary<infer Value> ? Value : never

async function checkPrograms(strong: StrongBucket, tag: string, concurrent: readonly (readonly Step[])[]) {
  const keys = Array.from({ length: counters }, (_, counter) => `${tag}${counter}`)
  const ends = await Promise.all(concurrent.map((program, index) => runProgram(strong, keys, program, 6 * index)))
  // A commit with an unknown outcome has left before this read, which waits behind it.
  await strong.transaction((tx) => tx.put(`${tag}last`, 1))
  const totals = (await contentsOf(strong, ...keys)).map((total) => Number(total ?? 0))
  for (const [index, { outcome, refused }] of ends.entries()) {
    const program = concurrent[index]!
    const applied = (at: number): boolean => (totals[program[at]!.counter]! & (1 << (6 * index + at))) !== 0
    const writes = [...program.keys()].filter((at) => ['put', 'increment'].includes(program[at]!.kind))
    // Work that waits for a timer without being awaited may come too late, but then gets an error.
    const covered = writes.filter((at) => program[at]!.isAwaited || program[at]!.wait !== 'timer' || !refused.has(at))
    const expected = outcome === 'ok' || (outcome === 'unknown' && writes.some(applied)) ? covered : []
    assert.deepEqual(writes.filter(applied), expected, `call ${index} has the outcome ${outcome}`)
    if (program.every(({ kind, isAwaited }) => isAwaited && kind !== 'throw')) assert.equal(outcome, 'ok')
  }
  const others = ends.flatMap(({ others }) => others)
  for (const [counter, total] of totals.entries())
    assert.equal(total >> 20, others.filter((other) => other === counter).length, 'the second writer has lost nothing')
}

/** Returns the outcome, the steps that failed in the last run, and the counters that the second writer has raised. */
async function runProgram(strong: StrongBucket, keys: readonly string[], program: readonly Step[], firstBit: number) {
  const started: Promise<unknown>[] = []
  const others: number[] = []
  let refused = new Set<number>()
  let runs = 0
  const run = async (tx: Transaction): Promise<void> => {
    const [isFirstRun, failed] = [++runs === 1, new Set<number>()]
    refused = failed
    for (const [at, { kind, counter, wait, isAwaited }] of program.entries()) {
      const [key, amount] = [keys[counter]!, 1 << (firstBit + at)]
      const perform = async (): Promise<void> => {
        if (wait === 'timer') await delay(1)
        else for (let left = wait; left > 0; left--) await undefined
        if (kind === 'throw') throw new RangeError('Sold out')
        if (kind === 'other' && isFirstRun) others.push(await strong.increment(key, 1 << 20).then(() => counter))
        if (kind === 'get') await tx.get(key)
        if (kind === 'increment') tx.increment(key, amount)
        // After a read, an increment is committed as a put with a condition.
        if (kind === 'put') await tx.get(key).then(() => tx.increment(key, amount))
      }
      const work = perform()
      started.push(work.catch(() => failed.add(at)))
      if (isAwaited) await work
    }
  }
  const outcome = await strong.transaction(run).then(
    () => 'ok',
    (error) =>
      error instanceof RangeError ? 'none' : error.code === 'BAD_REQUEST' ? error.outcome : Promise.reject(error),
  )
  await Promise.all(started)
  return { outcome, refused, others }
}

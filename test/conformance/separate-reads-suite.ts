/** Transaction functions that read a key from the bucket itself. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { SunwiseError } from '../../src/base/errors.ts'
import type { CallOptions, ListedEntry, Store, StrongBucket, Transaction } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import type { SyncReads } from '../../src/index.ts'
import { rejectsWith } from '../support/errors.ts'
import { patient } from '../support/wait.ts'

const times = <Result>(count: number, call: () => Promise<Result>): Promise<Result[]> =>
  Promise.all(Array.from({ length: count }, call))
const numberAt = async (strong: StrongBucket, key: string): Promise<number> =>
  (await strong.get(key))?.json<number>() ?? 0

type Read = (strong: StrongBucket, key: string, store: Store) => Promise<number>

const numberIn = (entry: ListedEntry | undefined): number => entry?.json<number>() ?? 0
const local = (strong: StrongBucket): SyncReads => strong as StrongBucket & SyncReads

async function firstEventOf(strong: StrongBucket, key: string, values: boolean): Promise<number> {
  const ready = new AbortController()
  for await (const event of strong.watch({ key, values, signal: ready.signal, onReady: () => ready.abort() }))
    return Number(event.type === 'put')
  return 0
}

/** Each returns 1 if the key has the value 1, and 0 if it is absent. */
const readsOfAll: Record<string, Read> = {
  get: numberAt,
  'get with options': async (strong, key) => numberIn(await strong.get(key, { r: 'one', ...patient })),
  'get of another handle': async (_, key, store) => numberIn(await store.bucket('strong').get(Buffer.from(key))),
  has: async (strong, key) => Number(await strong.has(key)),
  getMany: async (strong, key) => numberIn((await strong.getMany([key]))[0]),
  batch: async (strong, key) => numberIn((await strong.batchSettled([{ op: 'get', key }]))[0].entry),
  'transaction of a list': async (strong, key) =>
    numberIn((await strong.transaction([], [{ op: 'get', key }]))[0].entry),
  'transaction of a function': (strong, key) =>
    strong.transaction(async (tx) => Number((await tx.get(key)) !== undefined)),
  'transaction with a check': (strong, key) =>
    strong.transaction([{ key, ifNoneMatch: '*' }], [{ op: 'get', key: `${key} other` }]).then(
      () => 0,
      () => 1,
    ),
  'update that changes nothing': async (strong, key) => numberIn(await strong.update(key, () => undefined)),
  list: async (strong, key) => (await Array.fromAsync(strong.list({ prefix: key }))).length,
  'list of keys': async (strong, key) =>
    (await Array.fromAsync(strong.list({ prefix: key, gte: key, lte: key, values: false }))).length,
  listPage: async (strong, key) => (await strong.listPage({ prefix: key })).entries.length,
  count: (strong, key) => strong.count({ prefix: key }),
  watch: (strong, key) => firstEventOf(strong, key, true),
  'watch of keys': (strong, key) => firstEventOf(strong, key, false),
}
const readsOfLibrary: Record<string, Read> = {
  getSync: async (strong, key) => local(strong).getSync(key)?.length ?? 0,
  getInto: async (strong, key) => Math.max(0, local(strong).getInto(key, new Uint8Array(8))),
}
const readsOf = (strong: StrongBucket): [string, Read][] =>
  Object.entries({ ...readsOfAll, ...('getSync' in strong && readsOfLibrary) })

/** Returns a function that runs its task in the present context, as another request of the application would. */
const outside = (): (<Result>(task: () => Result) => Result) => AsyncLocalStorage.snapshot()

export function separateReadsSuite(name: string, open: () => Store): void {
  const separateTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: a transaction function ${title}`, () => run(open().bucket('strong'), open()))
  }

  separateTest('runs again if a key has changed since any kind of separate read (slow)', async (strong, store) => {
    const asOther = outside()
    for (const [kind, read] of readsOf(strong)) {
      const key = `{separate by ${kind}}.`
      for (const [change, expected] of [
        [() => strong.put(key, 1), 1],
        [() => strong.delete(key), 0],
      ] as const) {
        await (expected === 1 ? strong.delete(key) : strong.put(key, 1))
        let runs = 0
        await strong.transaction(async (tx) => {
          const seen = await read(strong, key, store)
          if (++runs === 1) await asOther<Promise<unknown>>(change)
          tx.put(key, { seen })
        }, patient)
        assert.deepEqual([runs, (await strong.get(key))!.json()], [2, { seen: expected }], kind)
      }
    }
  })

  separateTest(
    'runs once without a conflict, unless its read tells nothing about the key (slow)',
    async (strong, store) => {
      for (const [kind, read] of readsOf(strong)) {
        const key = `{separate alone ${kind}}.`
        let runs = 0
        // The key is absent for the first call, and present for the second.
        for (const _ of [1, 2])
          await strong.transaction((tx) => read(strong, key, store).then(() => tx.put(key, ++runs)), patient)
        assert.equal(runs, /check|update/.test(kind) ? 4 : 2, kind)
      }
    },
  )

  separateTest('may count keys, and then write one that is new in each run', async (strong) => {
    let runs = 0
    await strong.transaction(async (tx) => tx.put(`{counted}${++runs}`, await strong.count({ prefix: '{counted}' })))
    assert.deepEqual([runs, await numberAt(strong, '{counted}1')], [1, 0])
  })

  separateTest('may write a key that its list has not reached', async (strong) => {
    await strong.batch(['a', 'b'].map((name) => ({ op: 'put', key: `unreached ${name}`, value: 1 })))
    await strong.transaction(async (tx) => {
      await strong.listPage({ prefix: 'unreached ', limit: 1 })
      tx.put('unreached b', 2)
    }, patient)
    assert.equal(await numberAt(strong, 'unreached b'), 2)
  })

  separateTest('redeems a voucher once that it checks with has', async (strong) => {
    await strong.put('voucher', 1)
    const redeem = async (tx: Transaction): Promise<boolean> => {
      const isValid = await strong.has('voucher')
      if (isValid) tx.delete('voucher')
      return isValid
    }
    assert.equal((await times(20, () => strong.transaction(redeem, patient))).filter(Boolean).length, 1)
  })

  separateTest('loses no change with a signal, a short limit or an enclosing call (slow)', async (strong) => {
    const add = (key: string, options: CallOptions): Promise<void> =>
      strong.transaction(async (tx) => tx.put(key, await delay(20, (await numberAt(strong, key)) + 1)), options)
    const { signal } = new AbortController()
    await Promise.all([
      times(15, () => add('separate signal', { ...patient, signal })),
      times(15, () => strong.transaction(() => add('separate inner', patient), { ...patient, signal })),
    ])
    assert.deepEqual([await numberAt(strong, 'separate signal'), await numberAt(strong, 'separate inner')], [15, 15])

    const outcomes = await times(30, () =>
      add('separate short', { timeoutMs: 300 }).then(
        () => 'stored',
        ({ outcome }: SunwiseError) => outcome,
      ),
    )
    const countOf = (outcome: string): number => outcomes.filter((each) => each === outcome).length
    const total = await numberAt(strong, 'separate short')
    assert.ok(
      countOf('none') > 0 && total >= countOf('stored') && total <= 30 - countOf('none'),
      `${total}: ${outcomes}`,
    )
  })

  test(`${name}: updates that read their key separately lose no change`, async () => {
    const [strong, key] = [open().bucket('strong'), 'separate update']
    await times(20, () => strong.update(key, async () => (await numberAt(strong, key)) + 1, patient))
    assert.equal(await numberAt(strong, key), 20)
  })

  separateTest('that writes what it has read separately loses no change (slow)', async (strong, store) => {
    const reads: Record<string, (key: string, tx: Transaction) => Promise<number>> = {
      get: (key) => numberAt(strong, key),
      bytes: async (key) => (await store.bucket<number>('strong').get(Buffer.from(key)))?.content ?? 0,
      getMany: async (key) => (await strong.getMany(['other', key]))[1]?.json<number>() ?? 0,
      batch: async (key) => (await strong.batch([{ op: 'get', key }]))[0].entry?.json<number>() ?? 0,
      'before tx.get': (key, tx) => numberAt(strong, key).finally(() => tx.get(key)),
    }
    for (const [kind, read] of Object.entries(reads)) {
      const key = `separate ${kind}`
      await times(50, () => strong.transaction(async (tx) => tx.put(key, (await read(key, tx)) + 1), patient))
      assert.equal(await numberAt(strong, key), 50, kind)
    }
  })

  separateTest('with a separate read loses no change of an update beside it (slow)', async (strong) => {
    const key = 'separate mixed'
    await times(30, () =>
      Promise.all([
        strong.transaction(async (tx) => tx.put(key, (await numberAt(strong, key)) + 1), patient),
        strong.transaction(async (tx) => tx.put(key, ((await tx.get(key))?.json<number>() ?? 0) + 1), patient),
        strong.update<number>(key, (old = 0) => old + 1, patient),
      ]),
    )
    assert.equal(await numberAt(strong, key), 90)
  })

  separateTest('that creates, deletes or increments after a separate read decides once', async (strong) => {
    const key = 'separate once'
    const winnersOf = async (decide: (tx: Transaction) => Promise<unknown>): Promise<number> =>
      (await times(5, () => strong.transaction(decide, patient))).filter((result) => result !== false).length
    assert.equal(await winnersOf(async (tx) => !(await strong.has(key)) && tx.put(key, 1)), 1)
    assert.equal(await winnersOf(async (tx) => (await numberAt(strong, key)) < 3 && tx.increment(key)), 2)
    assert.equal(await winnersOf(async (tx) => (await numberAt(strong, key)) > 0 && tx.delete(key)), 1)
  })

  separateTest('runs once if it has also written the key separately', async (strong) => {
    const key = 'separate own'
    const writes: (() => Promise<unknown>)[] = [
      () => strong.put(key, 1),
      () => strong.delete(key),
      () => strong.increment(key),
      () => strong.touch(key, 60_000),
      () => strong.update(key, () => 1),
      () => strong.batch([{ op: 'put', key, value: 1 }]),
      () => strong.clear({ prefix: key }),
      () => strong.transaction([], [{ op: 'put', key, value: 1 }]),
      () => strong.transaction(async (tx) => tx.put(key, await numberAt(strong, key))),
    ]
    for (const write of writes) {
      let runs = 0
      await strong.transaction(async (tx) => {
        runs++
        await strong.get(key)
        await write()
        tx.put(key, 7)
      })
      assert.deepEqual([runs, await numberAt(strong, key)], [1, 7], String(write))
    }
  })

  separateTest('runs once if it reads another key, another bucket, or after its write', async (strong, store) => {
    const [key, other, asOther] = ['{unchecked}a', '{unchecked}b', outside()]
    await store.put(key, 1)
    let runs = 0
    await strong.transaction(async (tx) => {
      runs++
      await Promise.all([store.get(key), strong.get(other)])
      tx.put(key, 7)
      await strong.get(key)
      await asOther(() => Promise.all([strong.increment(key), strong.increment(other)]))
    })
    assert.deepEqual([runs, await numberAt(strong, key)], [1, 7])
  })

  separateTest('may read as many keys separately as it may write', async (strong) => {
    const keys = Array.from({ length: Limits.transactionOperationsMax }, (_, index) => `{separate}${index}`)
    await strong.transaction(async (tx) => {
      await strong.getMany(keys)
      for (const key of keys) tx.put(key, 1)
    })
    assert.equal(await numberAt(strong, keys.at(-1)!), 1)
  })

  separateTest('checks its read in every run, also for an increment', async (strong) => {
    const [key, asOther] = ['separate busy', outside()]
    let runs = 0
    await strong.transaction(async (tx) => {
      await strong.get(key)
      if (++runs < 5) await asOther(() => strong.increment(key))
      tx.increment(key, 100)
    }, patient)
    assert.deepEqual([runs, await numberAt(strong, key)], [5, 104])
  })

  separateTest('that never wins fails with an error that names its separate read (slow)', async (strong) => {
    const [key, asOther] = ['separate lost', outside()]
    const lose = (options: CallOptions, onRepeat?: () => void): Promise<void> => {
      let runs = 0
      return strong.transaction(async (tx) => {
        if (++runs > 1) onRepeat?.()
        await strong.has(key)
        await asOther(() => strong.increment(key))
        tx.put(key, -1)
      }, options)
    }
    const message = /'separate lost' after a separate read with has/
    const controller = new AbortController()
    await rejectsWith(
      lose({ ...patient, signal: controller.signal }, () => controller.abort()),
      'ABORTED',
      'none',
      message,
    )
    await assert.rejects(lose({ timeoutMs: 1000 }), { code: /^(PRECONDITION_FAILED|TIMEOUT)$/, message })
    assert.ok((await numberAt(strong, key)) > 0)
  })

  separateTest('lets an update of its key pass while it has its turn', async (strong) => {
    const [key, asOther] = ['separate held', outside()]
    let runs = 0
    await strong.transaction(async (tx) => {
      const seen = await numberAt(strong, key)
      if (++runs < 3) await asOther(() => strong.update<number>(key, (old = 0) => old + 1, patient))
      tx.put(key, seen + 10)
    }, patient)
    assert.deepEqual([runs, await numberAt(strong, key)], [3, 12])
  })
}

/** Transaction functions that read a key from the bucket itself. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { CallOptions, Store, StrongBucket, Transaction } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { patient } from '../support/wait.ts'

const times = <Result>(count: number, call: () => Promise<Result>): Promise<Result[]> =>
  Promise.all(Array.from({ length: count }, call))
const numberAt = async (strong: StrongBucket, key: string): Promise<number> =>
  (await strong.get(key))?.json<number>() ?? 0

/** Returns a function that runs its task in the present context, as another request of the application would. */
const outside = (): (<Result>(task: () => Result) => Result) => AsyncLocalStorage.snapshot()

export function separateReadsSuite(name: string, open: () => Store): void {
  const separateTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: a transaction function ${title}`, () => run(open().bucket('strong'), open()))
  }

  /** Runs a transaction whose key another request increments after each read, and returns the number of runs. */
  async function runsAgainstWriter(
    strong: StrongBucket,
    key: string,
    write: (tx: Transaction) => unknown,
    options: CallOptions = patient,
  ): Promise<number> {
    const asOther = outside()
    let runs = 0
    await strong.transaction(async (tx) => {
      runs++
      await strong.get(key)
      await asOther(() => strong.increment(key))
      await write(tx)
    }, options)
    return runs
  }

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

  separateTest('commits after a bounded number of runs if the key is written constantly (slow)', async (strong) => {
    const key = 'separate busy'
    const put = (tx: Transaction): void => tx.put(key, -1)
    assert.equal(await runsAgainstWriter(strong, key, (tx) => tx.increment(key, 100)), 2)
    assert.equal(await numberAt(strong, key), 102)
    const { signal } = new AbortController()
    assert.ok((await runsAgainstWriter(strong, key, put, { ...patient, signal })) <= 3)
    const slowPut = (tx: Transaction): Promise<void> => delay(500).then(() => put(tx))
    assert.equal(await runsAgainstWriter(strong, key, slowPut, { ...patient, signal }), 1)
    assert.equal(await runsAgainstWriter(strong, key, put, { timeoutMs: 600_000 }), 16)
    assert.equal(await numberAt(strong, key), -1)
  })

  separateTest('ends its check in time for a short signal, and for an enclosing call (slow)', async (strong) => {
    // One after another, 100 of these would need ten seconds.
    const inner = (options?: CallOptions): Promise<void> =>
      strong.transaction(async (tx) => {
        await strong.get('separate inner')
        await delay(100)
        tx.put('separate inner', 1)
      }, options)
    let outers = 0
    await times(100, () => strong.transaction(() => inner()))
    await times(100, () => strong.update(`separate outer ${outers++}`, () => inner(), { timeoutMs: 4000 }))
    let runs = 0
    const { signal } = new AbortController()
    const slow = (tx: Transaction) =>
      strong.get('separate short').then(() => delay(250, tx.put('separate short', ++runs)))
    await times(3, () => strong.transaction(slow, { signal }))
    assert.equal(runs, 3)
  })

  separateTest('commits without the check after half of its time limit (slow)', async (strong) => {
    const key = 'separate slow'
    const slowPut = (tx: Transaction): Promise<void> => delay(600).then(() => tx.put(key, -1))
    assert.ok((await runsAgainstWriter(strong, key, slowPut, { timeoutMs: 3000 })) <= 3)
    // One after another, these would need twice their time limit.
    const readAndPut = (tx: Transaction): Promise<void> => strong.get(key).then(() => slowPut(tx))
    await times(10, () => strong.transaction(readAndPut, { timeoutMs: 3000 }))
    assert.equal(await numberAt(strong, key), -1)
  })
}

/** Tests of transactions that are functions. The library, the client and a cluster must all pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import * as v from 'valibot'
import type { StandardSchema, Store, StrongBucket, Transaction } from '../../src/client/api/store.ts'
import { Limits } from '../../src/config.ts'
import { ofAnyKind } from '../support/buckets.ts'
import { rejectsWith } from '../support/errors.ts'

const hourMs = 3_600_000
const numberAt = async (tx: Transaction, key: string): Promise<number> => (await tx.get(key))?.json<number>() ?? 0
const times = <Result>(count: number, call: (index: number) => Promise<Result>): Promise<Result[]> =>
  Promise.all(Array.from({ length: count }, (_, index) => call(index)))

async function contentsOf(strong: StrongBucket, ...keys: string[]): Promise<unknown[]> {
  return (await strong.getMany(keys)).map((entry) => entry?.content)
}

/** `tier` ends each title, such as ` (slow)`. */
export function transactionSuite(name: string, open: () => Promise<Store>, tier = ''): void {
  const transactionTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: a transaction function ${title}${tier}`, async () => {
      const store = await open()
      await run(store.bucket('strong'), store)
    })
  }

  transactionTest('that polls a key lets timers run', async (strong) => {
    const written = delay(1).then(() => strong.put('{poll}a', 1))
    const missing = new Error('The key has no value yet')
    const read = async (tx: Transaction): Promise<void> => {
      if ((await tx.get('{poll}a')) === undefined) throw missing
    }
    let polls = 0
    while ((await strong.transaction(read).catch((error: unknown) => error)) === missing) assert.ok(++polls < 20_000)
    await written
  })

  transactionTest('that reads one key is refused for a wrong key or kind of bucket', async (strong, store) => {
    const ofAvailable = ofAnyKind(store).transaction((tx) => tx.get('k'))
    await rejectsWith(ofAvailable, 'NEEDS_STRONG_BUCKET', 'none')
    const key = Uint8Array.of(0xff, 0xff, 0, 1)
    await assert.rejects(
      strong.transaction((tx) => tx.get(key)),
      { code: 'BAD_KEY', message: /transaction failed on the key/ },
    )
  })

  transactionTest('sees its own writes, commits them together, and returns its result', async (strong) => {
    await strong.batch(['a', 'b', 'c'].map((key) => ({ op: 'put', key: `{own}${key}`, value: 5 })))
    const keys = ['a', 'b', 'c', 'd', 'e', 'f'].map((key) => `{own}${key}`)
    const expected = ['five', undefined, 8, null, 3, 1]
    const seen = await strong.transaction(async ({ get, getMany, put, increment, delete: remove }) => {
      const before = get('{own}a')
      put('{own}a', 'five')
      remove('{own}b')
      increment('{own}c')
      increment('{own}c', 2)
      put('{own}d', null)
      put('{own}e', 1)
      increment(Buffer.from('{own}e'), 2)
      remove('{own}f')
      increment('{own}f')
      assert.deepEqual(await contentsOf(strong, '{own}a', '{own}e'), [5, undefined])
      return [await before, ...(await getMany(keys))].map((value) => value?.content)
    })
    assert.deepEqual([seen, await contentsOf(strong, ...keys)], [[5, ...expected], expected])
    assert.equal(await strong.transaction(() => 'nothing'), 'nothing')
  })

  transactionTest('runs again if a key that it read has changed, appeared or vanished', async (strong) => {
    const changes: (() => Promise<unknown>)[] = [
      () => strong.put('{again}read', 1),
      () => strong.put('{again}read', 2),
      () => strong.delete('{again}read'),
    ]
    for (const target of ['{again}copy', '{again}read']) {
      for (const [index, change] of changes.entries()) {
        await (index === 0 ? strong.delete('{again}read') : strong.put('{again}read', 1))
        const seen: number[] = []
        await strong.transaction(async (tx) => {
          if (seen.push(await numberAt(tx, '{again}read')) === 1) await change()
          tx.put(target, `saw ${seen.at(-1)}`)
        })
        assert.deepEqual([seen.length, await contentsOf(strong, target)], [2, [`saw ${[1, 2, 0][index]}`]])
      }
    }
  })

  transactionTest('never sees a mixed state, even if it only reads, throws, or catches errors', async (strong) => {
    const move = () =>
      strong.transaction((tx) => {
        tx.increment('{sum}a', -1)
        tx.increment('{sum}b', 1)
      })
    for (const ending of ['return', 'throw', 'catch']) {
      let runs = 0
      const result = strong.transaction(async (tx) => {
        const first = await numberAt(tx, '{sum}a')
        if (++runs === 1) await move()
        const second = numberAt(tx, '{sum}b')
        const sum = first + (await (ending === 'catch' ? second.catch(() => 100) : second))
        if (ending === 'throw') throw sum
        return sum
      })
      assert.deepEqual([await result.catch((thrown) => thrown), runs], [0, 2], ending)
    }
  })

  transactionTest('writes nothing if it throws, or if one of its calls is refused', async (strong, store) => {
    await strong.put('{no}text', 'text')
    const many = Array.from({ length: Limits.transactionOperationsMax }, (_, index) => `{no}${index}`)
    const refusals: [(tx: Transaction) => unknown, Parameters<typeof rejectsWith>[1], RegExp][] = [
      [(tx) => tx.get('{other}a'), 'CROSS_SLOT', /'\{other\}a' in one transaction with '\{no\}written'/],
      [(tx) => tx.delete('untagged'), 'CROSS_SLOT', /same tag/],
      [(tx) => tx.getMany(many), 'REQUEST_TOO_LARGE', /at most 256 keys/],
      [(tx) => tx.get(''), 'BAD_KEY', /0 bytes/],
      [(tx) => tx.put('{no}a', undefined as never), 'BAD_REQUEST', /undefined/],
      [(tx) => tx.put('{no}a', 1, { ifMatch: '*' } as never), 'BAD_REQUEST', /ifMatch/],
      [(tx) => tx.put('{no}a', 1, { ttlMs: -1 }), 'BAD_TTL', /./],
      [(tx) => tx.increment('{no}a', 0.5), 'BAD_REQUEST', /safe integer/],
      [(tx) => tx.increment('{no}text'), 'NOT_AN_INTEGER', /\{no\}text/],
      [(tx) => tx.get('{no}text').then(() => tx.increment('{no}text')), 'NOT_AN_INTEGER', /\{no\}text/],
    ]
    for (const [refused, code, message] of refusals) {
      const call = strong.transaction(async (tx) => {
        tx.put('{no}written', 1)
        await (async () => refused(tx))().catch(() => {})
      })
      await rejectsWith(call, code, 'none', message)
    }
    const thrown = strong.transaction((tx) => {
      tx.put('{no}written', 1)
      throw new RangeError('Sold out')
    })
    await assert.rejects(thrown, RangeError)
    const early = strong.transaction((tx) => {
      tx.put('{no}written', 1)
      void tx.get('{no}a')
    })
    await rejectsWith(early, 'BAD_REQUEST', 'none', /Await every get/)
    const ended = await strong.transaction((tx) => tx)
    assert.throws(() => ended.put('{no}written', 1), { code: 'BAD_REQUEST', message: /function has ended/ })
    await rejectsWith(ended.get('{no}a'), 'BAD_REQUEST', 'none', /function has ended/)
    assert.equal(await strong.has('{no}written'), false)
    for (const use of [(tx: Transaction) => tx.get('a'), (tx: Transaction) => tx.put('a', 1)])
      await rejectsWith(ofAnyKind(store).transaction(use), 'NEEDS_STRONG_BUCKET', 'none')
    await strong.transaction(async (tx) => {
      await tx.getMany(many)
      for (const key of many) tx.put(key, 1)
    })
    assert.deepEqual(new Set(await contentsOf(strong, ...many)), new Set([1]))
  })

  transactionTest('reads the keys of its earlier runs at once, so that it ends beside a writer', async (strong) => {
    const keys = Array.from({ length: 12 }, (_, index) => `{long}${index}`)
    let runs = 0
    const sum = await strong.transaction(async (tx) => {
      assert.ok(++runs <= keys.length + 1, 'each run gets further, except the second, which asks for fresh values')
      let sum = 0
      for (const [index, key] of keys.entries()) {
        // Moves 1 from the first key to the last one before any second request. The first is then outdated.
        if (index === 1) {
          const operations = [keys[0]!, keys.at(-1)!].map((key, at) => ({
            op: 'increment' as const,
            key,
            by: at || -1,
          }))
          await strong.transaction([], operations)
        }
        sum += await numberAt(tx, key)
      }
      return sum
    })
    assert.deepEqual([sum, runs], [0, keys.length + 1])
  })

  transactionTest('checks only the keys that its last run has asked for', async (strong) => {
    let runs = 0
    await strong.transaction(async (tx) => {
      tx.put('{unused}copy', await numberAt(tx, '{unused}a'))
      if (++runs === 1) await tx.get('{unused}b')
      await strong.increment('{unused}b')
    })
    assert.equal(runs, 2)
  })

  transactionTest('applies min and max as increment() does', async (strong) => {
    const [stock, sold] = ['{min}stock', '{min}sold']
    type Steps = (tx: Transaction) => unknown
    const results: [Steps, number | 'refused'][] = [
      [(tx) => tx.increment(stock, -2, { min: 0 }), 0],
      [(tx) => tx.increment(stock, -3, { min: 0 }), 'refused'],
      [(tx) => tx.increment(stock, 1, { max: 2 }), 'refused'],
      [(tx) => tx.increment(stock, 1, { min: 10 }), 3],
      [(tx) => [tx.increment(stock, -3, { min: 0 }), tx.increment(stock, 5)], 'refused'],
      [(tx) => [tx.increment(stock, 5), tx.increment(stock, -7, { min: 0 })], 0],
      [(tx) => [tx.increment(stock, -1), tx.increment(stock, -2, { min: 0 })], 'refused'],
      [(tx) => [tx.increment(stock, -3, { min: 0 }), tx.put(stock, 9)], 'refused'],
      [(tx) => [tx.increment(stock, -3, { min: 0 }), tx.delete(stock)], 'refused'],
    ]
    for (const isRead of [false, true]) {
      for (const [steps, result] of results) {
        await strong.batch([stock, sold].map((key) => ({ op: 'put', key, value: 2 })))
        const call = strong.transaction(async (tx) => {
          if (isRead) await tx.get(stock)
          tx.increment(sold)
          steps(tx)
        })
        await (result === 'refused' ? rejectsWith(call, 'OUT_OF_BOUNDS', 'none', /\{min\}stock/) : call)
        assert.deepEqual(await contentsOf(strong, stock, sold), result === 'refused' ? [2, 2] : [result, 3], `${steps}`)
      }
    }
    const unbounded = strong.transaction((tx) => tx.increment(stock, -1, { min: undefined as never }))
    await rejectsWith(unbounded, 'BAD_REQUEST', 'none', /min/)
    // The first run would take more than there is, but its price is outdated.
    await strong.put('{min}price', 100)
    await strong.transaction(async (tx) => {
      const price = await numberAt(tx, '{min}price')
      if (price === 100) await strong.put('{min}price', 1)
      tx.increment(stock, -price, { min: 0 })
    })
    assert.deepEqual(await contentsOf(strong, stock), [1])
  })

  transactionTest('gives all keys with one time to live the same expiry', async (strong) => {
    const keys = Array.from({ length: Limits.transactionOperationsMax }, (_, index) => `{together}${index}`)
    // Only a commit during which the clock advances could differ.
    for (let round = 0; round < 4; round++) {
      await strong.transaction((tx) => {
        for (const key of keys) tx.put(key, 1, { ttlMs: hourMs })
      })
      assert.equal(new Set((await strong.getMany(keys)).map((entry) => entry!.expiresAtMs)).size, 1)
    }
  })

  transactionTest('keeps the expiry and the content type of a key that it has read', async (strong) => {
    const keys = ['{ttl}read', '{ttl}unread', '{ttl}changed', '{ttl}counter']
    const expiresAtMs = Date.now() + hourMs
    for (const key of keys) await strong.put(key, '1', { expiresAtMs, contentType: 'text/csv' })
    await strong.transaction(async (tx) => {
      await tx.getMany(['{ttl}read', '{ttl}changed', '{ttl}counter'])
      tx.put('{ttl}read', '2')
      tx.put('{ttl}unread', '2')
      tx.put('{ttl}changed', '2', { expiresAtMs: expiresAtMs + 1 })
      tx.increment('{ttl}counter', 1, { ttlMs: 1 })
      tx.increment('{ttl}new', 1, { expiresAtMs })
      assert.equal((await tx.get('{ttl}read'))!.expiresAtMs, expiresAtMs)
    })
    assert.deepEqual(
      (await strong.getMany([...keys, '{ttl}new'])).map((entry) => [entry!.expiresAtMs, entry!.contentType]),
      [
        [expiresAtMs, 'text/csv'],
        [undefined, 'text/plain; charset=utf-8'],
        [expiresAtMs + 1, 'text/csv'],
        [expiresAtMs, 'application/json'],
        [expiresAtMs, 'application/json'],
      ],
    )
  })

  transactionTest(
    'checks its reads and writes with the schema, and keeps fields that it drops',
    async (strong, store) => {
      const now: StandardSchema<{ count: number }> = v.object({ count: v.number() })
      const later: typeof now = {
        '~standard': { version: 1, validate: (value) => delay(1).then(() => now['~standard'].validate(value)) },
      }
      for (const schema of [now, later]) {
        const typed = store.bucket('strong', { schema })
        await strong.put('{typed}a', { count: 1, hidden: true })
        await strong.put('{typed}bad', 'text')
        const seen = await typed.transaction(async (tx) => {
          tx.put('{typed}a', { count: (await tx.get('{typed}a'))!.content.count + 1 })
          return (await tx.get('{typed}a'))!.content
        })
        assert.deepEqual([seen, await contentsOf(strong, '{typed}a')], [{ count: 2 }, [{ count: 2, hidden: true }]])
        const invalid = typed.transaction((tx) => {
          tx.delete('{typed}a')
          tx.put('{typed}b', { count: 'many' as never })
        })
        await rejectsWith(invalid, 'INVALID_VALUE', 'none')
        await rejectsWith(
          typed.transaction((tx) => tx.get('{typed}bad')),
          'INVALID_STORED_VALUE',
          'none',
        )
        assert.equal(await strong.has('{typed}a'), true)
      }
    },
  )

  transactionTest('ends at its time limit or its signal, and then writes nothing', async (strong) => {
    const controller = new AbortController()
    const { promise: gate, resolve: open } = Promise.withResolvers<void>()
    const late = async (tx: Transaction): Promise<void> => {
      tx.put('{late}a', 1)
      await gate
    }
    const aborted = rejectsWith(strong.transaction(late, { signal: controller.signal }), 'ABORTED', 'none')
    await rejectsWith(strong.transaction(late, { timeoutMs: 20 }), 'TIMEOUT', 'none', /The transaction failed/)
    controller.abort()
    await aborted
    open()
    await rejectsWith(strong.transaction(late, { signal: controller.signal }), 'ABORTED', 'none')
    await rejectsWith(strong.transaction(late, { timeoutMs: 0 }), 'BAD_TIMEOUT', 'none')
    await rejectsWith(strong.transaction(late, { idempotencyKey: 'a' } as never), 'BAD_REQUEST', 'none')
    await strong.put('{late}b', 1)
    assert.equal(await strong.has('{late}a'), false)
  })

  transactionTest('takes turns with those that change the same record, and with updates', async (strong) => {
    let runs = 0
    const counts = await times(100, (index) =>
      index % 10 === 9
        ? strong.update<number>('{hot}record', (count = 0) => count + 1).then(({ content }) => content)
        : strong.transaction(async (tx) => {
            runs++
            const count = await numberAt(tx, '{hot}record')
            await tx.get('{hot}setting')
            tx.put('{hot}record', count + 1)
            tx.delete(`{hot}index:${count}`)
            tx.increment('{hot}changes')
            return count + 1
          }),
    )
    assert.deepEqual([new Set(counts).size, await contentsOf(strong, '{hot}record', '{hot}changes')], [100, [100, 90]])
    assert.ok(runs <= 2 * 90, `${runs} runs`)
  })

  transactionTest('repeats once at most, although each change reads another index entry', async (strong) => {
    let runs = 0
    const change = async (tx: Transaction): Promise<void> => {
      runs++
      const version = await numberAt(tx, '{moving}record')
      await tx.get(`{moving}index:${version % 3}`)
      tx.delete(`{moving}index:${version % 3}`)
      tx.put(`{moving}index:${(version + 1) % 3}`, '')
      tx.put('{moving}record', version + 1)
    }
    await times(5, async () => {
      for (let round = 0; round < 6; round++) await strong.transaction(change)
    })
    assert.deepEqual(await contentsOf(strong, '{moving}record'), [30])
    assert.ok(runs <= 2 * 30, `${runs} runs`)
  })

  transactionTest('runs again beside the others if a key has changed that they all only read', async (strong) => {
    const [allHaveRead, allRepeat] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const changed = allHaveRead.promise.then(() => strong.put('{shared}setting', 1))
    let [reads, repeats] = [0, 0]
    await times(5, (index) =>
      strong.transaction(async (tx) => {
        if ((await numberAt(tx, '{shared}setting')) === 0) {
          if (++reads === 5) allHaveRead.resolve()
          await changed
        } else if (++repeats > 1) {
          // The first repeat shows that the setting is not written. All others must then overlap.
          if (repeats === 5) allRepeat.resolve()
          await allRepeat.promise
        }
        tx.put(`{shared}${index}`, 1)
      }),
    )
    assert.deepEqual([reads, repeats], [5, 5])
  })

  transactionTest('does not wait for one that has the turn of another record of the tag', async (strong) => {
    const change = async (tx: Transaction, key: string): Promise<void> => {
      await tx.get('{apart}setting')
      tx.put(key, (await numberAt(tx, key)) + 1)
      tx.increment('{apart}changes')
    }
    let [runs, otherRuns] = [0, 0]
    await strong.transaction(async (tx) => {
      await change(tx, '{apart}held')
      if (++runs === 1) return void (await strong.put('{apart}held', 5))
      await times(20, (index) =>
        strong.transaction((other) => change(other, `{apart}${index}`).then(() => otherRuns++)),
      )
    })
    assert.deepEqual([otherRuns, await contentsOf(strong, '{apart}held', '{apart}changes')], [20, [6, 21]])
  })

  transactionTest('makes increments of a counter wait once they have made it run again', async (strong) => {
    let runs = 0
    let increment: Promise<void> | undefined
    await strong.transaction(async (tx) => {
      tx.put('{report}copy', await numberAt(tx, '{report}count'))
      increment = strong.transaction((other) => other.increment('{report}count'))
      await (++runs === 1 ? increment : strong.put('{report}delay', 1))
    })
    await increment
    assert.deepEqual([runs, await contentsOf(strong, '{report}copy', '{report}count')], [2, [1, 2]])
  })

  transactionTest('keeps the sum of transfers in all directions', async (strong) => {
    const accounts = ['a', 'b', 'c', 'd'].map((key) => `{ring}${key}`)
    await times(48, (index) =>
      strong.transaction(async (tx) => {
        const [from, to] = [accounts[index % 4]!, accounts[(index + 1 + (index % 3)) % 4]!]
        tx.put(from, (await numberAt(tx, from)) - 1)
        tx.put(to, (await numberAt(tx, to)) + 1)
      }),
    )
    assert.deepEqual(await contentsOf(strong, ...accounts), [0, 0, 0, 0])
  })
}

/** Stored integers and decimals that a JavaScript number rounds. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as v from 'valibot'
import type { Store, StrongBucket } from '../../src/client/api/store.ts'
import { rejectsWith } from '../support/errors.ts'

type Post = { readonly likes: number }

const json = { contentType: 'application/json' }
const id = '1234567890123456789'
const decimal = '1234.123456789012345678'
const liked = (post: unknown): Post => ({ ...(post as Post), likes: (post as Post).likes + 1 })

type Change = (store: Store, key: string, next: (value: never) => unknown) => Promise<unknown>

const anything = { schema: v.looseObject({ likes: v.number(), id: v.optional(v.number()) }) }

/** Each replaces the stored value by the result of `next`. */
const changes: Record<string, Change> = {
  update: (store, key, next) => store.bucket('strong').update(key, next as never),
  resolve: (store, key, next) => store.bucket('strong').resolve(key, ([old]) => next(old as never) as Post),
  content: (store, key, next) =>
    store.bucket('strong').transaction(async (tx) => tx.put(key, next((await tx.get(key))!.content as never) as Post)),
  json: (store, key, next) =>
    store
      .bucket('strong')
      .transaction(async (tx) => tx.put(key, next((await tx.get(key))!.json<never>()) as Post, json)),
  'separate read': (store, key, next) =>
    store
      .bucket('strong')
      .transaction(async (tx) => tx.put(key, next((await store.bucket('strong').get(key))!.json<never>()) as Post)),
  schema: (store, key, next) => store.bucket('strong', anything).update(key, next as never),
  'schema and separate read': (store, key, next) => {
    const typed = store.bucket('strong', anything)
    return typed.transaction(async (tx) => tx.put(key, next((await typed.get(key))!.content as never) as Post))
  },
}

export function longIntegersSuite(name: string, open: () => Store): void {
  const integerTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, () => run(open().bucket('strong'), open()))
  }

  integerTest('a change of a value keeps the digits of its other numbers (slow)', async (strong, store) => {
    const integers = [id, '1234567890123456790', '-9007199254740993', `1${'0'.repeat(30)}`]
    const decimals = [decimal, `${decimal}9`, '0.30000000000000004', '19.90', '2.0', '1E3', '1e-400', '-0', '-0.0']
    const postWith = (likes: number): string =>
      `{"likes":${likes},"id":${id},"eth":${decimal},"all":[${integers},{"in":[${decimals}]}],"note":"\\":1.0,"}`
    const dropping: Change = (_, key, next) =>
      store.bucket('strong', { schema: v.object({ likes: v.number() }) }).update(key, next as never)
    for (const [kind, change] of Object.entries({ ...changes, dropping })) {
      const key = `long ${kind}`
      await strong.put(key, postWith(1), json)
      await Promise.all([1, 2, 3].map(() => change(store, key, liked)))
      assert.equal((await strong.get(key))!.text(), postWith(4), kind)
    }
    assert.equal((await strong.get('long update'))!.json<{ id: number }>().id, Number(id))
  })

  integerTest(
    'a long integer is a bigint in a function, and arithmetic on a decimal rounds (slow)',
    async (strong, store) => {
      type Account = { readonly id: number; readonly eth: number }
      const stored = `{"likes":1,"id":2000000000000000001,"eth":${decimal}}`
      for (const [kind, change] of Object.entries(changes)) {
        const key = `debit ${kind}`
        await strong.put(key, stored, json)
        await assert.rejects(
          change(store, key, (old: Account) => ({ ...old, id: old.id - 50 })),
          TypeError,
          kind,
        )
        assert.equal((await strong.get(key))!.text(), stored)
        await change(store, key, (old: Account) => ({ ...old, id: BigInt(old.id) - 50n, eth: old.eth + 1 }))
        assert.equal(
          (await strong.get(key))!.text(),
          `{"likes":1,"id":1999999999999999951,"eth":${Number(decimal) + 1}}`,
          kind,
        )
      }
    },
  )

  integerTest('a schema that moves or converts a long integer keeps its digits, or fails', async (strong, store) => {
    const renamed = v.pipe(
      v.object({ old: v.optional(v.array(v.number())), ids: v.optional(v.array(v.string())) }),
      v.transform(({ old, ids }) => ({ old: undefined, ids: ids ?? old!.map(String) })),
    )
    const typed = store.bucket('strong', { schema: renamed })
    await strong.put('long renamed', `{"old":[${id}]}`, json)
    assert.deepEqual((await typed.update('long renamed', (old) => old!)).content.ids, [id])
    await strong.put('long renamed', `{"old":[${id},1234567890123456790]}`, json)
    await rejectsWith(
      typed.update('long renamed', (old) => old!),
      'INTEGER_OVERFLOW',
      'none',
      /same number/,
    )
  })

  integerTest('a long integer that a change turns into a string keeps its digits', async (strong) => {
    const asText = (post: unknown) => ({ ...(post as object), id: String((post as { id: number }).id) })
    await strong.put('long to text', `{"id":${id}}`, json)
    assert.equal((await strong.update('long to text', asText)).text(), `{"id":"${id}"}`)
    const beside = `{"likes":1,"id":${id},"other":"${Number(id)}"}`
    await strong.put('long beside text', beside, json)
    assert.equal((await strong.update('long beside text', liked)).text(), beside.replace(':1,', ':2,'))
  })

  integerTest('a long integer keeps its digits in another place, key or sibling', async (strong, store) => {
    await strong.put('{long}a', `{"id":${id},"eth":${decimal}}`)
    await strong.transaction(async (tx) => tx.put('{long}b', Object.values((await tx.get('{long}a'))!.json<object>())))
    assert.equal((await strong.get('{long}b'))!.text(), `[${id},${decimal}]`)
    await store
      .bucket('strong', { schema: v.array(v.number()) })
      .put('{long}c', (await strong.get('{long}b'))! as never)
    assert.equal((await strong.get('{long}c'))!.text(), `[${id},${decimal}]`)

    const { context } = await store.put('long siblings', [])
    for (const own of [id, '9007199254740993'])
      await store.put('long siblings', `[${own}]`, { ...json, context: context! })
    const merged = await store.resolve<bigint[]>('long siblings', (lists) => lists.flat().sort((a, b) => Number(a - b)))
    assert.equal(merged.text(), `[9007199254740993,${id}]`)
  })

  integerTest('a transaction counts with the bigint of a long counter, but not with a number', async (strong) => {
    const key = 'long counter'
    await strong.put(key, '9007199254740993', json)
    const asNumber = strong.transaction(async (tx) => tx.put(key, (await tx.get(key))!.json<number>() + 1))
    await assert.rejects(asNumber, TypeError)
    await strong.transaction(async (tx) => tx.put(key, (await tx.get(key))!.json<bigint>() - 1n))
    assert.equal((await strong.get(key))!.text(), '9007199254740992')
  })

  integerTest('an instance with only private fields is refused', async (strong) => {
    class Money {
      readonly #cents = 5
      format(): string {
        return `${this.#cents} cents`
      }
    }
    class Price extends Money {}
    class Shown extends Money {
      toJSON(): string {
        return this.format()
      }
    }
    const hidden = new WeakMap<object, number>()
    class Compiled {
      constructor() {
        hidden.set(this, 5)
      }
    }
    class Filter {
      declare color?: string
      describe(): string {
        return this.color ?? this.#fallback()
      }
      get isEmpty(): boolean {
        return this.color === undefined
      }
      #fallback(): string {
        return `color: #fff`
      }
    }
    for (const value of [new Money(), new Price(), new Compiled(), { prices: [new Money()] }]) {
      await rejectsWith(strong.put('private', value), 'BAD_REQUEST', 'none', /without public fields or toJSON/)
      await rejectsWith(
        strong.update('private', () => value),
        'BAD_REQUEST',
        'none',
      )
    }
    await strong.put('private', [new Shown(), new Filter(), Object.create(null)])
    assert.equal((await strong.get('private'))!.text(), '["5 cents",{},{}]')
  })
}

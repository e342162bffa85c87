/** Stored integers that a JavaScript number rounds. The library and the client must both pass. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as v from 'valibot'
import type { Store, StrongBucket } from '../../src/client/api/store.ts'
import { rejectsWith } from '../support/errors.ts'

type Post = { readonly likes: number }

const json = { contentType: 'application/json' }
const id = '1234567890123456789'
const liked = (post: unknown): Post => ({ ...(post as Post), likes: (post as Post).likes + 1 })

/** Each raises `likes` of the stored post. */
const changes: Record<string, (strong: StrongBucket, key: string, store: Store) => Promise<unknown>> = {
  update: (strong, key) => strong.update(key, liked),
  resolve: (strong, key) => strong.resolve(key, ([post]) => liked(post)),
  content: (strong, key) => strong.transaction(async (tx) => tx.put(key, liked((await tx.get(key))!.content))),
  stringify: (strong, key) =>
    strong.transaction(async (tx) => tx.put(key, JSON.stringify(liked((await tx.get(key))!.json())), json)),
  'separate read': (strong, key) =>
    strong.transaction(async (tx) => tx.put(key, liked((await strong.get(key))!.json()))),
  'schema that drops them': (_, key, store) =>
    store.bucket('strong', { schema: v.object({ likes: v.number() }) }).update(key, liked),
}

export function longIntegersSuite(name: string, open: () => Store): void {
  const integerTest = (title: string, run: (strong: StrongBucket, store: Store) => Promise<void>): void => {
    test(`${name}: ${title}`, () => run(open().bucket('strong'), open()))
  }

  integerTest('a change of a value keeps the digits of its long integers', async (strong, store) => {
    const numbers = [id, '-9007199254740993', '9223372036854775808', `1${'0'.repeat(30)}`, '0.30000000000000004']
    const postWith = (likes: number): string =>
      `{"likes":${likes},"id":${id},"all":[${numbers}],"note":"\\" 1234567890123456800"}`
    for (const [kind, change] of Object.entries(changes)) {
      const key = `long ${kind}`
      await strong.put(key, postWith(1), json)
      await Promise.all([change(strong, key, store), change(strong, key, store), change(strong, key, store)])
      assert.equal((await strong.get(key))!.text(), postWith(4), kind)
    }
    assert.equal((await strong.get('long update'))!.json<{ id: number }>().id, Number(id))
  })

  integerTest('a long integer that a change turns into a string keeps its digits', async (strong) => {
    const asText = (post: unknown) => ({ ...(post as object), id: String((post as { id: number }).id) })
    await strong.put('long to text', `{"id":${id}}`, json)
    assert.equal((await strong.update('long to text', asText)).text(), `{"id":"${id}"}`)
    const beside = `{"likes":1,"id":${id},"other":"${Number(id)}"}`
    await strong.put('long beside text', beside, json)
    assert.equal((await strong.update('long beside text', liked)).text(), beside.replace(':1,', ':2,'))
  })

  integerTest('a change fails if two long integers are the same number', async (strong, store) => {
    const post = `{"likes":1,"ids":[${id},1234567890123456790]}`
    await strong.put('long twins', post, json)
    for (const change of Object.values(changes))
      await rejectsWith(change(strong, 'long twins', store), 'INTEGER_OVERFLOW', 'none', /get and text\(\)/)
    assert.equal((await strong.get('long twins'))!.text(), post)
    assert.equal((await strong.update('long twins', () => ({ likes: 2 }))).text(), '{"likes":2}')
  })

  integerTest('a long integer keeps its digits in another place, key or sibling', async (strong, store) => {
    await strong.put('{long}a', `{"id":${id}}`)
    await strong.transaction(async (tx) => tx.put('{long}b', [(await tx.get('{long}a'))!.json<{ id: number }>().id]))
    assert.equal((await strong.get('{long}b'))!.text(), `[${id}]`)
    await store
      .bucket('strong', { schema: v.array(v.number()) })
      .put('{long}c', (await strong.get('{long}b'))! as never)
    assert.equal((await strong.get('{long}c'))!.text(), `[${id}]`)

    const { context } = await store.put('long siblings', [])
    for (const own of [id, '9007199254740993'])
      await store.put('long siblings', `[${own}]`, { ...json, context: context! })
    const merged = await store.resolve<number[]>('long siblings', (lists) => lists.flat().sort((a, b) => a - b))
    assert.equal(merged.text(), `[9007199254740993,${id}]`)
  })

  integerTest('a transaction counts with the text of a long counter, but not with its number', async (strong) => {
    const key = 'long counter'
    await strong.put(key, '9007199254740993', json)
    const asNumber = strong.transaction(async (tx) => tx.put(key, (await tx.get(key))!.json<number>() + 1))
    await rejectsWith(asNumber, 'INTEGER_OVERFLOW', 'none')
    await strong.transaction(async (tx) => tx.put(key, String(BigInt((await tx.get(key))!.text()) - 1n), json))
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

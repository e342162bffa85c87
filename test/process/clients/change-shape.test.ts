/** Runs the code of docs/recipes/change-shape.md beside other writers. */
import assert from 'node:assert/strict'
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Bucket, ListedEntry, StandardSchema, Store } from '../../../src/client/connect.ts'
import { withSources } from '../../support/sources.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient } from '../../support/wait.ts'
import { ServerProcess } from '../server-process.ts'

const root = join(import.meta.dirname, '../../..')
const page = readFileSync(join(root, 'docs/recipes/change-shape.md'), 'utf8')
const code = [...page.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, block]) => block).join('\n')

type Post = { text: string; tags: string | string[] }
type Recipe = AsyncDisposable & {
  readonly store: Store
  readonly schema: StandardSchema<Post>
  readonly posts: Bucket<Post>
  readonly stored: Bucket<Post>
  backfill(): Promise<number>
  copy(from: Pick<Bucket<Post>, 'list'>, to: Pick<Bucket<Post>, 'put'>): Promise<void>
}

/** Runs the code with its own server, and deletes the post of its demonstration. */
async function load(t: TestContext, source: string): Promise<Recipe> {
  const directory = temporaryDirectory(t)
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  await using held = new AsyncDisposableStack()
  const server = held.use(await ServerProcess.start(join(directory, 'data'), { flags: ['--shards', '1'] }))
  const program = withSources(source, [server.ready.http])
    .replace('await using store = connect({', `const store = connect({ timeoutMs: ${patient.timeoutMs},`)
    .replaceAll(/^console\.log/gm, 'void ')
    .concat('export { store, schema, posts, stored, backfill, copy }')
  writeFileSync(join(directory, 'recipe.mts'), program)
  const recipe: Recipe = await import(join(directory, 'recipe.mts'))
  held.use(recipe.store)
  await recipe.stored.delete('post:1')
  const owned = held.move()
  return { ...recipe, [Symbol.asyncDispose]: () => owned.disposeAsync() }
}

const laterMs = Date.now() + 86_400_000
const oldPost = { text: 'first', tags: 'a,b' }
const newPost = { text: 'first', tags: ['a', 'b'] }

const stateOf = ({ key, content, expiresAtMs }: ListedEntry) => [key, { content, expiresAtMs }] as const
const contentsOf = async (bucket: Pick<Bucket<Post>, 'list'>) => new Map(await Array.fromAsync(bucket.list(), stateOf))

/**
 * Backfills 250 posts. Other writers change most of them between the list and the write of the
 * backfill. Returns what is then stored, and what should be.
 */
async function backfillBesideWriters({ store, schema, posts, stored, backfill }: Recipe) {
  await store.putBucket('blog', { ttlMs: 60_000 })
  const service = store.bucket('blog', { schema })
  const expected = new Map<string, { content: Post; expiresAtMs: number | undefined }>()
  const writers = new Map<string, () => Promise<unknown>>()
  const changes = [
    async () => {},
    async (key: string) => {
      await service.update(key, (post) => ({ ...post!, text: 'edited' }))
      expected.get(key)!.content = { ...newPost, text: 'edited' }
    },
    async (key: string) => {
      await service.delete(key)
      expected.delete(key)
    },
    async (key: string) => {
      expected.get(key)!.expiresAtMs = (await service.touch(key, 7_200_000))!.expiresAtMs
    },
  ]
  const puts = Array.from({ length: 250 }, (_, index) => {
    const [key, expiresAtMs] = [`post:${index}`, index % 3 === 0 ? undefined : laterMs + index]
    expected.set(key, { content: newPost, expiresAtMs })
    writers.set(key, () => changes[index % changes.length]!(key))
    return { op: 'put', key, value: oldPost, ...(expiresAtMs ? { expiresAtMs } : { ttlMs: Infinity }) } as const
  })
  await stored.batch(puts)

  const put = posts.put.bind(posts)
  posts.put = async (keyBytes, value, options) => {
    const key = Buffer.from(keyBytes as Uint8Array).toString()
    const write = writers.get(key)
    writers.delete(key)
    await write?.()
    return await put(keyBytes, value, options)
  }
  await backfill()
  assert.equal(writers.size, 0)
  return { actual: await contentsOf(stored), expected }
}

test('The backfill keeps concurrent edits, deletes and every expiry (slow)', async (t) => {
  await using recipe = await load(t, code)
  const { actual, expected } = await backfillBesideWriters(recipe)
  assert.deepEqual(actual, expected)
  assert.equal(await recipe.backfill(), 0)
})

test('Without ifMatch, the backfill undoes edits and brings back deleted posts (slow)', async (t) => {
  await using recipe = await load(t, code.replace('ifMatch: entry.etag,', ''))
  const { actual, expected } = await backfillBesideWriters(recipe)
  assert.deepEqual([expected.get('post:1')?.content.text, expected.has('post:2')], ['edited', false])
  assert.deepEqual([actual.get('post:1')?.content, actual.has('post:2')], [newPost, true])
})

test('Every kind of bucket upgrades on read, and a copy keeps each expiry and long integers (slow)', async (t) => {
  await using recipe = await load(t, code)
  const { store, schema, copy } = recipe
  const json = { contentType: 'application/json' }
  for (const conflict of ['lww', 'siblings', 'merge'] as const) {
    const stored = await store.putBucket<Post>(conflict, { conflict, ttlMs: 60_000 })
    await stored.put('lasting', oldPost, { ttlMs: Infinity })
    await stored.put('expiring', oldPost, { expiresAtMs: laterMs })
    const expected = new Map([
      ['lasting', { content: newPost, expiresAtMs: undefined }],
      ['expiring', { content: newPost, expiresAtMs: laterMs }],
    ])
    const posts = store.bucket(conflict, { schema })
    assert.deepEqual(await contentsOf(posts), expected, conflict)

    const other = await store.putBucket(`${conflict}-copy`, { consistency: 'strong', ttlMs: 60_000 }, { schema })
    await copy(stored, other)
    assert.deepEqual(await contentsOf(store.bucket(`${conflict}-copy`)), expected, conflict)

    await store.bucket(conflict).put('long', '{"text":"","tags":"a","id":9007199254740993}', json)
    await copy(stored, posts)
    assert.equal((await stored.get('long'))?.text(), '{"text":"","tags":["a"],"id":9007199254740993}')
    await stored.delete('long')
    assert.deepEqual(await contentsOf(stored), expected, conflict)
  }
})

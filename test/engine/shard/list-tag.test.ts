import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'

type Page = {
  readonly keys: readonly { readonly key: Uint8Array }[]
  readonly cursor: Uint8Array | undefined
}

test('A list whose prefix contains a whole hash tag returns all matches from one partition (slow)', () => {
  const random = new SeededRandom('tagged lists')
  const fixture = new ShardFixture({
    disk: new SimDisk(),
    clock: new SimClock(),
    shards: 2,
    segmentBytes: 65536,
  }).open()
  const names = new Set<string>()
  for (let index = 0; index < 600; index++) {
    const tag = `{${random.below(12)}}`
    const name = random.pick([
      `${tag}${index}`,
      `a${tag}${index}`,
      `a${tag}{${random.below(3)}}${index}`,
      `${index}{}`,
      `{${index}`,
    ])
    names.add(name)
    assert.equal(fixture.put(toBytes(name), toBytes('v')).error, undefined)
  }
  let frames = 0
  const listed = (prefix: string, limit: number): string[] => {
    const found: string[] = []
    let cursor: Uint8Array | undefined
    do {
      const { error, response } = fixture.wait<Page>((done) => {
        fixture.router.list(bucketOf(), { prefix: toBytes(prefix), limit, values: false, cursor }, done)
      })
      assert.equal(error, undefined)
      frames++
      found.push(...response!.keys.map(({ key }) => textOf(key)))
      cursor = response!.cursor
    } while (cursor !== undefined)
    return found
  }
  for (const prefix of ['', '{1}', 'a{1}', '{1', 'a{', 'a{1}{', 'a{1}{2}', '{}', '5{}', '{99}', '{11}1']) {
    for (const limit of [1, 3, 1000]) {
      const wanted = [...names].filter((name) => name.startsWith(prefix)).sort()
      assert.deepEqual(listed(prefix, limit).sort(), wanted, `"${prefix}", ${limit} a page`)
    }
  }
  // The whole list takes one request. A list without a hash tag needs at least one per shard.
  frames = 0
  const before = fixture.shards.map(({ store }) => store.index.entries)
  assert.equal(listed('{3}', 1000).length, [...names].filter((name) => name.startsWith('{3}')).length)
  assert.equal(frames, 1)
  assert.deepEqual(
    fixture.shards.map(({ store }) => store.index.entries),
    before,
  )
  // The cursor of another list is refused.
  const first = fixture.wait<Page>((done) => fixture.router.list(bucketOf(), { limit: 5, values: false }, done))
    .response!
  const rest = fixture.wait<Page>((done) => {
    fixture.router.list(bucketOf(), { prefix: toBytes('{3}'), limit: 1000, values: false, cursor: first.cursor }, done)
  })
  assert.equal(rest.error?.code, 'BAD_CURSOR')
  fixture.close()
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ErrorCode } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Router } from '../../src/buckets/router.ts'
import { Limits, ThreadLimits } from '../../src/config.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { ReadResult } from '../../src/engine/storage/memory/memtable-reader.ts'
import type {
  DataOperation,
  DataOperationResult,
  ETag,
  ListPage,
  ListRequestOptions,
  ReadResponse,
  WriteRequestOptions,
  WriteResponse,
} from '../../src/model/requests.ts'
import { partitionOfSlot, slotOfKey } from '../../src/model/slots.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { textOf, toBytes } from '../support/bytes.ts'
import { bucketOf, type Result, ShardFixture, send } from '../support/engine/shard-fixture.ts'
import { fc } from '../support/property.ts'
import { scale } from '../tier.ts'
import { RouterFixture } from './router-fixture.ts'

const key = toBytes('key')
const value = toBytes('value')
const bucket = bucketOf()

const put = (fixture: RouterFixture, options: WriteRequestOptions = {}, of = key): Result<WriteResponse> =>
  send((done) => fixture.router.mutate(bucket, { op: 'put', key: of, value, options }, done))
const list = (fixture: RouterFixture, options: Partial<ListRequestOptions> = {}): Result<ListPage> =>
  send((done) => fixture.router.list(bucket, { limit: 10, values: false, ...options }, done))
/** Starts a read that has to query the shard. */
const contendedGet = (fixture: RouterFixture, timeoutMs?: number): Result<ReadResponse> => {
  fixture.readResult = ReadResult.contended
  return send((done) => fixture.router.get(bucket, key, { timeoutMs }, done))
}
const failureOf = ({ error, calls }: Result<unknown>): string | undefined =>
  calls === 0 ? 'none yet' : error === undefined ? undefined : `${error.code} ${error.outcome}`

test('Router: tick() times out writes with outcome unknown and reads with outcome none', () => {
  const fixture = new RouterFixture()
  const requests = [
    { result: put(fixture, { timeoutMs: 100 }), atMs: 100, failure: 'TIMEOUT unknown' },
    { result: contendedGet(fixture, 150), atMs: 150, failure: 'TIMEOUT none' },
    { result: list(fixture, { timeoutMs: 200 }), atMs: 200, failure: 'TIMEOUT none' },
    { result: put(fixture), atMs: Limits.timeoutMsDefault, failure: 'TIMEOUT unknown' },
    { result: put(fixture, { timeoutMs: 30_000 }), atMs: 30_000, failure: 'TIMEOUT unknown' },
  ]
  assert.equal(fixture.front.pendingCount, requests.length)
  for (const { result, atMs, failure } of requests) {
    fixture.pass(atMs - 1 - fixture.clock.monotonicMs())
    assert.equal(result.calls, 0, 'The request does not time out early')
    fixture.pass(1)
    assert.equal(failureOf(result), failure)
  }
  assert.equal(fixture.front.pendingCount, 0)
})

test('Router.mutate() copies the value before it returns', () => {
  const disk = new SimDisk()
  const fixture = new ShardFixture({ disk, clock: new SimClock() }).open()
  const own = toBytes('own value')
  const result = send<WriteResponse>((done) => fixture.router.mutate(bucket, { op: 'put', key, value: own }, done))
  own.fill(0)
  for (let iterations = 0; result.calls === 0 && iterations < 100; iterations++) fixture.iterate()
  assert.equal(result.error, undefined)
  assert.equal(textOf(fixture.get(key).values[0]!.value), 'own value')
})

test('Router: receive() ignores late, duplicate and unknown responses', () => {
  const fixture = new RouterFixture()
  const late = put(fixture, { timeoutMs: 100 })
  fixture.pass(100)
  assert.equal(failureOf(late), 'TIMEOUT unknown')
  const next = put(fixture)
  fixture.respondToWrite(fixture.sent[0]!)
  assert.equal(next.calls, 0, 'A late response does not complete another request')
  fixture.respondToWrite(fixture.sent[1]!)
  assert.equal(failureOf(next), undefined)
  fixture.respondToWrite(fixture.sent[1]!)
  const forged = { ...fixture.sent[1]!, i32: Int32Array.of(0, -1) }
  fixture.respondToWrite(forged)
  assert.equal(fixture.front.pendingCount, 0)
})

test('Router: shardDown() fails only the requests that wait for that shard', () => {
  const fixture = new RouterFixture(2)
  const keyOf = (shard: number): Uint8Array => {
    for (let index = 0; ; index++) {
      const candidate = toBytes(`key${index}`)
      const slot = slotOfKey(candidate, 0, candidate.length)
      if (partitionOfSlot(slot) >>> 9 === shard) return candidate
    }
  }
  const first = put(fixture, {}, keyOf(0))
  const second = put(fixture, {}, keyOf(1))
  const page = list(fixture)
  assert.deepEqual(
    fixture.sent.map(({ shard }) => shard),
    [0, 1, 0],
  )
  fixture.down.add(0)
  fixture.front.shardDown(0)
  assert.equal(failureOf(first), 'SHARD_UNAVAILABLE unknown')
  assert.equal(failureOf(page), 'SHARD_UNAVAILABLE none')
  assert.equal(second.calls, 0)
  // Nothing more is sent to it.
  const refused = put(fixture, {}, keyOf(0))
  assert.equal(failureOf(refused), 'SHARD_UNAVAILABLE none')
  assert.equal(failureOf(list(fixture)), 'SHARD_UNAVAILABLE none')
  assert.equal(fixture.sent.length, 3)
  fixture.respondToWrite(fixture.sent[1]!)
  assert.equal(failureOf(second), undefined)
})

test('Router: close() fails all pending requests with CLOSED', () => {
  const fixture = new RouterFixture()
  const results = [put(fixture), contendedGet(fixture), list(fixture)]
  fixture.front.close()
  assert.deepEqual(results.map(failureOf), ['CLOSED unknown', 'CLOSED none', 'CLOSED none'])
  assert.equal(fixture.front.pendingCount, 0)
})

test('Router: refuses requests with OVERLOADED when its queue is full, but not for their number', () => {
  const fixture = new RouterFixture()
  fixture.isQueueFull = true
  assert.equal(failureOf(put(fixture)), 'OVERLOADED none')
  assert.equal(failureOf(list(fixture)), 'OVERLOADED none')
  assert.equal(failureOf(contendedGet(fixture)), 'OVERLOADED none')
  assert.equal(fixture.front.pendingCount, 0)
  fixture.isQueueFull = false
  for (let count = 0; count <= ThreadLimits.pendingRequestsMax; count++) assert.equal(put(fixture).calls, 0)
})

test('Router.get() fails while the shard recovers, and queries the shard for contended keys', () => {
  const fixture = new RouterFixture()
  fixture.readResult = ReadResult.unavailable
  fixture.down.add(0).add(1)
  const refused = send<ReadResponse>((done) => fixture.router.get(bucket, key, {}, done))
  assert.equal(failureOf(refused), 'SHARD_UNAVAILABLE none')
  fixture.down.clear()
  const requested = contendedGet(fixture)
  assert.equal(requested.calls, 0)
  assert.equal(fixture.sent.at(-1)!.u8[0], FrameKind.read)
  fixture.respondToRead(fixture.sent.at(-1)!)
  assert.deepEqual(requested.response?.values, [])
  const failed = contendedGet(fixture)
  fixture.fail(fixture.sent.at(-1)!, 'DISK_FAILED')
  assert.equal(failureOf(failed), 'DISK_FAILED none')
})

test('Router forwards the errors of a shard with their outcome', () => {
  const fixture = new RouterFixture()
  for (const [error, outcome] of [
    ['STORE_FULL', 'none'],
    ['DISK_FULL', 'unknown'],
    ['DISK_FULL', 'none'],
    ['DISK_FAILED', 'unknown'],
    ['DISK_FAILED', 'none'],
    ['TOO_MANY_SIBLINGS', 'none'],
  ] as const) {
    const result = put(fixture)
    fixture.fail(fixture.sent.at(-1)!, error, outcome)
    assert.equal(failureOf(result), `${error} ${outcome}`)
    assert.equal(result.error!.extra, undefined)
  }
})

test('Router: the receipt of a write says whether it is on stable storage', () => {
  const fixture = new RouterFixture()
  for (const isDurable of [true, false]) {
    const result = put(fixture)
    fixture.respondToWrite(fixture.sent.at(-1)!, isDurable)
    const { siblings } = result.response!
    const receipt = { acks: 1, replicas: 1, degraded: false, durable: isDurable, epoch: 1, siblings }
    assert.deepEqual(result.response!.receipt, receipt)
  }
})

function etags(count: number): ETag[] {
  return Array.from({ length: count }, (_, index) => index.toString(16).padStart(16, '0') as ETag)
}

/** Requests that are refused before anything is sent: description, error code and call. */
type Refused = readonly [string, ErrorCode, (router: Router) => Result<unknown>]
const refusals: readonly Refused[] = [
  ['an empty key', 'BAD_KEY', (c) => send<ReadResponse>((done) => c.get(bucket, new Uint8Array(0), {}, done))],
  [
    'a key that is too long',
    'BAD_KEY',
    (c) =>
      send<WriteResponse>((done) =>
        c.mutate(bucket, { op: 'delete', key: new Uint8Array(Limits.keyBytesMax + 1) }, done),
      ),
  ],
  [
    'a value that is too large',
    'VALUE_TOO_LARGE',
    (c) =>
      send<WriteResponse>((done) =>
        c.mutate(bucket, { op: 'put', key, value: new Uint8Array(bucket.valueBytesMax + 1) }, done),
      ),
  ],
  ...[0, -1, 1.5, Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, 2].flatMap((level): Refused[] => [
    [`r=${level}`, 'BAD_QUORUM', (c) => send<ReadResponse>((done) => c.get(bucket, key, { r: level }, done))],
    [
      `w=${level}`,
      'BAD_QUORUM',
      (c) => send<WriteResponse>((d) => c.mutate(bucket, { op: 'put', key, value, options: { w: level } }, d)),
    ],
  ]),
  [
    'w=2 of 3 where there is one replica',
    'QUORUM_NOT_MET',
    (c) =>
      send<WriteResponse>((done) =>
        c.mutate(bucketOf({ replicationFactor: 3 }), { op: 'put', key, value, options: { w: 2 } }, done),
      ),
  ],
  ...[0, -5, Number.NaN, Number.POSITIVE_INFINITY, Limits.timeoutMsMax + 1].flatMap((timeoutMs): Refused[] => [
    [`get in ${timeoutMs} ms`, 'BAD_TIMEOUT', (c) => send<ReadResponse>((d) => c.get(bucket, key, { timeoutMs }, d))],
    [
      `put in ${timeoutMs} ms`,
      'BAD_TIMEOUT',
      (c) => send<WriteResponse>((d) => c.mutate(bucket, { op: 'put', key, value, options: { timeoutMs } }, d)),
    ],
    [
      `list in ${timeoutMs} ms`,
      'BAD_TIMEOUT',
      (c) => send<ListPage>((d) => c.list(bucket, { limit: 1, values: false, timeoutMs }, d)),
    ],
  ]),
  ...[0, -1, Number.NaN, Limits.ttlMsMax + 1, Number.NEGATIVE_INFINITY].map(
    (ttlMs): Refused => [
      `a time to live of ${ttlMs}`,
      'BAD_TTL',
      (c) => send<WriteResponse>((d) => c.mutate(bucket, { op: 'put', key, value, options: { ttlMs } }, d)),
    ],
  ),
  ...['a\nb', 'é', 'x'.repeat(Limits.contentTypeBytesMax + 1), '\x7f'].map(
    (contentType): Refused => [
      `content type ${contentType.slice(0, 5)}`,
      'BAD_REQUEST',
      (c) => send<WriteResponse>((d) => c.mutate(bucket, { op: 'put', key, value, options: { contentType } }, d)),
    ],
  ),
  [
    'one ETag too many',
    'BAD_REQUEST',
    (c) =>
      send<WriteResponse>((d) =>
        c.mutate(bucket, { op: 'put', key, value, options: { ifMatch: etags(Limits.ifMatchETagsMax + 1) } }, d),
      ),
  ],
  [
    'one ETag too many to delete',
    'BAD_REQUEST',
    (c) =>
      send<WriteResponse>((d) =>
        c.mutate(bucket, { op: 'delete', key, options: { ifMatch: etags(Limits.ifMatchETagsMax + 1) } }, d),
      ),
  ],
  ...[new Uint8Array(0), new Uint8Array(5), new Uint8Array(Limits.contextBytesMax + 1)].map(
    (context): Refused => [
      `a context of ${context.length} bytes`,
      'BAD_CONTEXT',
      (c) => send<WriteResponse>((d) => c.mutate(bucket, { op: 'put', key, value, options: { context } }, d)),
    ],
  ),
  ...[0, -1, 1.5, Number.NaN, Limits.listLimitMax + 1].map(
    (limit): Refused => [
      `a list of ${limit}`,
      'UNPROCESSABLE',
      (c) => send<ListPage>((d) => c.list(bucket, { limit, values: false }, d)),
    ],
  ),
  [
    'a cursor that is none',
    'BAD_CURSOR',
    (c) => send<ListPage>((d) => c.list(bucket, { limit: 1, values: false, cursor: new Uint8Array(20) }, d)),
  ],
  [
    'a prefix that is too long',
    'BAD_KEY',
    (c) =>
      send<ListPage>((d) =>
        c.list(bucket, { limit: 1, values: false, prefix: new Uint8Array(Limits.keyBytesMax + 1) }, d),
      ),
  ],
  [
    'a batch that is too long',
    'REQUEST_TOO_LARGE',
    (c) =>
      send<readonly DataOperationResult[]>((d) =>
        c.batch(bucket, new Array(Limits.batchOperationsMax + 1).fill({ op: 'get', key }), {}, d),
      ),
  ],
]

test('Router refuses invalid requests before it sends anything', () => {
  const fixture = new RouterFixture()
  for (const [what, code, request] of refusals) {
    assert.equal(failureOf(request(fixture.router)), `${code} none`, what)
    assert.equal(fixture.front.pendingCount, 0, what)
    assert.equal(fixture.sent.length, 0, what)
  }
})

test('Router accepts requests that are exactly at the limits', () => {
  const fixture = new RouterFixture()
  const longest = new Uint8Array(Limits.keyBytesMax)
  const requests = [
    send<WriteResponse>((done) =>
      fixture.router.mutate(bucket, { op: 'put', key: longest, value: new Uint8Array(bucket.valueBytesMax) }, done),
    ),
    put(fixture, { ttlMs: Limits.ttlMsMax, timeoutMs: Limits.timeoutMsMax, w: 1 }),
    put(fixture, { ttlMs: Number.POSITIVE_INFINITY, w: 'all', contentType: 'x'.repeat(Limits.contentTypeBytesMax) }),
    list(fixture, { limit: Limits.listLimitMax, prefix: longest }),
    send<WriteResponse>((done) =>
      fixture.router.mutate(
        { ...bucket, consistency: 'strong' },
        { op: 'delete', key, options: { ifMatch: etags(Limits.ifMatchETagsMax) } },
        done,
      ),
    ),
  ]
  assert.deepEqual(
    requests.map(failureOf),
    requests.map(() => 'none yet'),
  )
})

test('Router: a context is valid only for its own key and bucket', () => {
  const fixture = new RouterFixture()
  const first = put(fixture)
  fixture.respondToWrite(fixture.sent[0]!)
  const context = first.response!.context!
  assert.equal(put(fixture, { context }).calls, 0)
  const other = toBytes('other')
  assert.equal(failureOf(put(fixture, { context }, other)), 'BAD_CONTEXT none')
  const inBucket = send<WriteResponse>((done) =>
    fixture.router.mutate(bucketOf({ id: 2 as never }), { op: 'put', key, value, options: { context } }, done),
  )
  assert.equal(failureOf(inBucket), 'BAD_CONTEXT none')
  for (let byte = 0; byte < context.length; byte++) {
    const changed = context.slice()
    changed[byte]! ^= 1 << (byte % 8)
    assert.equal(failureOf(put(fixture, { context: changed })), 'BAD_CONTEXT none', `byte ${byte}`)
  }
})

test('Router: the context of a read stays valid after later reads, and when its key is reused', () => {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() }).open()
  const reused = toBytes('one')
  fixture.put(reused, value)
  const response = fixture.get(reused)
  reused.set(toBytes('two'))
  fixture.get(reused)
  assert.deepEqual(response.context, response.context)
  assert.equal(failureOf(fixture.put(reused, value, { context: response.context })), 'BAD_CONTEXT none')
  assert.equal(fixture.put(toBytes('one'), value, { context: response.context }).response?.siblings, 1)
})

// Batches.

test('Router.batch() returns one result per operation after all have ended', () => {
  const fixture = new RouterFixture()
  const operations: DataOperation[] = [
    { op: 'put', key, value },
    { op: 'put', key: new Uint8Array(0), value },
    { op: 'delete', key },
    { op: 'get', key: toBytes('other') },
    { op: 'put', key, value, options: { timeoutMs: 50 } },
  ]
  const batch = send<readonly DataOperationResult[]>((done) =>
    fixture.router.batch(bucket, operations, { timeoutMs: 200 }, done),
  )
  assert.equal(fixture.sent.length, 3)
  fixture.fail(fixture.sent[1]!, 'STORE_FULL')
  fixture.pass(50)
  assert.equal(batch.calls, 0)
  fixture.pass(150)
  const outcomes = batch.response!.map((result) =>
    'error' in result ? `${result.error.code} ${result.error.outcome}` : 'ok',
  )
  assert.deepEqual(outcomes, ['TIMEOUT unknown', 'BAD_KEY none', 'STORE_FULL none', 'ok', 'TIMEOUT unknown'])
  assert.deepEqual(
    batch.response!.map(({ op }) => op),
    ['put', 'put', 'delete', 'get', 'put'],
  )
})

test('Router.batch(): a full queue fails operations with OVERLOADED and outcome none', () => {
  const fixture = new RouterFixture()
  fixture.isQueueFull = true
  const operations: DataOperation[] = [
    { op: 'put', key, value },
    { op: 'delete', key },
  ]
  const batch = send<readonly DataOperationResult[]>((done) => fixture.router.batch(bucket, operations, {}, done))
  assert.deepEqual(
    batch.response!.map((result) => 'error' in result && `${result.error.code} ${result.error.outcome}`),
    ['OVERLOADED none', 'OVERLOADED none'],
  )
  const empty = send<readonly DataOperationResult[]>((done) => fixture.router.batch(bucket, [], {}, done))
  assert.deepEqual(empty.response, [])
})

test('Router.batch(): a read after a write of its key is refused if its level needs more replicas', () => {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() }).open()
  const key = toBytes('key')
  const operations = [
    { op: 'put', key, value: toBytes('value') },
    { op: 'get', key },
  ] as const
  const { response } = fixture.wait<readonly DataOperationResult[]>((done) =>
    fixture.router.batch({ ...bucketOf(), replicationFactor: 3 }, operations, { r: 2 }, done),
  )
  assert.deepEqual(
    response!.map((result) => ('error' in result ? result.error.code : result.op)),
    ['put', 'QUORUM_NOT_MET'],
  )
})

test('Router.batch(): operations on the same key take effect in batch order (slow)', () => {
  const operation = fc.record({
    op: fc.constantFrom('get', 'put', 'put', 'delete'),
    key: fc.nat(5),
    size: fc.nat(300),
  })
  fc.assert(
    fc.property(
      fc.array(fc.array(operation, { maxLength: 60 }), { maxLength: 6 }),
      fc.constantFrom(1, 3),
      (batches, shards) => {
        const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), shards }).open()
        const model = new Map<string, string>()
        let writes = 0
        for (const drawn of batches) {
          const operations = drawn.map(({ op, key: number, size }): DataOperation => {
            const of = toBytes(`key${number}`)
            if (op === 'put') return { op, key: of, value: toBytes(`${++writes} ${'v'.repeat(size)}`) }
            return { op: op as 'get' | 'delete', key: of }
          })
          const { response } = fixture.wait<readonly DataOperationResult[]>((done) =>
            fixture.router.batch(bucket, operations, {}, done),
          )
          for (const [index, result] of response!.entries()) {
            const current = operations[index]!
            const name = textOf(current.key)
            assert.equal(result.op, current.op)
            assert.ok('response' in result, 'error' in result ? result.error.message : '')
            if (current.op === 'put') model.set(name, textOf(current.value!))
            else if (current.op === 'delete') model.delete(name)
            else {
              const read = result.response as ReadResponse
              assert.deepEqual(
                read.values.map((stored) => textOf(stored.value)),
                model.has(name) ? [model.get(name)] : [],
                `${name}, operation ${index}`,
              )
            }
          }
        }
      },
    ),
    { numRuns: 60 * scale },
  )
})

// Lists.

/** Sorts keys in the order of lists. */
function inListOrder(keys: Iterable<string>): string[] {
  const rank = (text: string): [number, Uint8Array] => {
    const bytes = toBytes(text)
    return [partitionOfSlot(slotOfKey(bytes, 0, bytes.length)), bytes]
  }
  return [...keys]
    .map((text) => ({ text, rank: rank(text) }))
    .sort((a, b) => a.rank[0] - b.rank[0] || Buffer.compare(a.rank[1], b.rank[1]))
    .map(({ text }) => text)
}

const keyText = fc.oneof(
  fc.nat(400).map((number) => `{one}${number}`),
  fc.nat(400).map((number) => `key${number}`),
  fc.string({ unit: fc.constantFrom('a', 'b', 'ü', '{', '}'), minLength: 1, maxLength: 6 }),
)

function pageOf(fixture: ShardFixture, options: ListRequestOptions, of = bucket): ListPage {
  const { error, response } = fixture.wait<ListPage>((done) => fixture.router.list(of, options, done))
  if (error !== undefined) throw error
  return response!
}

test('Router.list() lists keys in order for any page size, prefix and number of shards (slow)', () => {
  fc.assert(
    fc.property(
      fc.array(keyText, { maxLength: 150 }),
      fc.array(keyText, { maxLength: 30 }),
      fc.constantFrom('', '', 'key', '{one}1', 'a', 'zz', '{'),
      fc.integer({ min: 1, max: 40 }),
      fc.constantFrom(1, 2, 5),
      fc.boolean(),
      (present, gone, prefix, limit, shards, values) => {
        const clock = new SimClock()
        const fixture = new ShardFixture({ disk: new SimDisk(), clock, shards }).open()
        const other = bucketOf({ id: 9 as never })
        for (const text of present) fixture.put(toBytes(text), toBytes(`value of ${text}`))
        for (const [index, text] of gone.entries()) {
          if (index % 2 === 0) fixture.delete(toBytes(text))
          else fixture.put(toBytes(text), value, { ttlMs: 10 })
          fixture.put(toBytes(text), value, {}, other)
        }
        clock.advance(20)
        const wanted = inListOrder(new Set(present).difference(new Set(gone))).filter((text) => text.startsWith(prefix))
        const found: string[] = []
        let cursor: Uint8Array | undefined
        for (let pages = 0; pages === 0 || cursor !== undefined; pages++) {
          const page = pageOf(fixture, { limit, values, prefix: toBytes(prefix), cursor })
          assert.ok(page.keys.length <= limit)
          assert.ok(
            page.keys.length > 0 || page.cursor === undefined || pages <= wanted.length,
            'Every page makes progress',
          )
          for (const listed of page.keys) {
            const text = textOf(listed.key)
            found.push(text)
            assert.equal(listed.response !== undefined, values)
            if (values) assert.equal(textOf(listed.response!.values[0]!.value), `value of ${text}`)
          }
          cursor = page.cursor
        }
        assert.deepEqual(found, wanted)
      },
    ),
    { numRuns: 60 * scale },
  )
})

test('Router.list(): writes and deletes between pages neither skip nor repeat other keys (slow)', () => {
  fc.assert(
    fc.property(fc.integer(), fc.integer({ min: 1, max: 20 }), (seed, limit) => {
      const random = new SeededRandom(seed)
      const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), shards: 2 }).open()
      const stays = new Set<string>()
      const everThere = new Set<string>()
      const textAt = (index: number): string => `${index % 2 === 0 ? '{one}' : 'k'}${index}`
      for (let index = 0; index < 100; index++) {
        fixture.put(toBytes(textAt(index)), value)
        everThere.add(textAt(index))
        if (index % 3 === 0) stays.add(textAt(index))
      }
      const found: string[] = []
      const values = random.chance(1, 2)
      let cursor: Uint8Array | undefined
      do {
        const page = pageOf(fixture, { limit, values, cursor })
        found.push(...page.keys.map((listed) => textOf(listed.key)))
        cursor = page.cursor
        for (let left = random.below(10); left > 0; left--) {
          const index = random.below(140)
          if (stays.has(textAt(index))) fixture.put(toBytes(textAt(index)), toBytes('changed'))
          else if (random.chance(1, 2)) fixture.delete(toBytes(textAt(index)))
          else {
            fixture.put(toBytes(textAt(index)), value)
            everThere.add(textAt(index))
          }
        }
        // The last key of a page may be deleted, too.
        const last = found.at(-1)
        if (last !== undefined && !stays.has(last)) fixture.delete(toBytes(last))
      } while (cursor !== undefined)
      assert.deepEqual(found, inListOrder(new Set(found)), 'Keys are listed in order, each once')
      assert.ok(new Set(found).isSubsetOf(everThere))
      assert.ok(stays.isSubsetOf(new Set(found)), 'Every key that existed throughout is listed')
    }),
    { numRuns: 40 * scale },
  )
})

test('Router.list() continues only the list that made the cursor, with any page size', () => {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() }).open()
  for (let index = 0; index < 10; index++)
    for (const name of ['tmp', 'user']) fixture.put(toBytes(`${name}:${index}`), value)
  const first = { prefix: toBytes('tmp:'), limit: 2, values: false }
  const { cursor } = pageOf(fixture, first)
  assert.equal(pageOf(fixture, { ...first, cursor, limit: 100, r: 'all' }).keys.length, 8)
  for (const change of [{ prefix: undefined }, { prefix: toBytes('user:') }, { values: true }] as const) {
    assert.throws(() => pageOf(fixture, { ...first, cursor, ...change }), { code: 'BAD_CURSOR' })
  }
})

test('Router.list() refuses modified cursors and cursors of other buckets', () => {
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() }).open()
  for (let index = 0; index < 10; index++) fixture.put(toBytes(`{one}${index}`), value)
  const { cursor } = pageOf(fixture, { limit: 3, values: false })
  assert.ok(cursor !== undefined)
  assert.throws(() => pageOf(fixture, { limit: 3, values: false, cursor }, bucketOf({ id: 2 as never })), {
    code: 'BAD_CURSOR',
  })
  for (let byte = 0; byte < cursor.length; byte++) {
    const changed = cursor.slice()
    changed[byte]! ^= 0x10
    assert.throws(() => pageOf(fixture, { limit: 3, values: false, cursor: changed }), { code: 'BAD_CURSOR' })
  }
})

test('Router.list() applies one deadline to all requests for a page', () => {
  const fixture = new RouterFixture()
  const page = list(fixture, { timeoutMs: 100 })
  fixture.pass(40)
  // The shard found nothing in its first partitions, so the list continues after them.
  fixture.respondToList(fixture.sent[0]!, 64)
  assert.equal(fixture.sent.length, 2)
  fixture.pass(60)
  assert.equal(failureOf(page), 'TIMEOUT none')
})

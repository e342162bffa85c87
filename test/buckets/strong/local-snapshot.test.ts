/** Reads of a single node that need no shard, although a transaction has written their keys. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { BucketLimits } from '../../../src/config.ts'
import type {
  ReadResponse,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
} from '../../../src/model/requests.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { type Result, ShardFixture, send, strongBucket } from '../../support/engine/shard-fixture.ts'
import { scale, seed } from '../../tier.ts'

const [a, b, c] = [toBytes('{tag}a'), toBytes('{tag}b'), toBytes('{tag}c')] as const
const getBoth = [a, b].map((key): TransactOperation => ({ op: 'get', key }))
const putBoth = (text: string): TransactOperation[] => [a, b].map((key) => ({ op: 'put', key, value: toBytes(text) }))

class Node {
  readonly clock = new SimClock()
  readonly fixture = new ShardFixture({ disk: new SimDisk(), clock: this.clock, segmentBytes: 2 ** 20, segments: 8 })

  constructor() {
    this.fixture.open()
    this.run(putBoth('old'))
  }

  start(operations: readonly TransactOperation[], options: TransactRequestOptions = {}): Result<TransactionResponse> {
    return send((done) => this.fixture.router.transact(strongBucket, operations, options, done))
  }

  run(operations: readonly TransactOperation[], options?: TransactRequestOptions): Result<TransactionResponse> {
    const result = this.start(operations, options)
    this.fixture.settle()
    return result
  }

  startGet(key: Uint8Array): Result<ReadResponse> {
    return send((done) => this.fixture.router.get(strongBucket, key, {}, done))
  }

  /** Starts a transaction as another thread would, whose writes the node's router does not know. */
  startElsewhere(operations: readonly TransactOperation[]): void {
    send((done) => this.fixture.front.createRouter().transact(strongBucket, operations, {}, done))
  }
}

const textsOf = ({ response }: Result<TransactionResponse>): string[] =>
  response!.results.flatMap((result) => (result.op === 'get' ? result.response.values : [])).map((v) => textOf(v.value))

test('A transaction that only reads gets the same response on its own thread as in the shard', (t) => {
  const node = new Node()
  const random = new SeededRandom(seed)
  const etags = ['0'.repeat(32), 'no ETag']
  const counts = { local: 0, failed: 0, expired: 0 }
  const key = (): Uint8Array => random.pick([a, b, c])
  const write = (): TransactOperation => {
    const options = { ttlMs: random.pick([undefined, 50]), contentType: random.pick([undefined, 'text/x-own']) }
    if (random.chance(1, 4)) return { op: 'delete', key: key() }
    return { op: 'put', key: key(), value: toBytes('v'.repeat(random.below(200))), options }
  }
  const read = (): TransactOperation => {
    if (random.chance(2, 3)) return { op: 'get', key: key() }
    const options = random.pick([{ ifMatch: '*' }, { ifNoneMatch: '*' }, { ifMatch: etags.slice(-4) }] as const)
    return { op: 'check', key: key(), options }
  }
  for (let round = 0; round < 500 * scale; round++) {
    const written = node.run(Array.from({ length: 1 + random.below(2) }, write))
    for (const result of written.response!.results) if ('response' in result) etags.push(result.response.etag ?? '')
    node.clock.advance(random.below(30))
    const operations = Array.from({ length: 1 + random.below(3) }, read)
    const own = node.start(operations)
    const isLocal = own.calls === 1
    node.fixture.settle()
    // An idempotency key makes the shard run it.
    const ofShard = node.start(operations, { idempotencyKey: 'any' })
    assert.equal(ofShard.calls, 0)
    node.fixture.settle()
    assert.deepEqual(own, ofShard, `Seed ${seed}, round ${round}`)
    if (isLocal) counts.local++
    else counts[own.error === undefined ? 'expired' : 'failed']++
  }
  expectCoverage(t, counts, { local: 20, failed: 10, expired: 1 })
})

test('A get of a key that a transaction has written needs no shard', () => {
  assert.equal(textOf(new Node().startGet(a).response!.values[0]!.value), 'old')
})

test('No read sees a transaction of which the shard has published only one key', () => {
  const node = new Node()
  const reads: [Result<TransactionResponse>, Result<ReadResponse>][] = []
  node.fixture.store.onPublished = () => reads.push([node.start(getBoth), node.startGet(a)])
  node.startElsewhere(putBoth('new'))
  node.fixture.iterateShards()
  assert.deepEqual(
    reads.flat().map(({ calls }) => calls),
    [0, 0, 0, 0],
  )
  node.fixture.settle()
  assert.deepEqual(textsOf(reads[0]![0]), ['new', 'new'])
})

test('A transaction that is published between two reads of another one sends that to the shard', (t) => {
  const node = new Node()
  const { reads } = node.fixture.front
  const peek = reads.peek.bind(reads)
  node.startElsewhere(putBoth('new'))
  t.mock.method(reads, 'peek', (...parameters: Parameters<typeof peek>) => {
    const peeked = peek(...parameters)
    node.fixture.iterateShards()
    return peeked
  })
  const read = node.start(getBoth)
  node.fixture.settle()
  assert.deepEqual(textsOf(read), ['new', 'new'])
})

test('A transaction that only reads sees the open writes of its thread, and then needs no shard again', () => {
  const node = new Node()
  node.start(putBoth('new'))
  assert.deepEqual(textsOf(node.run(getBoth)), ['new', 'new'])
  assert.deepEqual(textsOf(node.start(getBoth)), ['new', 'new'])
})

test('The shard runs a transaction that reads large values, or follows a write that the log has lost', () => {
  const node = new Node()
  node.run(putBoth('v'.repeat(BucketLimits.uncountedReadBytesMax)))
  assert.equal(node.start(getBoth).calls, 0)
  node.run(putBoth('small'))
  const { store } = node.fixture
  store.commit = () => store.failAll(new SunwiseError('DISK_FAILED', 'The sync has failed'))
  assert.equal(node.run(putBoth('lost')).error?.outcome, 'unknown')
  assert.equal(node.start(getBoth).calls, 0)
})

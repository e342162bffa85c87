/** What strong and available buckets refuse. Limits of all buckets are in coordinator.test.ts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import type { Router } from '../../../src/buckets/router.ts'
import { checkTransaction } from '../../../src/buckets/strong/checks.ts'
import { parseETags } from '../../../src/cluster/checks.ts'
import { Limits } from '../../../src/config.ts'
import { intentKeyOf } from '../../../src/engine/shard/reserved-keys.ts'
import type {
  Callback,
  ReadOptions,
  ResolvedBucket,
  TransactOperation,
  WriteOperation,
  WriteRequestOptions,
} from '../../../src/model/requests.ts'
import { bucketOf } from '../../support/bucket.ts'
import { toBytes } from '../../support/bytes.ts'
import { CoordinatorFixture } from '../coordinator-fixture.ts'

const available = bucketOf({ replicationFactor: 3 })
const strong = bucketOf({ replicationFactor: 3, consistency: 'strong' })
const key = toBytes('{tag}a')
const value = toBytes('value')
const get: TransactOperation = { op: 'get', key }

/** Returns the error with which the router refuses a request at once. */
function refusalBy(
  bucket: ResolvedBucket,
  request: (router: Router, done: Callback<unknown>) => void,
): SunwiseError | undefined {
  let refusal: SunwiseError | undefined
  request(Object.assign(new CoordinatorFixture('elsewhere'), { bucket }).router, (error) => {
    refusal = error
  })
  return refusal
}

const readRefusal = (bucket: ResolvedBucket, key: Uint8Array, options: ReadOptions) =>
  refusalBy(bucket, (router, done) => router.get(bucket, key, options, done))
const writeRefusal = (
  bucket: ResolvedBucket,
  op: WriteOperation['op'],
  key: Uint8Array,
  options: WriteRequestOptions,
) => refusalBy(bucket, (router, done) => router.mutate(bucket, { op, key, value, options }, done))

test('Checks: conditions, touch and transactions need a strong bucket, also with one replica', () => {
  const problemsIn = (bucket: typeof strong) => [
    writeRefusal(bucket, 'put', key, { ifNoneMatch: '*' }),
    writeRefusal(bucket, 'delete', key, { ifMatch: [] }),
    writeRefusal(bucket, 'touch', key, { ttlMs: 1 }),
    checkTransaction(bucket, [get], {}),
  ]
  for (const problem of [available, bucketOf({ replicationFactor: 1 })].flatMap(problemsIn)) {
    assert.equal(problem?.code, 'NEEDS_STRONG_BUCKET')
    assert.match(problem.message, /use the bucket "strong"/)
  }
  assert.deepEqual(problemsIn(strong).filter(Boolean), [])
})

test('Checks: a strong bucket refuses contexts, levels above a majority, and reserved keys', () => {
  const codesIn = (bucket: typeof strong) => {
    const writes: WriteRequestOptions[] = [{ context: value }, { w: 'all' }, { w: 3 }]
    return [
      ...writes.map((options) => writeRefusal(bucket, 'put', key, options)),
      readRefusal(bucket, key, { r: 'all' }),
      readRefusal(bucket, intentKeyOf(0), {}),
      writeRefusal(bucket, 'delete', intentKeyOf(0), {}),
    ].flatMap((problem) => problem?.code ?? [])
  }
  assert.deepEqual(codesIn(strong), ['BAD_CONTEXT', 'BAD_QUORUM', 'BAD_QUORUM', 'BAD_QUORUM', 'BAD_KEY', 'BAD_KEY'])
  assert.deepEqual(codesIn(available), ['BAD_CONTEXT'], 'Only because the context is malformed')
  for (const level of ['one', 'quorum', 2] as const) {
    assert.equal(writeRefusal(strong, 'put', key, { w: level }) ?? readRefusal(strong, key, { r: level }), undefined)
  }
})

test('checkTransaction() names the operation that it refuses, and explains tags', () => {
  const refusalOf = (operation: TransactOperation) => checkTransaction(strong, [get, operation], {})
  assert.equal(refusalOf({ op: 'get', key: toBytes('b{tag}') }), undefined)
  const crossing = refusalOf({ op: 'get', key: toBytes('{other}a') })
  assert.deepEqual([crossing?.code, crossing?.extra?.['operation']], ['CROSS_SLOT', 1])
  assert.match(crossing!.message, /same tag/)
  const invalid = refusalOf({ op: 'put', key, value, options: { ttlMs: -1 } })
  assert.deepEqual([invalid?.code, invalid?.extra?.['operation']], ['BAD_TTL', 1])
})

test('checkTransaction() limits the number of operations and the size of their values', () => {
  const codeOf = (length: number, operation: TransactOperation = get) =>
    checkTransaction(
      strong,
      Array.from({ length }, () => operation),
      {},
    )?.code
  const max = Limits.transactionOperationsMax
  assert.deepEqual([codeOf(0), codeOf(max), codeOf(max + 1)], ['BAD_REQUEST', undefined, 'REQUEST_TOO_LARGE'])
  const put = { op: 'put', key, value: new Uint8Array(strong.valueBytesMax) } as const
  assert.deepEqual([codeOf(4, put), codeOf(5, put)], [undefined, 'REQUEST_TOO_LARGE'])
})

test('parseETags() takes quoted and plain ETags of strong keys, and drops all others', () => {
  const text = `${'0'.repeat(15)}1${'0'.repeat(15)}2`
  const etag = { term: 1, sequence: 2 }
  assert.deepEqual(parseETags([text, '0123456789abcdef', `"${text}"`, 'nonsense']), [etag, etag])
})

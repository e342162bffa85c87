/** What strong and available buckets refuse. Limits of all buckets are in coordinator.test.ts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { checkRead, checkTransaction, checkWrite, parseETags } from '../../../src/replication/checks.ts'
import type { TransactOperation, WriteRequestOptions } from '../../../src/replication/requests.ts'
import { intentKeyOf } from '../../../src/storage/reserved-keys.ts'
import { bucketOf } from '../../support/bucket.ts'
import { bytesOf } from '../../support/bytes.ts'

const available = bucketOf({ replicationFactor: 3 })
const strong = bucketOf({ replicationFactor: 3, consistency: 'strong' })
const key = bytesOf('{tag}a')
const value = bytesOf('value')
const get: TransactOperation = { op: 'get', key }

test('Checks: conditions, touch and transactions need a strong bucket, also with one replica', () => {
  const problemsIn = (bucket: typeof strong) => [
    checkWrite(bucket, 'put', key, value, { ifNoneMatch: '*' }),
    checkWrite(bucket, 'delete', key, value, { ifMatch: [] }),
    checkWrite(bucket, 'touch', key, value, { ttlMs: 1 }),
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
      ...writes.map((options) => checkWrite(bucket, 'put', key, value, options)),
      checkRead(bucket, key, { r: 'all' }),
      checkRead(bucket, intentKeyOf(0), {}),
      checkWrite(bucket, 'delete', intentKeyOf(0), value, {}),
    ].flatMap((problem) => problem?.code ?? [])
  }
  assert.deepEqual(codesIn(strong), ['BAD_CONTEXT', 'BAD_QUORUM', 'BAD_QUORUM', 'BAD_QUORUM', 'BAD_KEY', 'BAD_KEY'])
  assert.deepEqual(codesIn(available), [])
  for (const level of ['one', 'quorum', 2] as const) {
    assert.equal(checkWrite(strong, 'put', key, value, { w: level }) ?? checkRead(strong, key, { r: level }), undefined)
  }
})

test('checkTransaction() names the operation that it refuses, and explains tags', () => {
  const refusalOf = (operation: TransactOperation) => checkTransaction(strong, [get, operation], {})
  assert.equal(refusalOf({ op: 'get', key: bytesOf('b{tag}') }), undefined)
  const crossing = refusalOf({ op: 'get', key: bytesOf('{other}a') })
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

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../../src/base/bytes.ts'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { rowsContentType, rowsWrittenMax, writeDeletion } from '../../../../src/cluster/bulk/rows.ts'
import { intentKeyOf } from '../../../../src/engine/shard/reserved-keys.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { mergingContentType } from '../../../../src/model/versions/content-types.ts'
import { pageOf, type TestRow } from '../../../cluster/bulk/pages.ts'
import { Harness } from '../http-harness.ts'

const post = (harness: Harness, body: Uint8Array, bucket = 'default', type = rowsContentType) =>
  harness.json('POST', `/v1/rows/${bucket}?timeout=60s`, { headers: { 'content-type': type }, body })

test('POST /v1/rows refuses a page with one faulty row, and writes none of it (slow)', async () => {
  await using harness = await Harness.start()
  const json = { 'content-type': 'application/json' }
  await harness.call('PUT', '/v1/buckets/locks', { headers: json, body: '{"consistency":"strong"}' })
  const after = (...row: TestRow) => pageOf([['{a}1', 'v'], row])
  const many = Array.from({ length: rowsWrittenMax + 1 }, (_, at): TestRow => [`{a}${10_000 + at}`, 'v'])
  assert.ok(partitionOfKey(Buffer.from('{b}')) < partitionOfKey(Buffer.from('{a}')))
  const faults: [page: Uint8Array, expected: RegExp, bucket?: string][] = [
    [after('{a}0', 'v'), /UNPROCESSABLE Row 1 .*out of order/],
    [after('{b}2', 'v'), /UNPROCESSABLE Row 1 .*out of order/],
    [after('{a}1', 'v'), /UNPROCESSABLE Row 1 .*repeats/],
    [after('{a}2', 'v').subarray(0, -1), /UNPROCESSABLE .*malformed/],
    [after('{a}2', 'v').with(-5, 9), /UNPROCESSABLE .*malformed/],
    [after('', 'v'), /UNPROCESSABLE .*malformed/],
    [after('{a}2'.repeat(2000), 'v'), /UNPROCESSABLE .*malformed/],
    [after('{a}2', 'v', { value: new Uint8Array(2 ** 20 + 1) }), /VALUE_TOO_LARGE Row 1/],
    [after('{a}2', { contentType: mergingContentType }), /BAD_REQUEST Row 1 .*reserved/],
    [after('{a}2', { expiresAtMs: 2 ** 52 }), /BAD_TTL Row 1/],
    [after('{a}2', 'v', 'w'), /UNPROCESSABLE Row 1 .*siblings/, 'locks'],
    [after(intentKeyOf(1023), 'v'), /BAD_KEY Row 1/, 'locks'],
    [pageOf(many), /REQUEST_TOO_LARGE/],
  ]
  for (const [page, expected, bucket] of faults) {
    const { code, detail } = await post(harness, page, bucket)
    assert.match(`${code} ${detail}`, expected)
  }
  assert.equal((await post(harness, after('{a}2', 'v'), 'default', 'a/b'))['code'], 'UNSUPPORTED_MEDIA_TYPE')
  assert.equal(harness.router.writes, 0)
})

test('POST /v1/rows names the rows that have failed, and deletes the keys of those without live values', async () => {
  await using harness = await Harness.start()
  harness.router.nextError = new SunwiseError('OVERLOADED', 'Busy')
  const page = new ByteWriter()
  page.raw(
    pageOf([
      ['{a}1', { expiresAtMs: Date.now() - 1 }],
      ['{a}2', { expiresAtMs: Date.now() - 1 }],
      ['{a}3', 'w'],
    ]),
  )
  writeDeletion(page, Buffer.from('{a}4'))
  const { failures, ...counts } = await post(harness, page.written)
  assert.deepEqual(counts, { httpStatus: 200, loaded: 0, put: 1, deleted: 1, expired: 1, isCongested: false })
  assert.partialDeepStrictEqual(failures, [{ problem: { code: 'OVERLOADED' }, rows: [0] }])
})

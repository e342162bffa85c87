import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import {
  HashedRowReader,
  hashedRowsContentType,
  rowHashBytes,
  rowHashesContentType,
  rowHashesMax,
} from '../../../../src/cluster/bulk/hashed-rows.ts'
import { rowsOfKeys } from '../../../support/rows.ts'
import { Harness } from '../http-harness.ts'

const path = '/v1/changed-rows/default?timeout=60s'
const headers = { 'content-type': rowHashesContentType }

test('POST /v1/changed-rows leaves out the values of the rows whose hashes the client has', async () => {
  const rows = rowsOfKeys(['{a}1', '{a}2', '{a}3'])
  await using harness = await Harness.start({
    scan: (_bucket, { cursor }, done) => done(undefined, { rows, next: cursor, listed: 0, isDegraded: false }),
  })
  const known = ['{a}3', 'other', '{a}1'].map((key) => hash('sha256', rowsOfKeys([key]), 'buffer').subarray(0, 16))
  for (const [body, expected] of [
    [Buffer.concat(known), [false, true, false]],
    [Buffer.alloc(0), [true, true, true]],
  ] as const) {
    const response = await harness.call('POST', path, { headers, body })
    assert.equal(response.headers['content-type'], hashedRowsContentType)
    assert.ok(response.headers['sunwise-cursor'])
    const found: boolean[] = []
    for (const row = new HashedRowReader(response.body); row.next(); ) found.push(row.hasValues)
    assert.deepEqual(found, expected)
  }
})

test('POST /v1/changed-rows refuses a part of a hash, too many hashes, and another type', async () => {
  await using harness = await Harness.start()
  const codeOf = async (bytes: number, type = rowHashesContentType) =>
    (await harness.json('POST', path, { headers: { 'content-type': type }, body: Buffer.alloc(bytes) }))['code']
  assert.equal(await codeOf(rowHashBytes + 1), 'UNPROCESSABLE')
  assert.equal(await codeOf(rowHashBytes, 'a/b'), 'UNSUPPORTED_MEDIA_TYPE')
  assert.equal(await codeOf((rowHashesMax + 1) * rowHashBytes), 'REQUEST_TOO_LARGE')
})

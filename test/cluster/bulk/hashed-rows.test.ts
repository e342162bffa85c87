import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { HashedRowReader } from '../../../src/cluster/bulk/hashed-rows.ts'
import { hashRows } from '../../../src/server/http/routes/row-hashing.ts'
import { toHex } from '../../support/bytes.ts'
import { hashedRowsOf } from '../../support/rows.ts'
import { pageOf } from './pages.ts'

const hashOf = (row: Uint8Array): Buffer => hash('sha256', row, 'buffer').subarray(0, 16)

test('Hashed rows of version 1 are written and read as their golden vector', () => {
  const page = pageOf([
    ['a', '1'],
    ['b', '2'],
  ])
  const golden = [
    '0100 10000000 61 911df5b5d2e93b06053381d95255772b',
    '0100 1e000000 62 f22941c7310a760abaf7a227281d6662 0000000000000000 02 01000000 32',
  ]
  const hashed = hashedRowsOf(page, hashOf(pageOf([['a', '1']])))
  assert.equal(Buffer.from(hashed).toString('hex'), golden.join('').replaceAll(' ', ''))
  const row = new HashedRowReader(hashed)
  assert.deepEqual([row.next(), row.hasValues, row.next(), row.hasValues], [true, false, true, true])
  const copy = new ByteWriter()
  row.copyRow(copy)
  assert.deepEqual([copy.written, row.next()], [pageOf([['b', '2']]), false])
})

test('A hashed row is refused if it is cut, or has only a part of a hash', () => {
  const hashed = hashedRowsOf(pageOf([['a', '1']]))
  for (const page of [hashed.subarray(0, -1), hashed.subarray(0, 3), hashed.with(2, 15).subarray(0, 22)])
    assert.throws(() => new HashedRowReader(page).next(), { code: 'UNPROCESSABLE' })
})

test('The hash of a row covers its key, its siblings, their types and their expiry', () => {
  const rows = [
    pageOf([['a', '1']]),
    pageOf([['b', '1']]),
    pageOf([['a', '1', '1']]),
    pageOf([['a', { value: Buffer.from('1'), contentType: 'a/b' }]]),
    pageOf([['a', { value: Buffer.from('1'), expiresAtMs: 1 }]]),
    pageOf([['a', { value: Buffer.alloc(600_000) }]]),
  ]
  for (const row of rows) {
    const found = new ByteWriter()
    for (const hashed = new HashedRowReader(hashedRowsOf(row)); hashed.next(); ) hashed.copyHash(found)
    assert.equal(toHex(found.written), toHex(hashOf(row)))
  }
})

test('A page is hashed in slices, whether it has many rows or one large row', () => {
  const many = pageOf(Array.from({ length: 5000 }, (_, at) => [`k${at}`, 'v']))
  const large = pageOf([['k', { value: Buffer.alloc(2 ** 21) }]])
  for (const page of [many, large]) assert.ok([...hashRows(page, new Uint8Array())].length >= 8)
})

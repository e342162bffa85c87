import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { visitRows, writeDeletion, writeRow } from '../../../src/cluster/bulk/rows.ts'

const key = Uint8Array.of(0x6b, 0xff)
const values = [
  { value: Uint8Array.of(0x37), contentType: 'application/json', expiresAtMs: undefined },
  { value: Uint8Array.of(), contentType: 'a/b', expiresAtMs: 0x1_0000_0002 },
]
const parts = ['0200 22000000 6bff', '0000000000000000 05 01000000 37', '0200000001000000 01 03000000 612f62 00000000']
const golden = Buffer.from(parts.join('').replaceAll(' ', ''), 'hex')

test('Rows of version 1 are written and read as their golden vector', () => {
  const writer = new ByteWriter()
  writeRow(writer, key, values)
  writeRow(writer, key, [])
  assert.deepEqual(Buffer.from(writer.written), golden)
  const read: unknown[] = []
  visitRows(golden, (row, found) => read.push(row.key, found))
  assert.deepEqual(read, [key, values])
})

test('A deletion is written and read as its golden vector', () => {
  const writer = new ByteWriter()
  writeDeletion(writer, key)
  assert.equal(Buffer.from(writer.written).toString('hex'), '0200000000006bff')
  const read: unknown[] = []
  visitRows(writer.written, (row, found) => read.push(row.key, found))
  assert.deepEqual(read, [key, []])
})

test('A row is refused if it is cut, or has no key, an unknown type or a wrong size', () => {
  const cuts = Array.from({ length: golden.length - 1 }, (_, at) => golden.subarray(0, at + 1))
  for (const page of [...cuts, golden.with(0, 0), golden.with(2, 0), golden.with(16, 200), golden.with(17, 99)])
    assert.throws(() => visitRows(page, () => {}), { code: 'UNPROCESSABLE' })
})
